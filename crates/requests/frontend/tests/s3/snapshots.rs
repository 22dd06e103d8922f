//! S3 requests to snapshots, to times and to forks.

use serde_json::{Value, json};

use crate::client::{Answer, Client, Credentials};
use crate::gateway::{self, Link};
use crate::principals::native;
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

pub(crate) const V1: &str = "/bkt--v1-s3alias";

pub(crate) async fn change(client: &Client, bucket: &str, change: Value) -> Answer {
    native(client, "POST", &format!("snapshots/{bucket}"), &change).send().await
}

pub(crate) async fn snapshot(client: &Client, name: &str) {
    change(client, "bkt", json!({ "create": { "name": name } })).await.expect_status(200);
}

pub(crate) async fn fork(client: &Client, name: &str) -> Answer {
    change(client, name, json!({ "fork": { "source": "bkt", "at": { "snapshot": "v1" } } })).await
}

pub(crate) async fn put(client: &Client, target: &str, body: &str) {
    client.put(target).body(body).send().await.expect_status(200);
}

pub(crate) async fn text(client: &Client, target: &str) -> String {
    client.get(target).send().await.expect_status(200).text()
}

pub(crate) async fn keys(client: &Client, target: &str) -> Vec<String> {
    client.get(target).send().await.expect_status(200).elements("Key")
}

/// Uploads `body` as the only part of an object, or copies that part from `source`.
async fn upload(client: &Client, target: &str, body: Vec<u8>, source: Option<&str>) {
    let id = client.post(target).query("uploads", "").send().await.expect_status(200).element("UploadId");
    let part = client.put(target).query("partNumber", "1").query("uploadId", &id);
    let tag = match source {
        Some(source) => part.header("x-amz-copy-source", source).send().await.expect_status(200).element("ETag"),
        None => part.body(body).send().await.expect_status(200).header("etag").to_owned(),
    };
    let parts = format!(
        "<CompleteMultipartUpload><Part><ETag>{tag}</ETag><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>"
    );
    client.post(target).query("uploadId", &id).body(parts).send().await.expect_status(200);
}

/// A snapshot `v1` of three objects, of which none is left as it was.
async fn furnish(client: &Client) {
    client.put("/bkt").send().await.expect_status(200);
    let tagged = client.put("/bkt/a").header("x-amz-tagging", "state=old").header("x-amz-meta-note", "first");
    tagged.header("x-amz-server-side-encryption", "AES256").body("old a").send().await.expect_status(200);
    put(client, "/bkt/dir/b", "old b").await;
    upload(client, "/bkt/parts", vec![7; 200_000], None).await;
    snapshot(client, "v1").await;
    put(client, "/bkt/a", "new a").await;
    put(client, "/bkt/c", "new c").await;
    for key in ["dir/b", "parts"] {
        client.delete(&format!("/bkt/{key}")).send().await.expect_status(204);
    }
}

