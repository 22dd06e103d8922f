//! The work that measuring has found, with the least redundant chunks first.
//!
//! The queue has one limit for the work that restores redundancy and one for the rest, so that repairs without space cannot
//! displace the removals that would free it. What does not fit leaves its prefix unsettled, and a later round finds it again.

use std::collections::BTreeMap;

use crate::census::{PREFIXES, RECORD_IDS_MAX, Tally};

/// Why work is queued, from the most to the least urgent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Urgency {
    /// A chunk lacks redundancy, and survives this many more failures.
    Repair(u8),
    /// A chunk has pieces that only take space.
    Removal,
    /// A chunk is safe, and belongs elsewhere.
    Move,
}

impl Urgency {
    /// The limit under which the work counts. See [`Tally::queued_chunks`].
    fn kind(self) -> usize {
        usize::from(!matches!(self, Self::Repair(_)))
    }
}

/// Names a batch while it runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket {
    /// The urgency of the batch.
    pub urgency: Urgency,
    number: u64,
    /// The prefix of its bodies.
    pub prefix: u8,
}

/// Batches of repairs of type `T`, and the tallies of their prefixes.
pub struct Queue<T> {
    waiting: BTreeMap<Ticket, (usize, T)>,
    kinds: [Kind; 2],
    chunks_max: usize,
    prefixes: Vec<Prefix>,
    /// The batches that wait or run, by urgency.
    open: BTreeMap<Urgency, usize>,
    next_number: u64,
    /// The prefix with which the next choice among equals begins.
    turn: u8,
}

/// The work under one limit.
#[derive(Clone, Copy, Default)]
struct Kind {
    waiting_chunks: usize,
    /// The most urgent work that did not fit.
    dropped: Option<Urgency>,
    /// Whether a batch has completed its chunks since then. Work that only fails can wait for the next regular round.
    has_progressed: bool,
}

#[derive(Clone, Default)]
struct Prefix {
    /// The bodies that are in no batch.
    rest: Tally,
    /// The bodies of each waiting or running batch, as they were measured.
    batches: BTreeMap<Ticket, Tally>,
}

impl<T> Queue<T> {
    /// A queue in which at most so many chunks of each kind wait.
    #[must_use]
    pub fn new(chunks_max: usize) -> Self {
        let prefixes = vec![Prefix::default(); PREFIXES];
        Self {
            waiting: BTreeMap::new(),
            kinds: Default::default(),
            chunks_max,
            prefixes,
            open: BTreeMap::new(),
            next_number: 0,
            turn: 0,
        }
    }

    /// Begins a prefix afresh with the bodies that need no work. Its earlier batches are dropped, also the running ones.
    pub fn reset(&mut self, prefix: u8, rest: Tally) {
        let new = Prefix { rest, batches: BTreeMap::new() };
        for ticket in std::mem::replace(&mut self.prefixes[usize::from(prefix)], new).batches.into_keys() {
            self.close(ticket);
        }
    }

    /// Adds a batch. Beyond the limit, the least urgent batches are dropped.
    pub fn push(&mut self, (prefix, urgency): (u8, Urgency), chunks: usize, mut tally: Tally, batch: T) {
        let kind = urgency.kind();
        tally.queued_chunks[kind] = chunks as u64;
        let ticket = Ticket { urgency, number: self.next_number, prefix };
        self.next_number += 1;
        self.prefixes[usize::from(prefix)].batches.insert(ticket, Tally { is_unsettled: true, ..tally });
        *self.open.entry(urgency).or_default() += 1;
        self.waiting.insert(ticket, (chunks, batch));
        self.kinds[kind].waiting_chunks += chunks;
        while self.kinds[kind].waiting_chunks > self.chunks_max.max(chunks) {
            let Some(last) = self.waiting.keys().rfind(|ticket| ticket.urgency.kind() == kind).copied() else { break };
            self.note_dropped(last.urgency);
            self.abandon(last);
        }
    }

