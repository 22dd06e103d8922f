//! Large bodies on a member: write-once chunks and shards, durable before they are reported.
//!
//! They are stored in the data directory or, if the node has disks, on those. No index records which disk holds a file:
//! readers try the likeliest disk and then ask the others. `external` has the vaults outside the members. The layout is in
//! `docs/internals/formats/vault.md`.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use placement::space::Class;
use types::Timestamp;
use types::limits::{CHUNK_LEN, RESERVE_LEN};
use types::object::{Chunk, Placement, PlacementId};

mod balance;
mod blocks;
mod buffers;
mod calls;
mod collect;
mod contents;
mod direct;
mod directory;
mod disk;
mod encode;
mod excerpt;
mod flushes;
mod holdings;
mod listing;
mod locate;
mod manage;
mod moves;
mod name;
mod pairs;
mod prepare;
mod read;
mod registry;
mod scrub;
mod slots;
mod space;
mod status;
mod tag;
mod volume;
mod volumes;
mod write;
mod written;

pub use blocks::{BLOCK_LEN, BlockHashes};
pub use buffers::Buffers;
pub use collect::{StoredBody, Swept, collectable};
pub use contents::Contents;
pub use encode::encode_shards;
pub use excerpt::Excerpt;
pub use holdings::Holding;
pub use locate::LocatedFile;
pub use manage::{DISKS_MAX, DiskError};
pub use moves::{FailureDomain, Moved};
pub use name::ChunkName;
pub use read::DataShard;
pub use scrub::{FileName, VolumeFiles};
pub use status::{DiskCondition, DiskStatus, DrainStatus};

use crate::external::PieceName;
use directory::ReadOptions;
use name::Name;
use volumes::{Mode, Volumes};

/// By default, a disk is taken out of service when a system call on it has not returned for this long.
pub const DISK_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest shard. Codes round lengths up.
const SHARD_LEN_MAX: usize = CHUNK_LEN + 4096;

/// The chunks and shards of one member, on all its disks. Cheap to clone.
#[derive(Clone)]
pub struct Vault {
    volumes: Arc<Volumes>,
    /// Free bytes that bodies leave on each disk.
    reserve_len: u64,
    /// Decides how much more than the reserve the writes through this handle leave free.
    class: Class,
    /// Whether the writes and reads through this handle store the block hashes of full copies.
    stores_hashes: bool,
}

/// What can go wrong with a vault.
#[derive(Clone, Debug, thiserror::Error)]
pub enum VaultError {
    /// Writing would leave less free than is kept in reserve, or the disk is full.
    #[error("{0}: not enough free space for more bodies")]
    Full(String),
    /// A chunk is not there, or only on a disk that is out of service.
    #[error("{0} is missing")]
    Missing(String),
    /// A chunk is not what was placed.
    #[error("{0} is damaged: its length or digest differs from what was written")]
    Damaged(String),
    /// The folder is of another version.
    #[error("{file} says {found:?} and this build reads vaults of versions 1 and 2: start the version that wrote it")]
    Version {
        /// The file that says so.
        file: String,
        /// What it says.
        found: String,
    },
    /// No chunk has this length.
    #[error("invalid chunk length of {0} bytes: it must be 1 to {CHUNK_LEN}")]
    Len(usize),
    /// The range cannot be read from a file of this chunk.
    #[error("invalid range {0:?} of a chunk or shard")]
    Range(std::ops::Range<usize>),
    /// The disk answered with an error.
    #[error("{file}: {reason}")]
    Io {
        /// The file or folder.
        file: String,
        /// The error.
        reason: String,
    },
    /// Every disk is out of service, or already holds another shard of the stripe.
    #[error("no disk can take the write: {0}")]
    NoDisk(String),
    /// The operation needs a disk that is out of service.
    #[error("{0}")]
    Offline(String),
    /// What the caller was asked during a sweep, it could not say.
    #[error("cannot determine whether a body is referenced: {0}")]
    Reference(String),
}

