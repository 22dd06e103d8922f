//! The rows for the history of a bucket (`docs/internals/formats/history.md`).

use minicbor::{Decode, Encode};
use types::history::{Contents, Origin, Schedule};
use types::{OrderKey, ReplicaId, Timestamp};

use super::codec::Row;
use super::object::ObjectRow;

/// What a write needs to know about the history of its bucket. Part of the bucket's row.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct History {
    /// The greatest position of a snapshot.
    #[n(0)]
    pub newest: Option<OrderKey>,
    /// The window, if it is on.
    #[n(1)]
    pub window: Option<Window>,
    /// The schedule, if there is one.
    #[n(2)]
    pub schedule: Option<Schedule>,
    /// When the schedule last took a snapshot.
    #[n(3)]
    pub scheduled_at: Timestamp,
    /// Where unsettled keys read from.
    #[n(4)]
    pub base: Option<Base>,
    /// The longer window that the bucket had until recently.
    #[n(5)]
    pub former: Option<FormerWindow>,
}

/// A window that was shortened or turned off. Its history is still recorded and kept, but is not readable.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FormerWindow {
    /// The window, as if it had not been shortened.
    #[n(0)]
    pub window: Window,
    /// Until when a longer window gets this history back.
    #[n(1)]
    pub until: Timestamp,
}

/// The period in which a bucket can be read as of any time.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Window {
    /// Its length in seconds.
    #[n(0)]
    pub keep_s: u64,
    /// The oldest readable time.
    #[n(1)]
    pub horizon: Timestamp,
    /// The periods in which the bucket had a base, oldest first, each without its end. They cannot be read.
    #[n(2)]
    pub gaps: Vec<(Timestamp, Timestamp)>,
}

/// The snapshot that a fork starts from, or that a bucket is being rolled back to.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Base {
    /// The command that set it.
    #[n(0)]
    pub id: OrderKey,
    /// The bucket of the snapshot: for a rollback, the bucket itself.
    #[n(1)]
    pub source: String,
    /// The name of the snapshot.
    #[n(2)]
    pub snapshot: String,
    /// Its position.
    #[n(3)]
    pub position: OrderKey,
    /// Whether all keys are to be settled: a rollback, or a fork that is being detached.
    #[n(4)]
    pub is_settling: bool,
    /// Absent for a fork, and for a rollback that began before cluster version 7.
    #[n(5)]
    pub rollback: Option<Rollback>,
}

/// The terms of a rollback. They are fixed when it begins, so that an upgrade cannot change what it has already shown.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Rollback {
    /// Who asked for it. The ledger attributes its changes to this principal.
    #[n(0)]
    pub principal: String,
    /// Whether objects get their old ACLs even where those allow more than the present ones.
    #[n(1)]
    pub restores_acls: bool,
}

/// A snapshot (`S`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SnapshotRow {
    /// It holds the writes that are ordered before this.
    #[n(0)]
    pub position: OrderKey,
    /// The command that took it. This is the position, unless the snapshot pins an earlier time.
    #[n(1)]
    pub created: OrderKey,
    /// Who took it; empty for the schedule.
    #[n(2)]
    pub principal: String,
    /// Why it was taken.
    #[n(3)]
    pub origin: Origin,
    /// Until when it cannot be deleted, in Unix milliseconds.
    #[n(4)]
    pub retain_until_ms: Option<u64>,
    /// How many forks and rollbacks read from it.
    #[n(5)]
    pub users: u32,
    /// Its seal, complete or not.
    #[n(6)]
    pub seal: Option<Seal>,
    /// For the undo snapshot of a rollback that changed only the lifecycle rules: the order key of the rules that it left.
    #[n(7)]
    pub lifecycle_left: Option<OrderKey>,
}

/// The seal of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Seal {
    /// The command that started it.
    #[n(0)]
    pub id: OrderKey,
    /// Salts the leaves.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub salt: [u8; 32],
    /// What each member has found so far.
    #[n(2)]
    pub attestations: Vec<(ReplicaId, Contents)>,
    /// Present once a majority agrees.
    #[n(3)]
    pub proof: Option<Proof>,
}

/// The ledger's statement about the contents of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Proof {
    /// The ledger entry.
    #[n(0)]
    pub order: OrderKey,
    /// What it states.
    #[n(1)]
    pub contents: Contents,
}

/// Keeps the bytes of a version for the history rows that refer to them (`H`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct HoldRow {
    /// How many history rows do.
    #[n(0)]
    pub(crate) rows: u64,
    /// The version, once it has left the bucket. From then on this row owns the bytes.
    #[n(1)]
    pub(crate) retired: Option<ObjectRow>,
}

/// Marks a key as settled (`M`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct MarkRow {
    /// The [`Base::id`] that the key no longer reads from.
    #[n(0)]
    pub(crate) base: OrderKey,
}

row!(SnapshotRow, "snapshot");
row!(HoldRow, "hold");
row!(MarkRow, "settle mark");

impl History {
    /// Whether the bucket can be read as of a time that has passed.
    #[must_use]
    pub fn covers(&self, time: Timestamp) -> bool {
        let Some(window) = &self.window else { return false };
        let had_base = window.gaps.iter().any(|(from, to)| (*from..*to).contains(&time))
            || self.base.as_ref().is_some_and(|base| time >= base.id.timestamp);
        time >= window.horizon && !had_base
    }

    /// Whether the bucket has snapshots, a window or a schedule.
    #[must_use]
    pub fn is_configured(&self) -> bool {
        self.newest.is_some() || self.window.is_some() || self.schedule.is_some()
    }

    /// The window whose history is kept.
    pub(crate) fn kept_window(&self) -> Option<&Window> {
        self.former.as_ref().map(|former| &former.window).or(self.window.as_ref())
    }

    pub(crate) fn windows_mut(&mut self) -> impl Iterator<Item = &mut Window> {
        self.window.iter_mut().chain(self.former.as_mut().map(|former| &mut former.window))
    }

    /// Whether writes need this record even if the bucket has no history rows.
    pub(crate) fn is_active(&self) -> bool {
        self.is_configured() || self.base.is_some() || self.former.is_some()
    }

    /// Whether the schedule should take a snapshot. It waits while the bucket has a base.
    pub(crate) fn is_snapshot_due(&self, now: Timestamp) -> bool {
        let interval = |time: Timestamp| time.unix_secs().checked_div(self.schedule?.every_s);
        self.base.is_none() && interval(now) > interval(self.scheduled_at)
    }
}

impl Window {
    /// The first whole millisecond after the horizon that is in no gap, in Unix time.
    #[must_use]
    pub fn oldest_ms(&self) -> u64 {
        self.gaps.iter().fold(self.horizon.unix_ms() + 1, |oldest_ms, (from, to)| {
            if (from.unix_ms()..=to.unix_ms()).contains(&oldest_ms) { to.unix_ms() + 1 } else { oldest_ms }
        })
    }

    /// The time that the horizon may be raised to.
    pub(crate) fn start(&self, now: Timestamp) -> Timestamp {
        now.minus_ns(self.keep_s.saturating_mul(1_000_000_000))
    }
}

impl SnapshotRow {
    /// Whether its retention date is still ahead.
    #[must_use]
    pub fn is_retained(&self, now: Timestamp) -> bool {
        self.retain_until_ms.is_some_and(|until_ms| until_ms > now.unix_ms())
    }

    /// Whether its contents must not change, so that neither an erasure nor an automatic deletion touches it.
    pub(crate) fn is_preserved(&self, now: Timestamp) -> bool {
        self.is_retained(now) || self.seal.is_some()
    }
}
