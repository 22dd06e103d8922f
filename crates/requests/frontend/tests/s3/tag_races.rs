//! A request acts on the tags that authorized it, although other requests or its own operations change them.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::client::{Client, Request};
use crate::group::{send_until_served as send, start_with_delay};
use crate::principals::{add_key, native};
use crate::server::Server;

const VERSIONING: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// A key that may do anything under `own/`, and elsewhere only to objects with the tag `scan=clean`.
async fn limited_key(admin: &Client) -> Client {
    let is_clean = json!({ "StringEquals": { "s3:ExistingObjectTag/scan": "clean" } });
    let policy = json!({ "Statement": [
        { "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/*", "Condition": is_clean },
        { "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/own/*" },
    ] });
    add_key(admin, "limited", json!({ "policy": policy.to_string() })).await
}

/// Writes an object whose body is the value of its tag.
fn put(admin: &Client, key: &str, scan: &str) -> Request {
    admin.put(&format!("/bkt/{key}")).header("x-amz-tagging", format!("scan={scan}")).body(scan)
}

fn transact(client: &Client, operations: &[Value]) -> Request {
    native(client, "POST", "txn", &json!({ "operations": operations }))
}

fn copy(from: &str, to: &str) -> Value {
    json!({ "copy": { "source": { "bucket": "bkt", "key": from }, "bucket": "bkt", "key": to } })
}

fn delete_objects(client: &Client, items: &[String]) -> Request {
    client.post("/bkt?delete").body(format!("<Delete><Object>{}</Object></Delete>", items.join("</Object><Object>")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_reads_or_changes_a_version_that_replaces_the_authorized_one() {
    let (group, servers) = start_with_delay(Duration::from_millis(20)).await;
    let admin = &servers[0].client();
    send(admin.put("/bkt")).await.expect_status(200);
    let limited = &limited_key(&servers[2].client()).await;
    for kind in ["copy", "transaction", "put", "delete", "delete-objects", "tagging"] {
        let race = |delay_ms: u64| async move {
            let key = format!("{kind}-{delay_ms}");
            let (path, copied) = (format!("/bkt/{key}"), format!("/bkt/own/{key}"));
            send(put(admin, &key, "clean")).await.expect_status(200);
            let request = match kind {
                "copy" => limited.put(&copied).header("x-amz-copy-source", path.as_str()),
                "transaction" => transact(limited, &[copy(&key, &format!("own/{key}"))]),
                "put" => limited.put(&path).body("replaced"),
                "delete" => limited.delete(&path),
                "delete-objects" => delete_objects(limited, &[format!("<Key>{key}</Key>")]),
                _ => limited.delete(&format!("{path}?tagging")),
            };
            let overwrite = async {
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                send(put(admin, &key, "denied")).await.expect_status(200);
            };
            let (response, ()) = tokio::join!(send(request), overwrite);
            assert!(matches!(response.status, 200 | 204 | 403), "{key}: {}", response.text());
            // Either the request came first, or it was denied.
            let stored = send(admin.get(&path)).await.expect_status(200);
            assert_eq!((stored.text().as_str(), stored.header("x-amz-tagging-count")), ("denied", "1"), "{key}");
            assert_ne!(send(admin.get(&copied)).await.text(), "denied", "{key}");
        };
        join_all((0..600).step_by(15).map(race)).await;
    }
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_is_authorized_by_what_the_earlier_ones_leave() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt?versioning").body(VERSIONING).send().await.expect_status(200);
    let limited = limited_key(&admin).await;
    put(&admin, "key", "denied").send().await.expect_status(200);
    put(&admin, "other", "clean").send().await.expect_status(200);
    put(&admin, "own/pending", "pending").send().await.expect_status(200);
    let clean = put(&admin, "key", "clean").send().await.header("x-amz-version-id").to_owned();

    let uncover = json!({ "delete": { "bucket": "bkt", "key": "key", "version_id": clean } });
    for (operations, status) in [
        ([uncover, copy("key", "own/copy")], 403),
        ([copy("own/pending", "other"), copy("other", "own/copy")], 403),
        ([copy("key", "other"), copy("other", "own/copy")], 200),
    ] {
        transact(&limited, &operations).send().await.expect_status(status);
    }

    let items = [format!("<Key>key</Key><VersionId>{clean}</VersionId>"), "<Key>key</Key>".to_owned()];
    assert_eq!(delete_objects(&limited, &items).send().await.expect_status(200).elements("Code"), ["AccessDenied"]);
    assert_eq!(admin.get("/bkt/key").send().await.text(), "denied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_copy_is_authorized_by_the_tags_of_its_source() {
    let (server, admin) = Server::with_bucket().await;
    let limited = limited_key(&admin).await;
    let upload = limited.post("/bkt/own/parts?uploads").send().await.element("UploadId");
    for (scan, status) in [("clean", 200), ("denied", 403)] {
        put(&admin, "key", scan).send().await.expect_status(200);
        let part = limited.put(&format!("/bkt/own/parts?partNumber=1&uploadId={upload}"));
        part.header("x-amz-copy-source", "/bkt/key").send().await.expect_status(status);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_protects_an_older_version_from_erasures_and_imports() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt?versioning").body(VERSIONING).send().await.expect_status(200);
    let old = put(&admin, "key", "denied").send().await.header("x-amz-version-id").to_owned();
    put(&admin, "key", "clean").send().await.expect_status(200);
    let policy = json!({ "Statement": {
        "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObjectVersion", "Resource": "arn:aws:s3:::bkt/*",
        "Condition": { "StringEquals": { "s3:ExistingObjectTag/scan": "denied" } },
    } });
    admin.put("/bkt?policy").body(policy.to_string()).send().await.expect_status(204);
    let remove = json!({ "remove": { "key": "key", "order": old } });
    native(&admin, "POST", "imports/bkt", &remove).send().await.expect_status(403);
    let erase = || native(&admin, "POST", "erasures", &json!({ "bucket": "bkt", "key": "key" }));
    erase().send().await.expect_status(403);
    admin.delete(&format!("/bkt/key?tagging&versionId={old}")).send().await.expect_status(204);
    erase().send().await.expect_status(202);
    server.stop().await;
}