impl Vault {
    /// The vault in a local folder, made if it is not there, with its disks.
    pub fn local(path: impl AsRef<Path>) -> Result<Self, VaultError> {
        Self::local_with_timeout(path, DISK_TIMEOUT)
    }

    /// The same with another timeout than [`DISK_TIMEOUT`]. A disk that is unusable is no error: it is out of service.
    pub fn local_with_timeout(path: impl AsRef<Path>, timeout: Duration) -> Result<Self, VaultError> {
        Self::open(path.as_ref(), timeout, None)
    }

    /// The same for a running node, which saves what [`Vault::holdings`] has learned in the directory `holdings`.
    pub fn served(path: impl AsRef<Path>, timeout: Duration, holdings: &Path) -> Result<Self, VaultError> {
        Self::open(path.as_ref(), timeout, Some(holdings))
    }

    fn open(path: &Path, timeout: Duration, holdings: Option<&Path>) -> Result<Self, VaultError> {
        prepare::prepare(path)?;
        let volumes = Volumes::open(path, Mode::Serve, timeout, holdings)?;
        Ok(Self { volumes: Arc::new(volumes), reserve_len: RESERVE_LEN, class: Class::Client, stores_hashes: false })
    }

    /// The vault in a local folder that is one already, with its disks. Nothing is made, removed or locked.
    pub fn existing(path: impl AsRef<Path>) -> Result<Self, VaultError> {
        let volumes = Volumes::open(path.as_ref(), Mode::Inspect, DISK_TIMEOUT, None)?;
        Ok(Self { volumes: Arc::new(volumes), reserve_len: RESERVE_LEN, class: Class::Client, stores_hashes: false })
    }

    /// Fails unless the folder is a vault that this build can open. Does not look at its disks.
    pub fn check_exists(path: impl AsRef<Path>) -> Result<(), VaultError> {
        prepare::check(path.as_ref()).map(|_| ())
    }

    /// The same vault, with another reserve than [`RESERVE_LEN`] left free on each disk, in bytes.
    #[must_use]
    pub fn with_reserve(self, len: u64) -> Self {
        Self { reserve_len: len, ..self }
    }

    /// The same vault, which stores the block hashes of full copies or not. [`Vault::get_blocks`] uses stored ones either way.
    #[must_use]
    pub fn with_block_hashes(self, stores_hashes: bool) -> Self {
        Self { stores_hashes, ..self }
    }

    /// Whether a full copy of this length is stored with its block hashes.
    #[must_use]
    pub fn stores_hashes_of(&self, len: usize) -> bool {
        self.stores_hashes && len >= BlockHashes::STORED_FROM_LEN
    }

    /// The age of the oldest unfinished operation on the bodies in the data directory.
    #[must_use]
    pub fn oldest_operation(&self) -> Duration {
        self.volumes.data_directory.running.oldest()
    }

    /// Tags files with this secret from now on, for [`Vault::get_tagged`] and [`Vault::get_data_shard`]. Only the first call
    /// has an effect.
    pub fn set_tag_secret(&self, secret: &[u8; 32]) {
        self.volumes.tag_key.get_or_init(|| Arc::new(tag::TagKey::new(secret)));
    }

    /// The pool of buffers for the chunks and shards that pass through this vault.
    #[must_use]
    pub fn buffers(&self) -> &Buffers {
        &self.volumes.buffers
    }

    /// Places a chunk of a body, durably. Nobody else may place one of the same placement and index.
    pub async fn put_chunk(
        &self,
        placement: PlacementId,
        placed_at: Timestamp,
        index: u32,
        bytes: Bytes,
    ) -> Result<Chunk, VaultError> {
        let (len, hashed) = (u32::try_from(bytes.len()).unwrap_or(u32::MAX), bytes.clone());
        let wants_hashes = self.stores_hashes_of(bytes.len());
        let hash = move || Ok(BlockHashes::digest_with(&hashed, wants_hashes));
        let (digest, hashes) = blocking(self.volumes.folder(), hash).await?;
        self.put_hashed(ChunkName { placement, placed_at, index, digest }, bytes, hashes).await?;
        Ok(Chunk { len, digest })
    }

