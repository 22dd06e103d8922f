//! Collects records into batches for the journal writers, and lets ledger heads share their flushes.

use store::journal::{Append, Kept, KeptKind, Record};
use types::limits::{BATCH_LEN_MAX, BATCH_RECORDS_MAX};
use types::{Epoch, GroupId};

use super::journals::Journals;

/// How long a head waits for records to share a flush with. Without this, a client that writes one object after another
/// would queue behind flushes that hold only a head.
const HEAD_WAIT_NS: u64 = 4_000_000;

pub(super) struct Batcher {
    group: GroupId,
    /// The open batch, and the journal that it is for.
    epoch: Epoch,
    records: Vec<Record>,
    kept: Vec<Kept>,
    len: usize,
    /// Ledger heads that wait for a flush, and until when.
    heads: Vec<Kept>,
    heads_due_ns: Option<u64>,
    has_queued_heads: bool,
    /// The journal with heads in flight, and how many. Only one journal has any, so that heads become durable in order.
    heads_in_flight: (Epoch, usize),
}

impl Batcher {
    pub(super) fn new(group: GroupId) -> Self {
        Self {
            group,
            epoch: Epoch(0),
            records: Vec::new(),
            kept: Vec::new(),
            len: 0,
            heads: Vec::new(),
            heads_due_ns: None,
            has_queued_heads: false,
            heads_in_flight: (Epoch(0), 0),
        }
    }

    /// Adds a record to the batch, and to the tail that peers read.
    pub(super) fn append(
        &mut self,
        journals: &mut Journals,
        consensus: &dace::Replica,
        epoch: Epoch,
        record: dace::Record,
    ) {
        if let Some(tail) = journals.shared_tail(epoch) {
            tail.push(record.clone());
        }
        self.switch(journals, consensus, epoch);
        self.len += record.body.len();
        self.records.push(Record { header: record.header, salt: record.salt, body: record.body });
        if self.records.len() >= BATCH_RECORDS_MAX / 2 || self.len > BATCH_LEN_MAX / 4 {
            self.close(journals, consensus);
        }
    }

    /// Adds the local copy of a peer's command. It shares the flush of the vote that follows it.
    pub(super) fn keep(&mut self, journals: &mut Journals, consensus: &dace::Replica, epoch: Epoch, kept: &dace::Kept) {
        self.switch(journals, consensus, epoch);
        self.len += kept.body.len();
        let bytes = [&kept.header.to_bytes()[..], &kept.salt, &kept.body].concat();
        self.kept.push(Kept { group: self.group, kind: KeptKind::COMMAND, bytes: bytes.into() });
    }

    /// Queues the open batch for its writer, unless it is empty.
    pub(super) fn close(&mut self, journals: &mut Journals, consensus: &dace::Replica) {
        if !self.records.is_empty() || !self.kept.is_empty() {
            self.queue(journals, consensus);
        }
    }

    pub(super) fn keep_head(&mut self, head: Kept, now_ns: u64) {
        self.heads.push(head);
        self.heads_due_ns.get_or_insert(now_ns + HEAD_WAIT_NS);
    }

    /// When the waiting heads must be written without records.
    pub(super) fn deadline(&self, journals: &Journals) -> Option<u64> {
        self.heads_due_ns.filter(|_| journals.newest().is_some_and(|newest| self.accepts_heads(newest)))
    }

    /// Queues the heads that have waited long enough. Returns whether any were queued since the last call. They must be
    /// written now, even if the records beside them could wait.
    pub(super) fn queue_due_heads(&mut self, journals: &mut Journals, consensus: &dace::Replica, now_ns: u64) -> bool {
        let is_due = self.deadline(journals).is_some_and(|due_ns| now_ns >= due_ns);
        if let Some(newest) = journals.newest().filter(|_| is_due) {
            self.switch(journals, consensus, newest);
            self.queue(journals, consensus);
        }
        core::mem::take(&mut self.has_queued_heads)
    }

    pub(super) fn heads_durable(&mut self, count: usize) {
        self.heads_in_flight.1 = self.heads_in_flight.1.saturating_sub(count);
    }

    /// The journal of an epoch is about to be closed. Its writer still flushes the heads that it has.
    pub(super) fn close_epoch(&mut self, journals: &mut Journals, epoch: Epoch) {
        if self.heads_in_flight.0 == epoch && self.heads_in_flight.1 > 0 {
            self.heads_in_flight.1 = 0;
            journals.has_head = journals.has_head.max(epoch);
        }
    }

    fn accepts_heads(&self, epoch: Epoch) -> bool {
        self.heads_in_flight.1 == 0 || self.heads_in_flight.0 == epoch
    }

    fn switch(&mut self, journals: &mut Journals, consensus: &dace::Replica, epoch: Epoch) {
        if self.epoch != epoch {
            self.close(journals, consensus);
            self.epoch = epoch;
        }
    }

    fn queue(&mut self, journals: &mut Journals, consensus: &dace::Replica) {
        let epoch = self.epoch;
        if journals.newest() == Some(epoch) && self.accepts_heads(epoch) {
            self.heads_due_ns = None;
            self.has_queued_heads |= !self.heads.is_empty();
            self.heads_in_flight = (epoch, self.heads_in_flight.1 + self.heads.len());
            self.kept.append(&mut self.heads);
        }
        let (said, kept) = (core::mem::take(&mut self.records), core::mem::take(&mut self.kept));
        self.len = 0;
        if let Some(journal) = journals.by_epoch.get_mut(&epoch).filter(|_| !said.is_empty() || !kept.is_empty()) {
            let incarnation = consensus.core(epoch).map(|core| core.status().incarnation).unwrap_or_default();
            journal.queue(Append { group: self.group, incarnation, said, kept });
        }
    }
}
