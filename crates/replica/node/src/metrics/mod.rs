//! The node's counters. The gateway exports them.

pub(crate) mod course;
mod durations;
mod timeline;
mod traffic;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use course::Course;

pub use course::WriteSteps;
pub use durations::{Durations, WRITE_STEPS};
pub use timeline::{Sample, Timeline};
pub use traffic::{Latency, Served, Traffic, TrafficReport};

/// Counters since the start, and the length of the admission queue.
#[derive(Debug, Default)]
pub struct Metrics {
    executed: AtomicU64,
    entries: AtomicU64,
    cache_hits: AtomicU64,
    cache_misses: AtomicU64,
    placed_bytes: AtomicU64,
    collected_bodies: AtomicU64,
    listed_prefixes: AtomicU64,
    installed_states: AtomicU64,
    ordered_reads: AtomicU64,
    fetched_state_bytes: AtomicU64,
    leased_reads: AtomicU64,
    quorum_reads: AtomicU64,
    forwarded_writes: AtomicU64,
    taken_over_writes: AtomicU64,
    overlapped_writes: AtomicU64,
    late_bodies: AtomicU64,
    overtaken_writes: AtomicU64,
    suspicions: AtomicU64,
    false_suspicions: AtomicU64,
    hedged_votes: AtomicU64,
    expired_versions: AtomicU64,
    expired_uploads: AtomicU64,
    expiries_refused: AtomicU64,
    contradictions: AtomicU64,
    shed_writes: AtomicU64,
    queued_writes: AtomicU64,
    writes: Mutex<WriteSteps>,
    /// Histograms of flushes and write steps.
    pub durations: Durations,
    /// Recent client requests, which the gateway records.
    pub traffic: Traffic,
    /// Client requests and free space over the last day.
    pub timeline: Timeline,
}

/// The counters at one instant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct MetricsSnapshot {
    /// Commands executed.
    pub executed: u64,
    /// Entries of the ledger, in all.
    pub entries: u64,
    /// Object reads answered from the cache.
    pub cache_hits: u64,
    /// Object reads that went to the state.
    pub cache_misses: u64,
    /// Bytes written to the vault.
    pub placed_bytes: u64,
    /// Bodies removed from the vault because nothing refers to them.
    pub collected_bodies: u64,
    /// Prefixes, each a 256th of the vault, that garbage collection has listed.
    pub listed_prefixes: u64,
    /// States of other members that took the place of the one here.
    pub installed_states: u64,
    /// Bytes of rows and entries that came from other members for that, also ahead of it.
    pub fetched_state_bytes: u64,
    /// Listings that found no quiet instant and were ordered among the writes.
    pub ordered_reads: u64,
    /// Reads answered under a lease, without a message.
    pub leased_reads: u64,
    /// Reads for which a quorum was asked.
    pub quorum_reads: u64,
    /// Writes that the home of their zone coordinated for this node.
    pub forwarded_writes: u64,
    /// Forwarded writes that this node coordinated itself, because their home failed or was slow.
    pub taken_over_writes: u64,
    /// Writes that were decided while their body was being copied, which saved a round trip.
    pub overlapped_writes: u64,
    /// Writes that were proposed a second time, because their body was copied too late for that.
    pub late_bodies: u64,
    /// Delayed writes that were refused because a newer write had changed their key.
    pub overtaken_writes: u64,
    /// How often a peer came under suspicion.
    pub suspicions: u64,
    /// How often one was suspected for its silence alone and heard again on the same link.
    pub false_suspicions: u64,
    /// Versions that this node had removed, or covered by a delete marker, because the lifecycle of their bucket says so.
    pub expired_versions: u64,
    /// Uploads that it had dropped for that.
    pub expired_uploads: u64,
    /// Removals and drops that it asked for in vain: by then, the rules did not say so.
    pub expiries_refused: u64,
    /// How often a witness said that this log contradicts what it has cosigned.
    pub contradictions: u64,
    /// Writes that got `SlowDown` because they could not be sent to the other members in time.
    pub shed_writes: u64,
    /// Writes that wait for admission now.
    pub queued_writes: u64,
    /// Where the time of writes went.
    pub writes: WriteSteps,
}

