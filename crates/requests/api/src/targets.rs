//! The route `targets`: the receivers of bucket notifications. `docs/notifications.md` explains the terms.

use serde::{Deserialize, Serialize};

use crate::Secret;

/// The response of `GET targets` and `POST targets`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Targets {
    /// All targets, by name.
    pub targets: Vec<Target>,
}

/// A target and the state of its delivery, which is at most a few seconds old.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Target {
    /// Its name.
    pub name: String,
    /// The ARN for notification rules.
    pub arn: String,
    /// The scheme, host and port of its URL. The rest may be secret.
    pub address: String,
    /// The buckets that may use it; empty for all.
    pub buckets: Vec<String>,
    /// Events that it has confirmed.
    pub delivered: u64,
    /// The age of the oldest event that it has not confirmed; 0 if none waits.
    pub lag_ms: u64,
    /// If false, `lag_ms` is only the last recorded lag, and `trouble` says why. Since 0.4.0.
    pub lag_known: Option<bool>,
    /// Why delivery fails.
    pub trouble: Option<String>,
}

/// The body of `POST targets`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TargetChange {
    /// Defines a target.
    Add(Box<NewTarget>),
    /// Sends a test event from the node that is asked.
    Test(TargetName),
    /// Drops the events that wait for a target.
    Skip(TargetName),
    /// Removes a target, and drops the events that wait for it.
    Remove(TargetRemoval),
}

/// A target to define.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    /// Its name: letters, digits, `-` and `_`.
    pub name: String,
    /// Where and how events are sent.
    pub settings: TargetSettings,
    /// The buckets that may use it; empty for all.
    #[serde(default)]
    pub buckets: Vec<String>,
    /// Replace a target of this name, and keep the events that wait for it.
    #[serde(default)]
    pub replace: bool,
}

/// Where and how events are sent. The cluster stores these encrypted, and never returns them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TargetSettings {
    /// `http://` or `https://` for a webhook; `nats://` or `tls://` for NATS, where commas separate several servers.
    pub url: Secret,
    /// The NATS subject, which a JetStream stream must cover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The names and the JSON of events. The default is that of S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<EventFormat>,
    /// A bearer token for a webhook, or a NATS token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// A user name, for HTTP basic authentication or NATS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// That user's password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// The text of a NATS credentials file, or an NKey seed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Secret>,
    /// Signs webhook requests: `whsec_` and a key in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<Secret>,
    /// Certificates (PEM) to trust instead of the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// Whose events a target expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventFormat {
    /// Those of Amazon S3.
    S3,
    /// Those of MinIO.
    Minio,
}

/// A target to test, or whose events to skip.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TargetName {
    /// Its name.
    pub name: String,
}

/// A target to remove.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TargetRemoval {
    /// Its name.
    pub name: String,
    /// Remove it even if rules name it or events wait for it.
    #[serde(default)]
    pub force: bool,
}
