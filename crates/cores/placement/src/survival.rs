//! How many failures the copies and shards of a chunk survive. Writes, repair and the health figures all count with this,
//! whether the failure domains are disks, members, vaults or regions.

use std::collections::BTreeMap;

use types::storage::Shape;

/// The failures that the pieces of one chunk survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Survival {
    /// Of members, disks or vaults.
    pub holders: usize,
    /// Of regions.
    pub regions: usize,
}

/// What these pieces survive, each with its holder and its region; `None` if they do not give the chunk now.
pub fn of_pieces<H: PartialEq, R: PartialEq>(pieces: impl Iterator<Item = (H, R, Shape)>) -> Option<Survival> {
    let (holders, regions): (Vec<_>, Vec<_>) =
        pieces.map(|(holder, region, shape)| ((holder, shape), (region, shape))).unzip();
    Some(Survival { holders: survived(holders)?, regions: survived(regions)? })
}

/// How many domains may fail, whichever they are, before these pieces no longer give the chunk; `None` if they do not give it
/// now. Exact for full copies and one code, and a lower bound for several codes.
pub fn survived<D: PartialEq>(pieces: impl IntoIterator<Item = (D, Shape)>) -> Option<usize> {
    let (mut domains, mut with_copies) = (Vec::new(), 0_u128);
    let mut codes: BTreeMap<(u8, u8), BTreeMap<u8, u128>> = BTreeMap::new();
    for (domain, shape) in pieces {
        let at = domains.iter().position(|known| *known == domain).unwrap_or(domains.len());
        if at == domains.len() {
            domains.push(domain);
        }
        let holders = match shape.data {
            1 => &mut with_copies,
            _ => codes.entry(shape.code()).or_default().entry(shape.shard).or_default(),
        };
        *holders |= 1_u128 << (at % 128);
    }
    let of_code = |((data, _), holders): ((u8, u8), BTreeMap<u8, u128>)| {
        let (spare, holders) = (holders.len().checked_sub(data.into())?, Vec::from_iter(holders.into_values()));
        Some(fewest_losses(&holders, spare + 1, with_copies) - 1)
    };
    codes.into_iter().filter_map(of_code).chain((with_copies.count_ones() as usize).checked_sub(1)).max()
}

/// How many domains may fail, whichever they are, if they may take `spare` items with them. `domains` has that of each item.
pub fn domains_within<D: Ord>(domains: impl IntoIterator<Item = D>, spare: usize) -> usize {
    let mut sizes: BTreeMap<D, usize> = BTreeMap::new();
    domains.into_iter().for_each(|domain| *sizes.entry(domain).or_default() += 1);
    let mut sizes: Vec<usize> = sizes.into_values().collect();
    sizes.sort_unstable();
    (1..=sizes.len()).take_while(|count| sizes.iter().rev().take(*count).sum::<usize>() <= spare).count()
}

/// The fewest domains, `lost` included, whose loss takes `count` shards away. Each shard has a bit mask of its domains.
fn fewest_losses(holders: &[u128], count: usize, lost: u128) -> usize {
    let left: Vec<u128> = holders.iter().map(|mask| mask & !lost).filter(|mask| *mask != 0).collect();
    let count = count.saturating_sub(holders.len() - left.len());
    if count == 0 {
        return lost.count_ones() as usize;
    }
    if count > left.len() {
        return usize::MAX;
    }
    // Only a shard that is in several domains needs a search: it is either among the lost ones, or not.
    let Some(at) = left.iter().position(|mask| !mask.is_power_of_two()) else {
        return lost.count_ones() as usize + domains_within(left, count - 1) + 1;
    };
    let others = [&left[..at], &left[at + 1..]].concat();
    fewest_losses(&others, count - 1, lost | left[at]).min(fewest_losses(&others, count, lost))
}
