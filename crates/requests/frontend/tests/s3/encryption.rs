//! Encryption at rest (SSE-S3): request headers, bucket defaults and response headers.

use crate::client::{Answer, Client, hex};
use crate::server::Server;

const ASK: &str = "x-amz-server-side-encryption";
const COPY: &str = "x-amz-copy-source";
const MIB: usize = 1024 * 1024;

fn bytes(seed: usize, len: usize) -> Vec<u8> {
    (0..len).map(|i| u8::try_from((i * 7 + seed) % 251).unwrap()).collect()
}

pub(crate) fn md5(bytes: &[u8]) -> [u8; 16] {
    use md5::Digest as _;
    md5::Md5::digest(bytes).into()
}

fn etag(bytes: &[u8]) -> String {
    format!("\"{}\"", hex(&md5(bytes)))
}

trait Encrypted {
    fn encrypted(self, is_encrypted: bool) -> Self;
}

impl Encrypted for Answer {
    #[track_caller]
    fn encrypted(self, is_encrypted: bool) -> Self {
        assert_eq!(self.header(ASK), if is_encrypted { "AES256" } else { "" }, "{:?}", self.headers);
        self
    }
}

/// Makes a bucket require encryption.
pub(crate) async fn demand(client: &Client, bucket: &str) {
    let rule = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                </ApplyServerSideEncryptionByDefault></Rule>";
    let document = format!("<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>");
    client.put(&format!("{bucket}?encryption")).body(document).send().await.expect_status(200);
}

