//! The endpoints and signing keys of OIDC issuers: discovery, and a cache that follows the rotation of keys.
//!
//! Only issuers that a role or the node's settings name are contacted. Each has its own lock, so an unreachable one delays nobody else.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use parking_lot::Mutex;
use reqwest::{Certificate, Client, RequestBuilder, Url, redirect};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use types::identity::WebIdentity;
use types::limits::ROLES_MAX;

use crate::auth::quoted;
use crate::limits::{
    ISSUER_DOCUMENT_LEN_MAX, ISSUER_FETCH_INTERVAL_MIN, ISSUER_KEYS_FRESH, ISSUER_KEYS_MAX, ISSUER_KEYS_USABLE,
    ISSUER_TIMEOUT,
};

/// Why an issuer cannot be used, or its keys could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The URL is not acceptable.
    #[error("the issuer and its endpoints need an https URL, or an http URL of a loopback address")]
    Url,
    /// The CA certificates cannot be used.
    #[error("the issuer's CA file contains no valid PEM certificate")]
    Certificates,
    /// The HTTP request failed.
    #[error("the request to the issuer failed")]
    Request(#[from] reqwest::Error),
    /// The issuer did not respond in time.
    #[error("the issuer did not respond in time")]
    TimedOut,
    /// The issuer responded with this status.
    #[error("the issuer responded with status {0}")]
    Status(u16),
    /// The issuer responded with this OAuth error code.
    #[error("the issuer responded with the error {0}")]
    Refused(String),
    /// A document exceeds its limit.
    #[error("the issuer's response is longer than {ISSUER_DOCUMENT_LEN_MAX} bytes")]
    TooLong,
    /// A document is not the expected JSON.
    #[error("the issuer's response is malformed")]
    Malformed(#[from] serde_json::Error),
    /// The discovery document names another issuer.
    #[error("the discovery document names another issuer, {0}, instead of {1}; configure exactly the first URL")]
    OtherIssuer(String, String),
}

/// The URL of an issuer, and the certificates that it is verified with.
type Name = (String, Option<String>);

#[derive(Default)]
pub(super) struct Issuers(Mutex<HashMap<Name, Arc<Issuer>>>);

#[derive(Default)]
struct Issuer {
    keys: Mutex<Option<Keys>>,
    /// Locked during a fetch.
    last_fetch: tokio::sync::Mutex<Option<Fetch>>,
}

struct Keys {
    fetched: Instant,
    by_id: Vec<(Option<String>, DecodingKey)>,
    provider: Arc<Provider>,
}

/// The discovery document of an issuer, and a client that trusts its certificate.
pub(super) struct Provider {
    pub(super) client: Client,
    pub(super) discovery: Discovery,
    is_plain: bool,
}

/// An issuer of tokens for workloads, such as Kubernetes, has only the first two fields.
#[derive(Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: Option<String>,
    pub(super) token_endpoint: Option<String>,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Provider {
    /// Parses an endpoint of the discovery document. It needs HTTPS if the issuer has it.
    pub(super) fn endpoint(&self, text: Option<&str>) -> Result<Url, FetchError> {
        safe_url(text.unwrap_or_default(), self.is_plain)
    }
}

struct Fetch {
    ended: Instant,
    error: Option<Arc<FetchError>>,
}

impl Issuers {
    /// The issuer's keys that have this ID; all its keys for a token without an ID.
    pub(super) async fn keys(
        &self,
        trust: &WebIdentity,
        id: Option<&str>,
    ) -> Result<Vec<DecodingKey>, Arc<FetchError>> {
        let issuer = self.issuer(trust);
        let (cached, is_fresh) = issuer.cached(id);
        let mut last = match issuer.last_fetch.try_lock() {
            _ if is_fresh && !cached.is_empty() => return Ok(cached),
            Ok(last) => last,
            Err(_) if !cached.is_empty() => return Ok(cached),
            Err(_) => issuer.last_fetch.lock().await,
        };
        // Anybody can send a token with an unknown key ID, which must not turn into a flood of requests to the issuer.
        if last.as_ref().is_none_or(|last| last.ended.elapsed() >= ISSUER_FETCH_INTERVAL_MIN) {
            *last = Some(Fetch { ended: Instant::now(), error: Some(Arc::new(FetchError::TimedOut)) });
            let error = match tokio::time::timeout(ISSUER_TIMEOUT, fetch(trust))
                .await
                .unwrap_or(Err(FetchError::TimedOut))
            {
                Ok(keys) => {
                    *issuer.keys.lock() = Some(keys);
                    None
                }
                Err(error) => {
                    tracing::warn!(issuer = trust.issuer, ?error, "the keys of an OIDC issuer could not be fetched");
                    Some(Arc::new(error))
                }
            };
            *last = Some(Fetch { ended: Instant::now(), error });
        }
        let (keys, _) = issuer.cached(id);
        last.as_ref().and_then(|last| last.error.clone()).filter(|_| keys.is_empty()).map_or(Ok(keys), Err)
    }

    /// What the issuer's discovery document said when its keys were last fetched.
    pub(super) async fn provider(&self, trust: &WebIdentity) -> Result<Arc<Provider>, Arc<FetchError>> {
        self.keys(trust, None).await?;
        let provider = self.issuer(trust).keys.lock().as_ref().map(|keys| keys.provider.clone());
        provider.ok_or_else(|| Arc::new(FetchError::TimedOut))
    }

    fn issuer(&self, trust: &WebIdentity) -> Arc<Issuer> {
        let mut all = self.0.lock();
        // There are more issuers than roles only if some are no longer in use.
        if all.len() > ROLES_MAX {
            all.clear();
        }
        all.entry((trust.issuer.clone(), trust.ca.clone())).or_default().clone()
    }
}

impl Issuer {
    /// The usable keys of this ID, and whether they are recent enough to skip a fetch.
    fn cached(&self, id: Option<&str>) -> (Vec<DecodingKey>, bool) {
        let keys = self.keys.lock();
        let Some(keys) = keys.as_ref().filter(|keys| keys.fetched.elapsed() < ISSUER_KEYS_USABLE) else {
            return (Vec::new(), false);
        };
        let matching = keys.by_id.iter().filter(|(known, _)| id.is_none() || known.as_deref() == id);
        (matching.map(|(_, key)| key.clone()).collect(), keys.fetched.elapsed() < ISSUER_KEYS_FRESH)
    }
}

/// Checks what a role says of its issuer, without contacting it.
pub fn check_issuer(trust: &WebIdentity) -> Result<(), FetchError> {
    safe_url(&trust.issuer, true)?;
    trust.ca.as_deref().map(certificates).transpose().map(drop)
}

async fn fetch(trust: &WebIdentity) -> Result<Keys, FetchError> {
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<serde_json::Value>,
    }
    let url = safe_url(&format!("{}/.well-known/openid-configuration", trust.issuer.trim_end_matches('/')), true)?;
    let is_plain = url.scheme() == "http";
    let mut builder = Client::builder().redirect(redirect::Policy::none()).user_agent("entangle");
    if is_loopback(&url) {
        builder = builder.no_proxy();
    }
    if is_plain || trust.ca.is_some() {
        builder = builder.tls_certs_only(trust.ca.as_deref().map(certificates).transpose()?.unwrap_or_default());
    }
    let client = builder.build()?;
    let discovery: Discovery = send(client.get(url)).await?;
    if discovery.issuer != trust.issuer {
        return Err(FetchError::OtherIssuer(quoted([&discovery.issuer]), quoted([&trust.issuer])));
    }
    let set: KeySet = send(client.get(safe_url(&discovery.jwks_uri, is_plain)?)).await?;
    // One key of an unknown type must not make the others unusable.
    let usable = set.keys.into_iter().filter_map(|key| {
        let key: Jwk = serde_json::from_value(key).ok()?;
        let signs = key.common.public_key_use.as_ref().is_none_or(|usage| *usage == PublicKeyUse::Signature);
        DecodingKey::from_jwk(&key).ok().filter(|_| signs).map(|decoding| (key.common.key_id, decoding))
    });
    let provider = Arc::new(Provider { client, discovery, is_plain });
    Ok(Keys { fetched: Instant::now(), by_id: usable.take(ISSUER_KEYS_MAX).collect(), provider })
}

