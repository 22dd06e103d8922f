//! The right that a native route needs, and the JSON form of the rights of keys and roles.

use access::{Action, Policy};
use api::identity::NewRights;
use http::Method;
use node::Node;
use s3s::{S3Result, s3_error};
use s3wire::names::is_bucket_name;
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

pub(super) fn parse_rights(request: NewRights, node: &Node) -> S3Result<Rights> {
    if let Some(text) = &request.policy {
        Policy::accept_identity(text, node)?;
    }
    let cluster = match (request.admin, request.monitor) {
        (true, _) => ClusterRight::Administer,
        (false, true) => ClusterRight::Monitor,
        (false, false) => ClusterRight::None,
    };
    let grants = request.allow.iter().map(|text| parse_grant(text)).collect::<S3Result<_>>()?;
    Ok(Rights { cluster, grants, policy: request.policy })
}

/// Like [`describe_rights`], and parses the policy for its warnings.
pub(super) fn describe_with_warnings(rights: Rights) -> api::identity::Rights {
    let policy = rights.policy.as_deref().and_then(|text| Policy::read_identity(text).ok());
    let policy_warnings = policy.map(|policy| policy.warnings().to_vec()).unwrap_or_default();
    api::identity::Rights { policy_warnings, ..describe_rights(rights) }
}

pub(crate) fn describe_rights(rights: Rights) -> api::identity::Rights {
    let text = |Grant { level, bucket, prefix }| {
        let slash = if String::is_empty(&prefix) { "" } else { "/" };
        format!("{}:s3://{bucket}{slash}{prefix}", LEVELS[level as usize].1)
    };
    api::identity::Rights {
        admin: rights.cluster == ClusterRight::Administer,
        monitor: rights.cluster == ClusterRight::Monitor,
        allow: rights.grants.into_iter().map(text).collect(),
        policy: rights.policy,
        policy_warnings: Vec::new(),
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
