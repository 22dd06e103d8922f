//! Body encodings and their verification: checksums, aws-chunked, trailers, presigned URLs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use types::limits::BODIES_MAX;

use crate::client::{Payload, read_answer};
use crate::server::Server;

/// Of `hello`.
const CHECKSUMS: [(&str, &str); 5] = [
    ("x-amz-checksum-crc32", "NhCmhg=="),
    ("x-amz-checksum-crc32c", "mnG7TA=="),
    ("x-amz-checksum-crc64nvme", "M3eFcAZSQlc="),
    ("x-amz-checksum-sha1", "qvTGHdzF6KLavt4PO0gs2a6pQ00="),
    ("x-amz-checksum-sha256", "LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ="),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checksums_in_headers_and_trailers() {
    let (server, client) = Server::with_bucket().await;
    for (name, value) in CHECKSUMS {
        let algorithm = name.rsplit('-').next().unwrap().to_uppercase();
        let head = || client.put("/bkt/k").header("x-amz-sdk-checksum-algorithm", algorithm.clone()).body("hello");
        let trailing = |value: &str| head().payload(Payload::UnsignedTrailer(leak(name), value.to_owned()));
        let signed = |value: &str| head().payload(Payload::SignedChunks(Some((leak(name), value.to_owned()))));
        for put in [head().header(name, value), trailing(value), signed(value)] {
            client.delete("/bkt/k").send().await.expect_status(204);
            let put = put.send().await.expect_status(200);
            assert_eq!(put.header(name), value);
            let got = client.get("/bkt/k").header("x-amz-checksum-mode", "ENABLED").send().await.expect_status(200);
            assert_eq!((got.text().as_str(), got.header(name)), ("hello", value));
            assert_eq!(got.header("content-encoding"), "", "aws-chunked is not kept");
        }
        // One bit off: refused, and nothing is stored.
        let mut wrong = BASE64.decode(value).unwrap();
        wrong[0] ^= 1;
        let wrong = BASE64.encode(wrong);
        client.delete("/bkt/k").send().await.expect_status(204);
        head().header(name, wrong.clone()).send().await.expect_error(400, "BadDigest");
        trailing(&wrong).send().await.expect_error(400, "BadDigest");
        signed(&wrong).send().await.expect_error(400, "BadDigest");
        trailing("nonsense").send().await.expect_error(400, "InvalidRequest");
        head().header(name, "nonsense").send().await.expect_error(400, "InvalidRequest");
        client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    }
    server.stop().await;
}

fn leak(text: &str) -> &'static str {
    CHECKSUMS.iter().map(|(name, _)| *name).find(|name| *name == text).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_chunked_bodies_in_chunks_of_any_size() {
    let (server, client) = Server::with_bucket().await;
    let body: Vec<u8> = (0..6_000_000_u32).map(|i| (i * 31 % 253) as u8).collect();
    // One chunk for all of it, as some SDKs send: it must stream.
    for chunk_len in [8 * 1024, 1024 * 1024, body.len()] {
        let put = client.put("/bkt/signed").body(body.clone()).chunk_len(chunk_len);
        put.payload(Payload::SignedChunks(None)).send().await.expect_status(200);
        assert!(client.get("/bkt/signed").send().await.body == body, "{chunk_len}");
    }
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &body).to_be_bytes();
    let trailer = Payload::UnsignedTrailer("x-amz-checksum-crc32", BASE64.encode(&crc[4..]));
    let put = client.put("/bkt/trailer").body(body.clone()).payload(trailer.clone());
    put.send().await.expect_status(200);
    assert!(client.get("/bkt/trailer").send().await.body == body);

    // The chunk signature or the checksum detects a byte that changed in transit, and nothing is stored.
    let changed = |request: crate::client::Request| {
        let mut wire = request.into_wire();
        let at = wire.len() - 1_000_000;
        wire[at] ^= 1;
        wire
    };
    let request = client.put("/bkt/changed").body(body.clone()).payload(Payload::SignedChunks(None));
    let answer = crate::client::send_raw(server.address, &changed(request), "PUT").await;
    answer.expect_error(403, "SignatureDoesNotMatch");
    let request = client.put("/bkt/changed").body(body).payload(trailer);
    let answer = crate::client::send_raw(server.address, &changed(request), "PUT").await;
    answer.expect_error(400, "BadDigest");
    client.get("/bkt/changed").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn content_md5_and_payload_hash() {
    let (server, client) = Server::with_bucket().await;
    for len in [5, 300_000] {
        let body = vec![b'x'; len];
        let good = BASE64.encode(md5(&body));
        client.put("/bkt/k").header("content-md5", good.clone()).body(body.clone()).send().await.expect_status(200);
        client.delete("/bkt/k").send().await.expect_status(204);
        let other = vec![b'y'; len];
        let put = client.put("/bkt/k").header("content-md5", good).body(other.clone());
        put.send().await.expect_error(400, "BadDigest");
        // Signed for one body, sent with another.
        let put = client.put("/bkt/k").body(body).wire_body(other);
        put.send().await.expect_error(400, "XAmzContentSHA256Mismatch");
        client.put("/bkt/k").header("content-md5", "AAAA").body("x").send().await.expect_error(400, "InvalidDigest");
        client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    }
    // The same for documents.
    let delete = "<Delete><Object><Key>k</Key></Object></Delete>";
    let md5_of_other = BASE64.encode(md5(b"other"));
    let post = || client.post("/bkt?delete").body(delete);
    post().header("content-md5", md5_of_other).send().await.expect_error(400, "BadDigest");
    post().header("content-md5", BASE64.encode(md5(delete.as_bytes()))).send().await.expect_status(200);
    post().header("x-amz-checksum-crc32", "AAAAAA==").send().await.expect_error(400, "BadDigest");
    let other = "<Delete><Object><Key>x</Key></Object></Delete>";
    post().wire_body(other).send().await.expect_error(400, "XAmzContentSHA256Mismatch");
    server.stop().await;
}

fn md5(bytes: &[u8]) -> [u8; 16] {
    use md5::Digest as _;
    md5::Md5::digest(bytes).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presigned_urls() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("hello").send_presigned(600, &[]).await.expect_status(200);
    assert_eq!(client.get("/bkt/k").send_presigned(604_800, &[]).await.expect_status(200).text(), "hello");
    let too_long = client.get("/bkt/k").send_presigned(604_801, &[]).await;
    too_long.expect_error(400, "AuthorizationQueryParametersError");
    client.get("/bkt/k").skewed(-700).send_presigned(600, &[]).await.expect_error(403, "AccessDenied");
    client.get("/bkt/k").skewed(1000).send_presigned(600, &[]).await.expect_error(403, "RequestTimeTooSkewed");
    let mut wire = client.get("/bkt/k").into_presigned_wire(600, &[]);
    let at = wire.windows(3).position(|window| window == b"/k?").unwrap() + 1;
    wire[at] = b'j';
    let other = crate::client::send_raw(server.address, &wire, "GET").await;
    other.expect_error(403, "SignatureDoesNotMatch");
    // A presigned PUT must not be usable to copy another object.
    client.put("/bkt/secret").body("secret").send().await.expect_status(200);
    let smuggled = client.put("/bkt/mine").send_presigned(600, &[("x-amz-copy-source", "/bkt/secret")]).await;
    smuggled.expect_error(403, "AccessDenied");
    // A payload hash may be given unsigned, and is checked.
    let hash = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
    let put = client.put("/bkt/k2").body("hello");
    put.send_presigned(600, &[("x-amz-content-sha256", hash)]).await.expect_status(200);
    let put = client.put("/bkt/k3").body("hellx");
    let wrong = put.send_presigned(600, &[("x-amz-content-sha256", hash)]).await;
    wrong.expect_error(400, "XAmzContentSHA256Mismatch");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsigned_payload() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("hello").payload(Payload::Unsigned).send().await.expect_status(200);
    let chunked = client.put("/bkt/k").payload(Payload::Unsigned).header("transfer-encoding", "chunked");
    chunked.wire_body("5\r\nhello\r\n0\r\n\r\n").send().await.expect_status(200);
    let claim = client.put("/bkt/k").body("hello").payload(Payload::Claim("nonsense".to_owned()));
    claim.send().await.expect_error(400, "InvalidArgument");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documents_of_all_requests_share_one_room() {
    let server = Server::start_with(|config| config.documents_len_max = 100_000).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let document = |len: usize| format!("<Delete>{}<Object><Key>k</Key></Object></Delete>", " ".repeat(len));
    let (long, other) = (document(80_000), document(40_000));
    let delete = |document: &str| client.post("/bkt?delete").body(document);
    let open = || delete(&long).wire_body(&long[..70_000]).open();
    let (mut stream, method) = open().await;
    // Repeats until the first document holds its memory. If the second arrives in between, the first is refused and sent again.
    let began = std::time::Instant::now();
    let mut opened = began;
    let refused = loop {
        let answer = delete(&other).send().await;
        assert!(began.elapsed().as_secs() < 20, "it is still let in");
        if answer.status != 200 {
            break answer;
        }
        if opened.elapsed().as_secs() >= 1 {
            (stream, opened) = (open().await.0, std::time::Instant::now());
        }
    };
    refused.expect_error(503, "SlowDown");
    stream.write_all(&long.as_bytes()[70_000..]).await.unwrap();
    read_answer(&mut stream, &method).await.expect_status(200);
    delete(&other).send().await.expect_status(200);
    // Many short tags need more memory than their length suggests. These would not fit into an idle node either.
    let tags = format!("<Delete>{}</Delete>", "<Object/>".repeat(1_000));
    delete(&tags).send().await.expect_error(400, "MaxMessageLengthExceeded");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_holds_a_url_leaves_room_for_those_who_have_a_key() {
    let server = Server::start_with(|config| config.sending_len_max = 16 << 20).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let begin = async |wire: &[u8]| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 * 1024).unwrap();
        let mut stream = socket.connect(server.address).await.unwrap();
        stream.write_all(wire).await.unwrap();
        stream
    };
    let (len, mut stalled, mut let_in) = (1 << 20, Vec::new(), 0);
    let upload = client.put("/bkt/slow").body(vec![0; len]).into_presigned_wire(600, &[("expect", "100-continue")]);
    for _ in 0..BODIES_MAX {
        let (mut stream, mut status) = (begin(&upload[..upload.len() - len]).await, [0; 12]);
        stream.read_exact(&mut status).await.unwrap();
        if &status == b"HTTP/1.1 100" {
            let_in += 1;
            stalled.push(stream);
        }
    }
    assert_eq!(let_in, BODIES_MAX / 2);
    client.put("/bkt/large").body(vec![1; 24 << 20]).send().await.expect_status(200);

    let download = client.get("/bkt/large").into_presigned_wire(600, &[]);
    let mut first = begin(&download).await;
    first.read_u8().await.unwrap();
    let second = begin(&download).await;
    // By the second round the other clients hold all the memory that they can get.
    for _ in 0..2 {
        client.get("/bkt/large").send().await.expect_status(200);
    }
    drop((stalled, first, second));
    server.stop().await;
}