    /// Chooses among prefixes with valid records those that are worth measuring now: the least redundant first, and otherwise
    /// in turn, until the work that their records name would fill the queue.
    pub fn choose(&mut self, mut candidates: Vec<(u8, &Tally)>) -> Vec<u8> {
        let margin = |tally: &Tally| tally.survival.holders.into_iter().chain(tally.survival.vaults).min();
        candidates.sort_by_key(|(prefix, tally)| (margin(tally), prefix.wrapping_sub(self.turn)));
        let mut free = self.kinds.map(|kind| self.chunks_max.saturating_sub(kind.waiting_chunks) as u64);
        let mut left_out = None;
        candidates.retain(|(prefix, tally)| {
            let wanted = tally.queued_chunks;
            let fits = wanted == [0; 2] || wanted.iter().zip(free).any(|(wanted, free)| *wanted > 0 && free > 0);
            if fits {
                free = [0, 1].map(|kind| free[kind].saturating_sub(wanted[kind]));
            } else {
                left_out = left_out.or(Some(*prefix));
                let urgency = Urgency::Repair(margin(tally).map_or(0, |count| count.min(255) as u8));
                [urgency, Urgency::Move]
                    .into_iter()
                    .filter(|one| wanted[one.kind()] > 0)
                    .for_each(|one| self.note_dropped(one));
            }
            fits
        });
        self.turn = left_out.unwrap_or(self.turn);
        candidates.into_iter().map(|(prefix, _)| prefix).collect()
    }

    /// Takes the most urgent batch, if it is more urgent than `below`.
    pub fn pop(&mut self, below: Option<Urgency>) -> Option<(Ticket, T)> {
        let first = self.waiting.first_entry().filter(|first| below.is_none_or(|below| first.key().urgency < below))?;
        let (ticket, (chunks, batch)) = first.remove_entry();
        self.kinds[ticket.urgency.kind()].waiting_chunks -= chunks;
        Some((ticket, batch))
    }

    /// Whether a batch is still wanted.
    #[must_use]
    pub fn is_open(&self, ticket: Ticket) -> bool {
        self.prefixes[usize::from(ticket.prefix)].batches.contains_key(&ticket)
    }

    /// Records the state in which a batch has left its bodies. Returns the bytes of the chunks that had waited for a write.
    pub fn finish(&mut self, ticket: Ticket, tally: &Tally) -> u64 {
        let prefix = &mut self.prefixes[usize::from(ticket.prefix)];
        let Some(before) = prefix.batches.remove(&ticket) else { return 0 };
        let has_progressed = tally.repaired > before.repaired || tally.surplus < before.surplus;
        prefix.rest.merge(tally, RECORD_IDS_MAX);
        if !has_progressed {
            let kind = ticket.urgency.kind();
            prefix.rest.queued_chunks[kind] += before.queued_chunks[kind].saturating_sub(tally.queued_chunks[kind]);
        }
        self.kinds[ticket.urgency.kind()].has_progressed |= has_progressed;
        self.close(ticket);
        before.repair_len + before.move_len
    }

    /// Drops a batch, whose bodies stay as they were measured.
    pub fn abandon(&mut self, ticket: Ticket) {
        if let Some(tally) = self.prefixes[usize::from(ticket.prefix)].batches.get(&ticket).cloned() {
            self.finish(ticket, &tally);
        }
    }

    /// Whether work did not fit, and the queue has done all of its kind that was as urgent. It returns `true` once.
    pub fn take_refill(&mut self) -> bool {
        let mut is_due = false;
        for (at, kind) in self.kinds.iter_mut().enumerate() {
            let left = self.open.keys().find(|urgency| urgency.kind() == at);
            if kind.dropped.take_if(|dropped| left.is_none_or(|left| *left > *dropped)).is_some() {
                is_due |= std::mem::take(&mut kind.has_progressed);
            }
        }
        is_due
    }

