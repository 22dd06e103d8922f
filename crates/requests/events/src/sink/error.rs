//! The errors of targets. Their messages reach the status and the ledger, so none has a URL's path, a credential or a response body.

use std::error::Error;

/// Why the settings of a target cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub(crate) &'static str);

/// Why a target has not confirmed an event.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The connection could not be made, or was lost.
    #[error("the connection failed: {0}")]
    Connection(String),
    /// The target took too long.
    #[error("the target did not respond in time")]
    TimedOut,
    /// The webhook's status is not of the class 2xx.
    #[error("the webhook responded with status {0}")]
    Status(u16),
    /// Nothing listens on the NATS subject.
    #[error("no JetStream stream covers the subject")]
    NoStream,
    /// The NATS server or the stream reported an error.
    #[error("NATS refused: {0}")]
    Refused(String),
    /// The peer does not behave as a NATS server with JetStream does.
    #[error("the server {0}")]
    Protocol(&'static str),
}

impl From<std::io::Error> for SendError {
    fn from(error: std::io::Error) -> Self {
        Self::Connection(error.to_string())
    }
}

impl From<reqwest::Error> for SendError {
    fn from(error: reqwest::Error) -> Self {
        if error.is_timeout() {
            return Self::TimedOut;
        }
        let error = error.without_url();
        let cause = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source()).last();
        Self::Connection(cause.map(ToString::to_string).unwrap_or_default())
    }
}

pub(super) fn ensure(holds: bool, reason: &'static str) -> Result<(), SettingsError> {
    if holds { Ok(()) } else { Err(SettingsError(reason)) }
}
