//! The first contact with an endpoint whose CA this machine does not know: finds that CA, and decides whether to pin it.
//!
//! The CA comes from a TLS handshake that is then aborted, so no request ever travels over an unverified connection.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::Endpoint;
use frontend::Fingerprint;
use tempfile::NamedTempFile;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::connection::{Connection, chosen_ca, keys_ca};
use super::saved::SavedConnections;
use crate::cli::RemoteArgs;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::settings::Environment;
use crate::settings::host::HostSettings;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A CA that the user has accepted, in a file that lasts as long as this value.
pub(crate) struct Pinned(NamedTempFile);

impl Pinned {
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    fn write(certificate: &[u8]) -> Result<Self, Failure> {
        let written = NamedTempFile::new().and_then(|mut file| {
            file.write_all(files::pem::to_text(&[certificate]).as_bytes())?;
            Ok(Self(file))
        });
        written.map_err(|error| Failure::failed(format!("a temporary file cannot be written: {error}; check TMPDIR")))
    }
}

/// The CA to trust instead of the connection's: the one that is `expected`, or an unknown one that this host's node or the
/// user confirms. `None` if the connection's own CA stays, which then also reports any other fault.
pub(crate) async fn pin(
    connection: &Connection,
    expected: Option<Fingerprint>,
    args: &RemoteArgs,
    console: Console,
    environment: &Environment,
) -> Result<Option<Pinned>, Failure> {
    let endpoint = &connection.options.endpoint;
    if let Some(expected) = expected {
        return pin_expected(endpoint, expected).await.map(Some);
    }
    // A CA that was named or pinned is never replaced after a mere question.
    let is_settled = chosen_ca(args, environment).is_some()
        || SavedConnections::read(environment)?.get(endpoint).is_some_and(|saved| saved.ca.is_some());
    if !endpoint.is_https() || is_settled || !has_unknown_issuer(endpoint, connection.options.ca.as_deref()).await {
        return Ok(None);
    }
    let Some((certificate, fingerprint)) = offered(endpoint).await.ok().and_then(|mut issuers| issuers.pop()) else {
        return Ok(None);
    };
    let of_host = HostSettings::find(environment).ok().flatten().and_then(|host| host.ca);
    // The current directory must not decide whom this machine trusts on the network.
    let of_keys = keys_ca(args, environment).filter(|_| args.keys.is_some() || endpoint.is_loopback());
    let mut own = of_keys.into_iter().chain(of_host);
    let unknown = format!("{endpoint} has a certificate from a CA that this machine does not know");
    if own.any(|path| fingerprint_of_file(&path) == Some(fingerprint))
        || console.confirm(&format!(
            "{unknown}. Its fingerprint is\n\n  {fingerprint}\n\nCompare it with the one that `entangle ca` prints on a \
             member's host.\nTrust this CA?"
        ))
    {
        return Pinned::write(&certificate).map(Some);
    }
    Err(Failure::failed(format!(
        "{unknown}, with the fingerprint {fingerprint}; give the fingerprint that `entangle ca` prints on a member's \
         host in --fingerprint, or the CA's certificate in --ca"
    )))
}

/// The fingerprint of the only certificate in a file; `None` if it has several, or cannot be read.
pub(crate) fn fingerprint_of_file(path: &Path) -> Option<Fingerprint> {
    match files::pem::read_certificates(path).ok()?.as_slice() {
        [certificate] => Fingerprint::of(certificate),
        _ => None,
    }
}

async fn pin_expected(endpoint: &Endpoint, expected: Fingerprint) -> Result<Pinned, Failure> {
    let issuers = offered(endpoint).await.map_err(|error| {
        Failure::new(
            Exit::Unavailable,
            format!("no TLS handshake with {endpoint} ({error}); check the URL, with the S3 port (9000 by default)"),
        )
    })?;
    if let Some((certificate, _)) = issuers.iter().find(|(_, fingerprint)| *fingerprint == expected) {
        return Pinned::write(certificate);
    }
    let found = match issuers.last() {
        Some((_, fingerprint)) => format!("the CA of {endpoint} has the fingerprint {fingerprint}"),
        None => format!("{endpoint} sends no CA with its certificate"),
    };
    Err(Failure::new(
        Exit::Unverified,
        format!(
            "{found}, but {expected} was expected; check the URL and the fingerprint, and whether a load balancer has a \
             certificate of its own"
        ),
    ))
}

async fn has_unknown_issuer(endpoint: &Endpoint, ca: Option<&Path>) -> bool {
    // A system without any CA knows no issuer.
    let Ok(config) = client::client_config(ca) else { return ca.is_none() };
    let Err(error) = handshake(endpoint, config).await else { return false };
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    matches!(cause, Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)))
}

/// The certificates that an endpoint sends after its own, the topmost last. Nothing about them is verified.
async fn offered(endpoint: &Endpoint) -> io::Result<Vec<(Vec<u8>, Fingerprint)>> {
    let recorder = Arc::new(Recorder::default());
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(recorder.clone())
        .with_no_client_auth();
    let ended = handshake(endpoint, Arc::new(config)).await;
    let Some(issuers) = recorder.0.get() else { return ended.map(|()| Vec::new()) };
    Ok(issuers.iter().filter_map(|certificate| Some((certificate.clone(), Fingerprint::of(certificate)?))).collect())
}

async fn handshake(endpoint: &Endpoint, config: Arc<ClientConfig>) -> io::Result<()> {
    let name = ServerName::try_from(endpoint.host().to_owned()).map_err(io::Error::other)?;
    let connect = async {
        let stream = TcpStream::connect((endpoint.host(), endpoint.port())).await?;
        TlsConnector::from(config).connect(name, stream).await.map(drop)
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, Box::pin(connect)).await?
}

/// Records the issuers in a server's chain, and accepts nothing.
#[derive(Debug, Default)]
struct Recorder(OnceLock<Vec<Vec<u8>>>);

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.get_or_init(|| issuers.iter().map(|issuer| issuer.to_vec()).collect());
        Err(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::UnknownIssuer.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}
