//! The space of this member for large bodies: whether a chunk fits, and the figures that the member reports.

use placement::space::{Account, Class, outlook};
use serde::{Deserialize, Serialize};
use store::vault::{DiskCondition, DiskStatus};
use types::limits::CHUNK_LEN;

use super::{Blobs, ChunkError};

/// The cache gives way this many bytes before moves would have to stop.
const CACHE_MARGIN_LEN: u64 = 16 * CHUNK_LEN as u64;

/// What a member tells the others about its space, in bytes. Its volumes for large bodies are its disks, or else its data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct SpaceReport {
    pub(crate) data_directory_total: u64,
    /// The size of the volumes for large bodies, without their reserves.
    pub(crate) capacity: u64,
    /// What each class may still store on them.
    pub(crate) for_clients: u64,
    pub(crate) for_repair: u64,
    pub(crate) for_moves: u64,
    /// The seconds until the data directory or those volumes are full, at the growth of the last day.
    pub(crate) full_in_s: Option<u64>,
}

impl SpaceReport {
    /// `growth_per_day` is that of the data directory, and that of the volumes.
    pub(crate) fn of(data_directory: Account, volumes: &[Account], growth_per_day: Option<[u64; 2]>) -> Self {
        let sum = |len: &dyn Fn(&Account) -> u64| volumes.iter().map(len).fold(0, u64::saturating_add);
        let free_for = |class| sum(&|volume| volume.free_for_bodies(class));
        Self {
            data_directory_total: data_directory.total_len,
            capacity: sum(&Account::capacity_len),
            for_clients: free_for(Class::Client),
            for_repair: free_for(Class::Repair),
            for_moves: free_for(Class::Move),
            full_in_s: growth_per_day.map(|[in_directory, on_volumes]| {
                outlook::full_in_s(data_directory.free_for(Class::Client), in_directory)
                    .min(outlook::full_in_s(free_for(Class::Client), on_volumes))
            }),
        }
    }

    pub(crate) fn free_for(&self, class: Class) -> u64 {
        match class {
            Class::Freeing | Class::Client => self.for_clients,
            Class::Repair => self.for_repair,
            Class::Move => self.for_moves,
        }
    }
}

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
