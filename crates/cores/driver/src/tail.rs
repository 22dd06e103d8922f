//! The end of one of this replica's journals, kept in memory for the peers that read it.

use std::collections::{BTreeMap, VecDeque};

use dace::{Beat, PeerBase, Record};
use types::ReplicaId;
use types::limits::PEER_SEALS_MAX;

use crate::frame::Seal;

/// The approximate size of a record without its body.
pub(crate) const RECORD_OVERHEAD_LEN: usize = 192;

/// A heartbeat, and the readers that are to get it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    pub(crate) beat: Beat,
    pub(crate) base: PeerBase,
    pub(crate) is_quiet: bool,
    pub(crate) readers: Vec<ReplicaId>,
    /// The readers get it once the journal is durable up to this position. So the thread that flushes can wake their
    /// feeds, without a turn of the driver in between.
    pub(crate) when_durable: u64,
}

/// The newest records, durable or not, and the last heartbeat. The runtime writes it, and [`crate::Feed`]s read it.
pub struct Tail {
    /// Consecutive records, the newest last.
    pub(crate) records: VecDeque<Record>,
    pub(crate) beat: Option<Beat>,
    pub(crate) base: Option<PeerBase>,
    pub(crate) is_quiet: bool,
    /// The highest position that is known to be durable.
    durable: u64,
    /// The readers that wait for a position to be durable, in rising order. One entry per flush that has not ended.
    waiting: VecDeque<(u64, Vec<ReplicaId>)>,
    /// The seals of the newest batches, in rising order.
    pub(crate) seals: VecDeque<Seal>,
    /// Counts the heartbeats.
    pub(crate) version: u64,
    /// By position: the readers that get a record without its body. Only of records in `records`.
    holders: BTreeMap<u64, Vec<ReplicaId>>,
    /// By reader: its session, and the bytes that may be replayed in it.
    grants: BTreeMap<ReplicaId, (u64, u64)>,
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
            is_quiet: false,
            durable: 0,
            waiting: VecDeque::new(),
            seals: VecDeque::new(),
            version: 0,
            holders: BTreeMap::new(),
            grants: BTreeMap::new(),
            len: 0,
            len_max,
        }
    }

    /// Adds the next record of the journal.
    pub fn push(&mut self, record: Record) {
        self.len += len_of(&record);
        self.records.push_back(record);
        let durable = self.beat.map_or(0, |beat| beat.durable);
        while self.len > self.len_max && self.drop_oldest(durable) {}
    }

    /// Drops the oldest record if it is at or below a position, and returns whether it was.
    fn drop_oldest(&mut self, position: u64) -> bool {
        let Some(oldest) = self.records.pop_front_if(|oldest| oldest.header.position <= position) else { return false };
        self.len -= len_of(&oldest);
        self.holders.remove(&oldest.header.position);
        true
    }

    /// Notes the readers that already have the body of the record at `position`, which was just pushed.
    pub fn omit_body(&mut self, position: u64, readers: Vec<ReplicaId>) {
        self.holders.insert(position, readers);
    }

    /// A reader allows `len` bytes of replayed records in its session. Grants may arrive out of order.
    pub fn grant(&mut self, reader: ReplicaId, session: u64, len: u64) {
        let granted = self.grants.entry(reader).or_default();
        *granted = (*granted).max((session, len));
    }

    /// The bytes that may be replayed in a session.
    pub(crate) fn granted_len(&self, reader: ReplicaId, session: u64) -> u64 {
        self.grants.get(&reader).filter(|(of, _)| *of == session).map_or(0, |(_, len)| *len)
    }

    /// A record as one reader gets it.
    pub(crate) fn copy_for(&self, reader: ReplicaId, record: &Record) -> Record {
        if self.holders.get(&record.header.position).is_some_and(|holders| holders.contains(&reader)) {
            return Record { header: record.header, salt: [0; 32], body: bytes::Bytes::new() };
        }
        record.clone()
    }

    /// Publishes a heartbeat, and returns the readers to wake now. All records that it covers must have been pushed.
    #[must_use]
    pub fn publish(&mut self, heartbeat: Heartbeat) -> Vec<ReplicaId> {
        let Heartbeat { beat, base, is_quiet, readers, when_durable } = heartbeat;
        // Trimmed records can name erased keys. A reader that restarts would get them again, and copy a lease's into its grant.
        while self.drop_oldest(base.position) {}
        self.durable = self.durable.max(beat.durable);
        (self.beat, self.base, self.is_quiet) = (Some(Beat { durable: self.durable, ..beat }), Some(base), is_quiet);
        self.version += 1;
        if when_durable <= self.durable {
            return readers;
        }
        self.waiting.push_back((when_durable, readers));
        Vec::new()
    }

    /// The journal is durable up to `position`, and the seals of that flush are added. Returns the readers to wake.
    #[must_use]
    pub fn flushed(&mut self, position: u64) -> Vec<ReplicaId> {
        self.durable = self.durable.max(position);
        // A promise holds for all later records, so the heartbeat can cover those of the flush too.
        if let Some(beat) = self.beat.as_mut().filter(|beat| beat.durable < position) {
            (beat.appended, beat.durable) = (beat.appended.max(position), position);
            self.version += 1;
        }
        let mut readers = Vec::new();
        while let Some((_, waiting)) = self.waiting.pop_front_if(|(awaited, _)| *awaited <= position) {
            readers.extend(waiting);
        }
        readers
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
