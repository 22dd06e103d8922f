//! [`Blobs`], which holds the state of this layer, and its lookups of the members, rules and vaults.

use std::sync::Arc;

use bodies::cache::ChunkCache;
use bodies::upkeep::pauses::Pauses;
use catalog::query;
use dace::Membership;
use parking_lot::Mutex;
use placement::layout::{Layout, Roster};
use placement::sites::Sites;
use store::vault::Vault;
use tokio::sync::{RwLock, Semaphore, watch};
use types::limits::{BODIES_MAX, CHUNK_LEN};
use types::state::{ReadError, StateRead};
use types::storage::Rule;
use types::{ReplicaId, Timestamp};

use super::fence::{Fence, Releasing};
use super::health::Health;
use super::histories::Hedging;
use super::placed::Placed;
use super::roster::{read_roster, read_sites};
use super::topology::Stripe;
use super::vaults::Vaults;
use super::{admission, pins, released};
use crate::error::WriteError;
use crate::host::Host;
use crate::host::folder::CACHE;
use crate::host::memory::{Reservation, Transfer};
use crate::net::Links;

/// Bytes of chunks that are in memory because peers have asked for ranges of them. Links count only the ranges.
const RANGE_READS_LEN_MAX: usize = 16 * CHUNK_LEN;

/// Calls its argument with the newest rows of the catalog, which lies in a higher layer.
pub(crate) type Catalog = Box<dyn Fn(&mut dyn FnMut(&dyn StateRead)) + Send + Sync>;

/// The local vault, and what is needed to replicate its chunks to other members.
pub(crate) struct Blobs {
    pub(crate) host: Arc<Host>,
    pub(crate) vault: Vault,
    pub(crate) links: Arc<Links>,
    /// The members that store copies.
    pub(super) membership: watch::Receiver<Arc<Membership>>,
    /// Permits for bodies that are being received.
    pub(super) bodies: Arc<Semaphore>,
    /// Permits for chunks on their way to the disk, beyond the first of each body.
    pub(super) chunks_ahead: Arc<Semaphore>,
    /// Permits for the bytes of chunks and shards that are read whole to give a range of them to a peer.
    pub(super) range_reads: Semaphore,
    pub(super) admission: admission::LinkGates,
    pub(super) placed: Placed,
    pub(super) replica: ReplicaId,
    catalog: Catalog,
    /// The external vaults of the newest generation that was read.
    vaults: Mutex<Option<Arc<Vaults>>>,
    pub(crate) cache: ChunkCache,
    pub(crate) health: Health,
    pub(super) fence: Fence,
    pub(super) releasing: Releasing,
    pub(crate) hedging: Hedging,
    /// Whether the node had several disks when a roster was last read, and since when.
    several_disks: Mutex<(bool, Timestamp)>,
    pub(crate) pauses: Pauses,
    pub(crate) pins: Arc<pins::Pins>,
    pub(crate) released: released::Released,
    /// Read-locked while a chunk is written again (`erased.rs`).
    pub(super) rewrites: RwLock<()>,
}

impl Blobs {
    pub(crate) fn new(
        host: Arc<Host>,
        vault: Vault,
        links: Arc<Links>,
        membership: watch::Receiver<Arc<Membership>>,
        (replica, catalog): (ReplicaId, Catalog),
    ) -> Self {
        vault.set_tag_secret(&host.keys.tag_secret);
        vault.buffers().set_limit(host.memory.plan().chunks_ahead * CHUNK_LEN);
        Self {
            several_disks: Mutex::new((vault.configured_disks() > 1, Timestamp::ZERO)),
            chunks_ahead: Arc::new(Semaphore::new(host.memory.plan().chunks_ahead)),
            replica,
            catalog,
            vaults: Mutex::default(),
            cache: ChunkCache::new(host.config.data.join(CACHE), host.config.storage.cache_len),
            health: Health::default(),
            fence: Fence::new(host.config.storage.grace),
            releasing: Releasing::default(),
            hedging: Hedging::new(),
            pauses: Pauses::default(),
            pins: Arc::default(),
            released: released::Released::new(host.memory.plan().tracked_bodies),
            rewrites: RwLock::default(),
            host,
            vault,
            links,
            membership,
            bodies: Arc::new(Semaphore::new(BODIES_MAX)),
            range_reads: Semaphore::new(RANGE_READS_LEN_MAX),
            admission: admission::LinkGates::default(),
            placed: Placed::default(),
        }
    }

    /// The external vaults now.
    pub(crate) fn vaults(&self) -> Result<Arc<Vaults>, ReadError> {
        self.with_rows(|rows| self.vaults_in(rows))
    }

