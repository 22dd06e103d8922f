//! Webhooks: one POST for each event, with the headers and the signature of the Standard Webhooks specification.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use api::targets::TargetSettings;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Certificate, Client, Url, redirect};

use super::error::{SendError, SettingsError, ensure};
use super::{Message, TIMEOUT, certificates, parse_url};

/// Requests in flight to one webhook.
const REQUESTS_MAX: usize = 16;
/// Bytes of a response that are read, so that the connection can be used again.
const RESPONSE_LEN_MAX: usize = 64 * 1024;
/// Bytes that a signing key must have, by the specification.
const SIGNING_KEY_LEN_MIN: usize = 24;

pub(crate) struct Webhook {
    client: Client,
    url: Url,
    signing_key: Option<hmac::Key>,
}

impl Webhook {
    pub(super) fn new(settings: &TargetSettings) -> Result<Self, SettingsError> {
        ensure(settings.subject.is_none() && settings.credentials.is_none(), "a subject and credentials are for NATS")?;
        let url = parse_url(&settings.url.0)?;
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        headers.extend(authorization(settings)?.map(|value| (AUTHORIZATION, value)));
        // A redirect would let the receiver choose which address a member calls.
        let mut builder = Client::builder().redirect(redirect::Policy::none()).timeout(TIMEOUT);
        builder = builder.user_agent("entangle").default_headers(headers);
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()) {
            builder = builder.no_proxy();
        }
        // Plain HTTP must also work on a machine without the system's certificates.
        if url.scheme() == "http" || settings.ca.is_some() {
            ensure(url.scheme() == "https" || settings.ca.is_none(), "a CA needs an https:// URL")?;
            let roots = settings.ca.as_deref().map(certificates).transpose()?.unwrap_or_default();
            builder = builder.tls_certs_only(roots.iter().filter_map(|root| Certificate::from_der(root).ok()));
        }
        let client = builder.build().map_err(|_| SettingsError("no usable certificates were found; give a CA"))?;
        let signing_key = settings.signing_secret.as_ref().map(|secret| signing_key(&secret.0)).transpose()?;
        Ok(Self { client, url, signing_key })
    }

    pub(super) fn address(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    /// After a failure, no further request is started, and those in flight are awaited.
    pub(super) async fn send(&self, messages: &[Message], confirmed: &mut [bool]) -> Result<(), SendError> {
        let (mut in_flight, mut next, mut result) = (FuturesUnordered::new(), 0, Ok(()));
        loop {
            while result.is_ok() && next < messages.len() && in_flight.len() < REQUESTS_MAX {
                let (at, message) = (next, &messages[next]);
                in_flight.push(async move { (at, self.post(message).await) });
                next += 1;
            }
            let Some((at, posted)) = in_flight.next().await else { return result };
            confirmed[at] = posted.is_ok();
            result = result.and(posted);
        }
    }

    async fn post(&self, message: &Message) -> Result<(), SendError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut request = self.client.post(self.url.clone());
        request = request.header("webhook-id", &message.id).header("webhook-timestamp", now);
        if let Some(key) = &self.signing_key {
            request = request.header("webhook-signature", signature(key, message, now));
        }
        let mut response = request.body(message.body.clone()).send().await?;
        let (status, mut len) = (response.status(), 0);
        while len < RESPONSE_LEN_MAX
            && let Ok(Some(piece)) = response.chunk().await
        {
            len += piece.len();
        }
        if status.is_success() { Ok(()) } else { Err(SendError::Status(status.as_u16())) }
    }
}

fn authorization(settings: &TargetSettings) -> Result<Option<HeaderValue>, SettingsError> {
    let text = match (&settings.token, &settings.user, &settings.password) {
        // As in MinIO, a token with a space names its own scheme.
        (Some(token), ..) if token.0.contains(' ') => token.0.clone(),
        (Some(token), ..) => format!("Bearer {}", token.0),
        (_, Some(user), Some(password)) => format!("Basic {}", STANDARD.encode(format!("{user}:{}", password.0))),
        _ => return Ok(None),
    };
    let mut value = HeaderValue::try_from(text).map_err(|_| SettingsError("the token has a control character"))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

fn signing_key(secret: &str) -> Result<hmac::Key, SettingsError> {
    let key = STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).ok();
    let key = key.filter(|key| key.len() >= SIGNING_KEY_LEN_MIN).map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key));
    key.ok_or(SettingsError(
        "the signing secret must be at least 24 bytes in base64, as from `openssl rand -base64 32`",
    ))
}

fn signature(key: &hmac::Key, message: &Message, unix_secs: u64) -> String {
    let mut context = hmac::Context::with_key(key);
    context.update(format!("{}.{unix_secs}.", message.id).as_bytes());
    context.update(&message.body);
    format!("v1,{}", STANDARD.encode(context.sign()))
}
