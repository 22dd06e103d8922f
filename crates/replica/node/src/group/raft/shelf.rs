//! The in-memory index of the log: the journal position of each entry, and the newest entries themselves. No IO.

use std::collections::{BTreeMap, VecDeque};

use openraft::EntryPayload;
use store::journal::Record;
use types::Timestamp;
use types::limits::PEER_TAIL_LEN_MAX;
use types::time::TICK_NS;

use super::record::{self, Base, Installed, Place, Voters, members_of, stored_members};
use super::{Entry, LogId, StoredMembers, Vote};

/// An entry.
pub(super) struct Slot {
    term: u64,
    /// Of its record in the journal.
    pub(super) position: u64,
    /// Of the last command up to it, and of the last end of a block.
    timestamp: Timestamp,
    closed: Timestamp,
    /// `None`: it is in the journal only.
    pub(super) entry: Option<Entry>,
}

/// See the file's documentation.
#[derive(Default)]
pub(super) struct Shelf {
    purged: Option<Place>,
    /// As in [`Slot`], of the last entry that was purged.
    timestamp: Timestamp,
    closed: Timestamp,
    /// Behind what was purged, dense.
    slots: VecDeque<Slot>,
    /// How many of them, from the first, are in the journal only; and bytes of the others.
    cold: usize,
    len: usize,
    /// By index. Of those at or below what was purged, the last one.
    members: BTreeMap<u64, (u64, Voters)>,
}

impl Shelf {
    /// Behind what was purged.
    pub(super) fn behind(base: &Base) -> Self {
        let members = base.members.iter().map(|(Place(term, index), voters)| (*index, (*term, voters.clone())));
        Self {
            purged: base.purged,
            timestamp: base.timestamp,
            closed: base.closed,
            members: members.collect(),
            ..Self::default()
        }
    }

    fn first(&self) -> u64 {
        self.purged.map_or(0, |Place(_, index)| index + 1)
    }

    pub(super) fn next(&self) -> u64 {
        self.first() + self.slots.len() as u64
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged.map(Into::into)
    }

    pub(super) fn last(&self) -> Option<LogId> {
        let last = self.slots.back().map(|slot| Place(slot.term, self.next() - 1));
        last.or(self.purged).map(Into::into)
    }

    /// Timestamps of the last command, and of the last end of a block.
    pub(super) fn ends(&self) -> (Timestamp, Timestamp) {
        self.slots.back().map_or((self.timestamp, self.closed), |slot| (slot.timestamp, slot.closed))
    }

    /// Whether there are commands behind the last end of a block.
    pub(super) fn is_open(&self) -> bool {
        let (timestamp, closed) = self.ends();
        timestamp > closed
    }

    /// Stamps commands that this replica appends as the leader: timestamps rise, near the wall clock. Where the last block began a while
    /// ago, it ends with the last of them.
    pub(super) fn stamp(&self, entries: &mut [Entry], now: Timestamp) {
        let (mut timestamp, mut closed) = self.ends();
        let mut last = None;
        for entry in entries {
            let EntryPayload::Normal(order) = &mut entry.payload else { continue };
            if order.timestamp != Timestamp::ZERO {
                continue;
            }
            order.timestamp = now.max(timestamp.next());
            timestamp = order.timestamp;
            order.closes |= order.is_reconfig();
            if order.closes {
                closed = timestamp;
            }
            last = Some(order);
        }
        if let Some(last) = last {
            last.closes |= timestamp.0.saturating_sub(closed.0) >= TICK_NS;
        }
    }

    /// Appends an entry whose record has this position, in place of what may stand there.
    pub(super) fn push(&mut self, entry: Entry, position: u64) -> Record {
        let Place(term, index) = entry.log_id.into();
        self.truncate(index);
        assert_eq!(index, self.next(), "the log has no holes");
        let (mut timestamp, mut closed) = self.ends();
        match &entry.payload {
            EntryPayload::Normal(order) => {
                timestamp = order.timestamp;
                if order.closes {
                    closed = timestamp;
                }
            }
            EntryPayload::Membership(members) => {
                self.members.insert(index, (term, members.into()));
            }
            EntryPayload::Blank => {}
        }
        let record = record::of_entry(&entry, position, timestamp);
        self.len += len_of(&entry);
        self.slots.push_back(Slot { term, position, timestamp, closed, entry: Some(entry) });
        record
    }

