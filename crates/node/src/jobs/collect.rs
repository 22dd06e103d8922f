//! Garbage collection of the vault.
//!
//! A command can refer to a body only within an hour of its upload (`PLACEMENT_AGE_NS_MAX`). A body that is
//! unreferenced two hours after its upload, in executed time, is therefore garbage, and earlier reads of it have
//! ended.

use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use parking_lot::Mutex;
use types::limits::COLLECT_AFTER_NS;
use types::{Op, Timestamp};

use super::collect_vaults;
use super::erase::Progress;
use crate::group::handle::Group;
use crate::group::repair::while_running;
use crate::group::write::accept::{Wait, WriteRequest};

/// How long the log may take to go on.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether it came to its end.
pub(crate) async fn sweep(group: &Arc<Group>, erasure: &Mutex<Progress>) -> bool {
    advance_time(group, erasure).await;
    let watermark = group.ledger.head().cut;
    let sweeping = group.clone();
    // During a backup the sweep removes nothing, and only finds the oldest unreferenced body.
    let is_paused = group.blobs.pauses.is_paused();
    let swept = group
        .blobs
        .vault
        .sweep(if is_paused { Timestamp::ZERO } else { watermark }, move |placement| {
            sweeping.host.running().map_err(|error| error.to_string())?;
            let is_referenced = sweeping.state.read(|rows| query::body_referenced(rows, placement));
            if !is_paused && sweeping.blobs.pauses.is_paused() {
                return Err("a backup has begun".to_owned());
            }
            is_referenced.map_err(|error| error.to_string())
        })
        .await;
    let known = erasure.lock().inherited.clone().unwrap_or_default();
    let (external, inherited) = match while_running(&group.host, Box::pin(collect_vaults::sweep(group, &known))).await {
        Ok(Ok(left)) => (left.oldest, left.inherited),
        Ok(Err(error)) => {
            tracing::warn!(%error, "an external vault was not swept; it will be tried again");
            return false;
        }
        Err(_) => return false,
    };
    match &swept {
        Ok(swept) => {
            group.host.metrics.collected(swept.removed);
            if swept.removed > 0 {
                tracing::info!(bodies = swept.removed, "removed bodies that nothing refers to");
            }
            let mut progress = erasure.lock();
            progress.inherited = (!inherited.is_empty()).then_some(inherited);
            // A disk that is out of service may hold garbage of any age, and erasures must wait for it.
            let oldest = if swept.is_partial { Some(Timestamp::ZERO) } else { swept.oldest_waiting };
            progress.unused_since = oldest.into_iter().chain(external).min().unwrap_or(Timestamp(u64::MAX));
        }
        Err(_) if group.host.running().is_err() || group.blobs.pauses.is_paused() != is_paused => {}
        Err(error) => tracing::warn!(%error, "the vault was not swept; it will be tried again"),
    }
    swept.is_ok()
}

/// Executed time stands still where nothing is written. Then something is, once a body has waited for long enough.
async fn advance_time(group: &Arc<Group>, erasure: &Mutex<Progress>) {
    let oldest = erasure.lock().unused_since;
    let due = oldest.plus_ns(COLLECT_AFTER_NS);
    if oldest == Timestamp::ZERO || group.host.cluster_clock.now() <= due || group.ledger.head().cut > due {
        return;
    }
    let (principal, request, judged) = (String::new(), None, Vec::new());
    let barrier = WriteRequest { principal, request, op: Op::Barrier, wait: Wait::Included, judged };
    // Where it fails, the next sweep tries again.
    let _ = tokio::time::timeout(BARRIER_TIMEOUT, group.writes.write(barrier)).await;
}
