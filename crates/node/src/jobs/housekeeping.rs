//! Periodic tasks: measuring free space, expiring served snapshots, and garbage collection of the vault.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::background::{AtWork, Background};
use super::collect;
use super::erase::Progress;
use crate::group::handle::Group;

/// How often free space is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// How often the vault is swept. The first sweep begins at once, because erasures need its result.
const SWEEP_EVERY: Duration = Duration::from_secs(600);

/// Starts the housekeeping tasks; they end with the node.
pub(crate) fn spawn(group: &Arc<Group>, erasure: &Arc<Mutex<Progress>>) {
    tokio::spawn(every(MEASURE_EVERY, Background::of(group), async |group| {
        group.host.space.measure();
        group.transfer.snapshots.expire();
    }));
    let erasure = erasure.clone();
    tokio::spawn(every(SWEEP_EVERY, Background::of(group), async move |group| {
        collect::sweep(&group, &erasure, collect::Pace::Background).await;
    }));
}

async fn every(period: Duration, background: Background, work: impl AsyncFn(AtWork)) {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(group) = background.begin() else { return };
        work(group).await;
    }
}
