//! Imports from sources that hide, damage, archive, throttle or redirect.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use base64::Engine as _;
use http::Method;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::stand_in::{Reply, StandIn};
use super::{BASE64, Store, done, tagging};
use crate::support::{Ended, Place};

const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";

fn command(source: &str, target: &Store, arguments: &[&str]) -> Command {
    let mut command = target.place.command(&["--json", "import", source, "--keys", "data-keys"]);
    command.args(["--endpoint", target.node.endpoint()]).args(arguments);
    command.env("ENTANGLE_SOURCE_ACCESS_KEY", "source").env("ENTANGLE_SOURCE_SECRET_KEY", "source-secret");
    command
}

/// Runs an import that must end with this exit code, and mention `expected` in its report.
#[track_caller]
fn import(source: &StandIn, target: &Store, arguments: &[&str], code: i32, expected: &str) -> Value {
    let ended = Ended::of(command(&source.endpoint, target, arguments));
    assert!(ended.code == code && ended.json().to_string().contains(expected), "{ended:?}");
    ended.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_confirmed_absence_removes_a_version() {
    let (source, target) = (StandIn::new(&[("a", "v2"), ("a", "v1"), ("b", "v1")]), Store::new());
    import(&source, &target, &[], 0, "");
    source.hook(|head, reply| if head.contains("?versioning") { Reply::new(404, "no route") } else { reply });
    import(&source, &target, &["--delete"], 1, "bucket_failed");
    source.state().versions.pop();
    for (status, finding) in [(200, "not_listed"), (404, "object_failed"), (403, "object_failed")] {
        source.hook(move |head, reply| if head.contains("/data/b") { Reply::new(status, "x") } else { reply });
        import(&source, &target, &["--delete"], 1, finding);
    }
    source.hook(|_, reply| reply.replace("<Bucket><Name>data</Name></Bucket>", ""));
    import(&source, &target, &["--delete"], 1, "bucket_not_in_source");
    source.hook(|_, reply| reply);
    import(&source, &target, &[], 1, "not_in_source");
    assert_eq!(target.keys("/data?versions").await, ["a", "a", "b"]);
    assert_eq!(done(&import(&source, &target, &["--delete"], 0, "")), [0, 0, 1]);

    target.delete("/data/a").await;
    import(&source, &target, &["--dry-run"], 1, "kept_local");
    import(&source, &target, &[], 1, "kept_local");
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_locks_and_tags_are_not_taken_for_absent() {
    let (source, target) = (StandIn::new(&[("a", "v1"), ("b", "v1")]), Store::new());
    let deny = |denied: &'static str| {
        source.hook(move |head, reply| match head {
            _ if head.contains(denied) => Reply::error(403, "AccessDenied"),
            _ if head.contains("?object-lock") => Reply::new(200, LOCK),
            _ if head.contains("b?legal-hold") => Reply::new(200, "<LegalHold><Status>ON</Status></LegalHold>"),
            _ if head.contains("b?tagging") => Reply::new(200, &tagging("kept")),
            _ => reply.with("x-amz-tagging-count: 1"),
        });
    };
    deny("?legal-hold");
    import(&source, &target, &[], 1, "s3:GetObjectLegalHold");
    assert!(!target.client.has_bucket("data").await.unwrap());
    deny("nothing");
    import(&source, &target, &[], 0, "");
    for (denied, finding) in
        [("b?legal-hold", "object_failed"), ("b?tagging", "object_failed"), ("?tagging", "tags_unknown")]
    {
        deny(denied);
        assert_eq!(done(&import(&source, &target, &[], 1, finding)), [0, 0, 0]);
    }
    let (headers, _) = target.send(Method::GET, "/data/b", &[], b"").await;
    assert_eq!(headers["x-amz-object-lock-legal-hold"], "ON");
    assert_eq!(headers["x-amz-tagging-count"], "1");

    deny("/data/b");
    assert_eq!(import(&source, &target, &["--skip-unchanged"], 0, "not compared")["buckets"][0]["not_compared"], 2);
    deny("nothing");
    source.state().versions.pop();
    import(&source, &target, &["--delete", "--dry-run"], 1, "still locked");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_bytes_are_not_stored() {
    let (source, target) = (StandIn::new(&[("a", "null")]), Store::new());
    let damage = |header: String, mut times: u32| {
        source.hook(move |head, reply| {
            let is_damaged = times > 0 && reply.is_object() && head.starts_with("GET");
            times -= u32::from(is_damaged);
            reply.replace("x", if is_damaged { "y" } else { "x" }).with(&header)
        });
        source.state().year += 1;
    };
    let checksum = |body: &str| format!("x-amz-checksum-sha256: {}", BASE64.encode(Sha256::digest(body)));
    damage(checksum("x"), u32::MAX);
    import(&source, &target, &["--accept-etag-mismatch"], 3, "damaged");
    damage("server: any".to_owned(), u32::MAX);
    import(&source, &target, &[], 3, "damaged");
    assert_eq!(target.keys("/data").await, [""; 0]);
    import(&source, &target, &["--accept-etag-mismatch"], 0, "etag_unverified");
    import(&source, &target, &["--compare", "bytes"], 3, "contradict");
    for header in ["server: any", "x-amz-server-side-encryption: aws:kms"] {
        damage(header.to_owned(), 1);
        import(&source, &target, &[], 0, "");
        assert_eq!(target.text("/data/a").await, "x");
    }
    // The checksum proves that this ETag is no MD5 sum.
    damage(checksum("y"), u32::MAX);
    import(&source, &target, &["--compare", "bytes"], 0, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archived_version_never_makes_an_older_one_current() {
    let (source, target) = (StandIn::new(&[("a", "v3"), ("a", "cold"), ("a", "v1")]), Store::new());
    let archive = || {
        source.hook(|head, reply| match head.contains("?versionId=cold") {
            true if head.starts_with("GET") => Reply::error(403, "InvalidObjectState"),
            true => reply.with("x-amz-storage-class: GLACIER"),
            false => reply,
        });
    };
    archive();
    let planned = import(&source, &target, &["--dry-run"], 1, "--skip-archived");
    assert_eq!(done(&import(&source, &target, &[], 3, "superseded")), done(&planned));
    assert_eq!(target.keys("/data").await, [""; 0]);
    source.hook(|_, reply| reply);
    import(&source, &target, &[], 0, "");
    assert_eq!(target.keys("/data?versions").await, ["a"; 3]);

    source.state().versions.extend([("b", "v2"), ("b", "cold")]);
    archive();
    import(&source, &target, &["--skip-archived"], 3, "archived");
    assert_eq!(target.keys("/data").await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_the_source_changed_in_place_is_copied_again() {
    let (source, target) = (StandIn::new(&[("a", "v1")]), Store::new());
    import(&source, &target, &[], 0, "");
    source.state().year = 1;
    assert_eq!(done(&import(&source, &target, &["--delete", "--dry-run"], 0, "")), [1, 0, 1]);
    assert_eq!(done(&import(&source, &target, &[], 1, "not_in_source")), [1, 0, 0]);
    assert_eq!(done(&import(&source, &target, &["--delete"], 0, "")), [0, 0, 1]);
    let listing = target.text("/data?versions").await;
    assert_eq!(super::elements(&listing, "LastModified"), ["2021-01-01T00:00:00.000Z"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_source_only_adds_keys() {
    let (first, target) = (StandIn::new(&[("both", "null"), ("first", "null")]), Store::new());
    let second = StandIn::new(&[("both", "null"), ("second", "null")]);
    second.state().year = 1;
    import(&first, &target, &[], 0, "");
    let name = first.endpoint.strip_prefix("http://").unwrap();
    let report = import(&second, &target, &["--delete"], 1, &format!("--same-source {name}"));
    assert_eq!((done(&report), &report["counts"]["other_source"]), ([1, 0, 0], &json!(2)));
    import(&second, &target, &["--switch-over"], 1, "not_switched_over");
    assert_eq!(done(&import(&second, &target, &["--delete", "--same-source", name], 0, "")), [1, 0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_without_a_recorded_source_belong_to_one_that_still_has_some() {
    let (source, target) = (StandIn::new(&[("kept", "null")]), Store::new());
    target.put("/data", &[], "").await;
    let origin = BASE64.encode(json!({ "modified_ms": 1_577_836_800_000u64 }).to_string());
    for path in ["/data/gone", "/data/kept"] {
        target.put(path, &[("x-amz-entangle-import", origin.as_str())], "x").await;
    }
    source.state().year = 1;
    assert_eq!(done(&import(&source, &target, &["--delete"], 1, "--same-source unrecorded")), [0, 0, 0]);
    source.state().year = 0;
    assert_eq!(done(&import(&source, &target, &["--delete"], 0, "")), [0, 0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dialects_of_r2_and_google_are_read() {
    let (source, target) = (StandIn::new(&[("a", "null")]), Store::new());
    source.hook(|head, reply| match head {
        _ if head.contains("metadata=") || head.contains("?tagging") => Reply::error(501, "NotImplemented"),
        _ if head.contains("?object-lock") => Reply::error(400, "InvalidArgument").with("x-guploader-uploadid: 1"),
        _ if head.contains("accept-encoding;") => Reply::error(403, "SignatureDoesNotMatch"),
        _ if head.contains("accept-encoding: gzip") => {
            (0..120).fold(reply.with("content-encoding: gzip"), |reply, at| reply.with(&format!("x-other-{at}: 1")))
        }
        _ if reply.is_object() => Reply::new(200, "unpacked"),
        _ => reply,
    });
    import(&source, &target, &["--compare", "bytes"], 0, "");
    assert_eq!(target.send(Method::GET, "/data/a", &[], b"").await.0["content-encoding"], "gzip");

    source.state().versions.push(("b", "null"));
    source.hook(|head, reply| match head.contains("?versioning") {
        true => Reply::new(200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
        false => reply.replace("VersionId", "Generation"),
    });
    assert_eq!(done(&import(&source, &target, &[], 1, "generations")), [1, 0, 0]);
    source.hook(|_, reply| reply.replace("<Buckets>", &"<a/>".repeat(500_000)));
    import(&source, &target, &[], 1, "more than 500000 elements");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_follows_the_region_renewed_credentials_and_throttling() {
    let (source, target) = (StandIn::new(&[("a", "null")]), Store::new());
    let path = target.place.path("profiles");
    let write = move |token: &str| {
        let key = "aws_access_key_id = key\naws_secret_access_key = secret";
        std::fs::write(&path, format!("[default]\n{key}\n[old]\n{key}\naws_session_token = {token}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    };
    write("first");
    let mut refusals = 0..9;
    source.hook(move |head, reply| match head {
        _ if !head.contains("x-amz-security-token") => Reply::error(403, "AccessDenied"),
        _ if head.contains(" /data") && !head.contains("/eu-west-1/s3/") => {
            Reply::error(301, "PermanentRedirect").with("x-amz-bucket-region: eu-west-1")
        }
        _ if reply.is_object() && !head.contains("token: second") => {
            write("second");
            Reply::error(400, "ExpiredToken")
        }
        _ if head.starts_with("GET /data/a ") && refusals.next().is_some() => {
            Reply::error(503, "SlowDown").with("retry-after: 0")
        }
        _ => reply,
    });
    import(&source, &target, &["--source-credentials", "profiles", "--source-profile", "old"], 0, "");
    assert_eq!(target.text("/data/a").await, "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn https_goes_through_the_proxy_of_the_environment() {
    let (proxy, target) = (StandIn::new(&[]), Store::new());
    let certificate = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert.pem();
    std::fs::write(target.place.path("ca.pem"), certificate).unwrap();
    let (seen, requests) = std::sync::mpsc::channel();
    proxy.hook(move |head, reply| {
        let _ = seen.send(head.to_owned());
        reply
    });
    let source = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = source.local_addr().unwrap();
    let mut command = command(&format!("https://{address}"), &target, &["--source-ca", "ca.pem"]);
    command.env("HTTPS_PROXY", &proxy.endpoint).env_remove("NO_PROXY").env_remove("no_proxy");
    let mut child = command.spawn().unwrap();
    let head = requests.recv_timeout(std::time::Duration::from_secs(120));
    child.kill().and_then(|()| child.wait()).unwrap();
    assert!(head.unwrap().starts_with(&format!("CONNECT {address} ")));
}

/// Starts a proxy that connects each CONNECT request to `address`, and returns its URL.
async fn tunnel_to(address: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&address).await.unwrap();
            tokio::spawn(async move {
                let mut client = BufReader::new(client);
                while client.read_line(&mut String::new()).await? > "\r\n".len() {}
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_dot_segment_never_bypasses_the_proxy() {
    let (place, target) = (Place::new(), Store::new());
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let ca = place.path("cert.pem");
    std::fs::write(&ca, made.cert.pem()).unwrap();
    std::fs::write(place.path("key.pem"), made.signing_key.serialize_pem()).unwrap();
    std::fs::set_permissions(place.path("key.pem"), std::fs::Permissions::from_mode(0o600)).unwrap();
    let node = place.serve(&["--s3-tls-cert", "cert.pem", "--s3-tls-key", "key.pem"]);
    let mut options = client::Options::new(node.endpoint().parse().unwrap());
    (options.credentials, options.ca) = (Some(node.credentials()), Some(ca.clone()));
    let proxy = tunnel_to(options.endpoint.authority()).await;
    let source = Store { client: client::Client::new(options).unwrap(), node, place };
    for path in ["/data", "/data/./a", "/data/b"] {
        source.put(path, &[], "").await;
    }
    let import = |no_proxy: &str| {
        let mut command = command(source.node.endpoint(), &target, &["--source-ca", ca.to_str().unwrap()]);
        command.arg("--source-credentials").arg(source.place.path("data-keys/credentials"));
        command.env("HTTPS_PROXY", &proxy).env("NO_PROXY", no_proxy);
        Ended::of(command)
    };
    let ended = import("");
    assert!(ended.code == 3 && ended.out.contains("NO_PROXY") && !ended.out.contains("tags_unknown"), "{ended:?}");
    assert_eq!(target.keys("/data").await, ["b"]);
    assert_eq!(import("localhost").code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_without_a_region_is_resolved_with_head_bucket() {
    let (source, target) = (StandIn::new(&[("a", "null")]), Store::new());
    for (status, code) in [(301, "PermanentRedirect"), (400, "IllegalLocationConstraintException")] {
        source.hook(move |head, reply| match head {
            _ if !head.contains(" /data") || head.contains("/af-south-1/s3/") => reply,
            _ if head.starts_with("HEAD /data ") => Reply::new(status, "").with("x-amz-bucket-region: af-south-1"),
            _ => Reply::error(status, code),
        });
        import(&source, &target, &[], 0, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_versioned_bucket_that_lists_no_versions_is_incomplete() {
    let (source, target) = (StandIn::new(&[("a", "null")]), Store::new());
    for id in ["<Generation>1</Generation>", ""] {
        source.hook(move |head, reply| match head.contains("?versioning") {
            true => Reply::new(200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
            false => reply
                .replace("<VersionId>null</VersionId>", id)
                .replace("Version>", "Contents>")
                .with("x-guploader-uploadid: 1"),
        });
        let report = import(&source, &target, &["--switch-over"], 1, "");
        for code in ["generations", "not_switched_over", "settings_not_read"] {
            assert_eq!(report["counts"][code], 1, "{report}");
        }
    }
}
