//! The members that reach each other only through a relay, whose loss could split the group. No IO.

use std::collections::BTreeMap;
use std::time::Duration;

use types::ReplicaId;

use super::runbooks::{self, Problem};
use super::verdict::Facts;
use crate::net::health::HealthState::Degraded;
use crate::net::health::RegionLoss;

/// A shorter detour does not change health. A flap of a path, or a link that was dialled through a relay while its peer
/// started, ends within a few seconds.
const LASTING: Duration = Duration::from_secs(15);

/// A link between two members whose direct path is down.
pub(super) struct RelayedPath {
    ends: [ReplicaId; 2],
    pub(super) relay: ReplicaId,
    age: Duration,
}

impl RelayedPath {
    pub(super) fn describe(&self, facts: &Facts) -> String {
        let [from, to] = self.ends.map(|end| facts.label(end));
        format!("{from} reaches {to} only through {}", facts.label(self.relay))
    }
}

/// Each end selects its own relay, so a link may appear twice.
pub(super) fn present(facts: &Facts) -> impl Iterator<Item = RelayedPath> {
    let paths = facts.pulses.iter().flat_map(|(member, pulse)| {
        pulse.detours.iter().map(|detour| RelayedPath {
            ends: [*member, ReplicaId(detour.peer)],
            relay: ReplicaId(detour.relay),
            age: Duration::from_millis(detour.age_ms),
        })
    });
    paths.filter(|path| facts.membership.has(path.ends[1]))
}

pub(super) fn lasting(facts: &Facts) -> impl Iterator<Item = RelayedPath> {
    present(facts).filter(|path| path.age >= LASTING)
}

/// One for each pair of members.
pub(super) fn problems(facts: &Facts) -> Vec<Problem> {
    let mut pairs = BTreeMap::new();
    for path in lasting(facts) {
        let [from, to] = path.ends;
        pairs.entry((from.min(to), from.max(to))).or_insert(path);
    }
    let problem = |path: RelayedPath| {
        let ([from, to], fault) = (path.ends.map(|end| facts.label(end)), path.describe(facts));
        let text = format!("{fault} (restore the direct path; `entangle mesh explain {from} {to}` shows it)");
        runbooks::RELAYED.problem(Degraded, text)
    };
    pairs.into_values().map(problem).collect()
}

/// Another relay may take over from one in the lost region, but no member reports whether there is one.
pub(super) fn lower(facts: &Facts, loss: &mut RegionLoss) {
    let is_inside = |node: ReplicaId| facts.node(node).is_some_and(|node| node.region == loss.region);
    let broken = lasting(facts).find(|path| is_inside(path.relay) && !path.ends.into_iter().any(is_inside));
    if let Some(path) = broken.filter(|_| loss.serves == Some(true)) {
        loss.lower([None, Some(true), Some(true)], [format!("unknown: {}", path.describe(facts))]);
    }
}
