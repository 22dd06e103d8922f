//! Spaces out all requests to a source that throttles, until it accepts most of them.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Timers are no finer than this, so a shorter interval means no limit.
const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// A source that refuses every request for this long is down. Slowing down further would only delay the error.
const OUTAGE: Duration = Duration::from_secs(45);

pub(super) struct Throttle {
    /// When the last delayed request left. Requests queue for this lock in order.
    turn: tokio::sync::Mutex<Instant>,
    state: Mutex<State>,
}

struct State {
    interval: Duration,
    /// When the interval last grew. Requests from before then say nothing about the new rate.
    slowed: Instant,
    refusing_since: Option<Instant>,
}

impl Throttle {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        let state = State { interval: Duration::ZERO, slowed: now, refusing_since: None };
        Self { turn: tokio::sync::Mutex::new(now), state: Mutex::new(state) }
    }

    /// Waits until a request may be sent, and returns that time.
    pub(super) async fn wait(&self) -> Instant {
        if self.interval() >= INTERVAL_MIN {
            let mut last = self.turn.lock().await;
            tokio::time::sleep_until(*last + self.interval()).await;
            *last = Instant::now();
        }
        Instant::now()
    }

    /// Adjusts the rate to a response. Returns whether the request was throttled by a source that is not down.
    pub(super) fn note(&self, sent: Instant, is_throttled: bool) -> bool {
        let (now, mut state) = (Instant::now(), self.state.lock());
        if !is_throttled {
            (state.interval, state.refusing_since) = (state.interval * 15 / 16, None);
            return false;
        }
        if now - *state.refusing_since.get_or_insert(now) > OUTAGE {
            state.interval = Duration::ZERO;
            return false;
        }
        if sent >= state.slowed {
            (state.interval, state.slowed) = ((state.interval * 3 / 2 + INTERVAL_MIN).min(INTERVAL_MAX), now);
        }
        true
    }

    fn interval(&self) -> Duration {
        self.state.lock().interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_settles_near_the_limit_and_recovers() {
        let (throttle, limit) = (Throttle::new(), Duration::from_millis(50));
        let refused = (0..1000).filter(|_| throttle.note(Instant::now(), throttle.interval() < limit)).count();
        assert!(refused < 200 && throttle.interval() < limit * 2, "{refused}, {:?}", throttle.interval());
        for _ in 0..100 {
            throttle.note(Instant::now(), false);
        }
        assert!(throttle.interval() < INTERVAL_MIN);
    }
}
