//! The checks of KMS keys: which keys stored versions need, and what is special about AWS KMS.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use node::kms::{Config, ErrorKind, KeyService, RecoveryKey};
use serde_json::{Value, json};
use testkit::wait::until;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::client::{Client, send_raw};
use crate::kms::{KEYS, register, start, with_key};
use crate::server::{Server, certificate};

const VERSIONED: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const SCRAPE: &[u8] = b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
const REPLICATED: &str = "arn:aws:kms:eu-west-1:111122223333:key/mrk-1";

async fn status(client: &Client) -> String {
    client.get("/_entangle/v1/status").send().await.text()
}

/// Waits until these are the needed keys, each as its name, version, `former`, number of versions and state.
async fn expect_needed(client: &Client, expected: Value) {
    let fields = |key: &Value| json!(["name", "key_version", "former", "versions", "state"].map(|name| &key[name]));
    until(async || {
        let listed: Value = serde_json::from_slice(&client.get(KEYS).send().await.body).unwrap();
        listed["needed"].as_array().is_some_and(|needed| needed.iter().map(fields).collect::<Value>() == expected)
    })
    .await;
}

async fn put(client: &Client, path: &str, key: &str) -> String {
    with_key(client.put(path), key).body("x").send().await.expect_status(200).header("x-amz-version-id").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_key_is_watched_until_nothing_needs_it() {
    let (service, server, client) = start(1).await;
    client.delete(&format!("{KEYS}/blue")).send().await.expect_status(204);
    client.put("/bkt?versioning").body(VERSIONED).send().await.expect_status(200);
    let old = put(&client, "/bkt/k", "red").await;
    let upload = with_key(client.post("/bkt/big?uploads"), "red").send().await.expect_status(200).element("UploadId");
    service.rotate();
    register(&client, "red", &json!({ "cache_s": 1, "replace": true })).await.expect_status(200);
    put(&client, "/bkt/k", "red").await;
    expect_needed(&client, json!([["red", 1, true, 2, "usable"], ["red", 2, false, 1, "usable"]])).await;

    service.retire_old_versions();
    until(async || {
        status(&client).await.contains("2 stored versions need the KMS key red (version 1), which is disabled")
    })
    .await;
    let metrics = send_raw(server.admin, SCRAPE, "GET").await.text();
    assert!(metrics.contains(r#"entangle_kms_key_versions{key="red",state="disabled"} 2"#), "{metrics}");
    client.delete(&format!("/bkt/big?uploadId={upload}")).send().await.expect_status(204);
    client.delete(&format!("/bkt/k?versionId={old}")).send().await.expect_status(204);
    until(async || !status(&client).await.contains("KMS key")).await;

    client.delete(&format!("{KEYS}/red")).send().await.expect_status(204);
    expect_needed(&client, json!([["red", 2, true, 1, "usable"]])).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_was_created_anew_is_reported_until_the_lost_versions_are_deleted() {
    let (service, server, client) = start(1).await;
    put(&client, "/bkt/lost", "red").await;
    service.recreate("red");
    register(&client, "red", &json!({ "cache_s": 1, "replace": true })).await.expect_status(200);
    put(&client, "/bkt/new", "red").await;
    expect_needed(&client, json!([["red", 1, false, 2, "mismatched"]])).await;
    client.delete("/bkt/lost").send().await.expect_status(204);
    expect_needed(&client, json!([["red", 1, false, 1, "usable"]])).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_may_only_decrypt_is_reported() {
    let (service, server, client) = start(1).await;
    service.forbid_encryption();
    until(async || status(&client).await.contains("the KMS key red is denied")).await;
    server.stop().await;
}

/// One region of AWS KMS. Every alias points to the key `sealing`, and a ciphertext is its plain text reversed.
struct Aws {
    address: SocketAddr,
    /// The error type and the message for every request.
    refusal: Arc<Mutex<Option<(&'static str, &'static str)>>>,
    directory: tempfile::TempDir,
}

impl Aws {
    async fn start(region: &'static str) -> Self {
        let (listener, directory) = (tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir());
        let aws =
            Self { address: listener.local_addr().unwrap(), refusal: Arc::default(), directory: directory.unwrap() };
        let credentials =
            format!("[default]\naws_access_key_id = id\naws_secret_access_key = secret\nregion = {region}\n");
        std::fs::write(aws.directory.path().join("credentials"), credentials).unwrap();
        let refusal = aws.refusal.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap_or(0) > 0 {}
                let Some(len) = head.lines().find_map(|line| line.strip_prefix("content-length: ")) else { continue };
                let mut body = vec![0; len.parse().unwrap()];
                let Ok(_) = stream.read_exact(&mut body).await else { continue };
                let is_here = head.contains(&format!("/{region}/kms/"));
                let refusal = if is_here { *refusal.lock().unwrap() } else { Some(("InvalidSignatureException", "")) };
                let (status, body) = match refusal {
                    Some((kind, message)) => (400, json!({ "__type": kind, "message": message }).to_string()),
                    None => (200, Self::respond(&serde_json::from_slice(&body).unwrap()).to_string()),
                };
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        aws
    }

    fn respond(request: &Value) -> Value {
        let key = request["KeyId"].as_str().filter(|key| !key.starts_with("alias/")).unwrap_or("sealing");
        let input = request["Plaintext"].as_str().or(request["CiphertextBlob"].as_str()).unwrap();
        let output = STANDARD.encode(STANDARD.decode(input).unwrap().into_iter().rev().collect::<Vec<_>>());
        let arn = format!("arn:aws:kms:eu-west-1:111122223333:key/{key}");
        json!({ "KeyId": arn, "Plaintext": output, "CiphertextBlob": output })
    }

    fn service(&self) -> KeyService {
        let (url, credentials) = (format!("http://{}", self.address), self.directory.path().join("credentials"));
        KeyService::new(Config::Aws { url: Some(url), ca: None, credentials: Some(credentials) }).unwrap()
    }
}

#[tokio::test]
async fn the_replica_of_a_multi_region_key_stands_in_for_a_lost_region() {
    let (ireland, frankfurt) = (Aws::start("eu-west-1").await, Aws::start("eu-central-1").await);
    let wrapped = ireland.service().wrap(REPLICATED, b"secret", &[]).await.unwrap();
    let service = frankfurt.service();
    for _ in 0..2 {
        assert_eq!(*service.unwrap(REPLICATED, &wrapped, &[]).await.unwrap(), b"secret");
    }
    let single_region = service.unwrap(&REPLICATED.replace("mrk-", ""), &wrapped, &[]).await;
    assert_eq!(single_region.unwrap_err().kind, ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_failure_of_a_custom_key_store_is_an_outage() {
    let aws = Aws::start("eu-west-1").await;
    for (message, kind) in [
        ("arn:aws:kms:eu-west-1:111122223333:key/k is pending deletion.", ErrorKind::Disabled),
        ("The request to the external key store proxy timed out.", ErrorKind::Unavailable),
    ] {
        *aws.refusal.lock().unwrap() = Some(("KMSInvalidStateException", message));
        assert_eq!(aws.service().wrap("k", b"secret", &[]).await.unwrap_err().kind, kind);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alias_does_not_hide_that_one_key_would_seal_and_encrypt() {
    let aws = Aws::start("eu-west-1").await;
    let server = Server::start_with_key_service(Some(aws.service()), |_| ()).await;
    let (client, recovery) = (server.client(), RecoveryKey::create(&aws.directory.path().join("recovery")).unwrap());
    let keys = json!({ "key": "alias/seal", "recovery": recovery.public().to_string() }).to_string();
    register(&client, "sealing", &json!({})).await.expect_status(200);
    client.post("/_entangle/v1/seal").body(keys.clone()).send().await.expect_status(400);
    client.delete(&format!("{KEYS}/sealing")).send().await.expect_status(204);
    client.post("/_entangle/v1/seal").body(keys).send().await.expect_status(200);
    register(&client, "sealing", &json!({})).await.expect_status(424);
    register(&client, "objects", &json!({})).await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ca_of_the_key_service_is_read_for_each_call() {
    let directory = tempfile::tempdir().unwrap();
    let (ca, credentials) = (directory.path().join("ca.pem"), directory.path().join("token"));
    std::fs::write(&credentials, "token").unwrap();
    let (files, _) = certificate(directory.path());
    // Any HTTPS port will do: a status shows that the handshake has succeeded.
    let server = Server::start_with(|config| config.tls = Some(files.clone())).await;
    let url = format!("https://localhost:{}/v1/transit", server.address.port());
    let service = KeyService::new(Config::Transit { url, ca: Some(ca.clone()), credentials }).unwrap();
    let call = async || service.wrap("k", b"secret", &[]).await.unwrap_err().message;
    assert!(call().await.starts_with("kms.ca: "));
    std::fs::write(&ca, rcgen::generate_simple_self_signed(["old".to_owned()]).unwrap().cert.pem()).unwrap();
    assert!(call().await.contains("cannot be reached"));
    std::fs::copy(&files.cert, &ca).unwrap();
    assert!(call().await.contains("the key service returned"));
    server.stop().await;
}
