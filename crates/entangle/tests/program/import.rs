//! `entangle import`, with another node as the source. `tests/import` has the tests against other stores.

mod settings;
mod sources;
mod stand_in;

use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Client, Credentials, Error, Request};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde_json::{Value, json};

use crate::relay::{Fault, Relay};
use crate::support::{Ended, Place, Serving, client};

const PART_LEN: usize = 5 << 20;
const LOCKING: (&str, &str) = ("x-amz-bucket-object-lock-enabled", "true");
/// The MD5 of `x`.
const X_MD5: (&str, &str) = ("content-md5", "ndTkYSaMgDT1yFZOFVxnpg==");

struct Store {
    client: Client,
    node: Serving,
    place: Place,
}

impl Store {
    fn new() -> Self {
        let place = Place::new();
        let node = place.serve(&[]);
        Self { client: node.client(), node, place }
    }

    async fn send(&self, method: Method, target: &str, headers: &[(&str, &str)], body: &[u8]) -> (HeaderMap, Vec<u8>) {
        let sent = send(&self.client, method, target, headers, body).await;
        sent.unwrap_or_else(|error| panic!("{target}: {error}"))
    }

    async fn put(&self, target: &str, headers: &[(&str, &str)], body: &str) -> HeaderMap {
        self.send(Method::PUT, target, headers, body.as_bytes()).await.0
    }

    async fn delete(&self, target: &str) {
        self.send(Method::DELETE, target, &[], b"").await;
    }

    async fn text(&self, target: &str) -> String {
        String::from_utf8(self.send(Method::GET, target, &[], b"").await.1).unwrap()
    }

    async fn keys(&self, bucket: &str) -> Vec<String> {
        elements(&self.text(bucket).await, "Key").into_iter().map(str::to_owned).collect()
    }

    async fn versioning(&self, bucket: &str, status: &str) {
        let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.put(&format!("{bucket}?versioning"), &[], &document).await;
    }

    async fn put_parts(&self, path: &str, parts: &[(u16, usize)]) {
        let created = self.send(Method::POST, &format!("{path}?uploads"), &[("x-amz-meta-in", "parts")], b"").await.1;
        let upload = format!("{path}?uploadId={}", elements(&String::from_utf8(created).unwrap(), "UploadId")[0]);
        let mut listed = String::new();
        for (number, len) in parts {
            let headers =
                self.put(&format!("{upload}&partNumber={number}"), &[], &number.to_string().repeat(*len)).await;
            let etag = headers["etag"].to_str().unwrap();
            listed += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let document = format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>");
        self.send(Method::POST, &upload, &[], document.as_bytes()).await;
    }

    /// All that S3 shows of a bucket's versions, in order, without the IDs other than `null`.
    async fn contents(&self, bucket: &str) -> Vec<String> {
        let (listing, mut seen) = (self.text(&format!("{bucket}?versions")).await, Vec::new());
        for kind in ["Version", "DeleteMarker"] {
            for entry in elements(&listing, kind) {
                let [key, id, date, latest] =
                    ["Key", "VersionId", "LastModified", "IsLatest"].map(|name| elements(entry, name)[0]);
                let mut line = format!("{kind} {key} {date} latest={latest} null={}", id == "null");
                if kind == "Version" {
                    let version = format!("{bucket}/{key}?versionId={id}");
                    let (headers, body) = self.send(Method::GET, &version, &[], b"").await;
                    let is_kept = |name: &str| {
                        [
                            "content-",
                            "cache-",
                            "etag",
                            "last-",
                            "x-amz-meta",
                            "x-amz-object",
                            "x-amz-server",
                            "x-amz-storage",
                        ]
                        .iter()
                        .any(|start| name.starts_with(start))
                    };
                    let kept = headers.iter().filter(|(name, _)| is_kept(name.as_str()));
                    let mut kept: Vec<String> = kept.map(|(name, value)| format!("{name}={value:?}")).collect();
                    kept.sort();
                    let sum = body.iter().fold(0u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte)));
                    line += &format!(" {kept:?} {sum} {}", self.text(&format!("{version}&tagging")).await);
                }
                seen.push(line);
            }
        }
        seen
    }
}

/// A source, the relay through which it is read, and a target.
struct Setup {
    source: Store,
    relay: Relay,
    target: Store,
}

