//! The background scrub reads every copy once per period. The period has 256 slots, one for each first byte of a
//! placement ID. Each member reads its own disks, each at `repair.rate`, and the member on duty has each external vault read by the
//! member nearest to it. The first slot includes the member's state and ledger.

use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use futures::future::join_all;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use store::vault::{FileName, VaultError, VolumeFiles};
use types::limits::CHUNK_LEN;
use types::object::{Chunk, PlacementId};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::blobs::Blobs;
use crate::config::Engine;
use crate::group::handle::Group;
use crate::group::repair::{self, Findings, Purpose, while_running};
use crate::host::folder::{SCRUB, write_durably};
use crate::host::lifetime::blocking;
use crate::host::pacing::RateLimit;
use crate::host::{clock, progress};
use crate::net::requests::{decode, encode};

const TICK: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, Eq, Encode, Decode)]
struct Saved {
    /// When this node began to scrub, in Unix milliseconds. Earlier slots are not due.
    #[n(0)]
    since_ms: u64,
    #[n(1)]
    scrubbed_ms: Vec<u64>,
    #[n(2)]
    suspects: Vec<(PlacementId, u32)>,
}

struct Scrubbing {
    saved: Saved,
    /// When each slot was last read without one of the disks or vaults.
    partial_ms: Vec<u64>,
}

pub(super) fn spawn(group: &Arc<Group>) {
    let read = std::fs::read(group.host.config.data.join(SCRUB)).ok().and_then(|bytes| decode::<Saved>(&bytes).ok());
    let fresh = || Saved { since_ms: now_ms(), scrubbed_ms: vec![0; 256], suspects: Vec::new() };
    let saved = read.filter(|saved| saved.scrubbed_ms.len() == 256).unwrap_or_else(fresh);
    group.blobs.health.scrubbed_ms.lock().clone_from(&saved.scrubbed_ms);
    *group.blobs.health.scrub_since_ms.lock() = saved.since_ms;
    group.blobs.health.suspects.lock().extend(&saved.suspects);
    let new = move || Scrubbing { saved: saved.clone(), partial_ms: vec![0; 256] };
    runner::start(group, "scrub", Schedule::every(TICK), new);
}

/// The time since the slot that was scrubbed longest ago was scrubbed, or since this node began to scrub.
pub(crate) fn age(group: &Group) -> Duration {
    let health = &group.blobs.health;
    let oldest_ms = health.scrubbed_ms.lock().iter().copied().min().unwrap_or(0);
    Duration::from_millis(now_ms().saturating_sub(oldest_ms.max(*health.scrub_since_ms.lock())))
}

impl Job for Scrubbing {
    async fn step(&mut self, group: &AtWork) -> Step {
        let health = &group.blobs.health;
        let period_ms = u64::try_from(group.host.config.storage.scrub_period.as_millis()).unwrap_or(u64::MAX);
        let (began_ms, mut read_ms, mut step) = (now_ms(), health.scrubbed_ms.lock().clone(), Ok(Next::Done));
        // During an outage the rest is still read once per period. Those slots are read again when it has ended.
        let (has_outage, pause) = (has_outage(group), RETRY_AFTER.min(group.host.config.storage.scrub_period));
        for (read_ms, partial_ms) in read_ms.iter_mut().zip(&self.partial_ms) {
            if has_outage || Duration::from_millis(began_ms.abs_diff(*partial_ms)) < pause {
                *read_ms = (*read_ms).max(*partial_ms);
            }
        }
        for prefix in due(&read_ms, self.saved.since_ms, began_ms, period_ms) {
            progress::advance();
            match while_running(&group.host, Box::pin(scrub(group, prefix))).await? {
                Ok(true) => health.scrubbed_ms.lock()[usize::from(prefix)] = began_ms,
                Ok(false) => self.partial_ms[usize::from(prefix)] = began_ms,
                Err(error) => step = Err(error.retry_after(RETRY_AFTER)),
            }
            if now_ms().abs_diff(began_ms) > 1000 && step.is_ok() {
                break;
            }
        }
        let suspects = health.suspects.lock().iter().copied().collect();
        let current = Saved { since_ms: self.saved.since_ms, scrubbed_ms: health.scrubbed_ms.lock().clone(), suspects };
        if current != self.saved {
            let (path, bytes) = (group.host.config.data.join(SCRUB), encode(&current));
            match blocking(move || write_durably(&path, &bytes)).await? {
                Ok(()) => self.saved = current,
                Err(error) => step = step.and(Err(JobError::unsaved(&format!("the file `{SCRUB}`"), &error))),
            }
        }
        step
    }
}

/// The first bytes whose slot has begun since they were last scrubbed. Those that were scrubbed longest ago come
/// first, so that a scrub that cannot keep up still reaches all of them.
fn due(scrubbed_ms: &[u64], since_ms: u64, now_ms: u64, period_ms: u64) -> Vec<u8> {
    let slot_ms = (period_ms / 256).max(1);
    let slot = now_ms / slot_ms;
    let recent = (slot.saturating_sub(255)..=slot).map(|slot| (slot * slot_ms, slot.to_le_bytes()[0]));
    // A time in the future comes from a wrong clock, and must not stop the scrub.
    let last = |prefix: u8| {
        Some(scrubbed_ms[usize::from(prefix)].max(since_ms)).filter(|at| *at <= now_ms.saturating_add(period_ms))
    };
    let is_due = |(start_ms, prefix): &(u64, u8)| last(*prefix).is_none_or(|at| at < *start_ms);
    let mut due: Vec<u8> = recent.filter(is_due).map(|(_, prefix)| prefix).collect();
    due.sort_by_key(|prefix| last(*prefix));
    due
}

