//! Reads the bucket that is copied, and confirms that this member may still send it.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::query;
use catalog::replication::{self, Pair};
use catalog::rows::{BodyAt, BucketRow, ObjectRow};
use futures::TryStreamExt as _;
use md5::{Digest as _, Md5};
use node::memory::{Reservation, Transfer};
use node::{CachedObject, Node, WriteError};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use types::Timestamp;
use types::command::Versioning;
use types::limits::{CHUNK_LEN, INLINE_BODY_LEN_MAX};
use types::replication::Configuration;

use crate::failure::{Failure, Kind};
use crate::parts::{self, Piece, Plan};

/// How long one confirmation permits requests. A sender that has been replaced, or has lost its keys, stops within this time.
pub(crate) const CONFIRMED_FOR: Duration = Duration::from_secs(2);

/// One bucket, as its rules for one target see it.
pub(crate) struct Source {
    pub(crate) node: Node,
    pub(crate) pair: Pair,
    pub(crate) rules: Configuration,
    /// That of the sender; `None` for a check.
    token: Option<u64>,
    budget: Arc<Budget>,
    confirmed_until: Mutex<Instant>,
}

/// What the rules demand for a key.
pub(crate) enum Wanted {
    /// Nothing, because another group has the key, or no rule covers it.
    Nothing,
    /// Nothing, because no rule selects its object.
    Unselected,
    /// The copy has this object.
    Object(Arc<CachedObject>),
    /// The key has no object, and the copy may keep its own.
    Kept,
    /// The copy has no object, if a rule selects the one that it has. With the delete marker, if there is one.
    Gone(Option<Arc<CachedObject>>),
}

/// The share of the node's memory for transfers that one target may hold. A slow store must not take that of clients or of others.
pub(crate) struct Budget {
    /// Apart from the others, so that small objects do not queue behind large ones.
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    large_len: u32,
}

impl Budget {
    pub(crate) fn of(node: &Node) -> Arc<Self> {
        let pool_len = node.memory().plan().pool_len;
        let large_len = u32::try_from((pool_len / 8).max(2 * CHUNK_LEN)).unwrap_or(u32::MAX);
        let [small, large] = [pool_len / 32, large_len as usize].map(|len| Arc::new(Semaphore::new(len)));
        Arc::new(Self { small, large, large_len })
    }
}

impl Source {
    pub(crate) fn new(
        node: Node,
        (pair, rules): (Pair, Configuration),
        token: Option<u64>,
        budget: Arc<Budget>,
    ) -> Self {
        Self { node, pair, rules, token, budget, confirmed_until: Mutex::new(Instant::now()) }
    }

    /// Fails unless the rules, the target and the owner of the keys were unchanged a moment ago. Every request needs this.
    pub(crate) async fn confirm(&self) -> Result<(), Failure> {
        let mut until = self.confirmed_until.lock().await;
        let began = Instant::now();
        if began < *until {
            return Ok(());
        }
        let (node, Pair { bucket, target, .. }) = (&self.node, &self.pair);
        Box::pin(node.catch_up_shared()).await?;
        if node.is_quarantined() {
            return Err(unavailable("this restored copy is in quarantine until `entangle cluster release`"));
        }
        node.ensure_unmoved(bucket)?;
        let row = self.bucket()?;
        row.admits(None).map_err(|_| not_served())?;
        let (pair, progress) = node.read_rows(|rows| {
            Ok((Pair::read(rows, bucket, &row, &target.name)?, replication::progress(rows, bucket, &target.name)?))
        })?;
        let is_sender = |token| node.is_sender_of_events() && progress.is_some_and(|progress| progress.token == token);
        if pair.as_ref() != Some(&self.pair) || !self.token.is_none_or(is_sender) {
            return Err(changed());
        }
        if let Some(route) = row.route().filter(|route| route.strict) {
            let map = node.map();
            let owners = map.groups.iter().filter(|group| route.has(group.id));
            let regions: Vec<String> = owners.flat_map(|group| group.regions.clone()).collect();
            target.expect_inside(&route.location, &regions).map_err(unavailable)?;
        }
        *until = began + CONFIRMED_FOR;
        Ok(())
    }

    /// By the local state, which has every change that the local ledger has.
    pub(crate) fn wanted(&self, key: &str) -> Result<Wanted, Failure> {
        let Pair { bucket, target, basis, .. } = &self.pair;
        if self.rules.covering(&target.name, key).next().is_none() {
            return Ok(Wanted::Nothing);
        }
        let object = self.node.object_row(bucket, key, None)?;
        // Afterwards, so that a key which has just moved away does not pass for deleted.
        let row = self.bucket()?;
        if row.is_elsewhere(key) {
            return Ok(Wanted::Nothing);
        }
        row.admits(Some(key)).map_err(|_| not_served())?;
        Ok(match object {
            Some(object) if self.selects(&object) => Wanted::Object(object),
            Some(object) if !object.row.marker => Wanted::Unselected,
            Some(marker) if self.passes_marker(key) => Wanted::Gone(Some(marker)),
            None if basis.deletions => Wanted::Gone(None),
            _ => Wanted::Kept,
        })
    }

    /// Whether every way to delete the key also deletes it in the copy.
    pub(crate) fn passes_deletions(&self, key: &str) -> Result<bool, Failure> {
        Ok(self.pair.basis.deletions && (self.passes_marker(key) || self.bucket()?.versioning == Versioning::Off))
    }

