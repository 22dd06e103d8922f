//! What this node knows of the health of large bodies: the last repair report, suspect chunks, and counters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bodies::upkeep::garbage::Garbage;
use bodies::upkeep::survey::Survey;
use parking_lot::Mutex;
use types::ReplicaId;
use types::object::PlacementId;

use super::doubts::Doubts;
use super::metadata::MetadataHealth;
use super::observed::Observed;
use super::records::Records;
use super::unlisted::Unlisted;
use crate::net::repair::Report;

/// Suspect chunks that are remembered; the next scrub finds any others again.
const SUSPECTS_MAX: usize = 10_000;

/// Counters of this node since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct StorageCounters {
    /// Chunks or ranges read from other members or external vaults.
    pub fetches: u64,
    /// Their bytes.
    pub fetched_bytes: u64,
    /// Reads served by the disk cache.
    pub cache_hits: u64,
    /// Reads for clients that found no good copy.
    pub read_failures: u64,
    /// Bytes that the background scrub verified on this node's disk.
    pub scrubbed_bytes: u64,
    /// Damaged copies and shards that this node found.
    pub damaged_copies: u64,
    /// Copies and shards that repair passes of this node wrote.
    pub repaired_copies: u64,
    /// Surplus copies and shards that this node removed.
    pub removed_copies: u64,
    /// Prefixes that this node has listed in rounds of repair.
    pub measured_prefixes: u64,
    /// Chunks of uploads that were stored as full copies, because too few members or disks worked for their code.
    pub uncoded_chunks: u64,
    /// Chunks that were read from members with the help of parity shards.
    pub decoded_chunks: u64,
    /// Damaged files of the state, inline bodies and ledger tiles that this node has repaired.
    pub repaired_metadata: u64,
    /// Bytes read from the repository from which the cluster was restored.
    pub restored_bytes: u64,
}

pub(crate) struct Health {
    counters: Mutex<StorageCounters>,
    /// Chunks whose listing cannot be trusted. Repair passes read all their copies.
    pub(crate) suspects: Mutex<BTreeSet<(PlacementId, u32)>>,
    pub(crate) report: Mutex<Option<Report>>,
    /// When the report of a requested scrub last arrived.
    scrub_reported_at: Mutex<Option<Instant>>,
    pub(crate) records: Mutex<Records>,
    pub(crate) doubts: Doubts,
    /// When each 256th of the bodies was last scrubbed, in Unix milliseconds; 0: never.
    pub(crate) scrubbed_ms: Mutex<Vec<u64>>,
    /// Since when each unreachable member has been so.
    pub(crate) absent: Mutex<BTreeMap<ReplicaId, Instant>>,
    pub(crate) unlisted: Mutex<Unlisted>,
    /// When a member last became reachable again, in Unix milliseconds.
    pub(crate) returned_ms: Mutex<u64>,
    /// When this node began to scrub, in Unix milliseconds.
    pub(crate) scrub_since_ms: Mutex<u64>,
    pub(crate) garbage: Mutex<Garbage>,
    /// Kept by `jobs::drains`.
    pub(crate) drain_totals: Mutex<BTreeMap<String, u64>>,
    /// Held during a sweep of the external vaults.
    pub(crate) sweeping: tokio::sync::Mutex<()>,
    pub(crate) survey: Mutex<Survey>,
    /// Held by the pass after a change of members. Passes that ran side by side would send the same copies.
    pub(crate) securing: tokio::sync::Mutex<()>,
    pub(crate) observed: Observed,
    pub(crate) metadata: Mutex<MetadataHealth>,
    /// The generation of the placement rules, and when this node first saw it.
    generation: Mutex<(u64, Instant)>,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            counters: Mutex::default(),
            suspects: Mutex::default(),
            report: Mutex::default(),
            scrub_reported_at: Mutex::default(),
            records: Mutex::default(),
            doubts: Doubts::default(),
            scrubbed_ms: Mutex::new(vec![0; 256]),
            absent: Mutex::default(),
            unlisted: Mutex::default(),
            returned_ms: Mutex::new(crate::host::clock::now().wall_ns / 1_000_000),
            scrub_since_ms: Mutex::default(),
            garbage: Mutex::default(),
            drain_totals: Mutex::default(),
            sweeping: tokio::sync::Mutex::default(),
            survey: Mutex::default(),
            securing: tokio::sync::Mutex::default(),
            observed: Observed::default(),
            metadata: Mutex::default(),
            generation: Mutex::new((0, Instant::now())),
        }
    }
}

impl Health {
    pub(crate) fn count(&self, change: impl FnOnce(&mut StorageCounters)) {
        change(&mut self.counters.lock());
    }

    pub(crate) fn counters(&self) -> StorageCounters {
        *self.counters.lock()
    }

    pub(crate) fn receive_report(&self, mut report: Report) {
        if report.is_of_scrub.take() == Some(true) {
            *self.scrub_reported_at.lock() = Some(Instant::now());
        }
        *self.report.lock() = Some(report);
    }

    /// Whether a scrub has reported since this time. It has read the copies, and so knows more than a round that began before.
    pub(crate) fn has_scrub_report_since(&self, since: Instant) -> bool {
        *self.scrub_reported_at.lock() >= Some(since)
    }

    pub(crate) fn suspect(&self, chunk: WireChunk) {
        self.suspect_index((chunk.placement, chunk.index));
    }

    pub(crate) fn suspect_index(&self, chunk: (PlacementId, u32)) {
        let mut suspects = self.suspects.lock();
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(chunk);
        }
    }

    /// The pieces in the fullest vault, at the last repair pass.
    pub(crate) fn pieces_max(&self) -> u64 {
        let report = self.report.lock();
        report
            .iter()
            .flat_map(|report| report.vault_loads.iter().flatten())
            .map(|(_, load)| load.pieces)
            .max()
            .unwrap_or(0)
    }

    /// For how long this node has known a generation of the rules.
    pub(crate) fn age_of(&self, generation: u64) -> Duration {
        let mut known = self.generation.lock();
        if known.0 < generation {
            *known = (generation, Instant::now());
        }
        if known.0 == generation { known.1.elapsed() } else { Duration::ZERO }
    }
}
