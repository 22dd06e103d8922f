//! Large bodies through a stateless gateway, which is linked to its member by in-memory streams.

use std::net::SocketAddr;

use ::gateway::GatewayConfig;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::client::{Client, Credentials, Payload, Request, hex, send_raw};
use crate::encryption::md5;
use crate::gateway::{self, Link};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server, certificate};

const SSE: (&str, &str) = ("x-amz-server-side-encryption", "AES256");

/// A member with the bucket `disks`, and the bucket `coded` in three vaults.
struct Store {
    server: Server,
    vaults: TempDir,
}

struct Front {
    client: Client,
    s3: SocketAddr,
    admin: SocketAddr,
}

impl Store {
    async fn start() -> Self {
        let (server, vaults) = (Server::start().await, tempfile::tempdir().unwrap());
        let client = server.client();
        let change = |change: Value| client.post("/_entangle/v1/storage").body(change.to_string()).send();
        for name in ["a", "b", "c"] {
            let path = vaults.path().join(name);
            std::fs::create_dir(&path).unwrap();
            change(json!({ "add": { "name": name, "url": path, "region": name } })).await.expect_status(200);
        }
        for bucket in ["/disks", "/coded"] {
            client.put(bucket).send().await.expect_status(200);
        }
        let placement = json!({ "bucket": "coded", "vaults": ["a", "b", "c"], "data": 2, "parity": 1 });
        change(json!({ "placement": placement })).await.expect_status(200);
        Self { server, vaults }
    }

    async fn gateway(&self, adjust: impl FnOnce(&mut GatewayConfig)) -> Front {
        let (files, connector) = certificate(self.vaults.path());
        let mut config = GatewayConfig { tls: Some(files), requests_max: 8, ..gateway::config() };
        adjust(&mut config);
        let tls = config.tls.as_ref().map(|_| connector);
        let (s3, admin) = gateway::start(config, &[Link::new(1, &self.server.forwarded)]).await;
        Front { client: Client::new(s3, Credentials::new(ACCESS_KEY, SECRET_KEY)).with_tls(tls), s3, admin }
    }

    /// Bytes that the member has read from its vaults, and written to them.
    fn traffic(&self) -> (u64, u64) {
        let vaults = self.server.node.health().vaults;
        let add = |sum: (u64, u64), vault: &node::VaultStatus| {
            (sum.0 + vault.traffic.read_bytes, sum.1 + vault.traffic.written_bytes)
        };
        vaults.iter().fold((0, 0), add)
    }
}

impl Front {
    async fn count(&self, counter: &str) -> u64 {
        let status = send_raw(self.admin, b"GET /status HTTP/1.0\r\n\r\n", "GET").await;
        serde_json::from_slice::<Value>(&status.body).unwrap()["vaults"][counter].as_u64().unwrap()
    }
}

fn body(len: u32) -> Vec<u8> {
    let period: Vec<u8> = (0..65_521_u32).map(|at| (at * 31 % 253) as u8).collect();
    period.repeat(len as usize / period.len() + 1)[..len as usize].to_vec()
}

fn keyed(request: Request) -> Request {
    request
        .header("x-amz-server-side-encryption-customer-algorithm", "AES256")
        .header("x-amz-server-side-encryption-customer-key", BASE64.encode([7; 32]))
        .header("x-amz-server-side-encryption-customer-key-md5", BASE64.encode(md5(&[7; 32])))
}

