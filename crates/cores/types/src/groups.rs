//! Several groups in one cluster (`docs/internals/formats/groups.md`). From cluster version 6 on.
//!
//! The root group orders identities and bucket settings, and the other groups copy them. This file has the commands and the limits,
//! `map` what routers cache, `exchange` the messages between a group and the root, `moves` those that move a bucket, and
//! `recovery` those that bring a restored root up to date.

mod exchange;
mod map;
mod moves;
mod recovery;

use core::fmt;

use minicbor::{Decode, Encode};

pub use exchange::{Adoption, Generation};
pub use exchange::{Delivery, Item, Page, Phase, Position, Profile, Reply, Report, Subject, Term, Verdict};
pub use map::{GroupInfo, GroupState, Inheritance, Location, Map, Route, Shard, Span, Tenure};
pub use moves::{Bookmark, Claim, Destination, FrozenBucket, MoveStep, MovedRow, Plan, Pull, Pulled, RowPage, Terms};
pub use moves::{CLAIMS_MAX, FREEZE_MS_MAX, REASON_LEN_MAX, Transfer, Value};
pub use recovery::{Offer, Pledge, Stamp};

use crate::command::PutNode;
use crate::notify::Cursor;
use crate::{Epoch, GroupId, Op, OrderKey, Refusal, ReplicaId};

/// Groups of a cluster, including the root.
pub const GROUPS_MAX: usize = 64;
/// The highest group number. The number of a removed group is not used again.
pub const GROUP_ID_MAX: u32 = 1024;
/// The size of each group's range of replica numbers.
pub const REPLICAS_PER_GROUP: u32 = 100_000;
/// The name of the root group.
pub const ROOT_NAME: &str = "root";
/// Bytes of the name of a group or a location.
pub const NAME_LEN_MAX: usize = 63;
/// Regions that a group can be limited to.
pub const REGIONS_MAX: usize = 32;
/// Locations of a cluster.
pub const LOCATIONS_MAX: usize = 256;
/// Entries in the outbox of one group. One more drops the oldest, and the group then copies everything again.
pub const OUTBOX_MAX: u64 = 4096;
/// Items of one delivery.
pub const DELIVERY_ITEMS_MAX: usize = 256;
/// Bytes of the rows in one delivery, unless it has a single item.
pub const DELIVERY_LEN_MAX: usize = 1024 * 1024;
/// Bytes of the rows of one item: all settings of a bucket that has a location.
pub const ITEM_LEN_MAX: usize = 3 * 1024 * 1024;
/// Tasks that the root stores, and verdicts in one report. A new task replaces the oldest finished one.
pub const TASKS_MAX: usize = 1024;
/// Orphaned buckets that one report names.
pub const ORPHANS_MAX: usize = 100;

impl GroupId {
    /// The first group of a cluster.
    pub const ROOT: Self = Self(1);

    /// The group that a replica belongs to.
    #[must_use]
    pub fn of(replica: ReplicaId) -> Self {
        Self((replica.0 / REPLICAS_PER_GROUP).max(1))
    }

    /// The number of the group's first node.
    #[must_use]
    pub fn first_replica(self) -> ReplicaId {
        let base = if self == Self::ROOT { 0 } else { self.0.saturating_mul(REPLICAS_PER_GROUP) };
        ReplicaId(base.saturating_add(1))
    }
}

impl OrderKey {
    /// The group whose ledger has this entry. `None` for the entries of a block, a restore or a rescue, which no replica coordinates.
    #[must_use]
    pub fn group(self) -> Option<GroupId> {
        (!matches!(self.id.replica.0, 0 | u32::MAX)).then(|| GroupId::of(self.id.replica))
    }
}

