//! Congestion control: CUBIC, corrected by what the path delivers (`docs/internals/mesh.md`, "Congestion control").
//!
//! `path.rs` measures the path and chooses the window after a loss. `../narrow_paths.rs` tests real QUIC
//! connections in virtual time.

mod path;

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

use path::{Path, WINDOW_LEN_FLOOR};

/// After this long without a packet, one may leave even if the window is full.
///
/// The library holds back acknowledgements while data waits for the window. If both ends have data and shrink their
/// windows, each would wait for the other's acknowledgements until a probe timeout, and take that for a longer round trip.
const SILENCE_MAX: Duration = Duration::from_millis(20);

/// Builds the controller of each connection.
pub(super) struct Factory {
    pub(super) cubic: Arc<CubicConfig>,
    /// The library does not pass the time when it asks for the window.
    pub(super) clock: fn() -> Instant,
}

impl Factory {
    pub(super) fn new(cubic: CubicConfig) -> Self {
        Self { cubic: Arc::new(cubic), clock: Instant::now }
    }
}

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(CorrectedCubic {
            cubic: self.cubic.clone().build(now, mtu),
            path: Path::new(now, mtu),
            floor: WINDOW_LEN_FLOOR,
            in_flight: 0,
            slow_start_peak: Some(0),
            sent_at: now,
            clock: self.clock,
        })
    }
}

struct CorrectedCubic {
    cubic: Box<dyn Controller>,
    path: Path,
    /// What is left of the window after an outage.
    floor: u64,
    /// Slightly too high between two acknowledgements, since it counts packets that need none.
    in_flight: u64,
    /// The most that has been in flight; `None` after the first reduction of the window.
    slow_start_peak: Option<u64>,
    sent_at: Instant,
    clock: fn() -> Instant,
}

impl CorrectedCubic {
    fn len(&self) -> u64 {
        self.cubic.window().max(self.floor)
    }

    /// Makes CUBIC continue as if a loss had reduced its window to `len`. It has no other way to set the window.
    fn reduce_to(&mut self, now: Instant, len: u64) {
        let mut config = CubicConfig::default();
        config.initial_window(len * 10 / 7);
        self.cubic = Arc::new(config).build(now, self.path.mtu);
        self.cubic.on_congestion_event(now, now, false, 0);
        (self.floor, self.slow_start_peak) = (len.min(WINDOW_LEN_FLOOR), None);
    }
}

impl Controller for CorrectedCubic {
    fn window(&self) -> u64 {
        let (len, one_more) = (self.len(), self.in_flight + u64::from(self.path.mtu) + 1);
        let is_silent = || (self.clock)() >= self.sent_at + SILENCE_MAX;
        if one_more > len && is_silent() { one_more } else { len }
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.cubic.on_sent(now, bytes, last_packet_number);
        (self.in_flight, self.sent_at) = (self.in_flight + bytes, now);
        self.slow_start_peak = self.slow_start_peak.map(|peak| peak.max(self.in_flight));
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        // The last flight of a burst is acknowledged while the sender is idle. If it did not count, the next burst of the same
        // size would wait for the window again. So slow start continues up to twice what has been in flight, as in Linux's TCP.
        let may_grow = self.slow_start_peak.is_some_and(|peak| self.cubic.window() < 2 * peak);
        self.cubic.on_ack(now, sent, bytes, app_limited && !may_grow, rtt);
        self.path.acknowledged(now, sent, bytes, rtt.get());
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.cubic.on_end_acks(now, in_flight, app_limited, largest_acked);
        (self.in_flight, self.floor) = (in_flight, self.len().min(WINDOW_LEN_FLOOR));
        if let Some(len) = self.path.advance(now, self.len(), !app_limited) {
            self.reduce_to(now, len);
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.in_flight = self.in_flight.saturating_sub(lost_bytes);
        self.slow_start_peak = None;
        if is_persistent || self.path.is_local() {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        } else if let Some(len) = self.path.lost(now, sent, lost_bytes, self.len()) {
            self.reduce_to(now, len);
        }
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.path.mtu = new_mtu;
        self.cubic.on_mtu_update(new_mtu);
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), path: self.path.clone(), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_leaves_the_floor() {
        let (now, mut cubic) = (Instant::now(), CubicConfig::default());
        cubic.initial_window(8 * WINDOW_LEN_FLOOR);
        let mut controller = Arc::new(Factory::new(cubic)).build(now, 1200);
        assert_eq!(controller.window(), 8 * WINDOW_LEN_FLOOR);
        controller.on_congestion_event(now, now, true, 1200);
        assert_eq!(controller.window(), WINDOW_LEN_FLOOR);
    }
}
