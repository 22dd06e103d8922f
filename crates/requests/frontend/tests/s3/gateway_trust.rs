//! What a member withholds from a gateway, whatever the gateway claims.

use ::gateway::{GatewayConfig, MemberLink as _};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use s3wire::delegation::{Channel, Job, Offer};
use s3wire::forwarded::Forwarded;
use serde_json::json;
use testkit::issuer::Issuer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::client::{Client, Credentials, Payload, send_raw};
use crate::gateway::{self, Link};
use crate::principals::{allow, assume, native, put_role, role_of_subjects, sts};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_only_token_overrules_the_gateway() {
    let ((server, admin), issuer) = (Server::with_bucket().await, Issuer::start(&[1]).await);
    let mut role = role_of_subjects(&issuer);
    role["rights"] = json!({ "admin": true });
    put_role(&admin, "operators", role).await;
    put_role(&admin, "readers", json!({ "rights": allow("read:s3://bkt") })).await;
    let token = issuer.token(("EdDSA", 1, 1), &json!({}));
    let parameters = [("RoleArn", "operators"), ("RoleSessionName", "job"), ("WebIdentityToken", token.as_str())];
    let member = &server.forwarded;
    for (link, status) in
        [(Link::data_only(member, true), 403), (Link::data_only(member, false), 403), (Link::new(1, member), 200)]
    {
        let config = GatewayConfig { allows_administration: true, ..gateway::config() };
        let client = Client::new(gateway::start(config, &[link]).await.0, Credentials::new(ACCESS_KEY, SECRET_KEY));
        client.put("/bkt/k").body("x").send().await.expect_status(200);
        assume(&client, "readers", &[]).send().await.expect_status(200);
        for request in [
            client.get("/_entangle/v1/keys"),
            native(&client, "PUT", "strict", &json!({ "strict": false })),
            assume(&client, "operators", &[]),
            sts(&client, "AssumeRoleWithWebIdentity", &parameters).anonymous(),
        ] {
            request.send().await.expect_status(status);
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_gateway_receives_a_signing_key() {
    let (server, client) = Server::with_bucket().await;
    let link = Link::new(1, &server.forwarded);
    let wire = client.put("/bkt/k").body(vec![7_u8; 200_000]).payload(Payload::SignedChunks(None)).into_wire();
    let (head, body) = wire.split_at(memchr::memmem::find(&wire, b"\r\n\r\n").unwrap());
    // A gateway before 0.5.0 does not report signatures.
    for reports_signatures in [true, false] {
        let offer = Offer { id: [u8::from(reports_signatures); 16], has_vaults: false, reports_signatures };
        let header = Forwarded { offer: Some(offer), ..Forwarded::of_header(None) }.to_header();
        let added = format!("\r\nexpect: 100-continue\r\nentangle-forwarded: {}\r\n\r\n", header.to_str().unwrap());
        let (mut stream, mut line) = (link.open().await.unwrap(), [0; 25]);
        stream.write_all(&[head, added.as_bytes()].concat()).await.unwrap();
        stream.read_exact(&mut line).await.unwrap();
        assert_eq!(&line, b"HTTP/1.1 100 Continue\r\n\r\n");
        let job = Channel::open(link.open().await.unwrap(), offer).await.map(|(_, job)| job);
        if reports_signatures {
            assert!(matches!(job, Ok(Job::Upload(job)) if job.signing_key.is_none()));
        } else {
            assert!(job.is_err());
            stream.write_all(&body[4..]).await.unwrap();
            stream.read_exact(&mut line).await.unwrap();
            assert!(line.starts_with(b"HTTP/1.1 200"));
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_verifies_every_signature_of_a_delegated_body() {
    let (server, _) = Server::with_bucket().await;
    let (address, _) = gateway::start(gateway::config(), &[Link::new(1, &server.forwarded)]).await;
    let (client, body) = (Client::new(address, Credentials::new(ACCESS_KEY, SECRET_KEY)), vec![7_u8; 200_000]);
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &body).to_be_bytes();
    let payload = Payload::SignedChunks(Some(("x-amz-checksum-crc32", BASE64.encode(&crc[4..]))));
    // The signatures take several messages.
    let wire = client.put("/bkt/k").body(body.clone()).chunk_len(1000).payload(payload).into_wire();
    for before in [";chunk-signature=", "\n0;chunk-signature=", "x-amz-trailer-signature:"] {
        let (mut changed, at) = (wire.clone(), memchr::memmem::find(&wire, before.as_bytes()).unwrap() + before.len());
        changed[at] ^= 1;
        send_raw(address, &changed, "PUT").await.expect_error(403, "SignatureDoesNotMatch");
    }
    client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    send_raw(address, &wire, "PUT").await.expect_status(200);
    assert!(client.get("/bkt/k").send().await.body == body);
    server.stop().await;
}
