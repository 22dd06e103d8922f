//! Derives the core's timeouts and the lease term from measured delays. Safety depends on none of them.

use dace::Timing;

const MS: u64 = 1_000_000;

/// The lowest and the highest value of each tuned setting, in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TuningLimits {
    /// A short term shortens the stall after a holder dies.
    pub lease_term_ns: (u64, u64),
    /// See [`Timing::give_up_ns`].
    pub give_up_ns: (u64, u64),
    /// See [`Timing::recover_ns`].
    pub recover_ns: (u64, u64),
    /// See [`Timing::fetch_ns`].
    pub fetch_ns: (u64, u64),
    /// See [`Timing::read_ns`].
    pub read_ns: (u64, u64),
}

impl TuningLimits {
    /// What nodes use. Giving up and recovering early cost a second round trip, so those two timeouts only grow.
    pub const DEFAULT: Self = Self {
        lease_term_ns: (600 * MS, 2_000 * MS),
        give_up_ns: (500 * MS, 1_500 * MS),
        recover_ns: (2_000 * MS, 4_000 * MS),
        fetch_ns: (100 * MS, 500 * MS),
        read_ns: (200 * MS, 1_000 * MS),
    };

    /// The timeouts and the lease term for a replica that waits up to `response_ns` for its slowest reachable member:
    /// the round trip plus the longest silence that the failure detector expects.
    pub(crate) fn tune(&self, response_ns: u64) -> (Timing, u64) {
        let within = |ns: u64, (least, most): (u64, u64)| ns.min(most).max(least);
        let timing = Timing {
            give_up_ns: within(response_ns, self.give_up_ns),
            recover_ns: within(response_ns.saturating_mul(4), self.recover_ns),
            fetch_ns: within(response_ns / 2, self.fetch_ns),
            read_ns: within(response_ns, self.read_ns),
        };
        // A holder counts on four fifths of a term and renews after a third, which leaves about half for the response.
        (timing, within(response_ns.saturating_mul(2), self.lease_term_ns))
    }
}

/// The shortest timeouts that let a write commit in one round trip, if the round trip is too long for the defaults. With
/// shorter ones, members recover commands whose votes are still on their way, and interrupt each other's recoveries.
pub(crate) fn timing_min(round_trip_ns: u64) -> Option<Timing> {
    /// Keeps one congested link from delaying all recoveries without bound.
    const ROUND_TRIP_NS_MAX: u64 = 3_000 * MS;
    let trip_ns = round_trip_ns.min(ROUND_TRIP_NS_MAX);
    let give_up_ns = trip_ns + trip_ns / 4;
    let timing = Timing { give_up_ns, recover_ns: 3 * trip_ns, fetch_ns: trip_ns, read_ns: give_up_ns };
    (give_up_ns > Timing::default().give_up_ns).then_some(timing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_follow_the_delay_within_their_limits() {
        let tune = |response_ns| {
            let (timing, term_ns) = TuningLimits::DEFAULT.tune(response_ns);
            [term_ns, timing.give_up_ns, timing.recover_ns, timing.fetch_ns, timing.read_ns].map(|ns| ns / MS)
        };
        assert_eq!(tune(0), [600, 500, 2_000, 100, 200]);
        assert_eq!(tune(360 * MS), [720, 500, 2_000, 180, 360]);
        assert_eq!(tune(800 * MS), [1_600, 800, 3_200, 400, 800]);
        assert_eq!(tune(u64::MAX), [2_000, 1_500, 4_000, 500, 1_000]);
    }
}
