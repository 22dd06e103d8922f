//! The route `disks`, which concerns only the node that is asked. `docs/disks.md` explains the terms.

use serde::{Deserialize, Serialize};

/// The response of `GET disks` and `POST disks`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Disks {
    /// The node.
    pub replica: u32,
    /// Its disks; empty if it keeps large bodies in its data directory.
    pub disks: Vec<Disk>,
}

/// One disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Disk {
    /// Its absolute path.
    pub path: String,
    /// Its health.
    pub state: DiskState,
    /// The fault, unless it is online or full.
    pub trouble: Option<String>,
    /// A drain has begun.
    pub draining: bool,
    /// The drain has ended, so the disk can be removed.
    pub drained: bool,
    /// Why the drain has not ended.
    pub drain_trouble: Option<String>,
    /// The data directory or another disk on the same file system.
    pub shares_file_system_with: Option<String>,
    /// The size of its file system when it was last reachable.
    pub total_bytes: u64,
    /// The free bytes then.
    pub free_bytes: u64,
    /// Chunks and shards on it; `null` until it has been listed.
    pub files: Option<u64>,
    /// Their bytes.
    pub stored_bytes: Option<u64>,
    /// Bytes read since the node's start.
    pub read_bytes: u64,
    /// Bytes written since the node's start.
    pub written_bytes: u64,
    /// Failed operations and damaged files since the node's start.
    pub errors: u64,
}

open_enum! {
    /// The health of a disk.
    DiskState {
        /// It works.
        Online = "online",
        /// It works, and has no space for more.
        Full = "full",
        /// It fails writes. It is still read, and its files are copied to the other disks.
        Failing = "failing",
        /// It cannot be read.
        Failed = "failed",
        /// It does not respond.
        Hung = "hung",
        /// It is not mounted, or was emptied or replaced.
        Missing = "missing",
        /// It belongs to another node or process.
        Foreign = "foreign",
    }
}

/// The body of `POST disks`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskChange {
    /// Takes an empty directory into use, or ends a drain.
    Add(DiskPath),
    /// Moves a disk's files to the other disks, in the background.
    Drain(DiskPath),
    /// Takes the new, empty disk at the path of a lost one into use.
    Replace(DiskPath),
    /// Forgets a disk.
    Remove(DiskRemoval),
}

/// A disk to add, drain or replace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskPath {
    /// Its absolute path on the node.
    pub path: String,
}

/// A disk to remove.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskRemoval {
    /// Its absolute path on the node.
    pub path: String,
    /// Remove it even if it has not been drained.
    pub force: Option<bool>,
}
