//! JSON over HTTPS, for AWS KMS and transit.

use std::net::IpAddr;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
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

pub(crate) fn client(url: Option<&Url>, ca: Option<&Path>) -> Result<Client, Error> {
    // A redirect would take the token and the key to another host.
    let mut builder = Client::builder().redirect(redirect::Policy::none()).user_agent("entangle");
    // Calls are rare, and one on a connection that a firewall has dropped meanwhile would fail.
    builder = builder.pool_max_idle_per_host(0);
    if url.is_some_and(is_loopback) {
        builder = builder.no_proxy();
    }
    if let Some(path) = ca {
        let text =
            files::read_text(path).map_err(|error| Invalid.because(format!("kms.ca: {}: {error}", path.display())))?;
        let roots = Certificate::from_pem_bundle(text.as_bytes()).ok().filter(|roots| !roots.is_empty());
        builder = builder.tls_certs_only(roots.ok_or_else(|| Invalid.because("kms.ca holds no PEM certificate"))?);
    } else if url.is_some_and(|url| url.scheme() == "http") {
        builder = builder.tls_certs_only(Vec::<Certificate>::new());
    }
    builder.build().map_err(|_| Invalid.because("no usable CA certificates were found; name a PEM file in kms.ca"))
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
