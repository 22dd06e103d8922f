//! Chooses the pieces of a new chunk on the members, and decides when its write may be acknowledged.

use types::ReplicaId;
use types::object::PlacementId;
use types::storage::Shape;

use crate::layout::{Layout, Shard, tolerance};
use crate::sites::Sites;
use crate::survival::{Survival, survived};

/// The rule for one chunk on the members. A full copy is a [`Shard`] of the shape [`Shape::COPY`].
#[derive(Clone, Copy, Debug)]
pub struct MemberWrite<'a> {
    /// The members.
    pub sites: &'a Sites,
    /// The code, if one applies.
    pub layout: Option<&'a Layout>,
    /// The body of the chunk.
    pub body: PlacementId,
    /// See [`Sites::copies`].
    pub copies: usize,
    /// See [`Sites::min_copies`].
    pub min_copies: usize,
}

impl MemberWrite<'_> {
    /// The shards of the members that can take one, unless full copies on the `preferred` members are safer.
    pub fn assign(&self, preferred: &[ReplicaId], takes_shards: impl Fn(ReplicaId) -> bool) -> Vec<Shard> {
        let copies: Vec<Shard> =
            self.sites.choose(preferred, self.copies).into_iter().map(|id| (id, Shape::COPY)).collect();
        let Some(layout) = self.layout else { return copies };
        let shards = layout.plan(self.body, takes_shards);
        let loses_region = self.lacks_regions(&shards) && !self.lacks_regions(&copies);
        if loses_region || self.survival(&shards).is_none() { copies } else { shards }
    }

    /// What these pieces survive; `None` if they are too few for the write.
    pub fn survival(&self, pieces: &[Shard]) -> Option<Survival> {
        let (copies, shards) = split(pieces);
        let of_copies = copies.len().checked_sub(1).filter(|_| copies.len() >= self.min_copies);
        let of_shards =
            |layout: &Layout| tolerance(&self.sites.holders(), &[], &shards).filter(|count| *count >= layout.required);
        let holders = of_copies.max(self.layout.and_then(of_shards))?;
        let regions = match self.layout {
            Some(_) => self.regions_survived(pieces),
            None => self.sites.spread(&copies).regions.saturating_sub(1).min(self.sites.regions_to_survive()),
        };
        Some(Survival { holders, regions })
    }

    /// Whether an outage has left these pieces in too few regions, or has left too few copies.
    pub fn is_degraded(&self, pieces: &[Shard]) -> bool {
        let (copies, shards) = split(pieces);
        let is_coded = self.layout.is_some_and(|layout| layout.is_safe(&[], &shards));
        (!is_coded && copies.len() < self.copies) || self.lacks_regions(pieces)
    }

    fn lacks_regions(&self, pieces: &[Shard]) -> bool {
        let wanted = || match self.layout {
            Some(layout) => layout.regions_survived(layout.assign(self.body).into_iter()).unwrap_or(0),
            None => self.sites.wanted(self.copies).regions.saturating_sub(1),
        };
        self.sites.regions_matter() && self.regions_survived(pieces) < wanted().min(self.sites.regions_to_survive())
    }

    fn regions_survived(&self, pieces: &[Shard]) -> usize {
        survived(pieces.iter().map(|(member, shape)| (self.sites.region(*member), *shape))).unwrap_or(0)
    }
}

/// The members with full copies, and the shards.
pub fn split(pieces: &[Shard]) -> (Vec<ReplicaId>, Vec<Shard>) {
    let (copies, shards): (Vec<Shard>, Vec<Shard>) = pieces.iter().partition(|(_, shape)| *shape == Shape::COPY);
    (copies.into_iter().map(|(member, _)| member).collect(), shards)
}
