//! Spaces the flushes and proposals of a busy replica by a small part of the distance to its quorum
//! (`docs/internals/consensus.md`, "Batches").
//!
//! A flush costs a signature, a packet to each peer and a turn at each of them, whatever it holds. Where a write takes a
//! long round trip anyway, a short wait lets many records share that cost. Waits count from the previous flush or
//! proposal and allow a burst, so a light load never waits.

use dace::SlowMutant;
use types::Epoch;

/// Nearer quorums gain nothing: the waits would be shorter than a flush.
const DISTANCE_NS_MIN: u64 = 8_000_000;
/// Keeps the waits well below the interval of heartbeats.
const INTERVAL_NS_MAX: u64 = 16_000_000;
/// The interval grows by this part of the queueing delay. A write waits about five intervals, so the waits cannot
/// sustain themselves.
const QUEUEING_PARTS: u64 = 16;
/// Queueing lengthens the interval to at most this multiple.
const GROWTH_MAX: u64 = 4;
/// Proposals are this many flush intervals apart.
const FLUSHES_PER_PROPOSAL: u64 = 2;
/// So many flushes, or proposals, may follow each other at once after a pause.
const BURST: u64 = 6;
/// The time over which the fastest write is taken.
const WINDOW_NS: u64 = 100_000_000;

#[derive(Default)]
pub(crate) struct Spacing {
    /// The round trip to the nearest majority.
    distance_ns: u64,
    /// The interval between flushes without queueing. Zero if nothing is spaced.
    shortest_ns: u64,
    /// The lowest latency of a write, and the epoch in which that was measured.
    fastest: Option<(Epoch, u64)>,
    window_end_ns: u64,
    window_lowest_ns: Option<u64>,
    /// How much slower than that even the fastest writes of the recent windows were.
    queueing_ns: u64,
    flushes: Bucket,
    proposals: Bucket,
    pub(crate) mutant: Option<SlowMutant>,
}

/// A token bucket.
#[derive(Default)]
struct Bucket {
    /// When it is full again.
    full_ns: u64,
    /// When it has the next token.
    next_ns: u64,
}

impl Bucket {
    fn take(&mut self, now_ns: u64, interval_ns: u64) {
        self.full_ns = (self.full_ns.max(now_ns) + interval_ns).min(now_ns + BURST * interval_ns);
        self.next_ns = self.full_ns.saturating_sub((BURST - 1) * interval_ns);
    }
}

impl Spacing {
    /// Takes the round trip to the nearest majority, and [`crate::Timers::flushes_per_round_trip`].
    pub(crate) fn set_distance(&mut self, distance_ns: u64, flushes: u64) {
        self.distance_ns = distance_ns;
        self.shortest_ns = distance_ns.checked_div(flushes).filter(|_| distance_ns >= DISTANCE_NS_MIN).unwrap_or(0);
    }

    /// A proposal was executed `latency_ns` after it was made.
    pub(crate) fn observe(&mut self, epoch: Epoch, latency_ns: u64) {
        let earlier = self.fastest.filter(|(of, _)| *of >= epoch).unwrap_or((epoch, latency_ns));
        self.fastest = Some((earlier.0, earlier.1.min(latency_ns)));
        self.window_lowest_ns = Some(self.window_lowest_ns.map_or(latency_ns, |lowest| lowest.min(latency_ns)));
    }

    /// Closes the window if it is over.
    pub(crate) fn tick(&mut self, now_ns: u64) {
        if now_ns >= self.window_end_ns {
            self.window_end_ns = now_ns + WINDOW_NS;
            // Without a near member that is slow or down, the majority is farther away. That is no queue.
            let distance_ns = if self.mutant == Some(SlowMutant::DistanceCountsAsQueue) { 0 } else { self.distance_ns };
            let base_ns = self.fastest.map_or(0, |(_, fastest_ns)| fastest_ns).max(distance_ns);
            let queueing_ns = self.window_lowest_ns.take().map_or(0, |lowest_ns| lowest_ns.saturating_sub(base_ns));
            self.queueing_ns = (3 * self.queueing_ns + queueing_ns) / 4;
        }
    }

    pub(crate) fn flushed(&mut self, now_ns: u64) {
        self.flushes.take(now_ns, self.interval_ns());
    }

    pub(crate) fn proposed(&mut self, now_ns: u64) {
        self.proposals.take(now_ns, FLUSHES_PER_PROPOSAL * self.interval_ns());
    }

    /// The earliest time for the next turn, which will probably flush.
    pub(crate) fn next_turn_ns(&self) -> u64 {
        self.flushes.next_ns
    }

    /// The earliest time for the next batch of puts. It joins a turn that comes a little before its time.
    pub(crate) fn next_proposal_ns(&self) -> u64 {
        self.proposals.next_ns.saturating_sub(self.interval_ns() / 2)
    }

    fn interval_ns(&self) -> u64 {
        let grown_ns = self.shortest_ns + self.queueing_ns / QUEUEING_PARTS;
        grown_ns.min(GROWTH_MAX * self.shortest_ns).min(INTERVAL_NS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn at_distance(distance_ms: u64) -> Spacing {
        let mut spacing = Spacing::default();
        spacing.set_distance(distance_ms * MS, 32);
        spacing
    }

    /// The waits in milliseconds of flushes that are each wanted `gap_ms` after the last one.
    fn waits(spacing: &mut Spacing, gap_ms: u64) -> [u64; 8] {
        let mut now_ns = 10_000 * MS;
        [(); 8].map(|()| {
            now_ns += gap_ms * MS;
            let wait_ns = spacing.next_turn_ns().saturating_sub(now_ns);
            now_ns += wait_ns;
            spacing.flushed(now_ns);
            wait_ns / MS
        })
    }

    #[test]
    fn only_a_sustained_load_at_a_distance_waits() {
        assert_eq!(waits(&mut at_distance(96), 0), [0, 0, 0, 0, 0, 0, 3, 3]);
        assert_eq!(waits(&mut at_distance(96), 3), [0; 8]);
        assert_eq!(waits(&mut at_distance(2), 0), [0; 8]);
    }

    #[test]
    fn queueing_lengthens_the_interval_within_a_limit_and_only_while_it_lasts() {
        let (mut spacing, mut now_ns) = (at_distance(96), 0);
        let intervals = [100, 165, 900, 100].map(|latency_ms| {
            for _ in 0..60 {
                now_ns += WINDOW_NS;
                spacing.observe(Epoch(1), latency_ms * MS);
                spacing.observe(Epoch(1), 2_000 * MS);
                spacing.tick(now_ns);
            }
            spacing.interval_ns() / MS
        });
        assert_eq!(intervals, [3, 7, 12, 3]);
    }

    #[test]
    fn a_majority_that_moves_away_is_not_taken_for_a_queue() {
        let intervals = [None, Some(SlowMutant::DistanceCountsAsQueue)].map(|mutant| {
            let mut spacing = Spacing { mutant, ..at_distance(64) };
            spacing.observe(Epoch(1), 66 * MS);
            spacing.set_distance(224 * MS, 32);
            for window in 0..60 {
                spacing.observe(Epoch(1), 226 * MS);
                spacing.tick(window * WINDOW_NS);
            }
            spacing.interval_ns() / MS
        });
        assert_eq!(intervals, [7, 16]);
    }
}
