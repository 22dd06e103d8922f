//! [`Node`], the handle of a running node. Its methods delegate to the parts of the group.

mod activity;
mod archive;
mod audit;
mod autopilot;
pub(crate) mod backup_schedule;
mod directory;
pub(crate) mod disks;
mod groups;
mod health;
pub(crate) mod hedges;
pub(crate) mod history;
mod identity;
mod inherited;
mod job_control;
pub(crate) mod key_seal;
mod kms_keys;
mod ledger;
pub mod links;
mod manifest;
mod membership;
mod moves;
mod notify;
pub(crate) mod operate;
mod peers;
pub mod plan;
mod rebuild;
mod requests;
mod restored;
mod scrub;
mod status;
mod storage;
pub(crate) mod upkeep;
mod vaults;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bodies::chunk::{PlacedBody, inline_encrypted};
use bodies::keys::BodyKey;
use bytes::Bytes;
use catalog::query::{self, Recollection, StoredOutcome};
use catalog::rows::{BucketRow, DocumentRow, UploadRow};
use parking_lot::Mutex;
use types::attributes::DocumentKind;
use types::command::{DeleteAccessKey, PutAccessKey, VersionSelector};
use types::state::{ReadError, StateRead};
use types::{ClusterId, Op, OrderKey, Outcome};

use crate::blobs::writer::BodyWriter;
use crate::config::{Engine, NodeConfig};
use crate::error::{StartError, StopReason, WriteError};
use crate::export::ExportError;
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::group::ledger::receipts::inclusion_receipt;
use crate::group::read::body::Segments;
use crate::group::read::buckets::{BucketCache, Kept};
use crate::group::read::cache::CachedObject;
use crate::group::read::{AsOf, BodyStream, Detail, Needs, Position, ReadView};
use crate::group::runtime;
use crate::group::watch::{Watch, WatchError, WatchFrom};
use crate::group::write::accept::{Deadline, WriteRequest};
use crate::group::write::ack::Written;
use crate::host::keys::Secret;
use crate::host::memory::{Reservation, Transfer};
use crate::jobs;
use crate::jobs::erase::{self, Erasure, Progress};
use crate::metrics::Metrics;
use peers::RaftEngine;

pub use self::autopilot::{AutopilotError, RecordedDecision};
pub use activity::MemberHealth;
pub use archive::{ArchiveStatus, RestoreStatus};
pub use audit::{LogPage, LogQuery};
pub use health::{HealthStatus, VaultStatus};
pub use identity::KeyUses;
pub use inherited::InheritedLedger;
pub use membership::ZoneState;
pub use peers::Peers;
pub use rebuild::Rebuild;
pub use scrub::ScrubStatus;
pub use status::{JournalStatus, LedgerStatus, NodeStatus, SpaceStatus};
pub use storage::StorageError;

/// A running node. Cheap to clone; the node lives until [`Node::shutdown`] or the end of the process.
#[derive(Clone)]
pub struct Node(
    // Without the trait object, the compiler proves `Send` for every part of a node again in each boxed future that holds one.
    Arc<dyn std::borrow::Borrow<Running> + Send + Sync>,
);

struct Running {
    group: Arc<Group>,
    peers: Peers,
    /// This member's progress with erasures.
    erasure: Arc<Mutex<Progress>>,
    /// The newest scrub that a client started here.
    scrub: Mutex<Option<Arc<scrub::Scrub>>>,
    /// The timestamp of the last barrier that a read by time proposed.
    last_barrier: tokio::sync::Mutex<types::Timestamp>,
    repository_check: OnceLock<backup_schedule::RepositoryCheck>,
}

