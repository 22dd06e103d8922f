//! Estimates the round trip of a link without its queues, and follows a route that has become longer.

use std::time::{Duration, Instant};

/// The recent samples are those of this period and of the one before.
const PERIOD: Duration = Duration::from_millis(1500);
/// If all recent samples exceed the long-term minimum by this much, the route has changed. Less may be a busy CPU.
const ROUTE_CHANGE_MIN: Duration = Duration::from_millis(25);

/// The lowest samples of the last two periods.
#[derive(Default)]
pub(crate) struct ShortestRoundTrip {
    current: Option<(Instant, Duration)>,
    previous: Option<Duration>,
}

impl ShortestRoundTrip {
    /// Takes the link's newest round trip and its minimum over about half a minute. Returns the estimate.
    pub(crate) fn update(&mut self, now: Instant, newest: Duration, minimum: Duration) -> Duration {
        if let Some((_, lowest)) = self.current.take_if(|(began, _)| now.duration_since(*began) >= PERIOD) {
            self.previous = Some(lowest);
        }
        let (_, lowest) = self.current.get_or_insert((now, newest));
        *lowest = newest.min(*lowest);
        let recent = self.previous.map_or(minimum, |previous| previous.min(*lowest));
        if recent > minimum + ROUTE_CHANGE_MIN { recent } else { minimum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_queue_is_ignored_and_a_longer_route_is_followed() {
        let (began, ms) = (Instant::now(), Duration::from_millis);
        let mut shortest = ShortestRoundTrip::default();
        let mut estimate = |at_ms, newest_ms| shortest.update(began + ms(at_ms), ms(newest_ms), ms(1)).as_millis();
        let samples = [(0, 300), (500, 20), (1_500, 100), (2_900, 400), (3_000, 110), (3_100, 2)];
        assert_eq!(samples.map(|(at_ms, newest_ms)| estimate(at_ms, newest_ms)), [1, 1, 1, 1, 100, 1]);
    }
}
