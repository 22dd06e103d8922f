//! What a pass of repair has found out about redundancy. Members exchange these types (`docs/internals/formats/health.md`).

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use types::ReplicaId;

use super::margins::Margins;

/// What a pass has found: the failures that the worst chunk survives, and the holders that were counted for that.
///
/// Each chunk counts either on the members or in the vaults, so that failures of the two kinds can be combined.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Census {
    /// The members when the pass began.
    #[n(0)]
    pub members: Vec<ReplicaId>,
    /// The members whose files were counted, with the state of their disks before they were listed.
    #[n(1)]
    pub counted_members: BTreeMap<ReplicaId, DiskMark>,
    /// The vaults whose pieces were counted.
    #[n(2)]
    pub counted_vaults: BTreeSet<String>,
    /// What the worst chunks survive.
    #[n(3)]
    pub margins: Margins,
    /// The members without which some chunk cannot be read.
    #[n(4)]
    pub indispensable: BTreeSet<ReplicaId>,
    /// Absent before release 0.5.0.
    #[n(5)]
    pub regions: Option<RegionCensus>,
    /// The arbiters when the pass began. Absent before release 0.5.0.
    #[n(6)]
    pub arbiters: Option<Vec<ReplicaId>>,
}

/// What a pass has found out about the loss of each region.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct RegionCensus {
    /// The region of each member when the pass began.
    #[n(0)]
    pub members: BTreeMap<ReplicaId, String>,
    /// The readable chunks that could not be read without the members and vaults of a region. Regions with none are left out.
    #[n(1)]
    pub lost_chunks: BTreeMap<String, u64>,
    /// Each member's count of degraded writes when the pass began. The pass has seen those writes.
    #[n(2)]
    pub degraded_writes: BTreeMap<ReplicaId, u64>,
}

/// Changes whenever a member may have lost or regained files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct DiskMark {
    /// When its process started.
    #[n(0)]
    pub started_ms: u64,
    /// How often a disk has gone out of service since then.
    #[n(1)]
    pub losses: u32,
    /// The disks that are out of service.
    #[n(2)]
    pub offline: u32,
}

/// How many of a member's degraded writes the pass of `census` has seen, if the member's process started at `started_ms`.
pub fn degraded_writes_seen(census: Option<&Census>, member: ReplicaId, started_ms: u64) -> u64 {
    let seen = |census: &Census| {
        census.counted_members.get(&member).filter(|mark| mark.started_ms == started_ms)?;
        census.regions.as_ref()?.degraded_writes.get(&member).copied()
    };
    census.and_then(seen).unwrap_or(0)
}
