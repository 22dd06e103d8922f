//! Asks the members whether they are ready and their disks work, and remembers the responses.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use placement::health::measurement::DiskMark;
use serde::Deserialize as _;
use serde_json::Value;
use store::vault::DiskCondition;
use types::ReplicaId;
pub(crate) use types::versions::LOGIC_WITH_ACTIVITY;

use crate::blobs::observed::{Detour, MembershipReport, Pulse};
use crate::blobs::space_report::SpaceReport;
use crate::group::handle::Group;
use crate::net::requests::Request;

/// An older response of a member or a group says nothing about it.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(30);
/// How long a member may take to respond, beyond two round trips.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a suspected member. It may only be starting, but a dead one must not delay the status much.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(250);
/// Disks that a response names, so that it stays within that length.
const DISKS_NAMED_MAX: usize = 24;

/// The members that are reachable and have responded, this one included.
pub(crate) type Pulses = BTreeMap<ReplicaId, Pulse>;

pub(crate) fn own(group: &Group) -> Pulse {
    let (host, blobs) = (&group.host, &group.blobs);
    let disks = blobs.vault.disks();
    let impaired = disks.iter().filter(|disk| disk.condition != DiskCondition::Online).take(DISKS_NAMED_MAX);
    let suspect_chunks = (suspects(group) + blobs.health.metadata.lock().report.unrepaired.len()) as u32;
    let degraded_writes = *blobs.health.observed.degraded_writes.lock();
    let has_region_conflict = blobs.health.observed.has_region_conflict.load(Ordering::Relaxed);
    // In this order, so that a change that ends in between shows in one of the two.
    let (is_changing_members, epoch) = (group.members.is_change_announced(), group.members.current().epoch.0);
    let data_directory = host.space.account();
    let space = SpaceReport::of(data_directory, &blobs.body_volumes(&disks), host.metrics.timeline.growth_per_day());
    Pulse {
        started_ms: host.started_ms,
        reason: group.ready().err().map(|error| error.to_string()),
        disk_free: data_directory.free_len,
        disk_reserve: data_directory.reserve_len,
        capacity: (data_directory.total_len > 0).then_some(space.capacity),
        space: Some(SpaceReport { has_draining_disk: disks.iter().any(|disk| disk.drain.is_some()), ..space }),
        checkpoint_len: Some(host.memory.plan().checkpoint_len),
        disks_free_for_moves: (!disks.is_empty()).then_some(space.for_moves),
        disk_states: impaired.map(|disk| (disk.path.display().to_string(), disk.condition.name().to_owned())).collect(),
        disks: Some(disks.len() as u32),
        disk_losses: Some(blobs.health.observed.disk_losses(&blobs.vault)),
        last_backup_ms: host.last_backup.unix_ms(),
        suspect_chunks,
        stalled_disk: host.stall.decision().is_stalled.then(|| host.data_path()),
        disk_wait_ms: disk_waits(group).longest().1.as_millis() as u64,
        degraded_writes,
        detours: detours(group),
        conflicting_region: has_region_conflict.then(|| host.config.region.clone()),
        membership: MembershipReport { epoch, is_changing_members },
        behind: group.readiness.behind(),
        unreadable_journals: group.links.unreadable().iter().map(|peer| peer.0).collect(),
        seal: host.key_seal.status().state,
        kms_faults: host.data_keys.faults(),
        needed_keys: host.needed_keys.findings(host.config.kms.as_ref()),
        job_faults: host.jobs.faults().into_iter().map(|(job, state)| (job.into(), state.name().into())).collect(),
    }
}

fn detours(group: &Group) -> Vec<Detour> {
    let to = |peer: &ReplicaId| {
        let (relay, age) = match group.links.link_to(*peer).and_then(|link| link.detour()) {
            Some((relay, age)) => (Some(relay.0), age),
            None => (None, group.links.suspected_for(*peer)?),
        };
        Some(Detour { peer: peer.0, relay, age_ms: age.as_millis() as u64 })
    };
    group.members.current().members.iter().filter_map(to).collect()
}

/// The age of the oldest unfinished operation on each part of the data directory.
pub(crate) struct DiskWaits {
    pub(crate) journal: Duration,
    pub(crate) probe: Duration,
    state: Duration,
    bodies: Duration,
}

