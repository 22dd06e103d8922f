//! The routes under `snapshots/BUCKET`: bucket snapshots, the history window, rollbacks, forks and seals. Since 0.3.0.

use serde::{Deserialize, Serialize};

/// The response of `GET snapshots/BUCKET`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The bucket.
    pub bucket: String,
    /// Its snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The period in which it can be read as of any time.
    pub window: Option<Window>,
    /// Present while the shortening of the window can be reversed. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_window: Option<FormerWindow>,
    /// When snapshots are taken automatically.
    pub schedule: Option<Schedule>,
    /// Present while it is a fork, or is being rolled back.
    pub base: Option<Base>,
    /// The buckets that still read from it, for callers with the monitor right.
    pub forks: Option<Vec<Fork>>,
    /// Bytes that only its history holds; `null` while the node is counting.
    pub retained_bytes: Option<u64>,
}

/// A snapshot of a bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Its name.
    pub name: String,
    /// The read-only bucket name under which S3 clients read it.
    pub alias: String,
    /// Its place in the order of all writes, as an order key in hex.
    pub position: String,
    /// The time that it shows.
    pub time_ms: u64,
    /// Who took it.
    pub principal: String,
    /// Why it was taken.
    pub origin: Origin,
    /// Until when it cannot be deleted.
    pub retain_until_ms: Option<u64>,
    /// Present once sealing has begun.
    pub seal: Option<Seal>,
}

open_enum! {
    /// Why a snapshot was taken.
    Origin {
        /// On request.
        Manual = "manual",
        /// By the schedule.
        Scheduled = "scheduled",
        /// Before a rollback, so that it can be undone.
        Undo = "undo",
        /// To hold a time for a fork or a rollback.
        Pinned = "pinned",
    }
}

/// The seal of a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Seal {
    /// The members that have reported the snapshot's contents.
    pub attested_by: Vec<u32>,
    /// Present once a majority of the members agrees.
    pub proof: Option<Proof>,
}

/// What the ledger states about a sealed snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Proof {
    /// The number of objects.
    pub objects: u64,
    /// The root of the tree over them, in hex.
    pub root: String,
    /// The order key of the ledger entry, in hex.
    pub order: String,
}

/// The history window of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Window {
    /// Its length in seconds.
    pub keep_s: u64,
    /// The oldest readable time.
    pub oldest_ms: u64,
}

/// A window that was shortened or turned off, and whose history is still kept.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct FormerWindow {
    /// Its length in seconds.
    pub keep_s: u64,
    /// Until when a longer window makes that history readable again.
    pub until_ms: u64,
}

/// The snapshot schedule of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// The interval in seconds.
    pub every_s: u64,
    /// How many scheduled snapshots are kept.
    pub keep: u32,
}

/// The snapshot from which a bucket reads the keys that it has not written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Base {
    /// The bucket of the snapshot. During a rollback, the bucket itself.
    pub source: String,
    /// The snapshot.
    pub snapshot: String,
    /// Whether the bucket is becoming independent of it: during a rollback, and after `detach`.
    pub settling: bool,
}

/// A fork of a bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Fork {
    /// The name of the fork.
    pub bucket: String,
    /// The snapshot that it reads from.
    pub snapshot: String,
}

/// A point in the history of a bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Point {
    /// The snapshot of this name.
    Snapshot(String),
    /// The start of this millisecond, which must lie in the window.
    TimeMs(u64),
}

/// The body of `POST snapshots/BUCKET`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum HistoryChange {
    /// Takes a snapshot.
    Create {
        /// Its name.
        name: String,
        /// Until when it cannot be deleted.
        #[serde(skip_serializing_if = "Option::is_none")]
        retain_until_ms: Option<u64>,
    },
    /// Deletes a snapshot.
    Delete {
        /// Its name.
        name: String,
    },
    /// Sets or extends the retention of a snapshot.
    Retain {
        /// Its name.
        name: String,
        /// Until when it cannot be deleted.
        until_ms: u64,
    },
    /// Sets the window.
    Window {
        /// Its length in seconds; 0 turns it off.
        keep_s: u64,
    },
    /// Sets the schedule.
    Schedule {
        /// The interval in seconds.
        every_s: u64,
        /// How many scheduled snapshots to keep.
        keep: u32,
    },
    /// Removes the schedule. Its snapshots stay.
    Unschedule {},
    /// Takes a snapshot of the present, and makes the bucket what it was at a point.
    Rollback {
        /// The point.
        at: Point,
        /// Whether lifecycle rules that were set after the point stay enabled.
        #[serde(default)]
        keep_lifecycle: bool,
        /// Whether the bucket's settings, including its lifecycle rules, are restored too. The point must be a snapshot.
        #[serde(default)]
        settings: bool,
    },
    /// Creates the bucket as a fork.
    Fork {
        /// The source bucket.
        source: String,
        /// The point in the source's history.
        at: Point,
    },
    /// Makes a fork independent of its source, in the background.
    Detach {},
    /// Makes a fork independent at once, without the objects that it has not written.
    Drop {},
    /// Begins to seal a snapshot.
    Seal {
        /// Its name.
        name: String,
    },
    /// Removes the seal of a snapshot.
    Unseal {
        /// Its name.
        name: String,
    },
}

/// The response of `POST snapshots/BUCKET`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Changed {
    /// The bucket.
    pub bucket: String,
    /// The name of the snapshot that was taken. For a rollback it undoes the rollback, and for a fork it is the source's.
    pub snapshot: Option<String>,
    /// The alias of that snapshot.
    pub alias: Option<String>,
    /// The lifecycle rules that a rollback disabled, because they were set after the point.
    pub disabled_rules: Vec<String>,
    /// The bucket's settings that a rollback restored.
    pub restored_settings: Vec<String>,
    /// The bucket's settings that changed after the point, and that a rollback left as they are.
    pub newer_settings: Vec<String>,
    /// After a change of the window: present while a shortening can be reversed. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_window: Option<FormerWindow>,
}

/// The body of `POST snapshots/BUCKET/diff`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiffRequest {
    /// The older side.
    pub from: Point,
    /// The newer side; `null` is the present.
    pub to: Option<Point>,
    /// Only keys that begin with this.
    #[serde(default)]
    pub prefix: String,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// One page of differences, in key order. It may be empty although more follow.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DiffPage {
    /// The keys whose bytes, headers, tags or ACL differ.
    pub differences: Vec<Difference>,
    /// Present if there may be more.
    pub next: Option<String>,
}

/// A key that differs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Difference {
    /// The key.
    pub key: String,
    /// The object on the older side; `null` if it was added.
    pub from: Option<Version>,
    /// The object on the newer side; `null` if it was deleted.
    pub to: Option<Version>,
}

/// One side of a difference.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    /// Its length in bytes.
    pub size: u64,
    /// Its ETag, without quotes.
    pub etag: String,
    /// When it was written.
    pub modified_ms: u64,
}

/// The body of `POST snapshots/BUCKET/restore`. One request restores one page of keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The point to restore from.
    pub at: Point,
    /// The keys to restore.
    pub scope: Scope,
    /// Whether to delete the objects that did not exist at that point.
    #[serde(default)]
    pub delete: bool,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The keys of a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Exactly this key.
    Key(String),
    /// All keys that begin with this.
    Prefix(String),
}

/// The response of `POST snapshots/BUCKET/restore`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Restored {
    /// Objects written.
    pub written: u64,
    /// Objects deleted.
    pub deleted: u64,
    /// Present if there may be more.
    pub next: Option<String>,
}
