//! Restores a backup into a new data directory.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use catalog::digest::StateDigest;
use catalog::query;
use dace::{Base, Config, Predecessor};
use ledger::tree::{Frontier, leaf_hash};
use node::FirstStart;
use node::keys::Keys;
use node::replica::{Head, SealMarker};
use node::stopped::{DataFolder, EPOCH, GROUP, REPLICA, Stagger, open_disk, open_stored, tile_roots, write_durably};
use store::disk::{Disk, RealDisk};
use store::journal::{Beginning, Journal, JournalOptions, Kept, KeptKind};
use store::log::{LogError, LogFiles, LogRow};
use store::state::{FjallOptions, FjallState, State as _, StateBatch};
use store::vault::Vault;
use types::Incarnation;
use types::state::{ReadError, StateRead as _, Table, Write};
use types::takeover::{StateSource, Takeover};

use super::format::{Block, Kind};
use super::items::{self, ChunkItem, Manifest};
use super::open::Backup;
use super::unfinished::Unfinished;
use super::{BackupError, BackupReport, io_at};
use crate::printable::one_line;
use crate::progress::{Phase, Report, Unit};
use crate::rescue::Missing;
use crate::takeover::{self, SealedState, TakeoverError};
use crate::verify::{CACHE_LEN, Chunks, VerifyReport, hex, verify_folder};

/// Incarnations that a restored node skips: those that the lost folder may have opened after its backup.
const INCARNATIONS_SKIPPED: u32 = 1 << 16;

pub(super) fn restore(
    from: &Path,
    (data, disks): (&Path, &[PathBuf]),
    keys: &Path,
    first_start: &FirstStart,
    report: Report<'_>,
) -> Result<BackupReport, BackupError> {
    let keys = Keys::open(keys, false)?;
    let backup = Backup::open(from, &keys, report)?;
    let target = Unfinished::open(data, "file", &backup.manifest.root)?;
    let prepared = node::stopped::prepare_disks(&target.folder, disks).map_err(BackupError::from);
    let restored = prepared.and_then(|()| fill(&target.folder, &backup, from, &keys, report)).and_then(|report| {
        first_start.write(data).map_err(io_at(data))?;
        target.finish(GROUP, None)?;
        Ok(report)
    });
    if restored.is_err() {
        target.clear();
    }
    restored
}

/// Writes everything but the `format`, and verifies it.
fn fill(
    folder: &DataFolder,
    backup: &Backup,
    from: &Path,
    keys: &Keys,
    report: Report<'_>,
) -> Result<BackupReport, BackupError> {
    let manifest = &backup.manifest;
    let cluster = folder.root().join("cluster");
    write_durably(&cluster, format!("{}\n", manifest.cluster).as_bytes()).map_err(io_at(&cluster))?;
    let mut phase = Phase::new(report, "restoring", backup.len, Unit::Bytes);
    let mut target = Target::open(folder)?;
    backup.each(from, |block| {
        phase.add(block.payload.len() as u64);
        target.take(block)
    })?;
    drop(phase);
    let head = Head { cut: manifest.cut, size: manifest.size, root: manifest.root };
    target.finish(head, manifest.state, manifest.commands)?;
    let head = take_over(folder, head)?;
    begin_journal(folder, manifest, head, keys)?;
    let verified = verify_folder(folder, keys, report)?;
    compare(&verified, head)?;
    Ok(BackupReport::new(backup.len, &backup.counts, manifest))
}

/// Appends the takeover to the ledger that ends at `head`, and returns the new head.
fn take_over(folder: &DataFolder, head: Head) -> Result<Head, BackupError> {
    let options = Stagger::default().state_options(CACHE_LEN);
    let mut stored = open_stored(GROUP, open_disk(folder.ledger())?, &folder.state(), options, true)?;
    let record = Takeover { source: StateSource::File, last_entry: head.cut };
    match takeover::resume(&mut SealedState::of(&mut stored), record) {
        Ok(()) => Ok(stored.sealer.head()),
        Err(TakeoverError::Start(error)) => Err(error.into()),
        Err(error) => Err(BackupError::Unverified(error.to_string())),
    }
}

