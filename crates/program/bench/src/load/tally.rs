//! What was counted: latencies by operation, and failures by name.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::mix::Op;

/// Latencies above ten minutes count as ten minutes.
const LATENCY_US_MAX: u64 = 600_000_000;
/// Points of a distribution for each halving of the rest: about a hundred in all.
const POINTS_PER_HALF: u32 = 5;

/// Latencies in microseconds; three digits of each are kept.
pub(super) type Latencies = Histogram<u64>;

pub(super) fn latencies() -> Latencies {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("1 is below the highest, 3 digits are allowed")
}

pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// What came of some requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// By the place in [`Op::ALL`]: of those that were due in the time that is measured, and succeeded.
    latencies: [Option<Latencies>; Op::ALL.len()],
    errors: BTreeMap<String, u64>,
    /// Successes within the time that is measured, whenever they were due.
    answered: [u64; Op::ALL.len()],
    /// Bytes of their bodies.
    body_len: u64,
}

impl Tally {
    pub(super) fn answer(&mut self, op: Op, body_len: usize) {
        self.answered[op as usize] += 1;
        self.body_len += body_len as u64;
    }

    pub(super) fn took(&mut self, op: Op, latency: Duration) {
        let kept = self.latencies[op as usize].get_or_insert_with(latencies);
        kept.saturating_record(micros(latency).max(1));
    }

    pub(super) fn fail(&mut self, name: String) {
        *self.errors.entry(name).or_default() += 1;
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (all, more) in self.latencies.iter_mut().zip(&other.latencies) {
            if let Some(more) = more {
                all.get_or_insert_with(latencies).add(more).expect("all histograms have the same bounds");
            }
        }
        for (name, count) in &other.errors {
            *self.errors.entry(name.clone()).or_default() += count;
        }
        self.answered.iter_mut().zip(other.answered).for_each(|(all, more)| *all += more);
        self.body_len += other.body_len;
    }

    pub(super) fn errors(&self) -> &BTreeMap<String, u64> {
        &self.errors
    }

    pub(super) fn answered(&self) -> u64 {
        self.answered.iter().sum()
    }

    /// Of all operations.
    pub(super) fn merged(&self) -> Latencies {
        let mut all = latencies();
        for some in self.latencies.iter().flatten() {
            all.add(some).expect("all histograms have the same bounds");
        }
        all
    }

    /// Figures of this many seconds.
    pub(super) fn figures(&self, seconds: f64) -> Figures {
        let of = |op: &Op| {
            let latency = Quantiles::of(self.latencies[*op as usize].as_ref()?);
            Some((op.name(), Share { per_second: per(self.answered[*op as usize], seconds), latency }))
        };
        Figures {
            per_second: per(self.answered(), seconds),
            megabytes_per_second: per(self.body_len, seconds) / 1e6,
            errors: self.errors.clone(),
            latency: Quantiles::of(&self.merged()),
            by_op: Op::ALL.iter().filter_map(of).collect(),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
fn per(count: u64, seconds: f64) -> f64 {
    count as f64 / seconds
}

/// What came of the load, or of what went to one region.
#[derive(Clone, Debug, Serialize)]
pub struct Figures {
    /// Successful answers a second.
    pub per_second: f64,
    /// Bytes of bodies a second, in millions.
    pub megabytes_per_second: f64,
    /// Requests that failed, by status and code, or by what happened instead of an answer.
    pub errors: BTreeMap<String, u64>,
    /// Latencies of all that succeeded.
    #[serde(flatten)]
    pub latency: Quantiles,
    /// The same by operation.
    pub by_op: BTreeMap<&'static str, Share>,
}

/// What came of one operation.
#[derive(Clone, Debug, Serialize)]
pub struct Share {
    /// Successful answers a second.
    pub per_second: f64,
    /// Latencies of those that succeeded.
    #[serde(flatten)]
    pub latency: Quantiles,
}

/// Latencies in microseconds, of requests that were due in the time that is measured and succeeded.
#[derive(Clone, Debug, Serialize)]
pub struct Quantiles {
    /// How many.
    pub requests: u64,
    /// Their mean.
    pub mean_us: f64,
    /// The shortest.
    pub min_us: u64,
    /// The median.
    pub p50_us: u64,
    /// 90 % stay below.
    pub p90_us: u64,
    /// 99 % stay below.
    pub p99_us: u64,
    /// 99.9 % stay below.
    pub p999_us: u64,
    /// The longest.
    pub max_us: u64,
    /// The whole distribution: a latency, and the share of requests that did not take longer.
    pub distribution: Vec<(u64, f64)>,
}

impl Quantiles {
    fn of(latencies: &Latencies) -> Self {
        let below = |quantile| latencies.value_at_quantile(quantile);
        let points = latencies.iter_quantiles(POINTS_PER_HALF);
        let mut distribution: Vec<(u64, f64)> =
            points.map(|point| (point.value_iterated_to(), point.quantile())).collect();
        distribution.dedup_by_key(|(latency, _)| *latency);
        Self {
            requests: latencies.len(),
            mean_us: latencies.mean(),
            min_us: latencies.min(),
            p50_us: below(0.5),
            p90_us: below(0.9),
            p99_us: below(0.99),
            p999_us: below(0.999),
            max_us: latencies.max(),
            distribution,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    /// Latencies over five orders of magnitude, as threads would count them: the sum has to be what one of them would have counted.
    #[test]
    fn sums_tell_what_one_tally_of_all_would_tell() {
        let mut random = Random::new(5);
        let (mut parts, mut whole, mut all) = (vec![Tally::default(); 7], Tally::default(), Vec::new());
        for at in 0..50_000 {
            let op = Op::ALL[at % 3];
            let us = 10 + random.below(10_u64.pow(2 + u32::try_from(at % 5).expect("small")));
            all.push(us);
            for tally in [&mut parts[at * at % 7], &mut whole] {
                tally.took(op, Duration::from_micros(us));
                tally.answer(op, 100);
                if at % 1_000 == 0 {
                    tally.fail(format!("{}", at % 3));
                }
            }
        }
        let mut sum = Tally::default();
        parts.iter().for_each(|part| sum.add(part));
        assert_eq!((&sum.latencies, &sum.errors), (&whole.latencies, &whole.errors));
        assert_eq!((sum.answered, sum.body_len), (whole.answered, whole.body_len));

        all.sort_unstable();
        let figures = sum.figures(10.0);
        assert_eq!((figures.latency.requests, figures.per_second), (50_000, 5_000.0));
        assert_eq!(figures.by_op.keys().collect::<Vec<_>>(), [&"get", &"put", &"update"]);
        let Quantiles { p50_us, p90_us, p99_us, p999_us, max_us, distribution, .. } = figures.latency;
        for (said, rank) in [(p50_us, 25_000), (p90_us, 45_000), (p99_us, 49_500), (p999_us, 49_950), (max_us, 50_000)]
        {
            let exact = all[rank - 1];
            assert!(said >= exact && said - exact <= exact / 500, "{rank}: {said}, not {exact}");
        }
        assert!(distribution.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1), "{distribution:?}");
        assert_eq!(distribution.last(), Some(&(max_us, 1.0)));
        for (latency, share) in &distribution {
            #[expect(clippy::cast_precision_loss, reason = "small numbers")]
            let exact = all.partition_point(|us| us <= latency) as f64 / 50_000.0;
            assert!((exact - share).abs() < 1e-9, "{latency} µs: {share}, not {exact}");
        }
    }
}
