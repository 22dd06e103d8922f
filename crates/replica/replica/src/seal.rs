//! Seals complete blocks: appends their ledger entries and advances the stored state to the last cut, in one atomic batch.
//! Sealing happens after the response. Whatever a crash loses here is rebuilt from the journal.

mod changes;
mod error;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod fixture;
mod history;
mod refill;
mod retries;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use core::ops::Range;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::digest::StateDigest;
use ledger::block::{self, Cut};
use ledger::encoder::leaf_hash_with;
use ledger::tree::{Frontier, Hash, StoredHash};
use minicbor::{Decode, Encode};
use store::log::{LogFiles, LogRow, TileDigester};
use store::state::{Snapshot, State, StateBatch};
use types::state::{Table, Write};
use types::{GroupId, Timestamp};

use super::overlay::Overlay;
use super::sha256::sha256;
use super::{Block, rows};
use changes::{Change, Changes};
pub use error::SealError;
use retries::RetrySweep;

/// Version byte of the seal marker.
const VERSION: u8 = 1;

/// The marker that rides in every state batch: where the stored state stands, and what sealing goes on from
/// (`docs/internals/formats/state.md`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SealMarker {
    /// The cut at which the state stands.
    #[n(0)]
    pub cut: Timestamp,
    /// The edge of the tree ([`Frontier::to_bytes`]).
    #[cbor(n(1), with = "minicbor::bytes")]
    pub frontier: Vec<u8>,
    /// The lanes of the state digest.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub digest: Vec<u8>,
    /// Entries below this index are durable in the log's files; later ones are rows until they are durable too.
    #[n(3)]
    pub rows_from: u64,
    /// Commands sealed since the genesis.
    #[n(4)]
    pub commands: u64,
    /// Whether the state has valid rows of bucket usage.
    #[n(5)]
    pub has_usage: Option<bool>,
    /// Whether it has valid rows of the KMS keys that its versions need.
    #[n(6)]
    pub has_needed_keys: Option<bool>,
}

impl SealMarker {
    /// The bytes that are stored.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        minicbor::encode(self, &mut out).expect("encoding into a vector cannot fail");
        out
    }

    /// The inverse of [`SealMarker::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SealError> {
        match bytes.split_first() {
            Some((&VERSION, rest)) => {
                minicbor::decode(rest).map_err(|error| SealError::Marker(format!("malformed: {error}")))
            }
            Some((version, _)) => Err(SealError::Marker(format!("version {version} is not known to this build"))),
            None => Err(SealError::Marker("it is empty".to_owned())),
        }
    }
}

/// A head of the log: what a node signs, once it is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Head {
    /// The cut.
    pub cut: Timestamp,
    /// Number of entries.
    pub size: u64,
    /// RFC 6962 root over them.
    pub root: Hash,
}

impl Head {
    /// Encoded size in bytes.
    pub const LEN: usize = 48;

    /// Whether the two cannot be heads of one log that was cut deterministically: one size with two roots, or
    /// one cut with two sizes.
    #[must_use]
    pub fn contradicts(&self, other: &Self) -> bool {
        (self.size == other.size && self.root != other.root) || (self.cut == other.cut && self.size != other.size)
    }

    /// Cut, size, root; big endian. The body of a kept record before the head is signed.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::LEN] {
        let mut out = [0; Self::LEN];
        out[..8].copy_from_slice(&self.cut.0.to_be_bytes());
        out[8..16].copy_from_slice(&self.size.to_be_bytes());
        out[16..].copy_from_slice(&self.root);
        out
    }

    /// The inverse of [`Head::to_bytes`]; `None` for another length.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let (cut, rest) = bytes.split_first_chunk::<8>()?;
        let (size, root) = rest.split_first_chunk::<8>()?;
        Some(Self {
            cut: Timestamp(u64::from_be_bytes(*cut)),
            size: u64::from_be_bytes(*size),
            root: root.try_into().ok()?,
        })
    }
}