/// Reads an object whole, and ranges around the ends of chunks of AES and of the vault.
async fn reads(client: &Client, target: &str, whole: &[u8]) {
    let got = client.get(target).send().await.expect_status(200).encrypted(true);
    assert!(got.body == whole, "{target} is another one");
    client.head(target).send().await.expect_status(200).encrypted(true);
    let len = whole.len();
    for (start, end) in [(0, 1), (1, 40), (15, 17), (16, 32), (4 * MIB - 3, 4 * MIB + 5), (4 * MIB, 4 * MIB + 1)] {
        if end <= len {
            let range = client.get(target).header("range", format!("bytes={start}-{}", end - 1));
            let got = range.send().await.expect_status(206).encrypted(true);
            assert!(got.body == whole[start..end], "{target}, {start}..{end}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_asks_for_it_is_encrypted_and_reads_as_it_was() {
    let (server, client) = Server::with_bucket().await;
    for (key, len) in [("empty", 0), ("small", 700), ("longest inline", 128 * 1024), ("chunks", 9 * MIB + 3)] {
        let (target, body) = (format!("/bkt/{key}"), bytes(len, len));
        let put = client.put(&target).header(ASK, "AES256").body(body.clone()).send().await;
        let put = put.expect_status(200).encrypted(true);
        assert_eq!(put.header("etag"), etag(&body), "the tag is that of the plain bytes");
        reads(&client, &target, &body).await;
        // Once more, from the cache.
        reads(&client, &target, &body).await;
    }
    client.put("/bkt/plain").body("x").send().await.expect_status(200).encrypted(false);
    client.get("/bkt/plain").send().await.expect_status(200).encrypted(false);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_of_a_bucket_is_in_force_until_it_is_removed() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/before").body("x").send().await.expect_status(200);
    demand(&client, "/bkt").await;
    let told = client.get("/bkt?encryption").send().await.expect_status(200);
    assert_eq!(told.element("SSEAlgorithm"), "AES256");
    client.put("/bkt/k").body("secret").send().await.expect_status(200).encrypted(true);
    reads(&client, "/bkt/k", b"secret").await;
    client.get("/bkt/before").send().await.expect_status(200).encrypted(false);
    client.delete("/bkt?encryption").send().await.expect_status(204);
    client.get("/bkt?encryption").send().await.expect_error(404, "ServerSideEncryptionConfigurationNotFoundError");
    client.put("/bkt/k").body("open").send().await.expect_status(200).encrypted(false);
    client.put("/none?encryption").body("<x/>").send().await.expect_error(400, "MalformedXML");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parts_are_encrypted_as_their_upload_was_begun() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/source").body(bytes(3, 6 * MIB)).send().await.expect_status(200).encrypted(false);
    for by_default in [false, true] {
        let mut create = client.post("/bkt/k?uploads");
        if by_default {
            demand(&client, "/bkt").await;
        } else {
            create = create.header(ASK, "AES256");
        }
        let created = create.send().await.expect_status(200).encrypted(true);
        let part = |number: &str| {
            client.put("/bkt/k").query("partNumber", number).query("uploadId", &created.element("UploadId"))
        };
        let first = part("1").body(bytes(1, 5 * MIB)).send().await.expect_status(200).encrypted(true);
        let copied = part("2").header(COPY, "/bkt/source").header("x-amz-copy-source-range", "bytes=7-5242886");
        let copied = copied.send().await.expect_status(200).encrypted(true);
        let last = part("3").body("end").send().await.expect_status(200).encrypted(true);
        let tags = [first.header("etag").to_owned(), copied.element("ETag"), last.header("etag").to_owned()];
        let listed: String = (1..)
            .zip(&tags)
            .map(|(number, tag)| format!("<Part><ETag>{tag}</ETag><PartNumber>{number}</PartNumber></Part>"))
            .collect();
        let complete = client.post("/bkt/k").query("uploadId", &created.element("UploadId"));
        let complete = complete.body(format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>"));
        complete.send().await.expect_status(200).encrypted(true);
        let whole = [&bytes(1, 5 * MIB)[..], &bytes(3, 6 * MIB)[7..5 * MIB + 7], b"end"].concat();
        reads(&client, "/bkt/k", &whole).await;
        let second = client.get("/bkt/k?partNumber=2").send().await.expect_status(206).encrypted(true);
        assert!(second.body == whole[5 * MIB..10 * MIB]);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_encrypted_where_the_request_or_the_bucket_wants_it() {
    let (server, client) = Server::with_bucket().await;
    client.put("/safe").send().await.expect_status(200);
    demand(&client, "/safe").await;
    let copy = |from: &str, to: &str| client.put(to).header(COPY, from);
    for (key, len) in [("small", 700), ("large", 5 * MIB)] {
        let (source, body) = (format!("/bkt/{key}"), bytes(len, len));
        client.put(&source).header("x-amz-meta-a", "1").body(body.clone()).send().await.expect_status(200);
        let plain = copy(&source, "/bkt/copy").send().await.expect_status(200).encrypted(false);
        assert_eq!(plain.element("ETag"), etag(&body));
        for target in ["/safe/copy", "/bkt/asked"] {
            let asked = if target == "/bkt/asked" {
                copy(&source, target).header(ASK, "AES256")
            } else {
                copy(&source, target)
            };
            let copied = asked.send().await.expect_status(200).encrypted(true);
            assert_eq!(copied.element("ETag"), etag(&body));
            reads(&client, target, &body).await;
            let head = client.head(target).header("x-amz-checksum-mode", "ENABLED").send().await;
            let of_source = client.head(&source).header("x-amz-checksum-mode", "ENABLED").send().await;
            assert_eq!(head.header("x-amz-checksum-crc64nvme"), of_source.header("x-amz-checksum-crc64nvme"));
            assert_eq!(head.header("x-amz-meta-a"), "1");
        }
        // The copy of an encrypted object is encrypted in any bucket.
        copy("/safe/copy", "/bkt/again").send().await.expect_status(200).encrypted(true);
        reads(&client, "/bkt/again", &body).await;
        // The usual way to encrypt an existing object: a copy onto itself.
        copy(&source, &source).send().await.expect_error(400, "InvalidRequest");
        copy(&source, &source).header(ASK, "AES256").send().await.expect_status(200).encrypted(true);
        reads(&client, &source, &body).await;
        copy(&source, &source).header(ASK, "AES256").send().await.expect_status(200).encrypted(true);
    }
    server.stop().await;
}

/// Clients copy large objects in parts, and that must not decrypt them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_that_is_copied_from_what_is_encrypted_stays_encrypted() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/source").header(ASK, "AES256").body("secret").send().await.expect_status(200);
    let created = client.post("/bkt/k?uploads").send().await.expect_status(200).encrypted(false);
    let upload = |request: crate::client::Request| request.query("uploadId", &created.element("UploadId"));
    let part = upload(client.put("/bkt/k?partNumber=1")).header(COPY, "/bkt/source").send().await;
    let tag = part.expect_status(200).encrypted(true).element("ETag");
    let parts = format!("<Part><ETag>{tag}</ETag><PartNumber>1</PartNumber></Part>");
    let complete = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    upload(client.post("/bkt/k")).body(complete).send().await.expect_status(200).encrypted(true);
    reads(&client, "/bkt/k", b"secret").await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_of_a_copy_hold_for_one_that_is_encrypted_by_it() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/source").body("plain").send().await.expect_status(200);
    client.put("/bkt/there").body("x").send().await.expect_status(200);
    let copy = |to: &str| client.put(to).header(COPY, "/bkt/source").header(ASK, "AES256");
    copy("/bkt/there").header("if-none-match", "*").send().await.expect_error(412, "PreconditionFailed");
    let other = copy("/bkt/k").header("x-amz-copy-source-if-match", "\"00000000000000000000000000000000\"");
    other.send().await.expect_error(412, "PreconditionFailed");
    client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    let same = copy("/bkt/k").header("x-amz-copy-source-if-match", etag(b"plain")).header("if-none-match", "*");
    same.send().await.expect_status(200).encrypted(true);
    let gone = client.put("/bkt/k").header(COPY, "/bkt/gone").header(ASK, "AES256");
    gone.send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_is_known_although_it_is_encrypted_under_another_key() {
    let (server, client) = Server::with_bucket().await;
    for body in [bytes(1, 10), bytes(2, 300_000)] {
        let id = format!("call {}", body.len());
        let put = |body: &[u8]| {
            let put = client.put(&format!("/bkt/{}", id.len())).header("x-entangle-request-id", id.as_str());
            put.header("if-none-match", "*").header(ASK, "AES256").body(body).send()
        };
        let first = put(&body).await.expect_status(200).header("x-entangle-order").to_owned();
        assert_eq!(put(&body).await.expect_status(200).header("x-entangle-order"), first);
        put(&bytes(3, body.len())).await.expect_error(400, "InvalidRequest");
        client.delete(&format!("/bkt/{}", id.len())).send().await.expect_status(204);
    }
    // A copy onto itself finds the source encrypted when it is sent again.
    client.put("/bkt/k").body("plain").send().await.expect_status(200);
    let copy = || {
        let copy = client.put("/bkt/k").header(COPY, "/bkt/k").header(ASK, "AES256");
        copy.header("x-entangle-request-id", "copy").send()
    };
    let first = copy().await.expect_status(200).header("x-entangle-order").to_owned();
    assert_eq!(copy().await.expect_status(200).header("x-entangle-order"), first);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_keys_than_the_clusters_are_refused() {
    let (server, client) = Server::with_bucket().await;
    let customer = format!("{ASK}-customer-algorithm");
    let key_id = format!("{ASK}-aws-kms-key-id");
    for (name, value, status, code) in [
        (ASK, "aws:kms", 501, "NotImplemented"),
        (ASK, "aws:kms:dsse", 501, "NotImplemented"),
        (ASK, "ROT13", 400, "InvalidArgument"),
        (customer.as_str(), "AES256", 400, "InvalidArgument"),
        (key_id.as_str(), "alias/mine", 400, "InvalidArgument"),
    ] {
        client.put("/bkt/k").header(name, value).body("x").send().await.expect_error(status, code);
        client.post("/bkt/k?uploads").header(name, value).send().await.expect_error(status, code);
        let copy = client.put("/bkt/k").header(COPY, "/bkt/k").header(name, value);
        copy.send().await.expect_error(status, code);
    }
    client.get("/bkt/k").header(ASK, "AES256").send().await.expect_error(400, "InvalidArgument");
    client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    let configure = |algorithm: &str, rest: &str| {
        let default = format!("<SSEAlgorithm>{algorithm}</SSEAlgorithm>{rest}");
        let default = format!("<ApplyServerSideEncryptionByDefault>{default}</ApplyServerSideEncryptionByDefault>");
        let rule = format!("<Rule>{default}</Rule>");
        let document = format!("<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>");
        client.put("/bkt?encryption").body(document).send()
    };
    configure("aws:kms", "").await.expect_error(501, "NotImplemented");
    configure("AES256", "<KMSMasterKeyID>k</KMSMasterKeyID>").await.expect_error(400, "InvalidArgument");
    configure("DES", "").await.expect_error(400, "InvalidArgument");
    client.get("/bkt?encryption").send().await.expect_error(404, "ServerSideEncryptionConfigurationNotFoundError");
    server.stop().await;
}
