//! Spreads full copies over the members by their capacity.
//!
//! A new body stays near its writer. Repair moves a sound copy only if one member is much fuller than another, or if a new member
//! holds little. Shards have fixed holders, and are not moved here.

use std::collections::BTreeMap;

use types::ReplicaId;
use types::object::PlacementId;

use crate::sites::{Sites, score};

/// Copies move if the used parts of two members' capacities differ by more than this.
const FILL_GAP_MAX: f64 = 0.1;

/// The large bodies on one member, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fill {
    /// What it holds.
    pub stored: u64,
    /// What it can still take.
    pub free: u64,
}

/// How far each full member is from its share. The default knows nothing, and moves nothing.
#[derive(Clone, Debug, Default)]
pub struct Balance {
    members: BTreeMap<ReplicaId, Share>,
    /// Set if copies are to move. Each round has another, or it would choose the bodies that the last one has moved.
    salt: Option<u64>,
}

#[derive(Clone, Debug)]
struct Share {
    fill: Fill,
    /// The bytes that it would hold if all members of its pool were equally full.
    due: f64,
    /// Copies move only within a pool.
    pool: String,
    skew: Skew,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Skew {
    None,
    /// A member holds less than half of its share. It gets bodies that are older than the epoch.
    Newcomer,
    Fullness,
}

impl Balance {
    /// Knows nothing unless `fill` gives the figures of every full member.
    pub fn new(sites: &Sites, fill: impl Fn(ReplicaId) -> Option<Fill>) -> Self {
        let fills: Option<BTreeMap<_, _>> = sites.holders().into_iter().map(|id| Some((id, fill(id)?))).collect();
        let fills = fills.unwrap_or_default();
        // The only member of a region rightly holds more than each of several in another.
        let pool = |id: ReplicaId| if sites.regions_matter() { sites.region(id) } else { "" };
        let share = |(id, fill): (&ReplicaId, &Fill)| {
            let peers = || fills.iter().filter(|(peer, _)| pool(**peer) == pool(*id)).map(|(_, fill)| *fill);
            let level = peers().map(|one| one.stored as f64).sum::<f64>() / peers().map(capacity).sum::<f64>();
            let used = || peers().map(|one| one.stored as f64 / capacity(one));
            let skew = if used().fold(0.0, f64::max) - used().fold(1.0, f64::min) > FILL_GAP_MAX {
                Skew::Fullness
            } else if used().any(|used| used < level / 2.0) {
                Skew::Newcomer
            } else {
                Skew::None
            };
            (*id, Share { fill: *fill, due: level * capacity(*fill), pool: pool(*id).to_owned(), skew })
        };
        Self { members: fills.iter().map(share).collect(), salt: None }
    }

    /// Whether moving copies may make the members more even.
    #[must_use]
    pub fn is_skewed(&self) -> bool {
        self.members.values().any(|share| share.skew != Skew::None)
    }

    /// The same figures, for a round that moves copies.
    #[must_use]
    pub fn moving(self, salt: u64) -> Self {
        Self { salt: Some(salt), ..self }
    }

    /// The members in the order in which they should get a missing copy. One that holds less than half of its share comes
    /// first, so that a successor takes over the copies of its predecessor. The others come first in proportion to their free space.
    /// If the figures are not known, the order stays.
    pub(crate) fn by_need(&self, mut order: Vec<ReplicaId>, body: PlacementId) -> Vec<ReplicaId> {
        if order.iter().all(|id| self.members.contains_key(id)) {
            order.sort_by_cached_key(|id| {
                let Share { fill, due, .. } = self.members[id];
                let is_empty = fill.free > 0 && (fill.stored as f64) < due / 2.0;
                // The bits of non-negative floats sort like their values.
                (!is_empty, (-draw(body, *id, 0).ln() / fill.free as f64).to_bits())
            });
        }
        order
    }

    pub(crate) fn has_excess(&self, member: ReplicaId) -> bool {
        self.members.get(&member).is_some_and(|share| share.skew == Skew::Fullness && share.excess() > 0.0)
    }

