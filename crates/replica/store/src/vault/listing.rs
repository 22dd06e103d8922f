//! Listings and removals across all volumes. A disk that fails them is skipped; only the data directory fails the operation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::stream::{FuturesUnordered, StreamExt as _};

use super::VaultError;
use super::name::Name;
use super::volume::Volume;
use super::volumes::Volumes;
use crate::external::PieceName;

/// Files that one call on a disk looks up or removes. Moves between disks wait meanwhile.
pub(super) const BATCH_FILES: usize = 1024;

/// The files under one prefix.
pub(super) struct Listing {
    pub(super) files: BTreeMap<Name, Listed>,
    pub(super) volumes: Vec<Arc<Volume>>,
    /// Every volume was listed.
    pub(super) is_complete: bool,
}

pub(super) struct Listed {
    pub(super) len: u64,
    /// Bit `i` is set if `volumes[i]` holds the file.
    pub(super) holders: u128,
}

pub(super) async fn list(volumes: &Volumes, prefix: u8) -> Result<Listing, VaultError> {
    let moves = volumes.moves.load(Ordering::SeqCst);
    let listing = list_once(volumes, prefix).await?;
    if volumes.moves.load(Ordering::SeqCst) == moves {
        return Ok(listing);
    }
    // A file that moved may have been missed on both volumes, and repair would report it as lost.
    drop(listing);
    let _still = volumes.moving.read().await;
    list_once(volumes, prefix).await
}

pub(super) async fn has(volumes: &Volumes, name: Name) -> bool {
    let held = on_each(volumes, |volume| async move { volume.holds(vec![name]).await }).await;
    held.is_ok_and(|(held, _)| held.iter().any(|(_, names)| !names.is_empty()))
}

/// Flushes a file's directory on each volume that holds the file.
pub(super) async fn flush(volumes: &Volumes, name: Name) -> Result<(), VaultError> {
    let (mut held, _) = on_each(volumes, |volume| async move { volume.holds(vec![name]).await }).await?;
    held.retain(|(_, names)| !names.is_empty());
    if held.is_empty() {
        return Err(VaultError::Missing(name.path()));
    }
    for (volume, _) in held {
        volume.flush_name(name).await?;
    }
    Ok(())
}

pub(super) async fn find_shards(volumes: &Volumes, names: Vec<PieceName>) -> Vec<PieceName> {
    let wanted: Vec<Name> = names.into_iter().map(Name::Shard).collect();
    let ask = |volume: Arc<Volume>| {
        let wanted = wanted.clone();
        async move { Ok(volume.holds(wanted).await.unwrap_or_default()) }
    };
    let moves = volumes.moves.load(Ordering::SeqCst);
    let mut held = on_each(volumes, &ask).await.unwrap_or_default().0;
    if volumes.moves.load(Ordering::SeqCst) != moves {
        held.extend(on_each(volumes, &ask).await.unwrap_or_default().0);
    }
    let shard = |name| if let Name::Shard(name) = name { Some(name) } else { None };
    held.into_iter().flat_map(|(_, names)| names).filter_map(shard).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The lengths of those files that exist, and whether every volume has responded.
pub(super) async fn find(volumes: &Volumes, names: &[Name]) -> Result<(BTreeMap<Name, u64>, bool), VaultError> {
    let (mut files, mut is_complete) = (BTreeMap::new(), true);
    for batch in names.chunks(BATCH_FILES) {
        let _still = volumes.moving.read().await;
        let (found, has_all) = on_each(volumes, |volume| async move { volume.lengths(batch.to_vec()).await }).await?;
        files.extend(found.into_iter().flat_map(|(_, files)| files));
        is_complete &= has_all;
    }
    Ok((files, is_complete))
}

/// Returns whether every volume has removed the files.
pub(super) async fn remove(volumes: &Volumes, names: Vec<Name>) -> Result<bool, VaultError> {
    let _still = volumes.moving.read().await;
    let names: Arc<[Name]> = names.into();
    let remove = |volume: Arc<Volume>| {
        let names = names.clone();
        async move { volume.remove(names).await }
    };
    Ok(on_each(volumes, remove).await?.1)
}

/// Returns whether every volume has made its removals durable.
pub(super) async fn flush_removals(volumes: &Volumes) -> bool {
    let flushed = on_each(volumes, |volume| async move { volume.flush_removals().await }).await;
    flushed.is_ok_and(|(_, is_complete)| is_complete)
}

async fn list_once(volumes: &Volumes, prefix: u8) -> Result<Listing, VaultError> {
    let (listed, is_complete) = on_each(volumes, |volume| async move { volume.list(prefix).await }).await?;
    let mut listing = Listing { files: BTreeMap::new(), volumes: Vec::new(), is_complete };
    for (volume, files) in listed {
        for (name, len) in files {
            let file = listing.files.entry(name).or_insert(Listed { len, holders: 0 });
            // Of two copies, a truncated one must not hide the other.
            file.len = file.len.max(len);
            file.holders |= 1 << listing.volumes.len();
        }
        listing.volumes.push(volume);
    }
    Ok(listing)
}

/// Runs `act` on all volumes in service at once. Returns the results of those that succeeded, and whether all did.
async fn on_each<T, F: Future<Output = Result<T, VaultError>>>(
    volumes: &Volumes,
    act: impl Fn(Arc<Volume>) -> F,
) -> Result<(Vec<(Arc<Volume>, T)>, bool), VaultError> {
    let all = volumes.all();
    let (count, mut running, mut results) = (all.len(), FuturesUnordered::new(), Vec::new());
    for volume in all.into_iter().filter(|volume| volume.is_readable()) {
        let work = act(volume.clone());
        running.push(async move { (volume, work.await) });
    }
    while let Some((volume, result)) = running.next().await {
        match result {
            Ok(value) => results.push((volume, value)),
            Err(error) if volume.disk.is_none() => return Err(error),
            Err(_) => {}
        }
    }
    let is_complete = results.len() == count;
    Ok((results, is_complete))
}
