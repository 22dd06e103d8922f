//! The client against traits of real QKD equipment: old certificates, and keys that reach the second server late.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use qkd::client::{Client, Error, Options, OptionsError, Trust};
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use rustls::SupportedProtocolVersion;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use yasna::models::ObjectIdentifier;

use crate::support::LIMIT;

const KEYS: &str = r#"{"keys":[{"key_ID":"id","key":"AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="}]}"#;

/// A self-signed certificate of X.509 version 1, which has neither a version field nor extensions.
fn version_1(key: &KeyPair) -> CertificateDer<'static> {
    let oid = |arcs: &[u64]| yasna::construct_der(|out| out.write_oid(&ObjectIdentifier::from_slice(arcs)));
    let sequence = |parts: &[&[u8]]| {
        yasna::construct_der(|out| out.write_sequence(|out| parts.iter().for_each(|part| out.next().write_der(part))))
    };
    let algorithm = sequence(&[&oid(&[1, 2, 840, 10045, 4, 3, 2])]);
    let common_name = sequence(&[&oid(&[2, 5, 4, 3]), b"\x0c\x03kme"]);
    let name = sequence(&[&yasna::construct_der(|out| out.write_set(|out| out.next().write_der(&common_name)))]);
    let validity = sequence(&[b"\x17\x0d200101000000Z", b"\x17\x0d490101000000Z"]);
    let signed = sequence(&[b"\x02\x01\x01", &algorithm, &name, &validity, &name, &key.subject_public_key_info()]);
    let signature = key.sign(&signed).unwrap();
    let signature = yasna::construct_der(|out| out.write_bitvec_bytes(&signature, signature.len() * 8));
    sequence(&[&signed, &algorithm, &signature]).into()
}

/// A certificate of version 3 whose only name is the subject's common name.
fn common_name_only(key: &KeyPair) -> CertificateDer<'static> {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, "127.0.0.1");
    params.self_signed(key).unwrap().der().clone()
}

fn write_pem(path: &Path, certificates: &[&CertificateDer<'_>]) {
    let block = |certificate: &&CertificateDer<'_>| {
        let text = base64::engine::general_purpose::STANDARD.encode(certificate);
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    };
    std::fs::write(path, certificates.iter().map(block).collect::<String>()).unwrap();
}

/// A key server, and the files of a client with a certificate of version 1 that pins it.
struct Server {
    options: Options,
    requests: Arc<AtomicUsize>,
    directory: tempfile::TempDir,
}

impl Server {
    /// The server responds with the `errors` in turn, and from then on with the key.
    async fn start(
        certificate: CertificateDer<'static>,
        key: &KeyPair,
        version: &'static SupportedProtocolVersion,
        errors: Vec<u16>,
    ) -> Self {
        let (directory, client_key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
        let file = |name: &str| directory.path().join(name);
        write_pem(&file("pins.crt"), &[&version_1(&client_key), &certificate]);
        write_pem(&file("sae.crt"), &[&version_1(&client_key)]);
        std::fs::write(file("sae.key"), client_key.serialize_pem()).unwrap();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth();
        let config =
            config.with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key))));
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = Options {
            url: format!("https://{}", listener.local_addr().unwrap()),
            trust: Trust::Pinned(file("pins.crt")),
            certificate: file("sae.crt"),
            key: file("sae.key"),
            timeout: LIMIT,
            late_key_wait: LIMIT,
        };
        let requests = Arc::<AtomicUsize>::default();
        let counter = requests.clone();
        tokio::spawn(async move {
            loop {
                let Ok(mut stream) = acceptor.accept(listener.accept().await.unwrap().0).await else { continue };
                stream.read_u8().await.unwrap();
                let error = errors.get(counter.fetch_add(1, Ordering::SeqCst));
                let (status, body) = error.map_or((200, KEYS), |status| (*status, "{}"));
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                let _ = stream.write_all(response.as_bytes()).await;
                let _ = stream.flush().await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        });
        Self { options, requests, directory }
    }

    async fn failing(errors: Vec<u16>) -> Self {
        let key = KeyPair::generate().unwrap();
        Self::start(version_1(&key), &key, &TLS13, errors).await
    }
}

async fn fetch(options: &Options) -> Result<usize, Error> {
    Client::new(options).unwrap().key_by_id("bob", "id").await.map(|key| key.bytes.len())
}

#[tokio::test]
async fn a_server_with_an_old_certificate_is_accepted_only_when_pinned() {
    for version in [&TLS12, &TLS13] {
        for issue in [version_1, common_name_only] {
            let key = KeyPair::generate().unwrap();
            let server = Server::start(issue(&key), &key, version, Vec::new()).await;
            assert_eq!(fetch(&server.options).await, Ok(32));
            let as_ca = Trust::Ca(server.directory.path().join("pins.crt"));
            for trust in [as_ca, Trust::Pinned(server.options.certificate.clone())] {
                let refused = fetch(&Options { trust, ..server.options.clone() }).await;
                assert!(matches!(refused, Err(Error::Tls(_))), "{refused:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_pinned_certificate_without_its_private_key_is_refused() {
    for version in [&TLS12, &TLS13] {
        let (owner, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let server = Server::start(version_1(&owner), &other, version, Vec::new()).await;
        let refused = fetch(&server.options).await;
        assert!(matches!(refused, Err(Error::Tls(_))), "{refused:?}");
    }
}

#[tokio::test]
async fn a_damaged_pin_and_a_key_of_another_certificate_are_reported_at_the_start() {
    let server = Server::failing(Vec::new()).await;
    std::fs::write(&server.options.key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    assert!(matches!(Client::new(&server.options), Err(OptionsError::Identity(_))));
    write_pem(&server.directory.path().join("pins.crt"), &[&CertificateDer::from(&b"\x30\x03\x02\x01\x01"[..])]);
    assert!(matches!(Client::new(&server.options), Err(OptionsError::Pem(_))));
}

#[tokio::test]
async fn a_late_key_is_waited_for_but_not_for_ever() {
    let late = Server::failing(vec![400, 404, 503]).await;
    assert_eq!((fetch(&late.options).await, late.requests.load(Ordering::SeqCst)), (Ok(32), 4));
    let never = Server::failing(vec![400; 1000]).await;
    let missing = fetch(&Options { late_key_wait: Duration::from_millis(100), ..never.options.clone() }).await;
    assert!(matches!(missing, Err(Error::KeyNotFound(_))), "{missing:?}");
    let denied = Server::failing(vec![401]).await;
    assert!(matches!(fetch(&denied.options).await, Err(Error::Unauthorized(_))));
}
