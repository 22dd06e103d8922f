//! openraft's log, stored in the journal with the same writer thread, group commit and signed heads as the DACE
//! engine. Entries that arrive during a flush share the next one, and openraft is notified when they are durable.

use core::fmt::Debug;
use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::mpsc::Sender;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use store::journal::{Append, Flushed, Journal, Kept, Reader, Record, Refused, Replayed, Writer};
use tokio::sync::oneshot;
use types::limits::{BATCH_LEN_MAX, BATCH_RECORDS_MAX, PEER_PIECE_LEN_MAX};
use types::{CommandId, Incarnation, ReplicaId, Timestamp};

use super::record::{self, Base, Installed, Said, of_install, of_start, of_vote};
use super::shelf::Shelf;
use super::stamps::Stamps;
use super::{Entry, LogId, StoredMembers, Types, Vote};
use crate::error::StartError;
use crate::group::handle::Group;
use crate::group::identity::GROUP;
use crate::group::inbox::Event;
use crate::group::runtime::sealing::SealingMessage;
use crate::host::clock;
use crate::replica::Block;

/// Entries that are read from the disk at a time.
const COLD_MAX: usize = 1024;

/// Who waits until a record is durable.
enum Waits {
    Entries(IOFlushed<Types>),
    Told(oneshot::Sender<()>),
    /// This block may be sealed: the stored state is never ahead of the journal.
    Block(Block),
}

struct Inner {
    shelf: Shelf,
    stamps: Stamps,
    vote: Option<Vote>,
    incarnation: Incarnation,
    /// Of the last record that was appended, and of the last that is durable.
    position: u64,
    durable: u64,
    waits: VecDeque<(u64, Waits)>,
    /// What the writer's queue had no room for. Bounded by what openraft appends before it is told that it is durable.
    backlog: VecDeque<Append>,
    /// Heads of the ledger, which share the next flush.
    heads: Vec<Kept>,
    /// The cut at which the state is stored, and the entry that it was stored with.
    stored: Timestamp,
    stored_at: Option<LogId>,
}

/// See the file's documentation.
pub(super) struct Log {
    inner: Mutex<Inner>,
    reader: Reader,
    /// Until the node ends.
    writer: Mutex<Option<Arc<Writer>>>,
    sealing: Sender<SealingMessage>,
}

/// What openraft holds of it.
#[derive(Clone)]
pub(super) struct LogStore(pub(super) Arc<Log>);

/// A log as its journal tells it, before the writer runs.
pub(super) struct Restored {
    inner: Inner,
    pub(super) incarnation: Incarnation,
}

impl Restored {
    /// Reads the journal, and opens an incarnation: no command id is ever given twice.
    pub(super) fn open(journal: &mut Journal, replica: ReplicaId, cut: Timestamp) -> Result<Self, StartError> {
        let refused = |error: &dyn core::fmt::Display| StartError::Journal(error.to_string());
        let (below, base) = match journal.base(GROUP) {
            None => (0, None),
            Some(base) => {
                let read = Base::from_bytes(&base.bytes).ok_or_else(|| refused(&"its base cannot be decoded"))?;
                (base.below, Some(read))
            }
        };
        let mut shelf = base.as_ref().map_or_else(Shelf::default, Shelf::behind);
        let mut incarnation = base.as_ref().map_or(Incarnation(0), |base| base.incarnation);
        let mut vote: Option<Vote> = base.and_then(|base| base.vote).map(Into::into);
        let mut installs: Option<Installed> = None;
        let reader = journal.reader();
        let mut position = reader.first_replayed(GROUP) - 1;
        for replayed in reader.replay(GROUP) {
            let Replayed::Said(record) = replayed.map_err(|error| refused(&error))? else { continue };
            position = record.header.position;
            // What the base stands for may still be there.
            if position < below {
                continue;
            }
            match record::read(record).map_err(|error| refused(&error))? {
                Said::Open(number) => incarnation = incarnation.max(number),
                Said::Vote(newer) if vote.is_none_or(|vote| newer >= vote) => vote = Some(newer),
                Said::Vote(_) => {}
                Said::Installs(newer) => installs = Some(newer),
                Said::Installed(state) => shelf.skip_to(&state),
                Said::Entry(entry) => {
                    let index = entry.log_id.index();
                    if index > shelf.next() {
                        return Err(refused(&format_args!("entries before {index} are missing")));
                    }
                    shelf.push(entry, position);
                    shelf.cool(position);
                }
            }
        }
        // A crash came between the installation and the record of it.
        if let Some(state) = installs.filter(|state| state.cut == cut && shelf.place_of(cut).is_none()) {
            shelf.skip_to(&state);
        }
        incarnation = Incarnation(incarnation.0.checked_add(1).ok_or_else(|| refused(&"it has no incarnation left"))?);
        position += 1;
        let open = of_start(CommandId { replica, incarnation, counter: 0 }, position);
        let batch = store::journal::Batch { group: GROUP, incarnation, records: &[open] };
        journal.append(&[batch], &[]).map_err(|error| refused(&error))?;
        let stored_at = if cut == Timestamp::ZERO { None } else { shelf.place_of(cut) };
        if cut > Timestamp::ZERO && stored_at.is_none() {
            return Err(refused(&format_args!(
                "it lacks the entry at {cut}, which the stored state includes: its end was lost or truncated"
            )));
        }
        let inner = Inner {
            shelf,
            stamps: Stamps::new(clock::now()),
            vote,
            incarnation,
            position,
            durable: position,
            waits: VecDeque::new(),
            backlog: VecDeque::new(),
            heads: Vec::new(),
            stored: cut,
            stored_at,
        };
        Ok(Self { inner, incarnation })
    }