impl Node {
    /// Opens the data directory, recovers, and starts the node's threads. Blocks while it recovers; call it
    /// inside a Tokio runtime.
    pub fn start(config: NodeConfig) -> Result<Self, StartError> {
        match config.engine {
            Engine::Dace => Ok(Self::serve(runtime::start::start(&config)?, RaftEngine::default())),
            #[cfg(feature = "raft")]
            Engine::Raft { leader } => {
                let (group, engine) = crate::group::raft::start(config, leader)?;
                Ok(Self::serve(group, RaftEngine::of(&engine)))
            }
            #[cfg(not(feature = "raft"))]
            Engine::Raft { .. } => Err(StartError::NoEngine),
        }
    }

    /// Starts the jobs of a group whose engine runs.
    fn serve(group: Arc<Group>, raft: RaftEngine) -> Self {
        let erasure = jobs::spawn(&group);
        let peers = Peers::new(&group, erasure.clone(), raft);
        Self(Arc::new(Running {
            group,
            peers,
            erasure,
            scrub: Mutex::default(),
            last_barrier: tokio::sync::Mutex::default(),
            repository_check: OnceLock::new(),
        }))
    }

    fn running(&self) -> &Running {
        (*self.0).borrow()
    }

    pub(crate) fn group(&self) -> &Arc<Group> {
        &self.running().group
    }

    /// Rejects new writes, completes those in flight, makes everything durable and unlocks the data directory.
    #[boxed]
    pub async fn shutdown(&self) {
        let (group, runtime) = (self.group().clone(), tokio::runtime::Handle::current());
        group.host.lifetime.begin_shutdown();
        group.watchers.close();
        self.running().peers.exports.close();
        group.inbox.tell(Event::Stop);
        let ended = tokio::task::spawn_blocking(move || {
            group.host.lifetime.join(&runtime);
            group.transfer.fetcher.forget();
            jobs::key_usage::save(&group);
            jobs::timeline::finish(&group.host);
            jobs::unswept::close_vault(&group, &runtime);
            group.host.release_folder();
        });
        if ended.await.is_err() {
            tracing::error!("the node did not shut down cleanly");
        }
    }

    /// Serves one request of `entangle backup`. The caller must have the right to administer.
    #[boxed]
    pub async fn export(&self, principal: &str, request: &[u8]) -> Result<Bytes, ExportError> {
        let lost_chunks =
            || self.running().scrub.lock().iter().flat_map(|scrub| scrub.findings.lock().lost_chunks.clone()).collect();
        Box::pin(self.running().peers.exports.serve(self.group(), principal, request, &lost_chunks)).await
    }

    /// Waits until the node stops by itself, and returns why. Never returns otherwise.
    pub async fn failed(&self) -> StopReason {
        self.group().host.lifetime.failed().await
    }

    /// Whether the node takes reads and writes; else why not.
    pub fn ready(&self) -> Result<(), WriteError> {
        self.group().ready()
    }

