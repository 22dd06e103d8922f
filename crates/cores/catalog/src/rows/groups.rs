//! The rows for several groups (`docs/internals/formats/groups.md`).

use minicbor::{Decode, Encode};
use types::command::{PutNode, Versioning};
use types::groups::{
    Founding, Generation, GroupRefusal, GroupState, Location, OUTBOX_MAX, Plan, Position, Profile, Report, Route,
    Stamp, Subject, Term, Verdict,
};
use types::history::Point;
use types::identity::Rotation;
use types::{Epoch, GroupId, OrderKey, Outcome, Refusal, ReplicaId, Timestamp};

use super::codec::{Row, is_default};
use super::moves::Gate;
use super::recovery::Freshness;

/// What the root knows about a group (`Xg`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct GroupRow {
    /// Its number, name and regions.
    #[n(0)]
    pub profile: Profile,
    /// Its state.
    #[n(1)]
    pub state: GroupState,
    /// The members that it needs to become complete.
    #[n(2)]
    pub size: u32,
    /// The command that started or last restored it.
    #[n(3)]
    pub founded: Option<(OrderKey, Founding)>,
    /// Its members as last reported. Empty for the root.
    #[n(4)]
    pub members: Vec<PutNode>,
    /// The epoch of those members.
    #[n(5)]
    pub epoch: Epoch,
    /// The highest replica number that it has reported.
    #[n(6)]
    pub highest: ReplicaId,
    /// Its cluster version; 0 before its first report.
    #[n(7)]
    pub logic: u32,
    /// The stage of a key rotation that all its members have applied.
    #[n(8)]
    pub rotation: Option<Rotation>,
    /// Its orphaned buckets.
    #[n(9)]
    pub orphans: Vec<String>,
    /// The buckets whose route names it.
    #[n(10)]
    pub buckets: u32,
    /// The changes that it has to copy.
    #[n(11)]
    pub outbox: Outbox,
    /// Reports with a lower [`Report::founder`] come from members that a restore has replaced.
    #[n(12)]
    pub fence: ReplicaId,
    /// While a restored root waits for the profile and the buckets of this group, the command that first recorded it.
    #[n(13)]
    pub adoption: Option<OrderKey>,
    /// Whether it gets no new buckets, so that it can be removed.
    #[cbor(n(14), skip_if = "is_default")]
    pub is_draining: bool,
    /// Whether a restored root has yet to learn which keys have moved to it since the backup.
    #[cbor(n(15), skip_if = "is_default")]
    pub is_unheard: bool,
    /// The group that has all or a part of its ledger. It counts only while that group is not removed.
    #[n(16)]
    pub heir: Option<GroupId>,
    /// Whether it was removed after the heir had copied its whole ledger.
    #[cbor(n(17), skip_if = "is_default")]
    pub is_retired: bool,
    /// The last command that gave up a handover of its ledger.
    #[n(18)]
    pub abandoned: Option<OrderKey>,
    /// Whether the heir may be deleting its copy, so that the handover must not complete.
    #[cbor(n(19), skip_if = "is_default")]
    pub is_abandoning: bool,
    /// Present until it has offered its rows to a restored root: the term and the newest entry of its outbox in the backup.
    #[n(20)]
    pub owes_rows: Option<(Term, u64)>,
}

impl GroupRow {
    /// Names the present attempt to hand over its ledger. An heir deletes the copy of an earlier one.
    #[must_use]
    pub fn lineage(&self) -> OrderKey {
        let founded = self.founded.as_ref().map_or(self.profile.added, |(order, _)| *order);
        founded.max(self.abandoned.unwrap_or_default())
    }

    /// Whether the group copies rows from the root.
    #[must_use]
    pub fn is_following(&self) -> bool {
        self.profile.group != GroupId::ROOT && matches!(self.state, GroupState::Forming | GroupState::Complete)
    }

    /// Whether a report comes from this group as it is now.
    pub(crate) fn recognizes(&self, report: &Report) -> bool {
        let is_same = report.added.is_none_or(|added| added == self.profile.added);
        self.is_following() && self.adoption.is_none() && is_same && report.founder >= self.fence
    }
}

/// The state of a group's outbox. Entries are numbered from 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Outbox {
    /// The current term.
    #[n(0)]
    pub term: Term,
    /// The newest entry.
    #[n(1)]
    pub head: u64,
    /// The group has applied the changes of all entries up to this one.
    #[n(2)]
    pub confirmed: u64,
    /// Whether it has confirmed anything in the current term.
    #[n(3)]
    pub is_term_confirmed: bool,
    /// Whether the term is raised above a later one that the group reports: from a restore of the root until a confirmation.
    #[n(4)]
    pub may_outbid: bool,
    /// The command that appended the newest entry. From cluster version 9 on.
    #[n(5)]
    pub stamp: Option<Stamp>,
}

