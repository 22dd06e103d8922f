//! The routes `status` and `activity`. The admin port serves the same status at `/status`.

use serde::{Deserialize, Serialize};

use crate::autopilot::AutopilotStatus;
use crate::groups::GroupStatus;
use crate::mesh::Mesh;
use crate::storage::Health;
use crate::targets::Target;

/// The response of `GET status`: the state of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The version of the program.
    pub version: String,
    /// Whether the node accepts reads and writes.
    pub ready: bool,
    /// Why the node is not ready.
    pub reason: Option<String>,
    /// `true` in a restored copy that was not released; otherwise absent. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quarantined: Option<bool>,
    /// The cluster ID, in hex.
    pub cluster: String,
    /// The consensus group.
    pub group: u32,
    /// The node's view of the other groups; absent in a cluster of one group. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<GroupStatus>,
    /// The newest epoch that the node knows.
    pub epoch: u32,
    /// The members of that epoch.
    pub members: Vec<u32>,
    /// How many members may fail.
    pub faults: u32,
    /// The leader, with the Raft engine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<u32>,
    /// This node.
    pub replica: u32,
    /// How often the node has been started.
    pub incarnation: u32,
    /// The node's region.
    pub region: String,
    /// When the node was started.
    pub started_ms: u64,
    /// The data directory.
    pub data: String,
    /// The newest signed head of the ledger.
    pub ledger: Ledger,
    /// Journal activity since the start.
    pub journal: Journal,
    /// Memory and disk use.
    pub space: Space,
    /// The node's clock. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<Clock>,
    /// The health of every member; only in the response of `GET status?members`. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_health: Option<Vec<MemberHealth>>,
    /// The failure detector's view of the other nodes.
    pub peers: Vec<Peer>,
    /// The autopilot, and this node's leases. Since 0.2.0.
    pub autopilot: Option<AutopilotStatus>,
    /// The witnesses outside the cluster.
    pub witnesses: Vec<Witness>,
    /// Clients that watch for changes.
    pub watchers: u64,
    /// The targets of bucket notifications; absent if there are none. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub targets: Option<Vec<Target>>,
    /// Reachable members, redundancy and vaults. Since 0.2.0.
    pub health: Option<Health>,
    /// Counters since the start.
    pub counters: Counters,
    /// The links to other nodes; absent at a node that belongs to no cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<Mesh>,
}

/// The newest heads of the ledger.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ledger {
    /// The origin line of its checkpoints.
    pub origin: String,
    /// Entries under the newest head that a quorum has signed.
    pub size: u64,
    /// The root hash of that head, in hex.
    pub root: String,
    /// The cut of that head.
    pub cut_ms: u64,
    /// Entries under the newest head that enough witnesses have cosigned; 0 without witnesses.
    pub witnessed_size: u64,
    /// The cut of the cosigned head.
    pub witnessed_cut_ms: u64,
}

/// Journal activity since the node's start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Journal {
    /// Flushes.
    pub flushes: u64,
    /// Records written.
    pub records: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Time spent in flushes.
    pub flush_us: u64,
}

/// Memory and disk use, in bytes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Space {
    /// Free space in the data directory's file system.
    pub disk_free: u64,
    /// The free space below which writes are refused.
    pub disk_reserve: u64,
    /// The stored state.
    pub state_len: u64,
    /// Executed changes that are not sealed yet.
    pub overlay_len: u64,
    /// The object cache.
    pub cache_len: u64,
}

/// The clock of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Clock {
    /// Its wall clock minus the median of the members' wall clocks; `null` while no other member's is known.
    pub offset_ms: Option<i64>,
    /// The time that writes are stamped with, minus its wall clock.
    pub cluster_time_offset_ms: i64,
    /// Whether the clock keeps the node from serving writes.
    pub wrong: bool,
}

/// The members that a node finds slow. Parse it from the same JSON as [`Status`]. Since 0.5.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowMembers {
    /// The slow and stalled members, which may include the node itself; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_members: Vec<u32>,
    /// The members that are too far behind to vote in time; absent if there are none. Since 0.6.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lagging_members: Vec<u32>,
}

/// The space of each group. Parse it from the same JSON as [`Status`]. Since 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupSpaces {
    /// The groups that have reported their space; absent if none has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub group_space: Vec<GroupSpace>,
}

