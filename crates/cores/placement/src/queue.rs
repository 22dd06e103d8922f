//! The work that measuring has found, with the least redundant chunks first.
//!
//! The queue has a limit. What does not fit leaves its prefix unsettled, and a later round finds it again.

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
    waiting_chunks: usize,
    chunks_max: usize,
    prefixes: Vec<Prefix>,
    /// The batches that wait or run, by urgency.
    open: BTreeMap<Urgency, usize>,
    next_number: u64,
    /// The most urgent work that did not fit.
    dropped: Option<Urgency>,
}

#[derive(Clone, Default)]
struct Prefix {
    /// The bodies that are in no batch.
    rest: Tally,
    /// The bodies of each waiting or running batch, as they were measured.
    batches: BTreeMap<Ticket, Tally>,
}

impl<T> Queue<T> {
    /// A queue in which at most so many chunks wait.
    #[must_use]
    pub fn new(chunks_max: usize) -> Self {
        let prefixes = vec![Prefix::default(); PREFIXES];
        Self {
            waiting: BTreeMap::new(),
            waiting_chunks: 0,
            chunks_max,
            prefixes,
            open: BTreeMap::new(),
            next_number: 0,
            dropped: None,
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
    pub fn push(&mut self, (prefix, urgency): (u8, Urgency), chunks: usize, tally: Tally, batch: T) {
        let ticket = Ticket { urgency, number: self.next_number, prefix };
        self.next_number += 1;
        self.prefixes[usize::from(prefix)].batches.insert(ticket, Tally { is_unsettled: true, ..tally });
        *self.open.entry(urgency).or_default() += 1;
        self.waiting.insert(ticket, (chunks, batch));
        self.waiting_chunks += chunks;
        while self.waiting_chunks > self.chunks_max && self.waiting.len() > 1 {
            let Some(last) = self.waiting.keys().next_back().copied() else { break };
            self.dropped = Some(self.dropped.map_or(last.urgency, |earlier| earlier.min(last.urgency)));
            self.abandon(last);
        }
    }

    /// Takes the most urgent batch, if it is more urgent than `below`.
    pub fn pop(&mut self, below: Option<Urgency>) -> Option<(Ticket, T)> {
        let first = self.waiting.first_entry().filter(|first| below.is_none_or(|below| first.key().urgency < below))?;
        let (ticket, (chunks, batch)) = first.remove_entry();
        self.waiting_chunks -= chunks;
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
        prefix.rest.merge(tally, RECORD_IDS_MAX);
        self.close(ticket);
        before.repair_len + before.move_len
    }

    /// Drops a batch, whose bodies stay as they were measured.
    pub fn abandon(&mut self, ticket: Ticket) {
        if let Some(tally) = self.prefixes[usize::from(ticket.prefix)].batches.get(&ticket).cloned() {
            self.finish(ticket, &tally);
        }
    }

    /// Whether work did not fit, and nothing as urgent is left. It returns `true` once.
    pub fn take_refill(&mut self) -> bool {
        let left = self.most_urgent();
        self.dropped.take_if(|dropped| left.is_none_or(|left| left > *dropped)).is_some()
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

    fn close(&mut self, ticket: Ticket) {
        self.waiting_chunks -= self.waiting.remove(&ticket).map_or(0, |(chunks, _)| chunks);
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
        assert_eq!(order(queue(20)), [3, 1]);
        let dropped = queue(20).tally(0);
        assert!(dropped.is_unsettled && dropped.bodies == 1 && !queue(20).is_busy(0));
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
