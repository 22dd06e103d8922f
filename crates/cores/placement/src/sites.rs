//! The members of a group with their regions and roles, and what follows for the copies of a chunk. No IO.
//!
//! Writes, repair, the removal of surplus copies, health and `cluster plan` all decide with [`Sites`].

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use types::ReplicaId;
use types::object::PlacementId;
use types::storage::{MemberPolicy, MemberShare, Rule, Shape};

use crate::ranking::by_weight;
use crate::survival::{domains_within, survived};

/// Two members are equally near if their round trips differ by at most this, plus a tenth.
const EQUALLY_NEAR: Duration = Duration::from_millis(2);

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SiteMember {
    /// Its replica number.
    pub id: ReplicaId,
    /// Its region; empty if none is recorded.
    pub region: String,
    /// Whether it votes without storing large bodies.
    pub is_arbiter: bool,
}

/// The members of one epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sites {
    /// In the order of the membership.
    pub members: Vec<SiteMember>,
    /// The failures that the quorum tolerates.
    pub f: u32,
    /// False below cluster version 8, whose members place and remove copies without regard to regions, and while the
    /// region of a founder is not recorded yet.
    pub spans_regions: bool,
    /// Absent until the group has recorded one, and so below cluster version 9.
    pub policy: Option<MemberPolicy>,
}

/// A number of copies on full members, and of regions that they are in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Spread {
    /// The copies.
    pub copies: usize,
    /// Their distinct regions.
    pub regions: usize,
}

impl Spread {
    /// Whether it has at least the copies and the regions of `other`.
    pub fn covers(self, other: Self) -> bool {
        self.copies >= other.copies && self.regions >= other.regions
    }
}

impl Sites {
    /// Members whose copies span their regions.
    pub fn new(members: Vec<SiteMember>, f: u32) -> Self {
        Self { members, f, spans_regions: true, policy: None }
    }

    /// One member for each letter, which is its region, from replica 1 on. A capital letter is an arbiter.
    pub fn of_letters(regions: &str, f: u32) -> Self {
        let member = |(id, letter): (u32, char)| SiteMember {
            id: ReplicaId(id),
            region: letter.to_ascii_lowercase().to_string(),
            is_arbiter: letter.is_ascii_uppercase(),
        };
        Self::new((1..).zip(regions.chars()).map(member).collect(), f)
    }

    /// The full members.
    pub fn holders(&self) -> Vec<ReplicaId> {
        self.full().map(|member| member.id).collect()
    }

    /// The regions of all members, arbiters included.
    pub fn regions(&self) -> BTreeSet<&str> {
        self.members.iter().map(|member| member.region.as_str()).collect()
    }

    /// Empty for a node that is not a member.
    pub fn region(&self, id: ReplicaId) -> &str {
        self.members.iter().find(|member| member.id == id).map_or("", |member| member.region.as_str())
    }

    /// Whether regions restrict the choice of holders: there are several, and one has several full members.
    pub fn regions_matter(&self) -> bool {
        let all = self.spread(&self.holders());
        1 < all.regions && all.regions < all.copies
    }

    /// The full copies that a chunk should have. Under a code, those that it has while it cannot be coded.
    pub fn copies(&self, rule: &Rule) -> usize {
        let holders = self.full().count();
        let most = self.policy.as_ref().map_or(usize::MAX, |policy| policy.copies_max.into());
        rule.member_copies().map_or(copies(self.f, holders).min(most), |count| count.min(holders))
    }

    /// The capacity of a member relative to the largest, which has [`types::storage::WEIGHT_MAX`].
    pub fn weight(&self, id: ReplicaId) -> u16 {
        self.share(id).weight
    }

    /// These full members in the order in which they should hold a body with so many copies. Each is among the first
    /// `copies` of all about in proportion to its weight. The order of two does not depend on which others are asked for.
    pub fn ranked(&self, members: &[ReplicaId], body: PlacementId, copies: usize) -> Vec<ReplicaId> {
        let holders = self.holders();
        let draw = |id: &ReplicaId| {
            let share = self.share(*id);
            let [a, b, c, d, ..] = score(body, &share.identity.0.to_be_bytes());
            (share.weight, u32::from_be_bytes([a, b, c, d]))
        };
        let ranks = by_weight(&holders.iter().map(draw).collect::<Vec<_>>(), copies);
        let rank = |id: &ReplicaId| holders.iter().position(|holder| holder == id).map(|at| ranks[at]);
        let mut members = members.to_vec();
        members.sort_by_cached_key(|id| rank(id).unwrap_or((u128::MAX, 0)));
        members
    }

    /// The fewest copies with which a write is acknowledged.
    pub fn min_copies(&self, rule: &Rule) -> usize {
        self.copies(rule).min(self.holders_after_faults().max(rule.min_copies.map_or(2, usize::from)))
    }