/// Seals blocks, one after the other. No threads, no clock: the simulator drives it too.
pub struct Sealer<S: ?Sized> {
    group: GroupId,
    state: Arc<S>,
    log: Arc<LogFiles>,
    overlay: Arc<Overlay>,
    ledger: bool,
    frontier: Frontier,
    tile_digester: TileDigester,
    digest: StateDigest,
    cut: Timestamp,
    rows_from: u64,
    commands: u64,
    packs_rows: bool,
    stores_usage: bool,
    stores_needed_keys: bool,
    /// The ledger rows that were written since the last checkpoint.
    rows: Vec<rows::Key>,
    /// Rows whose entries are durable in the files; removed with the next batch.
    stale_rows: Vec<rows::Key>,
    /// The entries whose rows were too many to note at the start, and are not removed yet (`refill.rs`).
    old_rows: Range<u64>,
    retries: RetrySweep,
    /// While the state is copied: rows that have changed since it was looked at last.
    changed: Option<BTreeSet<(Table, Bytes)>>,
    /// With more of them, the copy is given up.
    changed_max: usize,
}

/// What a copy of the stored state is made of.
pub struct CopyView {
    /// The state.
    pub view: Snapshot,
    /// Where it stands.
    pub marker: SealMarker,
    /// The rows that have changed since the view before; `None`: there was none, or too much has changed.
    pub changed: Option<BTreeSet<(Table, Bytes)>>,
}

/// The last changes are written to a copy in batches of about this many bytes.
const COPY_BATCH_LEN: usize = 4 << 20;

/// What the blocks of one batch add to the ledger.
#[derive(Default)]
struct Appended {
    items: Vec<LogRow>,
    /// The roots of the tiles that the entries complete.
    roots: Vec<StoredHash>,
}

impl<S: State + ?Sized> Sealer<S> {
    /// Resumes from the marker of the stored state: cuts the log's files to what the state knows, or fills
    /// them up from its rows.
    pub fn resume(
        group: GroupId,
        state: Arc<S>,
        log: Arc<LogFiles>,
        overlay: Arc<Overlay>,
        ledger: bool,
    ) -> Result<Self, SealError> {
        overlay.usage().reset();
        let mut sealer = Self {
            group,
            state,
            log,
            overlay,
            ledger,
            frontier: Frontier::new(),
            tile_digester: TileDigester::default(),
            digest: StateDigest::new(),
            cut: Timestamp::ZERO,
            rows_from: 0,
            commands: 0,
            packs_rows: false,
            stores_usage: false,
            stores_needed_keys: false,
            rows: Vec::new(),
            stale_rows: Vec::new(),
            old_rows: 0..0,
            retries: RetrySweep::default(),
            changed: None,
            changed_max: 0,
        };
        if let Some(bytes) = sealer.state.applied()? {
            let marker = SealMarker::from_bytes(&bytes)?;
            let unusable = |error: &dyn core::fmt::Display| SealError::Marker(error.to_string());
            sealer.frontier = Frontier::from_bytes(&marker.frontier).map_err(|error| unusable(&error))?;
            sealer.digest = marker
                .digest
                .as_slice()
                .try_into()
                .map(StateDigest::from_bytes)
                .map_err(|_| unusable(&"bad digest lanes"))?;
            sealer.cut = marker.cut;
            sealer.rows_from = marker.rows_from;
            sealer.commands = marker.commands;
            if marker.has_usage == Some(true)
                && let Err(error) = sealer.overlay.usage().load(sealer.state.as_ref())
            {
                tracing::warn!(%error, "the stored usage of buckets cannot be read; counting all objects instead");
            }
            if marker.has_needed_keys == Some(true)
                && let Err(error) = sealer.overlay.usage().keys.load(sealer.state.as_ref())
            {
                tracing::warn!(%error, "the stored list of needed KMS keys cannot be read; counting all objects instead");
            }
        }
        match (sealer.ledger, sealer.commands > 0, sealer.frontier.size() > 0) {
            (true, true, false) => return Err(SealError::Mixed("has none and so holds no evidence")),
            (false, _, true) => return Err(SealError::Mixed("has one")),
            _ => {}
        }
        sealer.refill()?;
        Ok(sealer)
    }

    /// The cut at which the stored state stands.
    #[must_use]
    pub fn cut(&self) -> Timestamp {
        self.cut
    }

    /// The head of the log.
    #[must_use]
    pub fn head(&self) -> Head {
        Head { cut: self.cut, size: self.frontier.size(), root: self.frontier.root() }
    }