    /// Whether this replica has ever voted, or followed a leader.
    pub(super) fn has_voted(&self) -> bool {
        self.inner.vote.is_some()
    }

    /// Whether this replica is the only voter.
    pub(super) fn is_lone(&self, replica: ReplicaId) -> bool {
        self.inner.shelf.is_lone(replica.0)
    }

    /// The log, without a writer yet.
    pub(super) fn log(self, reader: Reader, sealing: Sender<SealingMessage>) -> Arc<Log> {
        Arc::new(Log { inner: Mutex::new(self.inner), reader, writer: Mutex::new(None), sealing })
    }
}

impl Log {
    /// Starts the writer of the journal that the log was restored from.
    pub(super) fn start(self: &Arc<Self>, journal: Journal, group: &Arc<Group>) -> Result<(), StartError> {
        let options = store::journal::WriterOptions { flush_delay: group.host.config.flush_delay, is_eager: false };
        let (log, told) = (Arc::downgrade(self), group.inbox.clone());
        let flushes = group.host.metrics.durations.flushes.clone();
        let writer = Writer::start(journal, options, move |event| match event {
            store::journal::Event::Flushed(flushed, timings) => {
                flushes.observe(timings.flushing.as_secs_f64());
                if let Some(Err(error)) = log.upgrade().map(|log| log.flushed(&flushed)) {
                    told.tell(Event::JournalFailed(error.to_string()));
                }
            }
            store::journal::Event::Stalled => tracing::error!("the disk is full; delete objects or add space"),
            store::journal::Event::Failed(error) => told.tell(Event::JournalFailed(error.to_string())),
        });
        let writer = writer.map_err(|source| StartError::Io { path: group.host.config.data.clone(), source })?;
        let writer = Arc::new(writer);
        group.host.writers.lock().begin(&writer);
        *self.writer.lock() = Some(writer);
        Ok(())
    }

    /// Makes durable what is queued, and lets the journal go.
    pub(super) fn stop(&self) {
        let writer = self.writer.lock().take();
        drop(writer);
    }

    /// A flush is done.
    fn flushed(&self, flushed: &Flushed) -> io::Result<()> {
        crate::faults::pass("flushed");
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if let Some(head) = flushed.batches.last().map(|batch| &batch.head) {
            inner.durable = head.position + u64::from(head.count) - 1;
        }
        let durable = inner.durable;
        inner.shelf.cool(durable);
        let written = self.write(inner);
        let mut done = Vec::new();
        while let Some((_, waits)) = inner.waits.pop_front_if(|(position, _)| *position <= durable) {
            match waits {
                // In order: the lock is held.
                Waits::Block(block) => self.seal_now(block),
                other => done.push(other),
            }
        }
        drop(guard);
        for waits in done {
            match waits {
                Waits::Entries(callback) => callback.io_completed(Ok(())),
                // openraft may have ended meanwhile.
                Waits::Told(told) => drop(told.send(())),
                Waits::Block(_) => {}
            }
        }
        if flushed.latest > 0 {
            // The sealer ends only after the loop, or by a failure that it has reported itself.
            let _ = self.sealing.send(SealingMessage::HeadsDurable(flushed.latest));
        }
        written
    }

    fn seal_now(&self, block: Block) {
        // As above.
        let _ = self.sealing.send(SealingMessage::Block(block));
    }

    /// Seals a block that ended with an entry, once that is durable here.
    pub(super) fn seal(&self, index: u64, block: Block) {
        let mut inner = self.inner.lock();
        let position = inner.shelf.slot(index).map_or(0, |slot| slot.position);
        if position <= inner.durable {
            self.seal_now(block);
        } else {
            let at = inner.waits.partition_point(|(waiting, _)| *waiting <= position);
            inner.waits.insert(at, (position, Waits::Block(block)));
        }
    }

