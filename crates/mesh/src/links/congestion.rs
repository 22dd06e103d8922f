//! Congestion control: CUBIC, with a floor under its window.
//!
//! A path that fails loses every packet until the link has moved to a relay. CUBIC takes that for congestion and falls to a
//! window of two packets, from which it needs seconds to recover at a long round trip. Heartbeats and small writes alone fill
//! such a window, so consensus would see a slow link on a healthy path.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

/// At a round trip of 100 ms, a link keeps 2.6 Mbit/s whatever it loses.
const WINDOW_LEN_MIN: u64 = 32 * 1024;

/// Builds the controller of each connection.
pub(super) struct FlooredCubic(pub(super) Arc<CubicConfig>);

impl ControllerFactory for FlooredCubic {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Floored(self.0.clone().build(now, current_mtu)))
    }
}

struct Floored(Box<dyn Controller>);

impl Controller for Floored {
    fn window(&self) -> u64 {
        self.0.window().max(WINDOW_LEN_MIN)
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.0.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.0.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.0.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.0.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.0.on_mtu_update(new_mtu);
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self(self.0.clone_box()))
    }

    fn initial_window(&self) -> u64 {
        self.0.initial_window()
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
        cubic.initial_window(8 * WINDOW_LEN_MIN);
        let mut controller = Arc::new(FlooredCubic(Arc::new(cubic))).build(now, 1200);
        assert_eq!(controller.window(), 8 * WINDOW_LEN_MIN);
        controller.on_congestion_event(now, now, true, 1200);
        assert_eq!(controller.window(), WINDOW_LEN_MIN);
    }
}
