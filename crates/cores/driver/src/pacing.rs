//! Paces an overloaded loop (`docs/internals/consensus.md`, "Batches").
//!
//! A loop that acts on every input at once makes small batches, small flushes and small packets. That is right until the
//! CPU is the limit. From then on, letting inputs gather saves more queueing than it adds.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{Epoch, ReplicaId};

/// The time over which latencies are compared.
const WINDOW_NS: u64 = 100_000_000;
/// With fewer writes than this in a window, there is nothing to gather.
const WRITES_MIN: u32 = 32;
/// A queueing delay that has decayed below this is forgotten.
const DELAY_MIN: Duration = Duration::from_millis(2);
/// The pause is this part of the queueing delay. A write passes through six turns, so the pauses cannot sustain themselves.
const DELAY_PARTS: u32 = 8;
/// Less than the interval of heartbeats under load. Longer pauses leave cores idle.
const PAUSE_MAX: Duration = Duration::from_millis(2);
/// This many puts wait for no more.
pub(crate) const HELD_MAX: usize = types::command::Batch::LEN_MAX;
const HOLD_MAX: Duration = Duration::from_millis(20);

/// Detects a standing queue as CoDel does: even the fastest write of a window is much slower than a write can be.
#[derive(Default)]
pub struct Pacer {
    /// Distances are measured anew in each epoch, because its members differ.
    epoch: Option<Epoch>,
    /// The lowest latency of a write.
    fastest: Option<Duration>,
    /// The lowest round trip to each peer. A lease or a failure can make every write wait for the farthest one.
    round_trips: BTreeMap<ReplicaId, Duration>,
    window_end_ns: u64,
    window: Option<Window>,
    /// The mean queueing delay of the last window with a standing queue, halved for each window since.
    delay: Duration,
}

/// The latencies of the writes that were answered in one window.
struct Window {
    lowest: Duration,
    sum: Duration,
    writes: u32,
}

impl Pacer {
    /// A proposal with so many writes was answered `latency` after it was made.
    pub fn observe(&mut self, epoch: Epoch, writes: usize, latency: Duration) {
        if self.epoch < Some(epoch) {
            *self = Self { epoch: Some(epoch), ..Self::default() };
        }
        self.fastest = Some(self.fastest.map_or(latency, |fastest| fastest.min(latency)));
        let writes = u32::try_from(writes).unwrap_or(1);
        let window = self.window.get_or_insert(Window { lowest: latency, sum: Duration::ZERO, writes: 0 });
        window.lowest = window.lowest.min(latency);
        window.sum += latency * writes;
        window.writes += writes;
    }

    /// A link has measured its round trip.
    pub fn observe_round_trip(&mut self, peer: ReplicaId, round_trip: Duration) {
        let lowest = self.round_trips.entry(peer).or_insert(round_trip);
        *lowest = round_trip.min(*lowest);
    }

    /// Closes the window if it is over.
    pub fn tick(&mut self, now_ns: u64) {
        if now_ns >= self.window_end_ns {
            self.window_end_ns = now_ns + WINDOW_NS;
            let farthest = self.round_trips.values().max().copied().unwrap_or_default();
            let base = self.fastest.unwrap_or_default().max(farthest);
            self.delay = match self.window.take().filter(|window| window.writes >= WRITES_MIN) {
                Some(window) if window.lowest >= 2 * base => window.sum / window.writes - base,
                // Under overload too, a write finds the way free now and then.
                Some(_) if self.delay >= DELAY_MIN => self.delay / 2,
                _ => Duration::ZERO,
            };
        }
    }

    /// The mean time that writes spend in a standing queue. Zero if there is none.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// The least time from the start of one turn to the start of the next.
    #[must_use]
    pub fn pause(&self) -> Duration {
        (self.delay / DELAY_PARTS).min(PAUSE_MAX)
    }

    /// How long the oldest of `held` puts may wait for more, while this replica has `in_flight` unanswered proposals.
    /// With none, holding puts would leave the other members idle.
    #[must_use]
    pub fn hold(&self, in_flight: usize, held: usize) -> Duration {
        if in_flight > 0 && held < HELD_MAX { self.delay.min(HOLD_MAX) } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause in microseconds after each window of `(epoch, writes, latencies in ms)`.
    fn pauses(windows: &[(u32, usize, &[u64])]) -> Vec<u128> {
        let mut pacer = Pacer::default();
        let window = |(number, (epoch, writes, latencies)): (u64, &(u32, usize, &[u64]))| {
            latencies.iter().for_each(|ms| pacer.observe(Epoch(*epoch), *writes, Duration::from_millis(*ms)));
            pacer.tick(number * WINDOW_NS);
            pacer.pause().as_micros()
        };
        (1..).zip(windows).map(window).collect()
    }

    #[test]
    fn the_pause_follows_the_standing_queue_and_ends_with_it() {
        assert_eq!(pauses(&[(1, 1, &[2]), (1, 50, &[6, 10]), (1, 50, &[900]), (1, 50, &[])]), [0, 750, 2000, 0]);
        let quick = (1, 50, &[3][..]);
        assert_eq!(pauses(&[(1, 1, &[2]), (1, 50, &[6]), quick, quick, quick]), [0, 500, 250, 125, 0]);
    }

    #[test]
    fn distance_few_writes_and_a_slow_tail_cause_no_pause() {
        assert_eq!(pauses(&[(1, 1, &[100]), (1, 200, &[150, 190])]), [0, 0]);
        assert_eq!(pauses(&[(1, 1, &[2]), (1, 5, &[50, 60])]), [0, 0]);
        assert_eq!(pauses(&[(1, 1, &[2]), (1, 50, &[3, 500])]), [0, 0]);
    }

    #[test]
    fn waiting_for_the_farthest_peer_is_no_overload() {
        let mut pacer = Pacer::default();
        pacer.observe(Epoch(1), 1, Duration::from_millis(2));
        for (peer, ms) in [(2, 1), (3, 70), (3, 400)] {
            pacer.observe_round_trip(ReplicaId(peer), Duration::from_millis(ms));
        }
        for (number, latency_ms, pause) in [(1, 2, Duration::ZERO), (2, 75, Duration::ZERO), (3, 200, PAUSE_MAX)] {
            pacer.observe(Epoch(1), 50, Duration::from_millis(latency_ms));
            pacer.tick(number * WINDOW_NS);
            assert_eq!(pacer.pause(), pause, "{latency_ms} ms");
        }
    }

    #[test]
    fn a_new_epoch_has_its_own_base() {
        assert_eq!(pauses(&[(1, 1, &[1]), (2, 200, &[100]), (2, 200, &[110])]), [0, 0, 0]);
    }

    #[test]
    fn puts_are_held_only_under_overload_and_behind_a_proposal() {
        let mut pacer = Pacer::default();
        let mut hold_ms = |number: u64, latency_ms: u64, in_flight: usize, held: usize| {
            pacer.observe(Epoch(1), 50, Duration::from_millis(latency_ms));
            pacer.tick(number * WINDOW_NS);
            pacer.hold(in_flight, held).as_millis()
        };
        assert_eq!(hold_ms(1, 2, 9, 1), 0);
        assert_eq!(hold_ms(2, 12, 1, 1), 10);
        assert_eq!(hold_ms(3, 900, 2, 63), 20);
        assert_eq!(hold_ms(4, 900, 2, 64), 0);
        assert_eq!(hold_ms(5, 900, 0, 1), 0);
    }
}
