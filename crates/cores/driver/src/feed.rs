//! Cuts a journal into pieces for one reader: from the tail while the reader keeps up, and from disk when it is behind.

use std::collections::VecDeque;

use bytes::Bytes;
use dace::{Beat, PeerBase, Record};
use types::journal::RecordKind;
use types::{CommandId, ReplicaId, Timestamp};

use crate::frame::Piece;
use crate::mutant::CatchUpMutant;
use crate::tail::{Tail, len_of};

/// The size of a piece from the tail, unless it is one record. A reader confirms only whole pieces, so with large ones
/// the writer would learn late that its window is free.
const PIECE_LEN_MAX: usize = 32 * 1024;

/// Records are replayed from this age on.
const BEHIND_NS: u64 = 500_000_000;

/// Where a feed begins, and what its reader has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Start {
    /// The reader wants the records above this position.
    pub(crate) after: u64,
    /// A later base that the reader's state has reached.
    pub(crate) base: Option<PeerBase>,
    /// See [`crate::Resume::bodies`].
    pub(crate) bodies: Vec<CommandId>,
    /// Whether the reader understands replayed pieces.
    pub(crate) may_replay: bool,
    pub(crate) mutant: Option<CatchUpMutant>,
}

impl Start {
    /// For a reader that has only said which position it has read.
    pub(crate) fn after(after: u64) -> Self {
        Self { after, base: None, bodies: Vec::new(), may_replay: false, mutant: None }
    }
}

/// The position of one reader in a journal.
pub struct Feed {
    reader: ReplicaId,
    session: u64,
    start: Start,
    /// The last position that was sent.
    after: u64,
    /// The seals up to this position were sent, or will not be.
    sealed: u64,
    /// The version of the tail whose heartbeat was sent last.
    version: u64,
    /// The records above `after` that were read from disk and are not sent yet.
    read: VecDeque<Record>,
    /// Whether the reader has fallen behind the base or far behind in time, and has not reached the last heartbeat since.
    is_replaying: bool,
    /// The bytes of all replayed records, and the last promise among them.
    replayed_len: u64,
    promise: Timestamp,
}

/// What a feed needs next.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum FeedStep {
    /// Wait for the next heartbeat.
    Wait,
    /// Send this piece on the ordered lane.
    Send(Piece),
    /// Read some records above `after`, up to `until` at most, from disk, and pass them to [`Feed::handle_read`].
    Read { after: u64, until: u64 },
}

/// The records that a reader needs are trimmed, and the base that replaces them is not published yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the reader needs records that were trimmed")]
pub struct FeedBehind;

impl Feed {
    /// A feed for one session.
    #[must_use]
    pub fn new(reader: ReplicaId, session: u64, start: Start) -> Self {
        Self {
            reader,
            session,
            after: start.after,
            sealed: start.after,
            start,
            version: 0,
            read: VecDeque::new(),
            is_replaying: false,
            replayed_len: 0,
            promise: Timestamp::ZERO,
        }
    }

    /// The member that it feeds.
    #[must_use]
    pub fn reader(&self) -> ReplicaId {
        self.reader
    }

    /// The next step. Records are sent only up to the last heartbeat.
    pub fn next(&mut self, tail: &Tail) -> FeedStep {
        let Some(beat) = tail.beat else { return FeedStep::Wait };
        if let Some(base) = self.start.base.take() {
            return FeedStep::Send(self.piece(tail, Some(base), Vec::new(), None));
        }
        if self.after >= beat.appended {
            let is_new = self.after == beat.appended && tail.version > self.version;
            self.version = tail.version;
            return if is_new {
                FeedStep::Send(self.piece(tail, None, Vec::new(), Some(beat)))
            } else {
                FeedStep::Wait
            };
        }
        let is_trimmed = self.start.may_replay && tail.base.is_some_and(|base| self.after < base.position);
        self.is_replaying |= is_trimmed;
        // Later records may wait for this reader's votes, so only trimmed ones wait for a grant.
        if is_trimmed && self.replayed_len >= tail.granted_len(self.reader, self.session) {
            let is_new = core::mem::replace(&mut self.version, tail.version) < tail.version;
            return if is_new { FeedStep::Send(self.piece(tail, None, Vec::new(), None)) } else { FeedStep::Wait };
        }
        if !self.read.is_empty() {
            let records = self.take_read();
            return FeedStep::Send(self.piece(tail, None, records, None));
        }
        let first = tail.records.front().map_or(beat.appended + 1, |record| record.header.position);
        if self.after + 1 < first {
            return FeedStep::Read { after: self.after, until: first - 1 };
        }
        let sent = usize::try_from(self.after + 1 - first).unwrap_or(usize::MAX);
        let unsent = tail.records.iter().skip(sent).take_while(|record| record.header.position <= beat.appended);
        let records: Vec<Record> =
            unsent.take_while(fits_piece()).map(|record| tail.copy_for(self.reader, record)).collect();
        let is_last = records.last().is_some_and(|last| last.header.position == beat.appended);
        if is_last {
            self.version = tail.version;
        }
        FeedStep::Send(self.piece(tail, None, records, is_last.then_some(beat)))
    }