    /// The digest of the stored state.
    #[must_use]
    pub fn digest(&self) -> &StateDigest {
        &self.digest
    }

    /// Whether ledger rows may hold several entries from now on. Builds before cluster version 5 cannot read such rows.
    pub fn set_packs_rows(&mut self, packs_rows: bool) {
        self.packs_rows = packs_rows;
    }

    /// Whether the usage of buckets may be stored from now on. Builds before cluster version 6 do not know its rows.
    pub fn set_stores_usage(&mut self, stores_usage: bool) {
        self.stores_usage = stores_usage;
    }

    /// The same for the KMS keys that versions need, and cluster version 9.
    pub fn set_stores_needed_keys(&mut self, stores_needed_keys: bool) {
        self.stores_needed_keys = stores_needed_keys;
    }

    /// Seals a block: state, rows of the new entries and marker in one batch, then the log's files, then the
    /// overlay lets go.
    pub fn seal(&mut self, block: &Block) -> Result<Head, SealError> {
        self.seal_all(core::slice::from_ref(block))
    }

    /// Seals consecutive blocks in one batch. The state and the ledger become what [`Sealer::seal`] of each would make them.
    pub fn seal_all(&mut self, blocks: &[Block]) -> Result<Head, SealError> {
        let overlay = self.overlay.clone();
        let sealing = overlay.usage().sealing();
        let first = self.frontier.size();
        let changes = Changes::of(blocks, self.state.as_ref())?;
        let mut appended = Appended::default();
        for (block, changed) in blocks.iter().zip(&changes.by_block) {
            assert!(block.cut > self.cut, "cuts rise");
            self.fold(changed);
            if self.ledger {
                self.form_entries(block, &mut appended)?;
            }
            self.commands += block.executed.len() as u64;
            self.cut = block.cut;
        }
        let Appended { items, roots } = appended;
        let mut writes: Vec<Write> = changes.newest.iter().copied().cloned().collect();
        let retry_rows = writes.iter().filter(|write| write.table == Table::Retry).count();
        writes.extend(self.ledger_rows(first, &items));
        writes.extend(self.stale_rows.drain(..).map(rows::Key::removal));
        let expired = self.retries.take_expired().into_iter().filter(|key| !changes.writes(Table::Retry, key));
        writes.extend(expired.map(|key| Write { table: Table::Retry, key, value: None }));
        writes.extend(overlay.usage().take_rows(self.state.as_ref(), self.stores_usage)?);
        writes.extend(overlay.usage().keys.take_rows(self.state.as_ref(), self.stores_needed_keys)?);
        overlay.usage().uploads.end_batch(self.state.as_ref());
        self.note_changes(&writes);
        self.state.apply(StateBatch { writes, applied: self.marker().to_bytes() })?;
        drop(sealing);
        crate::faults::pass("state_sealed");
        if !items.is_empty() {
            self.log.append_with_roots(first, &items, &roots)?;
            self.tile_digester.add(&self.log, first, &items, &roots);
        }
        crate::faults::pass("log_sealed");
        self.overlay.sealed(self.cut, changes.newest);
        self.retries.after_batch(self.state.as_ref(), self.cut, retry_rows)?;
        Ok(self.head())
    }

    /// The rows that hold entries until the log's files are synced.
    fn ledger_rows(&mut self, first: u64, items: &[LogRow]) -> Vec<Write> {
        let written: Vec<Write> = if self.packs_rows {
            rows::packed(first, items)
        } else {
            (first..).zip(items).map(|(index, item)| rows::single(index, item)).collect()
        };
        self.rows.extend(written.iter().filter_map(|row| rows::Key::from_bytes(&row.key)));
        written
    }

    /// Makes state and log durable; the journal may then be trimmed up to the cut that is returned.
    pub fn checkpoint(&mut self) -> Result<Timestamp, SealError> {
        self.log.sync()?;
        crate::faults::pass("log_synced");
        let size = self.frontier.size();
        if self.ledger && size > self.rows_from {
            self.stale_rows.append(&mut self.rows);
            self.rows_from = size;
        }
        self.state.sync()?;
        crate::faults::pass("stored");
        self.retries.after_checkpoint(self.state.as_ref(), self.cut)?;
        Ok(self.cut)
    }

