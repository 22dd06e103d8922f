//! Background repair. Every member watches its peers and keeps the records. The member on duty runs the rounds that measure,
//! and beside them the queue that mends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use placement::sites::Sites;
use types::storage::ConfigureStorage;
use types::{Epoch, Op, Outcome, ReplicaId};

use super::background::AtWork;
use super::health::promise::rules_in_use;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::blobs::observed::RulesInUse;
use crate::blobs::records::Records;
use crate::group::handle::Group;
use crate::group::repair::backlog::Backlog;
use crate::group::repair::rounds::{Rounds, Scope};
use crate::group::repair::{self, PassError, pulse, while_running};
use crate::host::folder::{REPAIR, RESTORED, write_durably};
use crate::host::lifetime::blocking;

const TICK: Duration = Duration::from_millis(200);
/// Between two attempts of a restored cluster to leave the folders of its source.
const DETACH_EVERY: Duration = Duration::from_secs(2);
/// After a pass that could not run, and between two reports of progress.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// In a cluster with vaults, a member waits this long, or `repair_after`, before it stands in for an earlier one. Its first
/// pass lists every vault, which a brief suspicion must not cause.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(60);
/// While measuring has to pause, a round that only confirms the records runs at most this often.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

pub(super) fn spawn(group: &Arc<Group>) {
    let (data, health) = (&group.host.config.data, &group.blobs.health);
    *health.records.lock() = Records::from_file(&std::fs::read(data.join(REPAIR)).unwrap_or_default());
    health.doubts.load(data);
    runner::repeat(group, "member-watch", Schedule::every(TICK), watch_members);
    runner::repeat(group, "repair-records", Schedule::every(TICK), keep_records);
    runner::repeat(group, "restore-detach", Schedule::every(DETACH_EVERY).at_start().cancellable(), detach_restored);
    let backlog = Arc::new(Backlog::default());
    let for_rounds = backlog.clone();
    runner::start(group, "repair", Schedule::every(TICK), move || Measuring::new(for_rounds.clone()));
    runner::repeat(group, "repair-queue", Schedule::every(TICK), move |group| work_off(group, backlog.clone()));
}

/// Counts the changed references, and saves the records and the doubts.
async fn keep_records(group: AtWork) -> Step {
    let (config, health) = (&group.host.config, &group.blobs.health);
    let changes = group.state.overlay.churn().take();
    health.records.lock().add_changes(&changes.counts);
    // With one placement, a body is as well placed for one bucket as for another.
    if !changes.shared.is_empty() && !rules_in_use(&group).is_ok_and(|rules| rules.len() < 2) {
        changes.shared.into_iter().for_each(|prefix| health.doubts.raise(prefix, Duration::ZERO));
        // Nor may repair take such a body to be in the vaults of its new bucket.
        health.survey.lock().distrust(config.write_timeout);
    }
    health.doubts.save(&config.data).await;
    let unsaved = health.records.lock().take_unsaved();
    if let Some(contents) = unsaved {
        // Without the file, a restart only measures more.
        let path = config.data.join(REPAIR);
        let _ = blocking(move || write_durably(&path, &contents)).await?;
    }
    Ok(Next::Done)
}

async fn work_off(group: AtWork, backlog: Arc<Backlog>) -> Step {
    if backlog.is_empty() {
        return Ok(if group.duty.is_mine() { Next::NotDue } else { Next::OffDuty });
    }
    let problem = while_running(&group.host, Box::pin(backlog.work_off(&group))).await?;
    if let Some(problem) = problem {
        tracing::warn!(problem, "some pieces could not be written; the next round of repair tries again");
    }
    Ok(Next::Done)
}

async fn watch_members(group: AtWork) -> Step {
    let members = group.members.current().members.clone();
    let is_absent = |member: &ReplicaId| *member != group.identity.replica && !group.links.is_up(*member);
    {
        let mut absent = group.blobs.health.absent.lock();
        if absent.keys().any(|member| !is_absent(member)) {
            *group.blobs.health.returned_ms.lock() = crate::host::clock::now().wall_ns / 1_000_000;
        }
        let since = |member: ReplicaId| (member, absent.get(&member).copied().unwrap_or_else(Instant::now));
        *absent = members.into_iter().filter(is_absent).map(since).collect();
    }
    if group.blobs.cache.used_len() > 0 && !group.blobs.may_cache() {
        let blobs = group.blobs.clone();
        let _ = blocking(move || blobs.cache.clear()).await;
    }
    Ok(Next::Done)
}