    /// Makes a piece of the records of a [`FeedStep::Read`]. If there are none, they were removed, and the piece carries
    /// the journal's base.
    pub fn handle_read(&mut self, tail: &Tail, mut records: Vec<Record>) -> Result<Piece, FeedBehind> {
        let base = tail.base.filter(|base| records.is_empty() && base.position > self.after);
        if records.is_empty() && base.is_none() {
            return Err(FeedBehind);
        }
        if self.start.may_replay {
            // On a narrow link a large piece would take so long that the reader suspects this replica.
            self.read = records.into();
            records = self.take_read();
        }
        Ok(self.piece(tail, base, records, None))
    }

    fn take_read(&mut self) -> Vec<Record> {
        let count = self.read.iter().take_while(fits_piece()).count();
        self.read.drain(..count).collect()
    }

    /// `beat` is the last heartbeat, if the piece reaches it.
    fn piece(&mut self, tail: &Tail, base: Option<PeerBase>, mut records: Vec<Record>, beat: Option<Beat>) -> Piece {
        let last = records.last().map(|last| last.header.position);
        self.after = last.or(base.map(|base| base.position)).unwrap_or(self.after);
        records.iter_mut().for_each(|record| self.omit_held_body(record));
        self.is_replaying = beat.is_none() && (self.is_replaying || self.is_far_behind(tail, &records));
        let is_quiet = tail.is_quiet && beat.is_some();
        let beat = if self.is_replaying { self.replayed_beat(tail, &records) } else { beat };
        let (sealed, durable) = (self.sealed, beat.map_or(self.sealed, |beat| beat.durable));
        self.sealed = durable;
        let unsent = tail.seals.range(tail.seals.partition_point(|seal| seal.last() <= sealed)..);
        let seals = unsent.take_while(|seal| seal.last() <= durable).copied().collect();
        Piece { session: self.session, base, records, beat, seals, is_quiet, is_replayed: self.is_replaying }
    }

    /// Whether these records are so old that the reader's timeouts would fire before it reaches the last heartbeat.
    fn is_far_behind(&self, tail: &Tail, records: &[Record]) -> bool {
        let is_old = |record: &Record| {
            let ceiling = Timestamp(record.header.aux).plus_ns(BEHIND_NS);
            record.header.kind == RecordKind::Clock && tail.beat.is_some_and(|beat| ceiling < beat.reading)
        };
        self.start.may_replay && records.iter().any(is_old)
    }

    fn omit_held_body(&self, record: &mut Record) {
        let id = record.header.id;
        let covers = |held: &CommandId| held.incarnation == id.incarnation && id.counter <= held.counter;
        if record.header.kind == RecordKind::Propose && self.start.bodies.iter().any(covers) {
            (record.salt, record.body) = ([0; 32], Bytes::new());
        }
    }

    /// A heartbeat that is true of the records sent so far. Without one, the reader could neither execute nor forget a
    /// command until it had all of them in memory.
    fn replayed_beat(&mut self, tail: &Tail, records: &[Record]) -> Option<Beat> {
        self.replayed_len += records.iter().map(len_of).sum::<usize>() as u64;
        let recorded = records.iter().filter(|record| record.header.kind == RecordKind::Clock);
        self.promise = recorded.map(|record| record.header.timestamp).fold(self.promise, Timestamp::max);
        let present = tail.beat?;
        let promise = match self.start.mutant.filter(|_| dace::Core::HAS_MUTANTS) {
            Some(CatchUpMutant::ReplaysPresentPromise) => present.promise,
            Some(CatchUpMutant::ReplaysNoPromise) => Timestamp::ZERO,
            _ => self.promise,
        };
        Some(Beat { appended: self.after, durable: self.after.min(present.durable), promise, ..present })
    }
}

