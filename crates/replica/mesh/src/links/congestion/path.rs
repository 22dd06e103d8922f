//! What acknowledgements and losses show of a path, and the window that fits it. It reads no clock: time is an argument.

use std::time::{Duration, Instant};

/// Loss without a queue leaves this window. A path that fails loses every packet until the link has moved to a relay.
/// CUBIC would fall to two packets, which heartbeats alone fill, and need seconds to recover at a long round trip.
pub(super) const WINDOW_LEN_FLOOR: u64 = 32 * 1024;
/// The smallest window of a path that is too narrow for the floor.
const WINDOW_PACKETS_MIN: u64 = 4;
/// On a local network, delays come from the CPU, and CUBIC recovers within milliseconds.
const LOCAL_ROUND_TRIP: Duration = Duration::from_millis(2);
/// Acknowledgements may be held back for 25 ms, so shorter rounds would measure noise.
const ROUND_MIN: Duration = Duration::from_millis(50);
/// The rounds whose best delivery rate counts.
const ROUNDS: usize = 4;

/// What a loss leaves of the window: at least as much as with CUBIC, and at most this.
const KEPT_MIN: f64 = 0.7;
const KEPT_MAX: f64 = 0.9;
/// The same after an overflow. A short burst shows less than the path can deliver, so the window falls in steps.
const OVERFLOW_KEPT_MIN: f64 = 0.25;
/// Losing more than this share of the bytes to a full queue is an overflow.
const OVERFLOW_LOSS: f64 = 0.17;
/// A reduced window covers this much delay beyond the round trip, since acknowledgements wait too.
const HEADROOM_MS: f64 = 20.0;
/// A shorter delay is not taken for a queue.
const QUEUE_MS_MIN: f64 = 8.0;
/// A queue is tolerated up to this delay or half the round trip, whichever is longer.
const QUEUE_MS_MAX: f64 = 60.0;
/// If this many reductions do not shorten a queue, it is another sender's, or the route has become longer.
const DRAINS_MAX: u32 = 2;

#[derive(Clone)]
pub(super) struct Path {
    pub(super) mtu: u16,
    /// The round trip without a queue.
    base: Duration,
    smoothed: Duration,
    round: Round,
    /// The bytes per second that the last rounds delivered, newest first.
    rates: [f64; ROUNDS],
    /// The last reduction of the window, and the bytes that were acknowledged and lost since then.
    reduced_at: Option<Instant>,
    acked: u64,
    lost: u64,
    /// The reductions for the queue that stands now.
    drains: u32,
}

/// The acknowledgements of about one round trip.
#[derive(Clone)]
struct Round {
    began: Instant,
    /// When the newest acknowledged packet was sent: as of the beginning, and as of now.
    newest: (Instant, Instant),
    acked: u64,
    /// The shortest round trip among the packets that were sent after the last reduction.
    shortest: Option<Duration>,
    /// Whether data had to wait for the window.
    is_full: bool,
}

impl Path {
    pub(super) fn new(now: Instant, mtu: u16) -> Self {
        Self {
            mtu,
            base: Duration::MAX,
            smoothed: Duration::ZERO,
            round: Round::new(now, now),
            rates: [0.0; ROUNDS],
            reduced_at: None,
            acked: 0,
            lost: 0,
            drains: 0,
        }
    }

    /// Whether the path is on a local network, or not measured yet.
    pub(super) fn is_local(&self) -> bool {
        !(LOCAL_ROUND_TRIP..Duration::MAX).contains(&self.base)
    }

    pub(super) fn acknowledged(&mut self, now: Instant, sent: Instant, len: u64, smoothed: Duration) {
        let round_trip = now.saturating_duration_since(sent);
        (self.base, self.smoothed) = (self.base.min(round_trip), smoothed);
        self.acked += len;
        self.round.acked += len;
        self.round.newest.1 = self.round.newest.1.max(sent);
        if self.is_after_reduction(sent) {
            self.round.shortest = Some(self.round.shortest.map_or(round_trip, |shortest| shortest.min(round_trip)));
        }
    }

    /// Called after each batch of acknowledgements. Returns a smaller window if this sender keeps a long queue standing.
    /// Stream priorities end at the sender, so votes would wait in that queue behind chunks.
    pub(super) fn advance(&mut self, now: Instant, window: u64, is_full: bool) -> Option<u64> {
        self.round.is_full |= is_full;
        let elapsed = now.saturating_duration_since(self.round.began);
        if elapsed < self.base.max(ROUND_MIN) {
            return None;
        }
        let next = Round::new(now, self.round.newest.1);
        let round = core::mem::replace(&mut self.round, next);
        self.rates.rotate_right(1);
        // Acknowledgements may arrive in a bunch, so the time in which their packets were sent counts too.
        self.rates[0] = round.acked as f64 / elapsed.max(round.newest.1 - round.newest.0).as_secs_f64();

        let shortest = round.shortest.filter(|_| !self.is_local())?;
        let is_long = ms(shortest.saturating_sub(self.base)) > QUEUE_MS_MAX.max(ms(self.base) / 2.0);
        self.drains = if is_long && round.is_full { self.drains + 1 } else { 0 };
        if self.drains > DRAINS_MAX {
            (self.base, self.drains) = (shortest, 0);
        }
        // One long round may be a receiver that waited for a CPU, so the window falls in steps.
        let len = self.capacity().max(window as f64 * OVERFLOW_KEPT_MIN).min(window as f64);
        (self.drains > 0).then(|| self.reduce(now, len))
    }

    /// Returns a smaller window, once for all the losses of a round trip.
    pub(super) fn lost(&mut self, now: Instant, sent: Instant, len: u64, window: u64) -> Option<u64> {
        let reduced = self.is_after_reduction(sent).then(|| {
            let (window, has_queue) = (window as f64, ms(self.smoothed.saturating_sub(self.base)) >= QUEUE_MS_MIN);
            let is_heavy = self.lost as f64 > OVERFLOW_LOSS * (self.lost + self.acked) as f64;
            let is_overflow = has_queue && is_heavy && self.lost >= 3 * u64::from(self.mtu);
            let kept_min = if is_overflow { OVERFLOW_KEPT_MIN } else { KEPT_MIN };
            let len = self.capacity().clamp(window * kept_min, window * KEPT_MAX);
            let is_narrow = has_queue && self.round.is_full;
            self.reduce(now, if is_narrow { len } else { len.max(window.min(WINDOW_LEN_FLOOR as f64)) })
        });
        self.lost += len;
        reduced
    }

    /// The window that keeps the path busy with hardly a queue.
    fn capacity(&self) -> f64 {
        self.rates.iter().copied().fold(0.0, f64::max) * (ms(self.base) + HEADROOM_MS) / 1e3
    }

    fn reduce(&mut self, now: Instant, len: f64) -> u64 {
        (self.reduced_at, self.acked, self.lost, self.round.shortest) = (Some(now), 0, 0, None);
        (len as u64).max(WINDOW_PACKETS_MIN * u64::from(self.mtu))
    }

    fn is_after_reduction(&self, sent: Instant) -> bool {
        self.reduced_at.is_none_or(|at| sent > at)
    }
}

impl Round {
    fn new(now: Instant, newest: Instant) -> Self {
        Self { began: now, newest: (newest, newest), acked: 0, shortest: None, is_full: false }
    }
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