    /// The external vaults in a view of the catalog.
    pub(crate) fn vaults_in(&self, rows: &dyn StateRead) -> Result<Arc<Vaults>, ReadError> {
        let (row, mut known) = (query::storage(rows)?, self.vaults.lock());
        if let Some(same) = known.as_ref().filter(|known| known.row.generation == row.generation) {
            return Ok(same.clone());
        }
        let before = known.clone().unwrap_or_default();
        let vaults = Arc::new(Vaults::new(&self.host, row, &before)?);
        if vaults.row.generation >= before.row.generation {
            self.health.age_of(vaults.row.generation);
            *known = Some(vaults.clone());
        }
        Ok(vaults)
    }

    /// Makes the next call of `vaults` look at the data directory again.
    pub(crate) fn forget_vaults(&self) {
        *self.vaults.lock() = None;
        self.health.survey.lock().last = None;
    }

    /// The vaults for a bucket's bodies; `None`: the disks of the members.
    pub(crate) fn stripe(&self, bucket: &str) -> Result<Option<Arc<Stripe>>, ReadError> {
        self.with_rows(|rows| {
            // The rows are not a snapshot: a rule may name a vault that was added between the two reads.
            loop {
                let vaults = self.vaults_in(rows)?;
                let stripe = vaults.stripe_of(rows, bucket)?;
                if vaults.handles.is_empty() || query::storage(rows)?.generation == vaults.row.generation {
                    return Ok(stripe);
                }
            }
        })
    }

    /// How a bucket's bodies are coded on the present members; `None`: they are full copies, or in external vaults.
    pub(crate) fn layout(&self, bucket: &str) -> Result<Option<Layout>, ReadError> {
        self.with_rows(|rows| {
            let storage = query::storage(rows)?;
            if storage.codes().is_empty() {
                return Ok(None);
            }
            let Some(rule) = query::rule(rows, bucket)?.or(storage.default) else { return Ok(None) };
            Ok(self.roster(rows, &self.membership())?.layout(&rule))
        })
    }

    /// The present members, with their regions and roles.
    pub(crate) fn sites(&self) -> Result<Sites, ReadError> {
        self.with_rows(|rows| read_sites(rows, &self.membership()))
    }

    /// The members of an epoch, as holders of shards.
    pub(crate) fn roster(&self, rows: &dyn StateRead, membership: &Membership) -> Result<Roster, ReadError> {
        // The disks of another node are unknown, so a member that is about to be alone gets full copies.
        if membership.members != [self.replica] {
            return read_roster(rows, membership, 1);
        }
        // A second disk turns copies into shards. Like any change of the roster, that must settle before a pass deletes.
        let (disks, since) = {
            let (mut known, disks) = (self.several_disks.lock(), self.vault.configured_disks());
            if known.0 != (disks > 1) {
                *known = (disks > 1, self.host.cluster_clock.now());
            }
            (disks, known.1)
        };
        let mut roster = read_roster(rows, membership, disks)?;
        roster.since = roster.since.max(since);
        Ok(roster)
    }

    /// Reserves memory for a transfer to or from a bucket, including the shards of its code.
    pub(crate) async fn reserve(&self, bucket: &str, transfer: Transfer) -> Result<Reservation, WriteError> {
        let code = if transfer.is_large() { self.code(bucket) } else { None };
        self.host.memory.reserve_coded(transfer, code).await
    }

    /// The longest body of this bucket that travels in its command.
    pub(super) fn inline_len_max(&self, bucket: &str) -> Result<usize, WriteError> {
        let own = self.with_rows(|rows| query::bucket(rows, bucket));
        own.and_then(|row| self.inline_len_or_default(row.and_then(|row| row.inline_limit)))
            .map_err(|error| WriteError::Body(error.to_string()))
    }

    /// The inline limit that applies to a bucket whose `own` limit is this.
    pub(crate) fn inline_len_or_default(&self, own: Option<u32>) -> Result<usize, ReadError> {
        let limit = if own.is_some() { own } else { self.with_rows(|rows| Ok(query::storage(rows)?.inline_limit))? };
        Ok(limit.map_or(types::limits::INLINE_BODY_LEN_MAX, |len| len as usize))
    }

    pub(super) fn rule(&self, bucket: &str) -> Result<Rule, ReadError> {
        self.with_rows(|rows| Ok(query::rule(rows, bucket)?.or(query::storage(rows)?.default).unwrap_or(Rule::MEMBERS)))
    }

    pub(super) fn code(&self, bucket: &str) -> Option<(u8, u8)> {
        self.layout(bucket).ok().flatten().map(|layout| layout.code)
    }

    pub(super) fn with_rows<T>(&self, read: impl Fn(&dyn StateRead) -> Result<T, ReadError>) -> Result<T, ReadError> {
        let mut result = None;
        (self.catalog)(&mut |rows| result = Some(read(rows)));
        result.unwrap_or_else(|| Err(ReadError("the node is stopping".to_owned())))
    }

    /// Whether this node is the only member.
    pub(super) fn is_single_node(&self) -> bool {
        self.membership().members == [self.replica]
    }

    pub(super) fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }
}
