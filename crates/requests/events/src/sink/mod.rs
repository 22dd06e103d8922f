//! The protocols by which events reach a target.

mod error;
mod nats;
mod nkey;
mod webhook;

use std::time::Duration;

use api::targets::TargetSettings;
use bytes::Bytes;
use reqwest::Url;
use rustls_pki_types::CertificateDer;

use error::ensure;
pub use error::{SendError, SettingsError};
use nats::Nats;
use webhook::Webhook;

/// Time that a target has to accept a connection, and to confirm an event.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One event, ready to be sent.
#[derive(Clone)]
pub(crate) struct Message {
    /// The same in every attempt, so that the target can drop repeats.
    pub(crate) id: String,
    pub(crate) body: Bytes,
}

/// A target's protocol, address and credentials.
pub(crate) enum Sink {
    Webhook(Box<Webhook>),
    Nats(Box<Nats>),
}

impl Sink {
    /// Checks the settings. It does not connect.
    pub(crate) fn new(settings: &TargetSettings) -> Result<Self, SettingsError> {
        let ways = [settings.token.is_some(), settings.user.is_some(), settings.credentials.is_some()];
        ensure(ways.into_iter().filter(|way| *way).count() < 2, "give only one of a token, a user and credentials")?;
        ensure(settings.user.is_some() == settings.password.is_some(), "give a user together with a password")?;
        match settings.url.0.split_once("://") {
            Some(("http" | "https", _)) => Ok(Self::Webhook(Box::new(Webhook::new(settings)?))),
            Some(("nats" | "tls", _)) => Ok(Self::Nats(Box::new(Nats::new(settings)?))),
            _ => Err(SettingsError("the URL must begin with http://, https://, nats:// or tls://")),
        }
    }

    /// The address without anything that may be secret.
    pub(crate) fn address(&self) -> String {
        match self {
            Self::Webhook(webhook) => webhook.address(),
            Self::Nats(nats) => nats.address(),
        }
    }

    /// Sends messages in any order, and marks those that the target confirms. Succeeds only if it has confirmed all.
    pub(crate) async fn send(&mut self, messages: &[Message], confirmed: &mut [bool]) -> Result<(), SendError> {
        match self {
            Self::Webhook(webhook) => Box::pin(webhook.send(messages, confirmed)).await,
            Self::Nats(nats) => Box::pin(nats.send(messages, confirmed)).await,
        }
    }
}

fn parse_url(text: &str) -> Result<Url, SettingsError> {
    let url = Url::parse(text).ok().filter(Url::has_host).ok_or(SettingsError("the URL is not valid"))?;
    ensure(url.username().is_empty() && url.password().is_none(), "give the user and the password apart from the URL")?;
    Ok(url)
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let found = files::pem::certificates(pem).map_err(|_| SettingsError("the CA is not a certificate in PEM form"))?;
    Ok(found.into_iter().map(CertificateDer::from).collect())
}