impl Setup {
    fn new() -> Self {
        let source = Store::new();
        Self { relay: Relay::to(source.node.endpoint()), source, target: Store::new() }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.target.place.command(&["--json", "import", &self.relay.endpoint]);
        command.args(["--keys", "data-keys", "--endpoint", self.target.node.endpoint(), "--source-credentials"]);
        command.arg(self.source.place.path("data-keys/credentials")).args(arguments);
        command
    }

    /// Runs an import that must end with this exit code.
    fn import(&self, code: i32, arguments: &[&str]) -> Value {
        let ended = Ended::of(self.command(arguments));
        assert_eq!(ended.code, code, "{ended:?}");
        ended.json()
    }

    async fn assert_equal(&self, bucket: &str) {
        assert_eq!(self.target.contents(bucket).await, self.source.contents(bucket).await);
    }
}

/// `target` is a path and an optional query, both unencoded.
async fn send(
    client: &Client,
    method: Method,
    target: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<(HeaderMap, Vec<u8>), Error> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut request = Request::new(method, path).body(body.to_vec());
    for pair in query.split_terminator('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        request = request.query(name, value);
    }
    for (name, value) in headers {
        request =
            request.header(HeaderName::try_from(*name).unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap());
    }
    let response = client.send_ok(request).await?;
    Ok((response.headers.clone(), response.bytes(32 << 20).await?.to_vec()))
}

fn elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let close = format!("</{name}>");
    document.split(&format!("<{name}>")).skip(1).map(|rest| rest.split_once(&close).unwrap().0).collect()
}

fn tagging(value: &str) -> String {
    format!("<Tagging><TagSet><Tag><Key>k</Key><Value>{value}</Value></Tag></TagSet></Tagging>")
}

