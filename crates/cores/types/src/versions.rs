//! The table of cluster versions: the first version in which each rule, format or message may be used.
//!
//! A group switches to a version at one command, once all of its members support it. Add an entry for every change that an
//! older build would execute differently or could not read. docs/upgrading.md describes the versions for operators.

/// The newest cluster version that this build supports.
pub const LOGIC_VERSION: u32 = 9;

// Version 2

/// The version that takes nodes in for join tokens.
pub const LOGIC_WITH_TOKENS: u32 = 2;
/// The version that orders listings.
pub const LOGIC_WITH_BARRIERS: u32 = 2;
/// The version that knows zones.
pub const LOGIC_WITH_ZONES: u32 = 2;

// Version 3

/// The version that knows what S3 keeps beside objects.
pub const LOGIC_WITH_ATTRIBUTES: u32 = 3;
/// The version that knows by what a command was judged ([`crate::command::AccessVersion`]). Before it nobody can say who may do what.
pub const LOGIC_WITH_ACCESS: u32 = 3;
/// The version from which on the members of an epoch tell each other which heads of the log they have signed. It changes nothing
/// that is executed: an epoch that goes by it has no member whose build does not do that.
pub const LOGIC_WITH_COSIGNATURES: u32 = 3;
/// The version from which on commands say by which one they were proposed, and facts what became of versions.
pub const LOGIC_WITH_EFFECTS: u32 = 3;

// Version 4, release 0.1.0

/// The version that erases objects.
pub const LOGIC_WITH_ERASURE: u32 = 4;

// Version 5, release 0.2.0

/// The cluster version that knows [`crate::Op::Autopilot`] commands and the autopilot's requests between nodes.
pub const LOGIC_WITH_AUTOPILOT: u32 = 5;
/// The version that knows storage classes, customer-provided keys and the extended policy language.
pub const LOGIC_WITH_EXTENDED_S3: u32 = 5;
/// The version that knows limited access keys, roles, quotas and key rotation.
pub const LOGIC_WITH_IDENTITIES: u32 = 5;
/// The version that knows external vaults, and whose members push chunks and remove surplus copies.
pub const LOGIC_WITH_VAULTS: u32 = 5;
/// The version that knows batches.
pub const LOGIC_WITH_BATCHES: u32 = 5;
/// The version whose builds read several ledger entries from one row of the state.
pub const LOGIC_WITH_PACKED_ROWS: u32 = 5;
/// The version that knows the maintenance permit and revoked gateway tokens.
pub const LOGIC_WITH_OPERATIONS: u32 = 5;
/// The cluster version from which coordinators may use echo commit. Older builds would recover such a command by rule 4.
pub const LOGIC_WITH_ECHO: u32 = 5;
/// The cluster version whose members pause garbage collection and forward the requests of a backup.
pub const LOGIC_WITH_BACKUPS: u32 = 5;
/// The first cluster version whose members know `Request::Activity`.
pub const LOGIC_WITH_ACTIVITY: u32 = 5;

// Version 6, release 0.3.0

/// The cluster version in which members report measured latencies, and keep lessons for the next pilot.
pub const LOGIC_WITH_LESSONS: u32 = 6;
/// The cluster version that knows imports.
pub const LOGIC_WITH_IMPORTS: u32 = 6;
/// The version whose members drain before they are removed.
pub const LOGIC_WITH_DRAINS: u32 = 6;
/// The version that executes only one copy of a forwarded command ([`crate::command::ForwardId`]).
pub const LOGIC_WITH_FORWARD_IDS: u32 = 6;
/// The version whose members may keep bodies on several disks.
pub const LOGIC_WITH_DISKS: u32 = 6;
/// The version that knows disabled keys and sessions without a role, and whose members exchange when keys were last used.
pub const LOGIC_WITH_KEY_STATE: u32 = 6;
/// The version in which the quota and the placement rule of a bucket can outlive it.
pub const LOGIC_WITH_RETAINED_LIMITS: u32 = 6;
/// The version whose members report on their vaults, and read pieces for each other's scrubs.
pub const LOGIC_WITH_VAULT_REPORTS: u32 = 6;
/// The version that stores erasure-coded shards on the members.
pub const LOGIC_WITH_MEMBER_CODES: u32 = 6;
/// The version that knows five more checksum algorithms, and stores the bucket settings that have no effect.
pub const LOGIC_WITH_MORE_CHECKSUMS: u32 = 6;
/// The version that knows bucket notifications and website configurations.
pub const LOGIC_WITH_EVENTS_AND_WEBSITES: u32 = 6;
/// The version that knows bucket snapshots, history windows, rollbacks and forks.
pub const LOGIC_WITH_HISTORY: u32 = 6;
/// The version that knows several groups, and locations.
pub const LOGIC_WITH_GROUPS: u32 = 6;
/// The version in which a bucket can lower its inline limit.
pub const LOGIC_WITH_INLINE_LIMITS: u32 = 6;
/// The version whose builds store the usage of buckets beside the ledger rows of the state.
pub const LOGIC_WITH_STORED_USAGE: u32 = 6;
/// The version in which a joining node may take over the name of another.
pub const LOGIC_WITH_REUSED_NAMES: u32 = 6;
/// The first cluster version whose members know clock probes. An older build closes the link on an unknown frame.
pub const LOGIC_WITH_CLOCK_PROBES: u32 = 6;
/// The first cluster version whose members know receipts, `FetchDecision`, and a `Prepare` without its body.
pub const LOGIC_WITH_FLOW_CONTROL: u32 = 6;