async fn expect_reads(client: &Client) {
    let get = |rest: &str| client.get(&format!("{V1}{rest}"));
    for _cached in [false, true] {
        let object = get("/a").send().await.expect_status(200);
        assert_eq!((object.text().as_str(), object.header("x-amz-meta-note")), ("old a", "first"));
        assert_eq!(text(client, "/bkt/a").await, "new a");
    }
    let head = client.head(&format!("{V1}/parts")).send().await.expect_status(200);
    assert_eq!(head.header("content-length"), "200000");
    assert_eq!(get("/a").header("range", "bytes=1-2").send().await.expect_status(206).text(), "ld");
    assert_eq!(get("/parts?partNumber=1").send().await.expect_status(206).body, vec![7; 200_000]);
    get("/parts").header("if-none-match", head.header("etag")).send().await.expect_status(304);
    assert_eq!(get("/a?tagging").send().await.expect_status(200).element("Value"), "old");
    let attributes = get("/parts?attributes").header("x-amz-object-attributes", "ObjectSize,ObjectParts");
    assert_eq!(attributes.send().await.expect_status(200).element("ObjectSize"), "200000");
    get("/c").send().await.expect_error(404, "NoSuchKey");
    assert_eq!(get("/a?versionId=null").send().await.expect_status(200).text(), "old a");

    for query in ["", "?list-type=2", "?versions"] {
        assert_eq!(keys(client, &format!("{V1}{query}")).await, ["a", "dir/b", "parts"], "{query}");
    }
    let first = get("?list-type=2&delimiter=/&max-keys=2").send().await.expect_status(200);
    assert_eq!((first.element("Name").as_str(), first.elements("Key")), (&V1[1..], vec!["a".to_owned()]));
    assert!(first.elements("Prefix").contains(&"dir/".to_owned()));
    let rest = get("?list-type=2&delimiter=/").query("continuation-token", &first.element("NextContinuationToken"));
    assert_eq!(rest.send().await.expect_status(200).elements("Key"), ["parts"]);
    client.head(V1).send().await.expect_status(200);
    get("?location").send().await.expect_status(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alias_reads_like_a_bucket_also_by_host_and_through_a_gateway() {
    let server = Server::start_with(|config| config.domains = vec!["s3.test".to_owned()]).await;
    let client = server.client();
    furnish(&client).await;
    expect_reads(&client).await;
    let (address, _) = gateway::start(gateway::config(), &[Link::new(1, &server.forwarded)]).await;
    expect_reads(&Client::new(address, Credentials::new(ACCESS_KEY, SECRET_KEY))).await;

    let by_host = |target: &str| client.get(target).header("host", "bkt--v1-s3alias.s3.test").send();
    assert_eq!(by_host("/dir/b").await.expect_status(200).text(), "old b");
    assert_eq!(by_host("/?list-type=2").await.expect_status(200).elements("Key").len(), 3);
    for missing in
        ["/bkt--v2-s3alias", "/other--v1-s3alias", "/bkt--20200101t0000z-s3alias", "/bkt--22000101t0000z-s3alias"]
    {
        client.get(missing).send().await.expect_error(404, "NoSuchBucket");
        client.get(&format!("{missing}/a")).send().await.expect_error(404, "NoSuchBucket");
        client.head(missing).send().await.expect_status(404);
    }
    client.get("/bkt--20261350t0000z-s3alias/a").send().await.expect_error(400, "InvalidBucketName");
    assert_eq!(client.get("/").send().await.elements("Name"), ["bkt"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_names_and_times_are_read_by_alias_or_by_header() {
    let (server, client) = Server::with_bucket().await;
    change(&client, "bkt", json!({ "window": { "keep_s": 3600 } })).await.expect_status(200);
    let long = "n".repeat(63);
    let written = client.put("/bkt/k").body("old").send().await.expect_status(200);
    snapshot(&client, &long).await;
    let written_ms = types::OrderKey::from_hex(written.header("x-entangle-order")).unwrap().timestamp.unix_ms();
    let time =
        s3wire::alias::format_point(&types::history::Point::Time(types::Timestamp((written_ms + 1) * 1_000_000)));
    // The read makes sure that the next write is later than this time.
    assert_eq!(text(&client, &format!("/bkt--{time}-s3alias/k")).await, "old");
    put(&client, "/bkt/k", "new").await;
    for point in [&long, &time] {
        assert_eq!(text(&client, &format!("/bkt--{point}-s3alias/k")).await, "old");
        let read = client.get("/bkt/k").header("x-entangle-snapshot", point).send().await;
        assert_eq!(read.expect_status(200).text(), "old");
        let copy = client.put("/bkt/copy").header("x-amz-copy-source", "bkt/k");
        copy.header("x-entangle-copy-source-snapshot", point).send().await.expect_status(200);
        assert_eq!(text(&client, "/bkt/copy").await, "old");
    }
    client.get("/bkt/k").header("x-entangle-snapshot", "Not a name").send().await.expect_error(400, "InvalidArgument");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alias_refuses_writes_and_is_a_source_for_copies() {
    let server = Server::start().await;
    let client = server.client();
    furnish(&client).await;
    let several = "<Delete><Object><Key>a</Key></Object></Delete>";
    for (method, rest, body) in [
        ("PUT", "/a", "x"),
        ("DELETE", "/a", ""),
        ("POST", "?delete", several),
        ("POST", "/a?uploads", ""),
        ("DELETE", "/a?tagging", ""),
        ("DELETE", "?policy", ""),
        ("PUT", "", ""),
        ("DELETE", "", ""),
    ] {
        let by_alias = client.request(method, &format!("{V1}{rest}"));
        let by_header = client.request(method, &format!("/bkt{rest}")).header("x-entangle-snapshot", "v1");
        for request in [by_alias, by_header] {
            let refused = request.body(body).send().await.expect_error(405, "MethodNotAllowed");
            assert!(refused.element("Message").contains("read-only"), "{}", refused.text());
        }
    }
    assert_eq!(text(&client, "/bkt/a").await, "new a");

    let copied = client.put("/bkt/a").header("x-amz-copy-source", format!("{V1}/a")).send().await.expect_status(200);
    assert_eq!(copied.header("x-amz-server-side-encryption"), "AES256");
    let restored = client.get("/bkt/a").send().await.expect_status(200);
    assert_eq!((restored.text().as_str(), restored.header("x-amz-meta-note")), ("old a", "first"));
    assert_eq!(restored.header("x-amz-tagging-count"), "1");
    upload(&client, "/bkt/again", Vec::new(), Some(&format!("{V1}/parts"))).await;
    assert_eq!(client.get("/bkt/again").send().await.body, vec![7; 200_000]);
    client.put("/bkt/x").header("x-amz-copy-source", format!("{V1}/c")).send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_write_works_on_keys_that_a_fork_inherits() {
    let (server, client) = Server::with_bucket().await;
    let all = ["conditional", "deleted", "kept", "many", "source", "tagged", "transacted", "uploaded"];
    for key in all {
        put(&client, &format!("/bkt/{key}"), "old").await;
    }
    snapshot(&client, "v1").await;
    fork(&client, "fork").await.expect_status(200);
    assert_eq!(keys(&client, "/fork").await, all);

    let tag = client.head("/fork/conditional").send().await.expect_status(200).header("etag").to_owned();
    client.put("/fork/conditional").header("if-match", tag).body("new").send().await.expect_status(200);
    client.delete("/fork/deleted").send().await.expect_status(204);
    let several = client.post("/fork?delete").body("<Delete><Object><Key>many</Key></Object></Delete>").send().await;
    assert_eq!(several.expect_status(200).elements("Code"), [""; 0]);
    client.put("/fork/copy").header("x-amz-copy-source", "fork/source").send().await.expect_status(200);
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    client.put("/fork/tagged?tagging").body(tags).send().await.expect_status(200);
    upload(&client, "/fork/uploaded", b"new".to_vec(), None).await;
    let operations = json!({ "operations": [{ "delete": { "bucket": "fork", "key": "transacted" } }] });
    native(&client, "POST", "txn", &operations).send().await.expect_status(200);

    let expected = [
        ("conditional", "new"),
        ("copy", "old"),
        ("kept", "old"),
        ("source", "old"),
        ("tagged", "old"),
        ("uploaded", "new"),
    ];
    assert_eq!(keys(&client, "/fork").await, expected.map(|(key, _)| key));
    for (key, body) in expected {
        assert_eq!(text(&client, &format!("/fork/{key}")).await, body, "{key}");
    }
    assert_eq!(keys(&client, "/bkt").await, all);
    assert_eq!(client.get("/bkt/tagged?tagging").send().await.elements("Value"), [""; 0]);
    server.stop().await;
}
