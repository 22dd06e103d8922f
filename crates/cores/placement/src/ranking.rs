//! Orders the holders of a body by its hash and their weights, and deals its pieces to them. Members and vaults share this.
//!
//! All arithmetic is on integers, because every member must come to the same result.

/// What a holder has drawn for a body. The lowest comes first.
pub(crate) type Rank = (u128, u32);

/// Ranks holders, each with a weight and a uniform draw, so that each is among the first `count` about in proportion to its weight.
/// Holders of equal weight keep the order of their draws.
///
/// This is Pareto sampling: the odds of a holder's draw are divided by the odds with which it should be chosen. Weighted
/// rendezvous hashing is proportional only for the first choice, and would overfill small members under a wide code.
pub(crate) fn by_weight(holders: &[(u16, u32)], count: usize) -> Vec<Rank> {
    let mut weights: Vec<u128> = holders.iter().map(|(weight, _)| u128::from(*weight).max(1)).collect();
    weights.sort_unstable();
    let (mut count, mut total) = (count as u128, weights.iter().sum::<u128>());
    // A holder whose share is a piece of every body, or more, is always chosen. The others share the remaining pieces.
    let mut certain_from = u128::MAX;
    while let Some(largest) = weights.pop().filter(|largest| count * largest >= total) {
        (certain_from, count, total) = (largest, count - 1, total - largest);
    }
    let rank = |&(weight, draw): &(u16, u32)| {
        let (weight, odds) = (u128::from(weight).max(1), (u128::from(draw) << 48) / ((1 << 32) - u128::from(draw)));
        (if weight >= certain_from { 0 } else { odds * (total - count * weight) / weight }, draw)
    };
    holders.iter().map(rank).collect()
}

/// Deals pieces one at a time: to the holder with the fewest, then to the region with the fewest, then to the lowest rank.
pub(crate) struct Dealer<R> {
    /// The region of each holder, as the index of its first holder, and the holder's rank.
    holders: Vec<(usize, R)>,
    /// The pieces that each holder has got.
    pub(crate) loads: Vec<usize>,
    region_loads: Vec<usize>,
}

impl<R: Ord> Dealer<R> {
    /// Takes the region and the rank of each holder.
    pub(crate) fn new<'a>(holders: impl IntoIterator<Item = (&'a str, R)>) -> Self {
        let (regions, ranks): (Vec<&str>, Vec<R>) = holders.into_iter().unzip();
        let first = |region: &&str| regions.iter().take_while(|other| *other != region).count();
        let loads = vec![0; regions.len()];
        Self { holders: regions.iter().map(first).zip(ranks).collect(), region_loads: loads.clone(), loads }
    }

    /// The index of the holder of each of the next `count` pieces.
    pub(crate) fn deal(&mut self, count: usize) -> Vec<usize> {
        (0..count).map_while(|_| self.deal_among(|_, _| true)).collect()
    }

    /// Stops counting the pieces of a failed holder for its region, so that its neighbours are the first to stand in.
    pub(crate) fn give_up(&mut self, holder: usize) {
        self.region_loads[self.holders[holder].0] -= self.loads[holder];
    }

    /// Deals a piece to one of the holders whose index and load `may_take` accepts.
    pub(crate) fn deal_among(&mut self, may_take: impl Fn(usize, usize) -> bool) -> Option<usize> {
        let open = (0..self.loads.len()).filter(|at| may_take(*at, self.loads[*at]));
        let next =
            open.min_by_key(|at| (self.loads[*at], self.region_loads[self.holders[*at].0], &self.holders[*at].1))?;
        self.loads[next] += 1;
        self.region_loads[self.holders[next].0] += 1;
        Some(next)
    }
}

/// The most of `width` pieces that any body has in a region, given the region of each holder. That is the body for which
/// the holders of this region rank first.
pub(crate) fn most_in_region(holders: &[&str], width: usize, region: &str) -> usize {
    let mut dealer = Dealer::new(holders.iter().map(|own| (*own, *own != region)));
    dealer.deal(width).into_iter().filter(|at| holders[*at] == region).count()
}