impl Outbox {
    /// The changes that the group has not confirmed.
    #[must_use]
    pub fn pending(&self) -> u64 {
        self.head.saturating_sub(self.confirmed)
    }

    /// The newest entry that was overwritten, or 0.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.head.saturating_sub(OUTBOX_MAX)
    }
}

/// What a group other than the root knows about itself (`Xs`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct StandingRow {
    /// Its number.
    #[n(0)]
    pub group: GroupId,
    /// The node that started it or last restored it.
    #[n(1)]
    pub founder: ReplicaId,
    /// Present after the first delivery.
    #[n(2)]
    pub profile: Option<Profile>,
    /// The last command that changed its position.
    #[n(3)]
    pub step: OrderKey,
    /// How much it has copied.
    #[n(4)]
    pub position: Position,
    /// Whether its copied rows may lack acknowledged changes. It must not serve clients then.
    #[n(5)]
    pub is_stale: bool,
    /// From a restore until a delivery that is not provisional: its buckets may have moved to a group that has not reported.
    #[cbor(n(6), skip_if = "is_default")]
    pub is_unsure: bool,
    /// How new its copied rows are. From cluster version 9 on.
    #[n(7)]
    pub freshness: Option<Freshness>,
}

/// The route of a bucket, and the state of one group's part of it. Part of the bucket's row.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Hosting {
    /// Where its keys are.
    #[n(0)]
    pub route: Route,
    /// The group that stores this row.
    #[n(1)]
    pub here: GroupId,
    /// The state of that group's shards.
    #[n(2)]
    pub state: ShardState,
    /// Whether the row has yet to be copied again after a restore or a suspension.
    #[n(3)]
    pub is_stale: bool,
    /// The root's unfinished task.
    #[n(4)]
    pub task: Option<Task>,
    /// Outside the root: [`super::BucketRow::access`] of the root's row. The history of a bucket changes the local one.
    #[n(5)]
    pub root_access: OrderKey,
    /// The move in progress.
    #[n(6)]
    pub plan: Option<Plan>,
    /// The groups that have taken part in a move, strictly rising. They keep getting the bucket's row.
    #[cbor(n(7), skip_if = "Vec::is_empty")]
    pub visited: Vec<GroupId>,
    /// Why the last move was given up.
    #[n(8)]
    pub failure: Option<String>,
    /// Present once a move has concerned the group that stores this row.
    #[n(9)]
    pub gate: Option<Gate>,
    /// The route before the present move. It outlives a cancellation, because a source may report a handover afterwards.
    #[n(10)]
    pub origin: Option<Route>,
    /// The position in the root's order at which keys last changed groups.
    #[n(11)]
    pub handed_over: Option<Timestamp>,
}

/// See [`Hosting::state`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum ShardState {
    /// They are served.
    #[default]
    #[n(0)]
    Open,
    /// They are empty, and the root is deleting the bucket.
    #[n(1)]
    Closed,
    /// They have contents, but the root does not know the bucket in this group.
    #[n(2)]
    Orphaned,
    /// The same, and the root has given this group another bucket of the name.
    #[n(3)]
    Blocking,
}

/// A change that the groups of a bucket must accept.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Task {
    /// The root's command that began it.
    #[n(0)]
    pub order: OrderKey,
    /// The change.
    #[n(1)]
    pub kind: TaskKind,
}

/// See [`Task`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum TaskKind {
    /// Close the shards if they are empty, so that the bucket can be deleted.
    #[n(0)]
    Close {
        /// Whether the quota and the placement rule outlive the bucket.
        #[n(0)]
        keeps_limits: bool,
    },
    /// Create the bucket as a fork.
    #[n(1)]
    Fork {
        /// The source bucket.
        #[n(0)]
        source: String,
        /// The command that created the source.
        #[n(1)]
        source_created: OrderKey,
        /// The point in its history.
        #[n(2)]
        at: Point,
    },
    /// Change the versioning, unless the bucket has a base.
    #[n(2)]
    Versioning(#[n(0)] Versioning),
}

