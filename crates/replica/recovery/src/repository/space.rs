//! Refuses a restore that cannot fit, before it downloads for hours.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::path::Path;

use catalog::query;
use node::error::StartError;
use node::stopped::stored_len;
use store::disk::usable_len;
use store::vault::Vault;
use types::limits::RESERVE_LEN;
use types::state::{ReadError, StateRead};
use types::storage::{MemberPolicy, Rule};

use super::RepositoryError;

/// The bytes of a backup.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes {
    /// Rows, inline bodies and the entries that are not archived.
    pub(super) metadata: u64,
    /// Large bodies.
    pub(super) bodies: u64,
}

/// Bytes that are free, or that hold downloads of this restore.
#[derive(Clone, Copy)]
pub(super) struct Space {
    /// On the file system of the data directory.
    data: u64,
    /// On all file systems that take large bodies.
    disks: u64,
    /// Whether the first is among those.
    is_shared: bool,
}

impl Space {
    pub(super) async fn measure(data: &Path, downloads: &Path, vault: &Vault) -> Result<Self, RepositoryError> {
        let failed = |error| RepositoryError::Io(data.to_owned(), error);
        let files = std::fs::read_dir(downloads).map_err(failed)?.filter_map(|file| file.ok()?.metadata().ok());
        let downloaded: u64 = files.map(|file| file.len()).sum();
        let mut space = Self { data: usable_len(data).map_err(failed)? + downloaded, disks: 0, is_shared: false };
        let (device, mut devices) = (device_of(data).map_err(failed)?, Vec::new());
        let disks: Vec<_> = vault.disks().into_iter().map(|disk| disk.path).collect();
        for disk in if disks.is_empty() { vec![data.to_owned()] } else { disks } {
            let own = device_of(&disk).map_err(|error| RepositoryError::Io(disk.clone(), error))?;
            if !devices.contains(&own) {
                devices.push(own);
                space.is_shared |= own == device;
                space.disks += if own == device { space.data } else { usable_len(&disk).map_err(failed)? };
            }
        }
        for prefix in 0..=u8::MAX {
            let stored = vault.list_prefix(prefix).await.map_err(|error| StartError::Vault(error.to_string()))?;
            space.disks += stored.iter().map(|(_, len)| len).sum::<u64>();
        }
        Ok(space)
    }

    /// What a running node may fill. Its `--disk-reserve` is not known yet; a node with a very small disk has less than the default.
    pub(super) fn without_reserve(self) -> Self {
        Self { disks: self.disks - RESERVE_LEN.min(self.disks / 16), ..self }
    }

    /// `share` is the part of the large bodies that this node must hold.
    pub(super) fn check(self, sizes: Sizes, share: u64) -> Result<(), RepositoryError> {
        // The metadata is kept as downloaded until the state that is built from it is complete.
        let refuse = |what, needed, free| Err(RepositoryError::Space { what, needed, free });
        if sizes.metadata * 2 > self.data {
            return refuse(
                "the metadata and the small objects; give --data a larger disk",
                sizes.metadata * 2,
                self.data,
            );
        }
        let free = self.disks.saturating_sub(if self.is_shared { sizes.metadata * 2 } else { 0 });
        if share > free {
            return refuse("large objects; add a --disk, or spread them over more nodes with --members", share, free);
        }
        Ok(())
    }
}

/// The bytes that each of so many members stores on average, with the copies or shards that the buckets' placements ask for.
pub(super) fn share(rows: &dyn StateRead, members: u32) -> Result<u64, ReadError> {
    let (members, storage) = (members.max(1) as usize, query::storage(rows)?);
    let default = storage.default.unwrap_or(Rule::MEMBERS);
    // The group grows from one member, and no code counts as replaced there.
    let recorded = storage.member_policy.map(|(policy, _)| policy).unwrap_or_default();
    let policy = MemberPolicy { replaced_codes: Vec::new(), ..recorded };
    let rules: HashMap<_, _> = query::rules(rows)?.into_iter().collect();
    let (mut total, mut seen) = (0, HashSet::new());
    query::each_body(rows, |owner, body| {
        // Copies of an object share one body, while equal uploads do not.
        if seen.insert(body.id) {
            total += stored_len(body.len(), rules.get(&owner.bucket).unwrap_or(&default), members, &policy);
        }
        ControlFlow::Continue(())
    })?;
    Ok(total / members as u64)
}

fn device_of(path: &Path) -> std::io::Result<u64> {
    path.metadata().map(|metadata| std::os::unix::fs::MetadataExt::dev(&metadata))
}
