//! The methods of [`Node`] for its own disks.

use std::path::{Path, PathBuf};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use serde::Serialize;
use store::vault::{DiskError, Vault};

use super::Node;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::host::disks::may_have_disks;
use crate::host::lifetime::blocking;
use crate::jobs::background::Background;
use crate::jobs::health::guards;

/// One disk of this node (`docs/disks.md`).
#[derive(Clone, Debug, Serialize)]
pub struct DiskStatus {
    /// Its absolute path.
    pub path: String,
    /// `online`, `full`, `failing`, `failed`, `hung`, `missing` or `foreign`.
    pub state: &'static str,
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
    /// Chunks and shards on it, once it has been listed.
    pub files: Option<u64>,
    /// Their bytes.
    pub stored_bytes: Option<u64>,
    /// Bytes read since the start.
    pub read_bytes: u64,
    /// Bytes written since the start.
    pub written_bytes: u64,
    /// Failed operations and damaged files since the start.
    pub errors: u64,
}

/// What to do with a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskAction {
    /// Takes an empty directory into use, or ends a drain.
    Add,
    /// Moves its files to the other disks, in the background.
    Drain,
    /// The same, even if the other disks are too few for an erasure code.
    ForceDrain,
    /// Takes the empty directory at its path into use in its place.
    Replace,
    /// Forgets it.
    Remove {
        /// Even if it has not been drained.
        force: bool,
    },
}

/// Why a disk was not changed.
#[derive(Debug, thiserror::Error)]
pub enum DiskChangeError {
    /// The disk or its state does not allow it.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Objects would survive fewer disk failures for good.
    #[error("{0}")]
    Redundancy(String),
    /// The node is stopping, or the cluster version is too old.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl Node {
    /// The path, the part and the age of the oldest unfinished operation, for each part of the data directory and each disk.
    #[must_use]
    pub fn oldest_disk_operations(&self) -> Vec<(String, &'static str, Duration)> {
        let group = self.group();
        let parts = pulse::disk_waits(group).by_part().map(|(part, age)| (group.host.data_path(), part, age));
        let disks = group.blobs.vault.disks().into_iter();
        disks.map(|disk| (disk.path.display().to_string(), "body", disk.oldest_operation)).chain(parts).collect()
    }

    /// The data directory, and whether its disk has stalled.
    #[must_use]
    pub fn data_disk_stall(&self) -> (String, bool) {
        let host = &self.group().host;
        (host.data_path(), host.stall.decision().is_stalled)
    }

    /// The disks of this node; empty if it keeps bodies in its data directory.
    #[must_use]
    pub fn disks(&self) -> Vec<DiskStatus> {
        let describe = |disk: store::vault::DiskStatus| DiskStatus {
            path: disk.path.display().to_string(),
            state: disk.condition.name(),
            trouble: disk.problem,
            draining: disk.drain.is_some(),
            drained: disk.drain.as_ref().is_some_and(|drain| drain.is_done),
            drain_trouble: disk.drain.and_then(|drain| drain.obstacle),
            shares_file_system_with: disk.shares_file_system_with.map(|path| path.display().to_string()),
            total_bytes: disk.total_len,
            free_bytes: disk.free_len,
            files: disk.files,
            stored_bytes: disk.stored_len,
            read_bytes: disk.read_len,
            written_bytes: disk.written_len,
            errors: disk.errors,
        };
        self.group().blobs.vault.disks().into_iter().map(describe).collect()
    }

    /// Changes a disk of this node, durably. Needs no quorum.
    #[boxed]
    pub async fn change_disk(&self, principal: &str, path: PathBuf, action: DiskAction) -> Result<(), DiskChangeError> {
        let group = Background::of(self.group()).begin().ok_or(WriteError::Stopping)?;
        let (membership, principal) = (self.membership(), principal.to_owned());
        if action == DiskAction::Add && !may_have_disks(&group.blobs.vault, &membership, self.replica()) {
            return Err(WriteError::Outdated { has: membership.logic, needed: catalog::LOGIC_WITH_DISKS }.into());
        }
        let change = move || {
            apply(&group, &Vault::disk_path(&path)?, action)
                .inspect(|()| tracing::info!(principal, disk = ?path, ?action, "an operator has changed a disk"))
        };
        blocking(change).await.map_err(|_| WriteError::Stopping)?
    }
}

/// Blocks.
fn apply(group: &Group, path: &Path, action: DiskAction) -> Result<(), DiskChangeError> {
    let (vault, observed) = (&group.blobs.vault, &group.blobs.health.observed);
    let _changing = observed.changing_disks.lock();
    if action == DiskAction::Drain
        && let Some(reason) = guards::disk_drain(group, path).map_err(WriteError::unreadable)?
    {
        return Err(DiskChangeError::Redundancy(reason));
    }
    let is_drained =
        vault.disks().into_iter().any(|disk| disk.path == path && disk.drain.is_some_and(|drain| drain.is_done));
    let has_files = !is_drained && !observed.is_counted_as_lost(path);
    match action {
        DiskAction::Add => vault.add_disk(path),
        DiskAction::Drain | DiskAction::ForceDrain => vault.drain_disk(path),
        DiskAction::Replace => vault.replace_disk(path),
        DiskAction::Remove { force } => vault.remove_disk(path, force),
    }?;
    if has_files && matches!(action, DiskAction::Replace | DiskAction::Remove { .. }) {
        observed.count_disk_loss();
    }
    Ok(())
}
