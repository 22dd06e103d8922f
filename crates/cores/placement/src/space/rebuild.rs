//! Whether repair would have the space to rebuild the pieces of failed members.
//!
//! Repair measures only how many bytes each member stores. So the estimate places sample bodies by the rules in use, scales
//! them to those bytes, and then rebuilds the lost pieces as repair would:
//!
//! - A member takes no second piece of a chunk.
//! - A copy goes to a region that has none, if a member is left in such a region.
//! - A piece that no member may take is not rebuilt, and needs no space.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use types::ReplicaId;
use types::object::PlacementId;
use types::storage::Rule;

use crate::holders::Holders;
use crate::layout::Layout;
use crate::sites::Sites;

/// The sample bodies of each rule.
const SAMPLES: usize = 128;
/// How often the samples are scaled to each member's bytes.
const FITTING_ROUNDS: usize = 64;
/// No sample may shrink to 0, or a member whose pieces have no counterpart on the others would seem to store nothing.
const LEN_MIN: f64 = 1e-9;
/// The samples are rebuilt in about this many slices, so that no sample takes all the space of a member before the others.
const SLICES: usize = 256;
/// For each number of failures, at most this many sets of members are tried, those with the largest members first.
const FAILURE_SETS_MAX: usize = 128;

/// The space of a full member, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The member.
    pub member: ReplicaId,
    /// Its pieces.
    pub stored_len: u64,
    /// What repair may still store on it.
    pub free_len: u64,
}

/// The bytes that repair would lack after the worst failure of up to `lost` members.
///
/// `loads` are the full members that respond, and `shard_len` is the part of all their pieces that is in shards. The bytes of
/// each rule are unknown, so all copies count under the worst rule for copies, and all shards under the worst code.
pub fn shortfall(holders: &Holders, rules: &[Rule], loads: &[Load], shard_len: u64, lost: usize) -> u64 {
    let mut stored: Vec<u64> = loads.iter().map(|load| load.stored_len).collect();
    stored.sort_unstable();
    let most_needed = stored.iter().rev().take(lost).copied().fold(0, u64::saturating_add);
    if loads.iter().all(|load| load.free_len >= most_needed) {
        return 0;
    }
    let mut loads = loads.to_vec();
    loads.sort_by_key(|load| Reverse(load.stored_len.saturating_add(load.free_len)));
    let members = Members { sites: &holders.sites, loads };
    let (counts, layouts) = kinds_of_pieces(holders, rules);
    let stored_len: f64 = stored.iter().map(|len| *len as f64).sum();
    let in_shards = if layouts.is_empty() { 0.0 } else { (shard_len as f64 / stored_len).min(1.0) };
    let copies: Vec<_> = counts.into_iter().map(|count| members.copies(count, 1.0 - in_shards)).collect();
    let mut codes: Vec<_> = layouts.iter().map(|layout| members.shards(layout, in_shards)).collect();
    if codes.is_empty() {
        codes.push(Vec::new());
    }
    let mut worst = 0.0_f64;
    for failed in (1..=lost).flat_map(|count| subsets(members.loads.len(), count)) {
        for (copies, shards) in copies.iter().flat_map(|copies| codes.iter().map(move |shards| (copies, shards))) {
            worst = worst.max(members.lack(copies.iter().chain(shards), &failed));
        }
    }
    worst.round() as u64
}

/// The distinct numbers of copies, and the distinct codes, on the members. A body that is not coded yet has the default copies.
fn kinds_of_pieces(holders: &Holders, rules: &[Rule]) -> (BTreeSet<usize>, Vec<Layout>) {
    let (mut counts, mut layouts, roster) = (BTreeSet::new(), BTreeMap::new(), holders.roster());
    for rule in rules.iter().filter(|rule| holders.stripe(rule).is_none()) {
        match roster.layout(rule) {
            Some(layout) => _ = layouts.insert(layout.code, layout),
            None => _ = counts.insert(holders.sites.copies(rule)),
        }
    }
    if counts.is_empty() {
        counts.insert(holders.sites.copies(&Rule::MEMBERS));
    }
    (counts, layouts.into_values().collect())
}

/// The full members that respond. The other types name them by their index in `loads`.
struct Members<'a> {
    sites: &'a Sites,
    loads: Vec<Load>,
}

/// All chunks that have their pieces on the same members.
struct Chunks {
    /// The member of each piece, and the bytes that all these chunks have in that piece.
    pieces: Vec<(usize, f64)>,
    are_copies: bool,
}

