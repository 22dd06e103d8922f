//! Periodic tasks: measuring free space, expiring served snapshots, and garbage collection of the vault.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use types::object::PlacementId;

use super::background::{AtWork, Background};
use super::collect;
use super::erase::Progress;
use crate::group::handle::Group;
use crate::host::clock::poll_pause;
use crate::host::folder::{RELEASED, write_durably};
use crate::host::lifetime::blocking;

/// How often free space is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// The vault is swept once in two repair intervals, within these bounds. The first sweep begins at once, because erasures
/// need its result.
const SWEEP_EVERY_MIN: Duration = Duration::from_secs(10);
const SWEEP_EVERY_MAX: Duration = Duration::from_secs(600);
/// The shortest pause between the additional sweeps of a full node.
const FULL_PAUSE_MIN: Duration = Duration::from_secs(5);
/// That pause as a multiple of the last sweep's duration.
const FULL_PAUSE_FACTOR: u32 = 10;

/// Starts the housekeeping tasks; they end with the node.
pub(crate) fn spawn(group: &Arc<Group>, erasure: &Arc<Mutex<Progress>>) {
    tokio::spawn(every(MEASURE_EVERY, Background::of(group), async |group| {
        group.host.space.measure();
        group.transfer.snapshots.expire();
    }));
    let saved = std::fs::read(group.host.config.data.join(RELEASED)).unwrap_or_default();
    saved.as_chunks().0.iter().for_each(|body| group.blobs.released.insert(PlacementId(*body), None));
    tokio::spawn(sweep_released(Background::of(group)));
    tokio::spawn(sweep_while_full(Background::of(group)));
    let erasure = erasure.clone();
    let period = group.host.config.storage.repair_every.saturating_mul(2).clamp(SWEEP_EVERY_MIN, SWEEP_EVERY_MAX);
    tokio::spawn(every(period, Background::of(group), async move |group| {
        collect::sweep(&group, &erasure, collect::Pace::Background).await;
    }));
}

/// Returns the space of replaced and deleted bodies. A listing of a large vault is slow, so the pause follows its duration.
async fn sweep_released(background: Background) -> Option<()> {
    let mut due = Instant::now();
    loop {
        poll_pause(FULL_PAUSE_MIN).await;
        let (group, began) = (background.begin()?, Instant::now());
        collect::note_released(&group);
        if began >= due {
            // The regular sweep reports errors.
            let _ = collect::sweep_released(&group).await;
            due = began + (began.elapsed() * FULL_PAUSE_FACTOR).min(SWEEP_EVERY_MAX);
        }
        if let Some(bodies) = group.blobs.released.take_changed() {
            // Without the file, a restart only delays their removal.
            let path = group.host.config.data.join(RELEASED);
            let _ = blocking(move || write_durably(&path, &bodies)).await;
        }
    }
}

/// Writes are refused or stored without their code meanwhile, so garbage does not wait for the regular sweep.
async fn sweep_while_full(background: Background) -> Option<()> {
    let mut pause = FULL_PAUSE_MIN;
    loop {
        tokio::time::sleep(pause).await;
        let (group, began) = (background.begin()?, Instant::now());
        if collect::is_full(&group) {
            // The regular sweep reports errors.
            let _ = collect::sweep_disks(&group, collect::Pace::Background).await;
        }
        pause = (began.elapsed() * FULL_PAUSE_FACTOR).clamp(FULL_PAUSE_MIN, SWEEP_EVERY_MAX);
    }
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