    /// The full members that are left at least when `f` members have failed.
    pub fn holders_after_faults(&self) -> usize {
        self.full().count().saturating_sub(self.f as usize)
    }

    /// The spread that this many copies should have.
    pub fn wanted(&self, copies: usize) -> Spread {
        Spread { copies, regions: self.spread(&self.holders()).regions.min(copies) }
    }

    /// The spread of the copies on these nodes. Only full members count.
    pub fn spread(&self, nodes: &[ReplicaId]) -> Spread {
        let held = || self.full().filter(|member| nodes.contains(&member.id));
        let regions: BTreeSet<&str> = held().map(|member| self.domain(member.id)).collect();
        Spread { copies: held().count(), regions: regions.len() }
    }

    /// Whether this many copies are a majority of the members, and are spread well enough on whichever full members they are.
    pub fn any_majority_suffices(&self, copies: usize) -> bool {
        let size = |id: &ReplicaId| self.full().filter(|member| self.domain(member.id) == self.domain(*id)).count();
        let mut crowded_first = self.holders();
        crowded_first.sort_by_key(|id| (Reverse(size(id)), self.domain(*id)));
        crowded_first.truncate(copies);
        copies == self.members.len() / 2 + 1 && self.spread(&crowded_first).covers(self.wanted(copies))
    }

    /// The losses of regions that a write waits to survive, even if that takes a slow member: one, or as many as the quorum survives.
    pub fn regions_to_survive(&self) -> usize {
        domains_within(self.members.iter().map(|member| &member.region), self.f as usize).max(1)
    }

    /// How many regions of the members for which `counts` holds can fail, if `spare` members can. 0 if a region is unknown.
    pub fn regions_within(&self, spare: usize, counts: impl Fn(ReplicaId) -> bool) -> usize {
        let regions = || self.members.iter().filter(|member| counts(member.id)).map(|member| &member.region);
        if regions().any(String::is_empty) { 0 } else { domains_within(regions(), spare) }
    }

    /// Up to `count` full members, in as many regions as possible, and otherwise the first of `preferred`.
    pub fn choose(&self, preferred: &[ReplicaId], count: usize) -> Vec<ReplicaId> {
        let mut chosen = Vec::new();
        while chosen.len() < count
            && let Some(next) = self.next_holder(&chosen, preferred)
        {
            chosen.push(next);
        }
        chosen
    }

    /// The full member that gets the next copy: the first of `preferred` in a region without a copy, or else the first.
    pub fn next_holder(&self, held: &[ReplicaId], preferred: &[ReplicaId]) -> Option<ReplicaId> {
        let has_copy = |id: ReplicaId| {
            self.full().any(|other| held.contains(&other.id) && self.domain(other.id) == self.domain(id))
        };
        let is_free = |id: &ReplicaId| !held.contains(id) && self.full().any(|member| member.id == *id);
        preferred.iter().copied().filter(is_free).min_by_key(|id| has_copy(*id))
    }

    /// A writer's order of preference for a body with so many copies: itself, and then the nearest. Equally near members are
    /// [ranked](Self::ranked), or one of them would get all copies. If the weights differ, so is the writer among its
    /// neighbours, or a small member would fill up with the bodies that it receives.
    pub fn by_distance(
        &self,
        (writer, body): (ReplicaId, PlacementId),
        copies: usize,
        round_trip: impl Fn(ReplicaId) -> Duration,
    ) -> Vec<ReplicaId> {
        let holders = self.holders();
        let is_even = holders.windows(2).all(|pair| self.weight(pair[0]) == self.weight(pair[1]));
        let (mut order, mut others): (Vec<_>, Vec<_>) = holders.iter().partition(|id| is_even && **id == writer);
        let round_trip = |id: ReplicaId| if id == writer { Duration::ZERO } else { round_trip(id) };
        others.sort_by_key(|id| round_trip(*id));
        if self.policy.is_some() || self.spread(&holders).regions > 1 {
            let ranked = self.ranked(&others, body, copies);
            while let Some(nearest) = others.first().map(|id| round_trip(*id)) {
                let limit = nearest.saturating_add(nearest / 10 + EQUALLY_NEAR);
                let near: Vec<_> = others.drain(..others.partition_point(|id| round_trip(*id) <= limit)).collect();
                order.extend(ranked.iter().filter(|id| near.contains(id)));
            }
        }
        order.extend(others);
        order
    }

    /// Whether these copies and shards still give the chunk without a region.
    pub fn survives(&self, pieces: &[(ReplicaId, Shape)], lost: &str) -> bool {
        let is_left = |id: ReplicaId| self.full().any(|member| member.id == id && member.region != lost);
        survived(pieces.iter().copied().filter(|(id, _)| is_left(*id))).is_some()
    }

    pub(crate) fn share(&self, id: ReplicaId) -> MemberShare {
        let mut shares = self.policy.iter().flat_map(|policy| &policy.shares);
        shares.find(|share| share.member == id).copied().unwrap_or(MemberShare::full(id))
    }