impl Members<'_> {
    /// Any member may have taken the write, and so have the first copy.
    fn copies(&self, count: usize, share: f64) -> Vec<Chunks> {
        let ids: Vec<ReplicaId> = self.loads.iter().map(|load| load.member).collect();
        let place = |(body, writer): (PlacementId, &ReplicaId)| {
            self.sites.choose(&[vec![*writer], self.sites.ranked(&ids, body, count)].concat(), count)
        };
        self.fit(bodies().zip(ids.iter().cycle()).map(place), share, true)
    }

    fn shards(&self, layout: &Layout, share: f64) -> Vec<Chunks> {
        let place = |body| layout.plan(body, |member| self.index(member).is_some());
        self.fit(bodies().map(|body| place(body).into_iter().map(|(member, _)| member).collect()), share, false)
    }

    /// Gives the samples sizes with which each member has this share of its stored bytes (iterative proportional fitting).
    /// That matters where most writes arrive at one member, or where near members get most copies.
    fn fit(&self, samples: impl Iterator<Item = Vec<ReplicaId>>, share: f64, are_copies: bool) -> Vec<Chunks> {
        let mut sizes = BTreeMap::<Vec<usize>, f64>::new();
        for sample in samples {
            let mut holders: Vec<usize> = sample.into_iter().filter_map(|member| self.index(member)).collect();
            holders.sort_unstable();
            *sizes.entry(holders).or_default() += 1.0;
        }
        let mut sizes = Vec::from_iter(sizes);
        let held = |sizes: &[(Vec<usize>, f64)], at: usize| -> f64 {
            sizes.iter().map(|(holders, len)| holders.iter().filter(|holder| **holder == at).count() as f64 * len).sum()
        };
        for (at, load) in (0..FITTING_ROUNDS).flat_map(|_| self.loads.iter().enumerate()) {
            let factor = load.stored_len as f64 / held(&sizes, at);
            for (_, len) in sizes.iter_mut().filter(|(holders, _)| holders.contains(&at)) {
                *len = (*len * factor).max(LEN_MIN);
            }
        }
        // The fit is approximate, but the bytes that a member takes with it are known.
        let factors: Vec<f64> =
            self.loads.iter().enumerate().map(|(at, load)| share * load.stored_len as f64 / held(&sizes, at)).collect();
        let scale = |(holders, len): (Vec<usize>, f64)| Chunks {
            pieces: holders.into_iter().map(|at| (at, len * factors[at])).collect(),
            are_copies,
        };
        sizes.into_iter().map(scale).collect()
    }

    /// Gives each lost piece to the emptiest member that may take it, and returns the bytes that do not fit.
    fn lack<'a>(&self, all: impl Iterator<Item = &'a Chunks>, failed: &[usize]) -> f64 {
        let affected: Vec<_> = all.filter(|chunks| chunks.pieces.iter().any(|(at, _)| failed.contains(at))).collect();
        let regions: Vec<&str> = self.loads.iter().map(|load| self.sites.domain(load.member)).collect();
        let mut free: Vec<f64> = self.loads.iter().map(|load| load.free_len as f64).collect();
        let (rounds, mut held) = (SLICES.div_ceil(affected.len().max(1)), Vec::new());
        for chunks in (0..rounds).flat_map(|_| &affected) {
            held.clear();
            held.extend(chunks.pieces.iter().map(|(at, _)| *at).filter(|at| !failed.contains(at)));
            for (_, len) in chunks.pieces.iter().filter(|(at, _)| failed.contains(at)) {
                let adds_region = |at: usize| chunks.are_copies && held.iter().all(|own| regions[*own] != regions[at]);
                let open = (0..free.len()).filter(|at| !failed.contains(at) && !held.contains(at));
                let best = open.max_by(|one, other| {
                    adds_region(*one).cmp(&adds_region(*other)).then(free[*one].total_cmp(&free[*other]))
                });
                if let Some(at) = best {
                    free[at] -= len / rounds as f64;
                    held.push(at);
                }
            }
        }
        free.into_iter().map(|len| (-len).max(0.0)).sum()
    }

    fn index(&self, member: ReplicaId) -> Option<usize> {
        self.loads.iter().position(|load| load.member == member)
    }
}

fn bodies() -> impl Iterator<Item = PlacementId> {
    (0..SAMPLES as u128).map(|number| PlacementId(number.to_le_bytes()))
}

