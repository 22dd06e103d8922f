//! The number of bytes that may be in flight on one link.

/// How long deliveries must all be late before the window shrinks. A shorter delay is a lost packet or a stalled thread.
const STANDING_NS: u64 = 300_000_000;
/// One sample proves little about larger amounts: a shaper may let a short burst pass at full speed.
const GROWTH_MAX: u64 = 4;

/// Follows what a link delivers in its base round trip plus a tolerated queueing delay.
#[derive(Clone, Debug)]
pub struct Window {
    len: u64,
    len_min: u64,
    late: Option<Late>,
}

/// One delivery.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The bytes that were in flight when it was sent, including its own.
    pub in_flight: u64,
    /// From then until it was confirmed.
    pub delay_ns: u64,
    /// The delay without any queue.
    pub base_ns: u64,
    /// The queueing delay to aim for.
    pub target_ns: u64,
}

/// An unbroken run of late deliveries.
#[derive(Clone, Copy, Debug)]
struct Late {
    since_ns: u64,
    last_ns: u64,
    /// The largest window that one of them supports.
    best: u64,
}

impl Window {
    /// A window of `len` bytes, which never shrinks below `len_min`.
    #[must_use]
    pub fn new(len: u64, len_min: u64) -> Self {
        Self { len, len_min, late: None }
    }

    /// The bytes that may be in flight.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.len
    }

    /// Whether it cannot shrink further.
    #[must_use]
    pub fn is_smallest(&self) -> bool {
        self.len == self.len_min
    }

    /// Grows at once after a punctual delivery, and shrinks only under a standing queue.
    pub fn observe(&mut self, now_ns: u64, sample: Sample) {
        let Sample { in_flight, delay_ns, base_ns, target_ns } = sample;
        let allowed_ns = base_ns.saturating_add(target_ns);
        let fitting = u128::from(in_flight) * u128::from(allowed_ns) / u128::from(delay_ns.max(1));
        let fitting = u64::try_from(fitting).unwrap_or(u64::MAX);
        if delay_ns <= allowed_ns {
            // On a long link the target is a small part of the round trip, and growth in proportion would be slow.
            let has_no_queue = delay_ns <= base_ns.saturating_add(target_ns / 4);
            let wanted = if has_no_queue { fitting.max(in_flight.saturating_mul(2)) } else { fitting };
            self.len = self.len.max(wanted.min(in_flight.saturating_mul(GROWTH_MAX)));
            self.late = None;
            return;
        }
        let continued = self.late.filter(|late| now_ns.saturating_sub(delay_ns) <= late.last_ns);
        let (since_ns, best) = continued.map_or((now_ns, fitting), |late| (late.since_ns, late.best.max(fitting)));
        self.late = Some(Late { since_ns, last_ns: now_ns, best });
        if now_ns.saturating_sub(since_ns) >= STANDING_NS {
            self.len = best.max(self.len / 2).min(self.len).max(self.len_min);
            self.late = Some(Late { since_ns: now_ns, last_ns: now_ns, best: fitting });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn sample(in_flight: u64, delay_ms: u64) -> Sample {
        Sample { in_flight, delay_ns: delay_ms * MS, base_ns: 100 * MS, target_ns: 100 * MS }
    }

    #[test]
    fn a_full_window_settles_at_two_round_trips_of_the_link() {
        for (bytes_per_ms, expected) in [(125, 32_000), (1_250, 250_000), (125_000, 25_000_000)] {
            let mut window = Window::new(500_000, 32_000);
            for step in 0..100 {
                let delay_ms = (window.limit() / bytes_per_ms).max(100);
                window.observe(step * 100 * MS, sample(window.limit(), delay_ms));
            }
            assert!(window.limit().abs_diff(expected) <= expected / 50, "{bytes_per_ms}: {window:?}");
        }
    }

    #[test]
    fn stalls_and_light_use_leave_the_window_alone() {
        let mut window = Window::new(500_000, 32_000);
        for second in 0..20 {
            window.observe(second * 1_000 * MS, sample(16_000, 600));
        }
        for step in 200..300 {
            window.observe(step * 100 * MS, sample(16_000, if step % 3 == 0 { 100 } else { 900 }));
        }
        assert_eq!(window.limit(), 500_000);
    }
}
