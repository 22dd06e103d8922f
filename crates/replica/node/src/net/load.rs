//! Finds out whether the traffic of a link's two ends may be filling it.

use std::time::{Duration, Instant};

/// The traffic is that of this period and of the one before.
const PERIOD: Duration = Duration::from_millis(250);
/// Congestion control keeps at most 32 KiB in flight on a path that keeps losing packets, whether they are lost at random
/// or to the traffic of others. More in flight shows that any delays and drops come from the link's own load.
const IN_FLIGHT_LEN_MIN: f64 = 48.0 * 1024.0;
/// A large window takes seconds to fall that far. But a link's own load drops packets only from a queue, so losing one packet in
/// this many without a queue shows a faulty path at once.
const PACKETS_PER_LOSS: u64 = 20;
/// A shorter delay is not taken for a queue.
const QUEUE_MIN: Duration = Duration::from_millis(10);

/// What a link has carried since it came up.
#[derive(Clone, Copy)]
pub(crate) struct Totals {
    /// Sent and received.
    pub(crate) bytes: [u64; 2],
    pub(crate) packets_sent: u64,
    pub(crate) packets_lost: u64,
}

/// The totals at the beginning of the last two periods.
#[derive(Default)]
pub(crate) struct Load {
    current: Option<(Instant, Totals)>,
    previous: Option<(Instant, Totals)>,
}

impl Load {
    /// `round_trip` is the present one of packets, which includes queues, and `shortest` the one without.
    pub(crate) fn is_full(&mut self, now: Instant, totals: Totals, round_trip: Duration, shortest: Duration) -> bool {
        if let Some(ended) = self.current.take_if(|(began, _)| now.duration_since(*began) >= PERIOD) {
            self.previous = Some(ended);
        }
        let current = *self.current.get_or_insert((now, totals));
        let (began, before) = self.previous.unwrap_or(current);
        let added = |count: fn(&Totals) -> u64| count(&totals).saturating_sub(count(&before));
        let len = added(|totals| totals.bytes[0]).max(added(|totals| totals.bytes[1]));
        let round_trips = now.duration_since(began).max(PERIOD).div_duration_f64(round_trip).max(1.0);
        let is_lossy = added(|totals| totals.packets_lost) * PACKETS_PER_LOSS > added(|totals| totals.packets_sent);
        let has_queue = round_trip >= shortest + QUEUE_MIN;
        len as f64 / round_trips >= IN_FLIGHT_LEN_MIN && (has_queue || !is_lossy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a link is full during two seconds with this traffic, and during the idle second that follows.
    fn is_full(kib_per_second: [u64; 2], round_trip_ms: u64, queue_ms: u64, lost_percent: u64) -> [bool; 2] {
        let (began, ms, mut load) = (Instant::now(), Duration::from_millis, Load::default());
        let mut sample = |at_ms: u64| {
            let bytes = kib_per_second.map(|rate| rate * 1024 * at_ms.min(2_000) / 1_000);
            let packets_sent = bytes[0].max(bytes[1] / 2) / 1_200;
            let totals = Totals { bytes, packets_sent, packets_lost: packets_sent * lost_percent / 100 };
            load.is_full(began + ms(at_ms), totals, ms(round_trip_ms + queue_ms), ms(round_trip_ms))
        };
        let found: Vec<bool> = (0..=30).map(|step| sample(step * 100)).collect();
        [found[20], found[30]]
    }

    #[test]
    fn a_link_is_full_while_one_direction_has_more_in_flight_than_a_lossy_path_could() {
        assert_eq!(is_full([1_200, 10], 100, 0, 0), [true, false]);
        assert_eq!(is_full([10, 1_200], 100, 0, 0), [true, false]);
        assert_eq!(is_full([320, 320], 100, 0, 0), [false, false]);
        assert_eq!(is_full([1_200, 10], 20, 0, 0), [false, false]);
        assert_eq!(is_full([1_200, 10], 0, 0, 0), [false, false]);
    }

    #[test]
    fn a_link_that_loses_many_packets_is_full_only_if_it_has_a_queue() {
        assert_eq!(is_full([1_200, 10], 100, 2, 20), [false, false]);
        assert_eq!(is_full([10, 1_200], 100, 2, 20), [false, false]);
        assert_eq!(is_full([1_200, 10], 100, 40, 20), [true, false]);
        assert_eq!(is_full([1_200, 10], 100, 2, 1), [true, false]);
    }
}
