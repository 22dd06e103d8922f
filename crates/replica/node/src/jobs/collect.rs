//! Garbage collection of the vault.
//!
//! A command can refer to a body only within an hour of its upload (`PLACEMENT_AGE_NS_MAX`). A body that is
//! unreferenced two hours after its upload, in executed time, is therefore garbage. So is one that is known to have lost its last
//! reference (`blobs/released.rs`), after a short delay. Either stays while a download or a backup at any member may read it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::upkeep::deletion::{Rules, Unreferenced};
use catalog::query;
use parking_lot::Mutex;
use store::vault::{StoredBody, Swept, VaultError};
use types::limits::COLLECT_AFTER_NS;
use types::{Op, Timestamp};

use super::collect_vaults::{self, Left, SweepError};
use super::erase::Progress;
use super::job::JobError;
use crate::group::handle::Group;
use crate::group::repair::{peers, while_running};
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::pacing::RateLimit;
use crate::host::progress;

/// How long the log may take to go on.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// Bodies that a background sweep looks up in a second.
const BODIES_PER_SECOND: u64 = 5_000;

/// A released body stays this long, or for `repair.grace`, so that a request which has just found it can pin it.
const RELEASE_DELAY: Duration = Duration::from_secs(60);
/// The same while a disk is full, and while an erasure waits.
const RELEASE_DELAY_FULL: Duration = Duration::from_secs(5);
const RELEASE_DELAY_URGENT: Duration = Duration::from_secs(1);

/// How fast a sweep goes through this node's disks.
#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// At most [`BODIES_PER_SECOND`].
    Background,
    /// Without pauses, because an erasure waits.
    Urgent,
}

impl Pace {
    fn limit(self) -> RateLimit {
        RateLimit::new(matches!(self, Self::Background).then_some(BODIES_PER_SECOND))
    }
}

/// Sweeps this node's disks and the external vaults.
pub(crate) async fn sweep(group: &Arc<Group>, erasure: &Mutex<Progress>, pace: Pace) -> Result<(), JobError> {
    let oldest = erasure.lock().unused_since;
    advance_time(group, oldest).await;
    if matches!(pace, Pace::Urgent) {
        // From now on, a body that waits for its delay was released after the erasure, and is not the erased object's.
        note_released(group);
        let youngest = group.blobs.released.expire().unwrap_or(RELEASE_DELAY_URGENT);
        tokio::time::sleep(RELEASE_DELAY_URGENT.saturating_sub(youngest)).await;
    }
    let began = Instant::now();
    let swept = sweep_disks(group, pace).await;
    let vaults = sweep_vaults(&group.blobs.health.sweeping, erasure, |known| collect_vaults::sweep(group, known));
    let (external, is_listed) =
        while_running(&group.host, Box::pin(vaults)).await?.map_err(|error| JobError::unless_outage(group, error))?;
    let swept = swept.map_err(|error| JobError::unless_outage(group, error))?;
    // A disk that is out of service may hold garbage of any age, and erasures must wait for it.
    let oldest = if swept.is_partial { Some(Timestamp::ZERO) } else { swept.oldest_waiting };
    note_oldest(&mut erasure.lock(), began, oldest.into_iter().chain(external).min(), is_listed);
    Ok(())
}

/// Sweeps the external vaults, and returns their oldest unreferenced body and whether they were listed. Only the first sweep
/// after an erasure lists all inherited vaults, so `turn` also covers the record of what it found. A concurrent sweep would
/// otherwise clear that record, and make the erasure final while such a vault still holds the object.
async fn sweep_vaults<F: Future<Output = Result<Left, SweepError>>>(
    turn: &tokio::sync::Mutex<()>,
    erasure: &Mutex<Progress>,
    sweep: impl FnOnce(Vec<String>) -> F,
) -> Result<(Option<Timestamp>, bool), SweepError> {
    let _turn = collect_vaults::await_turn(turn).await;
    let known = erasure.lock().inherited.clone().unwrap_or_default();
    let Left { oldest, inherited, is_listed } = sweep(known).await?;
    erasure.lock().inherited = (!inherited.is_empty()).then_some(inherited);
    Ok((oldest, is_listed))
}

