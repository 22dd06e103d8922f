//! A bucket can ignore the leading slash of a key, as MinIO does.

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::client::{Answer, Client, read_answer};
use crate::principals::{native, parse};
use crate::server::Server;

async fn set(admin: &Client, ignore: bool) -> Answer {
    native(admin, "PUT", "leading-slashes/bkt", &json!({ "ignore": ignore })).send().await
}

fn deletion(key: &str) -> String {
    format!("<Delete><Object><Key>{key}</Key></Object></Delete>")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_addresses_the_key_without_its_slash() {
    let (server, client) = Server::with_bucket().await;
    assert_eq!(parse(&set(&client, true).await.expect_status(200))["ignores_leading_slash"], true);
    for key in ["/a b+%", "//c//d/", "e//f"] {
        client.put(&format!("/bkt/{key}")).body(key).send().await.expect_status(200);
        assert_eq!(client.get(&format!("/bkt/{key}")).send_presigned(60, &[]).await.text(), key);
        assert_eq!(client.get("/_entangle/v1/o/bkt").query("key", key).send().await.text(), key);
    }
    client.put("/bkt//copy").header("x-amz-copy-source", "/bkt/%2Fc/d/?versionId=null").send().await.expect_status(200);
    assert_eq!(client.post("/bkt//parts?uploads").send().await.element("Key"), "parts");
    assert_eq!(client.get("/bkt").send().await.elements("Key"), ["a b+%", "c/d/", "copy", "e//f"]);
    client.delete("/bkt//a b+%").send().await.expect_status(204);
    client.post("/bkt?delete").body(deletion("/c/d/")).send().await.expect_status(200);
    assert_eq!(client.get("/bkt").send().await.elements("Key"), ["copy", "e//f"]);
    set(&client, false).await.expect_status(200);
    client.get("/bkt//copy").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_becomes_unreachable_or_empty() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt//a").send().await.expect_status(200);
    set(&client, true).await.expect_error(409, "InvalidBucketState");
    client.delete("/bkt//a").send().await.expect_status(204);
    set(&client, true).await.expect_status(200);
    let transaction = json!({ "operations": [{ "put": { "bucket": "bkt", "key": "/a" } }] });
    for request in [native(&client, "POST", "txn", &transaction), client.delete("/bkt//"), client.get("/bkt///")] {
        request.send().await.expect_error(400, "InvalidArgument");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_see_the_stored_key() {
    let (server, client) = Server::with_bucket().await;
    set(&client, true).await.expect_status(200);
    for key in ["closed/k", "original"] {
        client.put(&format!("/bkt/{key}")).send().await.expect_status(200);
    }
    let policy = json!({ "Version": "2012-10-17", "Statement": [
        { "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/closed/k" },
        { "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/*",
          "Condition": { "StringEquals": { "s3:x-amz-copy-source": "bkt/original" } } },
    ] });
    client.put("/bkt?policy").body(policy.to_string()).send().await.expect_status(204);
    for request in [
        client.get("/bkt//closed/k"),
        client.put("/bkt//closed//k"),
        client.put("/bkt/copy").header("x-amz-copy-source", "bkt//closed/k"),
        client.put("/bkt/copy").header("x-amz-copy-source", "bkt//original"),
    ] {
        request.send().await.expect_error(403, "AccessDenied");
    }
    assert_eq!(client.post("/bkt?delete").body(deletion("/closed/k")).send().await.element("Code"), "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_that_began_before_the_setting_is_retried() {
    let (server, client) = Server::with_bucket().await;
    let put = || client.put("/bkt//a").body("x");
    let (mut stream, method) = put().header("expect", "100-continue").wire_body("").open().await;
    stream.read_exact(&mut [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()]).await.unwrap();
    set(&client, true).await.expect_status(200);
    stream.write_all(b"x").await.unwrap();
    read_answer(&mut stream, &method).await.expect_error(503, "ServiceUnavailable");
    put().send().await.expect_status(200);
    assert_eq!(client.get("/bkt").send().await.elements("Key"), ["a"]);
    client.get("/bkt").query("prefix", "/").send().await.expect_status(200);
    server.stop().await;
}
