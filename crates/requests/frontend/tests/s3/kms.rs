//! SSE-KMS: headers, defaults, copies, uploads, policies, and keys that cannot be used.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use node::kms::{Config, KeyService};
use serde_json::{Value, json};
use testkit::cluster::Group;
use testkit::kms::KeyServer;
use testkit::wait::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::client::{Answer, Client, Request, hex, read_answer};
use crate::encryption::md5;
use crate::group::{send_until_served as send, serve};
use crate::server::Server;

const ASK: &str = "x-amz-server-side-encryption";
const KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CONTEXT: &str = "x-amz-server-side-encryption-context";
const COPY: &str = "x-amz-copy-source";
pub(crate) const KEYS: &str = "/_entangle/v1/kms-keys";

/// A node with the buckets `bkt` and `other`, and the keys `red` and `blue`.
pub(crate) async fn start(cache_s: u32) -> (KeyServer, Server, Client) {
    let service = KeyServer::start();
    let server = Server::start_with_key_service(Some(service.service()), |_| ()).await;
    let client = server.client();
    for (bucket, key) in [("/bkt", "red"), ("/other", "blue")] {
        client.put(bucket).send().await.expect_status(200);
        register(&client, key, &json!({ "cache_s": cache_s })).await.expect_status(200);
    }
    (service, server, client)
}

pub(crate) async fn register(client: &Client, name: &str, settings: &Value) -> Answer {
    client.put(&format!("{KEYS}/{name}")).body(settings.to_string()).send().await
}

async fn set_default(client: &Client, bucket: &str, key: &str) -> Answer {
    let document = format!(
        "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>\
         <KMSMasterKeyID>{key}</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
    );
    client.put(&format!("{bucket}?encryption")).body(document).send().await
}

pub(crate) fn with_key(request: Request, key: &str) -> Request {
    request.header(ASK, "aws:kms").header(KEY, key)
}