    /// Lets go of the oldest entries that are durable, where too much is in memory.
    pub(super) fn cool(&mut self, durable: u64) {
        while self.len > PEER_TAIL_LEN_MAX
            && let Some(slot) = self.slots.get_mut(self.cold).filter(|slot| slot.position <= durable)
        {
            self.len -= slot.entry.take().as_ref().map_or(0, len_of);
            self.cold += 1;
        }
    }

    /// Drops the entries from an index on.
    pub(super) fn truncate(&mut self, from: u64) {
        while self.next() > from
            && let Some(slot) = self.slots.pop_back()
        {
            self.len -= slot.entry.as_ref().map_or(0, len_of);
        }
        self.cold = self.cold.min(self.slots.len());
        let first = self.first();
        self.members.retain(|index, _| *index < from || *index < first);
    }

    /// Drops the entries up to a place and with it. `timestamp`: of the state there, where the log has no such entry.
    pub(super) fn purge(&mut self, upto: Place, timestamp: Timestamp) {
        if upto.1 < self.first() {
            return;
        }
        let known = self.slot(upto.1).filter(|slot| slot.term == upto.0).map(|slot| (slot.timestamp, slot.closed));
        (self.timestamp, self.closed) = known.unwrap_or((timestamp, timestamp));
        while self.first() <= upto.1
            && let Some(slot) = self.slots.pop_front()
        {
            self.len -= slot.entry.as_ref().map_or(0, len_of);
            self.cold = self.cold.saturating_sub(1);
            self.purged = Some(Place(slot.term, self.first()));
        }
        if known.is_none() {
            // Another entry stands there, and what is behind it belongs to that.
            self.slots.clear();
            (self.cold, self.len) = (0, 0);
        }
        self.purged = Some(upto);
        let last = self.members.range(..=upto.1).next_back().map(|(index, _)| *index).unwrap_or(0);
        self.members.retain(|index, _| *index >= last);
    }

    /// What is to stand for what was purged.
    pub(super) fn base(&self, incarnation: types::Incarnation, vote: Option<Vote>) -> Base {
        let at = self.purged.map_or(0, |Place(_, index)| index);
        Base {
            incarnation,
            vote: vote.map(Into::into),
            purged: self.purged,
            timestamp: self.timestamp,
            closed: self.closed,
            members: members_of(&self.members_at(at)),
        }
    }

    /// The position of the first record that is still needed.
    pub(super) fn needed_from(&self) -> Option<u64> {
        self.slots.front().map(|slot| slot.position)
    }

    pub(super) fn slot(&self, index: u64) -> Option<&Slot> {
        let at = usize::try_from(index.checked_sub(self.first())?).ok()?;
        self.slots.get(at)
    }

    /// The entry that ended the block of a cut; `None`: the log does not know it.
    pub(super) fn place_of(&self, cut: Timestamp) -> Option<LogId> {
        if cut == self.timestamp && self.purged.is_some() {
            return self.purged();
        }
        let at = self.slots.partition_point(|slot| slot.timestamp < cut);
        let slot = self.slots.get(at).filter(|slot| slot.timestamp == cut)?;
        Some(Place(slot.term, self.first() + at as u64).into())
    }

    /// The members as an entry finds them, itself included.
    pub(super) fn members_at(&self, index: u64) -> StoredMembers {
        let last = self.members.range(..=index).next_back();
        let said = last.map(|(index, (term, voters))| (Place(*term, *index), voters.clone()));
        stored_members(said).expect("they were members when they were written")
    }

    /// Learns the members as of an installed state. Where the log does not lead there, what it says of members may never have counted.
    pub(super) fn learn(&mut self, installed: &Installed) {
        let Place(term, index) = installed.at.into();
        if self.slot(index).is_none_or(|slot| slot.term != term) {
            self.members.clear();
        }
        if let Some((Place(term, index), voters)) = members_of(&installed.members) {
            self.members.insert(index, (term, voters));
        }
    }

    /// Goes on behind an installed state.
    pub(super) fn skip_to(&mut self, installed: &Installed) {
        let at: Place = installed.at.into();
        if at.1 >= self.first() {
            self.learn(installed);
            self.purge(at, installed.cut);
        }
    }

    /// Whether this replica is the only voter that the log knows; or the log is empty.
    pub(super) fn is_lone(&self, replica: u32) -> bool {
        self.members_at(u64::MAX).membership().voter_ids().all(|voter| voter == replica)
    }
}

