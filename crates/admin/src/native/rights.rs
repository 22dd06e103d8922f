//! The right that a native route needs, and the JSON form of the rights of keys and roles.

use access::{Action, Policy};
use http::Method;
use s3s::{S3Result, s3_error};
use s3wire::names::is_bucket_name;
use serde::{Deserialize, Serialize};
use types::identity::{ClusterRight, Grant, Level, Rights};

/// What a route needs. Every route declares one in `Route::right`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Right {
    /// Any valid credentials. For the data that verifies receipts, which names no object.
    Authenticated,
    /// Valid credentials, and the handler authorizes every bucket and object that it touches with `Authorizer::authorize`.
    PerResource,
    /// The monitor right for GET and HEAD, and administration for all other methods.
    MonitorToRead,
    /// Administration for every method.
    Administer,
}

impl Right {
    /// The action on the cluster that has to be authorized, if any.
    pub(super) fn action(self, method: &Method) -> Option<Action> {
        match self {
            Self::Authenticated | Self::PerResource => None,
            Self::MonitorToRead if matches!(*method, Method::GET | Method::HEAD) => Some(Action::Monitor),
            Self::MonitorToRead | Self::Administer => Some(Action::Administer),
        }
    }
}

const LEVELS: [(Level, &str); 3] = [(Level::Read, "read"), (Level::Write, "write"), (Level::Owner, "owner")];

/// [`Rights`] in requests and responses.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RightsDocument {
    admin: bool,
    monitor: bool,
    /// Grants, as `LEVEL:s3://BUCKET[/PREFIX]`.
    allow: Vec<String>,
    policy: Option<String>,
}

impl RightsDocument {
    /// The rights in one word, for lists.
    pub(super) fn kind(&self) -> &'static str {
        match (self.admin, self.monitor) {
            (true, _) => "administrator",
            (false, true) => "monitor",
            (false, false) => "limited",
        }
    }

    pub(super) fn parse(self) -> S3Result<Rights> {
        if let Some(text) = &self.policy {
            Policy::read_identity(text).map_err(|error| s3_error!(MalformedPolicy, "{error}"))?;
        }
        let cluster = match (self.admin, self.monitor) {
            (true, _) => ClusterRight::Administer,
            (false, true) => ClusterRight::Monitor,
            (false, false) => ClusterRight::None,
        };
        let grants = self.allow.iter().map(|text| parse_grant(text)).collect::<S3Result<_>>()?;
        Ok(Rights { cluster, grants, policy: self.policy })
    }
}

impl From<Rights> for RightsDocument {
    fn from(rights: Rights) -> Self {
        let text = |Grant { level, bucket, prefix }| {
            let slash = if String::is_empty(&prefix) { "" } else { "/" };
            format!("{}:s3://{bucket}{slash}{prefix}", LEVELS[level as usize].1)
        };
        Self {
            admin: rights.cluster == ClusterRight::Administer,
            monitor: rights.cluster == ClusterRight::Monitor,
            allow: rights.grants.into_iter().map(text).collect(),
            policy: rights.policy,
        }
    }
}

fn parse_grant(text: &str) -> S3Result<Grant> {
    let wrong = |reason: &str| s3_error!(InvalidArgument, "The grant {text:?} is invalid: {reason}.");
    let (level, path) = text.split_once(":s3://").ok_or_else(|| wrong("write it as LEVEL:s3://BUCKET[/PREFIX]"))?;
    let level =
        LEVELS.iter().find(|(_, name)| *name == level).ok_or_else(|| wrong("the level is read, write or owner"))?.0;
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    if bucket.contains('*') || prefix.ends_with('*') {
        return Err(wrong("a grant takes a literal prefix; use a policy for wildcards"));
    }
    if !is_bucket_name(bucket) {
        return Err(wrong("the bucket name is not valid"));
    }
    Ok(Grant { level, bucket: bucket.to_owned(), prefix: prefix.to_owned() })
}
