//! The ledger's archive and retention, and the progress of a restore, for [`Node`]'s callers.

use async_recursion::async_recursion as boxed;
use catalog::query;
use serde::Serialize;
use types::state::ReadError;
use types::storage::ConfigureStorage;

use super::{Node, StorageError};
use crate::blobs::vaults::Vaults;
use crate::group::handle::Group;
use crate::net::repair::Report;

/// How much of the ledger is archived.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct ArchiveStatus {
    /// Archived entries.
    pub entries: u64,
    /// Their compressed bytes, counted once.
    pub bytes: u64,
    /// Entries in this node's files.
    pub local_entries: u64,
    /// For how long the details of writes are kept; `None`: for ever.
    pub retention_seconds: Option<u64>,
    /// The entries to which the retention was applied.
    pub expired_entries: u64,
    /// The entries whose loss an operator has accepted.
    pub lost_entries: u64,
}

/// A restore whose large bodies are not all in the cluster yet.
#[derive(Clone, Debug, Serialize)]
pub struct RestoreStatus {
    /// The URL of the repository.
    pub repository: String,
    /// The bodies are fetched once the group has this many members.
    pub members: u32,
    /// Bytes of all large bodies, and of those that are not fetched; absent before the first repair pass.
    pub bytes: Option<u64>,
    /// See `bytes`.
    pub pending_bytes: Option<u64>,
    /// What the restore waits for, if anything.
    pub waits_for: Option<String>,
}

impl ArchiveStatus {
    pub(super) fn of(group: &Group) -> Result<Self, ReadError> {
        let (archive, log) = (group.state.read(|rows| query::archive(rows))?, &group.ledger.log);
        Ok(Self {
            entries: archive.end,
            bytes: archive.bytes,
            local_entries: log.len().saturating_sub(log.floor()),
            retention_seconds: group.blobs.vaults()?.row.retention_seconds,
            expired_entries: archive.expired,
            lost_entries: archive.loss.map_or(0, |loss| loss.entries),
        })
    }
}

impl RestoreStatus {
    pub(super) fn of(group: &Group, vaults: &Vaults, report: Option<&Report>) -> Option<Self> {
        let (backup, report) = (vaults.backup.as_ref()?, report.filter(|report| report.checked_ms > 0));
        let membership = group.members.current();
        let lacking = (backup.source.members as usize).saturating_sub(membership.holders().len());
        let member = if membership.arbiters.is_empty() { "member" } else { "full member" };
        let waits_for = match backup.trouble() {
            Some(trouble) => Some(format!("the repository, which fails here: {trouble}")),
            None if lacking == 1 => Some(format!("1 more {member}")),
            None if lacking > 0 => Some(format!("{lacking} more {member}s")),
            None if vaults.is_restored && !vaults.handles.is_empty() => {
                Some("`entangle cluster release`, to write to vaults".to_owned())
            }
            None if report.is_some_and(|report| report.lost > 0) => {
                Some("the repair or deletion of what `entangle scrub` names as lost".to_owned())
            }
            None => None,
        };
        Some(Self {
            repository: backup.source.repository.url.clone(),
            members: backup.source.members,
            bytes: report.map(|report| report.bytes),
            pending_bytes: report.map(|report| report.restoring_bytes.unwrap_or(0)),
            waits_for,
        })
    }
}

impl Node {
    /// The runs of ledger entries whose loss an operator has accepted, in order.
    pub fn ledger_gaps(&self) -> Result<Vec<std::ops::Range<u64>>, ReadError> {
        query::ledger_gaps(&self.read())
    }

    /// The longer retention that is still in force, if the retention was shortened within the last day.
    pub fn former_retention(&self) -> Result<Option<catalog::rows::FormerRetention>, ReadError> {
        Ok(query::storage(&self.read())?.former_retention.filter(|former| self.now() < former.until))
    }

    /// Sets for how many seconds the ledger keeps the details of writes whose versions are gone; `None`: for ever.
    #[boxed]
    pub async fn set_retention(&self, principal: &str, seconds: Option<u64>) -> Result<(), StorageError> {
        self.configure_storage(principal, ConfigureStorage::SetRetention(seconds)).await
    }
}
