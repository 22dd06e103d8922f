//! Decides, without IO, whether garbage collection may delete a body from a disk or an external vault.
//!
//! A collector must learn the facts in this order: the watermark, the references, and what the members read. A body that
//! is old enough and unreferenced then stays unreferenced, and a backup that begins later does not need it.

#[cfg(test)]
mod simulation;

use std::collections::HashSet;
use std::time::Duration;

use store::vault::collectable;
use types::Timestamp;
use types::object::PlacementId;

/// The limits of one sweep.
#[derive(Clone, Copy)]
pub struct Rules {
    /// The collector has executed every command up to this time.
    pub watermark: Timestamp,
    /// How long a released body stays, so that a request which has just found it can pin it.
    pub release_delay: Duration,
    /// The same for an orphan, whose release the collector may have missed.
    pub orphan_delay: Duration,
    /// How long a silent member protects every body.
    pub silence_max: Duration,
}

/// What a collector knows of a body to which no version, part, archive segment or move refers.
#[derive(Clone, Copy)]
pub enum Unreferenced {
    /// It lost its last reference so long ago, and no command can give it another.
    Released(Duration),
    /// It was found so long ago, and placed at this time. Its command may still come.
    Orphan(Duration, Timestamp),
}

/// What the members have said about their downloads and backups.
#[derive(Default)]
pub struct Readers {
    /// The bodies of which every reachable member has said that it cannot read them any more.
    pub unused: HashSet<PlacementId>,
    /// The shortest silence among the other members, if there are any.
    pub silence: Option<Duration>,
}

impl Rules {
    /// Whether a body may be deleted.
    pub fn may_delete(&self, id: PlacementId, body: Unreferenced, readers: &Readers) -> bool {
        self.is_due(body) && !self.waits_for_silent(readers) && readers.unused.contains(&id)
    }

    /// Whether the members may be asked about a body. An earlier response could miss a request that has yet to pin it.
    pub fn is_due(&self, body: Unreferenced) -> bool {
        match body {
            Unreferenced::Released(age) => age >= self.release_delay,
            Unreferenced::Orphan(age, placed_at) => {
                age >= self.orphan_delay && collectable(placed_at, self.watermark, false)
            }
        }
    }

    /// Whether a member that cannot be asked may still be reading.
    pub fn waits_for_silent(&self, readers: &Readers) -> bool {
        readers.silence.is_some_and(|silence| silence < self.silence_max)
    }
}
