//! Chooses the volumes for new files, and falls back to others when a write fails.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::name::Name;
use super::space::Limit;
use super::volume::Volume;
use super::volumes::Volumes;
use super::{ChunkName, Contents, SHARD_LEN_MAX, VaultError};
use crate::external::{PieceName, Shape};

/// How long a write of shards waits for a further disk to say what it holds.
const SURVEY_WAIT: Duration = Duration::from_millis(500);

pub(super) async fn chunk(
    volumes: &Volumes,
    name: ChunkName,
    contents: impl Into<Contents>,
    limit: Limit,
) -> Result<(), VaultError> {
    copies(volumes, Name::Chunk(name), contents, (Vec::new(), 1), limit).await.map(drop)
}

/// Writes a file to further volumes until `count` of them hold it, including the `holders` so far. Returns all holders.
pub(super) async fn copies(
    volumes: &Volumes,
    name: Name,
    contents: impl Into<Contents>,
    (mut holders, count): (Vec<Arc<Volume>>, usize),
    limit: Limit,
) -> Result<Vec<Arc<Volume>>, VaultError> {
    let (contents, mut tried, mut failure) = (contents.into(), holders.clone(), None);
    while holders.len() < count {
        let mut untried = volumes.writable();
        untried.retain(|volume| !contains(&tried, volume));
        volumes.rank(&mut untried, name, limit.reserve_len);
        let Some(volume) = untried.into_iter().next() else { return Err(failure.unwrap_or_else(|| no_disk(volumes))) };
        match write(volumes, &volume, name, contents.clone(), limit).await {
            Ok(()) => holders.push(volume.clone()),
            Err(error) => failure = Some(error),
        }
        tried.push(volume);
    }
    Ok(holders)
}

pub(super) async fn shards(
    volumes: &Volumes,
    shards: Vec<(PieceName, Contents)>,
    may_share: bool,
    limit: Limit,
) -> Vec<Result<(), VaultError>> {
    let Some(first) = shards.first().map(|(name, _)| *name) else { return Vec::new() };
    let stripe = stripe_of(first);
    let mut results: Vec<_> = shards.iter().map(|(name, shard)| validate(*name, shard.total_len(), &stripe)).collect();
    let mut pending: Vec<usize> = (0..shards.len()).filter(|index| results[*index].is_ok()).collect();
    let _stripe = volumes.chunk_lock(Name::Shard(first)).lock().await;
    let mut candidates = survey(volumes, &stripe, may_share).await;
    while !pending.is_empty() {
        let mut writes = Vec::new();
        for index in std::mem::take(&mut pending) {
            let (name, shard) = (Name::Shard(shards[index].0), shards[index].1.clone());
            match take_best(volumes, &mut candidates, name, may_share, limit.reserve_len) {
                Some(volume) => {
                    writes.push(async move { (index, write(volumes, &volume, name, shard, limit).await, volume) });
                }
                None if results[index].is_ok() => results[index] = Err(no_disk(volumes)),
                // Keeps the error of the disk that was tried.
                None => {}
            }
        }
        for (index, result, volume) in join_all(writes).await {
            if result.is_err() {
                pending.push(index);
                candidates.retain(|(other, _)| !Arc::ptr_eq(other, &volume));
            }
            results[index] = result;
        }
    }
    results
}

/// Fails if no writable volume may take this shard.
pub(super) async fn check_stripe(volumes: &Volumes, name: PieceName, may_share: bool) -> Result<(), VaultError> {
    let mut candidates = survey(volumes, &stripe_of(name), false).await;
    take_best(volumes, &mut candidates, Name::Shard(name), may_share, 0).map(|_| ()).ok_or_else(|| no_disk(volumes))
}

pub(super) async fn write(
    volumes: &Volumes,
    volume: &Arc<Volume>,
    name: Name,
    contents: Contents,
    limit: Limit,
) -> Result<(), VaultError> {
    volume.write(name, contents, limit, volumes.tag_key.get().cloned()).await?;
    // A drain that began meanwhile may have listed the disk already, and would report it empty.
    if volume.disk.is_some() && !volumes.is_active(volume) {
        return Err(VaultError::NoDisk(format!("{} is being drained", volume.folder.display())));
    }
    Ok(())
}

pub(super) fn stripe_of(name: PieceName) -> Vec<Name> {
    let sibling = |shard| Name::Shard(PieceName { shape: Shape { shard, ..name.shape }, ..name });
    (0..name.shape.data.saturating_add(name.shape.parity)).map(sibling).collect()
}

fn validate(name: PieceName, len: usize, stripe: &[Name]) -> Result<(), VaultError> {
    let name = Name::Shard(name);
    if !stripe.contains(&name) || Name::from_path(&name.path()).is_none() {
        return Err(VaultError::Io { file: name.path(), reason: "it is not a shard of this stripe".to_owned() });
    }
    if len == 0 || len > SHARD_LEN_MAX { Err(VaultError::Len(len)) } else { Ok(()) }
}

/// The writable volumes, each with the shards of the stripe that it holds. If shards may share a volume, any one will do, so
/// slow ones are left out.
async fn survey(volumes: &Volumes, stripe: &[Name], may_share: bool) -> Vec<(Arc<Volume>, Vec<Name>)> {
    let ask = |volume: Arc<Volume>| async move { volume.holds(stripe.to_vec()).await.ok().map(|held| (volume, held)) };
    let (mut asked, mut found): (FuturesUnordered<_>, _) =
        (volumes.writable().into_iter().map(ask).collect(), Vec::new());
    loop {
        let next = if may_share && !found.is_empty() {
            tokio::time::timeout(SURVEY_WAIT, asked.next()).await.ok().flatten()
        } else {
            asked.next().await
        };
        let Some(response) = next else { return found };
        found.extend(response);
    }
}

/// Chooses among the volumes with the fewest other shards of the stripe: one that holds this shard already, or else the best.
fn take_best(
    volumes: &Volumes,
    candidates: &mut [(Arc<Volume>, Vec<Name>)],
    name: Name,
    may_share: bool,
    reserve_len: u64,
) -> Option<Arc<Volume>> {
    let cost = |held: &[Name]| (held.iter().filter(|other| **other != name).count(), !held.contains(&name));
    let least = candidates.iter().map(|(_, held)| cost(held)).min().filter(|(others, _)| may_share || *others == 0)?;
    let eligible = candidates.iter().filter(|(_, held)| cost(held) == least);
    let mut eligible: Vec<_> = eligible.map(|(volume, _)| volume.clone()).collect();
    volumes.rank(&mut eligible, name, reserve_len);
    let (best, held) = candidates.iter_mut().find(|(volume, _)| Arc::ptr_eq(volume, &eligible[0]))?;
    if least.1 {
        held.push(name);
    }
    Some(best.clone())
}

/// By path, because a disk whose drain has ended gets a new `Volume`.
pub(super) fn contains(volumes: &[Arc<Volume>], volume: &Arc<Volume>) -> bool {
    volumes.iter().any(|known| known.folder == volume.folder)
}

pub(super) fn no_disk(volumes: &Volumes) -> VaultError {
    let reason = match volumes.writable().len() {
        0 => "none is healthy".to_owned(),
        1 => "the only usable one holds another shard or copy of the chunk".to_owned(),
        count => format!("each of the {count} usable ones holds another shard of the stripe"),
    };
    VaultError::NoDisk(volumes.outage().map_or_else(|| reason.clone(), |outage| format!("{reason}; {outage}")))
}