impl Metrics {
    pub(crate) fn executed(&self, count: usize) {
        self.executed.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(crate) fn written(&self, began: Instant, course: &Course) {
        let steps = course.steps(began, Instant::now());
        self.writes.lock().add(course, steps);
        self.durations.add_write(steps);
    }

    pub(crate) fn sealed(&self, size: u64) {
        self.entries.store(size, Ordering::Relaxed);
    }

    pub(crate) fn cache(&self, hit: bool) {
        let counter = if hit { &self.cache_hits } else { &self.cache_misses };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn placed(&self, len: usize) {
        self.placed_bytes.fetch_add(len as u64, Ordering::Relaxed);
    }

    pub(crate) fn installed(&self) {
        self.installed_states.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self, is_leased: bool) {
        let counter = if is_leased { &self.leased_reads } else { &self.quorum_reads };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn forwarded(&self) {
        self.forwarded_writes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn overlapped(&self, is_late: bool) {
        (if is_late { &self.late_bodies } else { &self.overlapped_writes }).fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn overtaken(&self) {
        self.overtaken_writes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn taken_over(&self) {
        self.taken_over_writes.fetch_add(1, Ordering::Relaxed);
    }

    /// The commands that took the slow path because a vote was late.
    #[must_use]
    pub fn hedged_votes(&self) -> u64 {
        self.hedged_votes.load(Ordering::Relaxed)
    }

    pub(crate) fn add_hedged_votes(&self, count: u64) {
        self.hedged_votes.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn suspected(&self) {
        self.suspicions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn suspected_falsely(&self) {
        self.false_suspicions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn ordered_read(&self) {
        self.ordered_reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn fetched_state(&self, len: usize) {
        self.fetched_state_bytes.fetch_add(len as u64, Ordering::Relaxed);
    }

    pub(crate) fn fetched_state_bytes(&self) -> u64 {
        self.fetched_state_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn expired(&self, versions: u64, uploads: u64, refused: u64) {
        self.expired_versions.fetch_add(versions, Ordering::Relaxed);
        self.expired_uploads.fetch_add(uploads, Ordering::Relaxed);
        self.expiries_refused.fetch_add(refused, Ordering::Relaxed);
    }

    pub(crate) fn contradicted(&self) {
        self.contradictions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn shed(&self) {
        self.shed_writes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_queued(&self, writes: usize) {
        self.queued_writes.store(writes as u64, Ordering::Relaxed);
    }

    pub(crate) fn listed_prefix(&self) {
        self.listed_prefixes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn collected(&self, count: u64) {
        self.collected_bodies.fetch_add(count, Ordering::Relaxed);
    }

    /// Reads them all.
    #[must_use]
    pub fn snapshot(&self) -> MetricsSnapshot {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        MetricsSnapshot {
            executed: read(&self.executed),
            entries: read(&self.entries),
            cache_hits: read(&self.cache_hits),
            cache_misses: read(&self.cache_misses),
            placed_bytes: read(&self.placed_bytes),
            collected_bodies: read(&self.collected_bodies),
            listed_prefixes: read(&self.listed_prefixes),
            installed_states: read(&self.installed_states),
            ordered_reads: read(&self.ordered_reads),
            fetched_state_bytes: read(&self.fetched_state_bytes),
            leased_reads: read(&self.leased_reads),
            quorum_reads: read(&self.quorum_reads),
            forwarded_writes: read(&self.forwarded_writes),
            taken_over_writes: read(&self.taken_over_writes),
            overlapped_writes: read(&self.overlapped_writes),
            late_bodies: read(&self.late_bodies),
            overtaken_writes: read(&self.overtaken_writes),
            suspicions: read(&self.suspicions),
            false_suspicions: read(&self.false_suspicions),
            expired_versions: read(&self.expired_versions),
            expired_uploads: read(&self.expired_uploads),
            expiries_refused: read(&self.expiries_refused),
            contradictions: read(&self.contradictions),
            shed_writes: read(&self.shed_writes),
            queued_writes: read(&self.queued_writes),
            writes: *self.writes.lock(),
        }
    }
}
