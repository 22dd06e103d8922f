//! Imported versions keep the IDs of their source, in every call that takes a version ID.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;

use crate::client::{Client, encode, send_raw};
use crate::principals::{add_key, allow, native, parse};
use crate::server::Server;
use crate::snapshots::snapshot;

/// In the forms of MinIO, Amazon S3, Google Cloud Storage and another Entangle cluster.
const IDS: [&str; 4] = [
    "7d1c3b0e-5a42-4f6b-9c11-2e8f0a6d4b73",
    "q8Zk+Lw0/xT4.mB7_cVn2RsYh5JdPe1U",
    "1700000000123456",
    "18a0000000000000000000010000000100000000000000070000000a",
];

async fn locked_bucket() -> (Server, Client) {
    let server = Server::start().await;
    let client = server.client();
    client.put("/bkt").header("x-amz-bucket-object-lock-enabled", "true").send().await.expect_status(200);
    (server, client)
}

/// Imports a version for each ID, with that ID as its body. Returns the new IDs.
async fn import(admin: &Client, key: &str, ids: &[&str]) -> Vec<String> {
    let mut new: Vec<String> = Vec::new();
    for id in ids {
        let version = json!({ "source_version_id": id, "modified_ms": 1_000, "follows": new.last() });
        let put = admin.put(&format!("/bkt/{key}")).header("x-amz-entangle-import", BASE64.encode(version.to_string()));
        new.push(put.body(*id).send().await.expect_status(200).header("x-amz-version-id").to_owned());
    }
    new
}

fn source(id: &str) -> String {
    format!("bkt/k?versionId={}", encode(id, false))
}