    /// The holder whose copy of a body should move, and the member that should get it.
    pub(crate) fn pick(
        &self,
        body: PlacementId,
        holders: &[ReplicaId],
        is_old: bool,
    ) -> Option<(ReplicaId, ReplicaId)> {
        let salt = self.salt?;
        holders.iter().find_map(|from| {
            let share = self.members.get(from)?;
            let may_move = share.skew == Skew::Fullness || (share.skew == Skew::Newcomer && is_old);
            if !may_move || draw(body, *from, salt) * share.fill.stored as f64 >= share.excess() {
                return None;
            }
            let takers = self.members.iter().filter(|(id, other)| {
                !holders.contains(id) && other.pool == share.pool && other.excess() < 0.0 && other.fill.free > 0
            });
            let to = takers.min_by_key(|(id, other)| (draw(body, **id, salt).ln() / other.excess()).to_bits())?;
            Some((*from, *to.0))
        })
    }
}

impl Share {
    fn excess(&self) -> f64 {
        self.fill.stored as f64 - self.due
    }
}

fn capacity(fill: Fill) -> f64 {
    (fill.stored as f64 + fill.free as f64).max(1.0)
}

/// A number strictly between 0 and 1.
fn draw(body: PlacementId, member: ReplicaId, salt: u64) -> f64 {
    let [a, b, c, d, ..] = score(body, &[&member.0.to_be_bytes()[..], &salt.to_be_bytes()[..]].concat());
    (f64::from(u32::from_be_bytes([a, b, c, d])) + 0.5) / (f64::from(u32::MAX) + 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(number: u32) -> PlacementId {
        PlacementId(u128::from(number).to_be_bytes())
    }

    fn balance(regions: &str, fills: &[(u64, u64)]) -> Balance {
        let fill = |id: ReplicaId| fills.get(id.0 as usize - 1).map(|&(stored, free)| Fill { stored, free });
        Balance::new(&Sites::of_letters(regions, 1), fill).moving(7)
    }

    /// The copies on each member after one round, if 3,000 bodies have two copies each on the first three members.
    fn after_round(balance: &Balance, is_old: bool) -> [u32; 4] {
        let mut counts = [2000, 2000, 2000, 0];
        for number in 0..3000 {
            let holders = [number % 3 + 1, (number + 1) % 3 + 1].map(ReplicaId);
            if let Some((from, to)) = balance.pick(body(number), &holders, is_old) {
                counts[from.0 as usize - 1] -= 1;
                counts[to.0 as usize - 1] += 1;
            }
        }
        counts
    }

    #[test]
    fn a_new_member_takes_old_bodies_by_its_capacity() {
        for (capacity, due) in [(100_000, 1500), (50_000, 857)] {
            let balance = balance("aaaa", &[(2000, 98_000), (2000, 98_000), (2000, 98_000), (0, capacity)]);
            let taken = after_round(&balance, true)[3];
            assert!(taken > due * 3 / 4 && taken < due * 11 / 10, "{taken} of {due}");
            assert_eq!(after_round(&balance, false)[3], 0);
        }
    }

    #[test]
    fn even_members_and_the_only_member_of_a_region_keep_their_copies() {
        assert!(!balance("aaa", &[(2400, 7600), (1800, 8200), (1800, 8200)]).is_skewed());
        assert!(!balance("aab", &[(1500, 8500), (1500, 8500), (3000, 7000)]).is_skewed());
        assert!(!balance("aaa", &[(9000, 1000), (0, 10_000)]).is_skewed(), "one member is unknown");
    }

    #[test]
    fn a_small_member_gives_new_bodies_to_larger_ones() {
        let counts = after_round(&balance("aaa", &[(2000, 500), (2000, 8000), (2000, 8000)]), false);
        assert!(counts[0] < 800 && counts[1] > 2500 && counts[2] > 2500, "{counts:?}");
    }

    #[test]
    fn missing_copies_go_to_a_successor_and_otherwise_by_free_space() {
        let all = [1, 2, 3].map(ReplicaId);
        let firsts =
            |balance: Balance, id| (0..1000).filter(|n| balance.by_need(all.to_vec(), body(*n))[0] == id).count();
        assert_eq!(firsts(balance("aaa", &[(500, 9500), (500, 9500), (0, 10_000)]), all[2]), 1000);
        let large = firsts(balance("aaa", &[(100, 1000), (100, 1000), (600, 6000)]), all[2]);
        assert!((700..800).contains(&large), "{large}");
    }
}
