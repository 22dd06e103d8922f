//! Finds the volume that holds a file, and reads it.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use types::limits::{CHUNK_LEN, RESERVE_LEN};
use types::object::Chunk;

use super::blocks::{self, BLOCK_LEN};
use super::directory::{ReadOptions, Verified};
use super::excerpt::{self, Excerpt};
use super::name::Name;
use super::tag::TagState;
use super::volume::Volume;
use super::volumes::Volumes;
use super::{ChunkName, Vault, VaultError};
use crate::external::code::shard_len;
use crate::external::{PieceName, Shape};

/// Searches for a file while other files are being moved. A file is moved once, so a second search nearly always decides.
const SEARCHES_MAX: usize = 3;

/// A data shard that matches its tag or, failing that, its checksum.
pub struct DataShard {
    name: PieceName,
    chunk: Chunk,
    volume: Arc<Volume>,
    verified: Verified,
}

impl DataShard {
    /// The shard's number and code.
    #[must_use]
    pub fn shape(&self) -> Shape {
        self.name.shape
    }

    /// The shard's part of the chunk, and the trailer.
    #[must_use]
    pub fn contents(&self) -> Bytes {
        self.verified.file.slice(..self.verified.contents_len)
    }

    /// Whether a tag proves that the shard belongs to its chunk. A checksum does not, so without a tag the reader must verify
    /// the bytes against the chunk's digest.
    #[must_use]
    pub fn is_tagged(&self) -> bool {
        self.verified.shard_tag == TagState::Valid
    }
}

impl Vault {
    /// Fails unless every volume is mounted and in service. Only then is a file gone that a read did not find.
    pub async fn check_in_service(&self) -> Result<(), VaultError> {
        if let Some(outage) = self.volumes.outage() {
            return Err(VaultError::Offline(outage));
        }
        for volume in self.volumes.all() {
            volume.check_mounted().await?;
        }
        Ok(())
    }

    /// A data shard of `chunk` with `len` bytes, on a node that holds the whole stripe.
    pub async fn get_data_shard(&self, name: PieceName, chunk: Chunk, len: usize) -> Result<DataShard, VaultError> {
        let options = ReadOptions {
            len: Some(len as u64),
            key: self.volumes.tag_key.get().cloned(),
            chunk: Some(chunk),
            buffers: Some(self.volumes.buffers.clone()),
        };
        let (volume, verified) = find_whole(&self.volumes, Name::Shard(name), &options).await?;
        Ok(DataShard { name, chunk, volume, verified })
    }

    /// Whole blocks of a full copy of `len` bytes, verified against its digest. Reads only those blocks if the file has valid
    /// block hashes, and so does not notice damage elsewhere in it.
    pub async fn get_blocks(&self, name: ChunkName, len: u32, blocks: Range<usize>) -> Result<Excerpt, VaultError> {
        if len as usize > CHUNK_LEN || !blocks::are_whole(&blocks, len as usize) {
            return Err(VaultError::Range(blocks));
        }
        let may_attach = self.stores_hashes;
        let read = move |folder: &Path| excerpt::of_chunk(folder, (name, len), blocks, may_attach);
        find_excerpt(&self.volumes, Name::Chunk(name), false, read).await
    }

    /// A range of a shard of a chunk with several blocks. **The bytes are not verified:** the caller joins them to whole blocks,
    /// and compares those with the hashes. `has_stripe` says that this node holds all shards of the chunk.
    pub async fn get_shard_range(
        &self,
        (name, chunk): (PieceName, Chunk),
        range: Range<usize>,
        has_stripe: bool,
    ) -> Result<Excerpt, VaultError> {
        let len = chunk.len as usize;
        if len <= BLOCK_LEN || len > CHUNK_LEN || range.is_empty() || range.end > shard_len(len, name.shape.data) {
            return Err(VaultError::Range(range));
        }
        let read = move |folder: &Path| excerpt::of_shard(folder, (name, chunk), range);
        find_excerpt(&self.volumes, Name::Shard(name), has_stripe, read).await
    }

    /// Tags a data shard, unless it has a tag. The caller must have verified its whole part against the chunk's digest.
    pub async fn tag_shard(&self, shard: &DataShard) {
        let Some(key) = self.volumes.tag_key.get() else { return };
        if shard.verified.shard_tag == TagState::Missing {
            shard.volume.tag_shard(shard.name, shard.chunk, shard.verified.file.clone(), key.clone()).await;
        }
    }
}