async fn expect_ranges(get: Request, body: &[u8]) {
    assert!(get.clone().send().await.expect_status(200).body == body);
    for (first, last) in [(17, 200_017), (2_000_001, 2_300_000), (4_100_003, body.len() - 1)] {
        let got = get.clone().header("range", format!("bytes={first}-{last}")).send().await.expect_status(206);
        assert!(got.body == body[first..=last], "{first}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_transfers_bodies_without_the_member() {
    let store = Store::start().await;
    let (front, member, body) = (store.gateway(|_| ()).await, store.server.client(), body(9_000_000));
    let put = front.client.put("/coded/k").header(SSE.0, SSE.1).body(body.clone());
    let put = put.payload(Payload::SignedChunks(None)).send().await.expect_status(200);
    assert_eq!(put.header("etag"), format!("\"{}\"", hex(&md5(&body))));
    expect_ranges(front.client.get("/coded/k"), &body).await;
    assert_eq!(store.traffic(), (0, 0));
    assert!(front.count("written_bytes").await > 13_500_000 && front.count("read_bytes").await > 9_000_000);

    // Each side reads what the other has written.
    assert!(member.get("/coded/k").send().await.body == body);
    member.put("/coded/other").body(&body[..300_000]).send().await.expect_status(200);
    let before = store.traffic();
    assert!(front.client.get("/coded/other").send().await.body == body[..300_000]);
    assert_eq!(store.traffic(), before);
    store.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn customer_keys_and_parts_work_on_the_disks_of_members() {
    let store = Store::start().await;
    let (client, body) = (store.gateway(|config| config.accesses_vaults = false).await.client, body(5_500_000));
    let encrypted = format!(
        "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>{}</SSEAlgorithm>\
         </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
        SSE.1
    );
    client.put("/disks?encryption").body(encrypted).send().await.expect_status(200);
    let upload = keyed(client.post("/disks/k?uploads")).send().await.expect_status(200).element("UploadId");
    let mut parts = String::new();
    // The second part is short, so the member encrypts it and the gateway decrypts it.
    for (number, part) in (1..).zip(body.chunks(5_400_001)) {
        let put = keyed(client.put("/disks/k")).query("partNumber", &number.to_string()).query("uploadId", &upload);
        let put = put.body(part).send().await.expect_status(200);
        assert!(!put.header("etag").contains(&hex(&md5(part))));
        parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", put.header("etag"));
    }
    let complete = keyed(client.post("/disks/k")).query("uploadId", &upload);
    complete
        .body(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"))
        .send()
        .await
        .expect_status(200);
    expect_ranges(keyed(client.get("/disks/k")), &body).await;
    // A gateway without memory for bodies leaves the decryption to the member.
    let forwarding = store.gateway(|config| config.transfer_memory_len = 0).await.client;
    assert!(keyed(forwarding.get("/disks/k")).send().await.body == body);
    client.get("/disks/k").send().await.expect_error(400, "InvalidRequest");
    store.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_body_is_refused() {
    let store = Store::start().await;
    let (front, body) = (store.gateway(|config| config.tls = None).await, body(300_000));
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &body).to_be_bytes();
    let trailer = Payload::UnsignedTrailer("x-amz-checksum-crc32", BASE64.encode(&crc[4..]));
    let put = front.client.put("/coded/k").body(body).chunk_len(100_000);
    for (put, status, code) in [
        (put.clone().payload(Payload::SignedChunks(None)), 403, "SignatureDoesNotMatch"),
        (put.clone().payload(trailer.clone()), 400, "BadDigest"),
        (put.clone(), 400, "XAmzContentSHA256Mismatch"),
    ] {
        let mut wire = put.into_wire();
        let at = wire.len() - 50_000;
        wire[at] ^= 1;
        send_raw(front.s3, &wire, "PUT").await.expect_error(status, code);
    }
    front.client.get("/coded/k").send().await.expect_error(404, "NoSuchKey");
    put.payload(trailer).send().await.expect_status(200);
    assert_eq!(store.traffic(), (0, 0));
    store.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_steps_in_where_vaults_fail() {
    let store = Store::start().await;
    let (front, body) = (store.gateway(|_| ()).await, body(300_000));
    front.client.put("/coded/before").body(body.clone()).send().await.expect_status(200);
    std::fs::remove_dir_all(store.vaults.path().join("b")).unwrap();
    front.client.put("/coded/after").body(body.clone()).send().await.expect_status(200);
    // Whether the gateway or the member notices the failure first, the member writes.
    assert!(store.traffic().1 > 0);
    for key in ["/coded/before", "/coded/after"] {
        assert!(front.client.get(key).send().await.body == body, "{key}");
    }
    // With too few shards the client gets an error, and no broken 200.
    std::fs::remove_dir_all(store.vaults.path().join("c")).unwrap();
    front.client.get("/coded/before").send().await.expect_error(503, "ServiceUnavailable");
    store.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_writes_nothing_into_a_vault_that_was_unmounted() {
    let store = Store::start().await;
    let (front, body) = (store.gateway(|_| ()).await, body(300_000));
    front.client.put("/coded/before").body(body.clone()).send().await.expect_status(200);
    let mount_points = ["a", "b"].map(|name| store.vaults.path().join(name));
    for path in &mount_points {
        std::fs::rename(path, path.with_extension("disk")).and_then(|()| std::fs::create_dir(path)).unwrap();
    }
    front.client.put("/coded/after").body(body).send().await.expect_error(503, "ServiceUnavailable");
    assert!(mount_points.iter().all(|path| std::fs::read_dir(path).unwrap().count() == 0));
    store.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vault_that_fails_only_for_the_gateway_is_counted_and_left_to_the_member() {
    let (store, credentials) = (Store::start().await, tempfile::tempdir().unwrap());
    // A directory cannot be read as a credentials file.
    std::fs::create_dir(credentials.path().join("b.env")).unwrap();
    let front = store.gateway(|config| config.vault_credentials = Some(credentials.path().to_owned())).await;
    front.client.put("/coded/k").body(body(300_000)).send().await.expect_status(200);
    assert!(front.count("errors").await > 0);
    assert!(store.traffic().1 > 0);
    assert!(front.client.get("/coded/k").send().await.body == body(300_000));
    store.server.stop().await;
}
