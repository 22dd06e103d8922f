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
use crate::host::progress;

const TICK: Duration = Duration::from_millis(500);
/// The longest pause after a pass that left files behind.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The shortest pause after a pass that left files behind, and the pause after a disk was refused.
const RETRY_AFTER: Duration = Duration::from_secs(2);
const YEAR: Duration = Duration::from_secs(365 * 86_400);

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
        is_finished: false,
        balancing: Balancing::default(),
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
    /// The last pass left no file behind.
    is_finished: bool,
    balancing: Balancing,
}

/// Rounds over the prefixes that give each disk its share. A step evens out one prefix, so that drains need not wait.
#[derive(Default)]
struct Balancing {
    /// The next prefix of a running round, and the files that the round has moved.
    round: Option<(u8, u64)>,
    /// The last round could move nothing, as when every disk holds a shard of every chunk. Another would only list again.
    is_stuck: bool,
}

impl Balancing {
    async fn step(&mut self, group: &Group) -> Step {
        let vault = &group.blobs.vault;
        if self.round.is_none() && !self.is_stuck && vault.is_uneven() {
            tracing::info!("a disk holds less than its share; moving files to it");
            self.round = Some((0, 0));
        }
        let Some((prefix, files)) = self.round else { return Ok(Next::NotDue) };
        progress::reach_prefix(prefix);
        let limit = RateLimit::new(Some(group.host.config.storage.rate));
        let moved = Box::pin(vault.balance(prefix, |len| limit.consume(len))).await;
        let files = files + moved.map_err(|error| JobError::unless_outage(group, error))?.files;
        self.round = prefix.checked_add(1).map(|next| (next, files));
        if self.round.is_none() {
            tracing::info!(files, "balanced the disks");
            self.is_stuck = files == 0;
        }
        Ok(Next::at_once_if(self.round.is_some()))
    }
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
        }
        // A write that was running when the first disk was added leaves its file in the data directory.
        if situation == self.known && began < self.due && !(self.is_finished && vault.has_stray_files()) {
            return self.balancing.step(group).await;
        }
        self.balancing.is_stuck = false;
        let limit = RateLimit::new(Some(config.storage.rate));
        let moved = Box::pin(vault.move_files(|len| limit.admit(len), domain)).await;
        self.is_finished = moved.as_ref().is_ok_and(|moved| moved.stuck == 0)
            && vault.disks().iter().all(|disk| disk.drain.as_ref().is_none_or(|drain| drain.is_done));
        // A pass that cannot finish must not keep the disks listing without a pause.
        let retry_after = config.job_interval((began.elapsed() * 10).clamp(RETRY_AFTER, RETRY_AFTER_MAX));
        // Without a change, a pass only finds the duplicates that repair has left, which can wait as long as the scrub.
        let pause =
            if self.is_finished { config.storage.scrub_period.clamp(RETRY_AFTER_MAX, YEAR) } else { retry_after };
        (self.known, self.due) = (situation, Instant::now() + pause);
        let moved = moved.map_err(|error| JobError::unless_outage(group, error))?;
        moved.damaged.iter().for_each(|chunk| group.blobs.health.suspect_index(*chunk));
        if moved.files > 0 {
            tracing::info!(files = moved.files, bytes = moved.len, left = moved.stuck, "moved files between disks");
        }
        moved.obstacle.map_or(Ok(Next::Done), |obstacle| Err(JobError::waiting(obstacle)))
    }
}
