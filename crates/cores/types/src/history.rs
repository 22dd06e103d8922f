//! Commands for the history of a bucket: snapshots, the window, rollbacks, forks and seals. They need cluster version 6 or later.

use core::fmt;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::object::cbor_bytes;
use crate::{Op, OrderKey, ReplicaId, Slot, SlotSet, Timestamp};

/// The limit on a bucket's snapshots. Each [`Origin`] is counted separately, so manual snapshots cannot block a rollback.
pub const SNAPSHOTS_MAX: usize = 1000;
/// The longest snapshot name, in bytes.
pub const SNAPSHOT_NAME_LEN_MAX: usize = 63;
/// The most keys in one [`Change::Settle`], [`Change::Restore`] or [`Change::Prune`].
pub const HISTORY_KEYS_MAX: usize = 1000;
/// The longest window, and the longest interval of a schedule, in seconds: 3,650 days.
pub const PERIOD_S_MAX: u64 = 3650 * 24 * 60 * 60;
/// The longest time for which the shortening of a window can be reversed, in seconds.
pub const FORMER_WINDOW_S_MAX: u64 = 24 * 60 * 60;

/// See [`Op::History`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct HistoryOp {
    /// The bucket that changes. For [`Change::Fork`], the new bucket.
    #[n(0)]
    pub bucket: String,
    /// What changes.
    #[n(1)]
    pub change: Change,
}