/// The ledger of the new folder must end at `head`, and everything must fit it.
fn compare(verified: &VerifyReport, head: Head) -> Result<(), BackupError> {
    if let Some(finding) = verified.findings.first() {
        return Err(BackupError::Unverified(format!("{}: {}", one_line(&finding.place), finding.what)));
    }
    if (verified.tree_size, verified.root.as_str()) != (head.size, hex(&head.root).as_str()) {
        return Err(BackupError::Unverified("its ledger is not that of the backup's checkpoint".to_owned()));
    }
    Ok(())
}

/// What is being filled.
pub(crate) struct Target {
    root: PathBuf,
    state: FjallState,
    log: LogFiles,
    chunks: Chunks,
    frontier: Frontier,
    digest: StateDigest,
}

impl Target {
    pub(crate) fn open(folder: &DataFolder) -> Result<Self, BackupError> {
        let options = FjallOptions { cache_len: CACHE_LEN, ..FjallOptions::default() };
        let state = FjallState::open(folder.state(), options)
            .and_then(|state| state.enable_packs().map(|()| state))
            .map_err(|error| node::error::StartError::State(error.to_string()))?;
        let log = LogFiles::open(real_disk(folder.ledger())?)
            .map_err(|error| node::error::StartError::Ledger(error.to_string()))?;
        let vault = Vault::local(folder.vault()).map_err(|error| node::error::StartError::Vault(error.to_string()))?;
        let chunks = Chunks::new(vault).map_err(io_at(folder.root()))?;
        let root = folder.root().to_owned();
        Ok(Self { root, state, log, chunks, frontier: Frontier::new(), digest: StateDigest::new() })
    }

    /// Writes what is in a block.
    fn take(&mut self, block: Block) -> Result<(), BackupError> {
        match block.kind {
            Kind::Catalog => self.rows(Table::Catalog, block.payload),
            Kind::Bodies => self.rows(Table::Bodies, block.payload),
            Kind::Retry => self.rows(Table::Retry, block.payload),
            Kind::Entries => self.entries(block.payload),
            Kind::Chunk => self.chunk(block.payload),
            Kind::Manifest | Kind::End => Ok(()),
        }
    }

    fn failed(&self, error: &dyn core::fmt::Display) -> BackupError {
        io_at(&self.root)(std::io::Error::other(error.to_string()))
    }

    pub(crate) fn rows(&mut self, table: Table, payload: Vec<u8>) -> Result<(), BackupError> {
        // The file was checked, and cannot have changed since: every block is checked again when it is read.
        let rows = items::rows(payload).flatten();
        let writes: Vec<Write> = rows.map(|(key, value)| Write { table, key, value: Some(value) }).collect();
        if table == Table::Catalog {
            for write in &writes {
                self.digest.add(&write.key, write.value.as_deref().unwrap_or_default());
            }
        }
        // No marker yet: a state without one is refused.
        let batch = StateBatch { writes, applied: Vec::new() };
        self.state.apply(batch).map_err(|error| self.failed(&error))
    }

    pub(crate) fn entries(&mut self, payload: Vec<u8>) -> Result<(), BackupError> {
        if self.frontier.size() == 0 {
            self.begin_after_archive().map_err(|error| BackupError::Unverified(error.to_string()))?;
        }
        let first = self.frontier.size();
        let mut rows = Vec::new();
        for (entry, side) in items::entries(payload).flatten() {
            let leaf = leaf_hash(&entry);
            self.frontier.append(leaf);
            rows.push(LogRow { entry, leaf, side });
        }
        self.log.append(first, &rows).map_err(|error| self.failed(&error))
    }

    /// The catalog comes before the entries, and has the roots of the archived ones.
    fn begin_after_archive(&mut self) -> Result<(), LogError> {
        let end = query::archive(&self.state).map_err(|error| LogError::Archive(error.to_string()))?.end;
        if end > 0 {
            self.log.begin_at(end, &mut |tile| tile_roots(&self.state, tile))?;
            self.frontier = self.log.frontier_at(end)?;
        }
        Ok(())
    }