    /// Gives the writer what its queue has room for; the rest follows when something was flushed.
    fn write(&self, inner: &mut Inner) -> io::Result<()> {
        let writer = self.writer.lock();
        let writer = writer.as_ref().ok_or_else(|| io::Error::other("the node is stopping"))?;
        while let Some(append) = inner.backlog.pop_front() {
            match writer.append(append) {
                Ok(()) => {}
                Err(Refused::Full(append)) => {
                    inner.backlog.push_front(append);
                    return Ok(());
                }
                Err(refused) => return Err(io::Error::other(refused.to_string())),
            }
        }
        Ok(())
    }

    fn append(&self, mut entries: Vec<Entry>, done: IOFlushed<Types>) -> io::Result<()> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        inner.shelf.stamp(&mut entries, inner.stamps.at(clock::now()));
        let (mut said, mut len) = (Vec::new(), 0);
        for entry in entries {
            inner.position += 1;
            let record = inner.shelf.push(entry, inner.position);
            len += record.body.len();
            said.push(record);
            if said.len() >= BATCH_RECORDS_MAX / 2 || len > BATCH_LEN_MAX / 4 {
                inner.queue(core::mem::take(&mut said));
                len = 0;
            }
        }
        if inner.position == inner.durable {
            drop(guard);
            done.io_completed(Ok(()));
            return Ok(());
        }
        inner.queue(said);
        inner.waits.push_back((inner.position, Waits::Entries(done)));
        self.write(inner)
    }

    fn vote(&self, vote: Vote) -> io::Result<oneshot::Receiver<()>> {
        let (told, durable) = oneshot::channel();
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        inner.vote = Some(vote);
        inner.position += 1;
        let record = of_vote(vote, inner.position);
        inner.queue(vec![record]);
        inner.waits.push_back((inner.position, Waits::Told(told)));
        self.write(inner)?;
        Ok(durable)
    }

    /// Has a head of the ledger made durable with the next entries.
    pub(super) fn keep(&self, head: Kept) {
        self.inner.lock().heads.push(head);
    }

    /// Has the heads made durable that no entry came along with.
    pub(super) fn keep_now(&self) -> io::Result<()> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if inner.heads.is_empty() {
            return Ok(());
        }
        inner.queue(Vec::new());
        self.write(inner)
    }

    /// Whether this replica is the only voter.
    pub(super) fn is_lone(&self, replica: ReplicaId) -> bool {
        self.inner.lock().shelf.is_lone(replica.0)
    }

    /// Whether commands wait for the end of their block.
    pub(super) fn is_open(&self) -> bool {
        self.inner.lock().shelf.is_open()
    }

    /// The entry at which a state was stored, and the members as of then.
    pub(super) fn place_of(&self, cut: Timestamp) -> Option<(LogId, StoredMembers)> {
        let inner = self.inner.lock();
        let at = if cut == inner.stored { inner.stored_at } else { inner.shelf.place_of(cut) }?;
        Some((at, inner.shelf.members_at(at.index())))
    }

    /// The state is stored at this cut. Gives the entry that the one before was stored with: what lies below need not be kept, and who lags
    /// behind no further than that is still fed from the log.
    pub(super) fn stored(&self, cut: Timestamp) -> Option<LogId> {
        let mut inner = self.inner.lock();
        let at = inner.shelf.place_of(cut)?;
        inner.stored = cut;
        inner.stored_at.replace(at)
    }

    /// Where the stored state stands.
    pub(super) fn stored_at(&self) -> (Option<LogId>, StoredMembers) {
        let inner = self.inner.lock();
        let members = inner.stored_at.map(|at| inner.shelf.members_at(at.index())).unwrap_or_default();
        (inner.stored_at, members)
    }

    /// Makes it durable that a state is about to be installed: after a crash it may be the stored one, and the log not lead to it.
    pub(super) async fn announce(&self, installed: &Installed) -> io::Result<()> {
        let (told, durable) = oneshot::channel();
        {
            let mut guard = self.inner.lock();
            let inner = &mut *guard;
            inner.position += 1;
            let record = of_install(installed, false, inner.position);
            inner.queue(vec![record]);
            inner.waits.push_back((inner.position, Waits::Told(told)));
            self.write(inner)?;
        }
        durable.await.map_err(|_| io::Error::other("the journal is closed"))
    }

    /// That state takes the place of the one here now: blocks of what is below it are not sealed any more.
    pub(super) fn begin_install(&self) {
        self.inner.lock().waits.retain(|(_, waits)| !matches!(waits, Waits::Block(_)));
    }

    /// It is the stored one, and what is appended from now on stands behind it.
    pub(super) fn installed(&self, installed: &Installed) -> io::Result<()> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        inner.shelf.learn(installed);
        (inner.stored, inner.stored_at) = (installed.cut, Some(installed.at));
        inner.position += 1;
        let record = of_install(installed, true, inner.position);
        inner.queue(vec![record]);
        self.write(inner)
    }

    fn purge(&self, upto: LogId) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let stored = inner.stored;
        inner.shelf.purge(upto.into(), stored);
        let base = inner.shelf.base(inner.incarnation, inner.vote).to_bytes();
        let below = inner.shelf.needed_from().unwrap_or(inner.position + 1);
        drop(guard);
        let Some(writer) = self.writer.lock().clone() else { return };
        // It waits for the disk, and nobody waits for it: after a crash more is there than must be.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = writer.trim(GROUP, store::journal::Base { below, bytes: base }) {
                tracing::warn!(%error, "the journal was not trimmed; trying again when the state is next synced");
            }
        });
    }

    /// Entries from `start` on, below `end`; at least one if there is one, and no more than `len_max` bytes beyond that.
    async fn read(&self, start: u64, end: u64, len_max: usize) -> io::Result<Vec<Entry>> {
        let (mut positions, mut warm, mut len) = (Vec::new(), Vec::new(), 0);
        {
            let inner = self.inner.lock();
            for index in start..end.min(inner.shelf.next()) {
                let Some(slot) = inner.shelf.slot(index) else { continue };
                match &slot.entry {
                    None if warm.is_empty() && positions.len() < COLD_MAX => positions.push(slot.position),
                    Some(entry) if positions.is_empty() && (warm.is_empty() || len < len_max) => {
                        if let EntryPayload::Normal(order) = &entry.payload {
                            len += order.len();
                        }
                        warm.push(entry.clone());
                    }
                    _ => break,
                }
            }
        }
        if positions.is_empty() {
            return Ok(warm);
        }
        let reader = self.reader.clone();
        let read = tokio::task::spawn_blocking(move || read_cold(&reader, &positions, len_max));
        read.await.map_err(|_| io::Error::other("the node is stopping"))?
    }
}