fn has_outage(group: &Group) -> bool {
    group.blobs.vault.outage().is_some()
        || group.blobs.vaults().is_ok_and(|vaults| vaults.handles.iter().any(|vault| vault.trouble().is_some()))
}

/// Returns whether every disk, and on duty every vault, could be listed.
async fn scrub(group: &Group, prefix: u8) -> Result<bool, JobError> {
    let (blobs, rate) = (&group.blobs, group.host.config.storage.rate);
    let had_all_disks = blobs.vault.outage().is_none();
    let (volumes, is_listed) =
        blobs.vault.list_by_volume(prefix).await.map_err(|error| JobError::unless_outage(group, error))?;
    // Garbage collection looks for what it has missed while the directories are in the cache.
    blobs.released.list_soon([prefix]);
    let reads: Vec<_> = volumes.iter().map(|volume| scrub_volume(blobs, volume, rate)).collect();
    join_all(reads).await;
    let has_all_disks = is_listed && had_all_disks && blobs.vault.outage().is_none();
    if prefix == 0 && group.host.config.engine == Engine::Dace {
        let ticket = blobs.health.metadata.lock().check(None, false).ticket;
        while blobs.health.metadata.lock().done < ticket {
            progress::waiting("the job heal checks the metadata", tokio::time::sleep(TICK / 5)).await;
        }
    }
    if !group.duty.is_mine() || blobs.vaults().is_ok_and(|vaults| vaults.handles.is_empty()) {
        return Ok(has_all_disks);
    }
    let findings = Mutex::<Findings>::default();
    repair::run(group, &Purpose::VerifyVaults(prefix), &findings).await?;
    let listed = findings.into_inner().report.vault_bytes;
    let has_all_vaults =
        blobs.vaults().is_ok_and(|vaults| vaults.handles.iter().all(|vault| listed.contains_key(vault.name())));
    Ok(has_all_disks && has_all_vaults)
}

async fn scrub_volume(blobs: &Blobs, volume: &VolumeFiles, rate: u64) {
    let limit = RateLimit::new(Some(rate));
    for &(name, len) in &volume.files {
        limit.admit(len.min(CHUNK_LEN as u64)).await;
        blobs.health.count(|counters| counters.scrubbed_bytes += len);
        if !volume.has_good(name).await {
            Box::pin(examine(blobs, name, len)).await;
        }
    }
}

/// Looks on all disks for a file that one of them could not return. It may have been moved or deleted since the listing.
async fn examine(blobs: &Blobs, name: FileName, len: u64) {
    match name {
        FileName::Chunk(name) => {
            // A file of another length is missing to the listings of repair.
            let Some(len) = u32::try_from(len).ok().filter(|len| *len as usize <= CHUNK_LEN) else { return };
            let error = match blobs.vault.get_named(name, len).await {
                Ok(_) => blobs.repair_pair(name).await.into_iter().find_map(Result::err),
                Err(VaultError::Missing(_)) => None,
                Err(error) => Some(error),
            };
            if let Some(error) = error {
                tracing::warn!(%error, "the scrub found a damaged copy; the next repair pass replaces it");
                let chunk = Chunk { len, digest: name.digest };
                blobs.health.suspect(WireChunk::new(name.placement, name.placed_at, name.index, chunk));
            }
        }
        FileName::Shard(name) => match blobs.vault.get_shard(name).await {
            Ok(_) | Err(VaultError::Missing(_)) => {}
            Err(error) => {
                tracing::warn!(%error, "the scrub found a damaged shard; the next repair pass replaces it");
                blobs.health.suspect_index((name.placement, name.index));
            }
        },
    }
}

fn now_ms() -> u64 {
    clock::now().wall_ns / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_that_were_missed_are_caught_up_once() {
        let (period, start) = (2560, 256_000);
        let mut scrubbed = vec![0; 256];
        assert!(due(&scrubbed, start, start + 9, period).is_empty());
        assert_eq!(due(&scrubbed, start, start + 30, period), [1, 2, 3]);
        scrubbed[2] = start + 30;
        assert_eq!(due(&scrubbed, start, start + 30, period), [1, 3]);
        assert_eq!(due(&scrubbed, start, start + 10 * period, period).len(), 256);
    }

    #[test]
    fn a_scrub_at_half_the_needed_speed_reaches_every_slot() {
        let (period, start) = (2560, 256_000);
        let mut scrubbed = vec![0; 256];
        for now in (start + 2 * period..start + 4 * period).step_by(20) {
            let first = due(&scrubbed, start, now, period)[0];
            scrubbed[usize::from(first)] = now;
        }
        assert!(!scrubbed.contains(&0));
    }
}
