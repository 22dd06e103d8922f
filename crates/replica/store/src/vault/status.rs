//! What a vault reports about its disks.

use std::path::PathBuf;
use std::time::Duration;

/// The health of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskCondition {
    /// It works.
    Online,
    /// It works, and has no space, inode or quota for another chunk.
    Full,
    /// A write, listing or removal failed. It is still read, and its files are copied to the other disks.
    Failing,
    /// Its marker or its vault directory cannot be read.
    Failed,
    /// A system call has not returned within the timeout.
    Hung,
    /// It has no marker: it is not mounted, or was emptied or replaced.
    Missing,
    /// It has another node's marker or a damaged one, or is locked by another process.
    Foreign,
}

impl DiskCondition {
    /// The name in status output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::Full => "full",
            Self::Failing => "failing",
            Self::Failed => "failed",
            Self::Hung => "hung",
            Self::Missing => "missing",
            Self::Foreign => "foreign",
        }
    }

    /// Whether the disk is in service: it is listed and read.
    #[must_use]
    pub fn is_readable(self) -> bool {
        matches!(self, Self::Online | Self::Full | Self::Failing)
    }
}

/// The progress of a drain.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DrainStatus {
    /// The other disks hold everything, so the disk can be removed.
    pub is_done: bool,
    /// Why the last pass left files behind.
    pub obstacle: Option<String>,
}

/// One disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskStatus {
    /// Its absolute path.
    pub path: PathBuf,
    /// Its health.
    pub condition: DiskCondition,
    /// The fault, unless it is online or full.
    pub problem: Option<String>,
    /// Present once a drain has begun.
    pub drain: Option<DrainStatus>,
    /// The data directory or an earlier disk on the same file system. The two fail together.
    pub shares_file_system_with: Option<PathBuf>,
    /// The size of its file system when it was last reachable.
    pub total_len: u64,
    /// The free bytes then.
    pub free_len: u64,
    /// Chunks and shards on it, once it has been listed.
    pub files: Option<u64>,
    /// Their bytes.
    pub stored_len: Option<u64>,
    /// Bytes read since it was opened.
    pub read_len: u64,
    /// Bytes written since then.
    pub written_len: u64,
    /// Failed operations and damaged files since then.
    pub errors: u64,
    /// The age of its oldest unfinished operation.
    pub oldest_operation: Duration,
}
