//! The upkeep of the pack files that hold long inline bodies: the switch to them, the migration of older bodies, and compaction.

use std::sync::Arc;
use std::time::{Duration, Instant};

use placement::space::Class;
use store::state::{FjallState, Progress, StateError};
use types::versions::LOGIC_WITH_PACKS;

use super::background::AtWork;
use super::job::{JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::host::lifetime::blocking;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// One step works for about this long, and then pauses for as long as it has worked, unless the disk is full.
const WORK_FOR: Duration = Duration::from_millis(250);
const WAITS_FOR: &str =
    "it needs space that is not free yet; a backup, a scrub, an erasure or a state transfer keeps deleted bodies";
/// Most readers end within milliseconds.
const READERS_PAUSE: Duration = Duration::from_millis(100);
/// An upper bound for what one step of the migration writes.
const MIGRATION_STEP_LEN: u64 = 8 << 20;
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "migrate-packs", Schedule::every(CHECK_EVERY).at_start(), migrate);
    runner::repeat(group, "compact-packs", Schedule::every(CHECK_EVERY), compact);
}

/// The job never finishes, because a state transfer can bring a state that is not migrated.
async fn migrate(group: AtWork) -> Step {
    if group.state.stored().is_migrated() || group.cluster.logic() < LOGIC_WITH_PACKS {
        return Ok(Next::NotDue);
    }
    let step = |group: &Group, state: &FjallState, _| {
        state.enable_packs()?;
        // The old rows are freed some steps later, or later still if a reader or another state keeps their files.
        group.host.space.measure();
        let has_space = group.host.space.account().admit_before_freeing(MIGRATION_STEP_LEN).is_ok();
        if has_space {
            return state.migrate(&|| group.host.advance().is_ok());
        }
        state.reclaim(true, &|| group.host.advance().is_ok()).map(|()| Progress::WaitsForReaders)
    };
    work(&group, "cannot move small objects into pack files", step).await
}

async fn compact(group: AtWork) -> Step {
    if group.state.stored().pack_stats().dead_len == 0 {
        return Ok(Next::NotDue);
    }
    work(&group, "cannot compact the pack files", |_, state, is_full| state.collect_packs(is_full)).await
}

/// Repeats `step` for a while. Its last argument says whether the disk refuses clients' writes.
async fn work(
    group: &AtWork,
    failure: &str,
    step: fn(&Group, &FjallState, bool) -> Result<Progress, StateError>,
) -> Step {
    let (group, began) = (group.clone(), Instant::now());
    let is_full = group.host.admit(Class::Client, 0).is_err();
    let repeat = move || {
        let state = group.state.stored_owned();
        let mut progress = step(&group, &state, is_full)?;
        let has_worked = progress == Progress::Worked;
        while progress == Progress::Worked && began.elapsed() < WORK_FOR && group.host.advance().is_ok() {
            progress = step(&group, &state, is_full)?;
        }
        if has_worked {
            group.host.space.measure();
        }
        Ok::<_, StateError>(progress)
    };
    match blocking(repeat).await? {
        Ok(Progress::Idle) => Ok(Next::Done),
        Ok(Progress::Worked) if is_full => Ok(Next::AT_ONCE),
        Ok(Progress::Worked) => Ok(Next::After(began.elapsed())),
        Ok(Progress::WaitsForReaders) => {
            Err(JobError::waiting(WAITS_FOR).retry_after(READERS_PAUSE.max(began.elapsed())))
        }
        Err(error) => Err(JobError::failed(format!("{failure}: {error}")).retry_after(RETRY_AFTER)),
    }
}
