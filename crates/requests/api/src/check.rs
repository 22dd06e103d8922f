//! `POST /access-check`: whether a request would be allowed, and why. Added in 0.3.0.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The request to check.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessCheck {
    /// An access key ID, `role/NAME`, `role/NAME/SESSION`, or `*` for an anonymous client.
    pub principal: String,
    /// A policy action such as `s3:GetObject`, or an operation such as `HeadObject`.
    pub action: String,
    /// Empty for the list of buckets.
    #[serde(default)]
    pub bucket: String,
    /// The object key, or the prefix of a listing.
    #[serde(default)]
    pub key: String,
    /// The version of the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    /// Values of condition keys. The address and the use of TLS default to those of the check itself.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub context: BTreeMap<String, String>,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AccessResult {
    /// Whether the credentials are valid and every action is allowed.
    pub allowed: bool,
    /// Why the credentials are refused before any policy is read, if they are.
    pub credentials_refused: Option<String>,
    /// One for each action that the request needs.
    pub decisions: Vec<Decision>,
    /// The parts of the policies involved that have no effect, and other facts that bear on the request.
    pub warnings: Vec<String>,
}

/// The decision about one action.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// The action, as policies name it.
    pub action: String,
    /// The ARN of the bucket or the object.
    pub resource: String,
    /// Whether the action is allowed.
    pub allowed: bool,
    /// What decided.
    pub reason: Reason,
    /// The statement that decided.
    pub statement: Option<Statement>,
    /// The grant that decided, as `LEVEL:s3://BUCKET[/PREFIX]`.
    pub grant: Option<String>,
    /// The reason as a sentence.
    pub message: String,
    /// The conditions of the deciding statement, or why statements that allow the action do not apply.
    pub details: Vec<String>,
}

/// A statement of a policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Statement {
    /// Whose policy has it.
    pub policy: PolicyKind,
    /// Its position, from 0.
    pub index: usize,
    /// Its `Sid`.
    pub sid: Option<String>,
}

open_enum! {
    /// What decided about an action.
    Reason {
        /// A statement allows or denies it.
        Statement = "statement",
        /// A grant allows it.
        Grant = "grant",
        /// The caller is an administrator.
        Administrator = "administrator",
        /// The ACL of the bucket or the object allows it.
        Acl = "acl",
        /// It needs no allowance, and nothing denies it.
        NotDenied = "not_denied",
        /// Nothing allows it.
        NotAllowed = "not_allowed",
    }
}

open_enum! {
    /// Whose policy a statement belongs to.
    PolicyKind {
        /// That of the access key or the role.
        Identity = "identity",
        /// That of the session.
        Session = "session",
        /// That of the bucket.
        Bucket = "bucket",
    }
}
