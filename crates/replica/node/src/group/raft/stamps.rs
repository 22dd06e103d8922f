//! The clock for a leader's command timestamps. It follows the monotonic clock and only
//! drifts toward the wall clock, so setting the wall clock cannot expire retry records or objects early.

use types::{Now, Timestamp};

/// It runs at most this fraction (an eighth) faster or slower than the monotonic clock.
const SLEW_FRACTION: u64 = 8;
/// Wall clocks above this (the year 2262) are taken for this.
const WALL_NS_MAX: u64 = u64::MAX / 2;

/// See the file's documentation.
pub(super) struct Stamps {
    reading_ns: u64,
    /// When that was taken.
    mono_ns: u64,
}

impl Stamps {
    /// Begins at the wall clock.
    pub(super) fn new(now: Now) -> Self {
        Self { reading_ns: now.wall_ns.min(WALL_NS_MAX), mono_ns: now.mono_ns }
    }

    pub(super) fn at(&mut self, now: Now) -> Timestamp {
        let elapsed = now.mono_ns.saturating_sub(self.mono_ns);
        let (free, slew_max) = (self.reading_ns.saturating_add(elapsed), elapsed / SLEW_FRACTION);
        let wall_ns = now.wall_ns.min(WALL_NS_MAX);
        self.reading_ns = wall_ns.clamp(free.saturating_sub(slew_max), free.saturating_add(slew_max));
        self.mono_ns = self.mono_ns.max(now.mono_ns);
        Timestamp(self.reading_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_that_is_set_drags_nothing_along() {
        const SECOND: u64 = 1_000_000_000;
        let now = |mono: u64, wall: u64| Now { mono_ns: mono * SECOND, wall_ns: wall * SECOND };
        let mut stamps = Stamps::new(now(0, 5_000));
        assert_eq!(stamps.at(now(8, 5_008)), Timestamp(5_008 * SECOND));
        assert_eq!(stamps.at(now(16, 9_000)), Timestamp(5_017 * SECOND), "an hour ahead");
        assert_eq!(stamps.at(now(24, 1_000)), Timestamp(5_024 * SECOND), "an hour behind");
        assert_eq!(stamps.at(now(32, 5_032)), Timestamp(5_032 * SECOND), "right again");
    }
}
