//! The cost of a path: the expected time to send a test frame and receive its acknowledgement.
//!
//! The airtime metric of IEEE 802.11s adds a fixed overhead to the transmission time of a test frame, and divides by the
//! delivery rate. On a wide-area path a loss costs a retransmission timeout instead of one more transmission, so the loss
//! term here is additive.

/// Added to the cost of a path for its relay, in microseconds.
pub const RELAY_COST_US: u64 = 500;
/// The shortest retransmission timeout that the loss term assumes.
const RETRANSMISSION_US_MIN: u64 = 25_000;
/// Loss is capped here so that the cost stays finite.
const LOSS_PERMILLE_MAX: u64 = 950;

/// What a node has measured on the direct path to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Measurement {
    /// The shortest round trip of the recent probes. The minimum ignores jitter and the queues that a node's own traffic
    /// builds, either of which would make routes oscillate.
    pub round_trip_us: u32,
    /// Recent probes without an echo, per thousand.
    pub loss_permille: u16,
    /// The highest rate that congestion control has allowed on the path; 0 if unknown.
    pub bandwidth_kib_per_s: u32,
}

impl Measurement {
    /// The cost in microseconds: round trip + transmission time of 1 KiB + expected retransmission delay.
    #[must_use]
    pub fn cost_us(&self) -> u64 {
        let round_trip = u64::from(self.round_trip_us);
        let transmission = 1_000_000_u64.checked_div(u64::from(self.bandwidth_kib_per_s)).unwrap_or(0);
        let loss = u64::from(self.loss_permille).min(LOSS_PERMILLE_MAX);
        let timeout = (round_trip * 3 / 2).max(RETRANSMISSION_US_MIN);
        round_trip + transmission + timeout * loss / (1000 - loss)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_bandwidth_and_loss_each_add_to_the_cost() {
        let clean = Measurement { round_trip_us: 100_000, loss_permille: 0, bandwidth_kib_per_s: 0 };
        assert_eq!(clean.cost_us(), 100_000);
        assert_eq!(Measurement { bandwidth_kib_per_s: 100, ..clean }.cost_us(), 110_000);
        assert_eq!(Measurement { loss_permille: 200, ..clean }.cost_us(), 137_500);
        assert_eq!(Measurement { round_trip_us: 1000, loss_permille: 500, ..clean }.cost_us(), 26_000);
        let worst = Measurement { round_trip_us: u32::MAX, loss_permille: u16::MAX, bandwidth_kib_per_s: 1 };
        assert!(worst.cost_us() > u64::from(u32::MAX));
    }
}
