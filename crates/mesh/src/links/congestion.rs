//! Congestion control: CUBIC, corrected by what the path has been delivering.
//!
//! | problem of plain CUBIC | correction |
//! | --- | --- |
//! | A path that fails loses every packet until the link has moved to a relay. The window falls to two packets, which heartbeats alone fill, and needs seconds to recover | A floor under the window |
//! | Each loss takes 30 % off the window. If the router's queue is shorter than the round trip, the link is then partly idle for seconds | The window stays at what the path delivers in a round trip |
//! | From the large initial window, a narrow link needs up to twelve rounds of heavy loss to find its size | After one such round, the window drops to what was delivered |
//! | It fills a router's queue, however long. Stream priorities end at the sender, so votes would wait there behind chunks | A standing queue counts as congestion |

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

/// At a round trip of 100 ms, a link keeps 2.6 Mbit/s through an outage or random loss.
const WINDOW_LEN_MIN: u64 = 32 * 1024;
/// Fewer lost bytes than this do not show that the window is too large for the path.
const OVERFLOW_LEN_MIN: u64 = 16 * 1024;
/// On a local network, delays come from the CPU, and CUBIC recovers within milliseconds.
const LOCAL_ROUND_TRIP: Duration = Duration::from_millis(2);
/// A queue is tolerated up to this delay or half the round trip, whichever is longer.
const QUEUE_DELAY_MIN: Duration = Duration::from_millis(60);
/// Acknowledgements may be held back for 25 ms, so shorter rounds would measure noise.
const ROUND_MIN: Duration = Duration::from_millis(50);
/// The rounds of which the best delivery counts.
const ROUNDS: usize = 4;

/// Builds the controller of each connection.
pub(super) struct FlooredCubic(pub(super) Arc<CubicConfig>);

impl ControllerFactory for FlooredCubic {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Corrected { cubic: self.0.clone().build(now, current_mtu), path: Path::new(now, current_mtu) })
    }
}

struct Corrected {
    cubic: Box<dyn Controller>,
    path: Path,
}

/// What acknowledgements and losses have shown of the path.
#[derive(Clone)]
struct Path {
    mtu: u16,
    /// The round trip without a queue.
    base: Duration,
    /// Whether the smoothed round trip shows a queue.
    has_queue: bool,
    round: Round,
    /// What the last rounds delivered per base round trip, in bytes.
    delivered: [u64; ROUNDS],
    /// The last reduction of the window, and the bytes that were acknowledged and lost since then.
    reduced_at: Option<Instant>,
    acked: u64,
    lost: u64,
    /// The window was reduced for a standing queue, and the queue has not been seen to go yet.
    is_draining: bool,
}

/// The acknowledgements of about one round trip.
#[derive(Clone, Copy)]
struct Round {
    began: Instant,
    bytes: u64,
    /// The shortest round trip among packets that were sent after the last reduction.
    shortest: Option<Duration>,
}

impl Path {
    fn new(now: Instant, mtu: u16) -> Self {
        Self {
            mtu,
            base: Duration::MAX,
            has_queue: false,
            round: Round { began: now, bytes: 0, shortest: None },
            delivered: [0; ROUNDS],
            reduced_at: None,
            acked: 0,
            lost: 0,
            is_draining: false,
        }
    }

    fn is_wide_area(&self) -> bool {
        (LOCAL_ROUND_TRIP..Duration::MAX).contains(&self.base)
    }

    /// The window that keeps the path busy without a queue.
    fn capacity(&self) -> u64 {
        self.delivered.iter().copied().max().unwrap_or(0)
    }

    /// Counts an acknowledgement. Returns whether it ends a round in which this sender kept a long queue standing.
    fn acknowledge(&mut self, now: Instant, sent: Instant, bytes: u64) -> bool {
        let round_trip = now.saturating_duration_since(sent);
        self.base = self.base.min(round_trip);
        self.acked += bytes;
        self.round.bytes += bytes;
        if self.reduced_at.is_none_or(|at| sent > at) {
            self.round.shortest = Some(self.round.shortest.map_or(round_trip, |shortest| shortest.min(round_trip)));
        }
        let elapsed = now.saturating_duration_since(self.round.began);
        if elapsed < self.base.max(ROUND_MIN) {
            return false;
        }
        let round = core::mem::replace(&mut self.round, Round { began: now, bytes: 0, shortest: None });
        self.delivered.rotate_right(1);
        self.delivered[0] =
            u64::try_from(u128::from(round.bytes) * self.base.as_nanos() / elapsed.as_nanos()).unwrap_or(0);
        let Some(shortest) = round.shortest else { return false };
        let is_standing = shortest > self.base + QUEUE_DELAY_MIN.max(self.base / 2);
        let was_draining = core::mem::take(&mut self.is_draining);
        if is_standing && was_draining {
            // Sending less has not helped: the route is longer now, or the queue is someone else's.
            self.base = shortest;
            return false;
        }
        // A sender with little in flight has not caused the queue.
        self.is_draining = is_standing && self.is_wide_area() && round.bytes >= WINDOW_LEN_MIN;
        self.is_draining
    }

