//! Background repair. Every member watches its peers; the member on duty runs the passes, and so does a member
//! whose own disks have changed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use types::storage::ConfigureStorage;
use types::{Epoch, Op, Outcome, ReplicaId};

use super::background::Background;
use super::disks::DiskSituation;
use super::health::promise::rules_in_use;
use crate::blobs::observed::RulesInUse;
use crate::group::handle::Group;
use crate::group::repair::{self, Findings, Purpose, while_running};
use crate::host::clock::poll_pause;
use crate::host::folder::RESTORED;
use crate::host::lifetime::blocking;
use crate::net::repair::Report;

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
    tokio::spawn(watch_members(Background::of(group)));
    tokio::spawn(detach_restored(Background::of(group)));
    tokio::spawn(run_passes(Background::of(group)));
}

async fn watch_members(background: Background) -> Option<()> {
    loop {
        poll_pause(TICK).await;
        let group = background.begin()?;
        let members = group.members.current().members.clone();
        let is_absent = |member: &ReplicaId| *member != group.identity.replica && !group.links.is_up(*member);
        {
            let mut absent = group.blobs.health.absent.lock();
            let since = |member: ReplicaId| (member, absent.get(&member).copied().unwrap_or_else(Instant::now));
            *absent = members.into_iter().filter(is_absent).map(since).collect();
        }
        if group.blobs.cache.used_len() > 0 && !group.blobs.has_room_to_cache() {
            let blobs = group.blobs.clone();
            let _ = blocking(move || blobs.cache.clear()).await;
        }
    }
}

async fn detach_restored(background: Background) -> Option<()> {
    loop {
        {
            let group = background.begin()?;
            if let Ok(vaults) = group.blobs.vaults()
                && vaults.is_restored
                // The release of a quarantined copy detaches it.
                && vaults.row.quarantine.is_none()
                && !group.cluster.is_quarantined()
                && group.readiness.check().is_ok()
            {
                while_running(&group.host, Box::pin(detach(&group, !vaults.handles.is_empty()))).await.ok()?;
            }
        }
        poll_pause(DETACH_EVERY).await;
    }
}

/// Leaves the folders of the cluster from which this one was restored or rescued.
async fn detach(group: &Group, has_vaults: bool) {
    if has_vaults {
        if !matches!(group.writes.execute("", Op::ConfigureStorage(ConfigureStorage::Detach)).await, Ok(Outcome::Done))
        {
            return;
        }
        tracing::info!(
            "this cluster was restored or rescued: it copies its bodies out of the old vault directories, and only \
             reads those"
        );
    }
    match std::fs::remove_file(group.host.config.data.join(RESTORED)) {
        Ok(()) => group.blobs.forget_vaults(),
        Err(error) => tracing::warn!(%error, "the file `{RESTORED}` in the data directory could not be removed"),
    }
}

/// A pass begins at once when any of this changes.
#[derive(PartialEq, Eq)]
struct Situation {
    epoch: Epoch,
    generation: u64,
    /// Unreachable members and vaults, and whether each has been so for `repair_after`.
    down: Vec<(String, bool)>,
}

impl Situation {
    fn of(group: &Group) -> Option<Self> {
        let (vaults, after) = (group.blobs.vaults().ok()?, group.host.config.storage.repair_after);
        let absent = group.blobs.health.absent.lock().clone();
        let members = absent.into_iter().map(|(member, since)| (member.to_string(), since.elapsed()));
        let failing = vaults.handles.iter().filter_map(|vault| Some((vault.name().to_owned(), vault.trouble()?.0)));
        let down = members.chain(failing).map(|(name, lasted)| (name, lasted >= after)).collect();
        Some(Self { epoch: group.members.current().epoch, generation: vaults.row.generation, down })
    }
}

async fn run_passes(background: Background) -> Option<()> {
    let (mut known, mut due, mut earliest) = (None, Instant::now(), Instant::now());
    let (mut followed_at, mut known_disks) = (Instant::now(), DiskSituation::default());
    let (mut known_uncounted, mut disk_passes_left) = (Vec::new(), 0_u32);
    let mut known_rules = RulesInUse::default();
    loop {
        poll_pause(TICK).await;
        let group = background.begin()?;
        let situation = Situation::of(&group);
        let disks = DiskSituation::of(&group.blobs.vault);
        if disks != known_disks {
            // The rebuild of a lost disk does not wait for the pause after an earlier pass.
            if disks.has_more_faults_than(&known_disks) {
                earliest = Instant::now();
            }
            (known_disks, disk_passes_left) = (disks, DISK_PASSES_MAX);
        }
        if disk_passes_left > 0 && Instant::now() >= earliest && group.readiness.check().is_ok() {
            let began = Instant::now();
            let is_done = pass(&group).await;
            let pause = if is_done { began.elapsed() * 4 } else { RETRY_AFTER };
            earliest = Instant::now() + pause.min(group.host.config.storage.repair_every);
            if is_done {
                let is_short = group
                    .blobs
                    .health
                    .report
                    .lock()
                    .as_ref()
                    .is_some_and(|report| report.under_replicated + report.unavailable > 0);
                disk_passes_left = if is_short { disk_passes_left - 1 } else { 0 };
            }
            continue;
        }
        if !group.duty.is_mine() {
            (known, followed_at) = (None, Instant::now());
            continue;
        }
        let stands_in = group.members.current().members.first() != Some(&group.identity.replica);
        let has_vaults = group.blobs.vaults().is_ok_and(|vaults| !vaults.handles.is_empty());
        if stands_in
            && has_vaults
            && followed_at.elapsed() < TAKE_OVER_AFTER.min(group.host.config.storage.repair_after)
        {
            continue;
        }
        let began = Instant::now();
        // The census still counts the objects of a placement that no bucket has any more.
        if let Ok(rules) = rules_in_use(&group) {
            if known_rules.iter().any(|(known, _)| rules.iter().all(|(rule, _)| rule != known)) {
                due = began;
            }
            known_rules = rules;
        }
        // A member that has restarted counts as a failure until a pass has listed it.
        let uncounted = repair::census::uncounted(&group);
        known_uncounted.retain(|member| uncounted.contains(member));
        if began < earliest || (situation == known && uncounted == known_uncounted && began < due) {
            continue;
        }
        // A pass for another reason may come before such a member can be listed, and is then repeated once.
        known_uncounted = if situation == known { uncounted } else { Vec::new() };
        let has_new_epoch =
            known.as_ref().zip(situation.as_ref()).is_some_and(|(old, new): (&Situation, _)| old.epoch != new.epoch);
        let config = &group.host.config;
        let pause = match pass(&group).await {
            // A write that timed out may still execute, with its body on members of the old epoch.
            true if has_new_epoch => config.storage.repair_every.min(config.write_timeout),
            // The passes are what shows the progress of a restore.
            true if group.blobs.vaults().is_ok_and(|vaults| vaults.backup.is_some()) => DETACH_EVERY,
            true => config.storage.repair_every,
            false => config.storage.repair_every.min(RETRY_AFTER),
        };
        // A flapping link must not keep the cluster listing without a pause.
        earliest = Instant::now() + (began.elapsed() * 4).min(config.storage.repair_every);
        (known, due) = (situation, Instant::now() + pause);
    }
}

async fn pass(group: &Group) -> bool {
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
    let ended = tokio::select! {
        ended = &mut running => ended,
        () = progress => return false,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a repair pass did not finish; it will run again");
        return false;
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
    while_running(&group.host, repair::publish(group, report)).await.is_ok()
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