/// Removes the garbage on this node's disks.
pub(super) async fn sweep_disks(group: &Arc<Group>, pace: Pace) -> Result<Swept, VaultError> {
    let swept = sweep_prefixes(group, pace).await?;
    if advance_time(group, swept.oldest_waiting.unwrap_or(Timestamp::ZERO)).await {
        return sweep_prefixes(group, pace).await;
    }
    Ok(swept)
}

async fn sweep_prefixes(group: &Group, pace: Pace) -> Result<Swept, VaultError> {
    let (mut swept, limit, mut counted) = (Swept::default(), pace.limit(), 0);
    for prefix in 0..=u8::MAX {
        sweep_prefix(group, prefix, Scope::All, &mut swept).await?;
        progress::reach_prefix(prefix);
        let bodies = swept.kept + swept.waiting + swept.removed;
        let paused = while_running(&group.host, limit.consume(bodies - counted)).await;
        paused.map_err(|error| VaultError::Reference(error.to_string()))?;
        counted = bodies;
    }
    group.host.metrics.collected(swept.removed);
    if swept.removed > 0 {
        tracing::info!(bodies = swept.removed, "removed bodies that nothing refers to");
    }
    Ok(swept)
}

/// Removes the released bodies that are due, and looks at no others.
pub(super) async fn sweep_released(group: &Group) -> Result<(), VaultError> {
    let mut swept = Swept::default();
    for prefix in group.blobs.released.prefixes() {
        sweep_prefix(group, prefix, Scope::Released, &mut swept).await?;
    }
    group.host.metrics.collected(swept.removed);
    Ok(())
}

