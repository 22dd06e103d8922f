//! Finds out whether the traffic of a link's two ends may be filling it.

use std::time::{Duration, Instant};

/// The traffic is that of this period and of the one before.
const PERIOD: Duration = Duration::from_millis(250);
/// Congestion control keeps at most 32 KiB in flight on a path that keeps losing packets, whether they are lost at random
/// or to the traffic of others. More in flight shows that any delays and drops come from the link's own load.
const IN_FLIGHT_LEN_MIN: f64 = 48.0 * 1024.0;

/// A time, and the bytes that a link had sent and received until then.
type Count = (Instant, [u64; 2]);

/// The counts at the beginning of the last two periods.
#[derive(Default)]
pub(crate) struct Load {
    current: Option<Count>,
    previous: Option<Count>,
}

impl Load {
    /// Takes the bytes sent and received so far, and the present round trip of packets, which includes queues.
    pub(crate) fn is_full(&mut self, now: Instant, carried: [u64; 2], round_trip: Duration) -> bool {
        if let Some(ended) = self.current.take_if(|(began, _)| now.duration_since(*began) >= PERIOD) {
            self.previous = Some(ended);
        }
        let current = *self.current.get_or_insert((now, carried));
        let (began, before) = self.previous.unwrap_or(current);
        let len = carried[0].saturating_sub(before[0]).max(carried[1].saturating_sub(before[1]));
        let round_trips = now.duration_since(began).max(PERIOD).div_duration_f64(round_trip).max(1.0);
        len as f64 / round_trips >= IN_FLIGHT_LEN_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a link is full during two seconds with this traffic, and during the idle second that follows.
    fn with_kib_per_second(rates: [u64; 2], round_trip_ms: u64) -> [bool; 2] {
        let (began, ms, mut load) = (Instant::now(), Duration::from_millis, Load::default());
        let mut sample = |at_ms: u64| {
            let carried = rates.map(|rate| rate * 1024 * at_ms.min(2_000) / 1_000);
            load.is_full(began + ms(at_ms), carried, ms(round_trip_ms))
        };
        let found: Vec<bool> = (0..=30).map(|step| sample(step * 100)).collect();
        [found[20], found[30]]
    }

    #[test]
    fn a_link_is_full_while_one_direction_has_more_in_flight_than_a_lossy_path_could() {
        assert_eq!(with_kib_per_second([1_200, 10], 100), [true, false]);
        assert_eq!(with_kib_per_second([10, 1_200], 100), [true, false]);
        assert_eq!(with_kib_per_second([320, 320], 100), [false, false]);
        assert_eq!(with_kib_per_second([1_200, 10], 20), [false, false]);
        assert_eq!(with_kib_per_second([1_200, 10], 0), [false, false]);
    }
}
