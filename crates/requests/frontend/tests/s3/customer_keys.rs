//! Encryption with customer-provided keys (SSE-C).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::client::{Client, Request, hex};
use crate::encryption::md5;
use crate::server::Server;

pub(crate) const OBJECT: &str = "x-amz-server-side-encryption-customer";
const SOURCE: &str = "x-amz-copy-source-server-side-encryption-customer";
const MARKER: &str = "a plain text that no disk may hold; ";

/// Adds the key that consists of 32 times `byte`.
pub(crate) fn keyed(request: Request, prefix: &str, byte: u8) -> Request {
    request
        .header(&format!("{prefix}-algorithm"), "AES256")
        .header(&format!("{prefix}-key"), BASE64.encode([byte; 32]))
        .header(&format!("{prefix}-key-md5"), BASE64.encode(md5(&[byte; 32])))
}

async fn start() -> (Server, Client) {
    let server = Server::start_secure().await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    (server, client)
}

fn holds(directory: &std::path::Path, needle: &[u8]) -> bool {
    std::fs::read_dir(directory).unwrap().flatten().map(|entry| entry.path()).any(|path| {
        if path.is_dir() {
            holds(&path, needle)
        } else {
            memchr::memmem::find(&std::fs::read(path).unwrap_or_default(), needle).is_some()
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_key_reads_the_object_and_neither_is_stored() {
    let (server, client) = start().await;
    for body in [String::new(), MARKER.to_owned(), MARKER.repeat(130_000)] {
        let put = keyed(client.put("/bkt/k"), OBJECT, b'K').body(&*body).send().await.expect_status(200);
        assert_eq!(put.header(&format!("{OBJECT}-key-md5")), BASE64.encode(md5(&[b'K'; 32])));
        assert!(body.is_empty() || !put.header("etag").contains(&hex(&md5(body.as_bytes()))));
        let get = keyed(client.get("/bkt/k"), OBJECT, b'K').header("x-amz-checksum-mode", "ENABLED");
        let got = get.clone().send().await.expect_status(200);
        let crc = BASE64.encode(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, body.as_bytes()).to_be_bytes());
        assert!(got.text() == body && got.header("x-amz-checksum-crc64nvme") == crc);
        if !body.is_empty() {
            assert!(get.header("range", "bytes=19-").send().await.text() == body[19..]);
        }
        for wrong in [client.get("/bkt/k"), client.get("/_entangle/v1/o/bkt/k"), keyed(client.get("/bkt/k"), OBJECT, 2)]
        {
            wrong.send().await.expect_error(400, "InvalidRequest");
        }
    }
    client.put("/bkt/plain").body("the search finds this").send().await.expect_status(200);
    let data = server.node.config().data.clone();
    assert!(holds(&data, b"the search finds this"));
    for secret in [MARKER.as_bytes(), &[b'K'; 32], BASE64.encode([b'K'; 32]).as_bytes()] {
        assert!(!holds(&data, secret));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parts_and_copies_are_encrypted_anew() {
    let (server, client) = start().await;
    let first = "0123456".repeat(750_001);
    keyed(client.put("/bkt/source"), OBJECT, 1).body("the last part").send().await.expect_status(200);
    let upload = keyed(client.post("/bkt/k?uploads"), OBJECT, 2).send().await.expect_status(200).element("UploadId");
    let part = |number: &str| client.put("/bkt/k").query("partNumber", number).query("uploadId", &upload);
    for wrong in [part("1"), keyed(part("1"), OBJECT, 1)] {
        wrong.body("x").send().await.expect_error(400, "InvalidRequest");
    }
    let send_first =
        async || keyed(part("1"), OBJECT, 2).body(&*first).send().await.expect_status(200).header("etag").to_owned();
    let (replaced, one) = (send_first().await, send_first().await);
    assert_ne!(replaced, one, "a part that is sent again gets another keystream");
    let copy = keyed(part("2"), OBJECT, 2)
        .header("x-amz-copy-source", "bkt/source")
        .header("x-amz-copy-source-range", "bytes=3-12");
    copy.clone().send().await.expect_error(400, "InvalidRequest");
    let two = keyed(copy, SOURCE, 1).send().await.expect_status(200).element("ETag");
    let parts = [(1, one), (2, two)]
        .map(|(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"));
    let document = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat());
    client.post("/bkt/k").query("uploadId", &upload).body(document).send().await.expect_status(200);
    assert_eq!(
        keyed(client.get("/bkt/k"), OBJECT, 2).header("range", "bytes=-13").send().await.text(),
        "456 last part"
    );

    let copy = |to: &str| client.put(to).header("x-amz-copy-source", "bkt/k");
    copy("/bkt/copy").send().await.expect_error(400, "InvalidRequest");
    keyed(keyed(copy("/bkt/k"), SOURCE, 2), OBJECT, 3).send().await.expect_status(200);
    keyed(client.head("/bkt/k"), OBJECT, 2).send().await.expect_status(400);
    keyed(copy("/bkt/copy"), SOURCE, 3).send().await.expect_status(200);
    assert!(client.get("/bkt/copy").send().await.text() == format!("{first} last part"));
    let transaction = r#"{"operations":[{"copy":{"source":{"bucket":"bkt","key":"k"},"bucket":"bkt","key":"txn"}}]}"#;
    let refused = client.post("/_entangle/v1/txn").body(transaction).send().await.expect_status(400);
    assert!(refused.text().contains("customer"), "{}", refused.text());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_first_outcome() {
    let (server, client) = start().await;
    let put = |byte, body: &str| {
        let put = client.put("/bkt/k").header("if-none-match", "*").header("x-entangle-request-id", "once");
        keyed(put, OBJECT, byte).body(body).send()
    };
    let (first, retry) = (put(1, "a").await.expect_status(200), put(1, "a").await.expect_status(200));
    assert_eq!(first.header("x-entangle-order"), retry.header("x-entangle-order"));
    put(1, "b").await.expect_error(400, "InvalidRequest");
    put(2, "a").await.expect_error(400, "InvalidRequest");

    client.put("/bkt/source").body("plain").send().await.expect_status(200);
    let copy = client.put("/bkt/copy").header("x-amz-copy-source", "bkt/source");
    let once = copy.clone().header("x-entangle-request-id", "copy");
    let first = once.clone().send().await.expect_status(200);
    keyed(client.put("/bkt/source"), OBJECT, 1).body("secret").send().await.expect_status(200);
    let retry = once.send().await.expect_status(200);
    assert_eq!(first.header("x-entangle-order"), retry.header("x-entangle-order"));
    copy.header("x-entangle-request-id", "another").send().await.expect_error(400, "InvalidRequest");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_keys_and_plain_http_are_refused() {
    let (server, client) = start().await;
    for (name, value, code) in [
        (format!("{OBJECT}-algorithm"), "AES192", "InvalidEncryptionAlgorithmError"),
        (format!("{OBJECT}-key"), "c2hvcnQ=", "InvalidArgument"),
        (format!("{OBJECT}-key"), "", "InvalidArgument"),
        (format!("{OBJECT}-key-md5"), "AAAAAAAAAAAAAAAAAAAAAA==", "InvalidArgument"),
        ("x-amz-server-side-encryption".to_owned(), "AES256", "InvalidArgument"),
    ] {
        keyed(client.put("/bkt/k"), OBJECT, 1).header(&name, value).body("x").send().await.expect_error(400, code);
    }
    let plain = Server::before(server.node.clone(), |_| ()).await;
    keyed(plain.client().put("/bkt/k"), OBJECT, 1).body("x").send().await.expect_error(400, "InvalidArgument");
    client.head("/bkt/k").send().await.expect_status(404);
    plain.close().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_key_rotation_gets_its_first_response() {
    let (server, client) = start().await;
    keyed(client.put("/bkt/k"), OBJECT, 1).body(MARKER).send().await.expect_status(200);
    let copy = client.put("/bkt/k").header("x-amz-copy-source", "bkt/k").header("x-entangle-request-id", "rotate");
    let rotate = |new: u8| keyed(keyed(copy.clone(), SOURCE, 1), OBJECT, new);
    let first = rotate(2).send().await.expect_status(200);
    assert!(first.text().contains("<ChecksumCRC64NVME>"), "{}", first.text());
    assert_eq!(rotate(2).send().await.expect_status(200).text(), first.text());
    rotate(3).send().await.expect_error(400, "InvalidRequest");
    assert_eq!(keyed(client.get("/bkt/k"), OBJECT, 2).send().await.text(), MARKER);
    server.stop().await;
}
