//! Moving keys of a bucket from one group to another (`docs/internals/formats/moves.md`). From cluster version 7 on.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use super::map::{Route, Span};
use crate::object::{PlacementId, cbor_bytes};
use crate::storage::Rule;
use crate::{GroupId, OrderKey, ReplicaId, Timestamp};

/// Routes in one report.
pub const CLAIMS_MAX: usize = 100;
/// Bytes of the reason for which a move was given up.
pub const REASON_LEN_MAX: usize = 512;
/// The longest freeze, in milliseconds. Routers hold a request for 5 s.
pub const FREEZE_MS_MAX: u32 = 4000;

/// The value of a row, as its group stores it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct Value(#[cbor(n(0), with = "cbor_bytes")] pub Bytes);

/// What an administrator has allowed and limited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Terms {
    /// Bytes per second of the first copy.
    #[n(0)]
    pub rate: Option<u64>,
    /// The bucket may leave a strict location.
    #[n(1)]
    pub leaves_strict: bool,
    /// The new groups use their default placement instead of the bucket's rule.
    #[n(2)]
    pub default_placement: bool,
}

/// Where a bucket is to go.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Destination {
    /// The location.
    #[n(0)]
    pub location: String,
    /// For a split, the number of groups; 0 for all of the location. A move keeps the number, as far as the location allows.
    #[n(1)]
    pub shards: Option<u16>,
    /// The terms.
    #[n(2)]
    pub terms: Terms,
}

/// One attempt to move one span. A move or a split consists of such transfers, one after the other.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Transfer {
    /// The root's command that ordered it.
    #[n(0)]
    pub id: OrderKey,
    /// The hashes.
    #[n(1)]
    pub span: Span,
    /// The source.
    #[n(2)]
    pub from: GroupId,
    /// The target.
    #[n(3)]
    pub to: GroupId,
}

/// A move in progress. Part of the bucket's row.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Plan {
    /// The route at the end.
    #[n(0)]
    pub goal: Route,
    /// The terms.
    #[n(1)]
    pub terms: Terms,
    /// The present transfer.
    #[n(2)]
    pub transfer: Transfer,
}

/// A route that a group knows, and that is ahead of the root's.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Claim {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The command that created it.
    #[n(1)]
    pub created: OrderKey,
    /// The route.
    #[n(2)]
    pub route: Route,
}

