//! A plain GET, HEAD or PUT gets the same response from the direct parser (`s3::simple`) and from s3s.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use frontend::TrustedProxies;

use crate::access::{policy, statement};
use crate::client::{Answer, Client, Payload, Request};
use crate::encryption::md5;
use crate::server::Server;

/// The CRC32 of `hello`.
const CRC32: &str = "NhCmhg==";

/// The status, the headers and the body of a response.
type Comparable = (u16, BTreeMap<String, String>, String);

/// Empties the values that differ between two executions of one request.
fn comparable(answer: Answer) -> Comparable {
    let body = answer.text().replace(answer.header("x-amz-request-id"), "");
    let mut headers = answer.headers;
    for (name, value) in &mut headers {
        if name.starts_with("x-entangle-") || ["date", "last-modified", "x-amz-request-id"].contains(&name.as_str()) {
            value.clear();
        }
    }
    (answer.status, headers, body)
}

/// The direct parser leaves a request with this harmless header to s3s, which ignores the header.
fn through_s3s(request: Request) -> Request {
    request.header("x-amz-cf-id", "1")
}

async fn expect_same(requests: Vec<(Request, u16)>) {
    for (number, (request, status)) in requests.into_iter().enumerate() {
        let direct = comparable(request.clone().send().await);
        assert_eq!(direct.0, status, "request {number}: {direct:?}");
        assert_eq!(direct, comparable(through_s3s(request).send().await), "request {number}");
    }
}

async fn start() -> (Server, Client) {
    let server = Server::start_with(|config| {
        config.domains = vec!["s3.test".to_owned()];
        config.trusted_proxies = TrustedProxies::parse("127.0.0.1").unwrap();
    })
    .await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let rule = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>";
    let cors = client.put("/bkt?cors").body(format!("<CORSConfiguration>{rule}</CORSConfiguration>"));
    cors.send().await.expect_status(200);
    (server, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_get_the_same_response() {
    let (server, client) = start().await;
    let put = client.put("/bkt/a b+ü//c").header("content-type", "text/plain").header("x-amz-meta-m", "1");
    put.header("x-amz-tagging", "a=b").body("hello").send().await.expect_status(200);
    client.put("/bkt/empty").send().await.expect_status(200);
    client.put("/bkt/long").body(vec![b'x'; 200_000]).send().await.expect_status(200);
    for (method, operation) in [("GET", "GetObject"), ("HEAD", "HeadObject")] {
        let read = |target: &str| client.request(method, target);
        let object = || read("/bkt/a b+ü//c");
        expect_same(vec![
            (object(), 200),
            (object().query("x-id", operation), 200),
            (object().header("x-amz-checksum-mode", "ENABLED"), 200),
            (object().header("range", "bytes=1-2"), 206),
            (object().header("range", "bytes=-2"), 206),
            (object().header("range", "bytes=0-1,3-4"), 200),
            (object().header("range", "bytes=9-"), 416),
            (object().header("origin", "https://example.com"), 200),
            (object().header("x-entangle-read", "stale"), 200),
            (object().header("x-entangle-read", "fresh"), 400),
            (object().anonymous(), 403),
            (read("/a b+ü//c").header("host", "bkt.s3.test"), 200),
            (read("/_entangle/v1/status").header("host", "bkt.s3.test"), 404),
            (read("/_entangle/v1/o/bkt/empty"), 200),
            (read("/bkt/empty"), 200),
            (read("/bkt/long"), 200),
            (read("/bkt/none"), 404),
            (read("/none/k"), 404),
        ])
        .await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_get_the_same_response_and_store_the_same_object() {
    let (server, client) = start().await;
    let put = || client.put("/bkt/k").body("hello");
    let outcome = async |request: Request| {
        client.delete("/bkt/k").send().await.expect_status(204);
        let written = comparable(request.send().await);
        (written, comparable(client.get("/bkt/k").header("x-amz-checksum-mode", "ENABLED").send().await))
    };
    let trailer = ("x-amz-checksum-crc32", CRC32.to_owned());
    let requests = vec![
        (put(), 200),
        (put().body(""), 200),
        (put().body(vec![b'x'; 200_000]), 200),
        (put().query("x-id", "PutObject").payload(Payload::Unsigned), 200),
        (put().header("content-type", "text/plain").header("cache-control", "no-cache").header("expires", "0"), 200),
        (put().header("x-amz-meta-a", "one  two").header("x-amz-meta-empty", ""), 200),
        (put().header("content-md5", BASE64.encode(md5(b"hello"))), 200),
        (put().header("x-amz-checksum-crc32", CRC32).header("x-amz-sdk-checksum-algorithm", "CRC32"), 200),
        (put().payload(Payload::UnsignedTrailer(trailer.0, trailer.1.clone())), 200),
        (put().payload(Payload::SignedChunks(Some(trailer))), 200),
        (client.put("/k").header("host", "bkt.s3.test").body("hello"), 200),
        (put().header("content-md5", BASE64.encode(md5(b"other"))), 400),
        (put().header("x-amz-checksum-crc32", "AAAAAA=="), 400),
        (put().header("x-amz-sdk-checksum-algorithm", "CRC32"), 400),
        (put().header("x-amz-trailer", "x-amz-checksum-crc32"), 400),
        (put().wire_body("jello"), 400),
        (put().anonymous(), 403),
        (client.put("/none/k").body("hello"), 404),
    ];
    for (number, (request, status)) in requests.into_iter().enumerate() {
        let (written, stored) = outcome(request.clone()).await;
        assert_eq!((written.0, stored.0), (status, if status == 200 { 200 } else { 404 }), "{number}: {written:?}");
        assert_eq!((written, stored), outcome(through_s3s(request)).await, "request {number}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_conditions_see_the_same_values() {
    let (server, client) = start().await;
    client.put("/bkt/k").body("hello").send().await.expect_status(200);
    let condition = r#","Condition":{"Bool":{"aws:SecureTransport":"true"},"IpAddress":{"aws:SourceIp":"192.0.2.7"},
        "StringEquals":{"aws:UserAgent":"tests"}}"#;
    let allowed = statement("Allow", r#""s3:GetObject","s3:PutObject""#, condition);
    client.put("/bkt?policy").body(policy(&[allowed])).send().await.expect_status(204);
    for request in [client.get("/bkt/k"), client.head("/bkt/k"), client.put("/bkt/k").body("hello")] {
        let request = request.anonymous().header("user-agent", "tests");
        let request = request.header("x-forwarded-for", "192.0.2.7").header("x-forwarded-proto", "https");
        expect_same(vec![
            (request.clone(), 200),
            (request.clone().header("x-forwarded-for", "192.0.2.8"), 403),
            (request.clone().header("x-forwarded-proto", "http"), 403),
            (request.header("user-agent", "other"), 403),
        ])
        .await;
    }
    server.stop().await;
}
