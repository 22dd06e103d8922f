//! What clients see below S3: the spelling of headers, the choice of protocol, and the limits of HTTP/2.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::client::{Request, send_raw};
use crate::gateway::{self, Link};
use crate::server::{Server, certificate};

/// The names of the headers in the response to a request.
async fn names(address: SocketAddr, wire: &[u8]) -> Vec<String> {
    let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
    stream.write_all(wire).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    let lines = response.lines().skip(1).take_while(|line| !line.is_empty());
    lines.map(|line| line.split_once(':').unwrap().0.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_gateways_and_websites_spell_headers_as_amazon_does() {
    let server = Server::start_with(|config| {
        config.website = Some(([127, 0, 0, 1], 0).into());
        config.website_domains = vec!["sites.test".to_owned()];
    })
    .await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let cors = "<CORSConfiguration><CORSRule><AllowedOrigin>https://*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>1</MaxAgeSeconds></CORSRule></CORSConfiguration>";
    client.put("/bkt?cors").body(cors).send().await.expect_status(200);
    let site = "<WebsiteConfiguration><IndexDocument><Suffix>k</Suffix></IndexDocument></WebsiteConfiguration>";
    client.put("/bkt?website").body(site).send().await.expect_status(200);
    let stored =
        ["cache-control", "content-disposition", "content-encoding", "content-language", "expires", "x-amz-meta-job"];
    let put = stored.iter().fold(client.put("/bkt/k"), |put, name| put.header(name, "7"));
    let put = put.header("x-amz-acl", "public-read").body("hello");
    let read = ["ETag", "Content-Length", "Content-Type", "Last-Modified", "Date"];
    let through = gateway::start(gateway::config(), &[Link::new(1, &server.forwarded)]).await.0;
    let mut exchanges: Vec<(SocketAddr, Request, &[&str])> = Vec::new();
    for address in [server.address, through] {
        exchanges.extend([
            (address, put.clone(), &["ETag", "x-amz-request-id"][..]),
            (address, client.head("/bkt/k"), &read),
            (address, client.get("/bkt/k").header("range", "bytes=1-2"), &["Content-Range", "x-amz-meta-job"]),
            (address, client.get("/bkt/k").header("origin", "https://a"), &["Access-Control-Allow-Origin"]),
            (address, client.get("/bkt/none"), &["Content-Type"]),
        ]);
    }
    exchanges.push((server.website.unwrap(), client.get("/").anonymous().header("host", "bkt.sites.test"), &read));
    for (address, request, expected) in exchanges {
        let names = names(address, &request.into_wire()).await;
        assert!(expected.iter().all(|name| names.iter().any(|sent| sent == name)), "{expected:?} in {names:?}");
        assert!(names.iter().all(|name| name.starts_with("x-") || name.starts_with(char::is_uppercase)), "{names:?}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http1_is_preferred_and_http2_is_available() {
    let directory = tempfile::tempdir().unwrap();
    let (files, connector) = certificate(directory.path());
    let server = Server::start_with(|config| config.tls = Some(files)).await;
    for (offered, chosen) in [(&["h2", "http/1.1"][..], "http/1.1"), (&["h2"], "h2")] {
        let mut config = (**connector.config()).clone();
        config.alpn_protocols = offered.iter().map(|name| name.as_bytes().to_vec()).collect();
        let stream = TcpStream::connect(server.address).await.unwrap();
        let connecting = TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream);
        assert_eq!(Box::pin(connecting).await.unwrap().get_ref().1.alpn_protocol(), Some(chosen.as_bytes()));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signed_transfer_encoding_may_be_replaced_by_a_length_on_the_way() {
    let (server, client) = Server::with_bucket().await;
    let wire = client.put("/bkt/k").header("transfer-encoding", "chunked").body("rows").into_wire();
    let wire = String::from_utf8(wire).unwrap().replace("transfer-encoding: chunked", "content-length: 4");
    send_raw(server.address, wire.as_bytes(), "PUT").await.expect_status(200);
    assert_eq!(client.get("/bkt/k").send().await.text(), "rows");
    server.stop().await;
}

/// The client's connection has one thread with the test, so each burst reaches the server at once.
#[tokio::test]
async fn an_http2_connection_survives_cancellations_long_heads_and_small_frames() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt?acl").header("x-amz-acl", "public-read-write").send().await.expect_status(200);
    let (mut sender, connection) =
        h2::client::handshake(TcpStream::connect(server.address).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let request =
        |method: &str| http::Request::builder().method(method).uri(format!("http://{}/bkt/k", server.address));
    let long = request("PUT").header("x-trace", "t".repeat(40_000)).body(()).unwrap();
    assert_eq!(sender.send_request(long, true).unwrap().0.await.unwrap().status(), 200);

    let mut cancelled = TcpStream::connect(server.address).await.unwrap();
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags][..], &stream.to_be_bytes(), payload].concat()
    };
    let mut burst = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
    // `GET http://x/`, which all but the last stream cancel.
    for stream in (1..=201).step_by(2) {
        burst.extend(frame(1, 5, stream, b"\x82\x86\x84\x01\x01x"));
        burst.extend(if stream < 201 { frame(3, 0, stream, &8_u32.to_be_bytes()) } else { Vec::new() });
    }
    cancelled.write_all(&burst).await.unwrap();
    loop {
        let mut head = [0; 9];
        cancelled.read_exact(&mut head).await.unwrap();
        cancelled.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))]).await.unwrap();
        assert_ne!(head[3], 7, "the server sent GOAWAY");
        if head[3] == 1 && head[8] == 201 {
            break;
        }
    }

    let (response, mut body) = sender.send_request(request("PUT").body(()).unwrap(), false).unwrap();
    for line in 0..2000 {
        body.send_data(Bytes::from_static(b"a line\n"), line == 1999).unwrap();
    }
    assert_eq!(response.await.unwrap().status(), 200);
    assert_eq!(client.get("/bkt/k").send().await.text(), "a line\n".repeat(2000));
    drop((sender, body, cancelled));
    server.stop().await;
}