/// Expects a success that names this key. An empty name stands for SSE-S3.
async fn expect_key(request: Request, key: &str) -> Answer {
    let answer = request.send().await.expect_status(200);
    assert_eq!((answer.header(ASK), answer.header(KEY)), (if key.is_empty() { "AES256" } else { "aws:kms" }, key));
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_keep_their_key_and_share_calls_to_the_service() {
    let (service, server, client) = start(3600).await;
    let context = STANDARD.encode(r#"{"team":"münchen"}"#);
    for len in [0, 700, 300_000] {
        let body: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let put = with_key(client.put("/bkt/k"), "red").header(CONTEXT, &context).body(body.clone());
        let put = expect_key(put, "red").await;
        assert_eq!((put.header("etag").trim_matches('"'), put.header(CONTEXT)), (&*hex(&md5(&body)), &*context));
        assert!(expect_key(client.get("/bkt/k"), "red").await.body == body);
        if len > 0 {
            assert!(client.get("/bkt/k").header("range", "bytes=17-99").send().await.body[..] == body[17..100]);
        }
        let stored = server.node.object("bkt", "k", None).unwrap().unwrap();
        assert!(stored.row.sealed_key.as_ref().unwrap().is_locked());
    }
    service.stop();
    let put = || with_key(client.put("/bkt/new"), "red").body("x");
    expect_key(put().header(CONTEXT, &context), "red").await;
    expect_key(client.get("/bkt/new"), "red").await;
    // Another context needs another data key.
    put().send().await.expect_error(503, "ServiceUnavailable");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_registered_keys_and_valid_contexts_are_accepted() {
    let (_service, server, client) = start(3600).await;
    let narrow = json!({ "service_key": "green", "buckets": ["oth*"] });
    for _ in 0..2 {
        register(&client, "alias/app", &narrow).await.expect_status(200);
    }
    register(&client, "alias/app", &json!({ "service_key": "green" })).await.expect_status(409);
    register(&client, "missing", &json!({})).await.expect_status(424);
    register(&client, "green", &json!({ "cache_s": 0 })).await.expect_status(400);
    expect_key(with_key(client.put("/other/k"), "alias/app").body("x"), "alias/app").await;
    for (key, status, code) in [("alias/app", 403, "AccessDenied"), ("green", 400, "KMS.NotFoundException")] {
        with_key(client.put("/bkt/k"), key).send().await.expect_error(status, code);
        set_default(&client, "/bkt", key).await.expect_error(status, code);
    }
    client.put("/bkt/k").header(ASK, "aws:kms").send().await.expect_error(400, "KMS.NotFoundException");
    for context in ["[]", r#"{"a":1}"#, r#"{"entangle:purpose":"seal"}"#, &format!(r#"{{"a":"{:2048}"}}"#, "")] {
        let put = with_key(client.put("/bkt/k"), "red").header(CONTEXT, STANDARD.encode(context));
        put.send().await.expect_error(400, "InvalidArgument");
    }
    for request in [client.put("/bkt/k").header(ASK, "AES256"), client.get("/other/k"), client.delete("/other/k")] {
        request.header(KEY, "red").send().await.expect_error(400, "InvalidArgument");
    }
    client.delete(&format!("{KEYS}/alias/app")).send().await.expect_status(204);
    with_key(client.put("/other/k"), "alias/app").send().await.expect_error(400, "KMS.NotFoundException");
    assert_eq!(expect_key(client.get("/other/k"), "alias/app").await.text(), "x");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_and_transactions_get_the_key_of_their_destination() {
    let (_service, server, client) = start(3600).await;
    set_default(&client, "/bkt", "red").await.expect_status(200);
    assert_eq!(client.get("/bkt?encryption").send().await.element("KMSMasterKeyID"), "red");
    let put = || client.put("/bkt/k").header("x-entangle-request-id", "once").body("text");
    let first = expect_key(put(), "red").await;
    // From here on, new objects have another data key than this one.
    register(&client, "red", &json!({ "replace": true })).await.expect_status(200);
    assert_eq!(expect_key(put(), "red").await.header("x-entangle-order"), first.header("x-entangle-order"));
    let copy = |target: &str| client.put(target).header(COPY, "bkt/k");
    expect_key(copy("/bkt/shared"), "red").await;
    expect_key(with_key(copy("/bkt/blue"), "blue"), "blue").await;
    expect_key(copy("/bkt/own").header(ASK, "AES256"), "").await;
    expect_key(copy("/other/k"), "").await;
    let digest = |key| server.node.object("bkt", key, None).unwrap().unwrap().row.digest;
    assert_eq!(digest("shared"), digest("k"));
    expect_key(with_key(copy("/bkt/k"), "red"), "red").await;
    assert_ne!(digest("shared"), digest("k"));
    let copy =
        |from, bucket, key| json!({"copy": {"source": {"bucket": "bkt", "key": from}, "bucket": bucket, "key": key}});
    let put = json!({"put": {"bucket": "bkt", "key": "a", "text": "text"}});
    let operations =
        json!({ "operations": [put, copy("a", "bkt", "b"), copy("blue", "bkt", "c"), copy("k", "other", "d")] });
    client.post("/_entangle/v1/txn").body(operations.to_string()).send().await.expect_status(200);
    for (key, targets) in
        [("red", "/bkt/k /bkt/shared /bkt/a /bkt/b /bkt/c"), ("blue", "/bkt/blue"), ("", "/bkt/own /other/k /other/d")]
    {
        for target in targets.split(' ') {
            assert_eq!(expect_key(client.get(target), key).await.text(), "text", "{target}");
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_its_first_outcome_after_its_key_was_disabled() {
    let (service, server, client) = start(1).await;
    set_default(&client, "/bkt", "red").await.expect_status(200);
    client.put("/bkt/source").body("x").send().await.expect_status(200);
    let created = client.post("/bkt/parts?uploads").send().await.expect_status(200);
    let transaction =
        |operation: Value| client.post("/_entangle/v1/txn").body(json!({ "operations": [operation] }).to_string());
    let mut sent = Vec::new();
    for request in [
        client.put("/bkt/put").body("x"),
        client.put("/bkt/copy").header(COPY, "bkt/source"),
        client.post("/bkt/upload?uploads"),
        client.put(&format!("/bkt/parts?partNumber=1&uploadId={}", created.element("UploadId"))).body("x"),
        transaction(json!({"put": {"bucket": "bkt", "key": "a", "text": "x"}})),
        transaction(json!({"copy": {"source": {"bucket": "bkt", "key": "source"}, "bucket": "other", "key": "b"}})),
    ] {
        for header in ["x-entangle-request-id", "amz-sdk-invocation-id"] {
            let request = request.clone().header(header, "once");
            sent.push((request.clone().send().await.expect_status(200), request));
        }
    }
    service.disable("red");
    for probe in [client.put("/bkt/probe"), client.get("/bkt/source")] {
        until(async || probe.clone().send().await.text().contains("KMS.DisabledException")).await;
    }
    for (first, request) in sent {
        let retry = request.send().await.expect_status(200);
        assert_eq!(retry.header("x-entangle-order"), first.header("x-entangle-order"));
    }
    // Another request of the same SDK call must not be stored without the key.
    let another = client.put("/bkt/put").header("amz-sdk-invocation-id", "once").body("y");
    another.send().await.expect_error(400, "KMS.DisabledException");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_in_flight_does_not_get_a_replaced_default() {
    let (_service, server, client) = start(3600).await;
    set_default(&client, "/bkt", "red").await.expect_status(200);
    let wire = client.put("/bkt/k").body(vec![7; 300_000]).into_wire();
    let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&wire[..wire.len() - 1]).await.unwrap();
    set_default(&client, "/bkt", "blue").await.expect_status(200);
    stream.write_all(&[7]).await.unwrap();
    // The node may also have begun the write only after the change.
    let put = read_answer(&mut stream, "PUT").await;
    assert!(matches!((put.status, put.header(KEY)), (503, "") | (200, "blue")), "{}", put.text());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_in_flight_does_not_get_a_key_that_its_bucket_has_lost() {
    const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
    let (_service, server, client) = start(3600).await;
    let narrow = client.put(&format!("{KEYS}/red")).body(json!({ "buckets": ["other"], "replace": true }).to_string());
    register(&client, "moved", &json!({ "service_key": "green" })).await.expect_status(200);
    let replace =
        client.put(&format!("{KEYS}/moved")).body(json!({ "service_key": "blue", "replace": true }).to_string());
    let remove = client.delete(&format!("{KEYS}/blue"));
    for (key, change, status) in [("red", narrow, 200), ("moved", replace, 200), ("blue", remove, 204)] {
        let wire = with_key(client.put("/bkt/k"), key).header("expect", "100-continue").body("x").into_wire();
        let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&wire[..wire.len() - 1]).await.unwrap();
        // The node asks for the body after it has chosen the key.
        let mut interim = [0; CONTINUE.len()];
        stream.read_exact(&mut interim).await.unwrap();
        assert_eq!(interim, CONTINUE);
        change.send().await.expect_status(status);
        stream.write_all(b"x").await.unwrap();
        read_answer(&mut stream, "PUT").await.expect_error(400, "InvalidArgument");
        client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_keeps_its_key_under_a_policy_that_demands_it() {
    let (_service, server, client) = start(3600).await;
    expect_key(with_key(client.put("/other/source"), "blue").body("the end"), "blue").await;
    let statement = json!({
        "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/*",
        "Condition": { "StringNotEquals": { "s3:x-amz-server-side-encryption-aws-kms-key-id": "red" } },
    });
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
    client.put("/bkt?policy").body(policy.to_string()).send().await.expect_status(204);
    with_key(client.post("/bkt/k?uploads"), "blue").send().await.expect_error(403, "AccessDenied");
    let created = expect_key(with_key(client.post("/bkt/k?uploads"), "red"), "red").await;
    set_default(&client, "/bkt", "blue").await.expect_status(200);
    let upload = format!("/bkt/k?uploadId={}", created.element("UploadId"));
    let parts = [vec![1; 5 << 20], b"the end".to_vec()];
    expect_key(client.put(&format!("{upload}&partNumber=1")).body(parts[0].clone()), "red").await;
    expect_key(client.put(&format!("{upload}&partNumber=2")).header(COPY, "other/source"), "red").await;
    let part =
        |at: usize| format!("<Part><PartNumber>{}</PartNumber><ETag>{}</ETag></Part>", at + 1, hex(&md5(&parts[at])));
    let listed = format!("<CompleteMultipartUpload>{}{}</CompleteMultipartUpload>", part(0), part(1));
    expect_key(client.post(&upload).body(listed), "red").await;
    assert!(expect_key(client.get("/bkt/k"), "red").await.body == parts.concat());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_cache_time_applies_to_data_keys_that_are_cached_already() {
    let (service, server, client) = start(3600).await;
    for key in ["red", "blue"] {
        expect_key(with_key(client.put(&format!("/bkt/{key}")), key).body("x"), key).await;
    }
    register(&client, "red", &json!({ "replace": true, "cache_s": 1 })).await.expect_status(200);
    service.stop();
    tokio::time::sleep(Duration::from_secs(1)).await;
    client.get("/bkt/red").send().await.expect_error(503, "ServiceUnavailable");
    expect_key(client.get("/bkt/blue"), "blue").await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_names_a_bucket_whose_default_key_is_not_registered_for_it() {
    let (_service, server, client) = start(3600).await;
    let is_named = async || client.get("/_entangle/v1/status").send().await.text().contains("bkt refuses writes");
    set_default(&client, "/bkt", "red").await.expect_status(200);
    client.delete(&format!("{KEYS}/red")).send().await.expect_status(204);
    until(async || is_named().await).await;
    set_default(&client, "/bkt", "blue").await.expect_status(200);
    until(async || !is_named().await).await;
    register(&client, "blue", &json!({ "replace": true, "buckets": ["other"] })).await.expect_status(200);
    until(async || is_named().await).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unusable_key_stops_only_its_own_objects() {
    let (service, server, client) = start(1).await;
    expect_key(client.put("/bkt/own").header(ASK, "AES256").body("x"), "").await;
    for key in ["red", "blue"] {
        expect_key(with_key(client.put(&format!("/bkt/{key}")), key).body("x"), key).await;
        expect_key(client.get(&format!("/bkt/{key}")), key).await;
    }
    let health = async || client.get("/_entangle/v1/status").send().await.text();
    let is_refused = async |status: u16, code: &str, state: &str| {
        // The promise is that the cache time is enough.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_ne!(client.get("/bkt/red").send().await.status, 200);
        until(async || client.get("/bkt/red").send().await.status == status).await;
        for request in [with_key(client.put("/bkt/new"), "red"), client.put("/bkt/new").header(COPY, "bkt/red")] {
            request.send().await.expect_error(status, code);
        }
        expect_key(client.head("/bkt/red"), "red").await;
        expect_key(client.get("/bkt/own"), "").await;
        until(async || health().await.contains(&format!("the KMS key red is {state}"))).await;
    };
    service.disable("red");
    is_refused(400, "KMS.DisabledException", "disabled").await;
    expect_key(client.get("/bkt/blue"), "blue").await;
    service.stop();
    is_refused(503, "ServiceUnavailable", "unavailable").await;
    service.enable("red");
    service.resume();
    until(async || client.get("/bkt/red").send().await.text() == "x" && !health().await.contains("KMS key")).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_from_afar_survives_a_service_that_is_slower_than_its_barrier() {
    let script = "sleep 0.3; if [ $0 = wrap ]; then base64; else base64 -d; fi";
    let mut group = Group::found(3, 1, Duration::from_millis(5));
    group.kms = Some(KeyService::new(Config::Command(["/bin/sh", "-c", script].map(str::to_owned).into())).unwrap());
    (1..=3).for_each(|replica| group.start_node(replica));
    for replica in 1..=3 {
        group.is_ready(replica).await;
    }
    let (group, servers) = serve(group).await;
    let (near, far) = (servers[0].client(), servers[2].client());
    send(near.put("/bkt")).await.expect_status(200);
    send(near.put(&format!("{KEYS}/red")).body("{}")).await.expect_status(200);
    send(with_key(near.put("/bkt/k"), "red").body(vec![7; 300_000])).await.expect_status(200);
    send(far.head("/bkt/k")).await.expect_status(200);
    until(async || group.node(3).has_distant_peers()).await;
    // First without the data key in the cache, and then with it.
    for _ in 0..2 {
        let read = tokio::time::timeout(Duration::from_secs(120), send(far.get("/bkt/k"))).await;
        assert!(read.unwrap().expect_status(200).body == vec![7; 300_000]);
    }
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}
