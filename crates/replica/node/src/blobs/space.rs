//! The space of this member for large bodies: whether a chunk fits, and which volumes count.

use placement::space::{Account, Class};
use store::vault::{DiskCondition, DiskStatus};
use types::limits::CHUNK_LEN;

use super::chunks::ChunkError;
use super::handle::Blobs;

/// The cache gives way this many bytes before moves would have to stop.
const CACHE_MARGIN_LEN: u64 = 16 * CHUNK_LEN as u64;

impl Blobs {
    /// Fails unless this member can store a file of this class and length now. It saves fetching what the vault would refuse.
    pub(crate) fn admit(&self, class: Class, len: u64) -> Result<(), ChunkError> {
        self.host.admit_upload()?;
        Ok(self.vault.for_class(class).admit(len)?)
    }

    /// Whether writes are refused, or stored without their code.
    pub(crate) fn lacks_space(&self) -> bool {
        self.host.admit(Class::Client, 0).is_err() || self.vault.disks_with_space() < self.vault.healthy_disks()
    }

    /// An arbiter keeps no large bodies, so it caches none.
    pub(crate) fn may_cache(&self) -> bool {
        !self.membership.borrow().is_arbiter(self.replica)
            && self.host.space.account().admit(Class::Move, CACHE_MARGIN_LEN).is_ok()
    }

    /// The used bytes of the data directory's volume, and of the volumes for large bodies. `None` while a disk is out of
    /// service, because its return would look like growth.
    pub(crate) fn used_len(&self) -> Option<[u64; 2]> {
        let disks = self.vault.disks();
        let on_volumes = self.body_volumes(&disks).iter().map(Account::used_len).fold(0, u64::saturating_add);
        disks
            .iter()
            .all(|disk| disk.drain.is_some() || is_in_service(disk))
            .then(|| [self.host.space.account().used_len(), on_volumes])
    }

    /// The accounts of the file systems that take large bodies, given the vault's disks.
    pub(crate) fn body_volumes(&self, disks: &[DiskStatus]) -> Vec<Account> {
        body_volumes(self.host.space.account(), disks)
    }
}

fn body_volumes(data_directory: Account, disks: &[DiskStatus]) -> Vec<Account> {
    let active = || disks.iter().filter(|disk| disk.drain.is_none());
    if active().next().is_none() {
        return vec![data_directory];
    }
    let mut file_systems = std::collections::BTreeMap::new();
    for disk in active().filter(|disk| is_in_service(disk)) {
        let account = Account { total_len: disk.total_len, free_len: disk.free_len, ..data_directory };
        file_systems.insert(disk.shares_file_system_with.as_ref().unwrap_or(&disk.path), account);
    }
    file_systems.into_values().collect()
}

fn is_in_service(disk: &DiskStatus) -> bool {
    matches!(disk.condition, DiskCondition::Online | DiskCondition::Full)
}
