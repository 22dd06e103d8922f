//! Client requests of the last two minutes, so that the console can show rates and latencies without a metrics server.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;

/// Whole seconds of history.
const WINDOW_S: u64 = 120;
/// Latencies that are kept of reads, and of writes.
const SAMPLES_MAX: usize = 256;

/// The outcome of a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served {
    /// A read or a listing.
    Read,
    /// A change to an object.
    Write,
    /// Either of them, with a server error.
    Failed,
}

/// The recent requests of one node.
#[derive(Debug)]
pub struct Traffic {
    started: Instant,
    window: Mutex<Window>,
}

/// A summary of [`Traffic`]. Field names are part of the API (`docs/native.md`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TrafficReport {
    /// Reads in each of the last 120 whole seconds, oldest first.
    pub reads: Vec<u32>,
    /// Writes in the same seconds.
    pub writes: Vec<u32>,
    /// Server errors in the same seconds.
    pub errors: Vec<u32>,
    /// Of the newest sampled reads in that time.
    pub read_latency: Option<Latency>,
    /// Of the newest sampled writes in that time.
    pub write_latency: Option<Latency>,
}

/// Percentiles of the latency of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Latency {
    /// The median, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile, in microseconds.
    pub p99_us: u64,
}

#[derive(Debug, Default)]
struct Window {
    /// Seconds since the start that had requests, with their counts by [`Served`].
    counts: VecDeque<(u64, [u32; 3])>,
    /// The second and the latency of reads, and of writes.
    samples: [VecDeque<(u64, Duration)>; 2],
    /// The requests, and the samples of reads and of writes, since the last call of [`Traffic::take_recent`].
    recent: (u32, [usize; 2]),
}

impl Default for Traffic {
    fn default() -> Self {
        Self { started: Instant::now(), window: Mutex::default() }
    }
}

impl Traffic {
    /// Counts a request that has just ended. Pass no latency if the size of the body dominates it.
    pub fn record(&self, served: Served, latency: Option<Duration>) {
        // The clock is read under the lock, so that the seconds never go back.
        self.window.lock().record(self.started.elapsed().as_secs(), served, latency);
    }

    /// The requests since the last call, and the median latency of the reads and of the writes among them. Requests that are
    /// more than two seconds old do not count.
    pub(crate) fn take_recent(&self) -> (u32, [Option<Duration>; 2]) {
        let mut window = self.window.lock();
        let ((requests, counts), since_s) =
            (std::mem::take(&mut window.recent), self.started.elapsed().as_secs().saturating_sub(2));
        let median = |kind: usize| {
            let recent = window.samples[kind].iter().rev().take(counts[kind]).filter(|(second, _)| *second >= since_s);
            let mut latencies: Vec<Duration> = recent.map(|(_, latency)| *latency).collect();
            latencies.sort_unstable();
            latencies.get(latencies.len() / 2).copied()
        };
        let is_recent = window.counts.back().is_some_and(|(second, _)| *second >= since_s);
        (if is_recent { requests } else { 0 }, [median(0), median(1)])
    }

    /// Summarizes the last two minutes.
    #[must_use]
    pub fn report(&self) -> TrafficReport {
        self.window.lock().report(self.started.elapsed().as_secs())
    }
}

impl Window {
    fn record(&mut self, now_s: u64, served: Served, latency: Option<Duration>) {
        if self.counts.back().is_none_or(|(second, _)| *second != now_s) {
            self.counts.retain(|(second, _)| second + WINDOW_S >= now_s);
            self.counts.push_back((now_s, [0; 3]));
        }
        self.recent.0 = self.recent.0.saturating_add(1);
        if let Some((_, counts)) = self.counts.back_mut() {
            counts[served as usize] = counts[served as usize].saturating_add(1);
        }
        if let Some((samples, latency)) = self.samples.get_mut(served as usize).zip(latency) {
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back((now_s, latency));
            self.recent.1[served as usize] = self.recent.1[served as usize].saturating_add(1);
        }
    }

    fn report(&self, now_s: u64) -> TrafficReport {
        let series = |served: Served| {
            let mut series = vec![0; WINDOW_S as usize];
            for (second, counts) in &self.counts {
                let index = (second + WINDOW_S).checked_sub(now_s);
                if let Some(count) = index.and_then(|index| series.get_mut(index as usize)) {
                    *count = counts[served as usize];
                }
            }
            series
        };
        let latency = |served: Served| {
            let recent = self.samples[served as usize].iter().filter(|(second, _)| second + WINDOW_S >= now_s);
            let mut sorted: Vec<Duration> = recent.map(|(_, latency)| *latency).collect();
            sorted.sort_unstable();
            let at = |percent: usize| u64::try_from(sorted.get(sorted.len() * percent / 100)?.as_micros()).ok();
            Some(Latency { p50_us: at(50)?, p99_us: at(99)? })
        };
        TrafficReport {
            reads: series(Served::Read),
            writes: series(Served::Write),
            errors: series(Served::Failed),
            read_latency: latency(Served::Read),
            write_latency: latency(Served::Write),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_moves_through_the_window_and_leaves_it() {
        let mut window = Window::default();
        (1..=1000).for_each(|us| window.record(5, Served::Write, Some(Duration::from_micros(us))));
        window.record(7, Served::Failed, Some(Duration::from_secs(9)));
        window.record(8, Served::Read, None);
        let report = window.report(8);
        assert_eq!((&report.writes[117..], &report.errors[117..]), (&[1000, 0, 0][..], &[0, 0, 1][..]));
        assert_eq!(report.reads, [0; 120], "the current second is not complete");
        assert_eq!((report.write_latency, report.read_latency), (Some(Latency { p50_us: 873, p99_us: 998 }), None));
        assert_eq!(window.report(125).writes[0], 1000);
        assert_eq!((window.report(126).writes, window.report(126).write_latency), (vec![0; 120], None));
        (9..1000).for_each(|second| window.record(second, Served::Read, None));
        assert_eq!(window.counts.len(), 121);
    }
}