/// See [`Op::Group`]. The root executes the numbers below 16 and 25, and the other groups 21, 22 and 24. Any group executes the rest.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum GroupOp {
    /// Adds a group, and returns [`Outcome::Group`](crate::Outcome::Group). Until the group has a node, a repetition returns the same.
    #[n(0)]
    Add {
        /// See [`is_name`].
        #[n(0)]
        name: String,
        /// The regions of its nodes and vaults, strictly rising; empty for any.
        #[n(1)]
        regions: Vec<String>,
        /// The members that it needs before it gets buckets, from 1.
        #[n(2)]
        size: u32,
    },
    /// Records the first node of a new or restored group.
    #[n(1)]
    Found(#[n(0)] Founding),
    /// Removes a group that has no bucket and is in no location.
    #[n(2)]
    Remove {
        /// The group.
        #[n(0)]
        group: GroupId,
        /// Even if it has reported orphaned buckets.
        #[n(1)]
        force: bool,
    },
    /// Adds or changes a location. Existing buckets keep their groups.
    #[n(3)]
    PutLocation {
        /// The location.
        #[n(0)]
        location: Location,
        /// Whether buckets without a `LocationConstraint` go there.
        #[n(1)]
        is_default: bool,
        /// Whether an existing location of this name may be changed.
        #[n(2)]
        replaces: bool,
        /// The cluster's S3 region: the one `LocationConstraint` that is accepted without being a location.
        #[n(3)]
        s3_region: String,
    },
    /// Removes the location of this name, which must have no bucket.
    #[n(4)]
    RemoveLocation(#[n(0)] String),
    /// Begins a new term for a group, which then copies everything again.
    #[n(5)]
    Resync(#[n(0)] GroupId),
    /// Records what a group has reported.
    #[n(6)]
    Confirm(#[n(0)] Report),
    /// Gives up the deletion of a bucket that this task began, and reopens its shards. Other tasks continue.
    #[n(7)]
    Cancel(#[n(0)] OrderKey),
    /// Removes a group that is lost for good, deletes its buckets and takes it out of every location. Returns
    /// [`Outcome::Progress`](crate::Outcome::Progress) while it has more buckets than one command handles.
    #[n(8)]
    RemoveLost {
        /// The group.
        #[n(0)]
        group: GroupId,
        /// It must have left a change unconfirmed for this many seconds.
        #[n(1)]
        silent_s: u32,
        /// Whether buckets that also have shards in other groups may continue without the objects in this one.
        #[n(2)]
        drops_shards: bool,
    },
    /// The first command of a root that was restored beside running groups. It records their members, expects those that it does
    /// not know, and then does as for `Restored`. From cluster version 7 on.
    #[n(9)]
    Rejoin {
        /// The only member after the restore.
        #[n(0)]
        founder: ReplicaId,
        /// The running groups, as one of them knows them.
        #[n(1)]
        groups: Vec<GroupInfo>,
    },
    /// Takes a page of a group's rows into a restored root, and records the group if the root's backup predates it. Returns
    /// [`Outcome::Progress`](crate::Outcome::Progress) if the page must be repeated. From cluster version 7 on.
    #[n(10)]
    Adopt(#[n(0)] Box<Adoption>),
    /// Plans moves for the buckets of a group, which gets no new ones. Returns [`Outcome::Progress`](crate::Outcome::Progress)
    /// while it has more buckets than one command handles. From cluster version 7 on.
    #[n(11)]
    Drain {
        /// The group.
        #[n(0)]
        group: GroupId,
        /// For buckets whose location has no other group. Its location may be empty. `None` ends the drain.
        #[n(1)]
        fallback: Option<Destination>,
    },
    /// One step of a move. From cluster version 7 on.
    #[n(16)]
    Move {
        /// The bucket.
        #[n(0)]
        bucket: String,
        /// The step.
        #[n(1)]
        step: MoveStep,
    },
    /// Marks a restored copy, which must not act on the vaults and targets of its source. From cluster version 7 on.
    #[n(17)]
    Quarantine,
    /// Ends the quarantine, if there is one, and gives the vaults new folders. From cluster version 7 on.
    #[n(18)]
    Release,
    /// Marks a join token as used without admitting a node: the token of a founder or of a restore. A repetition with the same
    /// identity changes nothing.
    #[n(19)]
    SpendToken {
        /// As in [`AdmitNode`](crate::command::AdmitNode).
        #[cbor(n(0), with = "minicbor::bytes")]
        token: [u8; 32],
        /// When the token expires, in seconds since the Unix epoch.
        #[n(1)]
        expires_s: u64,
        /// The key for the mesh of the node that uses it.
        #[cbor(n(2), with = "minicbor::bytes")]
        identity: [u8; 32],
        /// That node.
        #[n(3)]
        replica: ReplicaId,
    },
    /// Executed by a restore or a rescue. The root begins a generation, and a term for every group. Any other group does as for `Suspend`.
    #[n(20)]
    Restored {
        /// The only member after the restore.
        #[n(0)]
        founder: ReplicaId,
    },
    /// Applies what the root has sent.
    #[n(21)]
    Deliver {
        /// The changes.
        #[n(0)]
        delivery: Delivery,
        /// The end of this group's ledger, where events for a new notification target start.
        #[n(1)]
        ledger_end: Cursor,
    },
    /// Marks the copied rows as stale. The group refuses requests until it has copied them again.
    #[n(22)]
    Suspend,
    /// Deletes contents of the orphaned bucket of this name. Returns [`Outcome::Progress`](crate::Outcome::Progress) while some are
    /// left, and [`Outcome::Done`](crate::Outcome::Done) when the bucket is gone. For a bucket with
    /// [missing](GroupRefusal::Missing) keys, gives those up instead.
    #[n(23)]
    Purge(#[n(0)] String),
    /// Like `Remove`, for a group whose ledger another group keeps. From cluster version 8 on.
    #[n(12)]
    Retire {
        /// The group.
        #[n(0)]
        group: GroupId,
        /// As in `Remove`.
        #[n(1)]
        force: bool,
        /// The group that keeps the ledger.
        #[n(2)]
        heir: GroupId,
        /// The ledgers that the heir has copied: the group's own, and those that the group had inherited. `None` only
        /// records the heir, before the copy begins.
        #[n(3)]
        copied: Option<Vec<GroupId>>,
    },
    /// Gives up an unfinished handover of a group's ledger. From cluster version 8 on.
    #[n(13)]
    Disinherit {
        /// The group.
        #[n(0)]
        group: GroupId,
        /// `None` keeps the handover from completing. A second command names the first, once the heir has deleted its copy.
        #[n(1)]
        deleted: Option<OrderKey>,
    },
    /// Precedes the root's snapshot for the backup with this creation time, which serves only as a name. From cluster version 8 on.
    #[n(14)]
    BeginBackup(#[n(0)] u64),
    /// Records that the backup with this creation time is complete for all groups, and the sealed secret of its access key,
    /// which may be empty. From cluster version 8 on.
    #[n(15)]
    CompleteBackup(#[n(0)] u64, #[cbor(n(1), with = "crate::object::cbor_bytes")] bytes::Bytes),
    /// Makes a group refuse all roots before a restored one. From cluster version 9 on.
    #[n(24)]
    Pledge(#[n(0)] Pledge),
    /// Lets a restored root continue without the rows of a silent group. From cluster version 9 on.
    #[n(25)]
    Skip(#[n(0)] GroupId),
    /// Changes the backup schedule, or the record of its runs. From cluster version 9 on.
    #[n(26)]
    Schedule(#[n(0)] Box<crate::backups::ScheduleChange>),
}

impl From<GroupOp> for Op {
    fn from(op: GroupOp) -> Self {
        Self::Group(Box::new(op))
    }
}

/// See [`GroupOp::Found`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Founding {
    /// The group.
    #[n(0)]
    pub group: GroupId,
    /// Its only member.
    #[n(1)]
    pub founder: PutNode,
    /// The epoch in which that is so: 1 for a new group, and more for a restored one.
    #[n(2)]
    pub epoch: Epoch,
}

/// Why a command or a read is refused in a cluster of several groups. See also [`Refusal::WrongGroup`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum GroupRefusal {
    /// The bucket is being deleted or handed to another group, or has been. Ask the root for the route, and try again.
    #[n(0)]
    Closing,
    /// The group has no current copy of the root's rows. Try again.
    #[n(1)]
    Stale,
    /// The group holds objects of an earlier bucket of this name.
    #[n(2)]
    Orphaned,
    /// A sharded bucket has no snapshots, history window, rollbacks or forks.
    #[n(3)]
    Sharded,
    /// The `LocationConstraint` is neither a location nor the cluster's S3 region.
    #[n(4)]
    UnknownLocation,
    /// Too few groups of the location are complete.
    #[n(5)]
    Forming,
    /// The new bucket needs a group that does not respond. Try again.
    #[n(30)]
    Unreachable,
    /// The name keeps the location and the groups of a deleted bucket.
    #[n(31)]
    LocationRetained,
    /// Another task for the bucket is not finished, or too many tasks are not. Try again.
    #[n(6)]
    Busy,
    /// No group has this number.
    #[n(7)]
    NoSuchGroup,
    /// No location has this name.
    #[n(8)]
    NoSuchLocation,
    /// A group or a location has this name.
    #[n(9)]
    Exists,
    /// The group has its first node, or the sender belongs to a group that was replaced by a restore.
    #[n(10)]
    Replaced,
    /// The delivery does not follow the group's position.
    #[n(11)]
    OutOfOrder,
    /// The group was restored from a backup that predates the move of these keys into it.
    #[n(32)]
    Missing,
}

impl fmt::Display for GroupRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closing => "the bucket is being deleted, or handed to another group; try again",
            Self::Stale => "the group has not yet copied keys and bucket settings from the root group; try again",
            Self::Orphaned => {
                "since a restore, the group holds objects of an earlier bucket of this name; an administrator must purge them"
            }
            Self::Sharded => "a bucket that is sharded across groups has no snapshots, history window or forks",
            Self::UnknownLocation => "the location constraint is neither a location of this cluster nor its S3 region",
            Self::Forming => "the location has no group left, or one that is still waiting for its members",
            Self::Unreachable => "the bucket was not created, because a group that it needs does not respond",
            Self::LocationRetained => {
                "this name keeps the location of a deleted bucket; create it without a location, or ask an administrator"
            }
            Self::Busy => "the bucket is moving, or an earlier change is still waiting for its groups; try again",
            Self::NoSuchGroup => "there is no such group",
            Self::NoSuchLocation => "there is no such location",
            Self::Exists => "a group or location of this name exists",
            Self::Replaced => "the group has been started or restored by another node",
            Self::Missing => {
                "the group was restored from a backup that predates the move of this bucket into it; see `entangle group list`"
            }
            Self::OutOfOrder => "the delivery does not follow the group's position",
        })
    }
}

impl From<GroupRefusal> for Refusal {
    fn from(refusal: GroupRefusal) -> Self {
        Self::Group(refusal)
    }
}

/// Whether a group or a location may have this name: 1 to 63 lower-case letters, digits and hyphens, beginning with a letter.
#[must_use]
pub fn is_name(name: &str) -> bool {
    name.len() <= NAME_LEN_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}