/// Sends a request to an issuer, and parses its JSON response.
pub(super) async fn send<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, FetchError> {
    Ok(serde_json::from_slice(&read(request).await?)?)
}

async fn read(request: RequestBuilder) -> Result<Vec<u8>, FetchError> {
    #[derive(Deserialize)]
    struct Refusal {
        error: String,
    }
    let mut response = request.timeout(ISSUER_TIMEOUT).send().await?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > ISSUER_DOCUMENT_LEN_MAX {
            return Err(FetchError::TooLong);
        }
        body.extend_from_slice(&chunk);
    }
    if response.status().is_success() {
        return Ok(body);
    }
    // Only a bare code is passed on: a longer text could quote a secret.
    let is_code =
        |code: &String| code.len() <= 40 && code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let code = serde_json::from_slice::<Refusal>(&body).ok().map(|refusal| refusal.error).filter(is_code);
    Err(code.map_or(FetchError::Status(response.status().as_u16()), FetchError::Refused))
}

fn safe_url(text: &str, allows_plain: bool) -> Result<Url, FetchError> {
    let is_safe = |url: &Url| url.scheme() == "https" || (allows_plain && url.scheme() == "http" && is_loopback(url));
    Url::parse(text).ok().filter(is_safe).ok_or(FetchError::Url)
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn certificates(pem: &str) -> Result<Vec<Certificate>, FetchError> {
    let found = files::pem::certificates(pem).map_err(|_| FetchError::Certificates)?;
    found.iter().map(|der| Certificate::from_der(der).map_err(|_| FetchError::Certificates)).collect()
}