fn deletion(ids: &[&str]) -> String {
    let items: String =
        ids.iter().map(|id| format!("<Object><Key>k</Key><VersionId>{id}</VersionId></Object>")).collect();
    format!("<Delete>{items}</Delete>")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_changes_and_copies_take_an_old_id() {
    let (server, client) = locked_bucket().await;
    let new = import(&client, "k", &IDS).await;
    let upload = client.post("/bkt/parts?uploads").send().await.element("UploadId");
    for (old, new) in IDS.into_iter().zip(&new) {
        for target in ["/bkt/k", "/_entangle/v1/o/bkt/k"] {
            let read = client.get(target).query("versionId", old).send().await.expect_status(200);
            assert_eq!((read.text().as_str(), read.header("x-amz-version-id")), (old, old));
        }
        for target in ["/bkt/k?acl", "/bkt/k?attributes", "/_entangle/v1/receipt/bkt/k"] {
            let read = client.get(target).header("x-amz-object-attributes", "ETag");
            read.query("versionId", old).send().await.expect_status(200);
        }
        let tags = format!("<Tagging><TagSet><Tag><Key>id</Key><Value>{new}</Value></Tag></TagSet></Tagging>");
        client.put("/bkt/k?tagging").query("versionId", old).body(tags).send().await.expect_status(200);
        assert_eq!(client.get("/bkt/k?tagging").query("versionId", new).send().await.element("Value"), *new);
        for copy in [client.put("/bkt/copy"), client.put("/bkt/parts?partNumber=1").query("uploadId", &upload)] {
            let copied = copy.header("x-amz-copy-source", source(old)).send().await.expect_status(200);
            assert_eq!(copied.header("x-amz-copy-source-version-id"), new);
        }
        client.get("/bkt/copy").query("versionId", old).send().await.expect_error(404, "NoSuchVersion");
    }
    let page = client.get("/bkt?versions&key-marker=k").query("version-id-marker", IDS[1]).send().await;
    assert_eq!(page.elements("VersionId"), new[..1]);
    client.get("/bkt/k?versionId=undefined").send().await.expect_error(400, "InvalidArgument");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_take_an_old_id_and_can_be_repeated() {
    let (server, client) = locked_bucket().await;
    import(&client, "k", &IDS).await;
    // More than a short search reads.
    for put in futures::future::join_all((0..70).map(|_| client.put("/bkt/k").send())).await {
        put.expect_status(200);
    }
    let transaction = json!({ "operations": [{ "delete": { "bucket": "bkt", "key": "k", "version_id": IDS[1] } }] });
    for _ in 0..2 {
        client.delete("/bkt/k").query("versionId", IDS[0]).send().await.expect_status(204);
        native(&client, "POST", "txn", &transaction).send().await.expect_status(200);
        let deleted = client.post("/bkt?delete").body(deletion(&IDS[2..])).send().await.expect_status(200);
        assert_eq!(deleted.elements("Deleted").len(), 2);
        assert_eq!(client.get("/bkt?versions").send().await.elements("Size"), ["0"; 70]);
    }
    let missing = client.get("/bkt/k").query("versionId", IDS[0]).send().await.expect_error(404, "NoSuchVersion");
    assert_eq!(missing.element("VersionId"), IDS[0]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_finds_a_deleted_version_by_its_old_id() {
    let (server, client) = locked_bucket().await;
    import(&client, "k", &IDS[..2]).await;
    snapshot(&client, "v1").await;
    client.delete("/bkt/k").query("versionId", IDS[1]).send().await.expect_status(204);
    let read = |id| client.get("/bkt--v1-s3alias/k").query("versionId", id).send();
    assert_eq!(read(IDS[1]).await.expect_status(200).text(), IDS[1]);
    read(IDS[0]).await.expect_error(404, "NoSuchVersion");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_and_locks_hold_for_both_ids() {
    let (server, admin) = locked_bucket().await;
    let new = import(&admin, "k", &IDS[..2]).await;
    let user = add_key(&admin, "user", allow("write:s3://bkt")).await;
    let both = [IDS[0], new[0].as_str()];
    for named in both {
        let statement = json!({
            "Effect": "Deny", "Principal": "*", "Resource": "arn:aws:s3:::bkt/*",
            "Action": ["s3:GetObjectVersion", "s3:DeleteObjectVersion"],
            "Condition": { "StringEquals": { "s3:VersionId": named } },
        });
        let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
        admin.put("/bkt?policy").body(policy.to_string()).send().await.expect_status(204);
        for id in both {
            for request in [
                user.get("/bkt/k").query("versionId", id),
                user.delete("/bkt/k").query("versionId", id),
                user.put("/bkt/copy").header("x-amz-copy-source", source(id)),
            ] {
                request.send().await.expect_error(403, "AccessDenied");
            }
            assert_eq!(user.post("/bkt?delete").body(deletion(&[id])).send().await.element("Code"), "AccessDenied");
            let check =
                json!({ "principal": "user", "action": "GetObject", "bucket": "bkt", "key": "k", "version_id": id });
            assert_eq!(parse(&native(&admin, "POST", "access-check", &check).send().await)["allowed"], false);
        }
        user.get("/bkt/k").query("versionId", IDS[1]).send().await.expect_status(200);
    }
    let hold = admin.put("/bkt/k?legal-hold").body("<LegalHold><Status>ON</Status></LegalHold>");
    hold.query("versionId", IDS[1]).send().await.expect_status(200);
    admin.delete("/bkt/k").query("versionId", IDS[1]).send().await.expect_error(403, "AccessDenied");
    // The response does not tell an anonymous client which IDs exist.
    for id in &IDS[1..3] {
        admin.get("/bkt/k").query("versionId", id).anonymous().send().await.expect_error(403, "AccessDenied");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_by_a_new_id_looks_its_version_up_once() {
    let (server, client) = locked_bucket().await;
    let put = client.put("/bkt/k").body("first").send().await;
    client.put("/bkt/k").body("second").send().await.expect_status(200);
    let lookups = async || -> u64 {
        let request = b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        let metrics = send_raw(server.admin, request, "GET").await.text();
        metrics
            .lines()
            .find_map(|line| line.strip_prefix("entangle_object_cache_misses_total ")?.parse().ok())
            .unwrap_or(0)
    };
    let before = lookups().await;
    let read = client.get("/bkt/k").query("versionId", put.header("x-amz-version-id")).send().await;
    assert_eq!((read.text().as_str(), lookups().await), ("first", before + 1));
    server.stop().await;
}