/// The first [`FAILURE_SETS_MAX`] sets of `count` indices below `len`.
fn subsets(len: usize, count: usize) -> Vec<Vec<usize>> {
    // Each set is in descending order, so that the sets of the lowest indices come first.
    (0..count).fold(vec![Vec::new()], |smaller: Vec<Vec<usize>>, _| {
        let with = |highest: usize| {
            let below = smaller.iter().filter(move |set| set.first().is_none_or(|first| *first < highest));
            below.map(move |set| [&[highest][..], set].concat())
        };
        (0..len).flat_map(with).take(FAILURE_SETS_MAX).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::most_faults;

    const GB: u64 = 1_000_000_000;

    fn rule(data: u8, parity: u8) -> Rule {
        Rule { data, parity, accepted: Some(0), ..Rule::MEMBERS }
    }

    /// Takes the stored and the free gigabytes of each member, and the percentage in shards. Returns gigabytes.
    fn lack(regions: &str, rules: &[Rule], loads: &[(u64, u64)], in_shards: u64, lost: usize) -> u64 {
        let holders = Holders::new(Sites::of_letters(regions, most_faults(regions.len())));
        let load = |(id, (stored, free)): (u32, &(u64, u64))| Load {
            member: ReplicaId(id),
            stored_len: stored * GB,
            free_len: free * GB,
        };
        let loads: Vec<Load> = (1..).zip(loads).map(load).collect();
        let shard_len = loads.iter().map(|load| load.stored_len).sum::<u64>() / 100 * in_shards;
        (shortfall(&holders, rules, &loads, shard_len, lost) + GB / 2) / GB
    }

    #[test]
    fn the_shortfall_is_that_of_the_worst_members() {
        let copies = [Rule::MEMBERS];
        assert_eq!(lack("aaa", &copies, &[(60, 40); 3], 0, 1), 0);
        assert_eq!(lack("aaa", &copies, &[(80, 20); 3], 0, 1), 40);
        assert_eq!(lack("aaa", &copies, &[(50, 0), (50, 0), (30, 500)], 0, 1), 30);
        assert_eq!([0, 1, 2].map(|lost| lack("aaaaa", &copies, &[(70, 30); 5], 0, lost)), [0, 0, 50]);
        assert_eq!(subsets(4, 2), [[1, 0], [2, 0], [2, 1], [3, 0], [3, 1], [3, 2]]);
    }

    #[test]
    fn space_beside_the_other_copy_does_not_count() {
        // All chunks are on the first two members.
        assert_eq!(lack("aaa", &[Rule::MEMBERS], &[(100, 500), (100, 500), (0, 30)], 0, 1), 70);
        assert_eq!(lack("abc", &[rule(1, 2)], &[(90, 10); 3], 0, 1), 0, "no member may take a copy");
    }

    #[test]
    fn space_in_a_region_that_has_a_copy_does_not_count() {
        let loads = [(50, 500), (50, 500), (50, 10), (50, 10)];
        assert_eq!(lack("aabb", &[Rule::MEMBERS], &loads, 0, 1), 40);
        assert_eq!(lack("aaaa", &[Rule::MEMBERS], &loads, 0, 1), 0);
        assert_eq!(lack("aab", &[Rule::MEMBERS], &[(50, 60), (50, 60), (100, 0)], 0, 1), 0, "the region is gone");
    }

    #[test]
    fn only_a_member_without_a_shard_of_the_chunk_takes_one() {
        let rules = [Rule::MEMBERS, rule(2, 1)];
        // Each chunk has one spare, so a third of the lost shards must go to the last member.
        assert_eq!(lack("aaaa", &rules, &[(90, 500), (90, 500), (90, 500), (90, 10)], 100, 1), 20);
        assert_eq!(lack("aaa", &rules, &[(90, 10); 3], 100, 1), 0, "no member is a spare");
        assert_eq!(lack("aaa", &rules, &[(90, 10); 3], 50, 1), 25, "only the copies are rebuilt");
    }

    #[test]
    fn members_that_do_not_respond_or_store_nothing_are_handled() {
        assert_eq!(lack("aaaaa", &[Rule::MEMBERS], &[(90, 10); 4], 0, 1), 60);
        assert_eq!(lack("aaa", &[Rule::MEMBERS], &[(90, 0), (0, 0), (0, 0)], 0, 1), 90);
        assert_eq!(lack("aaa", &[Rule::MEMBERS], &[], 0, 1), 0);
    }
}
