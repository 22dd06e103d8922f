//! A sweep of this node's disks (`garbage.rs`) and of the external vaults (`collect_vaults.rs`), whose result tells erasures
//! how old the remaining garbage is.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use store::vault::{Swept, VaultError};
use types::limits::COLLECT_AFTER_NS;
use types::{Op, Timestamp};

use super::collect_vaults::{self, Left, SweepError};
use super::erase::Progress;
use super::garbage::{self, Orphans};
use super::job::JobError;
use crate::group::handle::Group;
use crate::group::repair::while_running;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::pacing::RateLimit;

/// How long the log may take to go on.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// Bodies that a background sweep looks up in a second.
const BODIES_PER_SECOND: u64 = 5_000;

/// How long a released body stays while an erasure waits.
const RELEASE_DELAY_URGENT: Duration = Duration::from_secs(1);

/// How fast a sweep goes through this node's disks.
#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// At most [`BODIES_PER_SECOND`].
    Background,
    /// Through all of them and without pauses, because an erasure waits.
    Urgent,
}

impl Pace {
    pub(super) fn limit(self) -> RateLimit {
        RateLimit::new(matches!(self, Self::Background).then_some(BODIES_PER_SECOND))
    }
}

/// Sweeps this node's disks and the external vaults.
pub(crate) async fn sweep(group: &Arc<Group>, erasure: &Mutex<Progress>, pace: Pace) -> Result<(), JobError> {
    let oldest = erasure.lock().unused_since;
    advance_time(group, oldest).await;
    if matches!(pace, Pace::Urgent) {
        // From now on, a body that waits for its delay was released after the erasure, and is not the erased object's.
        garbage::note_released(group);
        let youngest = group.blobs.released.expire().unwrap_or(RELEASE_DELAY_URGENT);
        tokio::time::sleep(RELEASE_DELAY_URGENT.saturating_sub(youngest)).await;
        // An erasure must not rest on what this process remembers.
        group.blobs.released.list_soon(0..=u8::MAX);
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
    // The first sweep says which prefixes need a listing, and the last one sees what the listings have found.
    garbage::sweep_known(group, Orphans::Due).await?;
    garbage::sweep_unlisted(group, &pace.limit()).await?;
    let swept = garbage::sweep_known(group, Orphans::All).await?;
    if advance_time(group, swept.oldest_waiting.unwrap_or(Timestamp::ZERO)).await {
        return garbage::sweep_known(group, Orphans::All).await;
    }
    Ok(swept)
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
