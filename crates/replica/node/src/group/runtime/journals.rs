//! The journals of the epochs that this replica serves, each with its writer and the tail that peers read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use dace::Membership;
use store::disk::RealDisk;
use store::journal::{Append, Flushed, Journal, JournalOptions, Refused, Retain, Writer, WriterOptions};
use types::Epoch;
use types::versions::LOGIC_WITH_PACKS;

use crate::error::{StartError, StopReason};
use crate::group::inbox::{Event, Inbox};
use crate::host::Host;
use crate::host::epochs::EpochFolders;
use crate::net::feed::SharedTail;

/// The journal of one epoch.
pub(crate) struct EpochJournal {
    pub(crate) membership: Membership,
    pub(crate) writer: Arc<Writer>,
    /// What peers read of it.
    pub(crate) tail: Arc<SharedTail>,
    /// The trimmed records that the driver wants to be kept, and what the writer was last told to keep.
    pub(super) retention: Option<driver::Retention>,
    pub(super) retained: Option<Retain>,
    /// What waits for the next flush, or for room in the writer's queue. Bounded by the core's limit on commands in flight.
    backlog: VecDeque<Append>,
    /// Whether the writer's queue was full when the backlog was last written.
    is_refused: bool,
}

/// The last position that a flush made durable, if it has records.
pub(super) fn last_position(flushed: &Flushed) -> Option<u64> {
    flushed.batches.last().map(|batch| batch.head.position + u64::from(batch.head.count) - 1)
}

impl EpochJournal {
    pub(crate) fn queue(&mut self, append: Append) {
        self.backlog.push_back(append);
    }

    /// Gives the writer what its queue has room for; the rest follows when something was flushed.
    fn append_backlog(&mut self) -> Result<(), StopReason> {
        match self.writer.append_all(core::iter::from_fn(|| self.backlog.pop_front())) {
            Ok(()) => {}
            Err(Refused::Full(append)) => self.backlog.push_front(append),
            Err(refused) => return Err(StopReason::journal(refused)),
        }
        self.is_refused = !self.backlog.is_empty();
        Ok(())
    }
}

/// Makes journals, and starts their writers.
pub(crate) struct Opener {
    pub(crate) folders: EpochFolders,
    pub(crate) options: JournalOptions,
    pub(crate) host: Arc<Host>,
    pub(crate) inbox: Arc<Inbox>,
}

impl Opener {
    /// Opens what there is of the journal of an epoch whose folder is there.
    pub(crate) fn open(&self, epoch: Epoch, signer: Arc<dyn types::sign::Signer>) -> Result<Journal, StartError> {
        open(&self.folders, epoch, self.options, signer)
    }

    /// Starts a journal's writer.
    pub(crate) fn start(&self, membership: Membership, mut journal: Journal) -> Result<EpochJournal, StartError> {
        if membership.logic >= LOGIC_WITH_PACKS {
            journal.reuse_segments();
        }
        let epoch = membership.epoch;
        let (told, flushes) = (self.inbox.clone(), self.host.metrics.durations.flushes.clone());
        let options =
            WriterOptions { flush_delay: self.host.config.flush_delay, is_eager: membership.members.len() > 1 };
        let tail = Arc::new(SharedTail::new());
        let read_tail = (membership.members.len() > 1).then(|| tail.clone());
        let writer = Writer::start(journal, options, move |event| match event {
            store::journal::Event::Flushed(flushed, timings) => {
                let read = read_tail.as_ref().zip(last_position(&flushed));
                // The seals come before any heartbeat that covers them, and the loop hears of the flush before a peer can
                // respond to it.
                read.iter().for_each(|(tail, _)| tail.seal(&flushed.batches));
                told.tell(Event::Durable(epoch, flushed));
                read.iter().for_each(|(tail, last)| tail.flushed(*last));
                flushes.observe(timings.flushing.as_secs_f64());
            }
            store::journal::Event::Stalled => tracing::error!("the disk is full; delete objects or add space"),
            store::journal::Event::Failed(error) => told.tell(Event::JournalFailed(error.to_string())),
        })
        .map_err(|source| StartError::Io { path: self.folders.journal(epoch), source })?;
        let writer = Arc::new(writer);
        self.host.writers.lock().begin(&writer);
        Ok(EpochJournal {
            membership,
            writer,
            tail,
            retention: None,
            retained: None,
            backlog: VecDeque::new(),
            is_refused: false,
        })
    }
}

