//! Remembers how much each draining disk and vault held, so that a drain's progress has a total.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use types::storage::VaultState;

use super::job::{Next, Schedule};
use super::runner;
use crate::group::handle::Group;

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "drain-watch", Schedule::every(Duration::from_secs(2)).unscaled(), |group| async move {
        totals(&group);
        Ok(Next::Done)
    });
}

/// The most bytes that this node has seen during each running drain, by the disk's absolute path or the vault's name.
pub(crate) fn totals(group: &Group) -> BTreeMap<String, u64> {
    let blobs = &group.blobs;
    let disks = blobs.vault.disks().into_iter().filter(|disk| disk.drain.is_some());
    let mut drains: BTreeMap<String, u64> =
        disks.map(|disk| (disk.path.display().to_string(), disk.stored_len.unwrap_or(0))).collect();
    let vaults = blobs.vaults().unwrap_or_default();
    for vault in vaults.handles.iter().filter(|vault| vault.row.state == VaultState::Draining) {
        let stored =
            blobs.health.report.lock().as_ref().and_then(|report| report.vault_bytes.get(vault.name()).copied());
        drains.insert(vault.name().to_owned(), stored.unwrap_or(0));
    }
    let mut known = blobs.health.drain_totals.lock();
    for (name, total) in &mut drains {
        *total = known.get(name).copied().unwrap_or(0).max(*total);
    }
    known.clone_from(&drains);
    drains
}