    /// Places a chunk whose digest the caller has just computed or verified.
    pub async fn put_named(&self, name: ChunkName, bytes: Bytes) -> Result<(), VaultError> {
        self.put_hashed(name, bytes, None).await
    }

    /// The same with its block hashes, if the caller has them. Otherwise the first read of a short range computes them.
    pub async fn put_hashed(
        &self,
        name: ChunkName,
        bytes: Bytes,
        hashes: Option<BlockHashes>,
    ) -> Result<(), VaultError> {
        if bytes.is_empty() || bytes.len() > CHUNK_LEN {
            return Err(VaultError::Len(bytes.len()));
        }
        let block_hashes = hashes.filter(|_| self.stores_hashes_of(bytes.len()));
        write::chunk(&self.volumes, name, Contents { block_hashes, ..bytes.into() }, self.limit()).await
    }

    /// Stores shards of one stripe durably, each on a disk that holds no other shard of that stripe. If such disks run out, the
    /// later shards fail or, with `may_share`, go to the disks with the fewest. A shard that is already stored is overwritten.
    /// Returns one result for each shard.
    pub async fn put_shards(
        &self,
        shards: Vec<(PieceName, impl Into<Contents>)>,
        may_share: bool,
    ) -> Vec<Result<(), VaultError>> {
        let shards: Vec<(PieceName, Contents)> = shards.into_iter().map(|(name, shard)| (name, shard.into())).collect();
        Box::pin(write::shards(&self.volumes, shards, may_share, self.limit())).await
    }

    /// Makes a stored chunk durable. A chunk is readable even if the last flush of its write hangs, has failed or never ran.
    pub async fn flush_chunk(&self, name: ChunkName) -> Result<(), VaultError> {
        Box::pin(listing::flush(&self.volumes, Name::Chunk(name))).await
    }

    /// The same for a shard.
    pub async fn flush_shard(&self, name: PieceName) -> Result<(), VaultError> {
        Box::pin(listing::flush(&self.volumes, Name::Shard(name))).await
    }

    /// Whether a disk in service holds a chunk. It is only a hint: a chunk that is moving between disks can be missed.
    pub async fn has_chunk(&self, name: ChunkName) -> bool {
        Box::pin(listing::has(&self.volumes, Name::Chunk(name))).await
    }

    /// Those of a few shards that a disk in service holds, sorted. Reads no contents.
    pub async fn find_shards(&self, names: Vec<PieceName>) -> Vec<PieceName> {
        Box::pin(listing::find_shards(&self.volumes, names)).await
    }

    /// The bytes of a chunk, compared with its length and digest.
    pub async fn get_chunk(&self, placement: &Placement, index: u32) -> Result<Bytes, VaultError> {
        let chunk = placement.chunks.get(index as usize);
        let Some(chunk) = chunk.copied() else {
            return Err(VaultError::Missing(format!("chunk {index} of a body of {}", placement.chunks.len())));
        };
        let name = ChunkName { placement: placement.id, placed_at: placement.placed_at, index, digest: chunk.digest };
        self.get_named(name, chunk.len).await
    }

    /// The bytes of the chunk of this name, compared with this length and the digest in the name.
    pub async fn get_named(&self, name: ChunkName, len: u32) -> Result<Bytes, VaultError> {
        let options = ReadOptions { len: Some(len.into()), ..ReadOptions::default() };
        read::contents(&self.volumes, Name::Chunk(name), options).await
    }

    /// The same, but a valid tag stands in for the digest, which is slower to compute. Scrubs and repair check the digest.
    pub async fn get_tagged(&self, name: ChunkName, len: u32) -> Result<Bytes, VaultError> {
        let key = self.volumes.tag_key.get().cloned();
        let options = ReadOptions { len: Some(len.into()), key, ..ReadOptions::default() };
        read::contents(&self.volumes, Name::Chunk(name), options).await
    }