impl Hosting {
    /// Whether the plan brings back the keys of a cancelled move.
    #[must_use]
    pub fn is_returning(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| Some(&plan.goal) == self.origin.as_ref())
    }

    pub(super) fn admits(&self, key: Option<&str>) -> Result<(), Refusal> {
        let is_owner = || key.map_or_else(|| self.route.has(self.here), |key| self.route.owner(key) == self.here);
        match self.state {
            // The route of an orphan is obsolete.
            ShardState::Orphaned => Err(Refusal::WrongGroup),
            ShardState::Blocking => Err(GroupRefusal::Orphaned.into()),
            _ if !is_owner() => Err(Refusal::WrongGroup),
            _ if self.is_stale => Err(GroupRefusal::Stale.into()),
            ShardState::Closed => Err(GroupRefusal::Closing.into()),
            ShardState::Open => self.gate.as_ref().map_or(Ok(()), |gate| gate.admits(key)),
        }
    }

    /// Whether a group keeps a copy of this row.
    pub(crate) fn is_copied_by(&self, group: GroupId) -> bool {
        self.here == group || self.route.has(group) || self.visited.contains(&group)
    }
}

/// Exists in the root once a group or a location was added (`Xd`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct DirectoryRow {
    /// The last command that changed the map.
    #[n(0)]
    pub(crate) changed: OrderKey,
    #[n(1)]
    pub(crate) default_location: Option<String>,
    #[n(2)]
    pub(crate) s3_region: String,
    /// The number of [`FormerOwnersRow`]s.
    #[n(3)]
    pub(crate) former_names: u64,
    /// Former owners that got no row because of the limit. They count for every name.
    #[n(4)]
    pub(crate) former_of_any: Vec<GroupId>,
    /// That of the last restore or rescue.
    #[n(5)]
    pub(crate) generation: Option<Generation>,
    /// The last command that gave keys to another group.
    #[n(6)]
    pub(crate) handed_over: Option<OrderKey>,
    /// Whether the root has recorded every backup for as long as this row exists.
    #[cbor(n(7), skip_if = "is_default")]
    pub(crate) records_backups: bool,
    /// Whether a restore may have lost retired secrets that no group had copied.
    #[cbor(n(8), skip_if = "is_default")]
    pub(crate) lacks_retired_secrets: bool,
}

/// Exists in the root once a backup has begun (`Xb`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct BackupsRow {
    /// The creation time and the position of the backups that began after the newest complete one, oldest first.
    #[n(0)]
    pub(crate) begun: Vec<(u64, Timestamp)>,
    /// The position at which the newest complete backup began.
    #[n(1)]
    pub(crate) complete: Option<Timestamp>,
    #[n(2)]
    pub(crate) last: Option<CompleteBackup>,
}

/// The backup that was last reported as complete.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct CompleteBackup {
    /// When it was taken, by the clock of one member, in Unix milliseconds.
    #[n(0)]
    pub created_ms: u64,
    /// The ID of the access key that took it.
    #[n(1)]
    pub access_key: String,
    /// The secret with which that key signed, sealed under the cluster key; empty if it is unknown.
    #[cbor(n(2), with = "types::object::cbor_bytes")]
    pub sealed_secret: bytes::Bytes,
}

/// An entry of an outbox (`Xo`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct OutboxRow {
    #[n(0)]
    pub(crate) subject: Subject,
    #[n(1)]
    pub(crate) at: Timestamp,
}

/// The progress of a [`Task`] (`Xt`). It outlives the task, for the node that waits for the outcome.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct TaskRow {
    #[n(0)]
    pub(crate) bucket: String,
    /// The groups that have not accepted it; empty once it is finished.
    #[n(1)]
    pub(crate) waiting: Vec<GroupId>,
    #[n(2)]
    pub(crate) outcome: Option<Outcome>,
}

/// The groups that held deleted buckets of a name (`Xf`). Their ledgers may still name the objects.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct FormerOwnersRow(#[n(0)] pub(crate) Vec<GroupId>);

/// The route of a bucket that its owner has deleted (`Xk`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct RetainedRouteRow {
    #[n(0)]
    pub(crate) route: Route,
    #[n(1)]
    pub(crate) deleted: Timestamp,
}

row!(RetainedRouteRow, "retained route");
row!(BackupsRow, "backups");
row!(GroupRow, "group");
row!(StandingRow, "standing");
row!(DirectoryRow, "group directory");
row!(OutboxRow, "outbox");
row!(TaskRow, "task");
row!(FormerOwnersRow, "former owners");
row!(Location, "location");
row!(Verdict, "verdict");
