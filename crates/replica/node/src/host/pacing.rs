//! The rate limit and the retry policy of background jobs, and of the commands that copy objects.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::progress;

/// Pauses between attempts, which double up to a limit.
#[derive(Clone, Copy)]
pub struct Backoff {
    first: Duration,
    /// The longest pause.
    pub max: Duration,
}

impl Backoff {
    /// `first` follows the first unsuccessful attempt.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    pub(crate) const fn fixed(pause: Duration) -> Self {
        Self::new(pause, pause)
    }

    /// The pause after so many unsuccessful attempts in a row.
    pub fn pause(self, attempts: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(attempts.saturating_sub(1))).min(self.max)
    }

    /// Repeats `attempt` while it fails for a transient reason.
    pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
        self,
        attempts_max: u32,
        is_transient: fn(&E) -> bool,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, E> {
        for attempts in 1..attempts_max {
            match attempt().await {
                Err(error) if is_transient(&error) => {}
                result => return result,
            }
            tokio::time::sleep(self.pause(attempts)).await;
        }
        attempt().await
    }
}

/// Limits work to so many units per second. Work within a limit counts as progress of its job.
pub struct RateLimit {
    per_second: Option<u64>,
    /// The earliest time at which the work so far may be complete.
    due: Mutex<Instant>,
}

impl RateLimit {
    /// `None` means no limit.
    pub fn new(per_second: Option<u64>) -> Self {
        Self { per_second, due: Mutex::new(Instant::now()) }
    }

    /// Waits until work may begin. Unused time is lost, so no burst follows a quiet phase.
    pub(crate) async fn admit(&self, units: u64) {
        wait_until(self.reserve(units, Duration::ZERO)).await;
    }

    /// Waits for earlier work, and for the time that this work costs. No burst follows a quiet phase.
    pub async fn prepay(&self, units: u64) {
        // Timers fire late. Without some credit, the rate of small pieces would stay below the limit.
        wait_until(self.reserve(units, Duration::from_millis(20)) + self.cost(units)).await;
    }

    /// Counts work, and waits until the average since the creation of this limit is within the rate.
    pub(crate) async fn consume(&self, units: u64) {
        wait_until(self.charge(units)).await;
    }

    /// Counts work, and returns the time for which [`RateLimit::consume`] would wait.
    pub(crate) fn charge(&self, units: u64) -> Instant {
        let mut due = self.due.lock();
        *due += self.cost(units);
        *due
    }

    /// Counts work, and returns its start, which is at most `credit` in the past.
    fn reserve(&self, units: u64, credit: Duration) -> Instant {
        let (now, mut due) = (Instant::now(), self.due.lock());
        let start = now.checked_sub(credit).unwrap_or(now).max(*due);
        *due = start + self.cost(units);
        start
    }

    fn cost(&self, units: u64) -> Duration {
        self.per_second.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(units as f64 / rate.max(1) as f64))
    }
}

async fn wait_until(due: Instant) {
    progress::advance();
    // At a very low rate, a single sleep would look like a stall.
    while let Some(left) = due.checked_duration_since(Instant::now()) {
        tokio::time::sleep(left.min(Duration::from_secs(10))).await;
        progress::advance();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_limit() {
        let backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
        assert_eq!([1, 2, 5, 6, u32::MAX].map(|attempts| backoff.pause(attempts).as_secs()), [2, 4, 32, 60, 60]);
    }

    #[tokio::test]
    async fn a_quiet_phase_earns_no_burst() {
        let limit = RateLimit::new(Some(1000));
        tokio::time::sleep(Duration::from_millis(50)).await;
        let began = Instant::now();
        limit.admit(30).await;
        limit.admit(30).await;
        assert!(began.elapsed() >= Duration::from_millis(30));
    }
}
