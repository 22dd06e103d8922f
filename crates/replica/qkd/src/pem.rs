//! Certificates and private keys in PEM files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

/// A PEM file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The file does not hold what is expected.
    #[error("{} holds no {expected} in PEM format", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What it should hold.
        expected: &'static str,
    },
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// The text of a file, without a byte order mark.
pub(crate) fn text(path: &Path) -> Result<Zeroizing<String>, PemError> {
    files::read_text(path).map_err(|source| PemError::Read { path: path.into(), source })
}

pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    match files::pem::read_certificates(path) {
        Ok(found) => Ok(found.into_iter().map(CertificateDer::from).collect()),
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            Err(PemError::Content { path: path.into(), expected: "certificate" })
        }
        Err(source) => Err(PemError::Read { path: path.into(), source }),
    }
}

pub(crate) fn roots(path: &Path) -> Result<RootCertStore, PemError> {
    let mut roots = RootCertStore::empty();
    match roots.add_parsable_certificates(certificates(path)?) {
        (0, _) => Err(PemError::Content { path: path.into(), expected: "valid CA certificate" }),
        _ => Ok(roots),
    }
}

pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(text(path)?.as_bytes())
        .map_err(|_| PemError::Content { path: path.into(), expected: "unencrypted private key" })
}
