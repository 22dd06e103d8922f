//! The rows of access keys, roles, KMS keys and key rotation.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use types::OrderKey;
use types::identity::{PreviousSecret, Rights, Role, Rotation};
use types::kms::KmsKey;
use types::object::cbor_bytes;

use super::codec::is_default;

/// An access key: a disabled one (`d`), an administrator without an expiry (`k`), or any other (`K`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct AccessKeyRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// Its secret, sealed under the cluster key.
    #[cbor(n(1), with = "cbor_bytes")]
    pub sealed: Bytes,
    /// A note for people.
    #[n(2)]
    pub description: String,
    /// What it may do; `None` for an administrator.
    #[n(3)]
    pub limits: Option<Rights>,
    /// When it stops working, in Unix milliseconds.
    #[n(4)]
    pub expires_ms: Option<u64>,
    /// Its secret before the last rotation.
    #[n(5)]
    pub previous: Option<PreviousSecret>,
    /// The command that added it; `None`: the one that wrote it.
    #[n(6)]
    pub created: Option<OrderKey>,
    /// Whether it is refused for now.
    #[cbor(n(7), skip_if = "is_default")]
    pub disabled: bool,
    /// The last command that left it disabled. Sessions name this, so enabling the key does not revive them.
    #[n(8)]
    pub last_disabled: Option<OrderKey>,
}

impl AccessKeyRow {
    /// What it may do.
    #[must_use]
    pub fn rights(&self) -> Rights {
        self.limits.clone().unwrap_or_else(Rights::administrator)
    }

    /// The command that added it.
    #[must_use]
    pub fn created(&self) -> OrderKey {
        self.created.unwrap_or(self.order)
    }

    /// Whether it is an enabled administrator without an expiry. A cluster keeps at least one such key.
    #[must_use]
    pub fn is_permanent_administrator(&self) -> bool {
        self.limits.is_none() && self.expires_ms.is_none() && !self.disabled
    }
}

/// A secret that an access key had before it was removed or got another (`J`). It authenticates nothing.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RetiredSecretRow {
    /// The secret, sealed under the cluster key.
    #[cbor(n(0), with = "cbor_bytes")]
    pub sealed: Bytes,
}

/// A role (`R`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RoleRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// The command that added it. Sessions name this, so a later role of the same name does not revive them.
    #[n(1)]
    pub created: OrderKey,
    /// The role.
    #[n(2)]
    pub role: Role,
}

impl RoleRow {
    /// Whether the role trusts the key that the command `created` added. A key that was added after the role was written only
    /// shares its name with the trusted one.
    #[must_use]
    pub fn trusts(&self, access_key: &str, created: OrderKey) -> bool {
        created < self.order && self.role.trusted_keys.iter().any(|trusted| trusted == access_key)
    }
}

/// A registered KMS key (`W`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct KmsKeyRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// The key.
    #[n(1)]
    pub key: KmsKey,
}

/// The newest rotation of the cluster key and the CA key (`C`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RotationRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// The rotation.
    #[n(1)]
    pub rotation: Rotation,
    /// The command that prepared it, if that was at cluster version 8 or later.
    #[n(2)]
    pub began: Option<OrderKey>,
}