/// Takes over the bodies whose last reference a command has removed since the last call.
pub(super) fn note_released(group: &Group) {
    for body in group.state.overlay.references().take_released().bodies {
        // A consistent read is not needed: a copy gets its reference before the source can lose its own.
        if group.state.read(|rows| query::body_referenced(rows, body)).is_ok_and(|is_referenced| !is_referenced) {
            group.blobs.released.insert(body, Some(Instant::now()));
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Released,
}

async fn sweep_prefix(group: &Group, prefix: u8, scope: Scope, swept: &mut Swept) -> Result<(), VaultError> {
    let (blobs, failed) = (&group.blobs, |error: &dyn core::fmt::Display| VaultError::Reference(error.to_string()));
    let (storage, is_full) = (&group.host.config.storage, group.blobs.lacks_space());
    let delay = if is_full { RELEASE_DELAY_FULL } else { RELEASE_DELAY }.min(storage.grace);
    // On a full disk, waiting for a silent member's download would fail every write.
    let silence_max = if is_full { delay } else { storage.repair_after };
    // Both before the references are read: a body that is old enough or released, and unreferenced then, stays unreferenced.
    let (watermark, listed) = (group.ledger.head().cut, blobs.released.with_prefix(prefix));
    let rules = Rules { watermark, release_delay: delay, orphan_delay: Duration::ZERO, silence_max };
    let (mut unreferenced, mut listing) = (Vec::new(), Swept::default());
    for body in blobs.vault.list_bodies(prefix, &mut listing).await? {
        group.host.advance().map_err(|error| failed(&error))?;
        if scope == Scope::All || listed.contains_key(&body.placement) {
            match group
                .state
                .read(|rows| query::body_referenced(rows, body.placement))
                .map_err(|error| failed(&error))?
            {
                true => swept.kept += 1,
                false => unreferenced.push(body),
            }
        }
    }
    swept.is_partial |= listing.is_partial;
    note_released(group);
    let released = blobs.released.with_prefix(prefix);
    let facts = |body: &StoredBody| match released.get(&body.placement) {
        Some(age) => Unreferenced::Released(*age),
        None => Unreferenced::Orphan(Duration::ZERO, body.placed_at),
    };
    let due: Vec<_> = unreferenced.iter().filter(|body| rules.is_due(facts(body))).map(|body| body.placement).collect();
    let readers = while_running(&group.host, Box::pin(peers::readers(group, &due, &rules))).await;
    let readers = readers.map_err(|error| failed(&error))?;
    let mut done: BTreeMap<_, _> = listed.into_iter().filter(|(_, age)| *age >= delay && !listing.is_partial).collect();
    let (mut released_len, mut others_len) = (0, 0);
    for body in unreferenced {
        if rules.may_delete(body.placement, facts(&body), &readers) {
            blobs.vault.remove_body(body, swept).await?;
            progress::advance();
            continue;
        }
        done.remove(&body.placement);
        *if released.contains_key(&body.placement) { &mut released_len } else { &mut others_len } += body.len;
        // No erasure waits for a body within its delay (see `sweep`). Some always would, and it would never be final.
        if released.get(&body.placement).is_none_or(|age| *age >= delay) {
            swept.wait_for(&body);
        }
    }
    done.into_keys().for_each(|body| blobs.released.remove(body));
    blobs.released.note_waiting(prefix, released_len, (scope == Scope::All).then_some(others_len));
    Ok(())
}

/// Records the oldest unreferenced body, unless a sweep that began later has already done so. A slow sweep may have passed
/// a body before an erasure removed its last reference, and its result would make that erasure final too early.
fn note_oldest(progress: &mut Progress, began: Instant, oldest: Option<Timestamp>, is_listed: bool) {
    if progress.sweep_began.is_none_or(|newest| newest <= began) {
        (progress.sweep_began, progress.unused_since) = (Some(began), oldest.unwrap_or(Timestamp(u64::MAX)));
        progress.has_listed = Some(is_listed);
    }
}

/// Executed time stands still while nothing is written. Writes a barrier if only that keeps the `oldest` unreferenced body,
/// and returns whether it did.
async fn advance_time(group: &Arc<Group>, oldest: Timestamp) -> bool {
    let due = oldest.plus_ns(COLLECT_AFTER_NS);
    if oldest == Timestamp::ZERO || group.host.cluster_clock.now() <= due || group.ledger.head().cut > due {
        return false;
    }
    let (principal, request, judged) = (String::new(), None, Vec::new());
    let barrier = WriteRequest { principal, request, op: Op::Barrier, wait: Wait::Included, judged };
    // Where it fails, the next sweep tries again.
    matches!(tokio::time::timeout(BARRIER_TIMEOUT, Box::pin(group.writes.write(barrier))).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_background_sweep_that_is_ahead_of_its_rate_pauses() {
        for (pace, seconds) in [(Pace::Background, 10), (Pace::Urgent, 0)] {
            let limit = pace.limit();
            let began = limit.charge(0);
            assert_eq!(limit.charge(10 * BODIES_PER_SECOND), began + Duration::from_secs(seconds));
        }
    }

    #[tokio::test]
    async fn a_concurrent_sweep_does_not_forget_an_inherited_vault_with_garbage() {
        let (turn, erasure) = (tokio::sync::Mutex::new(()), Mutex::new(Progress::default()));
        let lists_all = sweep_vaults(&turn, &erasure, |_| async {
            tokio::task::yield_now().await;
            Ok(Left { inherited: vec!["source".to_owned()], ..Left::default() })
        });
        let lists_known =
            sweep_vaults(&turn, &erasure, |inherited| async move { Ok(Left { inherited, ..Left::default() }) });
        let (first, second) = futures::future::join(lists_all, lists_known).await;
        assert!(first.is_ok() && second.is_ok());
        assert_eq!(erasure.into_inner().inherited, Some(vec!["source".to_owned()]));
    }

    #[test]
    fn a_slow_sweep_does_not_hide_what_a_later_one_found() {
        let (mut progress, start) = (Progress::default(), Instant::now());
        note_oldest(&mut progress, start + Duration::from_secs(1), Some(Timestamp(5)), false);
        note_oldest(&mut progress, start, None, true);
        assert_eq!((progress.unused_since, progress.has_listed), (Timestamp(5), Some(false)));
        note_oldest(&mut progress, start + Duration::from_secs(2), None, true);
        assert_eq!(progress.unused_since, Timestamp(u64::MAX));
    }
}