    /// The most urgent work that waits or runs.
    #[must_use]
    pub fn most_urgent(&self) -> Option<Urgency> {
        self.open.keys().next().copied()
    }

    /// Whether a batch of this prefix waits or runs.
    #[must_use]
    pub fn is_busy(&self, prefix: u8) -> bool {
        !self.prefixes[usize::from(prefix)].batches.is_empty()
    }

    /// All bodies of a prefix.
    #[must_use]
    pub fn tally(&self, prefix: u8) -> Tally {
        let Prefix { rest, batches } = &self.prefixes[usize::from(prefix)];
        let mut all = rest.clone();
        batches.values().for_each(|tally| all.merge(tally, RECORD_IDS_MAX));
        all
    }

    fn note_dropped(&mut self, urgency: Urgency) {
        let dropped = &mut self.kinds[urgency.kind()].dropped;
        *dropped = Some(dropped.map_or(urgency, |earlier| earlier.min(urgency)));
    }

    fn close(&mut self, ticket: Ticket) {
        self.kinds[ticket.urgency.kind()].waiting_chunks -=
            self.waiting.remove(&ticket).map_or(0, |(chunks, _)| chunks);
        self.open.entry(ticket.urgency).and_modify(|count| *count -= 1);
        self.open.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn queue(chunks_max: usize) -> Queue<u8> {
        let mut queue = Queue::new(chunks_max);
        for (prefix, urgency) in (0..).zip([Urgency::Move, Urgency::Repair(1), Urgency::Removal, Urgency::Repair(0)]) {
            queue.push((prefix, urgency), 10, Tally { bodies: 1, ..Tally::default() }, prefix);
        }
        queue
    }

    #[test]
    fn the_least_redundant_chunks_come_first_and_are_dropped_last() {
        let order = |mut queue: Queue<u8>| std::iter::from_fn(|| Some(queue.pop(None)?.1)).collect::<Vec<_>>();
        assert_eq!(order(queue(40)), [3, 1, 2, 0]);
        assert_eq!(order(queue(10)), [3, 2]);
        let dropped = queue(10).tally(0);
        assert!(dropped.is_unsettled && dropped.queued_chunks == [0, 10] && !queue(10).is_busy(0));
    }

    #[test]
    fn only_work_that_succeeds_is_refilled_at_once() {
        for repaired in [0, 1] {
            let mut queue = queue(10);
            let (ticket, _) = queue.pop(None).unwrap();
            assert!(!queue.take_refill());
            queue.finish(ticket, &Tally { repaired, ..Tally::default() });
            assert_eq!(queue.take_refill(), repaired > 0);
        }
    }

    #[test]
    fn prefixes_take_turns_when_their_work_exceeds_the_queue() {
        let work = |queued_chunks| Tally { queued_chunks, ..Tally::default() };
        let tallies = [work([10, 0]), work([10, 0]), work([10, 0]), work([0, 10]), work([0, 0])];
        let mut queue = Queue::<()>::new(10);
        for expected in [[0, 3, 4], [1, 3, 4], [2, 3, 4]] {
            assert_eq!(queue.choose((0..).zip(&tallies).collect()), expected);
        }
    }

    #[test]
    fn a_batch_of_an_earlier_measurement_does_not_count() {
        let (mut queue, done) = (queue(40), Tally { bodies: 1, repaired: 1, ..Tally::default() });
        let ((old, _), (current, _)) = (queue.pop(None).unwrap(), queue.pop(None).unwrap());
        queue.reset(old.prefix, Tally::default());
        assert!(!queue.is_open(old) && queue.is_open(current));
        for ticket in [old, current] {
            queue.finish(ticket, &done);
        }
        assert_eq!([queue.tally(old.prefix), queue.tally(current.prefix)], [Tally::default(), done]);
        assert_eq!(queue.most_urgent(), Some(Urgency::Removal));
    }
}
