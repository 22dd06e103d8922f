//! `entangle bucket restore`

mod plain;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use api::import::{IMPORT_HEADER, SOURCE_VERSION_HEADER};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Client, Options, Request};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde_json::{Value, json};
use testkit::disk::files;

use crate::relay::{Fault, Relay};
use crate::support::{Ended, Place, Serving, client};

const PART_LEN: usize = 5 << 20;
const VERSIONING: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const ENCRYPTED: (&str, &str) = ("x-amz-server-side-encryption", "AES256");

struct Setup {
    node: Serving,
    client: Client,
    place: Place,
}

impl Setup {
    fn new() -> Self {
        Self::serving(&[])
    }

    fn serving(flags: &[&str]) -> Self {
        let place = Place::new();
        fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
        let node = place.serve(flags);
        Self { client: node.client(), node, place }
    }

    /// A node that serves HTTPS, which SSE-C needs.
    fn with_tls() -> Self {
        let place = Place::new();
        fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
        let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        fs::write(place.path("cert.pem"), certified.cert.pem()).unwrap();
        fs::write(place.path("key.pem"), certified.signing_key.serialize_pem()).unwrap();
        let node = place.serve(&["--s3-tls-cert", "cert.pem", "--s3-tls-key", "key.pem"]);
        let (credentials, ca) = (Some(node.credentials()), Some(place.path("cert.pem")));
        let client =
            Client::new(Options { credentials, ca, ..Options::new(node.endpoint().parse().unwrap()) }).unwrap();
        Self { client, node, place }
    }

    fn run(&self, arguments: &[&str], endpoint: &str) -> Ended {
        let mut command = self.place.command(arguments);
        command.args(["--key-file", "backup.key", "--keys", "data-keys", "--endpoint", endpoint]);
        if endpoint.starts_with("https") {
            command.args(["--ca", "cert.pem"]);
        }
        Ended::of(command)
    }

    fn back_up(&self) -> Value {
        let taken = self.run(&["--json", "backup", "--to", "repository"], self.node.endpoint());
        assert_eq!(taken.code, 0, "{taken:?}");
        taken.json()["report"].clone()
    }

    fn restore_at(&self, endpoint: &str, arguments: &[&str]) -> Ended {
        self.run(&[&["bucket", "restore", "--from", "repository"], arguments].concat(), endpoint)
    }

    /// Runs a restore that must end with this exit code.
    fn restore(&self, code: i32, arguments: &[&str]) -> Value {
        let ended = self.restore_at(self.node.endpoint(), &[arguments, &["--json"]].concat());
        assert_eq!(ended.code, code, "{ended:?}");
        ended.json()
    }