/// Leaves the folders of the cluster from which this one was restored or rescued.
async fn detach_restored(group: AtWork) -> Step {
    let vaults = group.blobs.vaults()?;
    // The release of a quarantined copy detaches it.
    if !vaults.is_restored || vaults.row.quarantine.is_some() || group.cluster.is_quarantined() {
        return Ok(Next::Done);
    }
    group.readiness.check()?;
    if !vaults.handles.is_empty() {
        let outcome = group.writes.execute("", Op::ConfigureStorage(ConfigureStorage::Detach)).await?;
        if outcome != Outcome::Done {
            return Err(JobError::failed(format!("the vaults were not detached: {outcome:?}")));
        }
        tracing::info!(
            "this cluster was restored or rescued: it copies its bodies out of the old vault directories, and only \
             reads those"
        );
    }
    std::fs::remove_file(group.host.config.data.join(RESTORED)).map_err(|error| {
        JobError::failed(format!("the file `{RESTORED}` in the data directory could not be removed: {error}"))
    })?;
    group.blobs.forget_vaults();
    Ok(Next::Done)
}

/// A round begins at once when any of this changes.
#[derive(PartialEq, Eq)]
struct Situation {
    epoch: Epoch,
    generation: u64,
    sites: Sites,
    /// Unreachable members and vaults, and whether each has been so for `repair_after`.
    down: Vec<(String, bool)>,
    disks: BTreeMap<ReplicaId, Disks>,
}

/// The number of a member's disks, how often one was lost, and the states of those that are not online.
type Disks = (Option<u32>, Option<u32>, BTreeMap<String, String>);

impl Situation {
    fn of(group: &Group) -> Option<Self> {
        let (vaults, after) = (group.blobs.vaults().ok()?, group.host.config.storage.repair_after);
        let mut absent = group.blobs.health.absent.lock().clone();
        absent.retain(|member, _| !group.links.may_be_up(*member));
        let members = absent.into_iter().map(|(member, since)| (member.to_string(), since.elapsed()));
        let failing = vaults.handles.iter().filter_map(|vault| Some((vault.name().to_owned(), vault.trouble()?.0)));
        let down = members.chain(failing).map(|(name, lasted)| (name, lasted >= after)).collect();
        Some(Self {
            epoch: group.members.current().epoch,
            generation: vaults.row.generation,
            sites: group.blobs.sites().ok()?,
            down,
            disks: pulse::recent(group)
                .into_iter()
                .map(|(id, pulse)| (id, (pulse.disks, pulse.disk_losses, pulse.disk_states)))
                .collect(),
        })
    }
}

/// Decides when a round runs.
struct Measuring {
    backlog: Arc<Backlog>,
    rounds: Rounds,
    known: Option<Situation>,
    known_uncounted: Vec<(ReplicaId, u64)>,
    known_rules: RulesInUse,
    /// A placement has gone out of use, and the records may still count its objects.
    has_unused_rule: bool,
    due: Instant,
    /// Before this time, a round measures nothing.
    earliest: Instant,
    ended: Instant,
    confirmed: Instant,
    off_duty_at: Instant,
}

impl Job for Measuring {
    async fn step(&mut self, group: &AtWork) -> Step {
        if !group.duty.is_mine() {
            self.backlog.clear();
            group.blobs.health.unlisted.lock().clear();
            (self.known, self.off_duty_at) = (None, Instant::now());
            return Ok(Next::OffDuty);
        }
        let stands_in = !group.duty.is_first_choice();
        let has_vaults = group.blobs.vaults().is_ok_and(|vaults| !vaults.handles.is_empty());
        if stands_in
            && has_vaults
            && self.off_duty_at.elapsed() < TAKE_OVER_AFTER.min(group.host.config.storage.repair_after)
        {
            return Ok(Next::NotDue);
        }
        // A round would not count the copies of a busy member that is suspected for a moment.
        let is_in_doubt = |member: &ReplicaId| !group.links.is_up(*member) && group.links.may_be_up(*member);
        if group.members.current().members.iter().any(is_in_doubt) {
            return Ok(Next::NotDue);
        }
        Box::pin(self.run_if_due(group)).await
    }
}

impl Measuring {
    fn new(backlog: Arc<Backlog>) -> Self {
        let now = Instant::now();
        Self {
            backlog,
            rounds: Rounds::default(),
            known: None,
            known_uncounted: Vec::new(),
            known_rules: RulesInUse::default(),
            has_unused_rule: false,
            due: now,
            earliest: now,
            ended: now,
            confirmed: now,
            off_duty_at: now,
        }
    }

