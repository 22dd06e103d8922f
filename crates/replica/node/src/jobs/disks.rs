//! Checks the node's disks, logs changes of their health, and moves files between them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use store::vault::{DiskCondition, FailureDomain, Vault};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::host::disks;
use crate::host::lifetime::blocking;
use crate::host::pacing::RateLimit;

const TICK: Duration = Duration::from_millis(500);
/// Between two passes when nothing has changed. They find what a write left in the data directory as the first disk was added.
const MOVE_EVERY: Duration = Duration::from_secs(3600);
/// The shortest pause after a pass that left files behind, and the pause after a disk was refused.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The disks and their faults. A change calls for a pass of moves.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct DiskSituation {
    changes: u64,
    faults: Vec<(PathBuf, DiskCondition)>,
}

impl DiskSituation {
    pub(super) fn of(vault: &Vault) -> Self {
        let faulty = vault.disks().into_iter().filter(|disk| disk.problem.is_some());
        Self { changes: vault.disk_changes(), faults: faulty.map(|disk| (disk.path, disk.condition)).collect() }
    }
}

pub(super) fn spawn(group: &Arc<Group>) {
    runner::start(group, "disk-check", Schedule::every(TICK).at_start(), DiskChecks::default);
    runner::start(group, "disk-balance", Schedule::every(TICK).cancellable(), || FileMoves {
        known: None,
        due: Instant::now(),
    });
    if !group.host.config.disks.is_empty() && !may_have_disks(group) {
        tracing::warn!(
            "--disk takes effect after `entangle cluster upgrade`; until then bodies go to the data directory"
        );
        runner::repeat(group, "disk-add", Schedule::every(TICK), add_after_upgrade);
    }
}

fn may_have_disks(group: &Group) -> bool {
    disks::may_have_disks(&group.blobs.vault, &group.members.current(), group.identity.replica)
}

async fn add_after_upgrade(group: AtWork) -> Step {
    if !may_have_disks(&group) {
        return Err(JobError::waiting("--disk takes effect after `entangle cluster upgrade`"));
    }
    let added = blocking(move || disks::configure(&group.blobs.vault, &group.host.config.disks)).await?;
    added.map_err(|error| {
        JobError::failed(format!("a disk of --disk was not added: {error}")).retry_after(RETRY_AFTER)
    })?;
    Ok(Next::Finished)
}

#[derive(Default)]
struct DiskChecks {
    known: BTreeMap<PathBuf, DiskCondition>,
}

impl Job for DiskChecks {
    async fn step(&mut self, group: &AtWork) -> Step {
        let disks = group.blobs.vault.disks();
        for status in disks.iter().filter(|status| self.known.get(&status.path) != Some(&status.condition)) {
            let (disk, state) = (&status.path, status.condition.name());
            match (&status.problem, &status.shares_file_system_with) {
                (Some(problem), _) => tracing::error!(?disk, state, problem, "a disk takes no writes"),
                (None, _) if status.condition == DiskCondition::Full => tracing::warn!(?disk, "a disk is full"),
                (None, Some(other)) => {
                    tracing::warn!(?disk, ?other, "a disk is online, but shares its file system; is it mounted?");
                }
                (None, None) => tracing::info!(?disk, "a disk is online"),
            }
        }
        self.known = disks.into_iter().map(|status| (status.path, status.condition)).collect();
        group.blobs.vault.check_disks();
        Ok(Next::Done)
    }
}

struct FileMoves {
    known: Option<(DiskSituation, FailureDomain)>,
    due: Instant,
}

impl Job for FileMoves {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (vault, config, began) = (&group.blobs.vault, &group.host.config, Instant::now());
        let has_codes = !group.blobs.vaults().is_ok_and(|vaults| vaults.row.codes().is_empty());
        let is_single_node = group.members.current().members.len() == 1;
        let domain = if is_single_node && has_codes { FailureDomain::Disk } else { FailureDomain::Member };
        let situation = Some((DiskSituation::of(vault), domain));
        if vault.disks().is_empty() {
            return Ok(Next::Done);
        } else if situation == self.known && began < self.due {
            return Ok(Next::NotDue);
        }
        let limit = RateLimit::new(Some(config.storage.rate));
        let moved = Box::pin(vault.move_files(|len| limit.admit(len), domain)).await;
        let is_finished = moved.as_ref().is_ok_and(|moved| moved.stuck == 0)
            && vault.disks().iter().all(|disk| disk.drain.as_ref().is_none_or(|drain| drain.is_done));
        // A pass that cannot finish must not keep the disks listing without a pause.
        let pause = if is_finished { MOVE_EVERY } else { (began.elapsed() * 10).clamp(RETRY_AFTER, MOVE_EVERY) };
        (self.known, self.due) = (situation, Instant::now() + config.job_interval(pause));
        let moved = moved.map_err(|error| JobError::unless_outage(group, error))?;
        moved.damaged.iter().for_each(|chunk| group.blobs.health.suspect_index(*chunk));
        if moved.files > 0 {
            tracing::info!(files = moved.files, bytes = moved.len, left = moved.stuck, "moved files between disks");
        }
        moved.obstacle.map_or(Ok(Next::Done), |obstacle| Err(JobError::waiting(obstacle)))
    }
}
