//! The settings that a node starts with.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ledger::note::{KeyKind, VerifierKey};
use types::command::Member;
use types::{ClusterId, GroupId, ReplicaId};

/// The group of a node, as it was founded. Equal at all nodes of the cluster but for `replica`; one that is none of the
/// members waits to be added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupConfig {
    /// The cluster.
    pub cluster: ClusterId,
    /// This replica.
    pub replica: ReplicaId,
    /// The members and their public keys, in rising replica order.
    pub members: Vec<Member>,
    /// How many of them may fail: `1 <= f <= (n - 1) / 2`, and 0 when `n <= 2`.
    pub faults: u32,
}

impl GroupConfig {
    /// The group's number, which follows from the numbers of its replicas.
    #[must_use]
    pub fn group(&self) -> GroupId {
        GroupId::of(self.replica)
    }

    /// The other members.
    pub fn others(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.members.iter().map(|member| member.replica).filter(|replica| *replica != self.replica)
    }
}

/// What orders the commands. All members of a group have the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Engine {
    /// Every member coordinates what its clients write.
    #[default]
    Dace,
    /// One member leads: the openraft library, to measure against. Only in builds with the feature `raft`.
    Raft {
        /// Who is to lead whenever that is possible.
        leader: Option<ReplicaId>,
    },
}

/// Who cosigns the log outside the cluster. It is the same at all members.
#[derive(Clone, Debug, Default)]
pub struct Cosigning {
    /// At most [`types::limits::WITNESSES_MAX`].
    pub witnesses: Vec<WitnessConfig>,
    /// How many of them must cosign, from one to all.
    pub quorum: usize,
}

/// A witness that is asked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WitnessConfig {
    /// Where: its submission prefix.
    pub url: String,
    /// Its key, of kind `0x04` or `0x06`.
    pub key: VerifierKey,
}

impl WitnessConfig {
    /// Bytes of the line of a checkpoint with its signature.
    #[must_use]
    pub fn line_len(&self) -> usize {
        let signature_len: usize = if self.key.kind() == KeyKind::MlDsa44 { 2420 } else { 64 };
        // The id of the key and the time stand before it.
        "—  \n".len() + self.key.name().len() + (4 + 8 + signature_len).div_ceil(3) * 4
    }
}

/// Settings of scrub, repair, disks, journals and the cache of remote chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageConfig {
    /// Every copy is read once in this time.
    pub scrub_period: Duration,
    /// The pause between two rounds of repair, which compare what the members hold with the last measurement.
    pub repair_every: Duration,
    /// How long a member or a vault may be unreachable before its copies are rebuilt elsewhere.
    pub repair_after: Duration,
    /// How long members and placement rules must be unchanged before bodies are rebalanced and old copies deleted.
    pub grace: Duration,
    /// Bytes per second of the background scrub.
    pub rate: u64,
    /// Whether `rate` also limits this member's part in background repair. Otherwise repair uses what clients leave free.
    pub is_rate_fixed: bool,
    /// Bytes per second of background repair from one region to another.
    pub region_rate: u64,
    /// With fewer large bodies, every round of repair measures all of them.
    pub small_store_bodies: u64,
    /// Bytes of the disk cache of remote chunks.
    pub cache_len: u64,
    /// A disk is taken out of service when a system call on it has not returned for this long.
    pub disk_timeout: Duration,
    /// The bytes of trimmed journal segments that are kept for members that are behind.
    pub retained_journal_len: u64,
    /// Entries in a segment of the ledger's archive, a multiple of 256.
    pub segment_entries: u64,
    /// After this time, a body that is still arriving is copied to a new placement. At most half of
    /// [`types::limits::PLACEMENT_AGE_NS_MAX`].
    pub placement_renewal: Duration,
    /// For tests: divides the pauses between the steps of background jobs. No timeout or safety delay changes.
    pub job_speed: NonZeroU32,
    /// For tests that count copies on a loaded machine: a holder, home or gateway's member is passed over only if it is this much
    /// slower than would otherwise suffice.
    pub slow_margin: Duration,
    /// For tests that pass many journal segments with few writes: the length of new ones, in bytes.
    pub journal_segment_len: u64,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            scrub_period: Duration::from_secs(30 * 24 * 3600),
            repair_every: Duration::from_secs(300),
            repair_after: Duration::from_secs(600),
            grace: Duration::from_secs(600),
            rate: 32 << 20,
            is_rate_fixed: false,
            region_rate: 32 << 20,
            small_store_bodies: 1024,
            cache_len: 1 << 30,
            disk_timeout: store::vault::DISK_TIMEOUT,
            retained_journal_len: 4 << 30,
            segment_entries: 32_768,
            placement_renewal: Duration::from_nanos(types::limits::PLACEMENT_AGE_NS_MAX / 2),
            job_speed: NonZeroU32::MIN,
            slow_margin: Duration::ZERO,
            journal_segment_len: types::limits::SEGMENT_LEN,
        }
    }
}