// Version 7, release 0.4.0

/// The cluster version in which one lease covers a set of key ranges with exceptions, and the autopilot can decide for many
/// buckets at once.
pub const LOGIC_WITH_RANGE_SETS: u32 = 7;
/// The cluster version that records which store a version came from.
pub const LOGIC_WITH_SOURCES: u32 = 7;
/// The version in which a rollback removes no version and widens no ACL, and in which a shortened window can be restored.
pub const LOGIC_WITH_REVERSIBLE_HISTORY: u32 = 7;
/// The version that knows generations of the root, the adoption of groups, and the quarantine of a restored copy.
pub const LOGIC_WITH_GENERATIONS: u32 = 7;
/// The version in which a new bucket avoids unreachable groups, and returns to the groups of a deleted bucket of its name.
pub const LOGIC_WITH_ROUTE_CHOICE: u32 = 7;
/// The version in which a put can stand for a copy ([`crate::command::SourceRead`]).
pub const LOGIC_WITH_SOURCE_READS: u32 = 7;
/// The version in which a bucket can ignore the leading slash of a key.
pub const LOGIC_WITH_LEADING_SLASHES: u32 = 7;
/// The version in which a role can trust the claims of an OIDC token.
pub const LOGIC_WITH_CLAIMS: u32 = 7;
/// The version that archives the ledger, repairs state and ledger from peers, collects replaced bodies early, and restores
/// bodies from a repository while it serves.
pub const LOGIC_WITH_ARCHIVE: u32 = 7;
/// The version in which buckets move between groups.
pub const LOGIC_WITH_MOVES: u32 = 7;
/// The version in which an erasure reaches the copies that forks have made.
pub const LOGIC_WITH_FORK_ERASURE: u32 = 7;
/// The cluster version from which an epoch has 65,536 slots. Callers always name those. For an older epoch they are
/// narrowed in `dace`, when the epoch is known, because a command may be encoded in one epoch and proposed in the next.
pub const LOGIC_WITH_WIDE_SLOTS: u32 = 7;
/// The first cluster version whose members know `Frame::Hurry` and quiet heartbeats. An older group is always hurried.
pub const LOGIC_WITH_HURRY: u32 = 7;
/// The first cluster version whose members report their fitness.
pub const LOGIC_WITH_FITNESS: u32 = 7;
/// The first cluster version whose members know `Call::Health`.
pub const LOGIC_WITH_HEALTH: u32 = 7;

// Version 8, release 0.5.0

/// The version in which the archive can have gaps, segments have an index of names, and a shorter retention waits a day.
pub const LOGIC_WITH_LEDGER_GAPS: u32 = 8;
/// The version in which a group keeps the rows of keys that it loses, a restored group claims nothing, and a cancelled move returns.
pub const LOGIC_WITH_KEPT_COPIES: u32 = 8;
/// The version whose members know data-only gateway tokens, and join tokens that are bound to one node.
pub const LOGIC_WITH_RESTRICTED_TOKENS: u32 = 8;
/// The version in which a cluster can refuse new access keys without stated rights.
pub const LOGIC_WITH_STRICT_MODE: u32 = 8;
/// The version in which a holder can release a lease before it expires, and members report each other's delays to the autopilot.
pub const LOGIC_WITH_LEASE_RELEASE: u32 = 8;
/// The version that knows SSE-KMS.
pub const LOGIC_WITH_SSE_KMS: u32 = 8;
/// The version in which a group hands over its ledger when it is removed.
pub const LOGIC_WITH_HEIRS: u32 = 8;
/// A command may seal the keys directory of a member.
pub const LOGIC_WITH_SEALED_KEYS: u32 = 8;
/// The version in which the catalog keeps the secrets that access keys no longer have.
pub const LOGIC_WITH_RETIRED_SECRETS: u32 = 8;
/// The version in which the root records the beginning and the completion of each backup.
pub const LOGIC_WITH_BACKUP_RECORDS: u32 = 8;
/// The version in which an operator can accept the loss of a locked version's bytes.
pub const LOGIC_WITH_LOST_CHUNKS: u32 = 8;
/// The version in which execution checks the tags that an access decision has read ([`crate::command::SeenTags`]).
pub const LOGIC_WITH_SEEN_TAGS: u32 = 8;

