//! What the free space of the members means for health: which of them are full or will be, and whether repair has space to work.

use catalog::query;
use placement::space::rebuild::{self, Load};
use placement::space::{Class, fits_large_write, outlook};
use types::ReplicaId;

use super::facts::Facts;
use super::runbooks::{self, Problem};
use crate::blobs::observed::Pulse;
use crate::blobs::vaults::Handle;
use crate::group::handle::Group;
use crate::net::health::HealthState::Degraded;
use crate::net::health::{GroupSpace, Tolerance};

/// The space of the group, now and after the failures that it `tolerates`.
pub(super) fn of_group(facts: &Facts, tolerates: Option<Tolerance>) -> GroupSpace {
    let (membership, pulses, report) = (&facts.membership, &facts.pulses, &facts.report);
    let holders = || pulses.iter().filter(|(member, _)| membership.is_holder(**member));
    let sum = |len: fn(&Pulse) -> u64| holders().map(|(_, pulse)| len(pulse)).fold(0, u64::saturating_add);
    let is_full =
        |member: &ReplicaId| pulses.get(member).is_some_and(|pulse| pulse.is_full(membership.is_arbiter(*member)));
    let estimate = |member: &ReplicaId| match pulses.get(member)? {
        _ if is_full(member) => Some(0),
        pulse if pulse.lacks_body_space() && membership.is_holder(*member) => None,
        pulse => pulse.space?.full_in_s,
    };
    let full_in_s = outlook::earliest(membership.members.iter().map(estimate));
    let first = |seconds| membership.members.iter().find(|member| estimate(member) == Some(seconds));
    let load = |(member, pulse): (&ReplicaId, &Pulse)| Load {
        member: *member,
        stored_len: report.member_bytes.get(&member.0).copied().unwrap_or(0),
        free_len: pulse.free_for(Class::Repair),
    };
    let loads: Vec<Load> = holders().map(load).collect();
    let shard_len = report.shard_bytes.unwrap_or(0);
    let shortfall = |lost| rebuild::shortfall(&facts.holders, &facts.promise.rules, &loads, shard_len, lost);
    GroupSpace {
        capacity_len: sum(|pulse| pulse.capacity.unwrap_or(0)),
        available_len: sum(|pulse| pulse.free_for(Class::Client)),
        full_in_s,
        first_full: full_in_s
            .filter(|seconds| *seconds < outlook::HORIZON_S)
            .and_then(first)
            .map(|member| facts.label(*member)),
        full_members: membership.members.iter().copied().filter(is_full).collect(),
        rebuild_shortfall_len: tolerates.map(|tolerates| shortfall(tolerates.members as usize)),
    }
}

/// The problem of a member that refuses writes for lack of space. A full disk for bodies has a problem of its own.
pub(super) fn of_member(name: &str, pulse: &Pulse, is_arbiter: bool) -> Option<Problem> {
    let lacks_body_space = !is_arbiter && pulse.lacks_body_space();
    let text = if pulse.is_data_directory_full() || (lacks_body_space && pulse.disks == Some(0)) {
        format!("the data directory of {name} is full (enlarge its volume, or delete objects)")
    } else if lacks_body_space && pulse.disk_states.is_empty() {
        format!("the disks of {name} are full (delete objects, or run `entangle disk add PATH --node {name}`)")
    } else {
        return None;
    };
    Some(runbooks::FULL_CLUSTER.problem(Degraded, text))
}

/// The problem of a vault that can be read and takes no writes, as when it is full.
pub(super) fn of_vault(vault: &Handle, scope: &str) -> Option<Problem> {
    let text = format!(
        "the vault {} is failing to store new data, and may be full (`entangle vault list{scope}` shows why; delete objects, or raise its quota)",
        vault.name()
    );
    (!vault.takes_writes() && vault.trouble().is_none()).then(|| runbooks::FAILING_VAULT.problem(Degraded, text))
}

/// While objects lack redundancy or are moving, names the members at which repair has stopped although they take writes.
pub(super) fn of_repair(facts: &Facts) -> Option<Problem> {
    let (class, work) = match (facts.report.under_replicated, facts.report.moving) {
        (0, 0) => return None,
        (0, _) => (Class::Move, "carry out a placement"),
        _ => (Class::Repair, "restore redundancy"),
    };
    let is_stopped = |pulse: &Pulse| pulse.takes_writes() && !fits_large_write(pulse.free_for(class));
    let stopped =
        facts.pulses.iter().filter(|(member, pulse)| facts.membership.is_holder(**member) && is_stopped(pulse));
    let names: Vec<String> = stopped.map(|(member, _)| facts.label(*member)).collect();
    let text = format!(
        "repair lacks the space to {work} on {}, where the rest is kept for clients (add space, or delete objects)",
        names.join(", ")
    );
    (!names.is_empty()).then(|| runbooks::FULL_CLUSTER.problem(Degraded, text))
}

/// The problem of a rollback or a detach that waits for space.
pub(super) fn of_settling(group: &Group, facts: &Facts) -> Option<Problem> {
    let is_short =
        |pulse: &Pulse| pulse.reports_space() && !fits_large_write(pulse.data_directory().free_for(Class::Move));
    let (member, _) = facts.pulses.iter().find(|(_, pulse)| is_short(pulse))?;
    let buckets = group.state.read(|rows| query::buckets(rows)).ok()?;
    buckets.iter().find(|(_, row)| row.base().is_some_and(|base| base.is_settling))?;
    let text = format!(
        "a rollback or detach waits for space in the data directory of {}, where the rest is kept for clients (enlarge its volume, or delete objects)",
        facts.label(*member)
    );
    Some(runbooks::FULL_CLUSTER.problem(Degraded, text))
}
