//! The client address and the scheme that a reverse proxy reports.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use frontend::TrustedProxies;

use crate::access::{policy, statement};
use crate::client::Client;
use crate::encryption::md5;
use crate::server::Server;

/// The statuses of an SSE-C upload over "HTTPS", and of reads that need TLS and the address 192.0.2.7.
async fn statuses(client: &Client) -> [u16; 4] {
    client.put("/bkt").send().await.expect_status(200);
    let encrypted = client
        .put("/bkt/secret")
        .header("x-amz-server-side-encryption-customer-algorithm", "AES256")
        .header("x-amz-server-side-encryption-customer-key", BASE64.encode([7; 32]))
        .header("x-amz-server-side-encryption-customer-key-md5", BASE64.encode(md5(&[7; 32])))
        .unsigned_header("x-forwarded-proto", "https");
    client.put("/bkt/k").send().await.expect_status(200);
    let condition = r#","Condition":{"Bool":{"aws:SecureTransport":"true"},"IpAddress":{"aws:SourceIp":"192.0.2.7"}}"#;
    client
        .put("/bkt?policy")
        .body(policy(&[statement("Allow", r#""s3:GetObject""#, condition)]))
        .send()
        .await
        .expect_status(204);
    let read = |from, scheme| {
        client.get("/bkt/k").anonymous().header("x-forwarded-for", from).header("x-forwarded-proto", scheme).send()
    };
    [
        encrypted.send().await.status,
        read("192.0.2.7", "https").await.status,
        read("192.0.2.7", "http").await.status,
        read("192.0.2.7, 198.51.100.1", "https").await.status,
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_trusted_proxy_speaks_for_its_client() {
    for (trusted, expected) in
        [("127.0.0.0/8", [200, 200, 403, 403]), ("10.0.0.1", [400, 403, 403, 403]), ("", [400, 403, 403, 403])]
    {
        let server =
            Server::start_with(|config| config.trusted_proxies = TrustedProxies::parse(trusted).unwrap()).await;
        assert_eq!(statuses(&server.client()).await, expected, "{trusted}");
        server.stop().await;
    }
}
