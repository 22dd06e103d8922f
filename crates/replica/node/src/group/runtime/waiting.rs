//! The clients that wait for their commands, and the journal flushes that their receipts are built from.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use ledger::receipt::VOUCHERS_MAX;
use store::journal::Flushed;
use types::journal::{RecordHeader, RecordKind};
use types::{CommandId, Epoch};

use crate::error::WriteError;
use crate::group::inbox::Asker;
use crate::group::ledger::receipts::{Answer, AnswerBatch};
use crate::metrics::course::{Contended, Course};
use crate::net::seals::PeerBatch;
use crate::replica::apply::Executed;

/// Flushes remembered: an answer whose commit is older has no receipt.
const FLUSHES_MAX: usize = 512;

struct Waits {
    epoch: Epoch,
    reply: Asker,
    proposed: Instant,
    contended: Contended,
    commit: Option<Commit>,
    executed: Option<Arc<Executed>>,
    /// Batches in which other members speak of it.
    vouchers: Vec<Arc<PeerBatch>>,
}

/// Where and when this replica says that a command is decided.
#[derive(Clone, Copy)]
struct Commit {
    position: u64,
    ballot: u64,
    at: Instant,
}

struct Flush {
    /// Its last position.
    last: u64,
    flushed: Arc<Flushed>,
    at: Instant,
}

/// The last flushes of a journal.
type Flushes = VecDeque<Flush>;

/// See the file's documentation. Bounded by what the core lets be in flight.
#[derive(Default)]
pub(crate) struct Waiting {
    clients: HashMap<CommandId, Waits>,
    /// Executed, and not answered before the commit is durable.
    executed: Vec<CommandId>,
    flushes: BTreeMap<Epoch, Flushes>,
}

impl Waiting {
    pub(crate) fn insert(&mut self, epoch: Epoch, id: CommandId, reply: Asker, contended: Contended) {
        let proposed = Instant::now();
        self.clients.insert(
            id,
            Waits { epoch, reply, proposed, contended, commit: None, executed: None, vouchers: Vec::new() },
        );
    }

