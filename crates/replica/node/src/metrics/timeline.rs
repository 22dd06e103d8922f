//! One sample for each minute of the last day, so that the console has graphs without a metrics server.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use placement::space::outlook;

use super::traffic::{Latency, Served};

const SAMPLES_MAX: usize = 24 * 60;
const HEADER: &str = "entangle-timeline-v1";
/// The middle of a bucket is within 5 % of every latency in it.
const BUCKETS_PER_DOUBLING: f64 = 8.0;
/// The buckets reach from a microsecond to over an hour.
const BUCKETS: usize = 256;

/// The samples of one node, and the requests since the last sample.
#[derive(Debug, Default)]
pub struct Timeline {
    current: Mutex<Tally>,
    samples: Mutex<VecDeque<Sample>>,
    growth_per_day: Mutex<Option<[u64; 2]>>,
}

/// The summary of about one minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// When it ended, in Unix milliseconds.
    pub end_ms: u64,
    /// Its length; never 0.
    pub duration_ms: u64,
    /// Reads, writes and server errors.
    pub counts: [u64; 3],
    /// Of reads, and of writes.
    pub latencies: [Option<Latency>; 2],
    /// Free bytes of the data directory's file system at its end.
    pub disk_free: u64,
    /// The used bytes of that file system, and of the volumes for large bodies.
    pub used: Option<[u64; 2]>,
}

impl Timeline {
    /// Counts a request that has just ended. Pass no latency if the size of the body dominates it.
    pub fn record(&self, served: Served, latency: Option<Duration>) {
        let bucket = latency.map(|latency| ((latency.as_secs_f64() * 1e6).log2() * BUCKETS_PER_DOUBLING) as usize);
        let mut tally = self.current.lock();
        tally.counts[served as usize] += 1;
        if let Some((histogram, bucket)) = tally.histograms.get_mut(served as usize).zip(bucket) {
            histogram[bucket.min(BUCKETS - 1)] += 1;
        }
    }

    /// The samples that ended after this time, oldest first.
    #[must_use]
    pub fn after(&self, unix_ms: u64) -> Vec<Sample> {
        self.samples.lock().iter().filter(|sample| sample.end_ms > unix_ms).copied().collect()
    }

    /// Whether the timeline has neither a sample nor a request.
    pub(crate) fn is_empty(&self) -> bool {
        self.samples.lock().is_empty() && self.current.lock().counts == [0; 3]
    }

    /// Turns the requests since the last sample into a new one.
    pub(crate) fn take_sample(&self, end_ms: u64, disk_free: u64, used: Option<[u64; 2]>) {
        let Tally { began, counts, histograms } = std::mem::take(&mut *self.current.lock());
        let duration_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        let latencies = histograms.map(|histogram| percentiles(&histogram));
        self.push(Sample { end_ms, duration_ms, counts, latencies, disk_free, used });
        self.fit_growth();
    }

    /// The trend of [`Sample::used`], in bytes. `None` while the samples are too few.
    pub(crate) fn growth_per_day(&self) -> Option<[u64; 2]> {
        *self.growth_per_day.lock()
    }

    /// The text of the file `timeline` (`docs/internals/formats/health.md`).
    pub(crate) fn to_text(&self) -> String {
        format!("{HEADER}\n{}", self.after(0).iter().map(Sample::line).collect::<String>())
    }

    /// Adds the samples of that file. A damaged line leaves a gap.
    pub(crate) fn load(&self, text: &str) {
        let mut lines = text.lines();
        if lines.next() == Some(HEADER) {
            lines.filter_map(Sample::parse).for_each(|sample| self.push(sample));
            self.fit_growth();
        }
    }

    fn fit_growth(&self) {
        let samples = self.after(0);
        let [directory, bodies] = [0, 1].map(|at| {
            let points = samples.iter().filter_map(|sample| Some((sample.end_ms / 1000, sample.used?[at])));
            outlook::growth_per_day(&points.collect::<Vec<_>>())
        });
        *self.growth_per_day.lock() = directory.zip(bodies).map(<[u64; 2]>::from);
    }

