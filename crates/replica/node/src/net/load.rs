//! Finds out whether a link is full: whether the traffic of its two ends keeps a queue standing on its path.

use std::time::{Duration, Instant};

/// The traffic is that of this period and of the one before.
const PERIOD: Duration = Duration::from_millis(500);
/// Less than this in those periods fills no link that is wide enough for a cluster.
const TRAFFIC_LEN_MIN: u64 = 64 * 1024;
/// A shorter delay is not taken for a queue.
const QUEUE_MIN: Duration = Duration::from_millis(8);

/// The bytes that a link had carried when each of the last two periods began.
#[derive(Default)]
pub(crate) struct Load {
    current: Option<(Instant, u64)>,
    previous: u64,
}

impl Load {
    /// Takes the bytes sent and received so far, and by how much the round trip of packets exceeds the shortest one.
    /// Random loss delays messages but not the packets that arrive, so a lossy link does not count as full.
    pub(crate) fn is_full(&mut self, now: Instant, carried: u64, queue: Duration) -> bool {
        if let Some((_, then)) = self.current.take_if(|(began, _)| now.duration_since(*began) >= PERIOD) {
            self.previous = then;
        }
        self.current.get_or_insert((now, carried));
        queue >= QUEUE_MIN && carried.saturating_sub(self.previous) >= TRAFFIC_LEN_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_link_has_both_traffic_and_a_queue() {
        let (began, ms) = (Instant::now(), Duration::from_millis);
        let mut load = Load::default();
        let mut is_full =
            |(at_ms, kib, queue_ms): (u64, u64, u64)| load.is_full(began + ms(at_ms), kib << 10, ms(queue_ms));
        let samples = [(0, 1, 40), (500, 5, 40), (600, 200, 2), (700, 300, 40), (1_000, 400, 40), (1_500, 405, 40)];
        assert_eq!(samples.map(&mut is_full), [false, false, false, true, true, false]);
    }
}