/// What a [`HistoryOp`] does. All but `Settle`, `Restore` and `Prune` touch every slot.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Change {
    /// Takes a snapshot. Returns [`Outcome::Snapshot`](crate::Outcome::Snapshot).
    #[n(0)]
    Create {
        /// Its name: see [`is_snapshot_name`].
        #[n(0)]
        name: String,
        /// Until when it cannot be deleted, in Unix milliseconds.
        #[n(1)]
        retain_until_ms: Option<u64>,
    },
    /// Deletes a snapshot.
    #[n(1)]
    Delete {
        /// Its name.
        #[n(0)]
        name: String,
    },
    /// Sets or extends the retention of a snapshot.
    #[n(2)]
    Retain {
        /// Its name.
        #[n(0)]
        name: String,
        /// Until when it cannot be deleted, in Unix milliseconds.
        #[n(1)]
        until_ms: u64,
    },
    /// Sets the window in which the bucket can be read as of any time.
    #[n(3)]
    SetWindow {
        /// Its length in seconds; `None` turns it off.
        #[n(0)]
        keep_s: Option<u64>,
        /// Whether the caller may shorten the window or turn it off.
        #[n(1)]
        may_shorten: bool,
    },
    /// Sets or removes the schedule. Snapshots that it has taken stay.
    #[n(4)]
    SetSchedule(#[n(0)] Option<Schedule>),
    /// Does what is due: raises the horizon, takes the scheduled snapshot, and deletes the scheduled ones beyond the number to
    /// keep. Returns [`Outcome::Snapshot`](crate::Outcome::Snapshot) if it took one.
    #[n(5)]
    Tick,
    /// Takes a snapshot of the present, which it returns, and makes the bucket read as it did at a point.
    #[n(6)]
    Rollback(#[n(0)] Point),
    /// Creates the bucket as a fork. Returns the snapshot that it starts from.
    #[n(7)]
    Fork {
        /// The source bucket.
        #[n(0)]
        source: String,
        /// The point in the source's history.
        #[n(1)]
        at: Point,
    },
    /// Asks for every key of a fork to be settled, after which it no longer needs its source.
    #[n(8)]
    Detach,
    /// Makes a fork independent at once, without the objects that it still inherits.
    #[n(9)]
    Drop,
    /// Ends a rollback or a detach. The proposer has found no key that is left to settle.
    #[n(10)]
    Finish {
        /// The command that gave the bucket its base.
        #[n(0)]
        base: OrderKey,
    },
    /// Gives keys their own copy of what they inherit from the base. Returns [`Outcome::Progress`](crate::Outcome::Progress).
    #[n(11)]
    Settle {
        /// The bucket of the base.
        #[n(0)]
        source: String,
        /// The keys.
        #[n(1)]
        keys: Vec<String>,
    },
    /// Makes keys what they were at a point, and deletes those that were absent. Returns
    /// [`Outcome::Progress`](crate::Outcome::Progress).
    #[n(12)]
    Restore {
        /// The point.
        #[n(0)]
        at: Point,
        /// The keys.
        #[n(1)]
        keys: Vec<String>,
    },
    /// Removes those of these rows that nothing needs. Returns [`Outcome::Progress`](crate::Outcome::Progress).
    #[n(13)]
    Prune(#[n(0)] Vec<Stale>),
    /// Starts to seal a snapshot. It changes nothing if the snapshot has a seal.
    #[n(14)]
    Seal {
        /// Its name.
        #[n(0)]
        name: String,
        /// Fresh and random; salts the leaves. The ledger does not record it.
        #[cbor(n(1), with = "minicbor::bytes")]
        salt: [u8; 32],
    },
    /// Reports the contents of a snapshot as one member found them.
    #[n(15)]
    Attest(#[n(0)] Attest),
    /// Removes the seal of a snapshot, and its salt.
    #[n(16)]
    Unseal {
        /// Its name.
        #[n(0)]
        name: String,
    },
    /// A [`Change::Rollback`] that also undoes settings. It is one command, so that no lifecycle rule can delete a restored object
    /// and a refused rollback changes nothing. Only the root executes it, because only the root changes settings.
    #[n(17)]
    Recover {
        /// The point.
        #[n(0)]
        at: Point,
        /// Whether the bucket gets the settings of the snapshot. Otherwise only the expiration rules that were put after the point
        /// are disabled.
        #[n(1)]
        restores_settings: bool,
    },
    /// The root's part of a [`Change::Recover`] for a bucket of another group. It changes no object, and no versioning.
    #[n(18)]
    RevertSettings {
        /// The command that created the bucket. A later bucket of the name must not get these settings.
        #[n(0)]
        created: OrderKey,
        /// The change.
        #[n(1)]
        revert: Revert,
    },
    /// The group's part: a [`Change::Rollback`] whose undo snapshot has the settings from before the root's part.
    #[n(19)]
    RollbackReverted {
        /// The point.
        #[n(0)]
        at: Point,
        /// Those settings, as the value of a snapshot's settings row.
        #[cbor(n(1), with = "cbor_bytes")]
        before: Bytes,
    },
    /// A [`Change::RollbackReverted`] for a rollback with settings, which also restores the ACLs of objects. Needs cluster version 7.
    #[n(20)]
    RollbackWithAcls {
        /// The point.
        #[n(0)]
        at: Point,
        /// The settings from before the root's part, as the value of a snapshot's settings row.
        #[cbor(n(1), with = "cbor_bytes")]
        before: Bytes,
    },
    /// Makes the shortening of the window final, so that its history can be pruned. Needs cluster version 7.
    #[n(21)]
    DiscardFormerWindow,
}

/// See [`Change::RevertSettings`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Revert {
    /// Restores the settings in this value of a snapshot's settings row.
    #[n(0)]
    To(#[cbor(n(0), with = "cbor_bytes")] Bytes),
    /// Disables the lifecycle rules that expire objects or versions, if the rules were put after this order key.
    #[n(1)]
    ExpirationAfter(#[n(0)] OrderKey),
}

/// A point in the history of a bucket.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub enum Point {
    /// The snapshot of this name.
    #[n(0)]
    Snapshot(#[n(0)] String),
    /// A time in the window. It includes the commands with exactly this timestamp.
    #[n(1)]
    Time(#[n(0)] Timestamp),
}

/// When snapshots are taken automatically.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Schedule {
    /// The interval in seconds. Intervals start at its multiples since the Unix epoch.
    #[n(0)]
    pub every_s: u64,
    /// How many scheduled snapshots to keep, from 1 to [`SNAPSHOTS_MAX`].
    #[n(1)]
    pub keep: u32,
}

/// Why a snapshot was taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Origin {
    /// On request.
    #[n(0)]
    Manual,
    /// By the schedule.
    #[n(1)]
    Scheduled,
    /// Before a rollback, so that it can be undone.
    #[n(2)]
    Undo,
    /// To hold a time for a fork or a rollback. It is deleted when the last of those ends, unless it is retained or sealed.
    #[n(3)]
    Pinned,
}

/// A row that may no longer be needed.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Stale {
    /// The object key.
    #[n(0)]
    pub key: String,
    /// The write that made the history row; `None` for the key's settle mark.
    #[n(1)]
    pub until: Option<OrderKey>,
}

/// See [`Change::Attest`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Attest {
    /// The name of the snapshot.
    #[n(0)]
    pub name: String,
    /// The [`Change::Seal`] command whose salt was used.
    #[n(1)]
    pub seal: OrderKey,
    /// The member that scanned the snapshot.
    #[n(2)]
    pub member: ReplicaId,
    /// The current members, strictly rising. A majority of them must agree.
    #[n(3)]
    pub members: Vec<ReplicaId>,
    /// What the member found.
    #[n(4)]
    pub contents: Contents,
}

/// A commitment to the objects of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Contents {
    /// The number of objects.
    #[n(0)]
    pub count: u64,
    /// The root of the tree over them.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub root: [u8; 32],
}

/// A snapshot that a command took or used.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Taken {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// It holds the writes that are ordered before this.
    #[n(1)]
    pub position: OrderKey,
}

/// How far a command for several keys got.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Progress {
    /// How many of the keys were handled: at least the first. The command stops when it has changed as much as one command may.
    #[n(0)]
    pub handled: u32,
    /// Objects written.
    #[n(1)]
    pub written: u32,
    /// Objects deleted, or rows pruned.
    #[n(2)]
    pub deleted: u32,
}