/// The space of the members of a group that respond. Bytes count every copy. Since 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupSpace {
    /// The number of the group.
    pub group: u32,
    /// Its name.
    pub name: String,
    /// The size of the volumes for large bodies, without their reserves.
    pub capacity_bytes: u64,
    /// What clients may still store on them.
    pub available_bytes: u64,
    /// The time until the first member is full, at the growth of the last day. It is 0 if a member is full, 31,536,000 for a year
    /// or more, and `null` while unknown.
    pub full_in_seconds: Option<u64>,
    /// The name of that member, unless it takes a year.
    pub first_full: Option<String>,
    /// The members that refuse writes for lack of space.
    pub full_members: Vec<u32>,
    /// What repair would lack after the member failures that the group tolerates; `null` while unknown.
    pub rebuild_shortfall_bytes: Option<u64>,
}

/// What repair has left to do. Parse it from the same JSON as [`Status`]. Since 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RepairWork {
    /// Absent if the queue is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair_queue: Option<RepairQueue>,
}

/// The queue of background repair. Since 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RepairQueue {
    /// The bytes of the chunks that wait for more redundancy.
    pub repair_bytes: u64,
    /// The bytes of the chunks that wait to be moved or recoded.
    pub move_bytes: u64,
    /// The estimated time until `repair_bytes` are done; `null` until a rate is known.
    pub repair_seconds: Option<u64>,
    /// The estimated time until the queue is empty.
    pub queue_seconds: Option<u64>,
}

/// The members that are arbiters. Parse it from the same JSON as [`Status`]. Since 0.5.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Arbiters {
    /// Their replica numbers; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub arbiters: Vec<u32>,
}

/// Where the state of a restored or rescued group came from. Parse it from the same JSON as [`Status`]. Since 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LastTakeover {
    /// Absent if the group has no record of a restore or a rescue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover: Option<Takeover>,
}

/// A restore or a rescue. Since 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Takeover {
    /// `backup` for a repository, `file` for the backup file of a stopped node, or `survivor` for a rescue.
    pub source: String,
    /// The ID of the backup in the repository.
    pub backup: Option<String>,
    /// The replica number of the rescued member.
    pub survivor: Option<u32>,
    /// When the command ran.
    pub at_ms: u64,
    /// The time of the source's last ledger entry that the group has.
    pub last_entry_ms: u64,
}

/// The health of one member. What the member has not reported is `null`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MemberHealth {
    /// The member.
    pub replica: u32,
    /// Whether it responds to the node that was asked.
    pub responding: bool,
    /// Whether it accepts reads and writes.
    pub ready: Option<bool>,
    /// Why it is not ready.
    pub reason: Option<String>,
    /// The version of its program.
    pub version: Option<String>,
    /// Free bytes in its data directory's file system.
    pub disk_free: Option<u64>,
    /// The free bytes below which it refuses writes.
    pub disk_reserve: Option<u64>,
    /// The state of each of its disks that is not online, by path.
    pub disk_states: Option<std::collections::BTreeMap<String, String>>,
    /// Its wall clock minus the median of the members' wall clocks.
    pub clock_offset_ms: Option<i64>,
}

/// The failure detector's view of another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Peer {
    /// The peer.
    pub replica: u32,
    /// Whether its link is down, it has not started, or it has been silent for too long.
    pub suspected: bool,
    /// The accrual detector's φ; `null` when it is not finite.
    pub suspicion: Option<f64>,
    /// The silence after which it is suspected.
    pub suspected_after_ms: u64,
    /// How often it was suspected and then responded on the same link.
    pub false_suspicions: u64,
}

/// A witness outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Witness {
    /// The name of its key.
    pub name: String,
    /// Its address.
    pub url: String,
    /// Entries under the newest head that it has cosigned for this node.
    pub size: u64,
    /// When it cosigned that head.
    pub cosigned_ms: u64,
    /// Why it does not cosign.
    #[serde(deserialize_with = "Option::deserialize")]
    pub trouble: Option<String>,
    /// Whether it reports that this ledger contradicts a head that it cosigned.
    pub contradicted: bool,
}

