//! The client against key servers that deviate from the standard, played by a server with scripted responses.

use std::sync::Arc;

use qkd::client::{Client, Error, Options, OptionsError};
use qkd::kme::Simulator;
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::{config, options};

/// 32 bytes in base64.
const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

async fn identity() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    Simulator::bind(&config(directory.path(), &["alice", "bob"])).await.unwrap();
    directory
}

/// A client of a TLS 1.2 server that gives this response to every request.
async fn scripted(status: u16, body: &str) -> Client {
    let directory = identity().await;
    let server = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(directory.path().join("ca.crt"), format!("\u{feff}{}", server.cert.pem().replace('\n', "\r\n")))
        .unwrap();
    let key = PrivatePkcs8KeyDer::from(server.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![server.cert.der().clone()], key.into()).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(&options(directory.path(), "alice", listener.local_addr().unwrap().port())).unwrap();
    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    tokio::spawn(async move {
        loop {
            let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            stream.read_u8().await.unwrap();
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.flush().await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    client
}

#[tokio::test]
async fn error_statuses_of_the_standard_and_of_real_servers_are_classified() {
    let message = || "why".to_owned();
    for (status, expected) in [
        (400, Error::KeyNotFound(message())),
        (404, Error::KeyNotFound(message())),
        (401, Error::Unauthorized(message())),
        (503, Error::Unavailable(503, message())),
        (409, Error::Unavailable(409, message())),
        (412, Error::Unavailable(412, message())),
        (504, Error::Unavailable(504, message())),
        (302, Error::Rejected(302, message())),
    ] {
        let client = scripted(status, r#"{"message":"w\u001bhy\n","details":[{}]}"#).await;
        assert_eq!(client.key_by_id("bob", "id").await, Err(expected));
    }
    assert_eq!(scripted(401, "").await.new_key("bob", 256).await, Err(Error::Unauthorized("no message".into())));
}

#[tokio::test]
async fn harmless_deviations_are_accepted() {
    let client = scripted(200, &format!(r#"{{"Keys":[{{"key_ID":"ABC","key":"{KEY}","vendor_x":1}}]}}"#)).await;
    let key = client.new_key("bob", 128).await.unwrap();
    assert_eq!((key.bytes.len(), key.is_simulated), (32, false), "the server ignores the size");
    assert_eq!(client.key_by_id("bob", "abc").await.unwrap(), key);
    assert!(!format!("{key:?}").contains("1, 2, 3"));
    let numeric = r#"{"source_KME_ID":1,"target_KME_ID":"2","master_SAE_ID":3,"slave_SAE_ID":4,"key_size":256,
        "stored_key_count":9,"max_key_count":10,"max_key_per_request":1,"max_key_size":256,"min_key_size":256,"max_SAE_ID_count":0}"#;
    assert_eq!(scripted(200, numeric).await.status("4").await.unwrap().slave_sae_id, "4");
}

#[tokio::test]
async fn invalid_responses_yield_no_key_and_are_not_quoted() {
    let container = |id: &str, key: &str| format!(r#"{{"keys":[{{"key_ID":"{id}","key":"{key}"}}]}}"#);
    let too_long = container("id", KEY) + &" ".repeat(70_000);
    let wrong_type = format!(r#"{{"keys":"{KEY}"}}"#);
    for body in [
        container("id", "AAEC"),
        container("id", "!"),
        container("a\\nb", KEY),
        r#"{"keys":[]}"#.into(),
        wrong_type,
        too_long,
    ] {
        let error = scripted(200, &body).await.new_key("bob", 256).await.unwrap_err();
        assert!(matches!(error, Error::Malformed(_)) && !error.to_string().contains(KEY), "{error}");
    }
    let other_key = scripted(200, &container("other", KEY)).await.key_by_id("bob", "id").await;
    assert!(matches!(other_key, Err(Error::Malformed(_))));
}

#[tokio::test]
async fn bad_options_and_a_server_that_is_down_are_reported() {
    let directory = identity().await;
    // Bound, so that no other test can get the port, but not listening.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let good = options(directory.path(), "alice", closed.local_addr().unwrap().port());
    assert!(matches!(Client::new(&good).unwrap().status("bob").await, Err(Error::Unreachable(_))));
    for url in ["http://kme", "kme:443", "https://user:secret@kme", "https://kme:99999", "https://kme/?a=b", ""] {
        assert!(matches!(Client::new(&Options { url: url.into(), ..good.clone() }), Err(OptionsError::Url)), "{url}");
    }
    assert!(matches!(
        Client::new(&Options { key: good.certificate.clone(), ..good.clone() }),
        Err(OptionsError::Pem(_))
    ));
    let key = directory.path().join("sae-bob.key");
    assert!(matches!(Client::new(&Options { key, ..good }), Err(OptionsError::Identity(_))));
}
