//! Finds the volume that holds a file, and reads it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use types::limits::RESERVE_LEN;
use types::object::Chunk;

use super::directory::{ReadOptions, Verified};
use super::name::Name;
use super::tag::TagState;
use super::volume::Volume;
use super::volumes::Volumes;
use super::{Vault, VaultError};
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
        let (volume, verified) = find(&self.volumes, Name::Shard(name), &options).await?;
        Ok(DataShard { name, chunk, volume, verified })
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
    Ok(find(volumes, name, &options).await?.1.into_contents())
}

async fn find(volumes: &Volumes, name: Name, options: &ReadOptions) -> Result<(Arc<Volume>, Verified), VaultError> {
    let mut searches = 0;
    loop {
        let moves = volumes.moves.load(Ordering::SeqCst);
        let found = if volumes.has_disks() {
            Box::pin(search(volumes, name, options)).await
        } else {
            let volume = &volumes.data_directory;
            volume.read(name, options.clone()).await.map(|verified| (volume.clone(), verified))
        };
        searches += 1;
        if found.is_ok() || searches == SEARCHES_MAX || volumes.moves.load(Ordering::SeqCst) == moves {
            return found;
        }
    }
}

/// Reads the likeliest volume. After a miss it asks all others at once, so a slow disk delays only its own files.
async fn search(volumes: &Volumes, name: Name, options: &ReadOptions) -> Result<(Arc<Volume>, Verified), VaultError> {
    let mut readable: Vec<_> = volumes.all().into_iter().filter(|volume| volume.is_readable()).collect();
    match name {
        Name::Shard(shard) if options.chunk.is_some() => rank_in_stripe(volumes, &mut readable, shard),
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
        let read = volume.read(name, options.clone()).await;
        match read {
            Ok(verified) => return Ok((volume, verified)),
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
