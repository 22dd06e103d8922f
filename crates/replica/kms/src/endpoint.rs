//! JSON over HTTPS, for AWS KMS and transit.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use reqwest::{Certificate, Client, RequestBuilder, Url, redirect};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::call::ErrorKind::{Invalid, Unavailable};
use crate::call::{Error, Outcome};

const RESPONSE_LEN_MAX: usize = 64 * 1024;

/// Requests carry plain keys, so only loopback may go without TLS.
pub(crate) fn parse_url(text: &str) -> Result<Url, Error> {
    let is_safe = |url: &Url| url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url));
    let url = Url::parse(text).ok().filter(|url| is_safe(url) && !text.contains(['@', '?', '#']));
    url.ok_or_else(|| {
        Invalid
            .because("kms.url must be an https:// URL without credentials or a query; http:// works only on loopback")
    })
}

/// An HTTP client that follows the file in `kms.ca`.
pub(crate) struct Https {
    url: Option<Url>,
    ca: Option<PathBuf>,
    /// With the certificates that it trusts.
    client: Mutex<Option<(Vec<Vec<u8>>, Client)>>,
}

impl Https {
    /// Reads nothing. A file that is missing at the start may be mounted later, so it is an outage and no wrong setting.
    pub(crate) fn new(url: Option<&Url>, ca: Option<&Path>) -> Self {
        Self { url: url.cloned(), ca: ca.map(Path::to_owned), client: Mutex::default() }
    }

    /// Reads the file for each call, because the service may get a certificate from a new CA while the node runs.
    pub(crate) fn client(&self) -> Result<Client, Error> {
        let read = |path: &Path| {
            files::pem::read_certificates(path)
                .map_err(|error| Unavailable.because(format!("kms.ca: {}: {error}", path.display())))
        };
        let roots = self.ca.as_deref().map(read).transpose()?.unwrap_or_default();
        let mut known = self.client.lock();
        if let Some((_, client)) = known.as_ref().filter(|(trusted, _)| *trusted == roots) {
            return Ok(client.clone());
        }
        let unusable = |_| Unavailable.because("no usable CA certificates were found; name a PEM file in kms.ca");
        let client = self.build(&roots).map_err(unusable)?;
        *known = Some((roots, client.clone()));
        Ok(client)
    }

    fn build(&self, roots: &[Vec<u8>]) -> reqwest::Result<Client> {
        // A redirect would take the token and the key to another host.
        let mut builder = Client::builder().redirect(redirect::Policy::none()).user_agent("entangle");
        // Calls are rare, and one on a connection that a firewall has dropped meanwhile would fail.
        builder = builder.pool_max_idle_per_host(0);
        if self.url.as_ref().is_some_and(is_loopback) {
            builder = builder.no_proxy();
        }
        if !roots.is_empty() || self.url.as_ref().is_some_and(|url| url.scheme() == "http") {
            let roots: reqwest::Result<Vec<_>> = roots.iter().map(|der| Certificate::from_der(der)).collect();
            builder = builder.tls_certs_only(roots?);
        }
        builder.build()
    }
}

/// The status and the body of the response. A body that is not JSON becomes `null`.
pub(crate) async fn send(request: RequestBuilder) -> Result<(u16, Value), Error> {
    let mut response = request.send().await.map_err(|error| unreachable(&error))?;
    let mut body = Zeroizing::new(Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(|error| unreachable(&error))? {
        if body.len() + chunk.len() > RESPONSE_LEN_MAX {
            return Err(malformed());
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status().as_u16(), serde_json::from_slice(&body).unwrap_or_default()))
}

/// The error leaves out the path, in case the secret itself was given.
pub(crate) fn read_credentials(path: &Path) -> Result<Zeroizing<String>, Error> {
    files::read_text(path)
        .map_err(|error| Unavailable.because(format!("the file in kms.credentials cannot be read: {error}")))
}

pub(crate) fn to_base64(bytes: &[u8]) -> Value {
    STANDARD.encode(bytes).into()
}

pub(crate) fn from_base64(field: &Value) -> Outcome {
    field.as_str().and_then(|text| STANDARD.decode(text).ok()).map(Zeroizing::new).ok_or_else(malformed)
}

pub(crate) fn malformed() -> Error {
    Unavailable.because("the response is not that of a key service; check kms.service and kms.url")
}

fn unreachable(mut error: &dyn std::error::Error) -> Error {
    while let Some(cause) = error.source() {
        error = cause;
    }
    Unavailable.because(format!("the key service cannot be reached: {error}"))
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
