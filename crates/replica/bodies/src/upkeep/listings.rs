//! Chooses the cheapest listings of an external vault that cover some bodies. Providers charge for each page.

use std::collections::{BTreeMap, BTreeSet};

use store::external::Listing;
use types::object::PlacementId;

/// Entries in a page of a listing, at S3 and GCS. Azure's pages are larger.
pub const PAGE_PIECES: u64 = 1000;

/// Bodies that a set names one by one; about 3 MiB.
const BODIES_MAX: usize = 100_000;

/// A set of bodies of bounded size. Beyond the bound it holds all bodies whose IDs begin with certain bytes.
#[derive(Default)]
pub struct BodySet {
    /// The bodies that are named one by one.
    pub bodies: BTreeSet<PlacementId>,
    /// The first bytes of the IDs of the others.
    pub prefixes: BTreeSet<u8>,
}

impl BodySet {
    /// Adds a body or, beyond the bound, its prefix.
    pub fn insert(&mut self, body: PlacementId) {
        if self.bodies.len() < BODIES_MAX {
            self.bodies.insert(body);
        } else {
            self.prefixes.insert(body.0[0]);
        }
    }

    /// Adds all bodies of another set.
    pub fn merge(&mut self, other: Self) {
        other.bodies.into_iter().for_each(|body| self.insert(body));
        self.prefixes.extend(other.prefixes);
    }
}

/// The listings that cover `wanted` in a vault of about `pieces` pieces. With `allows_all`, that may be one of everything.
pub fn plan(wanted: &BodySet, pieces: u64, allows_all: bool) -> Vec<Listing> {
    let (pages_of_all, pages_of_prefix) = (pieces / PAGE_PIECES + 1, pieces / 256 / PAGE_PIECES + 1);
    let mut by_prefix: BTreeMap<u8, Vec<PlacementId>> = BTreeMap::new();
    for body in wanted.bodies.iter().filter(|body| !wanted.prefixes.contains(&body.0[0])) {
        by_prefix.entry(body.0[0]).or_default().push(*body);
    }
    let mut listings: Vec<Listing> = wanted.prefixes.iter().copied().map(Listing::Prefix).collect();
    for (prefix, bodies) in by_prefix {
        if bodies.len() as u64 > pages_of_prefix {
            listings.push(Listing::Prefix(prefix));
        } else {
            listings.extend(bodies.into_iter().map(Listing::Body));
        }
    }
    let pages = |listing: &Listing| if matches!(listing, Listing::Body(_)) { 1 } else { pages_of_prefix };
    let is_cheaper = listings.iter().map(pages).sum::<u64>() > pages_of_all || wanted.prefixes.len() == 256;
    if allows_all && is_cheaper { vec![Listing::All] } else { listings }
}

/// The bodies that some listings show.
pub fn coverage(listings: &[Listing]) -> BodySet {
    let mut covered = BodySet::default();
    for listing in listings {
        match listing {
            Listing::All => covered.prefixes.extend(0..=u8::MAX),
            Listing::Prefix(prefix) => covered.prefixes.extend([*prefix]),
            Listing::Body(body) => covered.bodies.extend([*body]),
        }
    }
    covered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listing_with_the_fewest_pages_wins() {
        let body = |prefix: u8, rest: u8| PlacementId(std::array::from_fn(|at| if at == 0 { prefix } else { rest }));
        let wanted = BodySet { bodies: [body(1, 0), body(2, 0), body(2, 1), body(3, 0)].into(), prefixes: [3].into() };
        let (one, third) = (Listing::Body(body(1, 0)), Listing::Prefix(3));
        assert_eq!(plan(&wanted, 1500, true), [Listing::All]);
        assert_eq!(plan(&wanted, 1500, false), [third, one, Listing::Prefix(2)]);
        assert_eq!(plan(&wanted, 100_000, true), [third, one, Listing::Prefix(2)]);
        assert_eq!(plan(&wanted, 1_000_000, true), [third, one, Listing::Body(body(2, 0)), Listing::Body(body(2, 1))]);
        assert_eq!(plan(&BodySet::default(), 0, true), []);
    }
}