    /// A view of the stored state, to be copied. Up to `changed_max` rows that change from now on are noted for the next view, and
    /// for [`Sealer::complete_copy`].
    pub fn look_to_copy(&mut self, changed_max: usize) -> CopyView {
        self.changed_max = changed_max;
        let changed = self.changed.replace(BTreeSet::new());
        // The copy must leave out the old rows too, because they may name erased objects.
        let marker = SealMarker { rows_from: self.rows_from, ..self.marker() };
        CopyView { view: self.state.snapshot(), marker, changed }
    }

    /// Stops noting changes if they are noted, and `is_given_up` says that nobody copies the state any more.
    pub fn forget_changes_if(&mut self, is_given_up: impl FnOnce() -> bool) {
        self.changed.take_if(|_| is_given_up());
    }

    fn note_changes(&mut self, writes: &[Write]) {
        let Some(changed) = &mut self.changed else { return };
        // A link comes with a row of bodies, which the copy reads through it.
        let rows = writes.iter().filter(|write| write.table != Table::Links);
        // A key is a slice of a buffer that holds many rows, and would keep all of it allocated.
        changed.extend(rows.map(|write| (write.table, Bytes::copy_from_slice(&write.key))));
        if changed.len() > self.changed_max {
            self.changed = None;
        }
    }

    /// Brings a copy of the last view to where the state stands, durably. False if too much has changed, or another state was installed.
    pub fn complete_copy(&mut self, copy: &S) -> Result<bool, SealError> {
        let Some(changed) = self.changed.take() else { return Ok(false) };
        let (mut writes, mut len) = (Vec::new(), 0);
        for (table, key) in changed {
            let value = self.state.get(table, &key)?;
            len += key.len() + value.as_ref().map_or(0, Bytes::len);
            writes.push(Write { table, key, value });
            if len >= COPY_BATCH_LEN {
                // Only the last batch has a marker, so a partial copy cannot pass for a state.
                copy.apply(StateBatch { writes: core::mem::take(&mut writes), applied: Vec::new() })?;
                len = 0;
            }
        }
        copy.apply(StateBatch { writes, applied: self.marker().to_bytes() })?;
        copy.sync()?;
        Ok(true)
    }

    /// Seals on into a state that has the same rows.
    pub fn go_on_in(&mut self, state: Arc<S>) {
        self.state = state;
    }

    fn marker(&self) -> SealMarker {
        SealMarker {
            cut: self.cut,
            frontier: self.frontier.to_bytes(),
            digest: self.digest.to_bytes().to_vec(),
            // The next start resumes the removal of old rows from here.
            rows_from: if self.old_rows.is_empty() { self.rows_from } else { self.old_rows.start },
            commands: self.commands,
            has_usage: self.overlay.usage().is_stored().then_some(true),
            has_needed_keys: self.overlay.usage().keys.is_stored().then_some(true),
        }
    }

    /// Folds what a block changes in the catalog into the state digest and the usage of buckets.
    fn fold(&mut self, changes: &[Change<'_>]) {
        for change in changes {
            self.overlay.usage().record(change.key, change.old.as_deref(), change.new);
            if let Some(old) = &change.old {
                self.digest.remove(change.key, old);
            }
            if let Some(new) = change.new {
                self.digest.add(change.key, new);
            }
        }
    }

    /// Forms the entries of the block and appends them to the tree and to `appended`.
    fn form_entries(&mut self, block: &Block, appended: &mut Appended) -> Result<(), SealError> {
        let group = self.group;
        let state_digest = sha256(&self.digest.to_bytes());
        let cut = Cut { previous: self.cut, at: block.cut, epoch: block.epoch, group, state_digest };
        let entries = block.executed.iter().flat_map(|executed| executed.entries(group)).cloned();
        let formed = block::each_entry(&cut, entries, |entry, side| {
            let entry = entry.to_bytes();
            let leaf = leaf_hash_with(sha256, &entry);
            self.frontier.append_with(leaf, |hash| {
                if hash.level > 0 {
                    appended.roots.push(hash);
                }
            });
            appended.items.push(LogRow { entry, leaf, side });
        });
        formed.map_err(|error| SealError::Block(block.cut, error))
    }
}
