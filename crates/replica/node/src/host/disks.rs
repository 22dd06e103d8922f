//! Takes the disks that the settings name into use.

use std::path::PathBuf;

use dace::Membership;
use store::vault::{DiskError, Vault};
use types::ReplicaId;

use super::folder::DataFolder;
use crate::error::StartError;

/// Whether a node may take its first disk. Earlier releases refuse a data directory with disks, so a member waits until the
/// cluster version rules out a return to one of them.
pub(crate) fn may_have_disks(vault: &Vault, membership: &Membership, replica: ReplicaId) -> bool {
    membership.logic >= catalog::LOGIC_WITH_DISKS
        || membership.members == [replica]
        || !membership.has(replica)
        || !vault.disks().is_empty()
}

/// Adds the disks that are new. Blocks.
pub(crate) fn configure(vault: &Vault, disks: &[PathBuf]) -> Result<(), DiskError> {
    for path in disks {
        if !vault.configure_disk(path)? {
            tracing::warn!(disk = ?path, "ignoring a disk that was removed; drop it from --disk, or run `entangle disk add`");
        }
    }
    Ok(())
}

/// Creates the vault of a data directory that a restore or a rescue is about to fill, with these disks.
pub fn prepare(folder: &DataFolder, disks: &[PathBuf]) -> Result<(), StartError> {
    let vault = Vault::local(folder.vault()).map_err(|error| StartError::Vault(error.to_string()))?;
    let configured = configure(&vault, disks);
    let outage = vault.outage();
    vault.close();
    configured?;
    outage.map_or(Ok(()), |outage| Err(StartError::Vault(outage)))
}
