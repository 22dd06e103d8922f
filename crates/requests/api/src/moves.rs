//! The routes `moves` and `groups/GROUP/drain`. Releases before 0.4.0 have none of them.

use serde::{Deserialize, Serialize};

use crate::groups::GroupName;

/// The response of `GET moves`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Moves {
    /// The moves that are running, or were given up, by bucket.
    pub moves: Vec<Move>,
    /// The size and the load of each group that has a node.
    pub groups: Vec<GroupLoad>,
    /// Changes whenever keys change groups; `null` if none ever has.
    pub last_handover: Option<String>,
}

/// A move or a split.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// The bucket.
    pub bucket: String,
    /// What happens now.
    pub state: MoveState,
    /// The bucket's location at the end.
    pub location: Option<String>,
    /// The groups that hold it now.
    pub from: Vec<GroupName>,
    /// Those that hold it at the end.
    pub to: Vec<GroupName>,
    /// The part of its keys that has yet to change groups, from 0 to 1.
    pub share_left: f64,
    /// The object versions of the present step's first copy so far.
    pub copied_objects: Option<u64>,
    /// Their bytes.
    pub copied_bytes: Option<u64>,
    /// See [`MoveTerms::rate`].
    pub rate: Option<u64>,
    /// Why it makes no progress, or was given up.
    pub trouble: Option<String>,
}

open_enum! {
    /// The stage of a move. A split repeats the first three for each part of the keys.
    MoveState {
        /// The new group has not begun, or does not respond.
        Waiting = "waiting",
        /// It copies the objects.
        Copying = "copying",
        /// It copies what has changed since, and then takes over.
        CatchingUp = "catching-up",
        /// The groups delete what they no longer need.
        Finishing = "finishing",
        /// It was given up. The bucket is served by the groups that hold it now.
        Failed = "failed",
    }
}

/// The size and the load of a group. Both are `null` while they are unknown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupLoad {
    /// The group.
    pub group: GroupName,
    /// Whether it gets no new buckets, so that it can be removed.
    pub draining: bool,
    /// The object versions that it stores.
    pub objects: Option<u64>,
    /// Their bytes, counted once.
    pub bytes: Option<u64>,
    /// Its ledger entries a second, over the last ten seconds.
    pub writes_per_s: Option<f64>,
    /// Buckets of which it lacks keys, because it was restored from a backup that predates their move.
    pub missing: Vec<String>,
    /// Why it has not responded.
    pub trouble: Option<String>,
}

/// What a move may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MoveTerms {
    /// Bytes per second of each bucket's first copy. The default is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<u64>,
    /// A bucket may leave a strict location.
    #[serde(default)]
    pub leave_strict: bool,
    /// The new groups use their default placement instead of the bucket's own.
    #[serde(default)]
    pub default_placement: bool,
}

/// The body of `POST moves/BUCKET`. While the bucket is moving to the same location, it changes the terms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewMove {
    /// The new location.
    pub location: String,
    /// For a split, the number of groups; 0 for all of the location.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
    /// The terms.
    #[serde(default)]
    pub terms: MoveTerms,
    /// Change nothing, and only report what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response of `POST moves/BUCKET`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlannedMove {
    /// The bucket.
    pub bucket: String,
    /// Its new location.
    pub location: String,
    /// The groups that hold it now.
    pub from: Vec<GroupName>,
    /// Those that hold it at the end.
    pub to: Vec<GroupName>,
    /// The part of its keys that changes groups, from 0 to 1.
    pub share: f64,
}

/// The body of `POST groups/GROUP/drain`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// For buckets whose own location has no other group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The terms.
    #[serde(default)]
    pub terms: MoveTerms,
    /// Change nothing, and only report which buckets would move.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response of `POST groups/GROUP/drain`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Draining {
    /// The buckets that have to leave the group.
    pub buckets: Vec<String>,
}

/// A [`PlannedMove`] or a [`Draining`], with what release 0.5.0 has added to those responses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Checked<T> {
    /// The response of every release.
    #[serde(flatten)]
    pub plan: T,
    /// Where each bucket goes.
    pub moves: Option<Vec<PlannedMove>>,
    /// What the administrator should know, including the objections that `?force` has overruled.
    pub warnings: Option<Vec<String>>,
}

impl<T> Checked<T> {
    /// A response with all fields.
    #[must_use]
    pub fn new(plan: T, moves: Vec<PlannedMove>, warnings: Vec<String>) -> Self {
        Self { plan, moves: Some(moves), warnings: Some(warnings) }
    }
}

/// [`Moves`], with what release 0.5.0 has added to that response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MovesOverview {
    /// The response of every release.
    #[serde(flatten)]
    pub listed: Moves,
    /// The spare copies that former groups keep until the next complete backup.
    pub copies: Option<Vec<SpareCopy>>,
    /// The buckets that have changed groups since the last complete backup, if there was one.
    pub moved_since_backup: Option<Vec<String>>,
}

impl MovesOverview {
    /// A response with all fields.
    #[must_use]
    pub fn new(listed: Moves, copies: Vec<SpareCopy>, moved_since_backup: Vec<String>) -> Self {
        Self { listed, copies: Some(copies), moved_since_backup: Some(moved_since_backup) }
    }
}

/// A bucket's objects as they were when they left a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SpareCopy {
    /// The group that keeps them.
    pub group: GroupName,
    /// The bucket.
    pub bucket: String,
}

impl SpareCopy {
    /// The copy of a bucket in a group.
    #[must_use]
    pub fn new(group: GroupName, bucket: String) -> Self {
        Self { group, bucket }
    }
}
