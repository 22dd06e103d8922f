//! The routes `members`, `maintenance`, `tokens`, `rotation` and `zones`.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::storage::Health;

/// The response of `members` and `maintenance`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Members {
    /// The current epoch.
    pub epoch: u32,
    /// How many members may fail.
    pub faults: u32,
    /// The cluster version of the epoch. A single member runs a newer one: see [`MemberRoles::cluster_version()`].
    pub logic: u32,
    /// The newest cluster version that the responding node supports. Since 0.2.0.
    pub logic_max: Option<u32>,
    /// The member that holds the maintenance permit.
    pub maintenance: Option<u32>,
    /// The members.
    pub members: Vec<u32>,
    /// All nodes that have joined.
    pub nodes: Vec<Node>,
    /// Reachable members, redundancy and vaults. Since 0.2.0.
    pub health: Option<Health>,
}

/// A node in the cluster's directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// Its replica number.
    pub replica: u32,
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Its mesh address; empty if it only dials other nodes.
    pub mesh: String,
    /// Whether it is a member.
    pub member: bool,
    /// Whether it was removed, and so can never be a member. Since 0.2.0.
    pub departed: Option<bool>,
}

/// The body of `POST members`: one change, such as `{"add": NODE}`, and optionally `"force": true`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "ChangeFields", into = "ChangeFields")]
pub struct ChangeMembers {
    /// The change.
    pub change: MemberChange,
    /// Proceed even if large objects lack copies. Since 0.2.0.
    pub force: bool,
}

/// A change of the membership.
#[derive(Clone, Debug, PartialEq)]
pub enum MemberChange {
    /// Makes a node a member.
    Add(String),
    /// Removes a member.
    Remove(String),
    /// Replaces the first node with the second.
    Replace(String, String),
    /// Sets how many members may fail.
    Faults(u32),
    /// Raises the cluster version; `false` changes nothing.
    Upgrade(bool),
}

impl From<MemberChange> for ChangeMembers {
    fn from(change: MemberChange) -> Self {
        Self { change, force: false }
    }
}

/// The JSON form of [`ChangeMembers`]. A flattened enum would accept unknown fields and ignore a second change.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    add: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remove: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replace: Option<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    faults: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    force: Option<bool>,
}

impl From<ChangeMembers> for ChangeFields {
    fn from(request: ChangeMembers) -> Self {
        let mut fields = Self { force: request.force.then_some(true), ..Self::default() };
        match request.change {
            MemberChange::Add(node) => fields.add = Some(node),
            MemberChange::Remove(node) => fields.remove = Some(node),
            MemberChange::Replace(old, new) => fields.replace = Some((old, new)),
            MemberChange::Faults(faults) => fields.faults = Some(faults),
            MemberChange::Upgrade(upgrade) => fields.upgrade = Some(upgrade),
        }
        fields
    }
}

impl TryFrom<ChangeFields> for ChangeMembers {
    type Error = &'static str;

    fn try_from(fields: ChangeFields) -> Result<Self, Self::Error> {
        let changes = [
            fields.add.map(MemberChange::Add),
            fields.remove.map(MemberChange::Remove),
            fields.replace.map(|(old, new)| MemberChange::Replace(old, new)),
            fields.faults.map(MemberChange::Faults),
            fields.upgrade.map(MemberChange::Upgrade),
        ];
        let mut changes = changes.into_iter().flatten();
        match (changes.next(), changes.next()) {
            (Some(change), None) => Ok(Self { change, force: fields.force == Some(true) }),
            _ => Err("expected exactly one of `add`, `remove`, `replace`, `faults` and `upgrade`"),
        }
    }
}

/// The response of `members` and `maintenance`, with the roles. Since 0.5.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberRoles {
    /// The members and the other nodes.
    #[serde(flatten)]
    pub listed: Members,
    /// The members that are arbiters; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub arbiters: Vec<u32>,
    /// The cluster version that the group runs. With a single member, it can be above `logic`. Since 0.6.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u32>,
}

impl MemberRoles {
    /// Adds the roles to a list of members.
    #[must_use]
    pub fn new(listed: Members, arbiters: Vec<u32>) -> Self {
        Self { listed, arbiters, cluster_version: None }
    }

    /// The cluster version that the group runs, or that of its epoch if the node is too old to say.
    #[must_use]
    pub fn cluster_version(&self) -> u32 {
        self.cluster_version.unwrap_or(self.listed.logic)
    }
}

