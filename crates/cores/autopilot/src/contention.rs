//! How often two requests of a key range have the same key.
//!
//! The key sketches are noisy, and their noise alone must not make distinct keys look contended.

use crate::latency::{Load, ratio};
use crate::observer::SKETCH_LEN;

const DECAY: f64 = 1.0 - 1.0 / 20.0;
/// An estimate counts once it is this many standard deviations above zero, and until it is below the second number.
const SIGNIFICANCE: (f64, f64) = (3.0, 0.5);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contention {
    /// Between the writes of different members.
    writes: Collisions,
    /// Between reads and writes.
    reads: Collisions,
}

/// Decaying sums over the pairs of requests within a round.
#[derive(Clone, Copy, Debug, Default)]
struct Collisions {
    same_key: f64,
    all: f64,
    /// Of `same_key`, if all keys were distinct.
    variance: f64,
    is_significant: bool,
}

/// The recent shares of the pairs of writes, and of reads and writes, that had the same key. For loads without noise.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shares([(f64, f64); 2]);

impl Contention {
    /// Adds a round, and returns its load with only the contention that is significant.
    pub(crate) fn filter(&mut self, load: Load) -> Load {
        let [write_pairs, read_pairs] = all_pairs(&load);
        // Pairs of writes are ordered, so each collision in a sketch counts twice.
        self.writes.add(load.write_pairs, write_pairs, 2.0);
        self.reads.add(load.read_pairs, read_pairs, 1.0);
        Load { write_pairs: write_pairs * self.writes.share(), read_pairs: read_pairs * self.reads.share(), ..load }
    }
}

impl Shares {
    pub(crate) fn update(&mut self, load: &Load) {
        for (sums, (same_key, all)) in
            self.0.iter_mut().zip([load.write_pairs, load.read_pairs].into_iter().zip(all_pairs(load)))
        {
            if all > 0.0 {
                *sums = (sums.0 * DECAY + same_key, sums.1 * DECAY + all);
            }
        }
    }

    /// The same rates, with the contention that they would have.
    pub(crate) fn apply(&self, load: &Load) -> Load {
        let ([writes, reads], [write_pairs, read_pairs]) =
            (self.0.map(|(part, all)| ratio(part, all)), all_pairs(load));
        Load { write_pairs: write_pairs * writes, read_pairs: read_pairs * reads, ..load.clone() }
    }
}

impl Collisions {
    fn add(&mut self, same_key: f64, all: f64, counted: f64) {
        if all > 0.0 {
            self.same_key = self.same_key * DECAY + same_key;
            self.all = self.all * DECAY + all;
            self.variance = self.variance * DECAY * DECAY + counted * all / SKETCH_LEN as f64;
            let (deviation, (enter, leave)) = (self.variance.sqrt(), SIGNIFICANCE);
            // At low rates the noise is not normal: a chance collision or two must not count.
            self.is_significant =
                self.same_key > if self.is_significant { leave * deviation } else { enter * deviation + 4.0 };
        }
    }

    fn share(&self) -> f64 {
        if self.is_significant { ratio(self.same_key, self.all).min(1.0) } else { 0.0 }
    }
}

fn all_pairs(load: &Load) -> [f64; 2] {
    let (reads, writes): (f64, f64) = (load.reads.iter().sum(), load.writes.iter().sum());
    [load.writes.iter().map(|own| own * (writes - own)).sum(), reads * writes]
}
