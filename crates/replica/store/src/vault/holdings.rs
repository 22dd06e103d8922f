//! Tells, without a listing, under which prefixes a member may have lost or regained files.

use std::sync::Arc;

use futures::future::join_all;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::volume::Volume;
use super::{Vault, VaultError};

/// What a member holds under one prefix, on its volumes in service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Holding {
    /// Changes when files may have gone or come other than through the vault, which includes every change of the disks in
    /// service. Restarts, writes, removals and moves between disks leave it as it is.
    pub token: u64,
    /// Chunks and shards. A file on two disks counts twice.
    pub files: u64,
    /// Their bytes.
    pub len: u64,
}

impl Vault {
    /// One entry for each first byte of placement IDs. Costs a `stat` for each directory, and lists only those that something
    /// else has changed or that have never been listed. A file that is changed in place shows after the next listing.
    pub async fn holdings(&self) -> Result<Vec<Holding>, VaultError> {
        // Two callers would list the same directories.
        let _turn = self.volumes.comparing.lock().await;
        let (volumes, mut holdings) = (self.volumes.all(), vec![Holding::default(); 256]);
        let unlisted = join_all(volumes.iter().map(refresh)).await;
        for (volume, unlisted) in volumes.iter().zip(unlisted) {
            let unlisted = unlisted?;
            for (prefix, holding) in (0..=u8::MAX).zip(&mut holdings) {
                let Some(known) = volume.slots.known(prefix) else { continue };
                if unlisted.contains(&prefix) {
                    // With the digest, two outages between which the disk took files have different tokens.
                    holding.token ^= xxh3_64_with_seed(&known.sum.digest.to_be_bytes(), known.token);
                } else {
                    holding.token ^= known.token;
                    (holding.files, holding.len) = (holding.files + known.sum.files, holding.len + known.sum.len);
                }
            }
        }
        Ok(holdings)
    }

    /// The bytes of all chunks and shards, including those on disks that are out of service. Unknown until every directory
    /// has been listed once. Does no IO.
    #[must_use]
    pub fn stored_len(&self) -> Option<u64> {
        self.volumes.all().iter().map(|volume| volume.slots.total().map(|(_, len)| len)).sum()
    }
}

/// Lists the directories of a volume whose slots are in doubt. Returns the prefixes that a disk cannot list.
async fn refresh(volume: &Arc<Volume>) -> Result<Vec<u8>, VaultError> {
    let doubtful = match volume.is_readable() {
        true => volume.doubtful_prefixes().await,
        false => return Ok((0..=u8::MAX).collect()),
    };
    let doubtful = match doubtful {
        Err(_) if volume.disk.is_some() => return Ok((0..=u8::MAX).collect()),
        doubtful => doubtful?,
    };
    let mut unlisted = Vec::new();
    for prefix in doubtful {
        match volume.list(prefix).await {
            Ok(_) => {}
            Err(_) if volume.disk.is_some() => unlisted.push(prefix),
            Err(error) => return Err(error),
        }
    }
    Ok(unlisted)
}
