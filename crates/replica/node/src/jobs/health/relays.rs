//! The members that reach each other only through a relay, or not at all. One more failure could then split the group. No IO.

use std::collections::BTreeMap;
use std::time::Duration;

use types::ReplicaId;

use super::facts::Facts;
use super::runbooks::{self, Problem};
use crate::net::health::HealthState::Degraded;
use crate::net::health::RegionLoss;

/// A shorter detour does not change health. A flap of a path, or a link that was dialled through a relay while its peer
/// started, ends within a few seconds.
const LASTING: Duration = Duration::from_secs(15);

/// A link between two members whose direct path is down.
pub(super) struct BrokenPath {
    ends: [ReplicaId; 2],
    relay: Option<ReplicaId>,
    age: Duration,
}

impl BrokenPath {
    pub(super) fn describe(&self, facts: &Facts) -> String {
        let [from, to] = self.ends.map(|end| facts.label(end));
        match self.relay {
            Some(relay) => format!("{from} reaches {to} only through {}", facts.label(relay)),
            None => format!("{from} and {to} cannot reach each other"),
        }
    }

    /// Whether the ends may need this node: as their relay or, if they have none, for their quorums.
    pub(super) fn needs(&self, facts: &Facts, node: ReplicaId) -> bool {
        self.relay.map_or(!self.ends.contains(&node) && facts.pulses.contains_key(&node), |relay| relay == node)
    }
}

/// Each end selects its own relay, so a link may appear twice.
pub(super) fn present(facts: &Facts) -> impl Iterator<Item = BrokenPath> {
    let detours = facts.pulses.iter().flat_map(|(member, pulse)| pulse.detours.iter().map(|detour| (*member, detour)));
    detours.filter_map(|(member, detour)| {
        let (peer, relay) = (ReplicaId(detour.peer), detour.relay.map(ReplicaId));
        // A member that is down counts as such. One that has just returned is still in the last reports of the others.
        let unreachable_for = |from: ReplicaId, to: ReplicaId| {
            let pulse = facts.pulses.get(&from).filter(|pulse| !pulse.is_down())?;
            pulse.detours.iter().find(|detour| detour.peer == to.0).map(|detour| detour.age_ms)
        };
        let age_ms = match relay {
            Some(_) => detour.age_ms,
            None => unreachable_for(member, peer)?.min(unreachable_for(peer, member)?),
        };
        facts.membership.has(peer).then(|| BrokenPath {
            ends: [member, peer],
            relay,
            age: Duration::from_millis(age_ms),
        })
    })
}

pub(super) fn lasting(facts: &Facts) -> impl Iterator<Item = BrokenPath> {
    present(facts).filter(|path| path.age >= LASTING)
}

/// Whether the loss of one more member may split the group.
pub(super) fn is_needed(facts: &Facts) -> bool {
    lasting(facts).next().is_some() || !without_address(facts).is_empty()
}

/// The members without a mesh address, if there are several. None can dial another, so there is no detour to wait for.
fn without_address(facts: &Facts) -> Vec<ReplicaId> {
    let has_none = |member: &ReplicaId| facts.node(*member).is_some_and(|node| node.mesh.is_empty());
    let members: Vec<ReplicaId> = facts.membership.members.iter().copied().filter(has_none).collect();
    if members.len() > 1 { members } else { Vec::new() }
}

fn describe_without_address(facts: &Facts, members: &[ReplicaId]) -> String {
    let names: Vec<String> = members.iter().map(|member| facts.label(*member)).collect();
    format!("{} have no mesh address, and so no direct link", names.join(" and "))
}

/// One for the members without an address, and one for each other pair of members.
pub(super) fn problems(facts: &Facts) -> Vec<Problem> {
    let (mut pairs, hidden) = (BTreeMap::new(), without_address(facts));
    for path in lasting(facts).filter(|path| !path.ends.iter().all(|end| hidden.contains(end))) {
        let [from, to] = path.ends;
        pairs.entry((from.min(to), from.max(to))).or_insert(path);
    }
    let problem = |path: BrokenPath| {
        let ([from, to], fault) = (path.ends.map(|end| facts.label(end)), path.describe(facts));
        let text = format!("{fault} (restore the direct path; `entangle mesh explain {from} {to}` shows it)");
        runbooks::RELAYED.problem(Degraded, text)
    };
    let of_addresses = (!hidden.is_empty()).then(|| {
        let fault = describe_without_address(facts, &hidden);
        runbooks::RELAYED.problem(Degraded, format!("{fault} (restart them in turn with `--mesh-advertise HOST:PORT`)"))
    });
    of_addresses.into_iter().chain(pairs.into_values().map(problem)).collect()
}

/// Another relay may take over from one in the lost region, but no member reports whether there is one.
pub(super) fn lower(facts: &Facts, loss: &mut RegionLoss) {
    let is_inside = |node: ReplicaId| facts.node(node).is_some_and(|node| node.region == loss.region);
    let broken = lasting(facts).find(|path| path.relay.is_none_or(is_inside) && !path.ends.into_iter().any(is_inside));
    let hidden: Vec<ReplicaId> = without_address(facts).into_iter().filter(|member| !is_inside(*member)).collect();
    let fault = (hidden.len() > 1).then(|| describe_without_address(facts, &hidden));
    let fault = fault.or_else(|| broken.map(|path| path.describe(facts)));
    if let Some(fault) = fault.filter(|_| loss.serves == Some(true)) {
        loss.lower([None, Some(true), Some(true)], [format!("unknown: {fault}")]);
    }
}
