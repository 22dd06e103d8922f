//! Identities: the rights of access keys and roles, and the commands that change them.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::OrderKey;
use crate::attributes::is_default;
use crate::kms::KmsKey;
use crate::object::cbor_bytes;

/// What the name of a role starts with where it stands beside access key IDs, which contain no slash.
pub const ROLE_PREFIX: &str = "role/";

/// The rule of [`is_key_id`], for messages.
pub const KEY_ID_RULE: &str = "3 to 128 characters: letters, digits, '.', '_', '-', '+' and '@'";
/// The rule of [`is_secret`], for messages.
pub const SECRET_RULE: &str = "8 to 128 printable ASCII characters, and no space at either end";

/// Whether a new access key may have this ID. Signatures and ARNs contain it without escapes.
#[must_use]
pub fn is_key_id(id: &str) -> bool {
    (3..=128).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-+@".contains(&byte))
}

/// Whether an access key may have this secret. A credentials file would lose a space at either end.
#[must_use]
pub fn is_secret(secret: &str) -> bool {
    (8..=128).contains(&secret.len())
        && secret.trim() == secret
        && secret.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}

/// What an access key or a role may do. The default is nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Rights {
    /// The right to the cluster itself.
    #[n(0)]
    pub cluster: ClusterRight,
    /// Rights to buckets.
    #[n(1)]
    pub grants: Vec<Grant>,
    /// An IAM policy document, which gateways evaluate.
    #[n(2)]
    pub policy: Option<String>,
}

impl Rights {
    /// The rights of an administrator.
    #[must_use]
    pub fn administrator() -> Self {
        Self { cluster: ClusterRight::Administer, ..Self::default() }
    }
}

/// The right to the cluster itself. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum ClusterRight {
    /// No right.
    #[default]
    #[n(0)]
    None,
    /// Read status and configuration.
    #[n(1)]
    Monitor,
    /// Everything, including all buckets.
    #[n(2)]
    Administer,
}

/// A level of access to the keys of a bucket that start with a prefix.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Grant {
    /// The level.
    #[n(0)]
    pub level: Level,
    /// The bucket, which need not exist.
    #[n(1)]
    pub bucket: String,
    /// A literal prefix; empty for the whole bucket.
    #[n(2)]
    pub prefix: String,
}

/// A level of access. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Level {
    /// Read and list objects.
    #[n(0)]
    Read,
    /// Also write and delete objects.
    #[n(1)]
    Write,
    /// Also set ACLs and locks, and configure the bucket.
    #[n(2)]
    Owner,
}

/// See [`Op::ChangeIdentity`](crate::Op::ChangeIdentity).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum IdentityChange {
    /// Adds or replaces an access key.
    #[n(0)]
    PutKey(#[n(0)] PutKey),
    /// Adds or replaces a role.
    #[n(1)]
    PutRole(#[n(0)] Role),
    /// Removes the role of this name.
    #[n(2)]
    DeleteRole(#[n(0)] String),
    /// Begins or advances a rotation of the cluster key and the CA key.
    #[n(3)]
    Rotate(#[n(0)] Rotation),
    /// Registers a KMS key, or replaces its registration. From cluster version 8 on.
    #[n(10)]
    PutKmsKey(#[n(0)] KmsKey),
    /// Removes the registration of this name, if there is one. From cluster version 8 on.
    #[n(11)]
    DeleteKmsKey(#[n(0)] String),
}

impl IdentityChange {
    /// The name under which the ledger records the change.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::PutKey(put) => put.access_key.clone(),
            Self::PutRole(Role { name, .. }) | Self::DeleteRole(name) => format!("{ROLE_PREFIX}{name}"),
            Self::PutKmsKey(KmsKey { name, .. }) | Self::DeleteKmsKey(name) => format!("kms/{name}"),
            Self::Rotate(_) => "cluster/keys".to_owned(),
        }
    }
}

/// An access key with all its attributes.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PutKey {
    /// The access key ID.
    #[n(0)]
    pub access_key: String,
    /// The command that wrote the key which this one replaces; `None` for a new key. If the key has changed since, the
    /// command is refused with [`crate::Refusal::AccessChanged`].
    #[n(1)]
    pub replaces: Option<OrderKey>,
    /// The secret, sealed under the cluster key.
    #[cbor(n(2), with = "cbor_bytes")]
    pub sealed: Bytes,
    /// A note for people.
    #[n(3)]
    pub description: String,
    /// What the key may do.
    #[n(4)]
    pub rights: Rights,
    /// When the key stops working, in Unix milliseconds.
    #[n(5)]
    pub expires_ms: Option<u64>,
    /// The secret before the last rotation.
    #[n(6)]
    pub previous: Option<PreviousSecret>,
    /// Whether the key is refused for now. From cluster version 6 on.
    #[cbor(n(7), skip_if = "is_default")]
    pub disabled: bool,
    /// The key is new, and is an administrator only because the request stated no rights. In strict mode, the command is refused
    /// with [`crate::Refusal::AccessChanged`]. From cluster version 9 on.
    #[cbor(n(8), skip_if = "is_default")]
    pub implies_rights: bool,
}

/// A replaced secret that stays valid for a grace period.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PreviousSecret {
    /// The secret, sealed under the cluster key.
    #[cbor(n(0), with = "cbor_bytes")]
    pub sealed: Bytes,
    /// When it stops working, in Unix milliseconds.
    #[n(1)]
    pub until_ms: u64,
}

/// Rights that clients assume for a limited time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Role {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// A note for people.
    #[n(1)]
    pub description: String,
    /// What its sessions may do.
    #[n(2)]
    pub rights: Rights,
    /// The longest session, in seconds.
    #[n(3)]
    pub session_s_max: u32,
    /// The access keys that may assume it, besides administrators.
    #[n(4)]
    pub trusted_keys: Vec<String>,
    /// The OIDC tokens with which it may be assumed.
    #[n(5)]
    pub web_identity: Option<WebIdentity>,
}

/// The OIDC tokens that a role trusts.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct WebIdentity {
    /// The URL in the claim `iss`.
    #[n(0)]
    pub issuer: String,
    /// A value that the claim `aud` must have.
    #[n(1)]
    pub audience: String,
    /// Patterns with `*` and `?`, of which the claim `sub` must match one. Empty if the role trusts `claims`, so that a build or a
    /// client that drops that field trusts nobody.
    #[n(2)]
    pub subjects: Vec<String>,
    /// PEM certificates that the issuer's HTTPS server is verified with, instead of those of the system.
    #[n(3)]
    pub ca: Option<String>,
    /// Instead of subjects, the claims that a token must all have. From cluster version 7.
    #[n(4)]
    pub claims: Option<Vec<TrustedClaim>>,
}

/// A claim that a role requires of an OIDC token.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct TrustedClaim {
    /// The name of the claim, or its path with dots.
    #[n(0)]
    pub name: String,
    /// Patterns with `*` and `?`. The claim, or one of its elements, must match one.
    #[n(1)]
    pub values: Vec<String>,
}

/// A rotation of the cluster key and the CA key, at one of its stages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Rotation {
    /// A hash of the secret from which both keys are derived. The secret itself is never replicated.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub commitment: [u8; 32],
    /// The stage.
    #[n(1)]
    pub stage: RotationStage,
}

/// The stages of a rotation. Each begins once all members have reached the one before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum RotationStage {
    /// Members store the new keys and accept them.
    #[n(0)]
    Prepared,
    /// Members use the new keys, and still accept the old ones.
    #[n(1)]
    Active,
    /// Members reject certificates, join tokens and sessions of the old keys.
    #[n(2)]
    Done,
}
