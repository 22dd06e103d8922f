//! Finds the volume that holds a file, and reads it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use types::limits::RESERVE_LEN;

use super::VaultError;
use super::name::Name;
use super::tag::TagKey;
use super::volume::Volume;
use super::volumes::Volumes;

/// Searches for a file while other files are being moved. A file is moved once, so a second search nearly always decides.
const SEARCHES_MAX: usize = 3;

pub(super) async fn find(
    volumes: &Volumes,
    name: Name,
    len: Option<u64>,
    key: Option<&Arc<TagKey>>,
) -> Result<Bytes, VaultError> {
    let mut searches = 0;
    loop {
        let moves = volumes.moves.load(Ordering::SeqCst);
        let found = if volumes.has_disks() {
            Box::pin(search(volumes, name, len, key)).await
        } else {
            volumes.data_directory.read(name, len, key.cloned()).await
        };
        searches += 1;
        if found.is_ok() || searches == SEARCHES_MAX || volumes.moves.load(Ordering::SeqCst) == moves {
            return found;
        }
    }
}

/// Reads the likeliest volume. After a miss it asks all others at once, so a slow disk delays only its own files.
async fn search(
    volumes: &Volumes,
    name: Name,
    len: Option<u64>,
    key: Option<&Arc<TagKey>>,
) -> Result<Bytes, VaultError> {
    let mut readable: Vec<_> = volumes.all().into_iter().filter(|volume| volume.is_readable()).collect();
    volumes.rank(&mut readable, name, RESERVE_LEN);
    let mut readable = readable.into_iter();
    let mut next = readable.next();
    let holder = |volume: Arc<Volume>| async move {
        let is_absent = volume.holds(vec![name]).await.is_ok_and(|held| held.is_empty());
        (!is_absent).then_some(volume)
    };
    let mut holders = readable.map(holder).collect::<FuturesUnordered<_>>().filter_map(std::future::ready);
    let mut damage = None;
    while let Some(volume) = next {
        match volume.read(name, len, key.cloned()).await {
            Ok(bytes) => return Ok(bytes),
            Err(VaultError::Missing(_) | VaultError::Offline(_)) => {}
            // A failing disk may return errors for files that it never had, which must not pass for damaged copies.
            Err(VaultError::Io { .. }) if !volume.is_healthy() => {}
            Err(error) => {
                volumes.note_damaged(name, &volume);
                damage = Some(error);
            }
        }
        next = holders.next().await;
    }
    Err(damage.unwrap_or_else(|| {
        let outage = volumes.outage().map(|outage| format!(" ({outage})")).unwrap_or_default();
        VaultError::Missing(format!("vault/{}{outage}", name.path()))
    }))
}
