//! Small requests through a gateway, which share one stream to their member.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use testkit::wait::within;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::client::{Client, Credentials, Payload, read_answer, send_raw};
use crate::gateway::{self, Link};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

const TIMEOUT: Duration = Duration::from_secs(120);

async fn client_of(links: &[Arc<Link>]) -> Client {
    Client::new(gateway::start(gateway::config(), links).await.0, Credentials::new(ACCESS_KEY, SECRET_KEY))
}

/// Many clients at once, each of which must get its own responses.
async fn write_and_read(client: &Client) {
    let one = async |number: usize| {
        let (path, body) = (format!("/bkt/key {number}"), format!("body {number};").repeat(number));
        let put = client.put(&path).header("x-amz-meta-number", number.to_string()).body(body.as_bytes());
        assert!(!put.send().await.expect_status(200).header("x-entangle-receipt").is_empty());
        let got = client.get(&path).send().await.expect_status(200);
        assert_eq!((got.text(), got.header("x-amz-meta-number")), (body.clone(), number.to_string().as_str()));
        let head = client.head(&path).send().await.expect_status(200);
        assert_eq!(head.header("content-length"), body.len().to_string());
        client.get(&path).header("if-none-match", got.header("etag")).send().await.expect_status(304);
        client.delete(&path).send().await.expect_status(204);
        client.get(&path).send().await.expect_error(404, "NoSuchKey");
    };
    join_all((0..70).map(one)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_requests_share_a_stream_and_long_responses_get_their_own() {
    let (server, member) = Server::with_bucket().await;
    let link = [Link::new(1, &server.forwarded)];
    let client = client_of(&link).await;
    client.head("/bkt").send().await.expect_status(200);
    let reads = (0..70).map(|_| client.get("/bkt/none").send());
    assert!(join_all(reads).await.iter().all(|response| response.status == 404));
    assert_eq!(link[0].streams(), 1);
    // An encrypted body is delegated, and needs a channel too.
    for (len, encryption, streams) in
        [(131_072, "", 1), (131_072, "AES256", 1), (131_073, "", 2), (131_073, "AES256", 4)]
    {
        let body: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let put = member.put("/bkt/long").header("x-amz-server-side-encryption", encryption);
        put.body(body.clone()).send().await.expect_status(200);
        assert!(client.get("/bkt/long").send().await.expect_status(200).body == body);
        assert_eq!(link[0].streams(), streams, "{len} {encryption}");
    }
    write_and_read(&client).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_the_previous_release_gets_a_stream_for_each_request() {
    let (server, _) = Server::with_bucket().await;
    let link = [Link::without_batches(&server.forwarded)];
    write_and_read(&client_of(&link).await).await;
    assert_eq!(link[0].streams(), 70 * 6);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_checks_the_signature_the_body_and_the_client_address() {
    let (server, member) = Server::with_bucket().await;
    let (s3, _) = gateway::start(gateway::config(), &[Link::new(1, &server.forwarded)]).await;
    let client = Client::new(s3, Credentials::new(ACCESS_KEY, SECRET_KEY));
    let put = client.put("/bkt/aaaa").header("x-amz-meta-m", "bbbb").body("cccc");
    for (request, from, status, code) in [
        (put.clone(), "aaaa", 403, "SignatureDoesNotMatch"),
        (put.clone(), ": bbbb", 403, "SignatureDoesNotMatch"),
        (put.clone(), "\ncccc", 400, "XAmzContentSHA256Mismatch"),
        (put.clone().payload(Payload::SignedChunks(None)), "\ncccc", 403, "SignatureDoesNotMatch"),
    ] {
        let wire = String::from_utf8(request.into_wire()).unwrap();
        assert!(wire.contains(from), "{wire}");
        let changed = wire.replacen(from, &format!("{}x", &from[..from.len() - 1]), 1);
        send_raw(s3, changed.as_bytes(), "PUT").await.expect_error(status, code);
    }
    client.get("/bkt/aaaa").send().await.expect_error(404, "NoSuchKey");
    put.send().await.expect_status(200);
    for (network, status) in [("10.0.0.0/8", 403), ("127.0.0.1/32", 200)] {
        let statement = json!({
            "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bkt/*",
            "Condition": { "IpAddress": { "aws:SourceIp": network } },
        });
        let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
        member.put("/bkt?policy").body(policy.to_string()).send().await.expect_status(204);
        let claimed = client.get("/bkt/aaaa").anonymous().header("entangle-forwarded", "10.0.0.1 https all");
        claimed.send().await.expect_status(status);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_body_continues_on_a_stream_of_its_own() {
    let (server, member) = Server::with_bucket().await;
    let link = [Link::new(1, &server.forwarded)];
    let put = client_of(&link).await.put("/bkt/k").header("expect", "100-continue").body("hello");
    let (mut stream, method) = put.wire_body("").open().await;
    let mut go = [0; 25];
    stream.read_exact(&mut go).await.unwrap();
    assert_eq!(&go, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"he").await.unwrap();
    within(TIMEOUT, async || (link[0].streams() > 0).then_some(())).await;
    stream.write_all(b"llo").await.unwrap();
    read_answer(&mut stream, &method).await.expect_status(200);
    assert_eq!(member.get("/bkt/k").send().await.text(), "hello");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_drains_neither_fails_nor_repeats_a_write() {
    let (staying, _) = Server::with_bucket().await;
    let leaving = Server::before(staying.node.clone(), |_| ()).await;
    within(TIMEOUT, async || leaving.forwarded.is_ready().then_some(())).await;
    let links = [Link::new(1, &leaving.forwarded), Link::new(2, &staying.forwarded)];
    let (client, forwarded, written) = (client_of(&links).await, leaving.forwarded.clone(), AtomicUsize::new(0));
    let write = async |writer: usize| {
        for number in 0.. {
            let is_last = forwarded.is_drained();
            // The condition fails if the write is applied twice.
            let put = client.put(&format!("/bkt/{writer}-{number}")).header("if-none-match", "*");
            put.body("x").send().await.expect_status(200);
            written.fetch_add(1, Ordering::Relaxed);
            if is_last {
                break;
            }
        }
    };
    let drain = async {
        within(TIMEOUT, async || (written.load(Ordering::Relaxed) >= 32).then_some(())).await;
        leaving.close().await;
        assert!(forwarded.is_drained());
    };
    tokio::join!(join_all((0..16).map(write)), drain);
    assert!(links[1].streams() > 0);
    staying.stop().await;
}
