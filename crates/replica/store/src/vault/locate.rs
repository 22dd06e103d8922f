//! Tells which disks hold each file, from which a single node computes how many disks it can lose.

use types::object::PlacementId;

use super::name::Name;
use super::{Vault, VaultError};
use crate::external::Shape;

/// A copy or a shard of a chunk, and the disks that hold it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocatedFile {
    /// The body.
    pub placement: PlacementId,
    /// The chunk's index in the body.
    pub index: u32,
    /// The shard, or [`Shape::COPY`].
    pub shape: Shape,
    /// One bit for each disk, and one for the data directory. The numbering holds only within one listing.
    pub disks: u128,
}

impl Vault {
    /// The files whose placement ID begins with this byte, on the disks in service.
    pub async fn locate(&self, prefix: u8) -> Result<Vec<LocatedFile>, VaultError> {
        let files = self.list_names(prefix).await?.files.into_iter().map(|(name, file)| {
            let (placement, _, index) = name.chunk();
            let shape = if let Name::Shard(shard) = name { shard.shape } else { Shape::COPY };
            LocatedFile { placement, index, shape, disks: file.holders }
        });
        Ok(files.collect())
    }
}