/// Reads the entries at these positions, which rise, from the disk: the first ones, and not much more than `len_max` bytes.
fn read_cold(reader: &Reader, positions: &[u64], len_max: usize) -> io::Result<Vec<Entry>> {
    let failed = |error: &dyn core::fmt::Display| io::Error::other(error.to_string());
    let (mut found, mut len) = (Vec::new(), 0);
    let mut wanted = positions.iter().peekable();
    let Some(first) = wanted.peek() else { return Ok(found) };
    for record in reader.read_from(GROUP, **first).map_err(|error| failed(&error))? {
        let record = record.map_err(|error| failed(&error))?;
        if wanted.next_if(|position| **position == record.header.position).is_none() {
            continue;
        }
        len += record.header.body_len as usize;
        let Said::Entry(entry) = record::read(record).map_err(|error| failed(&error))? else {
            return Err(failed(&"a log entry is missing from its position"));
        };
        found.push(entry);
        if wanted.peek().is_none() || len >= len_max {
            return Ok(found);
        }
    }
    Err(failed(&"the journal ends before an entry that was durable"))
}

impl Inner {
    /// What is appended together. Heads come along.
    fn queue(&mut self, said: Vec<Record>) {
        if said.is_empty() && self.heads.is_empty() {
            return;
        }
        let kept = core::mem::take(&mut self.heads);
        self.backlog.push_back(Append { group: GROUP, incarnation: self.incarnation, said, kept });
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let mut entries = self.0.read(start, end, usize::MAX).await?;
        while let Some(last) = entries.last().map(|last| last.log_id.index()).filter(|last| last + 1 < end) {
            let more = self.0.read(last + 1, end, usize::MAX).await?;
            if more.is_empty() {
                break;
            }
            entries.extend(more);
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.0.read(start, end, PEER_PIECE_LEN_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.inner.lock().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let inner = self.0.inner.lock();
        Ok(LogState { last_purged_log_id: inner.shelf.purged(), last_log_id: inner.shelf.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.vote(*vote)?.await.map_err(|_| io::Error::other("the journal is closed"))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.0.append(entries.into_iter().collect(), callback)
    }

    /// Nothing is written: until something else stands there, a restart finds what was there before the leader spoke, which is a
    /// state that this log was in.
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.0.inner.lock().shelf.truncate(last.map_or(0, |last| last.index() + 1));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.0.purge(upto);
        Ok(())
    }
}
