//! A simulator on loopback, and raw HTTPS requests to it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use qkd::client::{Client, Options, Trust};
use qkd::e91::Channel;
use qkd::kme::{Config, Files, Simulator};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Ends a test that hangs; it asserts nothing about speed.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

pub(crate) fn config(directory: &Path, saes: &[&str]) -> Config {
    Config {
        listen: ([127, 0, 0, 1], 0).into(),
        directory: directory.into(),
        saes: saes.iter().map(|sae| (*sae).to_owned()).collect(),
        hosts: Vec::new(),
        channel: Channel::default(),
    }
}

pub(crate) fn options(directory: &Path, sae: &str, port: u16) -> Options {
    let Files { ca, certificate, key } = Files::of(directory, sae);
    Options {
        url: format!("https://127.0.0.1:{port}"),
        trust: Trust::Ca(ca),
        certificate,
        key,
        timeout: LIMIT,
        late_key_wait: Duration::ZERO,
    }
}

/// A running simulator with the SAEs `alice` and `bob`.
pub(crate) struct Kme {
    pub(crate) directory: tempfile::TempDir,
    pub(crate) port: u16,
}

impl Kme {
    /// Returns once the first block has run.
    pub(crate) async fn start(channel: Channel) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let simulator =
            Simulator::bind(&Config { channel, ..config(directory.path(), &["alice", "bob"]) }).await.unwrap();
        let kme = Self { directory, port: simulator.address().port() };
        tokio::spawn(simulator.run());
        kme.until(|status| !status.status_extension["entangle_last_block"].is_null()).await;
        kme
    }

    pub(crate) fn options(&self, sae: &str) -> Options {
        options(self.directory.path(), sae, self.port)
    }

    pub(crate) fn client(&self, sae: &str) -> Client {
        Client::new(&self.options(sae)).unwrap()
    }

    pub(crate) async fn until(&self, holds: impl Fn(&qkd::Status) -> bool) {
        let client = self.client("alice");
        testkit::wait::within(LIMIT, async || holds(&client.status("bob").await.unwrap()).then_some(())).await;
    }

    /// Sends `line`, such as `GET /path`, as `sae`; returns the status and the JSON body.
    pub(crate) async fn raw(&self, sae: &str, line: &str, body: &str) -> (u16, Value) {
        let files = Files::of(self.directory.path(), sae);
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(files.ca).unwrap()).unwrap();
        let chain = vec![CertificateDer::from_pem_file(files.certificate).unwrap()];
        let config = rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let config = config.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(files.key).unwrap()).unwrap();
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let mut stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
        let request = format!(
            "{line} HTTP/1.1\r\nhost: kme\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        (response[9..12].parse().unwrap(), serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap())
    }
}