/// See [`GroupOp::Move`](super::GroupOp::Move). The root executes the numbers below 10.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum MoveStep {
    /// Begins a move or a split, or changes the terms of the same one.
    #[n(0)]
    Start(#[n(0)] Destination),
    /// Ends a move. From cluster version 8 on, spans that were handed over return.
    #[n(1)]
    Cancel {
        /// Only while this is the present transfer.
        #[n(0)]
        id: Option<OrderKey>,
        /// Why it cannot succeed.
        #[n(1)]
        reason: Option<String>,
    },
    /// Gives the keys of a lost group to a group that has a copy of them. From cluster version 8 on.
    #[n(2)]
    Inherit {
        /// The lost group.
        #[n(0)]
        lost: GroupId,
        /// It must have left a change unconfirmed for this many seconds.
        #[n(1)]
        silent_s: u32,
        /// The group with the copy.
        #[n(2)]
        heir: GroupId,
    },
    /// Sends the bucket to a group that holds an orphan of it, so that the group learns its owners. From cluster version 8 on.
    #[n(3)]
    Introduce {
        /// The group with the orphan.
        #[n(0)]
        group: GroupId,
        /// The command that created the orphan's bucket.
        #[n(1)]
        created: OrderKey,
    },
    /// The source begins to queue the changes of this transfer.
    #[n(10)]
    Begin(#[n(0)] OrderKey),
    /// The source stops serving the span.
    #[n(11)]
    Freeze {
        /// The transfer.
        #[n(0)]
        id: OrderKey,
        /// After this time, any member of the source proposes [`MoveStep::Thaw`].
        #[n(1)]
        within_ms: u32,
    },
    /// The source ends this freeze, unless it has given the span away.
    #[n(12)]
    Thaw(#[n(0)] OrderKey),
    /// The source gives the span away as of this freeze, and asks the root to record that.
    #[n(13)]
    Give(#[n(0)] OrderKey),
    /// The target begins a transfer.
    #[n(20)]
    Open {
        /// The transfer.
        #[n(0)]
        id: OrderKey,
        /// The node that started or last restored the source.
        #[n(1)]
        founder: ReplicaId,
        /// The placement rule of the bucket in the source.
        #[n(2)]
        rule: Option<Rule>,
    },
    /// The target gives bodies of the source new names, and keeps garbage collection from them.
    #[n(21)]
    Pin {
        /// The transfer.
        #[n(0)]
        id: OrderKey,
        /// Their names in the source.
        #[n(1)]
        bodies: Vec<PlacementId>,
    },
    /// The target stores rows.
    #[n(22)]
    Store(#[n(0)] Box<RowPage>),
    /// The target begins to serve a span that the root has given it, once its clock has passed the freeze.
    #[n(23)]
    Activate,
    /// The target gives up its copy as of this freeze, which the source will never give, or any copy of this transfer.
    #[n(24)]
    Abandon(#[n(0)] OrderKey),
    /// The target may send events, because the source has sent those before this freeze.
    #[n(25)]
    Settle(#[n(0)] OrderKey),
    /// Either group deletes some of the rows that a transfer has left.
    #[n(30)]
    Clear,
    /// A former source gives up the spare copy that it has kept since this handover. This and the following steps exist from
    /// cluster version 8 on.
    #[n(31)]
    Discard(#[n(0)] Timestamp),
    /// An owner gives keys of this span, whose rows it lacks, to a group that has a copy of them.
    #[n(32)]
    Cede(#[n(0)] Span, #[n(1)] GroupId),
    /// An owner serves its kept copy of the keys whose rows it lacks.
    #[n(33)]
    Adopt,
    /// The target keeps its copy as of this freeze as an orphan, because a restored source does not know the transfer.
    #[n(34)]
    Orphan(#[n(0)] OrderKey),
    /// Like [`MoveStep::Cede`], also for keys that the owner serves. Their rows become an orphan.
    #[n(35)]
    Yield(#[n(0)] Span, #[n(1)] GroupId),
    /// Like [`GroupOp::Purge`](super::GroupOp::Purge), after the proposer has checked the locked versions.
    #[n(36)]
    Purge {
        /// The command that created the bucket that was checked.
        #[n(0)]
        created: OrderKey,
        /// When the group's holding had last changed before the check.
        #[n(1)]
        changed: Timestamp,
    },
    /// A former source turns its spare copy into an orphan, because an owner is about to give up missing keys.
    #[n(37)]
    Keep,
}

/// Where the next page begins.
#[derive(Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Bookmark {
    /// The kind of rows.
    #[n(0)]
    pub stage: u8,
    /// The lowest key of a row of that kind.
    #[n(1)]
    pub from: Value,
    /// If that row has parts under this holder, those below this number were sent.
    #[n(2)]
    pub part: Option<(OrderKey, u16)>,
}

/// Rows of the source, as they were when it responded.
#[derive(Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct RowPage {
    /// The target's last command that changed its bookmark. The page applies only if there was none since.
    #[n(0)]
    pub follows: OrderKey,
    /// The rows.
    #[n(1)]
    pub rows: Vec<MovedRow>,
    /// The bookmark after them.
    #[n(2)]
    pub next: Bookmark,
    /// Present if the span is frozen, and nothing follows.
    #[n(3)]
    pub end: Option<FrozenBucket>,
}

/// The end of a transfer.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FrozenBucket {
    /// The source's [`MoveStep::Freeze`].
    #[n(0)]
    pub freeze: OrderKey,
    /// The source's row of the bucket, for what only that group knows.
    #[n(1)]
    pub row: Value,
    /// Whether the bucket has copies in other stores, and they hold nothing newer than the source. From cluster version 9 on.
    #[cbor(n(2), skip_if = "crate::attributes::is_default")]
    pub knows_copies: bool,
    /// The time of the oldest change that one of those copies lacks.
    #[n(3)]
    pub copies_behind_since: Option<Timestamp>,
}

/// A row, with what belongs to it.
#[derive(Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct MovedRow {
    /// Its key, whose first byte also tells the table.
    #[n(0)]
    pub key: Value,
    /// Empty if there is no such row.
    #[n(1)]
    pub value: Value,
    /// Its inline bytes, or its part index.
    #[n(2)]
    pub attached: Value,
    /// The first and the last number of the parts that this replaces.
    #[n(3)]
    pub numbers: Option<(u16, u16)>,
    /// The number, the row and the inline bytes of each of those that exists.
    #[n(4)]
    pub parts: Vec<(u16, Value, Value)>,
}

impl MovedRow {
    /// Its bytes in a page, about.
    #[must_use]
    pub fn held_len(&self) -> usize {
        let parts: usize = self.parts.iter().map(|(_, row, inline)| row.0.len() + inline.0.len() + 16).sum();
        self.key.0.len() + self.value.0.len() + self.attached.0.len() + parts + 32
    }
}

/// The keys of objects must not reach a log.
impl core::fmt::Debug for Bookmark {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "stage {}", self.stage)
    }
}

impl core::fmt::Debug for RowPage {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let freeze = self.end.as_ref().map(|end| end.freeze);
        write!(f, "{} rows up to {:?}, frozen by {freeze:?}", self.rows.len(), self.next)
    }
}

/// What a target asks its source, again and again.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Pull {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The transfer.
    #[n(1)]
    pub transfer: Transfer,
    /// [`RowPage::follows`], and where to continue; `None` before [`MoveStep::Open`].
    #[n(2)]
    pub position: Option<(OrderKey, Bookmark)>,
    /// The freeze as of which the target has every row.
    #[n(3)]
    pub complete: Option<OrderKey>,
    /// Asks for a freeze of so many milliseconds.
    #[n(4)]
    pub freeze_ms: Option<u32>,
}

/// The response to a [`Pull`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Pulled {
    /// The source queues changes. These are the fields of [`MoveStep::Open`].
    #[n(0)]
    Begun(#[n(0)] ReplicaId, #[n(1)] Option<Rule>),
    /// The next rows, and whether the source has no more for now.
    #[n(1)]
    Page(#[n(0)] Box<RowPage>, #[n(1)] bool),
    /// The source has given the span away.
    #[n(2)]
    Given,
    /// The source, which this node started or last restored, does not know the transfer, or no longer.
    #[n(3)]
    Unknown(#[n(0)] ReplicaId),
    /// The source is not ready, for this reason.
    #[n(4)]
    Wait(#[n(0)] String),
    /// The transfer is impossible, for this reason.
    #[n(5)]
    Refused(#[n(0)] String),
}