/// Why the history of a bucket stands against a command or a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum HistoryRefusal {
    /// No snapshot has this name.
    #[n(0)]
    NoSuchSnapshot,
    /// A snapshot has this name.
    #[n(1)]
    SnapshotExists,
    /// Over [`SNAPSHOTS_MAX`].
    #[n(2)]
    TooManySnapshots,
    /// The snapshot is retained until a later date.
    #[n(3)]
    Retained,
    /// A fork or a rollback reads from the snapshot.
    #[n(4)]
    InUse,
    /// The time is outside the window, or in a period in which the bucket had a base.
    #[n(5)]
    TimeUnavailable,
    /// The caller may not shorten the window.
    #[n(6)]
    WindowShortened,
    /// The bucket is being rolled back.
    #[n(7)]
    RollingBack,
    /// The bucket is a fork that still needs its source.
    #[n(8)]
    IsFork,
    /// The bucket has no base, or another one than the command expects.
    #[n(9)]
    NoSuchBase,
    /// The bucket has snapshots, a window or a schedule.
    #[n(10)]
    HasHistory,
    /// A retained or sealed snapshot contains the key.
    #[n(11)]
    KeyPreserved,
    /// The snapshot has no seal, or another one.
    #[n(12)]
    NoSuchSeal,
}

impl fmt::Display for HistoryRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoSuchSnapshot => "the bucket has no snapshot of this name",
            Self::SnapshotExists => "the bucket already has a snapshot of this name",
            Self::TooManySnapshots => "snapshot limit (1,000 of each kind per bucket) reached; delete some first",
            Self::Retained => "the snapshot is retained until a later date, which cannot be shortened",
            Self::InUse => {
                "a fork or a rollback reads from the snapshot; detach or delete the fork, or wait for the rollback \
                 (`entangle status` reports one that lacks space)"
            }
            Self::TimeUnavailable => "the time is outside the bucket's history window, or during a rollback or fork",
            Self::WindowShortened => "only an administrator may shorten the history window",
            Self::RollingBack => "the bucket is being rolled back; try again when that has finished",
            Self::IsFork => "the bucket is a fork; detach it from its source first",
            Self::NoSuchBase => "the bucket is not a fork, or its fork or rollback has ended",
            Self::HasHistory => "the bucket has snapshots, a history window or a schedule; remove them first",
            Self::KeyPreserved => "a retained or attested snapshot contains the object",
            Self::NoSuchSeal => "the snapshot is not attested",
        })
    }
}

impl From<HistoryRefusal> for crate::Refusal {
    fn from(refusal: HistoryRefusal) -> Self {
        Self::History(refusal)
    }
}

impl Change {
    /// The operation that makes this change to a bucket.
    #[must_use]
    pub fn of(self, bucket: &str) -> Op {
        Op::History(Box::new(HistoryOp { bucket: bucket.to_owned(), change: self }))
    }
}

impl HistoryOp {
    /// The keys that the command names; `None` if it touches every slot.
    #[must_use]
    pub fn keys(&self) -> Option<Vec<&str>> {
        match &self.change {
            Change::Settle { keys, .. } | Change::Restore { keys, .. } => {
                Some(keys.iter().map(String::as_str).collect())
            }
            Change::Prune(rows) => Some(rows.iter().map(|row| row.key.as_str()).collect()),
            _ => None,
        }
    }

    pub(crate) fn first_key(&self) -> Option<(&str, &str)> {
        Some((&self.bucket, self.keys()?.first().copied().unwrap_or_default()))
    }

    pub(crate) fn slots(&self) -> SlotSet {
        let Some(mut keys) = self.keys() else { return SlotSet::All };
        if keys.is_empty() {
            keys.push("");
        }
        let mut slots: Vec<Slot> = keys.iter().map(|key| Slot::of(&self.bucket, key)).collect();
        if let Change::Settle { source, .. } = &self.change {
            slots.extend(keys.iter().map(|key| Slot::of(source, key)));
        }
        SlotSet::of(slots)
    }
}

/// Whether a snapshot may have this name: 1 to 63 lower-case letters, digits, dots and hyphens, with a letter or digit at both
/// ends and on both sides of each dot and hyphen. A name cannot look like a time (`20261227t0750z`), since an alias may hold either.
#[must_use]
pub fn is_snapshot_name(name: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let time = name.strip_suffix('z').and_then(|rest| rest.split_once('t'));
    let is_time = time.is_some_and(|(date, time)| date.len() == 8 && is_number(date) && is_number(time));
    name.len() <= SNAPSHOT_NAME_LEN_MAX && name.split(['.', '-']).all(is_word) && !is_time
}

/// What the ledger records when a majority agrees on the contents of a snapshot (`docs/internals/formats/snapshot.md`).
#[must_use]
pub fn seal_statement(name: &str, position: OrderKey, contents: Contents) -> Vec<u8> {
    let mut bytes = b"entangle/snapshot-seal/v1\n".to_vec();
    bytes.extend(position.to_bytes());
    bytes.extend(contents.count.to_be_bytes());
    bytes.extend(contents.root);
    bytes.extend(name.as_bytes());
    bytes
}
