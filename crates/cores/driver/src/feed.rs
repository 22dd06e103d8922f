//! Cuts a journal into pieces for one reader: from the tail while the reader keeps up, and from disk when it is behind.

use dace::{Beat, PeerBase, Record};
use types::ReplicaId;

use crate::frame::Piece;
use crate::tail::{Tail, len_of};

/// The size of a piece from the tail, unless it is one record. A reader confirms only whole pieces, so with large ones
/// the writer would learn late that its window is free.
const PIECE_LEN_MAX: usize = 32 * 1024;

/// The position of one reader in a journal.
pub struct Feed {
    reader: ReplicaId,
    session: u64,
    /// The last position that was sent.
    after: u64,
    /// The seals up to this position were sent, or will not be.
    sealed: u64,
    /// The version of the tail whose heartbeat was sent last.
    version: u64,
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
    /// A feed of the records above position `after`.
    #[must_use]
    pub fn new(reader: ReplicaId, session: u64, after: u64) -> Self {
        Self { reader, session, after, sealed: after, version: 0 }
    }

    /// The member that it feeds.
    #[must_use]
    pub fn reader(&self) -> ReplicaId {
        self.reader
    }

    /// The next step. Records are sent only up to the last heartbeat.
    pub fn next(&mut self, tail: &Tail) -> FeedStep {
        let Some(beat) = tail.beat else { return FeedStep::Wait };
        if self.after >= beat.appended {
            let is_new = self.after == beat.appended && tail.version > self.version;
            self.version = tail.version;
            return if is_new {
                FeedStep::Send(self.piece(tail, None, Vec::new(), Some(beat)))
            } else {
                FeedStep::Wait
            };
        }
        let first = tail.records.front().map_or(beat.appended + 1, |record| record.header.position);
        if self.after + 1 < first {
            return FeedStep::Read { after: self.after, until: first - 1 };
        }
        let mut len = 0;
        let fits = |record: &&Record| {
            let is_first = len == 0;
            len += len_of(record);
            record.header.position <= beat.appended && (is_first || len <= PIECE_LEN_MAX)
        };
        let sent = usize::try_from(self.after + 1 - first).unwrap_or(usize::MAX);
        let records: Vec<Record> =
            tail.records.iter().skip(sent).take_while(fits).map(|record| tail.copy_for(self.reader, record)).collect();
        let is_last = records.last().is_some_and(|last| last.header.position == beat.appended);
        if is_last {
            self.version = tail.version;
        }
        FeedStep::Send(self.piece(tail, None, records, is_last.then_some(beat)))
    }

    /// Makes a piece of the records of a [`FeedStep::Read`]. If there are none, they were trimmed, and the piece carries
    /// the journal's base.
    pub fn handle_read(&mut self, tail: &Tail, records: Vec<Record>) -> Result<Piece, FeedBehind> {
        let base = tail.base.filter(|base| records.is_empty() && base.position > self.after);
        if records.is_empty() && base.is_none() {
            return Err(FeedBehind);
        }
        Ok(self.piece(tail, base, records, None))
    }

    fn piece(&mut self, tail: &Tail, base: Option<PeerBase>, records: Vec<Record>, beat: Option<Beat>) -> Piece {
        let last = records.last().map(|last| last.header.position);
        self.after = last.or(base.map(|base| base.position)).unwrap_or(self.after);
        let (sealed, durable) = (self.sealed, beat.map_or(self.sealed, |beat| beat.durable));
        self.sealed = durable;
        let unsent = tail.seals.range(tail.seals.partition_point(|seal| seal.last() <= sealed)..);
        let seals = unsent.take_while(|seal| seal.last() <= durable).copied().collect();
        Piece { session: self.session, base, records, beat, seals, is_quiet: tail.is_quiet && beat.is_some() }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::journal::{RecordHeader, RecordKind};
    use types::{CommandId, Epoch, Incarnation, Timestamp};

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
        let base = PeerBase { position: 0, cut: T0, incarnation: Incarnation(0), opened: 0, opened_at: T0 };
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
        let (mut tail, mut feed) = (Tail::new(usize::MAX), Feed::new(READER, 1, 4));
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
        let (mut tail, mut feed) = (Tail::new(usize::MAX), Feed::new(READER, 1, 0));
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
        assert_eq!(pieces(&mut Feed::new(READER, 1, 0), &tail), [(vec![1], false), (vec![2], false), (vec![3], true)]);
    }

    #[test]
    fn a_body_is_left_out_only_for_the_readers_that_have_it() {
        let mut tail = Tail::new(usize::MAX);
        (1..=2).for_each(|position| tail.push(record(position, 10)));
        tail.omit_body(2, vec![READER]);
        publish(&mut tail, 2, 2);
        for (reader, expected) in [(READER, [10, 0]), (ReplicaId(3), [10, 10])] {
            let FeedStep::Send(piece) = Feed::new(reader, 1, 0).next(&tail) else { panic!("no piece") };
            assert_eq!(piece.records.iter().map(|record| record.body.len()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_reader_that_starts_over_gets_no_trimmed_record() {
        let mut tail = Tail::new(usize::MAX);
        (1..=5).for_each(|position| tail.push(record(position, 10)));
        publish_trimmed(&mut tail, 5, 5, 3);
        let mut feed = Feed::new(READER, 1, 0);
        assert_eq!(feed.next(&tail), FeedStep::Read { after: 0, until: 3 });
        assert!(feed.handle_read(&tail, Vec::new()).is_ok_and(|piece| piece.base.is_some()));
        assert_eq!(pieces(&mut feed, &tail), [(vec![4, 5], true)]);
    }

    #[test]
    fn only_durable_records_leave_the_tail_and_are_then_read_from_disk() {
        let mut tail = Tail::new(1000);
        (1..=6).for_each(|position| tail.push(record(position, 300)));
        publish(&mut tail, 6, 4);
        assert_eq!(pieces(&mut Feed::new(READER, 1, 0), &tail), [(vec![1, 2, 3, 4, 5, 6], true)]);
        tail.push(record(7, 300));
        publish_trimmed(&mut tail, 7, 4, 3);
        let mut feed = Feed::new(READER, 1, 0);
        assert_eq!(feed.next(&tail), FeedStep::Read { after: 0, until: 4 });
        assert!(feed.handle_read(&tail, Vec::new()).is_ok_and(|piece| piece.base.is_some()));
        assert_eq!(feed.next(&tail), FeedStep::Read { after: 3, until: 4 });
        assert_eq!(feed.handle_read(&tail, Vec::new()), Err(FeedBehind));
        assert!(feed.handle_read(&tail, vec![record(4, 300)]).is_ok_and(|piece| piece.base.is_none()));
        assert_eq!(pieces(&mut feed, &tail), [(vec![5, 6, 7], true)]);
    }
}
