//! A line of limited bandwidth behind a first-in, first-out queue that drops at its tail.

#[derive(Debug, Clone, Default)]
pub struct Line {
    /// When the last queued packet has been sent.
    free_ns: u64,
}

impl Line {
    /// Returns when a packet that arrives at `now` has been sent, or `None` if it would wait for longer than `queue_ns`.
    /// A rate of 0 is no cap.
    pub fn send(&mut self, now: u64, len: usize, rate_bps: u64, queue_ns: u64) -> Option<u64> {
        if rate_bps == 0 {
            return Some(now);
        }
        let start = self.free_ns.max(now);
        if start - now > queue_ns {
            return None;
        }
        self.free_ns = start + (len as u128 * 8 * 1_000_000_000 / u128::from(rate_bps)) as u64;
        Some(self.free_ns)
    }
}
