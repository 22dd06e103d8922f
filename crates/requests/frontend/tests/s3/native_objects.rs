//! The native object route serves the same objects as S3, under the same rules.

use node::Secret;
use serde_json::Value;

use crate::access::{policy, statement};
use crate::client::Payload;
use crate::server::Server;

const MD5_HELLO: &str = "5d41402abc4b2a76b9719d911017c592";

fn native(path: &str) -> String {
    format!("/_entangle/v1/o/{path}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_doors_show_the_same_object() {
    let (server, client) = Server::with_bucket().await;
    let key = "dir//key with + and ü&=";
    let put = client
        .put(&native("bkt"))
        .query("key", key)
        .header("content-type", "text/plain")
        .header("cache-control", "max-age=60")
        .header("x-amz-meta-color", "blue")
        .header("x-amz-tagging", "a=b")
        .body("hello");
    let put = put.send().await.expect_status(200);
    assert_eq!((put.header("etag"), put.body.len()), (format!("\"{MD5_HELLO}\"").as_str(), 0));
    assert!(put.header("x-entangle-receipt").len() > 400, "{:?}", put.headers);
    for request in [client.get(&native("bkt")).query("key", key), client.get(&format!("/bkt/{key}"))] {
        for method in ["GET", "HEAD"] {
            let got = request.clone().method(method).send().await.expect_status(200);
            assert_eq!(got.text(), if method == "GET" { "hello" } else { "" });
            for (name, value) in [
                ("content-length", "5"),
                ("etag", put.header("etag")),
                ("content-type", "text/plain"),
                ("cache-control", "max-age=60"),
                ("x-amz-meta-color", "blue"),
                ("x-amz-tagging-count", "1"),
                ("x-entangle-order", put.header("x-entangle-order")),
            ] {
                assert_eq!(got.header(name), value, "{method} {name}");
            }
        }
    }
    // Each API reads what the other wrote.
    client.put("/bkt/a b+c").body(vec![7; 300_000]).send().await.expect_status(200);
    let got = client.get(&native("bkt/a b+c")).header("range", "bytes=1-2").send().await.expect_status(206);
    assert_eq!((got.body.as_slice(), got.header("content-range")), ([7, 7].as_slice(), "bytes 1-2/300000"));
    let chunked = client.put(&native("bkt/k")).payload(Payload::SignedChunks(None)).body(vec![1; 200_000]);
    chunked.send().await.expect_status(200);
    assert_eq!(client.get("/bkt/k").send().await.expect_status(200).body, vec![1; 200_000]);
    client.delete(&native("bkt/k")).send().await.expect_status(204);
    client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    let long = "k".repeat(1024);
    client.put(&native("bkt")).query("key", &long).body("long").send().await.expect_status(200);
    assert_eq!(client.get(&format!("/bkt/{long}")).send().await.expect_status(200).text(), "long");
    assert_eq!(client.get(&native(&format!("bkt/{long}"))).send().await.expect_status(200).text(), "long");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_and_versions_hold_natively() {
    let (server, client) = Server::with_bucket().await;
    let path = native("bkt/k");
    client.put(&path).header("if-none-match", "*").body("hello").send().await.expect_status(200);
    let lost = client.put(&path).header("if-none-match", "*").body("other").send().await;
    assert!(lost.header("x-entangle-receipt").len() > 400, "a refusal has a receipt, too");
    lost.expect_error(412, "PreconditionFailed");
    client.delete(&path).header("if-match", "\"x\"").send().await.expect_error(412, "PreconditionFailed");
    let etag = format!("\"{MD5_HELLO}\"");
    let unchanged = client.get(&path).header("if-none-match", &*etag).send().await.expect_status(304);
    assert_eq!((unchanged.header("etag"), unchanged.body.len()), (etag.as_str(), 0));
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.put("/bkt?versioning").body(enabled).send().await.expect_status(200);
    let second = client.put(&path).header("if-match", &*etag).body("second").send().await.expect_status(200);
    assert_eq!(second.header("x-amz-version-id"), second.header("x-entangle-order"));
    let marker = client.delete(&path).send().await.expect_status(204);
    assert_eq!(marker.header("x-amz-delete-marker"), "true");
    let old = client.get(&path).query("versionId", "null").send().await.expect_status(200);
    assert_eq!((old.text().as_str(), old.header("x-amz-version-id")), ("hello", "null"));
    client.delete(&path).query("versionId", marker.header("x-amz-version-id")).send().await.expect_status(204);
    assert_eq!(client.get(&path).send().await.expect_status(200).text(), "second");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rules_of_a_bucket_hold_natively() {
    let (server, client) = Server::with_bucket().await;
    let (path, secret) = (native("bkt/k"), "another-secret-of-the-tests");
    client.put("/bkt/k").header("x-amz-acl", "public-read").body("hello").send().await.expect_status(200);
    // The native route refuses anonymous clients, even where S3 would serve them.
    client.get("/bkt/k").anonymous().send().await.expect_status(200);
    client.get(&path).anonymous().send().await.expect_error(403, "AccessDenied");
    client.with_credentials("AKTEST", "wrong").get(&path).send().await.expect_error(403, "SignatureDoesNotMatch");
    client.get(&path).unsigned_header("x-amz-meta-a", "b").send().await.expect_error(403, "AccessDenied");
    assert_eq!(client.get(&path).send_presigned(60, &[]).await.expect_status(200).text(), "hello");
    let changed = client.put(&path).body("hello").wire_body("jello").send().await;
    changed.expect_error(400, "XAmzContentSHA256Mismatch");

    server.node.put_access_key("", "AKOTHER", &Secret::new(secret.to_owned()), "tests").await.unwrap();
    let other = client.with_credentials("AKOTHER", secret);
    other.get(&path).send().await.expect_status(200);
    let denied = statement("Deny", r#""s3:GetObject","s3:PutObject""#, "").replace(r#""*""#, r#"{"AWS":"AKOTHER"}"#);
    client.put("/bkt?policy").body(policy(&[denied])).send().await.expect_status(204);
    for request in [
        other.get(&path),
        other.put(&path).body("x"),
        other.put(&native("bkt/copy")).header("x-amz-copy-source", "/bkt/k"),
    ] {
        request.send().await.expect_error(403, "AccessDenied");
    }
    other.head(&path).send().await.expect_status(403);
    assert_eq!(client.get(&path).send().await.expect_status(200).text(), "hello");
    other.delete(&path).send().await.expect_status(204);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_native_path_is_about_an_object() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("hello").send().await.expect_status(200);
    client.get(&native("nowhere/k")).send().await.expect_error(404, "NoSuchBucket");
    for path in ["bkt", "bkt/"] {
        client.put(&native(path)).send().await.expect_error(400, "InvalidURI");
        client.delete(&native(path)).send().await.expect_error(400, "InvalidURI");
    }
    client.put(&native("_entangle/v1/o/bkt/k")).send().await.expect_error(400, "InvalidBucketName");
    for parameter in ["acl", "tagging", "uploads", "legal-hold", "uploadId"] {
        let request = client.put(&native("bkt/k")).query(parameter, "").body("x");
        request.send().await.expect_error(400, "InvalidArgument");
    }
    client.post(&native("bkt/k")).send().await.expect_error(405, "MethodNotAllowed");
    for path in ["bkt", "bkt/"] {
        client.delete(&native(path)).send().await.expect_error(400, "InvalidURI");
    }
    client.get(&native("_entangle/v1/keys")).send().await.expect_error(400, "InvalidBucketName");
    client.get(&native("bkt/k")).query("versionId", "x").send().await.expect_error(400, "InvalidArgument");
    let too_long = client.put(&native("bkt")).query("key", &"k".repeat(1025));
    too_long.send().await.expect_error(400, "KeyTooLongError");
    assert_eq!(client.get("/bkt/k").send().await.expect_status(200).text(), "hello");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_say_how_fresh_they_are_to_be() {
    let (server, client) = Server::with_bucket().await;
    let put = client.put("/bkt/k").header("x-entangle-wait", "included").body("hello").send().await.expect_status(200);
    let order = format!("at={}", put.header("x-entangle-order"));
    for path in ["/bkt/k".to_owned(), native("bkt/k"), "/bkt?list-type=2".to_owned(), "/bkt".to_owned()] {
        for read in ["stale", &order, "at=1"] {
            let got = client.get(&path).header("x-entangle-read", read).send().await.expect_status(200);
            // A single node is always current.
            let age: u64 = got.header("x-entangle-age-ms").parse().unwrap();
            assert!(age < 10_000, "{path} {read}: {:?}", got.headers);
            assert!(got.text().contains("hello") || got.text().contains("<Key>k</Key>"), "{}", got.text());
        }
        let got = client.get(&path).header("x-entangle-read", "linearizable").send().await.expect_status(200);
        assert_eq!(got.header("x-entangle-age-ms"), "");
        let wrong = client.get(&path).header("x-entangle-read", "at=x").send().await;
        wrong.expect_error(400, "InvalidArgument");
    }
    let missing = client.head("/bkt/none").header("x-entangle-read", "stale").send().await.expect_status(404);
    assert!(missing.header("x-entangle-age-ms").parse::<u64>().is_ok(), "{:?}", missing.headers);
    client.get("/none/k").header("x-entangle-read", "stale").send().await.expect_error(404, "NoSuchBucket");
    // A stale read uses stale rules, so only signed requests may ask for one.
    client.put("/bkt/k").header("x-amz-acl", "public-read").body("hello").send().await.expect_status(200);
    let anonymous = client.get("/bkt/k").anonymous();
    anonymous.clone().send().await.expect_status(200);
    anonymous.header("x-entangle-read", "stale").send().await.expect_error(403, "AccessDenied");
    let by_url = client.get("/bkt/k").send_presigned(60, &[("x-entangle-read", "stale")]).await;
    by_url.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_became_of_a_request_can_be_asked() {
    let (server, client) = Server::with_bucket().await;
    let asked = |client: &crate::client::Client, bucket: &str, key: &str, id: &str| {
        let request = client.get("/_entangle/v1/outcome").query("bucket", bucket).query("id", id);
        if key.is_empty() { request } else { request.query("key", key) }
    };
    let ask = async |bucket: &str, key: &str, id: &str| -> Value {
        let answer = asked(&client, bucket, key, id).send().await.expect_status(200);
        serde_json::from_slice(&answer.body).unwrap()
    };
    let unknown = ask("bkt", "k", "one").await;
    assert_eq!(unknown["state"], "unknown");
    assert!(unknown["since_ms"].as_u64().unwrap() > 1_700_000_000_000);

    let put = client.put("/bkt/k").header("x-entangle-request-id", "one").header("if-none-match", "*").body("hello");
    let put = put.send().await.expect_status(200);
    let answer = asked(&client, "bkt", "k", "one").send().await.expect_status(200);
    assert_eq!(answer.header("x-entangle-order"), put.header("x-entangle-order"));
    assert!(answer.header("x-entangle-receipt").len() > 400, "{:?}", answer.headers);
    let done: Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!((&done["state"], &done["status"], &done["etag"]), (&"done".into(), &200.into(), &MD5_HELLO.into()));
    assert_eq!(done["order"], put.header("x-entangle-order"));

    let lost = client.put(&native("bkt/k")).header("x-entangle-request-id", "two").header("if-none-match", "*");
    lost.body("x").send().await.expect_error(412, "PreconditionFailed");
    let done = ask("bkt", "k", "two").await;
    assert_eq!((&done["status"], &done["code"]), (&412.into(), &"PreconditionFailed".into()));
    client.put("/made").header("x-entangle-request-id", "four").send().await.expect_status(200);
    assert_eq!(ask("made", "", "four").await["state"], "done");

    // Request IDs belong to an access key. A caller who may not read the object learns nothing about it.
    let secret = "another-secret-of-the-tests";
    server.node.put_access_key("", "AKOTHER", &Secret::new(secret.to_owned()), "tests").await.unwrap();
    let other = client.with_credentials("AKOTHER", secret);
    let foreign = asked(&other, "bkt", "k", "one").send().await.expect_status(200);
    assert!(foreign.text().contains("unknown"));
    other.put("/bkt/k").header("x-entangle-request-id", "mine").body("x").send().await.expect_status(200);
    assert!(asked(&other, "bkt", "k", "mine").send().await.expect_status(200).text().contains("done"));
    let denied = statement("Deny", r#""s3:GetObject""#, "").replace(r#""*""#, r#"{"AWS":"AKOTHER"}"#);
    client.put("/bkt?policy").body(policy(&[denied])).send().await.expect_status(204);
    asked(&other, "bkt", "k", "mine").send().await.expect_error(403, "AccessDenied");
    for request in [asked(&client, "bkt", "k", &"x".repeat(129)), client.get("/_entangle/v1/outcome").query("id", "x")]
    {
        request.send().await.expect_error(400, "InvalidArgument");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_put_is_answered_as_by_s3() {
    const VERSIONED: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    const ENCRYPTED: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
                             </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    let (server, client) = Server::with_bucket().await;
    let answer = async |path: &str| {
        let answer =
            client.put(path).header("content-type", "text/plain").body("hello").send().await.expect_status(200);
        let is_own = |name: &str| name == "date" || name.contains("-id") || name.starts_with("x-entangle-");
        let told = |name: &str| (name.to_owned(), (!is_own(name)).then(|| answer.header(name).to_owned()));
        answer.headers.keys().map(|name| told(name)).collect::<std::collections::BTreeMap<_, _>>()
    };
    assert_eq!(answer(&native("bkt/a b+ü")).await, answer("/bkt/other").await);
    assert_eq!(client.get("/bkt/a b+ü").send().await.expect_status(200).header("content-type"), "text/plain");
    for (part, document) in [("versioning", VERSIONED), ("encryption", ENCRYPTED)] {
        client.put("/bkt").query(part, "").body(document).send().await.expect_status(200);
        assert_eq!(answer(&native("bkt/k")).await, answer("/bkt/k").await, "{part}");
    }
    client.put(&native("none/k")).body("hello").send().await.expect_error(404, "NoSuchBucket");
    server.stop().await;
}
