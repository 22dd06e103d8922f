//! The positions of one journal that a majority has read and this replica has not, each with the time of that news.

use std::collections::VecDeque;

use types::Epoch;

/// At this many positions, at least half of them are dropped.
const MARKS_MAX: usize = 256;

/// Equal links that are all full drift apart by seconds, through their losses. A lag that arose so counts this much less.
const OVERLOAD_FACTOR: u64 = 3;

/// A position in the journal of an epoch.
type Place = (Epoch, u64);

#[derive(Default)]
pub(super) struct Backlog {
    /// In rising order.
    marks: VecDeque<Mark>,
    heard_ns: u64,
    /// The newest position of an overloaded writer, until it is reached. Later records wait behind it, even after the load has ended.
    overloaded: Option<Place>,
}

struct Mark {
    place: Place,
    at_ns: u64,
    is_overloaded: bool,
}

impl Backlog {
    /// The writer has announced that a majority has read up to `place`.
    pub(super) fn announce(&mut self, now_ns: u64, place: Place, is_overloaded: bool, silence_ns_max: u64) {
        // The time of an outage, or of a pause of this process, says nothing about how quickly records arrive.
        if self.is_silent(now_ns, silence_ns_max) {
            self.marks.clear();
            self.overloaded = None;
        }
        self.heard_ns = now_ns;
        if self.marks.back().is_some_and(|newest| newest.place >= place) {
            return;
        }
        if self.marks.len() == MARKS_MAX {
            self.thin();
        }
        if is_overloaded {
            self.overloaded = Some(place);
        }
        self.marks.push_back(Mark { place, at_ns: now_ns, is_overloaded: self.overloaded.is_some() });
    }

    /// Forgets the positions that have been reached.
    pub(super) fn advance(&mut self, is_reached: impl Fn(Place) -> bool) {
        while self.marks.front().is_some_and(|mark| is_reached(mark.place)) {
            self.marks.pop_front();
        }
        self.overloaded = self.overloaded.filter(|place| !is_reached(*place));
    }

    /// The age of the oldest position at the last announcement. It does not grow while the writer is silent.
    pub(super) fn age_ns(&self) -> u64 {
        self.marks.front().map_or(0, |mark| self.heard_ns.saturating_sub(mark.at_ns))
    }

    /// The part of the age that counts against this replica.
    pub(super) fn blamed_ns(&self) -> u64 {
        self.age_ns() / if self.marks.front().is_some_and(|mark| mark.is_overloaded) { OVERLOAD_FACTOR } else { 1 }
    }

    pub(super) fn is_silent(&self, now_ns: u64, silence_ns_max: u64) -> bool {
        now_ns.saturating_sub(self.heard_ns) > silence_ns_max
    }

    /// Drops the marks that closely follow another, so that the rest cover the whole backlog evenly.
    fn thin(&mut self) {
        let (gap_ns, mut next_ns) = (self.age_ns() / (MARKS_MAX as u64 / 2) + 1, 0);
        self.marks.retain(|Mark { at_ns, .. }| {
            let is_kept = *at_ns >= next_ns;
            if is_kept {
                next_ns = at_ns + gap_ns;
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_backlog_of_a_day_takes_bounded_memory_and_keeps_its_age() {
        let mut backlog = Backlog::default();
        for second in 1..=86_400 {
            backlog.announce(second * SECOND, (Epoch(1), second), false, 5 * SECOND);
            assert!(backlog.marks.len() <= MARKS_MAX);
        }
        assert_eq!(backlog.age_ns(), 86_399 * SECOND);
        backlog.advance(|(_, position)| position <= 43_200);
        assert!((41_500..43_200).contains(&(backlog.age_ns() / SECOND)), "{}", backlog.age_ns());
    }

    #[test]
    fn an_overload_excuses_the_records_that_queue_behind_it_and_no_later_ones() {
        let mut backlog = Backlog::default();
        let announce = |backlog: &mut Backlog, second: u64| {
            backlog.announce(second * SECOND, (Epoch(1), second), second == 1, 5 * SECOND);
        };
        (1..=8).for_each(|second| announce(&mut backlog, second));
        backlog.advance(|(_, position)| position <= 1);
        assert_eq!((backlog.age_ns(), backlog.blamed_ns()), (6 * SECOND, 2 * SECOND));
        (9..=15).for_each(|second| announce(&mut backlog, second));
        backlog.advance(|(_, position)| position <= 8);
        assert_eq!(backlog.blamed_ns(), 6 * SECOND);
    }

    #[test]
    fn a_silence_is_no_lag() {
        let mut backlog = Backlog::default();
        backlog.announce(SECOND, (Epoch(1), 1), false, 5 * SECOND);
        backlog.announce(2 * SECOND, (Epoch(1), 1), false, 5 * SECOND);
        assert_eq!(backlog.age_ns(), SECOND);
        backlog.announce(60 * SECOND, (Epoch(1), 2), false, 5 * SECOND);
        assert_eq!(backlog.age_ns(), 0);
    }
}