/// Counters since the node's start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Counters {
    /// Commands executed.
    pub executed: u64,
    /// Entries of the ledger, in total.
    pub entries: u64,
    /// Object reads served from the cache.
    pub cache_hits: u64,
    /// Object reads served from the state.
    pub cache_misses: u64,
    /// Bytes of large bodies written to disk.
    pub placed_bytes: u64,
    /// Unreferenced bodies removed.
    pub collected_bodies: u64,
    /// Snapshots installed.
    pub installed_states: u64,
    /// Bytes of snapshots fetched.
    pub fetched_state_bytes: u64,
    /// Listings that had to be ordered among the writes.
    pub ordered_reads: u64,
    /// Reads served under a lease.
    pub leased_reads: u64,
    /// Reads that asked a quorum.
    pub quorum_reads: u64,
    /// Writes forwarded to the home of their key range.
    pub forwarded_writes: u64,
    /// Forwarded writes that the node coordinated itself, because their home failed or was slow. Since 0.3.0.
    pub taken_over_writes: Option<u64>,
    /// How often a peer was suspected.
    pub suspicions: u64,
    /// How often a suspected peer responded on the same link.
    pub false_suspicions: u64,
    /// Versions expired by lifecycle rules.
    pub expired_versions: u64,
    /// Multipart uploads aborted by lifecycle rules.
    pub expired_uploads: u64,
    /// Expiries refused because the rules had changed.
    pub expiries_refused: u64,
    /// How often a witness reported a contradiction.
    pub contradictions: u64,
    /// Writes refused with `SlowDown` because they could not be sent to the other members in time. Since 0.3.0.
    pub shed_writes: Option<u64>,
    /// Writes that wait for admission now. Since 0.3.0.
    pub queued_writes: Option<u64>,
    /// Where writes spent their time.
    pub writes: WriteSteps,
}

/// The time that writes spent in each step, summed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WriteSteps {
    /// Writes.
    pub count: u64,
    /// Writes that took a second round trip.
    pub slow: u64,
    /// Writes that waited for stability after their decision.
    pub unstable: u64,
    /// From the request to the proposal.
    pub propose_us: u64,
    /// From the proposal to the decision.
    pub quorum_us: u64,
    /// Until the decision is durable.
    pub commit_us: u64,
    /// Until nothing can be ordered before the write.
    pub stability_us: u64,
    /// Until the response is ready.
    pub ack_us: u64,
}

/// The response of `GET activity`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    /// The members that responded in time.
    pub members: Vec<MemberActivity>,
}

/// The readiness, free space and recent traffic of one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberActivity {
    /// The member.
    pub replica: u32,
    /// The version of its program.
    pub version: String,
    /// When it was started.
    pub started_ms: u64,
    /// Why it is not ready; `null` when it is ready.
    #[serde(deserialize_with = "Option::deserialize")]
    pub reason: Option<String>,
    /// Free bytes in its data directory's file system.
    pub disk_free: u64,
    /// The free bytes below which it refuses writes.
    pub disk_reserve: u64,
    /// The state of each of its disks that is not online, by path.
    pub disk_states: Option<std::collections::BTreeMap<String, String>>,
    /// Its wall clock minus the median of the members' wall clocks, if that is known. Since 0.3.0.
    pub clock_offset_ms: Option<i64>,
    /// Its recent requests.
    pub traffic: Traffic,
    /// The number of its disks. Since 0.4.0.
    pub disks: Option<u32>,
    /// How often one has gone out of service since its start. Since 0.4.0.
    pub disk_losses: Option<u32>,
    /// Chunks that it found damaged or unreadable, and that are not repaired yet; at most 10,000. Since 0.4.0.
    pub suspect_chunks: Option<u32>,
    /// When the newest complete backup that it knows of was taken. Since 0.4.0.
    pub last_backup_ms: Option<u64>,
}

/// The requests of the last 120 seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Traffic {
    /// Reads in each second, oldest first.
    pub reads: Vec<u32>,
    /// Writes in each second.
    pub writes: Vec<u32>,
    /// Server errors in each second.
    pub errors: Vec<u32>,
    /// The latency of sampled reads.
    pub read_latency: Option<Latency>,
    /// The latency of sampled writes.
    pub write_latency: Option<Latency>,
}

/// Quantiles of request latency.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
}