    fn push(&self, sample: Sample) {
        let mut samples = self.samples.lock();
        // After the clock was set back, the same minutes would be counted twice.
        let earlier = samples.partition_point(|known| known.end_ms < sample.end_ms);
        samples.truncate(earlier);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

impl Sample {
    fn line(&self) -> String {
        let Self { end_ms, duration_ms, counts: [reads, writes, errors], latencies, disk_free, used } = self;
        let [read, write] = latencies.map(|latency| {
            let (p50_us, p99_us) = latency.map_or((0, 0), |latency| (latency.p50_us, latency.p99_us));
            format!("{p50_us} {p99_us}")
        });
        let used = used.map(|[directory, bodies]| format!(" {directory} {bodies}")).unwrap_or_default();
        format!("{end_ms} {duration_ms} {reads} {writes} {errors} {read} {write} {disk_free}{used}\n")
    }

    fn parse(line: &str) -> Option<Self> {
        let mut numbers = line.split(' ').map(|word| word.parse::<u64>().ok());
        let mut next = || numbers.next().flatten();
        let latency = |p50_us, p99_us| (p50_us > 0).then_some(Latency { p50_us, p99_us });
        Some(Self {
            end_ms: next()?,
            duration_ms: next()?.max(1),
            counts: [next()?, next()?, next()?],
            latencies: [latency(next()?, next()?), latency(next()?, next()?)],
            disk_free: next()?,
            used: next().zip(next()).map(<[u64; 2]>::from),
        })
    }
}

#[derive(Debug)]
struct Tally {
    began: Instant,
    counts: [u64; 3],
    histograms: [Vec<u64>; 2],
}

impl Default for Tally {
    fn default() -> Self {
        Self { began: Instant::now(), counts: [0; 3], histograms: [vec![0; BUCKETS], vec![0; BUCKETS]] }
    }
}

fn percentiles(histogram: &[u64]) -> Option<Latency> {
    let total: u64 = histogram.iter().sum();
    let at = |percent: u64| {
        let mut seen = 0;
        let bucket = histogram.iter().position(|count| {
            seen += count;
            seen > total * percent / 100
        })?;
        Some(((bucket as f64 + 0.5) / BUCKETS_PER_DOUBLING).exp2().round() as u64)
    };
    Some(Latency { p50_us: at(50)?, p99_us: at(99)? })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_covers_every_request_since_the_last_one() {
        let timeline = Timeline::default();
        (0..1000).rev().for_each(|ms| timeline.record(Served::Write, Some(Duration::from_millis(ms))));
        timeline.record(Served::Write, Some(Duration::MAX));
        timeline.record(Served::Read, None);
        timeline.record(Served::Failed, Some(Duration::from_secs(9)));
        timeline.take_sample(1, 7, None);
        timeline.take_sample(2, 7, None);
        let (busy, idle) = (timeline.after(0)[0], timeline.after(1)[0]);
        assert_eq!((busy.counts, busy.latencies[0]), ([1, 1001, 1], None));
        let write = busy.latencies[1].unwrap();
        assert!(write.p50_us.abs_diff(500_000) < 25_000 && write.p99_us.abs_diff(990_000) < 49_500, "{write:?}");
        assert_eq!((idle.counts, idle.latencies), ([0; 3], [None; 2]));
    }

    #[test]
    fn samples_are_limited_and_stay_in_order_when_the_clock_goes_back() {
        let timeline = Timeline::default();
        (1..=2000).for_each(|end_ms| timeline.take_sample(end_ms, 0, None));
        assert_eq!(timeline.after(0).len(), SAMPLES_MAX);
        timeline.take_sample(563, 0, None);
        assert_eq!(timeline.after(0).iter().map(|sample| sample.end_ms).collect::<Vec<_>>(), [561, 562, 563]);
    }

    #[test]
    fn the_documented_file_is_read_without_its_damaged_lines() {
        let text = "entangle-timeline-v1\n1800000000000 60000 1200 0 3 410 2900 0 0 52000000000\n";
        let timeline = Timeline::default();
        timeline.load(&text.replace("v1", "v2"));
        assert!(timeline.is_empty());
        timeline.load(&format!("{text}1800000060000 60000 12\nnoise\n"));
        assert_eq!(timeline.after(0)[0].latencies, [Some(Latency { p50_us: 410, p99_us: 2900 }), None]);
        assert_eq!(timeline.to_text(), text);
    }

    #[test]
    fn the_growth_of_the_used_space_survives_a_restart() {
        let (timeline, restarted) = (Timeline::default(), Timeline::default());
        (1..=61).for_each(|minute| timeline.take_sample(minute * 60_000, 0, Some([minute, 10 * minute])));
        restarted.load(&timeline.to_text());
        assert_eq!([timeline.growth_per_day(), restarted.growth_per_day()], [Some([1440, 14_400]); 2]);
    }
}