/// Accepts consecutive records for as long as they fit into one piece.
fn fits_piece() -> impl FnMut(&&Record) -> bool {
    let mut len = 0;
    move |record| {
        let is_first = len == 0;
        len += len_of(record);
        is_first || len <= PIECE_LEN_MAX
    }
}

#[cfg(test)]
mod tests {
    use types::journal::RecordHeader;
    use types::{Epoch, Incarnation};

    use super::*;
    use crate::tail::Heartbeat;

    const READER: ReplicaId = ReplicaId(2);
    const T0: Timestamp = Timestamp::ZERO;

    fn record(position: u64, len: usize) -> Record {
        let header = RecordHeader {
            kind: RecordKind::Ack,
            flags: 0,
            epoch: Epoch(1),
            position,
            id: CommandId::default(),
            timestamp: T0,
            ballot: 0,
            aux: 0,
            body_len: 0,
            body_hash: [0; 32],
        };
        Record { header, salt: [0; 32], body: Bytes::from(vec![0; len]) }
    }

    fn heartbeat(appended: u64, durable: u64, when_durable: u64) -> Heartbeat {
        let base =
            PeerBase { position: 0, cut: T0, incarnation: Incarnation(0), opened: 0, opened_at: T0, counter: None };
        let beat = Beat { appended, durable, promise: T0, reading: T0, stored: T0 };
        Heartbeat { beat, base, is_quiet: false, readers: vec![READER], when_durable }
    }

    fn publish(tail: &mut Tail, appended: u64, durable: u64) {
        assert_eq!(tail.publish(heartbeat(appended, durable, 0)), [READER]);
    }

    fn publish_trimmed(tail: &mut Tail, appended: u64, durable: u64, position: u64) {
        let heartbeat = heartbeat(appended, durable, 0);
        assert_eq!(tail.publish(Heartbeat { base: PeerBase { position, ..heartbeat.base }, ..heartbeat }), [READER]);
    }

    /// The positions in each piece until the feed waits, and whether the piece has a heartbeat.
    fn pieces(feed: &mut Feed, tail: &Tail) -> Vec<(Vec<u64>, bool)> {
        let next = || match feed.next(tail) {
            FeedStep::Send(piece) => {
                Some((piece.records.iter().map(|record| record.header.position).collect(), piece.beat.is_some()))
            }
            FeedStep::Wait => None,
            read @ FeedStep::Read { .. } => panic!("{read:?}"),
        };
        core::iter::from_fn(next).collect()
    }

    #[test]
    fn a_reader_gets_each_record_and_each_heartbeat_once() {
        let (mut tail, mut feed) = (Tail::new(usize::MAX), Feed::new(READER, 1, Start::after(4)));
        (5..=9).for_each(|position| tail.push(record(position, 10)));
        assert_eq!(pieces(&mut feed, &tail), []);
        publish(&mut tail, 8, 6);
        assert_eq!(pieces(&mut feed, &tail), [(vec![5, 6, 7, 8], true)]);
        publish(&mut tail, 9, 9);
        assert_eq!(pieces(&mut feed, &tail), [(vec![9], true)]);
        publish(&mut tail, 9, 9);
        assert_eq!(pieces(&mut feed, &tail), [(vec![], true)]);
    }

    #[test]
    fn a_flush_releases_the_heartbeat_that_waits_for_it_and_no_later_one_takes_that_back() {
        let (mut tail, mut feed) = (Tail::new(usize::MAX), Feed::new(READER, 1, Start::after(0)));
        (1..=2).for_each(|position| tail.push(record(position, 10)));
        assert_eq!(tail.publish(heartbeat(2, 0, 2)), []);
        tail.push(record(3, 10));
        assert_eq!(tail.flushed(1), []);
        assert_eq!(tail.flushed(3), [READER]);
        assert_eq!(tail.beat.map(|beat| (beat.appended, beat.durable)), Some((3, 3)));
        assert_eq!(tail.publish(heartbeat(3, 1, 3)), [READER], "the driver has not heard of the flush yet");
        let FeedStep::Send(piece) = feed.next(&tail) else { panic!("no piece") };
        assert_eq!((piece.records.len(), piece.beat.map(|beat| beat.durable)), (3, Some(3)));
        assert_eq!(tail.flushed(3), []);
    }

