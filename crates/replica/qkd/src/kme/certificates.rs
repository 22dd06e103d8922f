//! The simulator's certificate authority (CA), and the certificates that it issues to the server and to each SAE.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::server::WebPkiClientVerifier;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::Config;
use crate::pem::{self, PemError};

/// Follows the SAE ID in the DNS name of its certificate.
const SAE_DOMAIN: &str = ".sae.entangle.internal";

/// The certificates cannot be prepared.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// An existing file cannot be used.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// A file cannot be written.
    #[error("cannot write {}: {}", .0.display(), .1)]
    Write(PathBuf, #[source] std::io::Error),
    /// A certificate cannot be made.
    #[error("cannot issue a certificate: {0}")]
    Issue(#[from] rcgen::Error),
    /// TLS does not accept the certificates.
    #[error("cannot use the certificates: {0}")]
    Tls(#[from] rustls::Error),
}

/// The files that one SAE needs.
#[derive(Debug, Clone)]
pub struct Files {
    /// The CA's certificate.
    pub ca: PathBuf,
    /// The SAE's certificate.
    pub certificate: PathBuf,
    /// The SAE's private key.
    pub key: PathBuf,
}

impl Files {
    /// Where the simulator with this directory keeps the files of `sae`.
    #[must_use]
    pub fn of(directory: &Path, sae: &str) -> Self {
        let file = |extension: &str| directory.join(format!("sae-{sae}.{extension}"));
        Self { ca: directory.join("ca.crt"), certificate: file("crt"), key: file("key") }
    }
}

/// Creates the files that are missing, and returns the server's TLS configuration.
pub(super) fn prepare(config: &Config) -> Result<rustls::ServerConfig, CertificateError> {
    let directory = &config.directory;
    std::fs::create_dir_all(directory).map_err(|error| CertificateError::Write(directory.clone(), error))?;
    let (ca, ca_key) = (directory.join("ca.crt"), directory.join("ca.key"));
    let is_new = !ca_key.exists();
    if is_new {
        write(&ca_key, &KeyPair::generate()?.serialize_pem(), 0o600)?;
    }
    let key = KeyPair::from_pem(&pem::text(&ca_key)?);
    let key = key.map_err(|_| PemError::Content { path: ca_key, expected: "private key" })?;
    let mut params = parameters("Entangle simulated QKD CA", Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    if is_new || !ca.exists() {
        write(&ca, &params.self_signed(&key)?.pem(), 0o644)?;
    }
    let issuer = Issuer::new(params, key);
    let issue = |name: &str, names, usage| {
        let (mut params, key) = (parameters(name, names)?, KeyPair::generate()?);
        params.extended_key_usages = vec![usage];
        params.signed_by(&key, &issuer).map(|certificate| (certificate, key))
    };
    for sae in &config.saes {
        let files = Files::of(directory, sae);
        if is_new || !files.certificate.exists() || !files.key.exists() {
            let (certificate, key) =
                issue(sae, vec![format!("{sae}{SAE_DOMAIN}")], ExtendedKeyUsagePurpose::ClientAuth)?;
            write(&files.key, &key.serialize_pem(), 0o600)?;
            write(&files.certificate, &certificate.pem(), 0o644)?;
        }
    }
    let own = ["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned(), config.listen.ip().to_string()];
    let names = own.into_iter().chain(config.hosts.iter().cloned()).collect();
    let (certificate, key) = issue("Entangle simulated KME", names, ExtendedKeyUsagePurpose::ServerAuth)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(pem::roots(&ca)?), pem::provider()).build();
    Ok(rustls::ServerConfig::builder_with_provider(pem::provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier.map_err(|error| rustls::Error::General(error.to_string()))?)
        .with_single_cert(vec![certificate.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into())?)
}

/// The SAE that a verified certificate chain belongs to.
pub(super) fn sae_of(chain: &[CertificateDer<'_>]) -> Option<String> {
    let certificate = webpki::EndEntityCert::try_from(chain.first()?).ok()?;
    certificate.valid_dns_names().find_map(|name| name.strip_suffix(SAE_DOMAIN)).map(str::to_owned)
}

fn parameters(common_name: &str, names: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn write(path: &Path, text: &str, mode: u32) -> Result<(), CertificateError> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| CertificateError::Write(path.into(), error))
}
