//! The state and the figures of this node's group, from what the node has observed. Sends no message.

use placement::health::evidence::Figures;

use super::facts::Facts;
use super::runbooks::{self, Problem};
use super::{keys, members, objects, regions, relays, space};
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::host::key_seal::SealState;
use crate::net::health::HealthState::{Healthy, Unavailable, Unknown};
use crate::net::health::{GroupVerdict, RegionLoss, Tolerance};

/// Problems that a verdict names.
pub(super) const PROBLEMS_MAX: usize = 20;

pub(super) fn of_own_group(group: &Group, name: String) -> GroupVerdict {
    evaluate(group, name, |facts| [keys::kms_problems(facts), facts.backup_problems.clone()].concat())
}

/// The verdict for a move or the handover of a ledger, which need no KMS key and no backup.
pub(super) fn without_kms_keys(group: &Group, name: String) -> GroupVerdict {
    evaluate(group, name, |_| Vec::new())
}

fn evaluate(group: &Group, name: String, other_problems: fn(&Facts) -> Vec<Problem>) -> GroupVerdict {
    let report = group.blobs.health.report.lock().clone();
    let pulses = pulse::recent(group);
    let sealed = pulses.values().any(|pulse| pulse.seal != SealState::Plain).then_some(true);
    let facts = Facts::read(group, pulses, report);
    let losses = facts.as_ref().ok().and_then(|facts| regions::losses(facts, &group.host.config.region));
    let (mut problems, tolerates) = match &facts {
        Ok(facts) => (
            [
                fault_problems(facts, group),
                members::job_problems(facts),
                other_problems(facts),
                keys::seal_problems(facts),
                relays::problems(facts),
                regions::conflict_problems(facts),
            ]
            .concat(),
            figures(facts, losses.as_deref()),
        ),
        Err(error) => {
            (vec![runbooks::DAMAGED_DATA.problem(Unknown, format!("this node cannot read its state: {error}"))], None)
        }
    };
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.state));
    let state = problems.first().map_or(Healthy, |problem| problem.state);
    GroupVerdict {
        id: group.identity.group.0,
        name,
        state,
        tolerates: if state == Unavailable { Some(Tolerance::NOTHING) } else { tolerates },
        problems: problems.into_iter().take(PROBLEMS_MAX).map(Problem::into_text).collect(),
        sealed,
        regions: losses,
        space: facts.ok().map(|facts| space::of_group(&facts, tolerates)),
    }
}

fn figures(facts: &Facts, losses: Option<&[RegionLoss]>) -> Option<Tolerance> {
    let needs_relay = relays::is_needed(facts);
    let survives_each = losses.is_some_and(|losses| losses.iter().all(|loss| loss.answers() == [Some(true); 3]));
    let Figures { members, regions, disks, vaults } = facts.evidence().figures(needs_relay, survives_each)?;
    Some(Tolerance { members, regions, disks, vaults })
}

/// The faults of members, vaults and stored objects, or else a lack of redundancy that has no known cause.
fn fault_problems(facts: &Facts, group: &Group) -> Vec<Problem> {
    let scope = group_flag(group);
    let mut problems = members::problems(facts, group, &scope);
    problems.extend(objects::vault_problems(facts, &scope));
    problems.extend(objects::counted_problems(&facts.report));
    problems.extend(space::of_repair(facts));
    problems.extend(space::of_settling(group, facts));
    problems.extend(facts.move_problems.iter().cloned());
    problems.extend(regions::spread_problems(facts));
    problems.extend(facts.promise.unapplied.map(objects::unapplied_problem));
    let deficit = facts.evidence().deficit(!problems.is_empty());
    problems.extend(deficit.map(objects::deficit_problem));
    problems
}

/// The flag that sends a command to this group from any endpoint; empty in a cluster of one group.
fn group_flag(group: &Group) -> String {
    let map = group.cluster.map();
    let own = map.group(group.identity.group).filter(|_| map.groups.len() > 1);
    own.map(|own| format!(" --group {}", own.name)).unwrap_or_default()
}