    /// Removes the client of a command that will not be executed here.
    pub(crate) fn take(&mut self, id: CommandId) -> Option<Asker> {
        self.clients.remove(&id).map(|waits| waits.reply)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// An epoch is no longer served. Its executed commands succeed, because an epoch ends only when its final state is
    /// durable at enough members of the next one. The outcome of the others is unknown here.
    pub(crate) fn close(&mut self, epoch: Epoch) {
        self.flushes.remove(&epoch);
        let done =
            self.clients.values().filter(|waits| waits.epoch == epoch).filter_map(|waits| waits.executed.clone());
        let done = done.collect();
        self.answer(done, None, |_| None);
        for (_, waits) in self.clients.extract_if(|_, waits| waits.epoch == epoch) {
            // The receiver may be gone: its client went away.
            let _ = waits.reply.send(Err(WriteError::TimedOut));
        }
    }

    /// The journal goes on with this record.
    pub(crate) fn said(&mut self, record: &dace::Record) {
        if record.header.kind == RecordKind::Commit
            && let Some(waits) = self.clients.get_mut(&record.header.id)
        {
            let RecordHeader { position, ballot, .. } = record.header;
            waits.commit = Some(Commit { position, ballot, at: Instant::now() });
        }
    }

    /// Another member has signed this batch of its journal.
    pub(crate) fn vouched(&mut self, batch: &Arc<PeerBatch>) {
        let speaks = |kind| matches!(kind, RecordKind::Ack | RecordKind::Accepted);
        for header in batch.headers().iter().filter(|header| speaks(header.kind)) {
            if let Some(waits) = self.clients.get_mut(&header.id).filter(|waits| waits.vouchers.len() < VOUCHERS_MAX) {
                waits.vouchers.push(batch.clone());
            }
        }
    }

    /// Everything of an epoch's journal up to `last` is durable.
    pub(crate) fn flushed(&mut self, epoch: Epoch, last: u64, flushed: &Arc<Flushed>) {
        let flushes = self.flushes.entry(epoch).or_default();
        flushes.push_back(Flush { last, flushed: flushed.clone(), at: Instant::now() });
        if flushes.len() > FLUSHES_MAX {
            flushes.pop_front();
        }
    }

    /// Commands were executed: those who wait for them are answered, in a larger group once the commit of this replica
    /// is durable. Alone, `flushed` decided them all.
    pub(crate) fn executed(&mut self, executed: Vec<Arc<Executed>>, flushed: Option<&Arc<Flushed>>, is_alone: bool) {
        if is_alone && self.executed.is_empty() {
            return self.answer(executed, flushed.cloned(), |_| None);
        }
        for executed in executed {
            if let Some(waits) = self.clients.get_mut(&executed.id) {
                self.executed.push(executed.id);
                waits.executed = Some(executed);
            }
        }
        let none = Flushes::new();
        let mut ready: BTreeMap<(Epoch, u64), Vec<Arc<Executed>>> = BTreeMap::new();
        let (clients, by_epoch) = (&self.clients, &self.flushes);
        self.executed.retain(|id| {
            let Some(waits) = clients.get(id) else { return false };
            let flushes = by_epoch.get(&waits.epoch).unwrap_or(&none);
            let durable = flushes.back().map_or(0, |flush| flush.last);
            // Decided by another: nothing is waited for.
            let commit = waits.commit.map_or(0, |commit| commit.position);
            let Some(executed) = waits.executed.as_ref().filter(|_| commit <= durable) else { return true };
            let flush = flushes.partition_point(|flush| flush.last < commit);
            let is_there = commit > 0 && (flush > 0 || flushes.len() < FLUSHES_MAX);
            let last = flushes.get(flush).filter(|_| is_there).map_or(0, |flush| flush.last);
            ready.entry((waits.epoch, last)).or_default().push(executed.clone());
            false
        });
        for ((epoch, last), executed) in ready {
            let flushes = self.flushes.get(&epoch).unwrap_or(&none);
            let flush = flushes.binary_search_by_key(&last, |flush| flush.last).ok().map(|at| &flushes[at]);
            let (over, durable) = flush.map(|flush| (flush.flushed.clone(), flush.at)).unzip();
            // What is answered on another occasion than the flush of its commit has waited for something else.
            let stable = (over.as_ref().map(Arc::as_ptr) != flushed.map(Arc::as_ptr)).then(Instant::now);
            self.answer(executed, over, |waits| {
                let Commit { ballot, at: decided, .. } = waits.commit?;
                let Waits { proposed, contended, .. } = *waits;
                Some(Course { proposed, decided, durable: durable?, stable, is_slow: ballot > 0, contended })
            });
        }
    }

    fn answer(
        &mut self,
        executed: Vec<Arc<Executed>>,
        flushed: Option<Arc<Flushed>>,
        course: impl Fn(&Waits) -> Option<Course>,
    ) {
        let mut replies: Vec<_> = executed.iter().map(|executed| self.clients.remove(&executed.id)).collect();
        if replies.iter().all(Option::is_none) {
            return;
        }
        let vouchers_of = |waits: &mut Option<Waits>| {
            waits.as_mut().map(|waits| core::mem::take(&mut waits.vouchers)).unwrap_or_default()
        };
        let vouchers = replies.iter_mut().map(vouchers_of).collect();
        let batch = Arc::new(AnswerBatch::new(executed, flushed, vouchers));
        for (index, waits) in replies.into_iter().enumerate() {
            if let Some(waits) = waits {
                let answer = Answer::new(batch.clone(), index, course(&waits));
                // The receiver may be gone: its client went away. The write stands all the same.
                let _ = waits.reply.send(Ok(answer));
            }
        }
    }
}