    /// The window that leaves half of the tolerated queue. Some of the delay may be the receiver's wait for a CPU.
    fn window_after_queue(&self) -> u64 {
        let allowed = (self.base + QUEUE_DELAY_MIN / 2).as_nanos();
        u64::try_from(u128::from(self.capacity()) * allowed / self.base.as_nanos().max(1)).unwrap_or(u64::MAX)
    }

    /// The window after a loss, in place of CUBIC's seven tenths of `window`.
    fn window_after_loss(&self, window: u64) -> u64 {
        let has_overflowed = self.has_queue && self.lost >= OVERFLOW_LEN_MIN && self.lost > self.acked / 5;
        let (capacity, reduced) = (self.capacity(), window * 7 / 10);
        let most = if has_overflowed { capacity + capacity / 4 } else { window };
        reduced.max(capacity).min(most).min(window)
    }
}

impl Corrected {
    /// Makes CUBIC continue as if a loss had reduced its window to `len`. It has no other way to set the window.
    fn reduce_to(&mut self, now: Instant, len: u64) {
        let mut config = CubicConfig::default();
        config.initial_window(len.max(WINDOW_LEN_MIN) * 10 / 7);
        self.cubic = Arc::new(config).build(now, self.path.mtu);
        self.cubic.on_congestion_event(now, now, false, 0);
        (self.path.reduced_at, self.path.acked, self.path.lost) = (Some(now), 0, 0);
        self.path.round.shortest = None;
    }
}

impl Controller for Corrected {
    fn window(&self) -> u64 {
        self.cubic.window().max(WINDOW_LEN_MIN)
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.cubic.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
        self.path.has_queue = rtt.get() > rtt.min() + rtt.min() / 16;
        if self.path.acknowledge(now, sent, bytes) {
            self.reduce_to(now, self.path.window_after_queue().min(self.window()));
        }
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.cubic.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        if is_persistent || !self.path.is_wide_area() {
            return self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
        if self.path.reduced_at.is_none_or(|at| sent > at) {
            let len = self.path.window_after_loss(self.window());
            self.reduce_to(now, len);
        }
        self.path.lost += lost_bytes;
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.path.mtu = new_mtu;
        self.cubic.on_mtu_update(new_mtu);
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), path: self.path.clone() })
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

    const MS: Duration = Duration::from_millis(1);

    /// Acknowledges 1,000 bytes every millisecond. Returns how often a standing queue was reported.
    fn deliver(path: &mut Path, now: &mut Instant, ms: u32, round_trip_ms: u32) -> usize {
        let mut step = || {
            *now += MS;
            path.acknowledge(*now, now.checked_sub(round_trip_ms * MS).expect("the tests start later"), 1_000)
        };
        (0..ms).filter(|_| step()).count()
    }

    /// A path that delivers 100 kB in its round trip of 100 ms.
    fn busy_path() -> (Path, Instant) {
        let mut now = Instant::now() + 1_000 * MS;
        let mut path = Path::new(now, 1200);
        assert_eq!(deliver(&mut path, &mut now, 500, 100), 0);
        (path, now)
    }

    #[test]
    fn an_outage_leaves_the_floor() {
        let (now, mut cubic) = (Instant::now(), CubicConfig::default());
        cubic.initial_window(8 * WINDOW_LEN_MIN);
        let mut controller = Arc::new(FlooredCubic(Arc::new(cubic))).build(now, 1200);
        assert_eq!(controller.window(), 8 * WINDOW_LEN_MIN);
        controller.on_congestion_event(now, now, true, 1200);
        assert_eq!(controller.window(), WINDOW_LEN_MIN);
    }

    #[test]
    fn a_loss_keeps_the_path_busy_and_only_heavy_loss_drops_a_large_window() {
        let (mut path, _) = busy_path();
        assert_eq!(path.window_after_loss(120_000), 100_000);
        assert_eq!(path.window_after_loss(2_000_000), 1_400_000);
        path.lost = 400_000;
        assert_eq!(path.window_after_loss(2_000_000), 1_400_000, "loss without a queue is random");
        path.has_queue = true;
        assert_eq!(path.window_after_loss(2_000_000), 125_000);
        assert_eq!(path.window_after_loss(125_000), 100_000);
    }

    #[test]
    fn a_standing_queue_is_reported_and_a_longer_route_only_once() {
        let (mut path, mut now) = busy_path();
        assert_eq!(deliver(&mut path, &mut now, 500, 150), 0);
        assert_eq!(deliver(&mut path, &mut now, 100, 300), 1);
        assert_eq!(deliver(&mut path, &mut now, 200, 100), 0);
        assert_eq!((deliver(&mut path, &mut now, 2_000, 300), path.base), (1, 300 * MS));
    }
}
