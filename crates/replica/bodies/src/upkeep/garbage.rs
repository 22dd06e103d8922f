//! The bodies that may be garbage in external vaults. They come from deletions, from uploads that were given up, and from
//! the listings of repair and the scrub. `node::jobs::collect_vaults` checks and deletes them.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use types::Timestamp;
use types::object::PlacementId;

use super::deletion::Unreferenced;

/// Candidates that are kept; about 12 MiB. The rest is found again by a listing.
pub const CANDIDATES_MAX: usize = 200_000;

/// The candidates that one member knows of.
#[derive(Default)]
pub struct Garbage {
    /// At most [`CANDIDATES_MAX`].
    pub candidates: HashMap<PlacementId, Candidate>,
    /// The first bytes of the IDs of further candidates, each with the oldest known time of placement.
    pub overflow: BTreeMap<u8, Option<Timestamp>>,
    /// This member has listed all vaults since it started and since its last erasure.
    pub is_listed: bool,
}

/// A body that may be garbage.
#[derive(Clone, Copy)]
pub struct Candidate {
    /// Since when the body is known to be unreferenced.
    pub since: Instant,
    /// When its oldest piece was placed, once a sweep has listed one. Erasures wait for such bodies, so the listings of
    /// repair passes, which may be older than a deletion, do not set it.
    pub placed_at: Option<Timestamp>,
    /// It has lost its last reference, so no command names it again, however young it is.
    pub is_released: bool,
}

impl Candidate {
    /// What is known of a piece of it that was placed at this time.
    pub fn facts(&self, placed_at: Timestamp) -> Unreferenced {
        let age = self.since.elapsed();
        if self.is_released { Unreferenced::Released(age) } else { Unreferenced::Orphan(age, placed_at) }
    }
}

impl Garbage {
    /// Adds a candidate, or what is now known of it.
    pub fn note(&mut self, body: PlacementId, placed_at: Option<Timestamp>) {
        if self.candidates.len() >= CANDIDATES_MAX && !self.candidates.contains_key(&body) {
            return self.note_prefix(body.0[0], placed_at);
        }
        let known = self.candidates.entry(body).or_insert_with(|| Candidate {
            since: Instant::now(),
            placed_at,
            is_released: false,
        });
        known.placed_at = known.placed_at.into_iter().chain(placed_at).min();
    }

    /// Makes candidates of all bodies whose IDs begin with this byte.
    pub fn note_prefix(&mut self, prefix: u8, placed_at: Option<Timestamp>) {
        let known = self.overflow.entry(prefix).or_default();
        *known = known.iter().copied().chain(placed_at).min();
    }

    /// When the oldest listed candidate was placed.
    pub fn oldest(&self) -> Option<Timestamp> {
        let named = self.candidates.values().map(|candidate| candidate.placed_at);
        named.chain(self.overflow.values().copied()).flatten().min()
    }
}