/// What a member does besides voting. Since 0.5.0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MemberRole {
    /// Stores large bodies, and may hold leases and be a home.
    #[default]
    Full,
    /// Holds no large bodies, leases or homes.
    Arbiter,
}

/// The body of `POST members` that has a `role`, with either `add` or `member`. Since 0.5.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AssignRole {
    /// The node that becomes a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub add: Option<String>,
    /// The member whose role changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The role.
    pub role: MemberRole,
    /// Proceed even if large objects lack copies.
    #[serde(default)]
    pub force: bool,
}

impl AssignRole {
    /// Makes a node a member that has `role` from its first epoch.
    #[must_use]
    pub fn to_new(node: String, role: MemberRole) -> Self {
        Self { add: Some(node), member: None, role, force: false }
    }

    /// Changes the role of a member.
    #[must_use]
    pub fn to_member(member: String, role: MemberRole) -> Self {
        Self { add: None, member: Some(member), role, force: false }
    }
}

/// The response of `POST upgrade`. Since 0.4.0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgraded {
    /// The groups whose cluster version the request has raised.
    pub upgraded: Vec<u32>,
    /// Whether all groups now have the newest version that the responding node knows.
    pub done: bool,
}

/// The response of `POST release`. Since 0.4.0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Released {
    /// Whether the group was quarantined before the request.
    pub released: bool,
    /// Whether the node runs without its mesh endpoint, and must be restarted to open it.
    pub needs_restart: bool,
}

/// The body of `POST maintenance`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Maintenance {
    /// Takes the maintenance permit for a member.
    Begin(String),
    /// Returns a member's permit.
    End(String),
}

/// The body of `POST tokens`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// What the token is for.
    #[serde(default)]
    pub role: TokenRole,
    /// Days until it expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub days: Option<NonZeroU16>,
    /// The `host:port` that its holder contacts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The number of the group that a node joins. The default is the group of the responding node. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
}

/// What a token is for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    /// One node joins, and waits to be added.
    #[default]
    Node,
    /// One node joins and becomes a member.
    Member,
    /// Any number of gateways connect.
    Gateway,
}

/// The response of `POST tokens`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Token {
    /// The token.
    pub token: Secret,
    /// Its ID, by which a gateway token is revoked.
    pub id: String,
    /// The cluster ID, in hex.
    pub cluster: String,
    /// The nodes that its holder contacts.
    pub addresses: Vec<String>,
    /// When it expires; `null` if it does not.
    pub expires_s: Option<u64>,
    /// The group that it belongs to. Since 0.3.0.
    pub group: Option<u32>,
}

/// The response of `DELETE tokens/ID`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RevokedToken {
    /// The token's ID.
    pub revoked: String,
}

/// The body of `PUT strict`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetStrict {
    /// Whether to refuse a new access key without stated rights.
    pub strict: bool,
}

/// The response of `GET strict` and `PUT strict`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Strict {
    /// Whether a new access key without stated rights is refused. Otherwise it is an administrator.
    pub strict: bool,
}

/// The response of `POST rotation`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rotation {
    /// The members that have the new cluster key and CA key.
    pub members: Vec<u32>,
    /// The access keys whose secrets former members may know.
    pub exposed_access_keys: Vec<String>,
}

/// The response of `GET zones` and `POST zones`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Zones {
    /// The key ranges whose leases or home were set by hand.
    pub zones: Vec<Zone>,
}

/// The leases and the home of a key range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Zone {
    /// A prefix of `bucket/key`.
    pub zone: String,
    /// The members that serve reads locally.
    pub leases: Leases,
    /// The member that coordinates writes.
    pub home: Option<String>,
    /// Whether the responding node holds the lease now.
    pub held: bool,
}

/// The body of `POST zones`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetZone {
    /// A prefix of `bucket/key`.
    pub zone: String,
    /// The members that serve reads locally.
    #[serde(default)]
    pub leases: Leases,
    /// The member that coordinates writes.
    pub home: Option<String>,
}

/// The lease holders of a key range.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Leases {
    /// No member.
    #[default]
    Nobody,
    /// Every member.
    Everyone,
    /// These members.
    #[serde(untagged)]
    These(Vec<String>),
    /// A value that this release does not know.
    #[serde(untagged)]
    Other(String),
}
