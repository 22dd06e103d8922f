//! The external vaults as this node uses them. `handle.rs` sends the requests to one vault, and `seen.rs` keeps what they have
//! shown of it.

mod handle;
mod seen;

use std::collections::BTreeMap;
use std::sync::Arc;

use bodies::keys::pieces::StorageKey;
use catalog::rows::{StorageRow, VaultRow};
use parking_lot::Mutex;
use types::state::ReadError;
use types::storage::VaultState;

use super::admission::{Gate, VaultLimit};
use super::backup::Backup;
use crate::host::Host;
use crate::host::folder::RESTORED;

pub(crate) use handle::{Handle, RuleVaults, VaultFailure};
pub use seen::VaultTraffic;

/// The vaults of one generation of the catalog.
#[derive(Default)]
pub(crate) struct Vaults {
    pub(crate) row: StorageRow,
    pub(crate) handles: Vec<Arc<Handle>>,
    /// This data directory was restored or rescued, and has not yet left the folders of its source.
    pub(crate) is_restored: bool,
    /// The repository that has the bodies which a restore has not fetched yet.
    pub(crate) backup: Option<Arc<Backup>>,
    /// The upload window of each list of vaults that a rule names.
    pub(super) windows: Mutex<BTreeMap<Vec<String>, Arc<Gate<VaultLimit>>>>,
}

impl Vaults {
    /// Builds handles for a generation; vaults that remain keep their clients and counters.
    pub(crate) fn new(host: &Host, row: StorageRow, before: &Self) -> Result<Self, ReadError> {
        let is_restored = row.quarantine.is_some() || host.config.data.join(RESTORED).exists();
        let mut handles = Vec::new();
        for vault in &row.vaults {
            let key = StorageKey::open(&host.keys.cluster, &row.sealed_key);
            let key = Arc::new(key.map_err(|error| ReadError(format!("the key of the vaults: {error}")))?);
            let state = if is_restored { VaultState::Inherited } else { vault.state };
            let mut handle = Handle::new(host, VaultRow { state, ..vault.clone() }, key);
            if let Some(old) =
                before.handles.iter().find(|old| (&old.row.spec, &old.row.folder) == (&vault.spec, &vault.folder))
            {
                handle.take_over(old);
            }
            handles.push(Arc::new(handle));
        }
        let backup = match (&row.backup, &before.backup) {
            (Some(source), Some(known)) if known.source == *source => Some(known.clone()),
            (source, _) => source.as_ref().map(|source| Backup::new(host, source).map(Arc::new)).transpose()?,
        };
        Ok(Self { row, handles, is_restored, backup, windows: Mutex::default() })
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Arc<Handle>> {
        self.handles.iter().find(|handle| handle.name() == name)
    }

    /// The vaults in which this cluster may write and delete.
    pub(crate) fn own(&self) -> impl Iterator<Item = &Arc<Handle>> {
        self.handles.iter().filter(|handle| handle.is_own())
    }
}
