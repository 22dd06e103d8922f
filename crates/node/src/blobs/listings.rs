//! Chooses the cheapest listings of an external vault that cover some bodies. Providers charge for each page.

use std::collections::BTreeMap;

use store::external::Listing;
use types::object::PlacementId;

use crate::replica::references::BodySet;

/// Entries in a page of a listing, at S3 and GCS. Azure's pages are larger.
pub(crate) const PAGE_PIECES: u64 = 1000;

/// The listings that cover `wanted` in a vault of about `pieces` pieces. With `allows_all`, that may be one of everything.
pub(crate) fn plan(wanted: &BodySet, pieces: u64, allows_all: bool) -> Vec<Listing> {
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
pub(crate) fn coverage(listings: &[Listing]) -> BodySet {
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