    fn full(&self) -> impl Iterator<Item = &SiteMember> {
        self.members.iter().filter(|member| !member.is_arbiter)
    }

    pub(crate) fn domain(&self, id: ReplicaId) -> &str {
        if self.spans_regions { self.region(id) } else { "" }
    }
}

/// Members in the order in which they should hold a body in a group without a policy (rendezvous hashing).
///
/// The order of two members never depends on the others. Removal of surplus copies relies on that.
pub fn ranked(members: &[ReplicaId], body: PlacementId) -> Vec<ReplicaId> {
    let mut members = members.to_vec();
    members.sort_by_cached_key(|member| score(body, &member.0.to_be_bytes()));
    members
}

/// Copies of a chunk on the disks of members. One alone would be gone with a member that is removed.
pub fn copies(f: u32, members: usize) -> usize {
    usize::try_from(f.max(1)).map_or(members, |f| members.min(f + 1))
}

/// The members that must hold every body before a change of members below cluster version 5.
pub fn holders_for_change(f: u32, members: usize) -> usize {
    usize::try_from(f).map_or(members, |f| members.min(f + 1))
}

/// The hash by which the holders of a body are ranked. The lowest comes first.
pub fn score(body: PlacementId, holder: &[u8]) -> [u8; 32] {
    *blake3::Hasher::new().update(&body.0).update(holder).finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_settles_for_fewer_copies_only_if_tolerated_failures_can_leave_too_few_holders() {
        let (one, three) = (Rule { min_copies: Some(1), ..Rule::MEMBERS }, Rule { parity: 2, ..Rule::MEMBERS });
        for (regions, f, rule, expected) in [
            ("a", 0, &Rule::MEMBERS, (1, 1)),
            ("aaaaa", 2, &Rule::MEMBERS, (3, 3)),
            ("aabbC", 2, &Rule::MEMBERS, (3, 2)),
            ("abC", 1, &Rule::MEMBERS, (2, 2)),
            ("abC", 1, &one, (2, 1)),
            ("abc", 1, &one, (2, 2)),
            ("abc", 1, &three, (3, 2)),
            ("abC", 1, &three, (2, 2)),
        ] {
            let sites = Sites::of_letters(regions, f);
            assert_eq!((sites.copies(rule), sites.min_copies(rule)), expected, "{regions} {rule:?}");
        }
    }

    #[test]
    fn copies_span_regions_skip_arbiters_and_fill_equally_near_members_evenly() {
        let (sites, mut counts) = (Sites::of_letters("aabbC", 2), [0; 6]);
        let round_trip = |id: ReplicaId| Duration::from_millis([0, 0, 1, 20, 21, 5][id.0 as usize]);
        for byte in 0..200 {
            let order = sites.by_distance((ReplicaId(1), PlacementId([byte; 16])), 3, round_trip);
            sites.choose(&order, 3).iter().for_each(|id| counts[id.0 as usize] += 1);
        }
        assert_eq!((counts[1], counts[2], counts[5]), (200, 200, 0));
        assert!(counts[3] > 70 && counts[4] > 70, "{counts:?}");
    }

    #[test]
    fn a_majority_of_votes_shows_the_placement_only_if_every_majority_spans_the_regions() {
        for (regions, f, copies, expected) in [
            ("abc", 1, 2, true),
            ("aaa", 1, 2, true),
            ("abC", 1, 2, true),
            ("abcde", 2, 3, true),
            ("aabbC", 2, 3, true),
            ("aba", 1, 2, false),
            ("abcab", 2, 3, false),
            ("abc", 1, 3, false),
            ("abcde", 1, 2, false),
        ] {
            assert_eq!(Sites::of_letters(regions, f).any_majority_suffices(copies), expected, "{regions} {copies}");
        }
    }

    #[test]
    fn equally_near_regions_share_the_remote_copies() {
        let sites = Sites::of_letters("abc", 1);
        let on_third = |third_ms: u64| {
            let round_trip = |id: ReplicaId| Duration::from_millis([0, 0, 20, third_ms][id.0 as usize]);
            let second = |byte: u8| sites.by_distance((ReplicaId(1), PlacementId([byte; 16])), 2, round_trip)[1];
            (0..200).filter(|byte| second(*byte) == ReplicaId(3)).count()
        };
        assert!((70..130).contains(&on_third(21)));
        assert_eq!(on_third(30), 0);
    }

    #[test]
    fn regions_are_ignored_until_the_cluster_is_upgraded() {
        let new = Sites::of_letters("aab", 1);
        let old = Sites { spans_regions: false, ..new.clone() };
        assert_eq!(new.choose(&new.holders(), 2), [ReplicaId(1), ReplicaId(3)]);
        assert_eq!(old.choose(&old.holders(), 2), [ReplicaId(1), ReplicaId(2)]);
    }
}