    async fn run_if_due(&mut self, group: &Group) -> Step {
        let (began, situation, config) = (Instant::now(), Situation::of(group), &group.host.config);
        self.advance_times(group, situation.as_ref(), began);
        // A member that has restarted counts as a failure until a round has compared its tokens.
        let (uncounted, is_known) = (repair::census::uncounted(group), situation == self.known);
        self.known_uncounted.retain(|member| uncounted.contains(member));
        if is_known && uncounted == self.known_uncounted && began < self.due {
            return Ok(Next::NotDue);
        }
        if began < self.earliest {
            if !uncounted.is_empty() && self.confirmed.elapsed() >= CONFIRM_EVERY {
                self.confirmed = began;
                self.round(group, Scope::Confirm).await?;
            }
            return Ok(Next::NotDue);
        }
        // A round for another reason may come before such a member can be listed, and is then repeated once.
        self.known_uncounted = if is_known { uncounted } else { Vec::new() };
        let has_new_epoch =
            self.known.as_ref().zip(situation.as_ref()).is_some_and(|(old, new)| old.epoch != new.epoch);
        let ended = self.round(group, if self.has_unused_rule { Scope::All } else { Scope::Stale }).await;
        self.has_unused_rule &= ended.is_err();
        let interval = config.job_interval(config.storage.repair_every);
        let pause = match ended {
            // A write that timed out may still execute, with its body on members of the old epoch.
            Ok(_) if has_new_epoch => interval.min(config.write_timeout),
            // The rounds are what shows the progress of a restore.
            Ok(_) if group.blobs.vaults().is_ok_and(|vaults| vaults.backup.is_some()) => DETACH_EVERY,
            Ok(_) => interval,
            Err(_) => interval.min(RETRY_AFTER),
        };
        // The first round of a new cluster can precede the record of its first member, and is then repeated. After a pause,
        // the repetition would list all that clients have written meanwhile.
        let bodies = group.blobs.health.report.lock().as_ref().map_or(u64::MAX, |report| report.bodies);
        if self.known.is_some() || ended.is_err() || bodies >= config.storage.small_store_bodies {
            // A flapping link must not keep the cluster listing without a pause.
            self.earliest = Instant::now() + (began.elapsed() * 4).min(config.storage.repair_every);
        }
        (self.known, self.due, self.ended) = (situation, Instant::now() + pause, Instant::now());
        ended
    }

    /// Brings the next round forward for the events that should not wait for it.
    fn advance_times(&mut self, group: &Group, situation: Option<&Situation>, now: Instant) {
        let soon = self.ended + RETRY_AFTER;
        if let Ok(rules) = rules_in_use(group) {
            if self.known_rules.iter().any(|(known, _)| rules.iter().all(|(rule, _)| rule != known)) {
                (self.due, self.has_unused_rule) = (now, true);
            }
            self.known_rules = rules;
        }
        // The rebuild of a lost disk does not wait for the pause after an earlier round.
        let losses = |situation: &Situation| situation.disks.values().filter_map(|(_, losses, _)| *losses).sum::<u32>();
        if self.known.as_ref().zip(situation).is_some_and(|(old, new)| losses(new) > losses(old)) {
            self.earliest = now;
        }
        if self.backlog.needs_round() {
            self.due = now;
        }
        let census = group.blobs.health.report.lock().as_ref().and_then(|report| report.census.clone());
        // Writes during an outage lack copies, which should not wait for the next regular round once all members are back.
        if group.blobs.health.absent.lock().is_empty() {
            let pulses = pulse::recent(group);
            if !repair::census::degraded_writers(census.as_ref(), &pulses).is_empty() {
                self.due = self.due.min(soon);
            }
            if situation != self.known.as_ref() && pulses.values().any(|pulse| pulse.degraded_writes > 0) {
                self.earliest = self.earliest.min(soon);
            }
        }
    }

    async fn round(&mut self, group: &Group, scope: Scope) -> Step {
        let backlog = &self.backlog;
        let progress = async {
            loop {
                tokio::time::sleep(RETRY_AFTER).await;
                backlog.publish_progress(group).await;
            }
        };
        tokio::select! {
            ended = while_running(&group.host, Box::pin(self.rounds.run(group, backlog, scope))) => ended??,
            never = progress => return never,
        };
        Ok(Next::Done)
    }
}

impl From<PassError> for JobError {
    fn from(error: PassError) -> Self {
        match error {
            PassError::Node(error) => error.into(),
            PassError::Outdated(_) | PassError::Cancelled => Self::waiting(error),
            PassError::Read(error) => error.into(),
        }
    }
}