/// The versions that were copied, updated and deleted in the first bucket.
fn done(report: &Value) -> [u64; 3] {
    ["copied", "updated", "deleted"].map(|name| report["buckets"][0][name].as_u64().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_arrive_with_their_dates_etags_and_parts() {
    let setup = Setup::new();
    let (source, target) = (&setup.source, &setup.target);
    source.put("/data", &[], "").await;
    let headers = [
        ("content-type", "text/x"),
        ("content-disposition", "attachment; filename=\"grüße\""),
        ("x-amz-meta-name", "grüße"),
        ("x-amz-tagging", "k=a%20b%2B"),
        ("x-amz-server-side-encryption", "AES256"),
        ("x-amz-storage-class", "STANDARD_IA"),
    ];
    source.put("/data/a b+ü%/../c", &headers, "null below").await;
    source.versioning("/data", "Enabled").await;
    let second = source.put("/data/a b+ü%/../c", &[], "second").await;
    source.delete("/data/a b+ü%/../c").await;
    source.put("/data/a b+ü%/../c", &[], "").await;
    source.put("/data/streamed", &[], &"s".repeat(1 << 20)).await;
    source.put_parts("/data/parts", &[(1, PART_LEN + 7), (2, 3)]).await;
    source.put_parts("/data/gaps", &[(3, PART_LEN), (5, 3)]).await;
    source.delete("/data/lone").await;
    source.versioning("/data", "Suspended").await;
    source.delete("/data/streamed").await;
    let (lines, seen) = mpsc::channel();
    setup.relay.plan(move |line, _| lines.send(line.to_owned()).map_or(Fault::None, |()| Fault::None));

    let planned = setup.import(0, &["--dry-run"]);
    assert!(!target.client.has_bucket("data").await.unwrap());
    let report = setup.import(0, &["--mapping", "ids"]);
    assert_eq!((done(&planned), done(&report)), ([9, 0, 0], [9, 0, 0]));
    assert_eq!(report["counts"]["etag_unverified"], 1, "only the object with gaps: {report}");
    setup.assert_equal("/data").await;
    assert_eq!(target.text("/data/parts?partNumber=2").await, "222");
    assert_eq!(done(&setup.import(0, &["--compare", "bytes", "--delete"])), [0, 0, 0]);
    assert!(seen.try_iter().all(|line| line.starts_with("GET ") || line.starts_with("HEAD ")));

    let old_id = second["x-amz-version-id"].to_str().unwrap();
    let ids = std::fs::read_to_string(target.place.path("ids")).unwrap();
    let mapped: Value = serde_json::from_str(ids.lines().find(|line| line.contains(old_id)).unwrap()).unwrap();
    let version = format!("/data/a b+ü%/../c?versionId={}", mapped["version_id"].as_str().unwrap());
    let (headers, body) = target.send(Method::GET, &version, &[], b"").await;
    assert_eq!((headers["x-entangle-source-version-id"].to_str().unwrap(), &body[..]), (old_id, &b"second"[..]));

    target.put("/data/sealed", &[("x-entangle-wait", "included")], "").await;
    let log: Value = serde_json::from_str(&target.text("/_entangle/v1/log?bucket=data").await).unwrap();
    let entry = log["entries"].as_array().unwrap().iter().find(|entry| entry["import"]["source_version_id"] == old_id);
    let entry = entry.unwrap();
    assert!(entry["time_ms"].as_u64() > entry["import"]["modified_ms"].as_u64(), "{entry}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_run_carries_changed_tags_and_locks() {
    let setup = Setup::new();
    let source = &setup.source;
    source.put("/locked", &[LOCKING], "").await;
    let until = |date| [X_MD5, ("x-amz-object-lock-mode", "GOVERNANCE"), ("x-amz-object-lock-retain-until-date", date)];
    let retained = source.put("/locked/retained", &until("2100-01-01T00:00:00Z"), "x").await;
    source.put("/locked/held", &[X_MD5, ("x-amz-object-lock-legal-hold", "ON")], "x").await;
    source.put("/locked/tagged", &[], "x").await;
    source.put("/locked/same", &[], "x").await;
    setup.import(0, &[]);
    setup.assert_equal("/locked").await;

    let retention =
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2101-01-01T00:00:00Z</RetainUntilDate></Retention>";
    source.put("/locked/retained?retention", &[], retention).await;
    source.put("/locked/held?legal-hold", &[], "<LegalHold><Status>OFF</Status></LegalHold>").await;
    source.put("/locked/tagged?tagging", &[], &tagging("new")).await;
    source.put("/locked/same", &[], "newer").await;
    assert_eq!(done(&setup.import(0, &[])), [1, 3, 0]);
    setup.assert_equal("/locked").await;

    let version = format!("/locked/retained?versionId={}", retained["x-amz-version-id"].to_str().unwrap());
    source.send(Method::DELETE, &version, &[("x-amz-bypass-governance-retention", "true")], b"").await;
    assert_eq!(setup.import(1, &["--delete"])["counts"]["locked"], 1);
    assert_eq!(setup.target.text("/locked/retained").await, "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn local_writes_survive_and_deletion_needs_a_complete_listing() {
    let setup = Setup::new();
    let (source, target) = (&setup.source, &setup.target);
    source.put("/data", &[], "").await;
    for key in ["both", "deleted", "gone", "replaced", "tagged", "updated"] {
        source.put(&format!("/data/{key}"), &[], "first").await;
    }
    setup.import(0, &["--bucket", "data"]);
    setup.import(4, &["--bucket", "absent"]);
    for key in ["both", "local", "replaced"] {
        target.put(&format!("/data/{key}"), &[], "ours").await;
    }
    target.delete("/data/deleted").await;
    target.put("/data/tagged?tagging", &[], &tagging("ours")).await;
    for key in ["both", "updated"] {
        source.put(&format!("/data/{key}"), &[], "theirs").await;
    }
    source.delete("/data/gone").await;
    source.delete("/data/tagged").await;

    let report = setup.import(1, &[]);
    let counts = ["conflict", "kept_local", "not_in_source"].map(|code| report["counts"][code].clone());
    assert_eq!((done(&report), counts), ([1, 0, 0], [json!(1), json!(3), json!(1)]), "{report}");
    setup.relay.plan(|line, _| if line.contains("list-type") { Fault::Status(403) } else { Fault::None });
    assert_eq!(setup.import(1, &["--delete"])["counts"]["bucket_failed"], 1);
    setup.relay.plan(|_, _| Fault::None);
    assert_eq!(done(&setup.import(1, &["--delete", "--dry-run"])), [0, 0, 1]);
    assert_eq!(target.text("/data/gone").await, "first");

    let report = setup.import(1, &["--delete", "--switch-over"]);
    assert_eq!((done(&report), &report["counts"]["not_switched_over"]), ([0, 0, 1], &json!(1)), "{report}");
    assert_eq!(target.keys("/data").await, ["both", "local", "replaced", "tagged", "updated"]);
    for (key, text) in [("both", "ours"), ("replaced", "ours"), ("updated", "theirs")] {
        assert_eq!(target.text(&format!("/data/{key}")).await, text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_import_resumes_and_an_unreadable_version_is_a_difference() {
    let setup = Setup::new();
    let (source, target) = (&setup.source, &setup.target);
    source.put("/data", &[], "").await;
    source.versioning("/data", "Enabled").await;
    source.put("/data/key", &[], "first").await;
    source.put_parts("/data/key", &[(1, PART_LEN), (2, 9)]).await;
    source.put("/data/key", &[], "third").await;
    let (stalled, is_stalled) = mpsc::channel();
    setup.relay.plan(move |line, _| match line.contains("partNumber=2") {
        true => stalled.send(()).map_or(Fault::None, |()| Fault::Stall(0)),
        false => Fault::None,
    });
    let mut child = setup.command(&[]).stdout(Stdio::null()).spawn().unwrap();
    let reached = is_stalled.recv_timeout(Duration::from_secs(120));
    child.kill().and_then(|()| child.wait()).unwrap();
    reached.unwrap();
    assert_eq!(target.keys("/data?uploads").await, ["key"]);

    setup.relay.plan(|line, _| if line.contains("partNumber=2") { Fault::Status(403) } else { Fault::None });
    let report = setup.import(3, &[]);
    assert_eq!((&report["counts"]["object_failed"], &report["counts"]["missing"]), (&json!(1), &json!(2)), "{report}");

    let mut faults = vec![Fault::Cut(100_000), Fault::Status(503)];
    setup
        .relay
        .plan(move |line, _| line.contains("partNumber=1").then(|| faults.pop()).flatten().unwrap_or(Fault::None));
    assert_eq!(done(&setup.import(0, &[])), [2, 0, 0]);
    setup.assert_equal("/data").await;
    assert_eq!(target.keys("/data?uploads").await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_administrator_sets_a_date_and_the_comparison_reads_every_byte() {
    let setup = Setup::new();
    let (source, target) = (&setup.source, &setup.target);
    source.put("/data", &[], "").await;
    let written = source.put("/data/key", &[], "right").await;
    target.put("/data", &[], "").await;
    let key =
        json!({ "access_key": "owner", "secret_key": "owner-secret", "rights": { "allow": ["owner:s3://data"] } });
    target.send(Method::POST, "/_entangle/v1/keys", &[], key.to_string().as_bytes()).await;
    let owner = client(target.node.endpoint(), Some(Credentials::new("owner", "owner-secret")));
    let date = humantime::parse_rfc3339(elements(&source.text("/data").await, "LastModified")[0]).unwrap();
    let modified_ms = u64::try_from(date.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let version = json!({ "modified_ms": modified_ms, "etag": written["etag"].to_str().unwrap().trim_matches('"') });
    let version = BASE64.encode(version.to_string());
    let header = [("x-amz-entangle-import", version.as_str())];
    let started = String::from_utf8(target.send(Method::POST, "/data/big?uploads", &header, b"").await.1).unwrap();
    let part = format!("/data/big?partNumber=1&uploadId={}", elements(&started, "UploadId")[0]);

    send(&owner, Method::PUT, "/data/plain", &[], b"x").await.unwrap();
    for (method, path, headers) in [
        (Method::PUT, "/data/key", &header[..]),
        (Method::POST, "/data/key?uploads", &header[..]),
        (Method::PUT, part.as_str(), &[][..]),
        (Method::GET, "/_entangle/v1/imports/data", &[][..]),
    ] {
        let refused = send(&owner, method, path, headers, b"").await.unwrap_err();
        assert!(matches!(&refused, Error::Refused(refused) if refused.status == 403), "{path}: {refused}");
    }

    target.put("/data/key", &header, "wrong").await;
    assert_eq!(setup.import(0, &[])["counts"]["etag_unverified"], 1);
    let report = setup.import(3, &["--compare", "bytes"]).to_string();
    assert!(report.contains("differs in its bytes"), "{report}");
}
