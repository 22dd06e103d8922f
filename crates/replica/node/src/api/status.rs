//! The status that a node reports.

use serde::Serialize;
use store::state::State as _;

use super::Node;
use crate::group::autopilot::AutopilotStatus;
use crate::group::ledger::WitnessAccount;
use crate::group::transfer::progress::TransferStatus;
use crate::host::cluster_clock::ClockStatus;
use crate::metrics::MetricsSnapshot;
use crate::net::PeerAccount;

/// The state of a node, for people and programs. Field names are part of the API (`docs/health.md#monitoring`).
#[derive(Clone, Debug, Serialize)]
pub struct NodeStatus {
    /// Version of the program.
    pub version: &'static str,
    /// Whether reads and writes are taken.
    pub ready: bool,
    /// Why not, if not.
    pub reason: Option<String>,
    /// The cluster, in hex.
    pub cluster: String,
    /// The group.
    pub group: u32,
    /// The newest epoch that is known here.
    pub epoch: u32,
    /// Its members.
    pub members: Vec<u32>,
    /// How many of them may fail.
    pub faults: u32,
    /// Who leads, with the engine `raft`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<u32>,
    /// This replica.
    pub replica: u32,
    /// Its incarnation: how often it was started.
    pub incarnation: u32,
    /// The region that it says it is in.
    pub region: String,
    /// When it was started, in unix milliseconds.
    pub started_ms: u64,
    /// The data folder.
    pub data: String,
    /// The log.
    pub ledger: LedgerStatus,
    /// The journal.
    pub journal: JournalStatus,
    /// Memory and disk.
    pub space: SpaceStatus,
    /// The clock.
    pub clock: ClockStatus,
    /// What it thinks of the other nodes.
    pub peers: Vec<PeerAccount>,
    /// The autopilot, and the leases of this node.
    pub autopilot: AutopilotStatus,
    /// How it stands with the witnesses outside the cluster.
    pub witnesses: Vec<WitnessAccount>,
    /// Clients that watch for changes of objects.
    pub watchers: u64,
    /// Reachable members, the redundancy of large objects, and external vaults.
    pub health: super::HealthStatus,
    /// Counters since the start.
    pub counters: MetricsSnapshot,
}

/// The log of the group.
#[derive(Clone, Debug, Serialize)]
pub struct LedgerStatus {
    /// Its origin.
    pub origin: String,
    /// Entries under the newest head that a quorum has signed.
    pub size: u64,
    /// Its root, in hex.
    pub root: String,
    /// The cut of that head, in unix milliseconds.
    pub cut_ms: u64,
    /// Entries under the newest head that enough of the witnesses have cosigned; 0 where there are none.
    pub witnessed_size: u64,
    /// The cut of that head, in unix milliseconds.
    pub witnessed_cut_ms: u64,
}

/// The journal since the start.
#[derive(Clone, Debug, Default, Serialize)]
pub struct JournalStatus {
    /// Flushes.
    pub flushes: u64,
    /// Said records.
    pub records: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Time spent in flushes, in microseconds.
    pub flush_us: u64,
}

/// Memory and disk.
#[derive(Clone, Debug, Serialize)]
pub struct SpaceStatus {
    /// Free bytes of the data folder's file system.
    pub disk_free: u64,
    /// Free bytes below which writes are refused.
    pub disk_reserve: u64,
    /// Bytes of the stored state on disk.
    pub state_len: u64,
    /// Bytes of executed but unsealed changes in memory.
    pub overlay_len: u64,
    /// Bytes of the object cache.
    pub cache_len: u64,
}

impl Node {
    /// The size of the pack files that hold this member's long inline bodies.
    #[must_use]
    pub fn pack_stats(&self) -> store::state::PackStats {
        self.group().state.stored().pack_stats()
    }

    /// How long a member, which may be this node, takes to respond durably.
    #[must_use]
    pub fn measure_of(&self, member: types::ReplicaId) -> driver::Measure {
        self.group().links.measure_of(member)
    }

    /// The state transfer that this node is receiving.
    #[must_use]
    pub fn state_transfer(&self) -> Option<TransferStatus> {
        self.group().transfer.fetcher.status()
    }

    /// The bytes of trimmed journal segments that this node keeps for members that are behind.
    #[must_use]
    pub fn retained_journal_len(&self) -> u64 {
        self.group().host.writers.lock().live().iter().map(|writer| writer.reader().retained_len()).sum()
    }

    /// The node's account of itself. Costs a few system calls.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let group = self.group();
        let head = group.ledger.certified().head;
        let witnessed = group.ledger.witnesses.newest().head;
        let membership = group.members.current();
        let reason = self.ready().err().map(|error| error.to_string());
        let journal = group.host.journal_statistics();
        NodeStatus {
            version: env!("CARGO_PKG_VERSION"),
            ready: reason.is_none(),
            reason,
            cluster: self.cluster().to_string(),
            group: group.identity.group.0,
            epoch: membership.epoch.0,
            members: membership.members.iter().map(|member| member.0).collect(),
            faults: membership.f,
            leader: self.peers().raft().leader().map(|leader| leader.0),
            replica: group.identity.replica.0,
            incarnation: group.incarnation.load(std::sync::atomic::Ordering::Relaxed),
            region: group.host.config.region.clone(),
            started_ms: group.host.started_ms,
            data: group.host.config.data.display().to_string(),
            ledger: LedgerStatus {
                origin: group.identity.genesis.origin.clone(),
                size: head.size,
                root: head.root.iter().map(|byte| format!("{byte:02x}")).collect(),
                cut_ms: head.cut.unix_ms(),
                witnessed_size: witnessed.size,
                witnessed_cut_ms: witnessed.cut.unix_ms(),
            },
            journal: JournalStatus {
                flushes: journal.flushes,
                records: journal.records,
                bytes: journal.len,
                flush_us: u64::try_from(journal.flushing.as_micros()).unwrap_or(u64::MAX),
            },
            space: SpaceStatus {
                disk_free: group.host.space.free(),
                disk_reserve: group.host.space.reserve(),
                state_len: group.state.stored().disk_len().unwrap_or(0),
                overlay_len: group.state.overlay.len() as u64,
                cache_len: group.reads.cache.len(),
            },
            clock: group.host.cluster_clock.status(),
            peers: group.links.accounts(),
            autopilot: group.autopilot.status(),
            witnesses: group.ledger.witnesses.accounts(),
            watchers: group.watchers.count() as u64,
            health: self.health(),
            counters: group.host.metrics.snapshot(),
        }
    }
}
