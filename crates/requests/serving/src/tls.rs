//! HTTPS: a certificate from PEM files, read again when they change, or from the private CA, renewed in time.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::{self, ServerConfig};

use crate::bind::BindError;
use crate::limits::TLS_RELOAD_INTERVAL;
use crate::private_ca::{CaError, PrivateCa, is_due};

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

/// The TLS configuration of a port. A reload or a renewal does not affect open connections.
#[derive(Clone)]
pub struct Tls {
    source: Arc<Source>,
    current: Arc<ArcSwap<Loaded>>,
    stamps: [Stamp; 2],
    has_failed: bool,
}

enum Source {
    Files(TlsConfig),
    Issued { ca: Arc<PrivateCa>, names: Vec<String> },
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
        let loaded = read(files).map_err(|(path, reason)| BindError::Tls { path, reason })?;
        Ok(Self { stamps, ..Self::new(Source::Files(files.clone()), loaded) })
    }

    /// Issues a certificate for these host names and IP addresses. Its key stays in memory.
    pub fn issue(ca: Arc<PrivateCa>, names: Vec<String>) -> Result<Self, BindError> {
        let loaded = issued(&ca, &names, now_s())?;
        Ok(Self::new(Source::Issued { ca, names }, loaded))
    }

    /// When the current certificate expires, in Unix seconds.
    pub fn expires_s(&self) -> Option<u64> {
        self.current.load().expires_s
    }

    /// The files of the certificate, unless the private CA issues it.
    #[must_use]
    pub fn files(&self) -> Option<&TlsConfig> {
        match &*self.source {
            Source::Files(files) => Some(files),
            Source::Issued { .. } => None,
        }
    }

    /// The private CA, if it issues the certificate.
    #[must_use]
    pub fn ca(&self) -> Option<&PrivateCa> {
        match &*self.source {
            Source::Files(_) => None,
            Source::Issued { ca, .. } => Some(ca),
        }
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.current.load().config))
    }

    /// Watches the files, or renews the issued certificate, for as long as it is polled. Certificates follow the wall clock,
    /// which can jump, so a long timer would not do.
    pub(crate) async fn reload(mut self) {
        loop {
            tokio::time::sleep(TLS_RELOAD_INTERVAL).await;
            self.check(now_s());
        }
    }

    fn new(source: Source, loaded: Loaded) -> Self {
        let current = Arc::new(ArcSwap::from_pointee(loaded));
        Self { source: Arc::new(source), current, stamps: [(None, 0); 2], has_failed: false }
    }

    fn check(&mut self, now_s: u64) {
        let source = Arc::clone(&self.source);
        match &*source {
            Source::Files(files) => self.check_files(files),
            Source::Issued { ca, names } => self.renew(ca, names, now_s),
        }
    }

    /// New files that cannot be used leave the old ones in place. They are tried again each time, because correcting their
    /// permissions changes no stamp.
    fn check_files(&mut self, files: &TlsConfig) {
        let found = stamps(files);
        let is_changed = found != self.stamps;
        if !is_changed && !self.has_failed {
            return;
        }
        self.stamps = found;
        let loaded = read(files);
        self.has_failed = loaded.is_err();
        match loaded {
            Ok(config) => {
                self.current.store(Arc::new(config));
                tracing::info!(cert = %files.cert.display(), "reloaded the certificate");
            }
            Err(_) if !is_changed => {}
            Err((path, reason)) => {
                tracing::error!(path = %path.display(), %reason, "the new certificate or key cannot be used; the old one stays");
            }
        }
    }

    fn renew(&mut self, ca: &PrivateCa, names: &[String], now_s: u64) {
        if self.expires_s().is_some_and(|expires_s| !is_due(expires_s, now_s)) {
            return;
        }
        let loaded = issued(ca, names, now_s);
        let had_failed = std::mem::replace(&mut self.has_failed, loaded.is_err());
        match loaded {
            Ok(config) => {
                self.current.store(Arc::new(config));
                tracing::info!(ca = %ca.fingerprint(), "renewed the certificate");
            }
            Err(_) if had_failed => {}
            Err(error) => tracing::error!(%error, "the certificate cannot be renewed; the old one stays"),
        }
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn stamps(files: &TlsConfig) -> [Stamp; 2] {
    [&files.cert, &files.key].map(|path| match std::fs::metadata(path) {
        Ok(found) => (found.modified().ok(), found.len()),
        Err(_) => (None, 0),
    })
}

fn read(files: &TlsConfig) -> Result<Loaded, (PathBuf, String)> {
    let wrong = |path: &Path, reason: &dyn std::fmt::Display| (path.to_owned(), reason.to_string());
    let chain = ::files::pem::read_certificates(&files.cert).map_err(|error| wrong(&files.cert, &error))?;
    let chain = chain.into_iter().map(CertificateDer::from).collect();
    let key = ::files::read_text(&files.key).map_err(|error| wrong(&files.key, &error))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| wrong(&files.key, &error))?;
    server_config(chain, key).map_err(|error| wrong(&files.key, &error))
}

fn issued(ca: &PrivateCa, names: &[String], now_s: u64) -> Result<Loaded, CaError> {
    let (chain, key) = ca.issue(names, now_s)?;
    server_config(chain, key).map_err(|_| CaError::Key)
}

fn server_config(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Result<Loaded, rustls::Error> {
    let validity = chain.first().and_then(|own| mesh::links::identity::validity(own));
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    // Amazon S3 speaks only HTTP/1.1, so clients are tested with little else. Some sign headers that HTTP/2 does not have.
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    Ok(Loaded { config: Arc::new(config), expires_s: validity.map(|(_, expires_s)| expires_s) })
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
        tls.check(0);
        assert!(Arc::ptr_eq(&first, &tls.current.load_full()), "nothing changed");
        std::fs::write(&files.cert, "no certificate at all").unwrap();
        tls.check(0);
        assert!(Arc::ptr_eq(&first, &tls.current.load_full()), "the old one stays");
        write_pair(folder.path(), "two.longer.example");
        tls.check(0);
        assert!(!Arc::ptr_eq(&first, &tls.current.load_full()), "the new one is taken");
    }

    #[test]
    fn a_failed_reload_is_repeated_although_the_stamps_are_the_same() {
        let folder = tempfile::tempdir().unwrap();
        let files = write_pair(folder.path(), "one.example");
        let mut tls = Tls::load(&files).unwrap();
        let first = tls.current.load_full();
        std::fs::write(&files.key, "").unwrap();
        tls.check(0);
        tls.stamps = stamps(&write_pair(folder.path(), "two.example"));
        tls.check(0);
        assert!(!Arc::ptr_eq(&first, &tls.current.load_full()));
    }

    #[test]
    fn an_issued_certificate_is_renewed_daily_and_follows_a_clock_that_jumps() {
        const DAY_S: u64 = 24 * 60 * 60;
        let mut tls = Tls::issue(Arc::new(PrivateCa::throwaway().unwrap()), vec!["localhost".to_owned()]).unwrap();
        let serving = tls.clone();
        let began_s = tls.expires_s().unwrap() - 30 * DAY_S;
        for (now_s, issued_s) in [
            (began_s + DAY_S - 1, began_s),
            (began_s + DAY_S, began_s + DAY_S),
            (began_s + 400 * DAY_S, began_s + 400 * DAY_S),
            (began_s, began_s),
            (0, 0),
        ] {
            tls.check(now_s);
            assert_eq!(serving.expires_s(), Some(issued_s + 30 * DAY_S));
        }
        tls.check(u64::MAX);
        assert!(!tls.has_failed);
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
