//! Background repair. Every member watches its peers; the member on duty runs the passes, and so does a member
//! whose own disks have changed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use types::storage::ConfigureStorage;
use types::{Epoch, Op, Outcome, ReplicaId};

use super::background::AtWork;
use super::disks::DiskSituation;
use super::health::promise::rules_in_use;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::blobs::observed::RulesInUse;
use crate::group::handle::Group;
use crate::group::repair::{self, Findings, PassError, Purpose, while_running};
use crate::host::folder::RESTORED;
use crate::host::lifetime::blocking;
use crate::net::repair::Report;
use placement::sites::Sites;

const TICK: Duration = Duration::from_millis(200);
/// Between two attempts of a restored cluster to leave the folders of its source.
const DETACH_EVERY: Duration = Duration::from_secs(2);
/// After a pass that could not run, and between two reports of progress.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// In a cluster with vaults, a member waits this long, or `repair_after`, before it stands in for an earlier one. Its first
/// pass lists every vault, which a brief suspicion must not cause.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(60);
/// Passes for one change of disks, while they leave objects short of copies. A member may have been suspected during the first.
const DISK_PASSES_MAX: u32 = 3;
/// Objects that one pass names in the log.
const LOGGED_MAX: usize = 10;

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "member-watch", Schedule::every(TICK), watch_members);
    runner::repeat(group, "restore-detach", Schedule::every(DETACH_EVERY).at_start().cancellable(), detach_restored);
    runner::start(group, "repair", Schedule::every(TICK), Passes::new);
}

async fn watch_members(group: AtWork) -> Step {
    let members = group.members.current().members.clone();
    let is_absent = |member: &ReplicaId| *member != group.identity.replica && !group.links.is_up(*member);
    {
        let mut absent = group.blobs.health.absent.lock();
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

/// A pass begins at once when any of this changes.
#[derive(PartialEq, Eq)]
struct Situation {
    epoch: Epoch,
    generation: u64,
    sites: Sites,
    /// Unreachable members and vaults, and whether each has been so for `repair_after`.
    down: Vec<(String, bool)>,
}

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
        })
    }
}

/// Decides when a pass runs.
struct Passes {
    known: Option<Situation>,
    known_disks: DiskSituation,
    known_uncounted: Vec<(ReplicaId, u64)>,
    known_rules: RulesInUse,
    disk_passes_left: u32,
    due: Instant,
    earliest: Instant,
    /// When the last pass on duty ended.
    ended: Instant,
    off_duty_at: Instant,
}

impl Job for Passes {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (disks, storage) = (DiskSituation::of(&group.blobs.vault), &group.host.config.storage);
        if disks != self.known_disks {
            // The rebuild of a lost disk does not wait for the pause after an earlier pass.
            if disks.has_more_faults_than(&self.known_disks) {
                self.earliest = Instant::now();
            }
            (self.known_disks, self.disk_passes_left) = (disks, DISK_PASSES_MAX);
        }
        if self.disk_passes_left > 0 && Instant::now() >= self.earliest && group.readiness.check().is_ok() {
            return self.pass_for_disks(group).await;
        }
        if !group.duty.is_mine() {
            (self.known, self.off_duty_at) = (None, Instant::now());
            return Ok(if self.disk_passes_left > 0 { Next::NotDue } else { Next::OffDuty });
        }
        let stands_in = !group.duty.is_first_choice();
        let has_vaults = group.blobs.vaults().is_ok_and(|vaults| !vaults.handles.is_empty());
        if stands_in && has_vaults && self.off_duty_at.elapsed() < TAKE_OVER_AFTER.min(storage.repair_after) {
            return Ok(Next::NotDue);
        }
        self.pass_if_due(group).await
    }
}

impl Passes {
    fn new() -> Self {
        Self {
            known: None,
            known_disks: DiskSituation::default(),
            known_uncounted: Vec::new(),
            known_rules: RulesInUse::default(),
            disk_passes_left: 0,
            due: Instant::now(),
            earliest: Instant::now(),
            ended: Instant::now(),
            off_duty_at: Instant::now(),
        }
    }

    async fn pass_for_disks(&mut self, group: &Group) -> Step {
        let (began, passed) = (Instant::now(), pass(group).await);
        let pause = if passed.is_ok() { began.elapsed() * 4 } else { RETRY_AFTER };
        self.earliest = Instant::now() + pause.min(group.host.config.storage.repair_every);
        if passed.is_ok() {
            let report = group.blobs.health.report.lock();
            let is_short = report.as_ref().is_some_and(|report| report.under_replicated + report.unavailable > 0);
            self.disk_passes_left = if is_short { self.disk_passes_left - 1 } else { 0 };
        }
        passed
    }

