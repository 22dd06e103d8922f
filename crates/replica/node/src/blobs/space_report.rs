//! What a member tells the others about its space.

use placement::space::{Account, Class, outlook};
use serde::{Deserialize, Serialize};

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
    /// The figures leave such a disk out.
    pub(crate) has_draining_disk: bool,
}

impl SpaceReport {
    /// `growth_per_day` is that of the data directory, and that of the volumes.
    pub(crate) fn of(data_directory: Account, volumes: &[Account], growth_per_day: Option<[u64; 2]>) -> Self {
        let sum = |len: &dyn Fn(&Account) -> u64| volumes.iter().map(len).fold(0, u64::saturating_add);
        let free_for = |class| sum(&|volume| volume.free_for_bodies(class));
        Self {
            data_directory_total: data_directory.total_len,
            has_draining_disk: false,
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
