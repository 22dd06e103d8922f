//! What the load generator itself costs: it shares the machine with the server, and must not be taken for it.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// What a thread has used since it began.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Usage {
    /// On a core.
    pub(super) cpu: Duration,
    /// Ready to run, while others had the cores. Only Linux tells.
    pub(super) waited: Duration,
}

impl Usage {
    /// Of the thread that asks.
    pub(super) fn now() -> Self {
        let cpu = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        // "time spent on the cpu, time spent waiting on a runqueue, timeslices", in nanoseconds.
        let scheduled = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        let waited = scheduled.split(' ').nth(1).and_then(|waited| waited.parse().ok()).map(Duration::from_nanos);
        Self { cpu, waited: waited.unwrap_or_default() }
    }

    pub(super) fn since(self, before: Self) -> Self {
        Self { cpu: self.cpu.saturating_sub(before.cpu), waited: self.waited.saturating_sub(before.waited) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn work_is_counted_and_sleep_is_not() {
        let (before, began) = (Usage::now(), Instant::now());
        while Usage::now().since(before).cpu < Duration::from_millis(5) {
            assert!(began.elapsed() < Duration::from_secs(30), "work takes CPU time");
        }
        let before = Usage::now();
        std::thread::sleep(Duration::from_millis(50));
        assert!(Usage::now().since(before).cpu < Duration::from_millis(40));
    }
}
