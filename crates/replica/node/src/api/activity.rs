//! The readiness, free space, clock and recent traffic of every member, collected on request.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use async_recursion::async_recursion as boxed;
use futures::future::join_all;
use placement::space::Class;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::ReplicaId;

use super::Node;
use crate::group::handle::Group;
use crate::group::repair::pulse::{self, LOGIC_WITH_ACTIVITY};

/// The health of one member (`docs/health.md#monitoring`). What the member has not reported is absent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberHealth {
    /// The member.
    pub replica: u32,
    /// Whether it responds to this node.
    pub responding: bool,
    /// Whether it serves requests.
    pub ready: Option<bool>,
    /// Why it does not.
    pub reason: Option<String>,
    /// The version of its program.
    pub version: Option<String>,
    /// Free bytes of its data directory's file system.
    pub disk_free: Option<u64>,
    /// The free bytes below which it refuses writes.
    pub disk_reserve: Option<u64>,
    /// The state of each of its disks that is not online, by path.
    pub disk_states: Option<BTreeMap<String, String>>,
    /// Its wall clock minus the median of the members' wall clocks.
    pub clock_offset_ms: Option<i64>,
}

impl Node {
    /// One document for each member that responds in time (`docs/native.md`). Needs no quorum.
    #[boxed]
    pub async fn activity(&self) -> Vec<Value> {
        self.member_reports().await.into_iter().filter_map(|(_, report)| for_clients(report?)).collect()
    }

    /// Makes health report that this node's region is not the one with which it entered the cluster.
    pub fn report_region_conflict(&self) {
        self.group().blobs.health.observed.has_region_conflict.store(true, Ordering::Relaxed);
    }

    /// The health of every member, including those that do not respond. Needs no quorum.
    #[boxed]
    pub async fn member_health(&self) -> Vec<MemberHealth> {
        let (group, can_ask) = (self.group(), self.membership().logic >= LOGIC_WITH_ACTIVITY);
        let describe = |(member, report): (ReplicaId, Option<Value>)| {
            let replica = member.0;
            match report.and_then(for_clients).and_then(|report| MemberHealth::deserialize(report).ok()) {
                Some(told) => MemberHealth { replica, responding: true, ready: Some(told.reason.is_none()), ..told },
                None => {
                    MemberHealth { replica, responding: !can_ask && group.links.is_up(member), ..Default::default() }
                }
            }
        };
        self.member_reports().await.into_iter().map(describe).collect()
    }

    /// The members that have lately reported that they lag or need a state transfer. Sends no message.
    #[must_use]
    pub fn lagging_members(&self) -> Vec<ReplicaId> {
        let mut pulses = pulse::recent(self.group());
        pulses.retain(|_, pulse| pulse.behind.is_lagging || pulse.behind.needs_state);
        pulses.into_keys().collect()
    }

    /// The bytes of large bodies that clients, repair and moves may still store on this node.
    #[must_use]
    pub fn available_space(&self) -> [u64; 3] {
        let pulse = pulse::own(self.group());
        [Class::Client, Class::Repair, Class::Move].map(|class| pulse.free_for(class))
    }

    /// Whether this node refuses writes for lack of space.
    #[must_use]
    pub fn is_full(&self) -> bool {
        pulse::own(self.group()).is_full(self.membership().is_arbiter(self.replica()))
    }

    /// How far this node is behind the majority of its group.
    #[must_use]
    pub fn lag(&self) -> driver::Lag {
        self.group().readiness.lag()
    }

    /// Whether this member needs the state of another, or is fetching it.
    #[must_use]
    pub fn needs_state(&self) -> bool {
        self.group().readiness.behind().needs_state
    }

    /// The space for large bodies, used or free, and the number of disks of each member that reports them. Needs no quorum.
    #[boxed]
    pub async fn capacities(&self) -> BTreeMap<ReplicaId, (u64, u32)> {
        let read = |(member, report): (ReplicaId, Option<Value>)| {
            let report = report?;
            Some((member, (report["capacity"].as_u64()?, u32::try_from(report["disks"].as_u64()?).ok()?.max(1))))
        };
        self.member_reports().await.into_iter().filter_map(read).collect()
    }

    async fn member_reports(&self) -> Vec<(ReplicaId, Option<Value>)> {
        let (group, membership) = (self.group(), self.membership());
        let mut asked = Vec::new();
        for member in &membership.members {
            asked.push(report_of(group, *member));
        }
        membership.members.iter().copied().zip(join_all(asked).await).collect()
    }
}

/// This member's own document.
pub(super) fn report(group: &Group) -> Value {
    let (host, pulse) = (&group.host, pulse::own(group));
    json!({
        "replica": group.identity.replica.0,
        "version": env!("CARGO_PKG_VERSION"),
        "started_ms": pulse.started_ms,
        "reason": pulse.reason,
        "disk_free": pulse.disk_free,
        "disk_reserve": pulse.disk_reserve,
        "disks_free_for_moves": pulse.disks_free_for_moves,
        "disk_states": pulse.disk_states,
        "disks": pulse.disks,
        "capacity": pulse.capacity,
        "space": pulse.space,
        "checkpoint_len": pulse.checkpoint_len,
        "disk_losses": pulse.disk_losses,
        "suspect_chunks": pulse.suspect_chunks,
        "seal": pulse.seal,
        "kms_faults": pulse.kms_faults,
        "needed_keys": pulse.needed_keys,
        "job_faults": pulse.job_faults,
        "unreadable_journals": pulse.unreadable_journals,
        "stalled_disk": pulse.stalled_disk,
        "disk_wait_ms": pulse.disk_wait_ms,
        "degraded_writes": pulse.degraded_writes,
        "detours": pulse.detours,
        "conflicting_region": pulse.conflicting_region,
        "epoch": pulse.membership.epoch,
        "is_changing_members": pulse.membership.is_changing_members,
        "behind": pulse.behind,
        "last_backup_ms": pulse.last_backup_ms,
        "clock_offset_ms": host.cluster_clock.offset_ms(),
        "traffic": host.metrics.traffic.report(),
    })
}

async fn report_of(group: &Group, member: ReplicaId) -> Option<Value> {
    if member == group.identity.replica { Some(report(group)) } else { pulse::ask(group, member).await }
}

/// A member's document as clients get it.
fn for_clients(mut report: Value) -> Option<Value> {
    // The released type of this document cannot gain a field. Clients find the faults of jobs in health and in the route `jobs`.
    let fields = report.as_object_mut()?;
    fields.remove("disks_free_for_moves");
    fields.remove("capacity");
    fields.remove("space");
    fields.remove("checkpoint_len");
    fields.remove("job_faults");
    fields.remove("unreadable_journals");
    fields.remove("kms_faults");
    fields.remove("needed_keys");
    fields.remove("seal");
    fields.remove("disk_wait_ms");
    fields.remove("degraded_writes");
    fields.remove("detours");
    fields.remove("conflicting_region");
    fields.remove("epoch");
    fields.remove("behind");
    fields.remove("is_changing_members");
    if let Some(Value::String(path)) = fields.remove("stalled_disk")
        && let Some(Value::Object(states)) = fields.get_mut("disk_states")
    {
        states.insert(path, "stalled".into());
    }
    Some(report)
}
