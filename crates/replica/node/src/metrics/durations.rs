//! Histograms of journal flushes and of the steps of a write.

use std::time::Duration;

use prometheus_client::metrics::histogram::Histogram;

/// The steps of a coordinated write, in order. [`super::WriteSteps`] describes them.
pub const WRITE_STEPS: [&str; 5] = ["propose", "quorum", "commit", "stability", "ack"];

/// The upper bounds of the buckets, in seconds.
const BOUNDS: [f64; 18] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.15, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// Durations since the start, in seconds.
#[derive(Debug)]
pub struct Durations {
    /// Each flush of the journal.
    pub flushes: Histogram,
    /// One histogram for each of [`WRITE_STEPS`].
    pub write_steps: [Histogram; WRITE_STEPS.len()],
}

impl Default for Durations {
    fn default() -> Self {
        Self { flushes: Histogram::new(BOUNDS), write_steps: WRITE_STEPS.map(|_| Histogram::new(BOUNDS)) }
    }
}

impl Durations {
    pub(super) fn add_write(&self, steps: [Duration; WRITE_STEPS.len()]) {
        self.write_steps.iter().zip(steps).for_each(|(histogram, took)| histogram.observe(took.as_secs_f64()));
    }
}
