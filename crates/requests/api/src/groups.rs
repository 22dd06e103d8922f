//! The routes `groups`, `locations`, `group-names` and `bucket-groups`. Releases before 0.3.0 have none of them.
//!
//! Groups are named by their number in responses, and by number or name in requests. The root group is number 1.

use serde::{Deserialize, Serialize};

/// The request header that sends a native request to the group with this name or number.
pub const GROUP_HEADER: &str = "x-entangle-group";
/// Beside [`GROUP_HEADER`], the replica number of the only member that may serve the request.
pub const MEMBER_HEADER: &str = "x-entangle-member";

/// The response of `GET groups`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Groups {
    /// The groups, by number.
    pub groups: Vec<Group>,
    /// The group of the node that responded.
    pub responding_group: u32,
}

/// A group, and the response of `POST groups`. What only the root group knows is `null` while the root does not respond.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// Its number.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// The regions that its nodes and vaults must be in; empty for any.
    pub regions: Vec<String>,
    /// Whether it can get buckets.
    pub state: GroupState,
    /// Its members, as it last reported them.
    pub members: Vec<GroupMember>,
    /// The members that it needs before it gets buckets.
    pub size: Option<u32>,
    /// The buckets that it holds, in whole or in part.
    pub buckets: Option<u64>,
    /// Changes to keys and bucket settings that it has not confirmed.
    pub pending_changes: Option<u64>,
    /// The age of the oldest of those; 0 if there is none.
    pub lag_ms: Option<u64>,
    /// Buckets that it holds objects of, and that the root does not know. Only a restore leaves such buckets.
    pub orphans: Vec<String>,
    /// What one of its members reports; `null` if none has responded.
    pub health: Option<GroupHealth>,
    /// Why none has responded.
    pub trouble: Option<String>,
}

open_enum! {
    /// The stage of a group's life.
    GroupState {
        /// It waits for members, or copies the keys and roles.
        Forming = "forming",
        /// It can get buckets.
        Active = "active",
    }
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupMember {
    /// Its replica number, which is unique in the cluster.
    pub replica: u32,
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Its mesh address.
    pub mesh: String,
}

/// The state of a group, as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupHealth {
    /// Whether that member accepts reads and writes.
    pub ready: bool,
    /// The members that it reaches, itself included.
    pub reachable: u64,
    /// The group's cluster version.
    pub logic: u32,
}

/// The body of `POST groups`. Until the group has a node, the same request returns it again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewGroup {
    /// Up to 63 lower-case letters, digits and hyphens, beginning with a letter.
    pub name: String,
    /// The regions that its nodes and vaults must be in; empty for any. They cannot be changed later.
    #[serde(default)]
    pub regions: Vec<String>,
    /// The members that it needs before it gets buckets. The default is 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<u32>,
}

/// The body of `POST groups/GROUP/purge`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Purge {
    /// An orphaned bucket of the group.
    pub bucket: String,
}

/// The response of `POST groups/GROUP/purge`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Purged {
    /// Whether the bucket is gone. If not, repeat the request.
    pub done: bool,
}

/// The body of `POST groups/GROUP/remove-lost`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoveLost {
    /// Change nothing, and only report what would be lost.
    #[serde(default)]
    pub dry_run: bool,
    /// Let sharded buckets continue without the objects in this group.
    #[serde(default)]
    pub drop_shards: bool,
    /// The group must have left a change unconfirmed for this many seconds. The default is 300.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_for_s: Option<u32>,
}

/// The response of `POST groups/GROUP/remove-lost`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Losses {
    /// The buckets that only this group holds. They are deleted.
    pub buckets: Vec<String>,
    /// The buckets that lose a shard, and keep those in other groups.
    pub sharded_buckets: Vec<String>,
    /// The locations that lose the group.
    pub locations: Vec<String>,
}

/// The response of `GET locations`, `POST locations` and `DELETE locations/NAME`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Locations {
    /// The locations, by name.
    pub locations: Vec<Location>,
}

/// A set of groups that a `LocationConstraint` selects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Location {
    /// Its name.
    pub name: String,
    /// Its groups.
    pub groups: Vec<GroupName>,
    /// The regions that its data is confined to; empty if one of its groups allows any region.
    pub regions: Vec<String>,
    /// The number of groups that each new bucket is spread over.
    pub shards: u16,
    /// Whether nodes in other regions refuse to forward requests for its objects.
    pub strict: bool,
    /// Whether buckets without a `LocationConstraint` go there.
    pub default: bool,
    /// The buckets in it.
    pub buckets: u64,
}

/// The body of `POST locations`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewLocation {
    /// Up to 63 lower-case letters, digits and hyphens, beginning with a letter.
    pub name: String,
    /// Its groups.
    pub groups: Vec<String>,
    /// The number of groups that each new bucket is spread over. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
    /// Nodes in other regions refuse to forward requests for its objects.
    #[serde(default)]
    pub strict: bool,
    /// Buckets without a `LocationConstraint` go there.
    #[serde(default)]
    pub default: bool,
    /// Change the location if it exists. Its buckets stay where they are.
    #[serde(default)]
    pub replace: bool,
}

/// The response of `GET group-names`, which every access key may read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupNames {
    /// The groups that have a node, by number.
    pub groups: Vec<GroupName>,
    /// The groups that wait for their first node.
    pub waiting: Vec<GroupName>,
    /// The names of the locations.
    pub locations: Vec<String>,
    /// The location of buckets without a `LocationConstraint`; `null` for the root group.
    pub default_location: Option<String>,
}

/// The number and the name of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupName {
    /// Its number.
    pub id: u32,
    /// Its name.
    pub name: String,
}

/// The response of `GET bucket-groups/BUCKET`. A bucket that does not exist counts as one of the root group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BucketGroups {
    /// Its location.
    pub location: Option<String>,
    /// The groups that hold it.
    pub groups: Vec<GroupName>,
    /// The groups whose ledgers can name its keys, including those of earlier buckets of this name; `null` while the root group
    /// does not respond.
    pub ledgers: Option<Vec<u32>>,
}

/// The part of a node's status about the other groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The name of the node's group.
    pub name: String,
    /// The regions that the group is held to; empty for any.
    pub regions: Vec<String>,
    /// The groups that the node knows, including its own.
    pub known: Vec<GroupName>,
    /// Whether the group refuses requests because it has no current copy of the keys and bucket settings.
    pub stale: bool,
    /// The time since the node last heard from the root group; `null` in the root group.
    pub root_contact_age_ms: Option<u64>,
    /// In the root group: what each other group has yet to confirm.
    pub outboxes: Vec<Outbox>,
}

/// The changes that wait for one group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Outbox {
    /// The group.
    pub group: GroupName,
    /// Changes to keys and bucket settings that it has not confirmed.
    pub pending_changes: u64,
    /// The age of the oldest of those; 0 if there is none.
    pub lag_ms: u64,
    /// The orphaned buckets that it reports.
    pub orphans: u64,
}
