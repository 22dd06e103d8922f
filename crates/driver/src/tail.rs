//! The end of one of this replica's journals, kept in memory for the peers that read it.

use std::collections::{BTreeMap, VecDeque};

use dace::{Beat, PeerBase, Record};
use types::ReplicaId;
use types::limits::PEER_SEALS_MAX;

use crate::frame::Seal;

/// The approximate size of a record without its body.
pub(crate) const RECORD_OVERHEAD_LEN: usize = 192;

/// The newest records, durable or not, and the last heartbeat. The runtime writes it, and [`crate::Feed`]s read it.
pub struct Tail {
    /// Consecutive records, the newest last.
    pub(crate) records: VecDeque<Record>,
    pub(crate) beat: Option<Beat>,
    pub(crate) base: Option<PeerBase>,
    /// The seals of the newest batches, in rising order.
    pub(crate) seals: VecDeque<Seal>,
    /// Counts the heartbeats.
    pub(crate) version: u64,
    /// By position: the readers that get a record without its body. Only of records in `records`.
    holders: BTreeMap<u64, Vec<ReplicaId>>,
    len: usize,
    len_max: usize,
}

impl Tail {
    /// An empty tail. It keeps at most `len_max` bytes, unless more than that are not durable yet.
    #[must_use]
    pub fn new(len_max: usize) -> Self {
        Self {
            records: VecDeque::new(),
            beat: None,
            base: None,
            seals: VecDeque::new(),
            version: 0,
            holders: BTreeMap::new(),
            len: 0,
            len_max,
        }
    }

    /// Adds the next record of the journal.
    pub fn push(&mut self, record: Record) {
        self.len += len_of(&record);
        self.records.push_back(record);
        let durable = self.beat.map_or(0, |beat| beat.durable);
        while self.len > self.len_max
            && let Some(oldest) = self.records.pop_front_if(|oldest| oldest.header.position <= durable)
        {
            self.len -= len_of(&oldest);
            self.holders.remove(&oldest.header.position);
        }
    }

    /// Notes the readers that already have the body of the record at `position`, which was just pushed.
    pub fn omit_body(&mut self, position: u64, readers: Vec<ReplicaId>) {
        self.holders.insert(position, readers);
    }

    /// A record as one reader gets it.
    pub(crate) fn copy_for(&self, reader: ReplicaId, record: &Record) -> Record {
        if self.holders.get(&record.header.position).is_some_and(|holders| holders.contains(&reader)) {
            return Record { header: record.header, salt: [0; 32], body: bytes::Bytes::new() };
        }
        record.clone()
    }

    /// Publishes a heartbeat. All records up to `beat.appended` must have been pushed.
    pub fn publish(&mut self, beat: Beat, base: PeerBase) {
        (self.beat, self.base) = (Some(beat), Some(base));
        self.version += 1;
    }

    /// Adds the seals of batches that became durable.
    pub fn seal(&mut self, seals: impl Iterator<Item = Seal>) {
        self.seals.extend(seals);
        let surplus = self.seals.len().saturating_sub(PEER_SEALS_MAX);
        self.seals.drain(..surplus);
    }
}

/// The approximate size of a record in memory and on the wire.
#[must_use]
pub fn len_of(record: &Record) -> usize {
    RECORD_OVERHEAD_LEN + record.body.len()
}