    /// Whether a rollback shows this version already, and has yet to store it.
    pub(crate) fn is_pending(&self, shown: &CachedObject) -> Result<bool, Failure> {
        let bucket = &self.pair.bucket;
        if self.bucket()?.base().is_none_or(|base| base.source != *bucket) {
            return Ok(false);
        }
        let stored = self.node.read_rows(|rows| query::stored_object(rows, bucket, &shown.key, None))?;
        Ok(stored.is_none_or(|stored| stored.order != shown.row.order))
    }

    /// The version that was `seen`, in the form whose bytes can be read. A client's later version will do as well, or a key that
    /// changes all the time would never be copied.
    pub(crate) async fn load(&self, seen: &CachedObject) -> Result<Arc<CachedObject>, Failure> {
        let will_do = |object: &Arc<CachedObject>| {
            let is_later = object.row.order > seen.row.order && object.row.attributes.imported.is_none();
            (is_later || object.row.order == seen.row.order) && self.selects(object)
        };
        let object = self.node.object(&seen.bucket, &seen.key, None)?.filter(will_do).ok_or_else(superseded)?;
        let Some(envelope) = &object.row.attributes.kms else { return Ok(object) };
        let key = self.node.data_key(envelope).await;
        let key = key.map_err(|error| Failure::new(Kind::Passing, format!("its KMS key cannot be used: {error}")))?;
        Ok(self.node.unlock(&object, &key)?)
    }

    /// Waits for the memory to read so many bytes of a body.
    pub(crate) async fn reserve(&self, len: u64) -> Result<(OwnedSemaphorePermit, Reservation), Failure> {
        let (transfer, budget) = (Transfer::Download(len), &self.budget);
        let share = if len <= INLINE_BODY_LEN_MAX as u64 { &budget.small } else { &budget.large };
        let own = Arc::clone(share).acquire_many_owned(transfer.held_len().min(budget.large_len)).await;
        Ok((own.map_err(|_| WriteError::Stopping)?, self.node.reserve(&self.pair.bucket, transfer).await?))
    }

    pub(crate) fn plan(&self, row: &ObjectRow) -> Result<Plan, Failure> {
        let mut own = Vec::new();
        if let BodyAt::Parts(holder) = row.body {
            let parts = self.node.read_rows(|rows| query::part_rows(rows, holder))?;
            own.extend(parts.into_iter().map(|(_, part)| (part.len, part.md5)));
        }
        if own.len() != usize::from(row.parts) {
            return Err(superseded());
        }
        Ok(parts::plan(row.len, row.md5, &own))
    }

    pub(crate) async fn md5(&self, object: &Arc<CachedObject>, piece: &Piece) -> Result<[u8; 16], Failure> {
        if let Some(md5) = piece.md5 {
            return Ok(md5);
        }
        let _memory = self.reserve(len_of(&piece.range)).await?;
        let (mut body, mut hash) = (self.node.body(object, piece.range.clone()), Md5::new());
        while let Some(bytes) = body.try_next().await? {
            hash = blocking(move || hash.chain_update(bytes)).await?;
        }
        Ok(hash.finalize().into())
    }

    /// Fails unless the group still serves the same keys of the bucket.
    pub(crate) fn expect_unchanged(&self) -> Result<(), Failure> {
        self.bucket()?.admits(None).map_err(|_| not_served())
    }

    fn passes_marker(&self, key: &str) -> bool {
        self.rules.rule_for(&self.pair.target.name, key, &[]).is_some_and(|rule| rule.delete_markers)
    }

    fn selects(&self, object: &CachedObject) -> bool {
        !object.row.marker
            && self.rules.selecting(&self.pair.target.name, &object.key, &object.row.attributes).is_some()
    }

    /// The bucket's row, if it still has the same rules and the same route.
    fn bucket(&self) -> Result<Arc<BucketRow>, Failure> {
        let basis = &self.pair.basis;
        let is_same = |row: &Arc<BucketRow>| {
            row.replication.as_ref().is_some_and(|rules| rules.order == basis.rules)
                && row.route().is_none_or(|route| route.shards == basis.shards)
        };
        self.node.bucket(&self.pair.bucket)?.filter(is_same).ok_or_else(changed)
    }
}

/// When the rules, the target, the route or the history of the group last changed.
pub(crate) fn last_change(node: &Node, pair: &Pair) -> Timestamp {
    let changes = [pair.basis.takeover, node.last_move(&pair.bucket), Some(pair.defined.timestamp)];
    changes.into_iter().flatten().fold(pair.basis.rules.timestamp, Ord::max)
}

pub(crate) fn len_of(range: &Range<u64>) -> u64 {
    range.end - range.start
}

/// Runs work that would hold up the requests of clients on this thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.map_err(|_| WriteError::Stopping.into())
}

pub(crate) fn superseded() -> Failure {
    Failure::new(Kind::Superseded, "the object has changed meanwhile")
}

fn changed() -> Failure {
    unavailable("the rules, the target, the bucket's group or the member on duty have just changed")
}

fn not_served() -> Failure {
    unavailable("the group does not serve the bucket at present; see `entangle status`")
}

fn unavailable(text: impl Into<String>) -> Failure {
    Failure::new(Kind::Unavailable, text)
}