    /// The objects whose inline bodies were not written.
    pub(crate) fn without_inline_body(&self, is_accepted: bool) -> Result<Vec<Missing>, ReadError> {
        let mut missing = Vec::new();
        query::each_inline_body(&self.state, |owner, body| {
            if !matches!(self.state.get(Table::Bodies, &body.key), Ok(Some(_))) {
                missing.push(Missing {
                    bucket: owner.bucket.clone(),
                    key: owner.key.clone(),
                    version: owner.version(),
                    len: body.len,
                    is_accepted,
                });
            }
            ControlFlow::Continue(())
        })?;
        Ok(missing)
    }

    fn chunk(&mut self, payload: Vec<u8>) -> Result<(), BackupError> {
        let Some(ChunkItem { id, placed_at, index, bytes }) = ChunkItem::from_bytes(payload) else { return Ok(()) };
        self.chunks.put(id, placed_at, index, bytes).map_err(|error| self.failed(&error)).map(|_| ())
    }

    /// Compares what was written with a head and its state digest, seals it, and makes it durable.
    pub(crate) fn finish(self, head: Head, state: [u8; 32], commands: u64) -> Result<(), BackupError> {
        if (self.frontier.size(), self.frontier.root()) != (head.size, head.root) {
            return Err(BackupError::Unverified("its entries do not give the root of its checkpoint".to_owned()));
        }
        if self.digest.sha256() != state {
            return Err(BackupError::Unverified("its rows do not give the state digest of its last block".to_owned()));
        }
        self.log.sync().map_err(|error| self.failed(&error))?;
        let marker = SealMarker {
            cut: head.cut,
            frontier: self.frontier.to_bytes(),
            digest: self.digest.to_bytes().to_vec(),
            rows_from: head.size,
            commands,
            has_usage: None,
            has_needed_keys: None,
        };
        let batch = StateBatch { writes: Vec::new(), applied: marker.to_bytes() };
        let sealed = self.state.apply(batch).and_then(|()| self.state.sync());
        sealed.map_err(|error| self.failed(&error))
    }
}

fn real_disk(path: PathBuf) -> Result<Arc<dyn Disk>, BackupError> {
    match RealDisk::open(&path) {
        Ok(disk) => Ok(Arc::new(disk)),
        Err(source) => Err(BackupError::Io { path, source }),
    }
}

/// Begins a journal behind everything that the backup knows to have been said: positions, timestamps, incarnations
/// and the last head go on from there.
fn begin_journal(folder: &DataFolder, manifest: &Manifest, head: Head, keys: &Keys) -> Result<(), BackupError> {
    let unverified = |error: &dyn core::fmt::Display| BackupError::Unverified(error.to_string());
    let config = Config { group: GROUP, replica: REPLICA, members: vec![REPLICA], f: 0, epoch: EPOCH };
    let incarnation = Incarnation(manifest.incarnation.0.saturating_add(INCARNATIONS_SKIPPED));
    let predecessor = Predecessor {
        position: manifest.position,
        cut: head.cut,
        ceiling: manifest.ceiling.max(head.cut),
        incarnation,
    };
    let base = Base::succeeding(&config, &predecessor).map_err(|error| unverified(&error))?;
    let head = Kept { group: GROUP, kind: KeptKind::TREE_HEAD, bytes: Bytes::copy_from_slice(&head.to_bytes()) };
    let beginning = Beginning {
        group: GROUP,
        base: store::journal::Base { below: base.position + 1, bytes: base.bytes.into() },
        previous: manifest.head,
        kept: vec![head],
    };
    let options = JournalOptions::new(manifest.cluster, REPLICA);
    Journal::begin(real_disk(folder.journal())?, options, keys.node.clone(), &beginning)
        .map(|_| ())
        .map_err(|error| unverified(&error))
}