/// Opens the journal of an epoch.
pub(crate) fn open(
    folders: &EpochFolders,
    epoch: Epoch,
    options: JournalOptions,
    signer: Arc<dyn types::sign::Signer>,
) -> Result<Journal, StartError> {
    let path = folders.journal(epoch);
    let disk = RealDisk::open(&path).map_err(|source| StartError::Io { path, source })?;
    let (journal, report) = Journal::open(Arc::new(disk), options, signer)?;
    if let Some(torn) = &report.torn {
        tracing::info!(file = %torn.file, offset = torn.offset, "removed a torn, unacknowledged flush left by a crash");
    }
    Ok(journal)
}

/// The journals by epoch.
pub(crate) struct Journals {
    pub(crate) opener: Opener,
    pub(crate) by_epoch: BTreeMap<Epoch, EpochJournal>,
    /// The epoch whose journal has the newest head of the log that this node may have signed.
    pub(crate) has_head: Epoch,
    /// Epochs that are not served any more, and whose journals are still the only ones to tell what was signed.
    pub(crate) tells_heads: Vec<Epoch>,
    /// When the budget of retained segments is next computed, on the monotonic clock.
    pub(super) retention_due_ns: u64,
}

impl Journals {
    /// Hands to the writers what was queued. Once for a turn of the loop, and not record by record: each flush costs a signature here,
    /// a message to every peer, and a check of that signature there.
    pub(crate) fn write(&mut self) -> Result<(), StopReason> {
        self.by_epoch.values_mut().try_for_each(EpochJournal::append_backlog)
    }

    /// Offers the writers again what their queues had no room for.
    pub(crate) fn write_refused(&mut self) -> Result<(), StopReason> {
        self.by_epoch.values_mut().filter(|journal| journal.is_refused).try_for_each(EpochJournal::append_backlog)
    }

    /// The newest epoch that has a journal.
    pub(crate) fn newest(&self) -> Option<Epoch> {
        self.by_epoch.keys().next_back().copied()
    }

    /// The tail of a journal, if it has peers to read it.
    pub(crate) fn shared_tail(&self, epoch: Epoch) -> Option<&SharedTail> {
        let journal = self.by_epoch.get(&epoch).filter(|journal| journal.membership.members.len() > 1);
        journal.map(|journal| journal.tail.as_ref())
    }

    /// An epoch begins here: its journal is there, and named, when this returns.
    pub(crate) fn begin(&mut self, membership: Membership) -> Result<(), StartError> {
        let epoch = membership.epoch;
        if self.by_epoch.contains_key(&epoch) {
            return Ok(());
        }
        self.opener.folders.begin(&membership)?;
        crate::faults::pass("epoch_named");
        let signer = self.opener.host.keys.node.clone();
        let journal = self.opener.open(epoch, signer)?;
        let started = self.opener.start(membership, journal)?;
        self.by_epoch.insert(epoch, started);
        Ok(())
    }

    /// A head of the log is durable in the journal of an epoch, and so are all before it: older journals need not tell of any.
    pub(crate) fn head_is_durable(&mut self, epoch: Epoch) -> Result<(), StartError> {
        self.has_head = self.has_head.max(epoch);
        let mut needless = self.tells_heads.extract_if(.., |old| *old < epoch);
        needless.try_for_each(|old| self.opener.folders.end(old))
    }

    /// An epoch is not served any more: its journal is deleted, once a later one tells which heads of the log this node has signed. After
    /// a crash it would otherwise sign smaller ones again.
    pub(crate) fn end(&mut self, epoch: Epoch) -> Result<(), StartError> {
        let Some(ended) = self.by_epoch.remove(&epoch) else { return Ok(()) };
        crate::faults::pass("epoch_ended");
        self.opener.host.writers.lock().end(&ended.writer);
        drop(ended);
        if self.has_head == epoch && !self.by_epoch.is_empty() {
            self.tells_heads.push(epoch);
            return Ok(());
        }
        self.opener.folders.end(epoch)
    }
}