    #[test]
    fn pieces_are_bounded_and_only_the_last_has_the_heartbeat() {
        let mut tail = Tail::new(usize::MAX);
        (1..=3).for_each(|position| tail.push(record(position, PIECE_LEN_MAX / 2)));
        publish(&mut tail, 3, 3);
        assert_eq!(
            pieces(&mut Feed::new(READER, 1, Start::after(0)), &tail),
            [(vec![1], false), (vec![2], false), (vec![3], true)]
        );
    }

    #[test]
    fn a_body_is_left_out_only_for_the_readers_that_have_it() {
        let mut tail = Tail::new(usize::MAX);
        (1..=2).for_each(|position| tail.push(record(position, 10)));
        tail.omit_body(2, vec![READER]);
        publish(&mut tail, 2, 2);
        for (reader, expected) in [(READER, [10, 0]), (ReplicaId(3), [10, 10])] {
            let FeedStep::Send(piece) = Feed::new(reader, 1, Start::after(0)).next(&tail) else { panic!("no piece") };
            assert_eq!(piece.records.iter().map(|record| record.body.len()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_reader_that_starts_over_gets_no_trimmed_record() {
        let mut tail = Tail::new(usize::MAX);
        (1..=5).for_each(|position| tail.push(record(position, 10)));
        publish_trimmed(&mut tail, 5, 5, 3);
        let mut feed = Feed::new(READER, 1, Start::after(0));
        assert_eq!(feed.next(&tail), FeedStep::Read { after: 0, until: 3 });
        assert!(feed.handle_read(&tail, Vec::new()).is_ok_and(|piece| piece.base.is_some()));
        assert_eq!(pieces(&mut feed, &tail), [(vec![4, 5], true)]);
    }

    #[test]
    fn only_durable_records_leave_the_tail_and_are_then_read_from_disk() {
        let mut tail = Tail::new(1000);
        (1..=6).for_each(|position| tail.push(record(position, 300)));
        publish(&mut tail, 6, 4);
        assert_eq!(pieces(&mut Feed::new(READER, 1, Start::after(0)), &tail), [(vec![1, 2, 3, 4, 5, 6], true)]);
        tail.push(record(7, 300));
        publish_trimmed(&mut tail, 7, 4, 3);
        let mut feed = Feed::new(READER, 1, Start::after(0));
        assert_eq!(feed.next(&tail), FeedStep::Read { after: 0, until: 4 });
        assert!(feed.handle_read(&tail, Vec::new()).is_ok_and(|piece| piece.base.is_some()));
        assert_eq!(feed.next(&tail), FeedStep::Read { after: 3, until: 4 });
        assert_eq!(feed.handle_read(&tail, Vec::new()), Err(FeedBehind));
        assert!(feed.handle_read(&tail, vec![record(4, 300)]).is_ok_and(|piece| piece.base.is_none()));
        assert_eq!(pieces(&mut feed, &tail), [(vec![5, 6, 7], true)]);
    }

    #[test]
    fn trimmed_records_wait_for_a_grant_and_carry_the_promise_that_was_recorded() {
        let mut tail = Tail::new(usize::MAX);
        tail.push(record(4, 10));
        publish_trimmed(&mut tail, 4, 4, 3);
        let mut feed = Feed::new(READER, 1, Start { may_replay: true, ..Start::after(0) });
        assert_eq!(pieces(&mut feed, &tail), [(vec![], true)]);
        tail.grant(READER, 1, 1);
        assert_eq!(feed.next(&tail), FeedStep::Read { after: 0, until: 3 });
        let mut read = vec![record(1, 0), record(2, PIECE_LEN_MAX), record(3, PIECE_LEN_MAX)];
        (read[0].header.kind, read[0].header.timestamp) = (RecordKind::Clock, Timestamp(7));
        let beat = feed.handle_read(&tail, read).ok().and_then(|piece| piece.beat);
        assert_eq!(beat.map(|beat| (beat.appended, beat.durable, beat.promise)), Some((1, 1, Timestamp(7))));
        assert_eq!(pieces(&mut feed, &tail), []);
        tail.grant(READER, 1, u64::MAX);
        tail.grant(READER, 1, 2);
        assert_eq!(pieces(&mut feed, &tail), [(vec![2], true), (vec![3], true), (vec![4], true)]);
        assert!(!feed.is_replaying);
    }
}