/// Settings of one node. [`NodeConfig::new`] gives the defaults.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The data folder; made if it does not exist.
    pub data: PathBuf,
    /// The keys folder: signing key and cluster key, outside the data folder.
    pub keys: PathBuf,
    /// Directories for large bodies. They are added at the start; the data directory remembers its disks.
    pub disks: Vec<PathBuf>,
    /// The memory budget in bytes, which includes the two caches.
    pub memory_len: u64,
    /// Memory of the state's block cache, in bytes.
    pub state_cache_len: u64,
    /// Memory of the cache of hot objects, in bytes.
    pub object_cache_len: u64,
    /// Free bytes below which writes are refused.
    pub reserve_len: u64,
    /// How long a write may wait for its answer.
    pub write_timeout: Duration,
    /// Added to every journal flush: makes a slow disk, for benchmarks.
    pub flush_delay: Duration,
    /// Whether the ledger is kept. Off only to measure what it costs: such a folder holds no evidence.
    pub ledger: bool,
    /// Whether write answers carry a commit receipt.
    pub receipts: bool,
    /// How much journal may pile up before the state is synced and the journal trimmed, in bytes.
    pub checkpoint_len: u64,
    /// The longest time from a start to the first checkpoint. It is short, because the journal of a member that is always
    /// killed before then only grows.
    pub first_checkpoint_after: Duration,
    /// Ledger entries that may be on their way at once; then writes are refused for a moment.
    pub unsealed_max: usize,
    /// How often the node looks whether the lifecycle of a bucket has something to do.
    pub lifecycle_every: Duration,
    /// Whether this node may hold read leases. A virtual machine that can be frozen must not.
    pub hold_leases: bool,
    /// The key service, for the seal of the keys directory and for SSE-KMS.
    pub kms: Option<kms::KeyService>,
    /// Whether the keys directory is to be sealed. Prepare [`NodeConfig::keys_directory`] before the start.
    pub seal: kms::seal::Settings,
    /// The directory of the vaults' credentials files, instead of `vaults` in the keys directory.
    pub vault_credentials: Option<PathBuf>,
    /// The region that this node says it is in.
    pub region: String,
    /// The witnesses that cosign the log.
    pub cosigning: Cosigning,
    /// The group, if there is more than this node, or will be. Its keys folder must be there: all nodes share the cluster
    /// key.
    pub group: Option<GroupConfig>,
    /// In a group other than the root: refuse clients when the keys and rules here may be older than this.
    pub root_age_max: Option<Duration>,
    /// What orders the commands.
    pub engine: Engine,
    /// Scrub, repair and the cache of remote chunks.
    pub storage: StorageConfig,
}

impl NodeConfig {
    /// Defaults for a data folder; keys lie beside it, in `<data>-keys`.
    #[must_use]
    pub fn new(data: impl Into<PathBuf>) -> Self {
        let data = data.into();
        Self {
            keys: keys_beside(&data),
            data,
            disks: Vec::new(),
            memory_len: 4 << 30,
            state_cache_len: 128 << 20,
            object_cache_len: 64 << 20,
            reserve_len: types::limits::RESERVE_LEN,
            write_timeout: Duration::from_secs(30),
            flush_delay: Duration::ZERO,
            ledger: true,
            receipts: true,
            checkpoint_len: 4 * types::limits::SEGMENT_LEN,
            first_checkpoint_after: Duration::from_secs(5),
            unsealed_max: types::limits::UNSEALED_MAX,
            lifecycle_every: Duration::from_secs(60),
            hold_leases: true,
            kms: None,
            seal: kms::seal::Settings::default(),
            vault_credentials: None,
            region: "us-east-1".to_owned(),
            cosigning: Cosigning::default(),
            group: None,
            root_age_max: None,
            engine: Engine::Dace,
            storage: StorageConfig::default(),
        }
    }

    /// The keys directory, with what may open its seal.
    #[must_use]
    pub fn keys_directory(&self) -> kms::seal::Directory<'_> {
        kms::seal::Directory { path: &self.keys, service: self.kms.as_ref(), settings: &self.seal }
    }

    /// A pause of a job at `job_speed`. Its lower limit keeps the jobs that poll from using up the CPU.
    pub(crate) fn job_interval(&self, pause: Duration) -> Duration {
        (pause / self.storage.job_speed.get()).max(pause.min(Duration::from_millis(100)))
    }

    /// The directory of the vaults' credentials files.
    pub(crate) fn vault_credentials(&self) -> PathBuf {
        self.vault_credentials.clone().unwrap_or_else(|| self.keys.join("vaults"))
    }
}

/// The name of the keys directory inside a data directory that has no writable place beside it.
pub const KEYS_INSIDE: &str = ".keys";

/// Marks a data directory from the start of a restore or a rescue until its success.
pub(crate) const AWAITS_DATA: &str = "awaits-data";

/// The default keys directory: beside the data directory and named after it. If this user may not create that, as when
/// the data directory is a container's only volume, the keys are in [`KEYS_INSIDE`].
#[must_use]
pub fn keys_beside(data: &Path) -> PathBuf {
    let mut name = data.file_name().unwrap_or("entangle-data".as_ref()).to_os_string();
    name.push("-keys");
    let (beside, inside) = (data.with_file_name(name), data.join(KEYS_INSIDE));
    // A data directory in use never gets new keys, so a missing keys directory is still reported where it belongs.
    let is_new_volume =
        || data.is_dir() && !files::can_create(&beside) && files::is_empty(data, &[AWAITS_DATA]).unwrap_or(false);
    if inside.is_dir() || (!beside.exists() && is_new_volume()) { inside } else { beside }
}
