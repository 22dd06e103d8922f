//! Lets the scrub read each disk by itself, so that all disks work at the same time.

use std::sync::Arc;

use super::directory::ReadOptions;
use super::name::Name;
use super::volume::Volume;
use super::{ChunkName, Vault, VaultError};
use crate::external::PieceName;

/// Names a chunk or a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileName {
    /// A full copy.
    Chunk(ChunkName),
    /// A shard.
    Shard(PieceName),
}

/// The files of one disk, or of the data directory, under one prefix.
pub struct VolumeFiles {
    /// Their names and lengths.
    pub files: Vec<(FileName, u64)>,
    volume: Arc<Volume>,
}

impl Vault {
    /// The files whose placement ID begins with this byte, for each volume in service, and whether all volumes were listed.
    pub async fn list_by_volume(&self, prefix: u8) -> Result<(Vec<VolumeFiles>, bool), VaultError> {
        let listing = self.list_names(prefix).await?;
        let of_volume = |(index, volume): (usize, Arc<Volume>)| {
            let held = listing.files.iter().filter(|(_, file)| file.holders >> index & 1 == 1);
            let files = held.map(|(name, file)| match *name {
                Name::Chunk(name) => (FileName::Chunk(name), file.len),
                Name::Shard(name) => (FileName::Shard(name), file.len),
            });
            VolumeFiles { files: files.collect(), volume }
        };
        Ok((listing.volumes.into_iter().enumerate().map(of_volume).collect(), listing.is_complete))
    }
}

impl VolumeFiles {
    /// Whether this volume has a good copy of a file. Asks no other volume, and trusts no tag.
    pub async fn has_good(&self, name: FileName) -> bool {
        let name = match name {
            FileName::Chunk(name) => Name::Chunk(name),
            FileName::Shard(name) => Name::Shard(name),
        };
        self.volume.read(name, ReadOptions::default()).await.is_ok()
    }
}
