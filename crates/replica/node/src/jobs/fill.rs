//! Fetches the large bodies of a restored cluster from the backup repository, once the cluster has its members.
//!
//! Each full member takes a share of the placement IDs, and stores those bodies where their buckets' rules say. The repair passes of
//! the member on duty count what is left, and that member ends the restore.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dace::Membership;
use parking_lot::Mutex;
use types::storage::ConfigureStorage;
use types::{Op, Outcome, ReplicaId};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::blobs::backup::Backup;
use crate::group::handle::Group;
use crate::group::repair::{self, Findings, Purpose};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Well within the 10 minutes for which release 0.3.0 respects a lock.
const LOCK_EVERY: Duration = Duration::from_secs(60);
/// How long the removal of the lock is tried. A lock that stays behind expires, and `backup --keep` names its file.
const UNLOCK_FOR: Duration = Duration::from_secs(24 * 3600);

pub(super) fn spawn(group: &Arc<Group>) {
    let schedule = Schedule::every(CHECK_EVERY).cancellable();
    runner::repeat(group, "restore-fetch", schedule, fetch);
    runner::start(group, "restore-finish", schedule.on_duty(), || Finish { locked_at: None, ended: None });
}

fn backup_of(group: &Group) -> Option<Arc<Backup>> {
    group.blobs.vaults().ok()?.backup.clone().filter(|_| group.readiness.check().is_ok())
}

async fn fetch(group: AtWork) -> Step {
    let own = backup_of(&group).and_then(|backup| {
        share(&group.members.current(), group.identity.replica, backup.source.members, |member| {
            group.links.is_up(member)
        })
    });
    let Some((first, last)) = own else {
        return Ok(Next::Done);
    };
    let (findings, began) = (Mutex::new(Findings::default()), Instant::now());
    let passed = repair::run(&group, &Purpose::Fill(first, last), &findings).await;
    let findings = findings.into_inner();
    let pause = if findings.report.repaired == 0 { began.elapsed() * 4 } else { Duration::ZERO };
    match passed.err().map(JobError::from).or(findings.problems.first().map(JobError::waiting)) {
        Some(error) => Err(error.retry_after(pause.max(CHECK_EVERY * 5))),
        None => Ok(Next::After(pause.max(CHECK_EVERY))),
    }
}

/// The first bytes of the IDs that this member fetches. Arbiters and members that are down have no share.
fn share(membership: &Membership, own: ReplicaId, awaited: u32, is_up: impl Fn(ReplicaId) -> bool) -> Option<(u8, u8)> {
    let holders = membership.holders();
    // With fewer members, a code would be stored as full copies, for which they may have no space.
    if holders.len() < awaited as usize {
        return None;
    }
    let up: Vec<&ReplicaId> = holders.iter().filter(|member| **member == own || is_up(**member)).collect();
    let rank = up.iter().position(|member| **member == own)?;
    u8::try_from(rank * 256 / up.len()).ok().zip(u8::try_from((rank + 1) * 256 / up.len() - 1).ok())
}

/// Keeps the repository locked against `--keep`, and forgets it once every object has its redundancy.
struct Finish {
    locked_at: Option<Instant>,
    /// The repository that is still locked, and when its restore ended. Bodies in vaults can end a restore without it.
    ended: Option<(Arc<Backup>, Instant)>,
}

impl Job for Finish {
    async fn step(&mut self, group: &AtWork) -> Step {
        if let Some((backup, ended_at)) = self.ended.clone() {
            if backup.set_lock(false).await.is_err() && ended_at.elapsed() < UNLOCK_FOR {
                return Ok(Next::After((ended_at.elapsed() / 10).clamp(CHECK_EVERY, LOCK_EVERY)));
            }
            self.ended = None;
        }
        let Some(backup) = backup_of(group) else { return Ok(Next::Done) };
        if is_complete(group) {
            let forget = Op::ConfigureStorage(ConfigureStorage::SetBackupSource(None));
            if group.writes.execute("", forget).await? == Outcome::Done {
                tracing::info!("the restore is complete, and the backup repository is no longer needed");
                if backup.set_lock(false).await.is_err() {
                    self.ended = Some((backup, Instant::now()));
                }
            }
        } else if self.locked_at.is_none_or(|at| at.elapsed() >= LOCK_EVERY) {
            let is_first = self.locked_at.replace(Instant::now()).is_none();
            if let (Err(error), true) = (backup.set_lock(true).await, is_first) {
                tracing::warn!(%error, "cannot lock the backup repository; do not run `backup --keep` on it until the restore is complete");
            }
        }
        Ok(Next::Done)
    }
}

fn is_complete(group: &Group) -> bool {
    let (report, generation) =
        (group.blobs.health.report.lock().clone(), group.blobs.vaults().ok().map(|vaults| vaults.row.generation));
    report.is_some_and(|report| {
        let lacking = report.restoring.unwrap_or(0) + report.under_replicated + report.unavailable + report.lost;
        report.checked_ms > 0 && Some(report.generation) == generation && lacking == 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arbiter_neither_counts_nor_fetches() {
        let (all, arbiters) = ([1, 2, 3].map(ReplicaId), vec![ReplicaId(2)]);
        let membership =
            Membership { epoch: types::Epoch(1), members: all.to_vec(), f: 1, logic: 8, entry: None, arbiters };
        let shares = |awaited| all.map(|own| share(&membership, own, awaited, |_| true));
        assert_eq!(shares(2), [Some((0, 127)), None, Some((128, 255))]);
        assert_eq!(shares(3), [None; 3]);
    }
}