    /// The bytes of a shard, compared with the checksum that is stored with them.
    pub async fn get_shard(&self, name: PieceName) -> Result<Bytes, VaultError> {
        let options = ReadOptions { buffers: Some(self.volumes.buffers.clone()), ..ReadOptions::default() };
        read::contents(&self.volumes, Name::Shard(name), options).await
    }

    /// Removes a body. What is not there any more is no error; a crash may undo a removal, never more.
    pub async fn delete(&self, placement: &Placement) -> Result<(), VaultError> {
        self.delete_chunks(placement.id, placement.placed_at, (0..).zip(placement.chunks.iter().copied())).await
    }

    /// Removes some chunks of a body, given with their indexes.
    pub async fn delete_chunks(
        &self,
        placement: PlacementId,
        placed_at: Timestamp,
        chunks: impl IntoIterator<Item = (u32, Chunk)>,
    ) -> Result<(), VaultError> {
        let name = |(index, chunk): (u32, Chunk)| ChunkName { placement, placed_at, index, digest: chunk.digest };
        self.remove(chunks.into_iter().map(name).collect()).await
    }

    /// Removes chunks from the disks in service. What is not there is no error.
    pub async fn remove(&self, names: Vec<ChunkName>) -> Result<(), VaultError> {
        self.remove_names(names.into_iter().map(Name::Chunk).collect()).await.map(|_| ())
    }

    /// Removes shards from the disks in service. What is not there is no error.
    pub async fn remove_shards(&self, names: Vec<PieceName>) -> Result<(), VaultError> {
        self.remove_names(names.into_iter().map(Name::Shard).collect()).await.map(|_| ())
    }

    /// The names of all chunks on the disks in service, sorted.
    pub async fn list(&self) -> Result<Vec<ChunkName>, VaultError> {
        let mut names = Vec::new();
        for prefix in 0..=u8::MAX {
            names.extend(self.list_prefix(prefix).await?.into_iter().map(|(name, _)| name));
        }
        Ok(names)
    }

    /// Names and lengths of the chunks whose placement ID begins with this byte, sorted: one 256th of the vault. Disks that
    /// are out of service are left out, which is how repair learns what to rebuild.
    pub async fn list_prefix(&self, prefix: u8) -> Result<Vec<(ChunkName, u64)>, VaultError> {
        Ok(self.list_all(prefix).await?.0)
    }

    /// The same for shards.
    pub async fn list_shards(&self, prefix: u8) -> Result<Vec<(PieceName, u64)>, VaultError> {
        Ok(self.list_all(prefix).await?.1)
    }

    /// Chunks and shards, from one listing.
    pub async fn list_all(&self, prefix: u8) -> Result<(Vec<(ChunkName, u64)>, Vec<(PieceName, u64)>), VaultError> {
        let (mut chunks, mut shards) = (Vec::new(), Vec::new());
        for (name, file) in self.list_names(prefix).await?.files {
            match name {
                Name::Chunk(name) => chunks.push((name, file.len)),
                Name::Shard(name) => shards.push((name, file.len)),
            }
        }
        Ok((chunks, shards))
    }

    async fn list_names(&self, prefix: u8) -> Result<listing::Listing, VaultError> {
        listing::list(&self.volumes, prefix).await
    }

    /// Returns whether every disk has removed them.
    async fn remove_names(&self, names: Vec<Name>) -> Result<bool, VaultError> {
        listing::remove(&self.volumes, names).await
    }
}

/// Runs what would hold up the tasks of this thread elsewhere.
async fn blocking<T: Send + 'static>(
    file: &Path,
    act: impl FnOnce() -> Result<T, VaultError> + Send + 'static,
) -> Result<T, VaultError> {
    match tokio::task::spawn_blocking(act).await {
        Ok(result) => result,
        Err(error) => Err(VaultError::Io { file: file.display().to_string(), reason: error.to_string() }),
    }
}

fn io_failed(file: &Path, error: &io::Error) -> VaultError {
    let name = file.display().to_string();
    if crate::disk::is_full(error) {
        VaultError::Full(name)
    } else {
        VaultError::Io { file: name, reason: error.to_string() }
    }
}