fn len_of(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(order) => order.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 256,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use bytes::Bytes;
    use types::{CommandId, Incarnation};

    use super::super::Members;
    use super::super::order::Order;
    use super::*;

    fn entry(term: u64, index: u64) -> Entry {
        let id = CommandId { counter: index, ..CommandId::default() };
        let order = Order::read(id, (Timestamp::ZERO, false), [0; 32], Bytes::from_static(b"\0\x01\0\x01x"));
        Entry { log_id: Place(term, index).into(), payload: EntryPayload::Normal(order) }
    }

    fn append(shelf: &mut Shelf, entries: &[(u64, u64)], now: u64) {
        let mut entries: Vec<Entry> = entries.iter().map(|(term, index)| entry(*term, *index)).collect();
        shelf.stamp(&mut entries, Timestamp(now));
        for entry in entries {
            let position = 100 + shelf.next();
            shelf.push(entry, position);
        }
    }

    #[test]
    fn stamps_rise_whatever_the_clock_does_and_blocks_end_every_tick() {
        let mut shelf = Shelf::default();
        append(&mut shelf, &[(1, 0), (1, 1), (1, 2)], 5 * TICK_NS);
        let (last, closed) = shelf.ends();
        assert_eq!((last, closed), (Timestamp(5 * TICK_NS + 2), Timestamp(5 * TICK_NS + 2)));
        append(&mut shelf, &[(1, 3)], TICK_NS);
        assert_eq!(shelf.ends(), (Timestamp(5 * TICK_NS + 3), closed), "the clock was set back");
        assert!(shelf.is_open());
        append(&mut shelf, &[(1, 4)], 6 * TICK_NS + 2);
        assert!(!shelf.is_open());
        assert_eq!(shelf.place_of(closed), Some(Place(1, 2).into()));
        assert_eq!(shelf.place_of(Timestamp(7)), None);
    }

    #[test]
    fn behind_an_installed_state_nothing_is_left_of_another_order() {
        let voters = |voter: u32| Voters(vec![vec![voter]], vec![voter]);
        let state = |term, index, cut| Installed {
            cut: Timestamp(cut),
            at: Place(term, index).into(),
            members: stored_members(Some((Place(1, 0), voters(7)))).unwrap(),
        };
        let members = |at| EntryPayload::Membership(Members::try_from(at).unwrap());
        let mut shelf = Shelf::default();
        append(&mut shelf, &[(1, 0), (1, 1), (1, 2)], TICK_NS);
        shelf.push(Entry { log_id: Place(1, 3).into(), payload: members(voters(8)) }, 103);
        append(&mut shelf, &[(1, 4)], TICK_NS);
        // The log leads there: what is behind it stays.
        shelf.skip_to(&state(1, 1, 50));
        assert_eq!((shelf.purged(), shelf.next()), (Some(Place(1, 1).into()), 5));
        assert!(shelf.is_lone(8));
        shelf.skip_to(&state(1, 0, 40));
        assert!(shelf.is_lone(8), "that was before");
        // It had another order there.
        shelf.skip_to(&state(2, 2, 60));
        assert_eq!((shelf.last(), shelf.next()), (Some(Place(2, 2).into()), 3));
        assert!(shelf.is_lone(7));
    }

    #[test]
    fn what_is_purged_or_truncated_is_gone_and_the_rest_is_where_it_was() {
        let mut shelf = Shelf::default();
        append(&mut shelf, &[(1, 0), (1, 1), (1, 2), (1, 3)], TICK_NS);
        shelf.truncate(3);
        append(&mut shelf, &[(2, 3), (2, 4)], 3 * TICK_NS);
        let cut = shelf.ends().1;
        shelf.purge(Place(1, 1), Timestamp::ZERO);
        assert_eq!((shelf.purged(), shelf.last()), (Some(Place(1, 1).into()), Some(Place(2, 4).into())));
        assert!(shelf.slot(1).is_none() && shelf.slot(2).unwrap().position == 102);
        assert_eq!(shelf.needed_from(), Some(102));
        let base = shelf.base(Incarnation(1), None);
        assert_eq!(Shelf::behind(&base).next(), 2);
        // A snapshot that has another entry there, and one that is ahead of the log.
        shelf.purge(Place(3, 4), cut.next());
        assert_eq!((shelf.next(), shelf.place_of(cut.next())), (5, Some(Place(3, 4).into())));
        let later = cut.next().next();
        shelf.purge(Place(3, 9), later);
        assert_eq!((shelf.next(), shelf.ends()), (10, (later, later)));
        assert_eq!(shelf.place_of(later), Some(Place(3, 9).into()));
    }
}