    async fn pass_if_due(&mut self, group: &Group) -> Step {
        // A pass would not count the copies of a busy member that is suspected for a moment.
        let is_in_doubt = |member: &ReplicaId| !group.links.is_up(*member) && group.links.may_be_up(*member);
        if group.members.current().members.iter().any(is_in_doubt) {
            return Ok(Next::NotDue);
        }
        let (began, situation, config) = (Instant::now(), Situation::of(group), &group.host.config);
        // The census still counts the objects of a placement that no bucket has any more.
        if let Ok(rules) = rules_in_use(group) {
            if self.known_rules.iter().any(|(known, _)| rules.iter().all(|(rule, _)| rule != known)) {
                self.due = began;
            }
            self.known_rules = rules;
        }
        // Writes during an outage lack copies, which should not wait for the next regular pass once all members are back.
        if group.blobs.health.absent.lock().is_empty() {
            let (pulses, soon) = (repair::pulse::recent(group), self.ended + RETRY_AFTER);
            let census = group.blobs.health.report.lock().as_ref().and_then(|report| report.census.clone());
            if !repair::census::degraded_writers(census.as_ref(), &pulses).is_empty() {
                self.due = self.due.min(soon);
            }
            if situation != self.known && pulses.values().any(|pulse| pulse.degraded_writes > 0) {
                self.earliest = self.earliest.min(soon);
            }
        }
        // A member that has restarted counts as a failure until a pass has listed it.
        let (uncounted, is_known) = (repair::census::uncounted(group), situation == self.known);
        self.known_uncounted.retain(|member| uncounted.contains(member));
        if began < self.earliest || (is_known && uncounted == self.known_uncounted && began < self.due) {
            return Ok(Next::NotDue);
        }
        // A pass for another reason may come before such a member can be listed, and is then repeated once.
        self.known_uncounted = if is_known { uncounted } else { Vec::new() };
        let has_new_epoch =
            self.known.as_ref().zip(situation.as_ref()).is_some_and(|(old, new)| old.epoch != new.epoch);
        let (passed, interval) = (pass(group).await, config.job_interval(config.storage.repair_every));
        let pause = match passed {
            // A write that timed out may still execute, with its body on members of the old epoch.
            Ok(_) if has_new_epoch => interval.min(config.write_timeout),
            // The passes are what shows the progress of a restore.
            Ok(_) if group.blobs.vaults().is_ok_and(|vaults| vaults.backup.is_some()) => DETACH_EVERY,
            Ok(_) => interval,
            Err(_) => interval.min(RETRY_AFTER),
        };
        // A flapping link must not keep the cluster listing without a pause.
        self.earliest = Instant::now() + (began.elapsed() * 4).min(config.storage.repair_every);
        (self.known, self.due, self.ended) = (situation, Instant::now() + pause, Instant::now());
        passed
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

async fn pass(group: &Group) -> Step {
    let findings = Mutex::new(Findings::default());
    let mut running = repair::run(group, &Purpose::Repair, &findings);
    let progress = async {
        loop {
            tokio::time::sleep(RETRY_AFTER).await;
            let mut report = group.blobs.health.report.lock().clone().unwrap_or_default();
            report.running_percent = findings.lock().report.running_percent;
            repair::publish(group, report).await;
        }
    };
    tokio::select! {
        ended = &mut running => ended?,
        never = progress => return never,
    }
    let Findings { mut report, objects, .. } = findings.lock().clone();
    keep_inherited(group, &mut report);
    if report.repaired > 0 || report.under_replicated > 0 {
        tracing::info!(
            repaired = report.repaired,
            damaged = report.damaged,
            under_replicated = report.under_replicated,
            "repair pass"
        );
    }
    for object in objects.iter().take(LOGGED_MAX) {
        let (bucket, version, condition) = (&object.bucket, &object.version, object.condition);
        tracing::error!(
            bucket,
            version,
            ?condition,
            "an object has no good copy; `entangle scrub` lists all such objects"
        );
    }
    while_running(&group.host, Box::pin(repair::publish(group, report))).await?;
    Ok(Next::Done)
}

/// No placement names an inherited vault, so only a pass that lists it learns what it holds.
fn keep_inherited(group: &Group, report: &mut Report) {
    let (Ok(vaults), Some(before)) = (group.blobs.vaults(), group.blobs.health.report.lock().clone()) else { return };
    for name in vaults.handles.iter().filter(|vault| !vault.is_own()).map(|vault| vault.name()) {
        if let (Some(len), Some(known)) = (report.vault_bytes.get_mut(name), before.vault_bytes.get(name)) {
            *len = (*len).max(*known);
        }
        let known = before.vault_loads.as_ref().and_then(|loads| loads.get(name));
        if let Some((load, known)) = report.vault_loads.as_mut().and_then(|loads| loads.get_mut(name)).zip(known) {
            load.pieces = load.pieces.max(known.pieces);
        }
    }
}