impl DiskWaits {
    pub(crate) fn by_part(&self) -> [(&'static str, Duration); 4] {
        [("journal", self.journal), ("probe", self.probe), ("state", self.state), ("body", self.bodies)]
    }

    pub(crate) fn longest(&self) -> (&'static str, Duration) {
        self.by_part().into_iter().max_by_key(|(_, age)| *age).unwrap_or_default()
    }
}

pub(crate) fn disk_waits(group: &Group) -> DiskWaits {
    let (stall, journal) = (&group.host.stall, group.host.writers.lock().oldest_operation());
    let bodies = group.blobs.vault.oldest_operation();
    DiskWaits { journal, probe: stall.probing.oldest(), state: stall.sealing.oldest(), bodies }
}

/// What the other members have reported lately, even if they are suspected now. Does no IO.
pub(crate) fn of_peers(group: &Group) -> Pulses {
    let (membership, known) = (group.members.current(), group.blobs.health.observed.members.lock());
    let recent = known.iter().filter(|(member, (at, _))| membership.has(**member) && at.elapsed() <= AGE_MAX);
    recent.map(|(member, (_, pulse))| (*member, pulse.clone())).collect()
}

/// The bytes of commands between two checkpoints that suit the smallest memory budget in the group. That member cannot free
/// a command before the others have stored its effect. Does no IO.
pub(crate) fn checkpoint_len(group: &Group) -> u64 {
    let known = group.blobs.health.observed.members.lock();
    known.values().filter_map(|(_, pulse)| pulse.checkpoint_len).fold(group.host.memory.plan().checkpoint_len, u64::min)
}

/// Leaves out the chunks whose loss is accepted, which every download and backup finds damaged again.
fn suspects(group: &Group) -> usize {
    let found = &group.blobs.health.suspects;
    if found.lock().is_empty() {
        return 0;
    }
    let accepted = group.state.read(|rows| catalog::query::accepted_losses(rows)).unwrap_or_default();
    found.lock().difference(&accepted).count()
}

/// What the members have reported lately. Sends no message.
pub(crate) fn recent(group: &Group) -> Pulses {
    let membership = group.members.current();
    let of = |member: ReplicaId| {
        if member == group.identity.replica {
            Some(own(group))
        } else if !group.links.is_up(member) {
            None
        } else if membership.logic < LOGIC_WITH_ACTIVITY {
            // Such a member cannot be asked, and cannot have disks.
            Some(Pulse { disks: Some(0), ..Pulse::default() })
        } else {
            let known = group.blobs.health.observed.members.lock().get(&member).cloned();
            known.filter(|(at, _)| at.elapsed() <= AGE_MAX).map(|(_, pulse)| pulse)
        }
    };
    membership.members.iter().filter_map(|member| Some((*member, of(*member)?))).collect()
}

/// Asks every reachable member, and returns those that have responded.
pub(crate) async fn refresh(group: &Group) -> Pulses {
    let mut others = group.members.current().members.clone();
    others.retain(|member| *member != group.identity.replica && group.links.is_up(*member));
    group.blobs.health.observed.members.lock().retain(|_, (at, _)| at.elapsed() <= AGE_MAX);
    let asked: Vec<_> = others.iter().map(|member| ask(group, *member)).collect();
    let responses = join_all(asked).await;
    let mut pulses = recent(group);
    if group.members.current().logic >= LOGIC_WITH_ACTIVITY {
        let responded =
            |member: &ReplicaId| others.iter().zip(&responses).any(|(of, told)| of == member && told.is_some());
        pulses.retain(|member, _| *member == group.identity.replica || responded(member));
    }
    pulses
}

pub(crate) fn marks(pulses: &Pulses) -> BTreeMap<ReplicaId, DiskMark> {
    pulses.iter().map(|(member, pulse)| (*member, pulse.mark())).collect()
}

/// The activity report of another member.
pub(crate) async fn ask(group: &Group, member: ReplicaId) -> Option<Value> {
    let link = group.links.link_to(member).filter(|_| group.members.current().logic >= LOGIC_WITH_ACTIVITY)?;
    let timeout = if group.links.is_up(member) { REQUEST_TIMEOUT } else { SUSPECT_TIMEOUT };
    let (timeout, asked_at) = (timeout + 2 * link.round_trip().unwrap_or_default(), Instant::now());
    let text: String = Request::activity().send(link.as_ref(), timeout).await.ok()?;
    let report: Value = serde_json::from_str(&text).ok()?;
    let pulse = Pulse::deserialize(&report).ok()?;
    group.host.last_backup.merge(pulse.last_backup_ms);
    let mut known = group.blobs.health.observed.members.lock();
    if known.get(&member).is_none_or(|(at, _)| *at < asked_at) {
        known.insert(member, (asked_at, pulse));
    }
    Some(report)
}
