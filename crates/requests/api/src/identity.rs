//! The routes `keys` and `roles`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Secret;

/// The error code, with status 409, for a [`NewKey::if_absent`] whose ID is taken.
pub const ACCESS_KEY_EXISTS: &str = "AccessKeyExists";

/// The response of `GET keys`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Keys {
    /// All access keys.
    pub keys: Vec<KeySummary>,
    /// The members that could not be asked when the keys were last used. Since 0.3.0.
    pub last_used_missing_members: Option<Vec<u32>>,
}

/// An access key in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeySummary {
    /// Its ID.
    pub access_key: String,
    /// A note for people.
    pub description: String,
    /// When it was created. Release 0.1.0 sends this only in lists.
    pub created_ms: Option<u64>,
    /// Its rights in one word. Since 0.2.0; before, every key is an administrator.
    pub kind: Option<RightsKind>,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// Whether it is disabled. Since 0.3.0.
    pub disabled: Option<bool>,
    /// When it or one of its sessions last signed a request, to the second; `null` if no use is known. Since 0.3.0.
    pub last_used_ms: Option<u64>,
    /// Its grants. Since 0.3.0.
    pub allow: Option<Vec<String>>,
    /// Whether it has a policy. Since 0.3.0.
    pub has_policy: Option<bool>,
}

/// The response of `GET keys/ID` and `PUT keys/ID`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Key {
    /// Its ID and attributes.
    #[serde(flatten)]
    pub summary: KeySummary,
    /// Until when the secret from before a rotation is accepted.
    pub previous_secret_until_ms: Option<u64>,
    /// Its rights. Since 0.2.0; before, every key is an administrator.
    pub rights: Option<Rights>,
    /// The members that could not be asked when the key was last used. Since 0.3.0.
    pub last_used_missing_members: Option<Vec<u32>>,
}

/// The response of `POST keys` and `POST keys/ID/secret`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyWithSecret {
    /// The key.
    #[serde(flatten)]
    pub key: Key,
    /// Its secret, which cannot be read again.
    pub secret_key: Secret,
    /// For `POST keys`, whether the key existed. Since 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced: Option<bool>,
}

/// The body of `POST keys`. If the key exists, the attributes that are left out stay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewKey {
    /// The ID; generated if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// The secret; generated if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Secret>,
    /// A note for people.
    #[serde(default)]
    pub description: String,
    /// The rights; a new key without them is an administrator. Since 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rights: Option<NewRights>,
    /// When the key expires. Since 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// Fails with [`ACCESS_KEY_EXISTS`] instead of replacing a key. Since 0.3.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_absent: bool,
    /// Disables the key. Since 0.3.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
}

/// The body of `PUT keys/ID`: the attributes to change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyUpdate {
    /// A note for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Replaces all rights.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rights: Option<NewRights>,
    /// When the key expires; `null` removes the expiry.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::present")]
    pub expires_ms: Option<Option<u64>>,
    /// Disables or enables the key. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disabled: Option<bool>,
}

/// The body of `POST keys/ID/secret`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The secret; generated if left out.
    pub secret_key: Option<Secret>,
    /// How long the old secret stays valid.
    pub grace_s: u32,
}

/// The body of `POST keys/ID/secret-check`. Since 0.4.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretCheck {
    /// The secret to compare.
    pub secret_key: Secret,
}

/// The response of `POST keys/ID/secret-check`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SecretChecked {
    /// Whether it is the key's current secret.
    pub matches: bool,
}

/// The rights of a key or a role.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rights {
    /// All buckets, keys and cluster settings.
    pub admin: bool,
    /// Read access to the cluster's status and configuration.
    pub monitor: bool,
    /// Grants, as `LEVEL:s3://BUCKET[/PREFIX]`.
    pub allow: Vec<String>,
    /// An identity policy, as JSON text.
    pub policy: Option<String>,
    /// The parts of the policy that have no effect. Since 0.3.0. From 0.5.0 on also the claims of a role that may be unverified.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policy_warnings: Vec<String>,
}

