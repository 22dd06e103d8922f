//! Which certificates the client trusts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;

use crate::Error;

/// A configuration for HTTP/1.1 over TLS that trusts the certificates of `ca`, or the system's when none is named.
///
/// # Errors
///
/// When there are no certificates, or some that cannot be read.
pub fn client_config(ca: Option<&Path>) -> Result<Arc<ClientConfig>, Error> {
    let roots = match ca {
        Some(path) => roots_of_file(path)?,
        None => system_roots()?,
    };
    config_with(roots)
}

/// The same for the text of a PEM file.
pub(crate) fn config_of_pem(pem: &str) -> Result<Arc<ClientConfig>, Error> {
    let error = |reason: String| Error::Certificates { path: PathBuf::from("the CA"), reason };
    let certificates = files::pem::certificates(pem).map_err(|source| error(source.to_string()))?;
    config_with(roots_of(certificates).map_err(error)?)
}

fn config_with(roots: RootCertStore) -> Result<Arc<ClientConfig>, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Certificates { path: PathBuf::new(), reason: error.to_string() })?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

fn roots_of_file(path: &Path) -> Result<RootCertStore, Error> {
    let error = |reason: String| Error::Certificates { path: path.to_owned(), reason };
    roots_of(files::pem::read_certificates(path).map_err(|source| error(source.to_string()))?).map_err(error)
}

fn roots_of(certificates: Vec<Vec<u8>>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(CertificateDer::from(certificate)).map_err(|source| source.to_string())?;
    }
    Ok(roots)
}

fn system_roots() -> Result<RootCertStore, Error> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(found.certs);
    if added == 0 {
        return Err(Error::Certificates {
            path: PathBuf::from("the system's certificate store"),
            reason: "it holds no certificate".to_owned(),
        });
    }
    Ok(roots)
}
