//! The ports: virtual hosts, the admin port, HTTPS, stopping.

use frontend::{BindError, Ports, PortsConfig};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::client::{read_answer, send_raw};
use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn buckets_in_the_host() {
    let server = Server::start_with(|config| config.domains = vec!["s3.example.com".to_owned()]).await;
    let client = server.client();
    client.put("/").header("host", "logs.s3.example.com").send().await.expect_status(200);
    let put = client.put("/_entangle/v1/status").header("host", "logs.s3.example.com:9000").body("x");
    put.send().await.expect_status(200);
    let got = client.get("/logs/_entangle/v1/status").header("host", "s3.example.com").send().await;
    assert_eq!(got.expect_status(200).text(), "x", "a key like a native route, in a bucket");
    client.get("/_entangle/v1/status").header("host", "s3.example.com").send().await.expect_status(200);
    client.head("/logs").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_port_tells_and_does_nothing() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("hello").send().await.expect_status(200);
    client.get("/bkt/none").send().await.expect_status(404);
    let ask = |path: &str| format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").into_bytes();
    for (path, part) in [("/healthz", "ok"), ("/readyz", "ready"), ("/status", "\"ledger\"")] {
        let answer = send_raw(server.admin, &ask(path), "GET").await.expect_status(200);
        assert!(answer.text().contains(part), "{path}: {}", answer.text());
    }
    let metrics = send_raw(server.admin, &ask("/metrics"), "GET").await.expect_status(200);
    assert!(metrics.header("content-type").starts_with("application/openmetrics-text"));
    let text = metrics.text();
    for line in [
        "entangle_s3_requests_total{operation=\"PutObject\",status=\"200\"} 1",
        "entangle_s3_requests_total{operation=\"GetObject\",status=\"404\"} 1",
        "entangle_s3_request_duration_seconds_count{operation=\"PutObject\"} 1",
        "entangle_s3_received_bytes_total 5",
        "entangle_ready 1",
        "# EOF",
    ] {
        assert!(text.contains(line), "{line} in\n{text}");
    }
    let documented = include_str!("../../../../../docs/metrics.md");
    for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).filter_map(|line| line.split(' ').next()) {
        assert!(documented.contains(&format!("`{name}")), "{name} is not in docs/metrics.md");
    }
    let post = b"POST /status HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    send_raw(server.admin, post, "POST").await.expect_status(405);
    send_raw(server.admin, &ask("/"), "GET").await.expect_status(404);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_that_fails_after_its_first_chunk_counts_as_an_error() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body(vec![7; (4 << 20) + 1]).send().await.expect_status(200);
    let directories = std::fs::read_dir(server.node.config().data.join("vault")).unwrap().flatten();
    let chunks = directories.filter_map(|directory| directory.path().read_dir().ok()).flatten().flatten();
    let last = chunks.map(|chunk| chunk.path()).find(|path| path.metadata().unwrap().len() == 1).unwrap();
    std::fs::remove_file(last).unwrap();
    let ((mut stream, _), mut received) = (client.get("/bkt/k").open().await, Vec::new());
    // The connection may end with a reset.
    let _ = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut received).await;
    let request = b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let counted = "entangle_s3_requests_total{operation=\"GetObject\",status=";
    let metrics = loop {
        match send_raw(server.admin, request, "GET").await.text() {
            metrics if metrics.contains(counted) => break metrics,
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    assert!(metrics.contains(&format!("{counted}\"500\"}} 1")), "{metrics}");
    server.stop().await;
}

/// A client that stalls at any point loses its connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_on_which_nothing_happens_are_closed() {
    let server = Server::start_with(|config| config.idle_timeout = Duration::from_millis(300)).await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let settings = [&preface[..], &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat();
    for address in [server.address, server.admin] {
        for said in [&b""[..], b"G", b"GET / HTTP/1.1\r\nhost: x\r\n", &preface[..7], &settings] {
            let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
            stream.write_all(said).await.unwrap();
            let mut answer = Vec::new();
            let closed = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut answer)).await;
            assert!(closed.is_ok(), "{:?} keeps its connection", String::from_utf8_lossy(said));
        }
    }
    server.stop().await;
}

/// A slow request does not count as idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_upload_outlives_the_idle_time_out() {
    let server = Server::start_with(|config| config.idle_timeout = Duration::from_millis(300)).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let request = client.put("/bkt/k").body("hello").into_wire();
    let (head, last) = request.split_at(request.len() - 1);
    let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
    stream.write_all(head).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1200)).await;
    stream.write_all(last).await.unwrap();
    read_answer(&mut stream, "PUT").await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_client_is_not_overtaken_while_it_uploads() {
    let (server, client) = Server::with_bucket().await;
    let request = client.put("/bkt/k").body("slow").into_wire();
    let (head, last) = request.split_at(request.len() - 1);
    let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
    stream.write_all(head).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    client.put("/bkt/k").body("quick").send().await.expect_status(200);
    stream.write_all(last).await.unwrap();
    read_answer(&mut stream, "PUT").await.expect_status(200);
    assert_eq!(client.get("/bkt/k").send().await.text(), "slow");
    server.stop().await;
}

/// A client that requests large objects and reads nothing cannot hold a connection or memory forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_takes_nothing_of_an_answer_is_given_up() {
    let server = Server::start_with(|config| {
        config.idle_timeout = Duration::from_secs(2);
        config.sending_len_max = 8 * 1024 * 1024;
    })
    .await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let body = vec![b'x'; 24 * 1024 * 1024];
    client.put("/bkt/large").body(body.clone()).send().await.expect_status(200);
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let mut stalled = socket.connect(server.address).await.unwrap();
    stalled.write_all(&client.get("/bkt/large").into_wire()).await.unwrap();
    let mut first = [0; 12];
    stalled.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    // The budget fits one response, so the next waits until the first is dropped.
    assert!(client.get("/bkt/large").send().await.expect_status(200).body == body);
    let mut rest = Vec::new();
    let _ = tokio::time::timeout(Duration::from_secs(20), stalled.read_to_end(&mut rest)).await.unwrap();
    assert!(rest.len() < body.len(), "it was sent to its end");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn https() {
    let server = Server::start_secure().await;
    let client = server.client();
    for request in [client.put("/bkt"), client.put("/bkt/k").body("hello"), client.get("/bkt/k")] {
        request.send().await.expect_status(200);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_in_use_is_named() {
    let server = Server::start().await;
    let taken = Ports::bind(PortsConfig::new(server.address), server.node.clone()).await;
    let Err(error @ BindError::InUse { address }) = taken else { panic!("bound twice") };
    assert_eq!(address, server.address);
    assert!(error.to_string().contains("in use by another process"));
    let mut config = PortsConfig::new(([127, 0, 0, 1], 0).into());
    config.domains = vec!["http://example.com".to_owned()];
    assert!(matches!(Ports::bind(config, server.node.clone()).await, Err(BindError::Domain(_))));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_lets_a_request_end() {
    let (server, client) = Server::with_bucket().await;
    let (mut stream, method) = client.put("/bkt/k").body("hello").wire_body("hel").open().await;
    // The request is in flight once its operation asks for the rest.
    let metrics = b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    for _ in 0..500 {
        let text = send_raw(server.admin, metrics, "GET").await.text();
        if text.contains("entangle_s3_requests_in_flight 1") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let node = server.node.clone();
    let stopping = tokio::spawn(server.stop());
    stream.write_all(b"lo").await.unwrap();
    read_answer(&mut stream, &method).await.expect_status(200);
    stopping.await.unwrap();
    assert!(node.ready().is_err());
}
