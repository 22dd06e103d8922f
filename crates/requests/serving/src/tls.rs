//! HTTPS: certificate and key from PEM files, read again when they change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;

use crate::bind::BindError;
use crate::limits::TLS_RELOAD_INTERVAL;

/// The PEM files of an HTTPS port. They are read again when they change.
#[derive(Clone, Debug)]
pub struct TlsConfig {
    /// The certificate and its chain.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// A file's modification time and length.
type Stamp = (Option<SystemTime>, u64);

/// The TLS configuration of a port. A reload does not affect open connections.
#[derive(Clone)]
pub struct Tls {
    files: Arc<TlsConfig>,
    current: Arc<ArcSwap<Loaded>>,
    stamps: [Stamp; 2],
    has_failed: bool,
}

struct Loaded {
    config: Arc<ServerConfig>,
    /// When the server's own certificate expires, in Unix seconds.
    expires_s: Option<u64>,
}

impl Tls {
    /// Reads the certificate chain and the private key.
    pub fn load(files: &TlsConfig) -> Result<Self, BindError> {
        let stamps = stamps(files);
        let config = server_config(files).map_err(|(path, reason)| BindError::Tls { path, reason })?;
        Ok(Self {
            files: Arc::new(files.clone()),
            current: Arc::new(ArcSwap::from_pointee(config)),
            stamps,
            has_failed: false,
        })
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.current.load().config))
    }

    /// When the current certificate expires, in Unix seconds.
    pub fn expires_s(&self) -> Option<u64> {
        self.current.load().expires_s
    }

    /// Watches the files for as long as it is polled. New files that cannot be used leave the old ones in
    /// place; they are tried again each time, because correcting their permissions changes no stamp.
    pub(crate) async fn reload(mut self) {
        loop {
            tokio::time::sleep(TLS_RELOAD_INTERVAL).await;
            self.check();
        }
    }

    fn check(&mut self) {
        let found = stamps(&self.files);
        let is_changed = found != self.stamps;
        if !is_changed && !self.has_failed {
            return;
        }
        self.stamps = found;
        let loaded = server_config(&self.files);
        self.has_failed = loaded.is_err();
        match loaded {
            Ok(config) => {
                self.current.store(Arc::new(config));
                tracing::info!(cert = %self.files.cert.display(), "reloaded the certificate");
            }
            Err(_) if !is_changed => {}
            Err((path, reason)) => {
                tracing::error!(path = %path.display(), %reason, "the new certificate or key cannot be used; the old one stays");
            }
        }
    }
}

fn stamps(files: &TlsConfig) -> [Stamp; 2] {
    [&files.cert, &files.key].map(|path| match std::fs::metadata(path) {
        Ok(found) => (found.modified().ok(), found.len()),
        Err(_) => (None, 0),
    })
}

fn server_config(files: &TlsConfig) -> Result<Loaded, (PathBuf, String)> {
    let wrong = |path: &Path, reason: &dyn std::fmt::Display| (path.to_owned(), reason.to_string());
    let chain = ::files::pem::read_certificates(&files.cert).map_err(|error| wrong(&files.cert, &error))?;
    let chain: Vec<_> = chain.into_iter().map(CertificateDer::from).collect();
    let key = ::files::read_text(&files.key).map_err(|error| wrong(&files.key, &error))?;
    let own = chain.first().ok_or_else(|| wrong(&files.cert, &"it holds no certificate"))?;
    let expires_s = mesh::links::identity::validity(own).map(|(_, expires_s)| expires_s);
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| wrong(&files.key, &error))?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| wrong(&files.cert, &error))?
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .map_err(|error| wrong(&files.key, &error))?;
    // Amazon S3 speaks only HTTP/1.1, so clients are tested with little else. Some sign headers that HTTP/2 does not have.
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    Ok(Loaded { config: Arc::new(config), expires_s })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn write_pair(folder: &Path, name: &str) -> TlsConfig {
        let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
        let files = TlsConfig { cert: folder.join("cert.pem"), key: folder.join("key.pem") };
        std::fs::write(&files.cert, made.cert.pem()).unwrap();
        std::fs::write(&files.key, made.signing_key.serialize_pem()).unwrap();
        files
    }

    #[test]
    fn changed_files_are_read_again_and_bad_ones_are_not_taken() {
        let folder = tempfile::tempdir().unwrap();
        let files = write_pair(folder.path(), "one.example");
        let mut tls = Tls::load(&files).unwrap();
        let first = tls.current.load_full();
        tls.check();
        assert!(Arc::ptr_eq(&first, &tls.current.load_full()), "nothing changed");
        std::fs::write(&files.cert, "no certificate at all").unwrap();
        tls.check();
        assert!(Arc::ptr_eq(&first, &tls.current.load_full()), "the old one stays");
        write_pair(folder.path(), "two.longer.example");
        tls.check();
        assert!(!Arc::ptr_eq(&first, &tls.current.load_full()), "the new one is taken");
    }

    #[test]
    fn a_failed_reload_is_repeated_although_the_stamps_are_the_same() {
        let folder = tempfile::tempdir().unwrap();
        let files = write_pair(folder.path(), "one.example");
        let mut tls = Tls::load(&files).unwrap();
        let first = tls.current.load_full();
        std::fs::write(&files.key, "").unwrap();
        tls.check();
        tls.stamps = stamps(&write_pair(folder.path(), "two.example"));
        tls.check();
        assert!(!Arc::ptr_eq(&first, &tls.current.load_full()));
    }

    #[test]
    fn unusable_files_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let files = write_pair(folder.path(), "one.example");
        std::fs::write(&files.key, "").unwrap();
        assert!(matches!(Tls::load(&files), Err(BindError::Tls { path, .. }) if path == files.key));
        std::fs::remove_file(&files.cert).unwrap();
        assert!(matches!(Tls::load(&files), Err(BindError::Tls { path, .. }) if path == files.cert));
    }
}
