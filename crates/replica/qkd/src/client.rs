//! A client of ETSI GS QKD 014 V1.1.1, over HTTPS with mutual authentication.
//!
//! The *master* SAE asks its KME for a new key and tells the *slave* SAE the key's ID. The slave then fetches the same key
//! from its own KME. Keys are needed rarely, so each request uses a connection of its own.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Method, Request, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls_pki_types::ServerName;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use types::limits::QKD_MESSAGE_LEN_MAX;

use crate::messages::{self, Key, Status};
use crate::pem::PemError;
use crate::tls;

pub use crate::tls::Trust;

/// What is escaped in a path segment: all but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The first pause before a missing key is requested again. It doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(400);

/// Where a KME is, and how to authenticate to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// `https://host[:port]`, optionally with a path that precedes `/api/v1/keys`.
    pub url: String,
    /// How the KME's certificate is checked.
    pub trust: Trust,
    /// PEM file with this SAE's certificate chain.
    pub certificate: PathBuf,
    /// PEM file with this SAE's private key.
    pub key: PathBuf,
    /// The longest that one request may take, including the connection.
    pub timeout: Duration,
    /// How long [`Client::key_by_id`] keeps asking for a key that has not reached this KME yet.
    pub late_key_wait: Duration,
}

/// The [`Options`] cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OptionsError {
    /// The URL is not an HTTPS URL.
    #[error("the key server's URL must have the form https://host:port, without a user name or a query")]
    Url,
    /// A file cannot be used.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// The certificate and the key do not form a usable pair.
    #[error("the client certificate and its key cannot be used: {0}")]
    Identity(#[from] rustls::Error),
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// There is no connection to the KME.
    #[error("cannot reach the key server: {0}")]
    Unreachable(String),
    /// One side did not accept the other's certificate.
    #[error("TLS with the key server failed: {0}")]
    Tls(String),
    /// The KME did not respond in time.
    #[error("the key server did not respond within {0:?}")]
    Timeout(Duration),
    /// The KME does not let this SAE have the key.
    #[error("the key server denies access: {0}")]
    Unauthorized(String),
    /// The KME does not have the key with the requested ID.
    #[error("the key server does not have the key: {0}")]
    KeyNotFound(String),
    /// The KME has no keys at present; a later request may succeed.
    #[error("the key server has no key available (HTTP {0}): {1}")]
    Unavailable(u16, String),
    /// Any other error status.
    #[error("the key server rejects the request (HTTP {0}): {1}")]
    Rejected(u16, String),
    /// The response is not what the standard describes.
    #[error("the key server's response is invalid: {0}")]
    Malformed(&'static str),
}

/// A client of one KME.
#[derive(Clone)]
pub struct Client {
    connector: TlsConnector,
    name: ServerName<'static>,
    port: u16,
    authority: String,
    prefix: String,
    timeout: Duration,
    late_key_wait: Duration,
}

impl Client {
    /// Reads the certificate files. No connection is made yet.
    ///
    /// # Errors
    /// When the URL or a file is invalid.
    pub fn new(options: &Options) -> Result<Self, OptionsError> {
        let url: Uri = options.url.parse().map_err(|_| OptionsError::Url)?;
        let is_plain = url.scheme_str() == Some("https") && url.query().is_none();
        let authority = url.authority().filter(|authority| is_plain && !authority.as_str().contains('@'));
        let authority = authority.ok_or(OptionsError::Url)?;
        let port = match authority.port_u16() {
            None if authority.as_str() == authority.host() => 443,
            port => port.ok_or(OptionsError::Url)?,
        };
        let name = ServerName::try_from(authority.host().trim_matches(['[', ']']).to_owned());
        let config = tls::client_config::<OptionsError>(&options.trust, &options.certificate, &options.key)?;
        Ok(Self {
            connector: Arc::new(config).into(),
            name: name.map_err(|_| OptionsError::Url)?,
            port,
            authority: authority.to_string(),
            prefix: url.path().trim_end_matches('/').trim_end_matches("/api/v1/keys").to_owned(),
            timeout: options.timeout,
            late_key_wait: options.late_key_wait,
        })
    }

    /// The state of the keys shared with `slave`.
    ///
    /// # Errors
    /// When the request fails.
    pub async fn status(&self, slave: &str) -> Result<Status, Error> {
        let body = self.call(slave, "status", None).await?;
        serde_json::from_slice(&body).map_err(|_| Error::Malformed("it is not a status"))
    }

    /// A new key of at least `bits` bits, shared with `slave`.
    ///
    /// # Errors
    /// When the request fails, or the KME returns a shorter key.
    pub async fn new_key(&self, slave: &str, bits: usize) -> Result<Key, Error> {
        let body = self.call(slave, "enc_keys", Some(json!({ "number": 1, "size": bits }))).await?;
        let key = messages::decode_keys(&body).map_err(Error::Malformed)?.into_iter().next();
        // Some KMEs ignore the requested size.
        key.filter(|key| key.bytes.len() * 8 >= bits).ok_or(Error::Malformed("it holds no key of the requested size"))
    }

    /// The key with this ID, which `master` was given for this SAE.
    ///
    /// The master's KME may hand out a key before this KME has it. Giving up at once would use up one key after another,
    /// so a missing key is requested again for [`Options::late_key_wait`].
    ///
    /// # Errors
    /// When the request fails, or the KME returns another key.
    pub async fn key_by_id(&self, master: &str, id: &str) -> Result<Key, Error> {
        let (began, mut pause) = (tokio::time::Instant::now(), RETRY_PAUSE_MIN);
        loop {
            match self.request_key(master, id).await {
                Err(Error::KeyNotFound(_) | Error::Unavailable(..)) if began.elapsed() < self.late_key_wait => {}
                result => return result,
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    async fn request_key(&self, master: &str, id: &str) -> Result<Key, Error> {
        let body = match self.call(master, "dec_keys", Some(json!({ "key_IDs": [{ "key_ID": id }] }))).await {
            // The standard has 400 for an unknown key; some KMEs return 404.
            Err(Error::Rejected(400 | 404, message)) => return Err(Error::KeyNotFound(message)),
            body => body?,
        };
        let keys = messages::decode_keys(&body).map_err(Error::Malformed)?;
        let key = keys.into_iter().find(|key| key.id.eq_ignore_ascii_case(id));
        key.ok_or(Error::Malformed("it holds no key with the requested ID"))
    }

    async fn call(&self, sae: &str, method: &str, body: Option<Value>) -> Result<Bytes, Error> {
        let request = Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(format!("{}/api/v1/keys/{}/{method}", self.prefix, utf8_percent_encode(sae, ESCAPED)))
            .header(HOST, &self.authority)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::from(body.map(|body| body.to_string()).unwrap_or_default()))
            .map_err(|error| Error::Unreachable(error.to_string()))?;
        let exchange = tokio::time::timeout(self.timeout, Box::pin(self.exchange(request)));
        let (status, body) = exchange.await.map_err(|_| Error::Timeout(self.timeout))??;
        match status {
            200 => Ok(body),
            401 | 403 => Err(Error::Unauthorized(messages::error_message(&body))),
            // The standard has only 503; 409, 412 and 504 come from KMEs that are empty or cannot reach their partner.
            409 | 412 | 429 | 503 | 504 => Err(Error::Unavailable(status, messages::error_message(&body))),
            _ => Err(Error::Rejected(status, messages::error_message(&body))),
        }
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<(u16, Bytes), Error> {
        let stream = TcpStream::connect((&*self.name.to_str(), self.port)).await.map_err(|error| broken(&error))?;
        let _ = stream.set_nodelay(true);
        let stream = self.connector.connect(self.name.clone(), stream).await.map_err(|error| broken(&error))?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| broken(&error))?;
        let response = async move {
            let (head, body) = sender.send_request(request).await.map_err(|error| broken(&error))?.into_parts();
            let body = Limited::new(body, QKD_MESSAGE_LEN_MAX).collect().await;
            Ok((
                head.status.as_u16(),
                body.map_err(|_| Error::Malformed("its body is too long or cut off"))?.to_bytes(),
            ))
        };
        // The connection ends once the response is read and its sender is dropped.
        match tokio::join!(response, connection) {
            (Err(Error::Unreachable(_)), Err(cause)) => Err(broken(&cause)),
            (response, _) => response,
        }
    }
}

/// Tells a TLS failure from other failures of a connection.
fn broken(error: &(dyn std::error::Error + 'static)) -> Error {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let tls =
        causes.find_map(|cause| cause.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>());
    tls.map_or_else(|| Error::Unreachable(error.to_string()), |tls| Error::Tls(tls.to_string()))
}