/// The version in which a command has a [deadline](crate::Command::deadline).
pub const LOGIC_WITH_DEADLINES: u32 = 8;
/// Below this cluster version, a member may run a release that serves a request for another member itself.
pub const LOGIC_WITH_NAMED_MEMBERS: u32 = 8;
/// The cluster version from which members accept the requests that another member of their group forwards.
pub const LOGIC_WITH_MEMBER_FORWARDING: u32 = 8;
/// From this cluster version on, a backup's pause of garbage collection ends once the snapshot is pinned. Older members ignore the pins of a suspected peer.
pub const LOGIC_WITH_PINNED_SNAPSHOTS: u32 = 8;
/// The cluster version whose members delay the handovers of moves for a backup.
pub const LOGIC_WITH_DELAYS: u32 = 8;
/// The first cluster version whose members measure each other with `Frame::Probe`, and work around a slow one.
pub const LOGIC_WITH_MEASURES: u32 = 8;
/// The cluster version that knows arbiters, and whose members spread copies over regions.
pub const LOGIC_WITH_SITES: u32 = 8;
/// The cluster version in which a command can be proposed while its body is being copied ([`crate::command::BodyInFlight`]).
pub const LOGIC_WITH_BODIES_IN_FLIGHT: u32 = 8;
/// The cluster version in which a batch can contain deletes.
pub const LOGIC_WITH_BATCHED_DELETES: u32 = 8;

// Version 9, release 0.6.0

/// The cluster version whose members resume a journal from a retained base, and keep journals for a state transfer.
pub const LOGIC_WITH_RESUMED_JOURNALS: u32 = 9;
/// The cluster version in which a write has its [time of acceptance](crate::Command::accepted).
pub const LOGIC_WITH_ACCEPTANCE_TIMES: u32 = 9;
/// The cluster version in which the root checks strict mode when it executes the command that adds an access key.
pub const LOGIC_WITH_STRICT_EXECUTION: u32 = 9;
/// The cluster version whose members report their progress in each other's journals, and are not ready while they lag.
pub const LOGIC_WITH_LAG: u32 = 9;
/// The cluster version whose members store which KMS keys their versions need, and try such keys before a move.
pub const LOGIC_WITH_NEEDED_KEYS: u32 = 9;
/// Members give repair their tokens and their load, keep its records, and make the pieces that it orders.
pub const LOGIC_WITH_REPAIR_QUEUES: u32 = 9;
/// The cluster version in which a group records its [policy for members](crate::storage::MemberPolicy).
pub const LOGIC_WITH_MEMBER_POLICY: u32 = 9;
/// The cluster version whose members tell each other of a body whose upload has failed.
pub const LOGIC_WITH_ABANDONED_BODIES: u32 = 9;
/// The cluster version in which a delete removes an object of a fork or a rollback without settling its key first.
pub const LOGIC_WITH_UNSETTLED_DELETES: u32 = 9;
/// The cluster version whose members keep inline bodies in pack files, and compare and back them up by their digests.
pub const LOGIC_WITH_PACKS: u32 = 9;
/// The cluster version in which a restore can [write to a key that a client has deleted](crate::import::Imported::revives).
pub const LOGIC_WITH_REVIVALS: u32 = 9;
/// The cluster version whose members store the block hashes of full copies, so that a short range reads little.
pub const LOGIC_WITH_BLOCK_HASHES: u32 = 9;
/// The cluster version in which a restore or a rescue [records the source](crate::takeover::Takeover) of its state.
pub const LOGIC_WITH_TAKEOVER_RECORDS: u32 = 9;
/// The cluster version in which a restored root [recovers its rows](crate::groups::Offer) from the other groups.
pub const LOGIC_WITH_ROOT_RECOVERY: u32 = 9;
/// The cluster version in which a node that was never a member can be [forgotten](crate::command::Operate::ForgetNode).
pub const LOGIC_WITH_FORGOTTEN_NODES: u32 = 9;
/// The cluster version in which the root has a [backup schedule](crate::backups), and members accept the credentials of its runs.
pub const LOGIC_WITH_BACKUP_SCHEDULES: u32 = 9;
/// The cluster version in which a bucket can be [copied to another store](crate::replication).
pub const LOGIC_WITH_REPLICATION: u32 = 9;