    /// Where the links to the other members bring what they have.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.running().peers
    }

    /// Returns when what this node answers from its own state has every write of this key, and of its bucket, that anyone was
    /// told of before the call: at once under a lease and in a group of one, else after a round trip to the nearest
    /// majority. An empty key: for the bucket alone. Fails if another group holds the key.
    pub async fn catch_up(&self, bucket: &str, key: &str) -> Result<(), WriteError> {
        self.group().reads.catch_up(bucket, key).await?;
        let cluster = &self.group().cluster;
        match key {
            // The root has the settings of every bucket.
            "" if cluster.is_root() => Ok(()),
            "" => cluster.admits(bucket, None),
            key => cluster.admits(bucket, Some(key)),
        }
    }

    /// Reports that an authenticated request is dated so many seconds after this node's wall clock, before its reads begin.
    /// That can be the first sign that the machine was frozen, and that its leases have expired.
    pub fn note_client_lead(&self, lead_s: u64) {
        self.group().reads.leased.note_client_lead(lead_s, crate::host::clock::now().mono_ns);
    }

    /// The same as [`Node::catch_up`] for what all keys share: buckets, access keys.
    pub async fn catch_up_shared(&self) -> Result<(), WriteError> {
        self.group().reads.catch_up_shared().await
    }

    /// A linearizable view of the whole state ([`Node::read`]) that has every write of which anyone was told before. `bucket`:
    /// what is to be listed; all buckets if there is none.
    pub async fn read_caught_up(&self, bucket: Option<&str>) -> Result<ReadView, WriteError> {
        let view = self.group().reads.caught_up_view(bucket.map(|bucket| (bucket, ""))).await?;
        self.owned(ReadView::new(view), bucket)
    }

    /// A view that is linearizable for the keys of `bucket` that begin with `prefix`. Writes of other keys do not delay it.
    pub async fn read_prefix(&self, bucket: &str, prefix: &str) -> Result<ReadView, WriteError> {
        let view = self.group().reads.caught_up_view(Some((bucket, prefix))).await?;
        self.owned(ReadView::new(view), Some(bucket))
    }

    /// The view, if this group holds a part of the bucket in it.
    fn owned(&self, view: ReadView, bucket: Option<&str>) -> Result<ReadView, WriteError> {
        if let Some(bucket) = bucket.filter(|_| self.has_groups()) {
            let row = query::bucket(&view, bucket).map_err(WriteError::unreadable)?;
            self.group().cluster.admits_row(row.as_ref(), None)?;
        }
        Ok(view)
    }

    /// As of when a read of this key from the state here, made behind this call, has every write that anyone was told of. It asks nobody
    /// and waits for nothing, and so may be long ago. An empty key: the whole bucket.
    #[must_use]
    pub fn as_of(&self, bucket: &str, key: &str) -> AsOf {
        self.group().reads.as_of(bucket, key)
    }

    /// Returns when the state here has everything at or below a position that concerns the key. An empty key: everything.
    #[boxed]
    pub async fn reach(&self, position: Position, bucket: &str, key: &str) -> Result<(), WriteError> {
        self.group().reads.reach(position, bucket, key).await
    }

    /// Writes: returns once the command is durable and executed (or, with [`crate::Wait::Included`], in the log).
    pub fn write(&self, request: WriteRequest) -> impl Future<Output = Result<Written, WriteError>> {
        self.group().writes.write(request)
    }

    /// Repeats a write that was refused with [`types::Refusal::AccessChanged`]. `until` is the [deadline](Written::deadline) of that
    /// attempt, after which the repetition could replace newer writes.
    pub fn write_until(
        &self,
        request: WriteRequest,
        until: Option<Deadline>,
    ) -> impl Future<Output = Result<Written, WriteError>> {
        self.group().writes.write_until(request, until)
    }

    /// The times for [`Self::write_until`] of a request that has been held up here for `age`, and whose large bodies are stored.
    #[must_use]
    pub fn accept_write(&self, op: &Op, age: Duration) -> Deadline {
        self.group().writes.begin_after(op, age)
    }

    /// Notes that gateways or the nodes of other groups can send writes. From then on, a single member checks for delayed writes too.
    pub fn expect_forwarded_writes(&self) {
        self.group().host.takes_forwarded_writes.store(true, Ordering::Relaxed);
    }

    /// Starts a body for the vault. Dropping the writer abandons it.
    pub fn place(&self) -> Result<BodyWriter, WriteError> {
        BodyWriter::new(self.group().blobs.clone(), false)
    }

    /// The same for a body whose bytes are encrypted before they go anywhere.
    pub fn place_encrypted(&self) -> Result<BodyWriter, WriteError> {
        BodyWriter::new(self.group().blobs.clone(), true)
    }

    /// A short body for a command, encrypted; [`crate::inline`] makes a plain one.
    #[must_use]
    pub fn inline_encrypted(&self, bytes: Bytes) -> PlacedBody {
        inline_encrypted(&self.group().host.keys.cluster, &BodyKey::draw(), bytes)
    }

    /// A linearizable view of the whole state, for queries that read more than one row. It costs a snapshot
    /// and a copy of what is not yet sealed; for single objects use [`Node::object`].
    #[must_use]
    pub fn read(&self) -> ReadView {
        ReadView::new(self.group().state.view())
    }

    /// A version of an object (`None`: the current one), linearizable; delete markers are given too. Hot ones
    /// come from memory.
    pub fn object(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionSelector>,
    ) -> Result<Option<Arc<CachedObject>>, ReadError> {
        self.object_with(bucket, key, version, &|_| Detail::Bytes)
    }

    /// The same for a caller that needs only the row. It reads no body and no parts.
    pub fn object_row(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionSelector>,
    ) -> Result<Option<Arc<CachedObject>>, ReadError> {
        self.object_with(bucket, key, version, &|_| Detail::Row)
    }

    /// The same with as much as `needs` asks for, once it has seen the row.
    pub fn object_with(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionSelector>,
        needs: &Needs<'_>,
    ) -> Result<Option<Arc<CachedObject>>, ReadError> {
        self.group().reads.object(bucket, key, version, needs)
    }

    /// A version in the local state whose bytes are not inline. It may be outdated, and serves only to fetch those bytes early.
    #[must_use]
    pub fn large_object(&self, bucket: &str, key: &str, version: Option<VersionSelector>) -> Option<Arc<CachedObject>> {
        self.group().reads.large_object(bucket, key, version)
    }

    /// Whether the nearest majority is so far away that round trips, and not work, decide how long a read takes.
    #[must_use]
    pub fn has_distant_peers(&self) -> bool {
        self.group().links.distance().is_some()
    }

    /// A bucket, if it exists; linearizable.
    pub fn bucket(&self, bucket: &str) -> Result<Option<Arc<BucketRow>>, ReadError> {
        self.of_bucket(&self.group().reads.buckets, bucket, |rows| query::bucket(rows, bucket))
    }

    /// What `read` makes of a bucket's rows (its own, and its documents), all of one instant; linearizable. It comes from `kept`
    /// while nothing that keys share has changed; `None`, and what is made of a bucket that does not exist, is not kept.
    pub fn of_bucket<V: Kept>(
        &self,
        kept: &BucketCache<V>,
        bucket: &str,
        read: impl Fn(&dyn StateRead) -> Result<Option<V>, ReadError>,
    ) -> Result<Option<Arc<V>>, ReadError> {
        kept.read(&self.group().state, bucket, read)
    }

    /// A document of a bucket's configuration; linearizable.
    pub fn document(&self, bucket: &str, kind: DocumentKind) -> Result<Option<DocumentRow>, ReadError> {
        self.group().state.read(|rows| query::document(rows, bucket, kind))
    }

    /// An upload, if it is in progress; linearizable.
    pub fn upload(&self, bucket: &str, key: &str, upload: OrderKey) -> Result<Option<UploadRow>, ReadError> {
        self.group().state.read(|rows| query::upload(rows, bucket, key, upload))
    }

    /// What became of the newest request of this principal under this id, at a key (or at a bucket itself, where that is empty);
    /// linearizable.
    pub fn recollect(&self, bucket: &str, key: &str, principal: &str, id: &str) -> Result<Recollection, ReadError> {
        let now = self.group().host.cluster_clock.now();
        self.group().state.read(|rows| query::recollect(rows, (bucket, key), (principal, id), now))
    }

    /// The outcomes that the local state keeps for the retries of a principal at an object key.
    pub fn stored_outcomes(&self, bucket: &str, key: &str, principal: &str) -> Result<Vec<StoredOutcome>, ReadError> {
        let now = self.group().host.cluster_clock.now();
        self.group().state.read(|rows| query::stored_outcomes(rows, (bucket, key), principal, now))
    }

    /// The receipt of inclusion of the entry at an order key, in binary form; none where receipts are turned off, or the log is far
    /// behind.
    #[boxed]
    pub async fn receipt(&self, order: OrderKey) -> Option<Vec<u8>> {
        let has_receipts = self.group().host.config.receipts && self.group().host.config.ledger;
        if has_receipts { inclusion_receipt(&self.group().ledger, order).await } else { None }
    }

    /// The bytes of an object in `range` (which must lie within its length), in verified pieces.
    pub fn body(&self, object: &Arc<CachedObject>, range: core::ops::Range<u64>) -> BodyStream {
        crate::group::read::body::stream(self.group().blobs.clone(), object, range)
    }

    /// The same bytes, for a gateway to read and decrypt.
    #[must_use]
    pub fn segments(&self, object: &CachedObject, range: &core::ops::Range<u64>) -> Segments {
        Segments::new(self.group().blobs.clone(), object, range)
    }

    /// Whether a vault holds the test object that a gateway has written. The object is deleted.
    #[boxed]
    pub async fn has_probe(&self, vault: &str, token: [u8; 16]) -> bool {
        self.group().blobs.has_probe(vault, token).await
    }

    /// Watches the objects of a bucket whose keys begin with a prefix. An empty name stands for all buckets. The caller checks
    /// that the bucket exists.
    #[boxed]
    pub async fn watch(&self, bucket: &str, prefix: &str, from: WatchFrom) -> Result<Watch, WatchError> {
        self.group().watchers.watch(bucket, prefix, from).await
    }

    /// How far the members are with an erasure, by the order key of the command that began it. `None`: that began none.
    #[boxed]
    pub async fn erasure(&self, order: OrderKey) -> Result<Option<Erasure>, ReadError> {
        erase::status(self.group(), &self.running().erasure, order).await
    }

    /// The secret of an access key.
    pub fn secret(&self, access_key: &str) -> Result<Option<Secret>, ReadError> {
        let row = self.group().state.read(|rows| query::access_key(rows, access_key))?;
        let Some(row) = row else { return Ok(None) };
        self.group()
            .host
            .keys
            .cluster
            .open(access_key, &row.sealed)
            .map(Some)
            .map_err(|error| ReadError(format!("access key {access_key}: {error}")))
    }

    /// Adds or replaces an access key, as an administrator; durable when it returns.
    #[boxed]
    pub async fn put_access_key(
        &self,
        principal: &str,
        access_key: &str,
        secret: &Secret,
        description: &str,
    ) -> Result<Outcome, WriteError> {
        let sealed = self.group().host.keys.cluster.seal(access_key, secret).into();
        let put = PutAccessKey { access_key: access_key.to_owned(), sealed, description: description.to_owned() };
        self.group().writes.execute(principal, Op::PutAccessKey(put)).await
    }

    /// Removes an access key; durable when it returns.
    #[boxed]
    pub async fn delete_access_key(&self, principal: &str, access_key: &str) -> Result<Outcome, WriteError> {
        self.group()
            .writes
            .execute(principal, Op::DeleteAccessKey(DeleteAccessKey { access_key: access_key.to_owned() }))
            .await
    }

    /// The access keys, without their secrets.
    pub fn access_keys(&self) -> Result<Vec<(String, catalog::rows::AccessKeyRow)>, ReadError> {
        self.group().state.read(|rows| query::access_keys(rows))
    }

    /// The cluster that this node belongs to.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.group().identity.genesis.cluster
    }

    /// The origin of its log.
    #[must_use]
    pub fn origin(&self) -> &str {
        &self.group().identity.genesis.origin
    }

    /// The settings that it runs with.
    #[must_use]
    pub fn config(&self) -> &NodeConfig {
        &self.group().host.config
    }

    /// Its memory budget.
    #[must_use]
    pub fn memory(&self) -> &crate::host::memory::Memory {
        &self.group().host.memory
    }

    /// Reserves memory for a transfer to or from a bucket, including the shards of the bucket's erasure code.
    pub async fn reserve(&self, bucket: &str, transfer: Transfer) -> Result<Reservation, WriteError> {
        self.group().blobs.reserve(bucket, transfer).await
    }

    /// Its counters.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.group().host.metrics
    }
}
