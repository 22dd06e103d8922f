//! What a request needs of the cluster, as far as its head tells. `native` has the rules for the native routes.

use std::time::Duration;

use access::sts;
use http::Method;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use s3s::S3Result;
use s3wire::alias::SNAPSHOT_HEADER;
use s3wire::groups::{Addressed, GROUP_HEADER, INTERNAL_PREFIX, WEBSITE};
use s3wire::request::{Address, Query, Resource, host};
use tokio::sync::OwnedSemaphorePermit;
use types::GroupId;

use super::native;
use crate::pipeline::Pipeline;
use crate::{health, https};

/// The parameters that read a setting of a bucket.
const SETTINGS: [&str; 22] = [
    "accelerate",
    "acl",
    "analytics",
    "cors",
    "encryption",
    "intelligent-tiering",
    "inventory",
    "lifecycle",
    "location",
    "logging",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "policy",
    "policyStatus",
    "publicAccessBlock",
    "replication",
    "requestPayment",
    "tagging",
    "versioning",
    "website",
];

/// The group that must serve a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Need {
    /// A health probe of this node.
    Probe,
    /// Any group.
    Here,
    Root,
    /// The group that a header or an order key names. If the request reads a bucket, its location may forbid that.
    Named {
        group: GroupId,
        bucket: Option<String>,
    },
    /// A group with the settings of a bucket: the root, or one that holds a shard.
    Settings(String),
    /// A group that holds a shard of a bucket.
    Bucket(String),
    /// The owner of a key in a bucket.
    Object(String, String),
    /// The one group that owns all these keys.
    Transaction(Vec<(String, String)>),
}

/// What the head of a request does not tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peek {
    /// Only the signature tells whether a `+` in the path is a space.
    Plus,
    Form,
    Transaction,
    Erasure,
    AccessCheck,
    Import,
}

/// How to route a request.
#[derive(Debug)]
pub struct Plan {
    pub need: Need,
    pub(super) peek: Option<Peek>,
    /// The only member that may serve it.
    pub(super) member: Option<u32>,
    /// For how long the router has waited for the client's body.
    pub(super) awaited: Duration,
    /// The memory for what was read of its body.
    #[expect(dead_code, reason = "it is held until the plan is dropped")]
    pub(super) memory: Option<OwnedSemaphorePermit>,
}

impl Need {
    /// The bucket whose route decides.
    pub(super) fn bucket(&self) -> Option<&str> {
        match self {
            Self::Settings(bucket) | Self::Bucket(bucket) | Self::Object(bucket, _) => Some(bucket.as_str()),
            Self::Transaction(keys) => keys.first().map(|(bucket, _)| bucket.as_str()),
            Self::Probe | Self::Here | Self::Root | Self::Named { .. } => None,
        }
    }

    /// Whether a newer route can lead to another group.
    pub(super) fn is_reroutable(&self) -> bool {
        self.bucket().is_some()
    }

    pub(super) fn peeking(self, peek: Peek) -> Plan {
        Plan { peek: Some(peek), ..self.into() }
    }
}

impl From<Need> for Plan {
    fn from(need: Need) -> Self {
        Self { need, peek: None, member: None, awaited: Duration::ZERO, memory: None }
    }
}

/// `is_trusted`: a node has made or forwarded the request. A request that names nothing valid is served here, and gets its error.
pub(super) fn of(pipeline: &Pipeline, head: &Parts, is_trusted: bool) -> S3Result<Plan> {
    let path = head.uri.path();
    if let Some(bucket) = head.headers.get(WEBSITE) {
        let key = percent_decode_str(path.strip_prefix('/').unwrap_or(path)).decode_utf8_lossy();
        return Ok(Need::Object(bucket.to_str().unwrap_or_default().to_owned(), key.into_owned()).into());
    }
    let addressed = Addressed::of(head, &pipeline.domains);
    let addressed = match addressed {
        // A preflight needs only the bucket's settings, but its key must not reach the access log of another group.
        Some(Addressed { bucket, key, .. }) if !key.is_empty() && !path.starts_with("/minio/health/") => {
            let need = Need::Object(bucket, key);
            return Ok(if path.contains('+') { need.peeking(Peek::Plus) } else { need.into() });
        }
        addressed => addressed,
    };
    let (address, query) = (Address::of(head, &pipeline.domains), Query::of(&head.uri));
    let is_listening = head.method == Method::GET && query.get("events").is_some();
    Ok(match addressed {
        _ if health::probe(&pipeline.node, head, &address, &query).is_some() => Need::Probe.into(),
        _ if https::asks_for_ca(head, &address) => Need::Probe.into(),
        _ if address.resource == Resource::Native => return native::of(&pipeline.node, head, &query, is_trusted),
        // Never forwarded: only this node knows whether the gateway's token is data-only.
        _ if sts::is_addressed(head, &address, &query) => Need::Here.into(),
        _ if is_listening && head.headers.contains_key(GROUP_HEADER) => {
            return native::named(&pipeline.node, head, addressed.map(|addressed| addressed.bucket));
        }
        Some(addressed) => of_bucket(head, addressed, &query),
        None if address.resource == Resource::Service && head.method == Method::GET && !is_listening => {
            Need::Root.into()
        }
        None => Need::Here.into(),
    })
}

/// Whether a request has the path of a call between nodes, and not an object key that looks like one.
pub(super) fn is_internal(pipeline: &Pipeline, head: &Parts) -> bool {
    head.uri.path().starts_with(INTERNAL_PREFIX)
        && host(head).and_then(|host| pipeline.domains.bucket(host)).is_none()
        && head.extensions.get::<access::ConditionValues>().is_some()
}

pub fn of_bucket(head: &Parts, Addressed { bucket, key, is_alias }: Addressed, query: &Query) -> Plan {
    let has_any = |names: &[&str]| query.pairs().any(|(name, _)| names.contains(&name));
    // Only the owner has the history.
    let has_point = is_alias || head.headers.contains_key(SNAPSHOT_HEADER);
    let reads_setting = head.method == Method::HEAD
        || (has_any(&SETTINGS) && !has_any(&["events", "list-type", "uploads", "versions"]));
    match head.method {
        _ if !key.is_empty() => Need::Object(bucket, key).into(),
        Method::OPTIONS => Need::Settings(bucket).into(),
        Method::GET | Method::HEAD if reads_setting && !has_point => Need::Settings(bucket).into(),
        Method::POST if !has_any(&["delete"]) => Need::Bucket(bucket).peeking(Peek::Form),
        Method::PUT | Method::DELETE if !has_point => Need::Root.into(),
        _ => Need::Bucket(bucket).into(),
    }
}
