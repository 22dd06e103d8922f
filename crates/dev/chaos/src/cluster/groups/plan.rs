//! The faults of a run with three groups. Every kind strikes every group once before any does so twice.

use std::fmt;
use std::time::Duration;

use anyhow::ensure;
use bench::random::Random;

use super::super::plan::Fault;
use super::GROUPS;

/// The places of a group and of the other nodes, in random order, and a further group.
struct Places<'a> {
    own: &'a [usize],
    others: &'a [usize],
    neighbour: &'a [usize],
}

type Make = fn(&Places<'_>) -> Fault;

const KINDS: [(&str, Make); 17] = [
    ("member killed", |at| Fault::Kill(vec![at.own[0]])),
    ("member killed while starting", |at| Fault::KillAtStart(at.own[0])),
    ("member paused", |at| Fault::Pause(vec![at.own[0]])),
    ("member isolated", |at| Fault::Isolate(at.own[0])),
    ("member not heard", |at| Fault::Mute(at.own[0])),
    ("member with slow links", |at| Fault::Slow(at.own[0], 60, 10)),
    ("member cut from its group", |at| Fault::Apart(vec![at.own[0]], at.own[1..].to_vec())),
    ("member cut from other groups", |at| Fault::Apart(vec![at.own[0]], at.others.to_vec())),
    ("member replaced", |at| Fault::Replace(later_member(at.own), false)),
    ("dead member replaced", |at| Fault::Replace(later_member(at.own), true)),
    ("quorum killed", |at| Fault::Kill(at.own[1..].to_vec())),
    ("group killed", |at| Fault::Kill(at.own.to_vec())),
    ("group paused", |at| Fault::Pause(at.own.to_vec())),
    ("group cut off", |at| Fault::Partition(at.own.to_vec())),
    ("group cut from another", |at| Fault::Apart(at.own.to_vec(), at.neighbour.to_vec())),
    ("members of two groups killed", |at| Fault::Kill(vec![at.own[0], at.neighbour[0]])),
    ("all groups killed", |_| Fault::KillAll),
];

/// A fault, and the group that it is aimed at.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Planned {
    pub(super) kind: &'static str,
    pub(super) group: usize,
    pub(super) fault: Fault,
    pub(super) lasts: Duration,
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ({})", GROUPS[self.group], self.kind, self.fault)
    }
}

pub(super) struct Plan {
    random: Random,
    members: usize,
    /// Pairs of a kind and a group.
    left: Vec<(usize, usize)>,
}

impl Plan {
    /// For groups of so many members, whose places follow each other.
    pub(super) fn new(seed: u64, members: usize) -> Self {
        Self { random: Random::new(seed), members, left: Vec::new() }
    }

    pub(super) fn next(&mut self, only: Option<&str>) -> anyhow::Result<Planned> {
        if self.left.is_empty() {
            let kinds = (0..KINDS.len()).filter(|kind| only.is_none_or(|only| only == KINDS[*kind].0));
            self.left = kinds.flat_map(|kind| (0..GROUPS.len()).map(move |group| (kind, group))).collect();
        }
        ensure!(!self.left.is_empty(), "the kinds of faults are: {}", KINDS.map(|(name, _)| name).join(", "));
        let chosen = self.below(self.left.len());
        let (kind, group) = self.left.swap_remove(chosen);
        let neighbour = (group + 1 + self.below(GROUPS.len() - 1)) % GROUPS.len();
        let (own, neighbour) = (self.places(group), self.places(neighbour));
        let others: Vec<usize> = (0..GROUPS.len() * self.members).filter(|place| !own.contains(place)).collect();
        let (kind, make) = KINDS[kind];
        let fault = make(&Places { own: &own, others: &others, neighbour: &neighbour });
        // The root waits ten seconds for a group, so some faults must last longer.
        let least_ms = if self.random.chance(25) { 11_000 } else { 1_500 };
        Ok(Planned { kind, group, fault, lasts: Duration::from_millis(least_ms + self.random.below(4_000)) })
    }

    fn places(&mut self, group: usize) -> Vec<usize> {
        let mut places: Vec<usize> = (group * self.members..(group + 1) * self.members).collect();
        places.rotate_left(self.below(self.members));
        places
    }

    fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.random.below(end as u64)).unwrap_or(0)
    }
}

/// Any member but the group's first, which stays to issue the tokens.
fn later_member(own: &[usize]) -> usize {
    own[0].max(own[1])
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_kind_strikes_every_group_and_no_first_member_is_replaced() {
        let mut plan = Plan::new(7, 3);
        let round: Vec<Planned> = (0..KINDS.len() * GROUPS.len()).map(|_| plan.next(None).unwrap()).collect();
        let pairs: BTreeSet<_> = round.iter().map(|planned| (planned.kind, planned.group)).collect();
        assert_eq!(pairs.len(), round.len());
        assert!(round.iter().all(|planned| !matches!(planned.fault, Fault::Replace(place, _) if place % 3 == 0)));
        assert!(Plan::new(7, 3).next(Some("no such kind")).is_err());
    }
}