/// The verified contents of a file.
pub(super) async fn contents(volumes: &Volumes, name: Name, options: ReadOptions) -> Result<Bytes, VaultError> {
    Ok(find_whole(volumes, name, &options).await?.1.into_contents())
}

async fn find_whole(
    volumes: &Volumes,
    name: Name,
    options: &ReadOptions,
) -> Result<(Arc<Volume>, Verified), VaultError> {
    let read = |volume: Arc<Volume>| async move { volume.read(name, options.clone()).await };
    find(volumes, name, options.chunk.is_some(), &read).await
}

async fn find_excerpt(
    volumes: &Volumes,
    name: Name,
    has_stripe: bool,
    read: impl FnOnce(&Path) -> Result<Excerpt, VaultError> + Clone + Send + Sync + 'static,
) -> Result<Excerpt, VaultError> {
    let read = |volume: Arc<Volume>| {
        let read = read.clone();
        async move { volume.read_excerpt(name, read).await }
    };
    Ok(find(volumes, name, has_stripe, &read).await?.1)
}

/// Calls `read` on volumes until one has a good file.
async fn find<T, F: Future<Output = Result<T, VaultError>>>(
    volumes: &Volumes,
    name: Name,
    has_stripe: bool,
    read: &impl Fn(Arc<Volume>) -> F,
) -> Result<(Arc<Volume>, T), VaultError> {
    let mut searches = 0;
    loop {
        let moves = volumes.moves.load(Ordering::SeqCst);
        let found = if volumes.has_disks() {
            Box::pin(search(volumes, name, has_stripe, read)).await
        } else {
            let volume = &volumes.data_directory;
            read(volume.clone()).await.map(|found| (volume.clone(), found))
        };
        searches += 1;
        if found.is_ok() || searches == SEARCHES_MAX || volumes.moves.load(Ordering::SeqCst) == moves {
            return found;
        }
    }
}

/// Reads the likeliest volume. After a miss it asks all others at once, so a slow disk delays only its own files.
async fn search<T, F: Future<Output = Result<T, VaultError>>>(
    volumes: &Volumes,
    name: Name,
    has_stripe: bool,
    read: &impl Fn(Arc<Volume>) -> F,
) -> Result<(Arc<Volume>, T), VaultError> {
    let mut readable: Vec<_> = volumes.all().into_iter().filter(|volume| volume.is_readable()).collect();
    match name {
        Name::Shard(shard) if has_stripe => rank_in_stripe(volumes, &mut readable, shard),
        _ => volumes.rank(&mut readable, name, RESERVE_LEN),
    }
    let mut readable = readable.into_iter();
    let mut next = readable.next();
    let holder = |volume: Arc<Volume>| async move {
        let is_absent = volume.holds(vec![name]).await.is_ok_and(|held| held.is_empty());
        (!is_absent).then_some(volume)
    };
    let mut holders = readable.map(holder).collect::<FuturesUnordered<_>>().filter_map(std::future::ready);
    let mut damage = None::<VaultError>;
    while let Some(volume) = next {
        let found = read(volume.clone()).await;
        match found {
            Ok(found) => return Ok((volume, found)),
            Err(VaultError::Missing(_) | VaultError::Offline(_)) => {}
            // A failing disk may return errors for files that it never had, which must not pass for damaged copies.
            Err(VaultError::Io { .. }) if !volume.is_healthy() => {}
            Err(error) => {
                volumes.note_damaged(name, &volume);
                // A copy that cannot be read may be intact, so the file is not known to be damaged.
                damage = damage.filter(|earlier| matches!(earlier, VaultError::Io { .. })).or(Some(error));
            }
        }
        next = holders.next().await;
    }
    Err(damage.unwrap_or_else(|| {
        let outage = volumes.outage().map(|outage| format!(" ({outage})")).unwrap_or_default();
        VaultError::Missing(format!("vault/{}{outage}", name.path()))
    }))
}

/// Repeats the choices of the writer of a whole stripe, which gives each shard the best volume that the earlier ones have left.
fn rank_in_stripe(volumes: &Volumes, readable: &mut [Arc<Volume>], name: PieceName) {
    let mut taken = 0;
    for shard in 0..=name.shape.shard {
        taken = usize::from(shard).min(readable.len());
        let sibling = Name::Shard(PieceName { shape: Shape { shard, ..name.shape }, ..name });
        volumes.rank(&mut readable[taken..], sibling, RESERVE_LEN);
    }
    readable.rotate_left(taken);
}
