//! Periodic tasks: measuring free space, expiring served snapshots, and garbage collection of the vault.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use types::object::PlacementId;

use super::background::AtWork;
use super::erase::Progress;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::{collect, runner};
use crate::group::handle::Group;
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
    runner::repeat(group, "free-space", Schedule::every(MEASURE_EVERY).fixed_rate(), |group| async move {
        group.transfer.snapshots.expire();
        blocking(move || group.host.space.measure()).await?;
        Ok(Next::Done)
    });
    super::old_states::spawn(group);
    let saved = std::fs::read(group.host.config.data.join(RELEASED)).unwrap_or_default();
    saved.as_chunks().0.iter().for_each(|body| group.blobs.released.insert(PlacementId(*body), None));
    runner::start(group, "collect-released", Schedule::every(FULL_PAUSE_MIN), || ReleasedSweep { due: Instant::now() });
    runner::repeat(group, "collect-full", Schedule::every(FULL_PAUSE_MIN), sweep_if_full);
    let erasure = erasure.clone();
    let period = group.host.config.storage.repair_every.saturating_mul(2).clamp(SWEEP_EVERY_MIN, SWEEP_EVERY_MAX);
    runner::repeat(group, "collect", Schedule::every(period).fixed_rate(), move |group| {
        let erasure = erasure.clone();
        async move { collect::sweep(&group, &erasure, collect::Pace::Background).await.map(|()| Next::Done) }
    });
}

/// Returns the space of replaced and deleted bodies. A listing of a large vault is slow, so the pause follows its duration.
struct ReleasedSweep {
    due: Instant,
}

impl Job for ReleasedSweep {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (began, mut swept) = (Instant::now(), Ok(Next::NotDue));
        collect::note_released(group);
        if began >= self.due {
            swept = collect::sweep_released(group).await.map(|()| Next::Done);
            self.due = began + (began.elapsed() * FULL_PAUSE_FACTOR).min(SWEEP_EVERY_MAX);
        }
        if let Some(bodies) = group.blobs.released.take_changed() {
            // Without the file, a restart only delays their removal.
            let path = group.host.config.data.join(RELEASED);
            let _ = blocking(move || write_durably(&path, &bodies)).await;
        }
        swept.map_err(|error| JobError::unless_outage(group, error))
    }
}

/// Writes are refused or stored without their code meanwhile, so garbage does not wait for the regular sweep.
async fn sweep_if_full(group: AtWork) -> Step {
    let began = Instant::now();
    let pause = || (began.elapsed() * FULL_PAUSE_FACTOR).clamp(FULL_PAUSE_MIN, SWEEP_EVERY_MAX);
    if group.blobs.lacks_space() {
        let swept = collect::sweep_disks(&group, collect::Pace::Background).await;
        swept.map_err(|error| JobError::unless_outage(&group, error).retry_after(pause()))?;
    }
    Ok(Next::After(pause()))
}
