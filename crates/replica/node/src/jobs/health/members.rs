//! Words the problems of the members: their links, readiness, disks and jobs.

use placement::health::quorum::Quorum;
use store::vault::DiskCondition;
use types::ReplicaId;

use super::facts::Facts;
use super::runbooks::{self, Problem};
use super::{lag, space};
use crate::group::handle::Group;
use crate::net::health::HealthState::{Degraded, Unavailable, Unknown};

/// `scope` is the flag that sends a command to this group.
pub(super) fn problems(facts: &Facts, group: &Group, scope: &str) -> Vec<Problem> {
    let (mut problems, quorum) = (Vec::new(), Quorum::of(&facts.voters, facts.membership.f));
    let has_quorum = quorum != Quorum::Lost;
    // A new node would wait in the same way if the cause is the whole group's, as in a restored root that waits for its groups.
    let can_replace = has_quorum && facts.voters.len() > 1 && group.cluster.standing.check().is_ok();
    let severity = if quorum == Quorum::Stopped { Unavailable } else { Degraded };
    for (member, voter) in &facts.voters {
        let name = facts.label(*member);
        let Some(pulse) = facts.pulses.get(member) else {
            problems.push(if !voter.is_unreachable {
                runbooks::UNKNOWN_HEALTH.problem(Unknown, format!("{name} has not reported its health (restart it if this lasts)"))
            } else if !has_quorum {
                runbooks::LOST_QUORUM.problem(Degraded, format!("{name} is unreachable"))
            } else if let Some(new) = facts.successor(group, *member) {
                runbooks::LOST_HOST.problem(Degraded, format!("{name} is unreachable, and r{new} has joined under its name (that node takes its place after copying the state; its log says what it waits for)"))
            } else {
                let region = facts.holders.sites.region(*member);
                runbooks::LOST_HOST.problem(Degraded, format!("{name} is unreachable (start it; if its host is lost, run `entangle up` on a member for the new host's command; without a cluster file, run `entangle cluster token --member` on a member of its group, and `entangle serve --join TOKEN --name {name} --region {region} --mesh-advertise HOST:PORT` on a new host)"))
            });
            continue;
        };
        // These go first, because the Kubernetes operator shows one problem of each group.
        if let Some(path) = &pulse.stalled_disk {
            let text =
                format!("the data disk {path} of {name} has stalled (check the device; the member returns by itself)");
            problems.insert(0, runbooks::SLOW_DISK.problem(severity, text));
        } else if pulse.is_disabled() {
            let text = format!("{name} is not ready, and its data disk has almost no space left (enlarge its volume)");
            problems.insert(0, runbooks::FULL_CLUSTER.problem(severity, text));
        }
        let lag = lag::describe(&name, pulse).filter(|_| !pulse.is_disabled());
        if let Some(text) = lag {
            let state = if pulse.behind.cannot_vote() { severity } else { Degraded };
            problems.push(runbooks::LAGGING_MEMBER.problem(state, text));
        } else if let Some(reason) = pulse.reason.as_ref().filter(|_| !pulse.is_disabled()) {
            let advice = can_replace.then(|| {
                format!("; if this lasts, run `entangle scrub`, and then `entangle cluster replace {name} NEW{scope}`")
            });
            let text = format!("{name} is not ready ({reason}{})", advice.unwrap_or_default());
            problems.push(runbooks::NOT_READY.problem(Degraded, text));
        }
        for peer in &pulse.unreadable_journals {
            let peer = facts.label(ReplicaId(*peer));
            let text = format!(
                "{name} cannot read the journal of {peer} (restart {name}; if this lasts, stop, salvage and replace the one member that all such problems name)"
            );
            problems.push(runbooks::DIFFERENT_HISTORIES.problem(Degraded, text));
        }
        problems.extend(space::of_member(&name, pulse, facts.membership.is_arbiter(*member)));
        if pulse.suspect_chunks > 0 {
            let mut problem =
                format!("{name} has found damaged or unreadable data that is not repaired yet (run `entangle scrub`)");
            if facts.vaults.backup.is_some() {
                problem += ", or cannot read the backup repository; that member's own status names the cause";
            }
            problems.push(runbooks::DAMAGED_DATA.problem(Degraded, problem));
        }
        for (path, state) in &pulse.disk_states {
            let node = format!("--node {name}{scope}");
            let is_full = state == DiskCondition::Full.name();
            if is_full && facts.membership.is_arbiter(*member) {
                continue;
            }
            let runbook = if is_full { runbooks::FULL_CLUSTER } else { runbooks::LOST_DISK };
            let advice = if is_full {
                format!("delete objects, or run `entangle disk add PATH {node}`")
            } else {
                format!(
                    "mount or repair it; if it is lost, put an empty disk there and run `entangle disk replace {path} {node}`"
                )
            };
            problems.push(runbook.problem(Degraded, format!("the disk {path} of {name} is {state} ({advice})")));
        }
    }
    if !has_quorum {
        problems.push(runbooks::LOST_QUORUM.problem(Unavailable, "too few members are reachable for a quorum (start them; if they are lost for good, stop a survivor and run `entangle cluster rescue --from DIR --data NEW`)"));
    }
    problems
}

/// The errors stay out of these texts, because they may name buckets and files.
pub(super) fn job_problems(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (member, pulse) in &facts.pulses {
        for (job, state) in &pulse.job_faults {
            let name = facts.label(*member);
            let command = format!("`entangle jobs --node {name}`");
            let problem = match state.as_str() {
                "stalled" => "makes no progress (check that member's disks and mounts, then restart it)".to_owned(),
                "panicked" => {
                    format!("has panicked (report the error that {command} shows; if it repeats, restart that member)")
                }
                _ => format!("keeps failing (correct the error that {command} shows)"),
            };
            problems.push(runbooks::FAULTY_JOB.problem(Degraded, format!("the job {job} of {name} {problem}")));
        }
    }
    problems
}