/// [`Rights`] in a request, where every field is optional and unknown ones are refused.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewRights {
    /// All buckets, keys and cluster settings.
    #[serde(default)]
    pub admin: bool,
    /// Read access to the cluster's status and configuration.
    #[serde(default)]
    pub monitor: bool,
    /// Grants, as `LEVEL:s3://BUCKET[/PREFIX]`.
    #[serde(default)]
    pub allow: Vec<String>,
    /// An identity policy, as JSON text.
    pub policy: Option<String>,
}

open_enum! {
    /// Rights in one word.
    RightsKind {
        /// May do everything.
        Administrator = "administrator",
        /// May read the cluster's status and configuration.
        Monitor = "monitor",
        /// Has only what grants and policies allow.
        Limited = "limited",
    }
}

impl Rights {
    /// The rights in one word.
    #[must_use]
    pub fn kind(&self) -> RightsKind {
        match (self.admin, self.monitor) {
            (true, _) => RightsKind::Administrator,
            (false, true) => RightsKind::Monitor,
            (false, false) => RightsKind::Limited,
        }
    }
}

/// The response of `GET roles`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Roles {
    /// All roles.
    pub roles: Vec<RoleSummary>,
}

/// A role in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoleSummary {
    /// Its name.
    pub name: String,
    /// The ARN by which STS requests name it.
    pub arn: String,
    /// A note for people.
    pub description: String,
    /// When it was created.
    pub created_ms: u64,
    /// Its rights in one word.
    pub kind: RightsKind,
    /// The longest session.
    pub max_session_s: u32,
}

/// The response of `GET roles/NAME` and `PUT roles/NAME`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Role {
    /// Its name and attributes.
    #[serde(flatten)]
    pub summary: RoleSummary,
    /// The rights of its sessions.
    pub rights: Rights,
    /// The access keys that may assume it.
    pub trusted_keys: Vec<String>,
    /// The OIDC tokens that may assume it.
    pub web_identity: Option<WebIdentity>,
    /// For `PUT`, whether the role existed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced: Option<bool>,
}

/// The body of `PUT roles/NAME`, without the fields that only [`RoleDefinition`] has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewRole {
    /// The rights of its sessions.
    pub rights: NewRights,
    /// A note for people.
    #[serde(default)]
    pub description: String,
    /// The longest session.
    pub max_session_s: Option<u32>,
    /// The access keys that may assume it.
    #[serde(default)]
    pub trusted_keys: Vec<String>,
    /// The OIDC tokens that may assume it.
    pub web_identity: Option<NewWebIdentity>,
}

/// The OIDC tokens that may assume a role.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WebIdentity {
    /// The issuer's URL.
    pub issuer: String,
    /// The required audience.
    pub audience: String,
    /// The accepted subjects.
    pub subjects: Vec<String>,
    /// The certificates to trust for the issuer, in PEM.
    pub ca: Option<String>,
    /// Instead of subjects, the accepted values of each required claim. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims: Option<BTreeMap<String, Vec<String>>>,
}

/// The body of `PUT roles/NAME`. Unlike [`NewRole`], it has a default and may gain fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleDefinition {
    /// The rights of its sessions.
    pub rights: NewRights,
    /// A note for people.
    #[serde(default)]
    pub description: String,
    /// The longest session.
    pub max_session_s: Option<u32>,
    /// The access keys that may assume it.
    #[serde(default)]
    pub trusted_keys: Vec<String>,
    /// The OIDC tokens that may assume it.
    pub web_identity: Option<WebIdentityDefinition>,
}

/// [`WebIdentity`] in a [`RoleDefinition`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebIdentityDefinition {
    /// The issuer's URL.
    pub issuer: String,
    /// The required audience.
    pub audience: String,
    /// The accepted subjects.
    #[serde(default)]
    pub subjects: Vec<String>,
    /// The certificates to trust for the issuer, in PEM.
    pub ca: Option<String>,
    /// Instead of subjects, the accepted values of each required claim. Since 0.4.0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, Vec<String>>,
}

/// [`WebIdentity`] in a [`NewRole`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewWebIdentity {
    /// The issuer's URL.
    pub issuer: String,
    /// The required audience.
    pub audience: String,
    /// The accepted subjects.
    pub subjects: Vec<String>,
    /// The certificates to trust for the issuer, in PEM.
    pub ca: Option<String>,
}