    /// `target` is a path and an optional query, both unencoded.
    async fn send(&self, method: Method, target: &str, headers: &[(&str, &str)], body: &[u8]) -> (HeaderMap, Vec<u8>) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Request::new(method, path).body(body.to_vec());
        for pair in query.split_terminator('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            request = request.query(name, value);
        }
        for (name, value) in headers {
            request = request
                .header(HeaderName::try_from(*name).unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        let response = self.client.send_ok(request).await.unwrap_or_else(|error| panic!("{target}: {error}"));
        (response.headers.clone(), response.bytes(32 << 20).await.unwrap().to_vec())
    }

    async fn put(&self, target: &str, headers: &[(&str, &str)], body: &[u8]) {
        self.send(Method::PUT, target, headers, body).await;
    }

    async fn delete(&self, target: &str) {
        self.send(Method::DELETE, target, &[], b"").await;
    }

    async fn text(&self, target: &str) -> String {
        String::from_utf8(self.send(Method::GET, target, &[], b"").await.1).unwrap()
    }

    /// Removes the current version or delete marker of a key, and returns its ID.
    async fn remove_newest(&self, bucket: &str, key: &str) -> String {
        let listing = self.text(&format!("{bucket}?versions&prefix={key}&max-keys=1")).await;
        let id = elements(&listing, "VersionId")[0].to_owned();
        self.delete(&format!("{bucket}/{key}?versionId={id}")).await;
        id
    }

    /// Merges a bucket into another. Returns the numbers of written versions, written delete markers and skipped versions.
    fn merge(&self, code: i32, source: &str, target: &str) -> [u64; 3] {
        let merged = self.restore(code, &[source, "--into", target, "--merge"]);
        ["versions", "delete_markers", "skipped"].map(|name| merged["report"][name].as_u64().unwrap())
    }

    async fn create_versioned(&self, bucket: &str) {
        self.put(bucket, &[], b"").await;
        self.put(&format!("{bucket}?versioning"), &[], VERSIONING.as_bytes()).await;
    }

    async fn put_parts(&self, path: &str, headers: &[(&str, &str)], parts: &[(u16, &[u8])]) {
        let created =
            String::from_utf8(self.send(Method::POST, &format!("{path}?uploads"), headers, b"").await.1).unwrap();
        let (upload, mut listed) = (format!("{path}?uploadId={}", elements(&created, "UploadId")[0]), String::new());
        for (number, body) in parts {
            let (headers, _) = self.send(Method::PUT, &format!("{upload}&partNumber={number}"), &[], body).await;
            let etag = headers["etag"].to_str().unwrap();
            listed += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let document = format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>");
        self.send(Method::POST, &upload, &[], document.as_bytes()).await;
    }

    /// Everything that a client can see of each version under a prefix, in order, except its ID.
    async fn contents(&self, bucket: &str, prefix: &str) -> Vec<String> {
        let listing = self.text(&format!("{bucket}?versions&prefix={prefix}")).await;
        let mut listed = Vec::new();
        for kind in ["Version", "DeleteMarker"] {
            for entry in elements(&listing, kind) {
                let id = elements(entry, "VersionId")[0];
                listed.push((elements(entry, "Key")[0], id != "null", id, kind));
            }
        }
        listed.sort_unstable();
        let mut contents = Vec::new();
        for (key, _, id, kind) in listed {
            if kind == "DeleteMarker" {
                contents.push(format!("{key}: marker"));
                continue;
            }
            let target = format!("{bucket}/{key}?versionId={id}");
            let (headers, body) = self.send(Method::GET, &target, &[("x-amz-checksum-mode", "ENABLED")], b"").await;
            let varying = ["date", "x-amz-request-id", "x-amz-version-id", "x-entangle-order", SOURCE_VERSION_HEADER];
            let mut headers: Vec<_> = headers.iter().filter(|(name, _)| !varying.contains(&name.as_str())).collect();
            headers.sort_by_key(|(name, _)| name.as_str());
            let (tags, digest) =
                (self.text(&format!("{target}&tagging")).await, <sha2::Sha256 as sha2::Digest>::digest(&body));
            contents.push(format!("{key}: {} {headers:?} {tags}", hex::encode(digest)));
        }
        contents
    }
}

fn elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let close = format!("</{name}>");
    document.split(&format!("<{name}>")).skip(1).map(|rest| rest.split_once(&close).unwrap().0).collect()
}

fn body(seed: u8, len: usize) -> Vec<u8> {
    let mut body = (0..251).map(|byte: u8| byte ^ seed).collect::<Vec<_>>().repeat(len / 251 + 1);
    body.truncate(len);
    body
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_returns_with_its_versions_tags_and_metadata_into_a_private_bucket() {
    let setup = Setup::new();
    setup.put("/photos", &[("x-amz-acl", "public-read")], b"").await;
    setup.put("/photos/cat", &[], b"before versioning").await;
    setup.put("/photos?versioning", &[], VERSIONING.as_bytes()).await;
    setup
        .put(
            "/photos?tagging",
            &[],
            b"<Tagging><TagSet><Tag><Key>team</Key><Value>a b</Value></Tag></TagSet></Tagging>",
        )
        .await;
    let described = [
        ("content-type", "image/png"),
        ("content-disposition", "attachment;  filename=\"käse.png\""),
        ("cache-control", "no-cache"),
        ("x-amz-meta-plain", "a  b"),
        ("x-amz-meta-wide", "=?UTF-8?B?IMO8IA==?="),
        ("x-amz-meta-empty", ""),
        ("x-amz-tagging", "a%20b=c%2Bd&empty="),
        ("x-amz-storage-class", "STANDARD_IA"),
        ("x-amz-checksum-crc32", "NSRBwg=="),
    ];
    setup.put("/photos/cat", &described, b"abc").await;
    setup.delete("/photos/cat").await;
    setup.delete("/photos/cat").await;
    setup.put("/photos/cat", &[ENCRYPTED], b"small and encrypted").await;
    setup.put("/photos/gone", &[("x-amz-acl", "public-read")], &body(1, 200_000)).await;
    setup.delete("/photos/gone").await;
    setup.put("/photos/dir/../ü +%/", &[], b"").await;
    setup.put("/photos/large", &[ENCRYPTED], &body(2, PART_LEN)).await;
    let composite = [ENCRYPTED, ("x-amz-checksum-algorithm", "SHA256"), ("x-amz-tagging", "kind=parts")];
    setup.put_parts("/photos/parts", &composite, &[(2, &body(3, PART_LEN)[..]), (7, &b"tail"[..])]).await;
    setup.put("/photos/copy", &[("x-amz-copy-source", "/photos/parts")], b"").await;
    setup.send(Method::POST, "/photos/open?uploads", &[], b"").await;
    let expected = setup.contents("/photos", "").await;
    setup.back_up();
    let erased = setup.place.run(&[
        "erase",
        "s3://photos/cat",
        "--no-wait",
        "--endpoint",
        setup.node.endpoint(),
        "--keys",
        "data-keys",
    ]);
    assert_eq!(erased.code, 0, "{erased:?}");

    let restored = setup.restore_at(setup.node.endpoint(), &["s3://photos"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    for warning in ["erased or deleted since", "1 version with an ACL", "not restored: ACL", "multipart uploads"] {
        assert!(restored.err.contains(warning), "{warning}: {restored:?}");
    }
    assert_eq!(setup.contents("/photos-restored", "").await, expected);
    assert!(setup.text("/photos-restored?tagging").await.contains("<Key>team</Key><Value>a b</Value>"));
    assert!(!setup.text("/photos-restored?acl").await.contains("AllUsers"));
    let anonymous = client(setup.node.endpoint(), None).read_object("photos-restored", "cat", 100).await;
    assert!(matches!(anonymous, Err(client::Error::Refused(refused)) if refused.status == 403));

    let again = setup.restore(0, &["s3://photos"]);
    assert!(again["report"]["versions"] == 0 && again["report"]["present"] == expected.len(), "{again}");
    // A finished restore is not mixed with a later backup.
    setup.back_up();
    assert!(setup.restore(1, &["s3://photos"])["error"]["message"].as_str().unwrap().contains("--into"));
    setup.restore(4, &["s3://other"]);
    setup.restore(4, &["s3://photos/nothing", "--into", "empty"]);
    assert!(!setup.client.has_bucket("empty").await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_continues_from_its_backup_and_writes_no_version_twice() {
    let setup = Setup::new();
    setup.create_versioned("/logs").await;
    for _ in 0..3 {
        setup.put("/logs/a", &[], b"the same bytes").await;
        setup.delete("/logs/a").await;
    }
    setup.put_parts("/logs/a", &[], &[(1, &body(1, PART_LEN)[..]), (2, &body(2, 2 << 20)[..])]).await;
    setup.put("/logs/a", &[], &body(3, 2 << 20)).await;
    let (expected, first) = (setup.contents("/logs", "").await, setup.back_up());

    // Every other response to a write is lost, and the completion is refused.
    let (relay, mut writes) = (Relay::to(setup.node.endpoint()), 0_u32);
    relay.plan(move |line, _| {
        let is_write = !line.starts_with("GET") && !line.contains("/lookup");
        writes += u32::from(is_write);
        if line.contains("?uploadId=") && !line.starts_with("PUT") {
            Fault::Status(403)
        } else if is_write && writes % 2 == 1 {
            Fault::Cut(0)
        } else {
            Fault::None
        }
    });
    let interrupted = setup.restore_at(&relay.endpoint, &["s3://logs"]);
    assert!(interrupted.code == 1 && interrupted.err.contains("run the command again"), "{interrupted:?}");
    assert_eq!(setup.contents("/logs-restored", "").await, expected[..6]);

    setup.put("/logs/later", &[], b"").await;
    setup.back_up();
    let parts = Arc::new(AtomicU64::new(0));
    let counter = parts.clone();
    relay.plan(move |line, _| {
        counter.fetch_add(line.contains("partNumber=").into(), Ordering::SeqCst);
        Fault::None
    });
    let resumed = setup.restore_at(&relay.endpoint, &["s3://logs", "--json"]);
    assert!(resumed.code == 0 && resumed.json()["backup"]["id"] == first["id"], "{resumed:?}");
    assert_eq!(setup.contents("/logs-restored", "").await, expected);
    assert_eq!(parts.load(Ordering::SeqCst), 0, "the parts of the first run are reused");
    assert!(!setup.text("/logs-restored?uploads").await.contains("<Upload>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_is_merged_into_a_bucket_in_use_and_only_its_data_is_downloaded() {
    let setup = Setup::new();
    setup.put("/docs", &[], b"").await;
    for key in ["a/changed", "a/deleted", "a/kept", "b/deleted"] {
        setup.put(&format!("/docs/{key}"), &[], key.as_bytes()).await;
    }
    for seed in 0..200 {
        setup.put(&format!("/docs/c/{seed}"), &[], &body(seed, if seed < 10 { 500_000 } else { 120_000 })).await;
    }
    let size = setup.back_up()["bytes"].as_u64().unwrap();
    setup.put("/docs/a/changed", &[], b"newer").await;
    setup.delete("/docs/a/deleted").await;
    setup.delete("/docs/b/deleted").await;

    assert!(
        setup.restore(1, &["s3://docs/a/", "--into", "docs"])["error"]["message"].as_str().unwrap().contains("--merge")
    );
    let merged = setup.restore(0, &["s3://docs/a/", "--into", "docs", "--merge"]);
    let (report, skipped) = (&merged["report"], &merged["report"]["skipped_versions"][0]);
    assert!(report["versions"] == 1 && report["present"] == 1 && report["skipped"] == 1, "{merged}");
    assert!(skipped["key"] == "a/changed" && skipped["reason"] == "exists", "{merged}");
    assert_eq!([setup.text("/docs/a/changed").await, setup.text("/docs/a/deleted").await], ["newer", "a/deleted"]);
    assert!(setup.contents("/docs", "b/").await.is_empty());
    // A binary search reads at most eight segments, of 2.1 MiB at most and a sixth of that on average.
    assert!(merged["downloaded_bytes"].as_u64().unwrap() < size / 2, "{merged} of {size}");
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_versions_return_with_their_etags_dates_and_old_ids() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    let old_id = "5c0e6a0b-0d0a-4d5e-9a57-0123456789ab";
    let imported = json!({ "source_version_id": old_id, "modified_ms": 1000, "etag": "not-an-md5", "source": "minio" });
    for key in ["/docs/changed", "/docs/deleted"] {
        setup.put(key, &[(IMPORT_HEADER, &BASE64.encode(imported.to_string()))], b"draft").await;
    }
    setup.put("/docs/changed", &[], b"final").await;
    setup.delete("/docs/deleted").await;
    let expected = setup.contents("/docs", "").await;
    setup.back_up();
    let local_id = setup.remove_newest("/docs", "changed").await;
    for key in ["changed", "deleted", "deleted"] {
        setup.remove_newest("/docs", key).await;
    }

    setup.restore(0, &["s3://docs"]);
    assert_eq!([setup.merge(0, "docs", "docs"), setup.merge(0, "docs", "docs")], [[3, 1, 0], [0, 0, 0]]);
    for bucket in ["/docs", "/docs-restored"] {
        assert_eq!(setup.contents(bucket, "").await, expected);
        for (id, text) in [(old_id, "draft"), (local_id.as_str(), "final")] {
            assert_eq!(setup.text(&format!("{bucket}/changed?versionId={id}")).await, text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_brings_back_the_deleted_objects_of_a_versioned_bucket() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    for (key, text) in [("/docs/a", "old"), ("/docs/a", "a"), ("/docs/b", "b"), ("/docs/gone", "gone")] {
        setup.put(key, &[], text.as_bytes()).await;
    }
    setup.delete("/docs/gone").await;
    setup.back_up();
    setup.put("/docs/b", &[], b"later").await;
    for _ in 0..2 {
        setup.delete("/docs/a").await;
        setup.delete("/docs/b").await;
        assert_eq!([setup.merge(0, "docs", "docs"), setup.merge(0, "docs", "docs")], [[2, 0, 0], [0, 0, 0]]);
        assert_eq!([setup.text("/docs/a").await, setup.text("/docs/b").await], ["a", "b"]);
        assert_eq!(elements(&setup.text("/docs?list-type=2").await, "Key"), ["a", "b"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_of_a_client_between_the_lookup_and_the_restore_of_its_key_stays_current() {
    let setup = Setup::new();
    setup.create_versioned("/app").await;
    setup.delete("/app/marker").await;
    setup.put("/app/object", &[], b"old").await;
    setup.put_parts("/app/parts", &[], &[(1, &b"old"[..])]).await;
    setup.back_up();

    let (relay, client, runtime) =
        (Relay::to(setup.node.endpoint()), setup.client.clone(), tokio::runtime::Handle::current());
    let (mut is_looked_up, mut is_written) = (false, false);
    relay.plan(move |line, _| {
        if is_looked_up && !std::mem::replace(&mut is_written, true) {
            for key in ["marker", "object", "parts"] {
                runtime.block_on(client.put_object("anew", key, "new")).unwrap();
            }
        }
        is_looked_up |= line.contains("/lookup");
        Fault::None
    });
    let merged = setup.restore_at(&relay.endpoint, &["s3://app", "--into", "anew", "--merge", "--json"]);
    assert!(merged.code == 0 && merged.json()["report"]["skipped_existing"] == 3, "{merged:?}");
    for key in ["marker", "object", "parts"] {
        assert_eq!(setup.text(&format!("/anew/{key}")).await, "new");
    }
    assert!(!setup.text("/anew?uploads").await.contains("<Upload>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_merge_continues_a_key_that_a_client_had_emptied() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    for text in ["first", "second"] {
        setup.put("/docs/key", &[], text.as_bytes()).await;
    }
    let (expected, first) = (setup.contents("/docs", "").await, setup.back_up());
    setup.restore(0, &["s3://docs", "--into", "copy"]);
    for _ in 0..2 {
        setup.remove_newest("/copy", "key").await;
    }
    let (relay, mut puts) = (Relay::to(setup.node.endpoint()), 0);
    relay.plan(move |line, _| {
        puts += u32::from(line.starts_with("PUT /copy/key"));
        if puts > 1 { Fault::Status(403) } else { Fault::None }
    });
    assert_eq!(setup.restore_at(&relay.endpoint, &["s3://docs", "--into", "copy", "--merge"]).code, 1);

    // A merge of another backup must not take the older version for the client's choice.
    setup.back_up();
    let other = setup.restore(3, &["s3://docs", "--into", "copy", "--merge"]);
    assert_eq!(other["report"]["skipped_versions"][0]["reason"], "unfinished");
    setup.restore(0, &["s3://docs", "--into", "copy", "--merge", "--backup", first["id"].as_str().unwrap()]);
    assert_eq!(setup.contents("/copy", "").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_0_5_0_began_is_continued_and_names_the_commands_for_its_unfinished_keys() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    setup.create_versioned("/docs-restored").await;
    for (key, text) in [("begun", "old"), ("begun", "new"), ("done", "old"), ("done", "new"), ("missing", "new")] {
        setup.put(&format!("/docs/{key}"), &[], text.as_bytes()).await;
    }
    // That release wrote with ordinary requests.
    for (key, text) in [("begun", "old"), ("done", "old"), ("done", "new")] {
        setup.put(&format!("/docs-restored/{key}"), &[], text.as_bytes()).await;
    }
    let backup = setup.back_up()["id"].as_str().unwrap().to_owned();
    let tag = format!("<Key>entangle:restore</Key><Value>running {backup} docs</Value>");
    let tagging = format!("<Tagging><TagSet><Tag>{tag}</Tag></TagSet></Tagging>");
    setup.put("/docs-restored?tagging", &[], tagging.as_bytes()).await;

    // The tag names the backup, although there is a newer one.
    setup.back_up();
    let report = setup.restore(3, &["s3://docs"])["report"].clone();
    assert!(report["versions"] == 1 && report["present"] == 3 && report["skipped"] == 1, "{report}");
    let skipped = &report["skipped_versions"][0];
    assert!(skipped["key"] == "begun" && skipped["reason"] == "unfinished", "{report}");
    let (message, merge) =
        (skipped["message"].as_str().unwrap(), format!("--into docs-restored --merge --backup {backup}"));
    assert!(message.contains(&format!("'s3://docs/begun' with `{merge}`")), "{message}");
    assert!(message.contains("delete-object --bucket docs-restored --key='begun'"), "{message}");
    assert_eq!(setup.text("/docs-restored/begun").await, "old");

    let etag = message.split_once("--if-match '").unwrap().1.split_once('\'').unwrap().0;
    setup.send(Method::DELETE, "/docs-restored/begun", &[("if-match", etag)], b"").await;
    let arguments: Vec<&str> = std::iter::once("s3://docs/begun").chain(merge.split(' ')).collect();
    assert_eq!(setup.restore(0, &arguments)["report"]["versions"], 1);
    for key in ["begun", "done", "missing"] {
        assert_eq!(setup.text(&format!("/docs-restored/{key}")).await, "new");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_applies_the_default_retention_of_its_target_and_warns_of_lifecycle_rules() {
    let setup = Setup::new();
    setup.put("/docs", &[], b"").await;
    setup.put("/docs/key", &[], b"text").await;
    setup.put("/vault", &[("x-amz-bucket-object-lock-enabled", "true")], b"").await;
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                <Mode>GOVERNANCE</Mode><Years>1</Years></DefaultRetention></Rule></ObjectLockConfiguration>";
    setup.put("/vault?object-lock", &[], lock.as_bytes()).await;
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter></Filter>\
                 <Expiration><Days>900</Days></Expiration></Rule></LifecycleConfiguration>";
    setup.put("/vault?lifecycle", &[], rules.as_bytes()).await;
    setup.back_up();
    let began = SystemTime::now();
    let merged = setup.restore(0, &["s3://docs", "--into", "vault", "--merge"]);
    assert!(merged["warnings"].to_string().contains("lifecycle rules of the target"), "{merged}");
    let retention = setup.text("/vault/key?retention").await;
    let until = humantime::parse_rfc3339(elements(&retention, "RetainUntilDate")[0]).unwrap();
    assert!(retention.contains("GOVERNANCE") && until >= began + Duration::from_secs(365 * 86_400), "{retention}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_neither_hides_nor_replaces_an_object_and_changes_no_setting() {
    let setup = Setup::new();
    setup.create_versioned("/live").await;
    for key in ["/live/hidden", "/live/replaced"] {
        setup.put(key, &[], b"good").await;
    }
    setup.delete("/live/hidden").await;
    setup.put("/live/replaced", &[], b"bad").await;
    setup.back_up();
    setup.restore(0, &["s3://live", "--into", "copy"]);

    for bucket in ["live", "copy"] {
        for key in ["hidden", "replaced"] {
            setup.remove_newest(&format!("/{bucket}"), key).await;
        }
        if bucket == "copy" {
            assert_eq!(setup.restore(3, &["s3://live", "--into", "copy"])["report"]["skipped"], 2);
        }
        let report = setup.restore(0, &["s3://live", "--into", bucket, "--merge"])["report"].clone();
        assert!(report["skipped"] == 2 && report["skipped_existing"] == 2, "{report}");
        for key in ["hidden", "replaced"] {
            assert_eq!(setup.text(&format!("/{bucket}/{key}")).await, "good");
        }
    }
    setup.put("/copy?versioning", &[], VERSIONING.replace("Enabled", "Suspended").as_bytes()).await;
    setup.restore(1, &["s3://live", "--into", "copy", "--merge"]);
    setup.restore(1, &["s3://live", "--into", "copy"]);
    assert!(setup.text("/copy?versioning").await.contains("Suspended"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_restored_is_named_and_locks_return_only_on_request() {
    let setup = Setup::with_tls();
    setup.put("/vault", &[("x-amz-bucket-object-lock-enabled", "true")], b"").await;
    let locked = [
        ("x-amz-object-lock-mode", "COMPLIANCE"),
        ("x-amz-object-lock-retain-until-date", "2099-01-02T03:04:05.678Z"),
        ("x-amz-object-lock-legal-hold", "ON"),
        ("x-amz-checksum-crc32", "NSRBwg=="),
    ];
    setup.put("/vault/locked", &locked, b"abc").await;
    let customer_key = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ("x-amz-server-side-encryption-customer-key", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
        ("x-amz-server-side-encryption-customer-key-md5", "cLyPS3KoaSFGi/joRB3OUQ=="),
    ];
    setup.put("/vault/secret", &[], b"outdated").await;
    setup.put("/vault/secret", &customer_key, b"current").await;
    setup.put("/vault/worn", &[], &body(0, 300_000)).await;
    setup.back_up();
    fs::remove_file(
        files(&setup.place.path("repository")).iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap(),
    )
    .unwrap();

    let damaged = setup.restore(3, &["s3://vault"]);
    assert!(damaged["error"]["message"].as_str().unwrap().contains("\"worn\""), "{damaged}");
    for _ in 0..2 {
        let partial = setup.restore(3, &["s3://vault", "--without-bodies"]);
        let skipped = partial["report"]["skipped_versions"].as_array().unwrap();
        let mut skipped: Vec<_> =
            skipped.iter().map(|version| format!("{} {}", version["key"], version["reason"])).collect();
        skipped.sort();
        assert_eq!(skipped, [r#""secret" "customer_key""#, r#""worn" "damaged""#]);
        assert!(partial["warnings"].to_string().contains("--with-locks"), "{partial}");
    }
    let contents = setup.contents("/vault-restored", "").await;
    assert!(
        !contents[0].contains("object-lock") && contents[2..] == ["secret: marker", "worn: marker"],
        "{contents:?}"
    );

    setup.restore(1, &["s3://vault/locked", "--with-locks"]);
    let enabled = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    setup.put("/vault-restored?object-lock", &[], enabled).await;
    let unlocked = setup.restore(3, &["s3://vault/locked", "--with-locks"]);
    assert_eq!(unlocked["report"]["skipped_versions"][0]["reason"], "unlocked");
    for present in [0, 1] {
        let restored = setup.restore(0, &["s3://vault/locked", "--with-locks", "--into", "locked"]);
        assert_eq!(restored["report"]["present"], present);
    }
    assert_eq!(setup.contents("/locked", "").await, setup.contents("/vault", "locked").await);
    setup.put("/flat", &[], b"").await;
    let refused = setup.restore(1, &["s3://vault", "--into", "flat", "--merge"]);
    assert!(refused["error"]["message"].as_str().unwrap().contains("needs versioning"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes 2,500 versions twice"]
async fn histories_cross_the_pages_of_listings() {
    let setup = Setup::new();
    setup.create_versioned("/many").await;
    for number in 0..2500_u32 {
        let key = format!("/many/{} +", if number % 2 == 0 { 3 } else { number });
        if number % 7 == 0 { setup.delete(&key).await } else { setup.put(&key, &[], &number.to_be_bytes()).await }
    }
    setup.back_up();
    let first = setup.restore(0, &["s3://many"])["report"].clone();
    assert!(first["versions"] == 2142 && first["delete_markers"] == 358, "{first}");
    assert_eq!(setup.restore(0, &["s3://many"])["report"]["present"], 2500);
    assert_eq!(setup.restore(0, &["s3://many", "--into", "many", "--merge"])["report"]["present"], 2500);
}
