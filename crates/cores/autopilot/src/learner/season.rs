//! Finds the period of a load at one time resolution, and forecasts by repeating the last two cycles.
//!
//! The period is the lag at which the load differs least from its own past, relative to all shorter lags. The division
//! keeps a load that merely changes slowly from looking periodic.

/// The longest period, in slots.
const LAG_MAX: usize = 150;
const LAG_MIN: usize = 4;
/// The slots of history.
pub(super) const SLOTS_MAX: usize = 2 * LAG_MAX;
/// At or above this relative difference a lag is no period, and at or below the second it is certainly one.
const MISMATCH: (f32, f32) = (0.6, 0.2);
/// A rate is stored in one byte, as this many times its fourth root.
const CODE_SCALE: f32 = 20.0;

#[derive(Clone, Debug)]
pub(super) struct Season {
    /// Rounds in a slot.
    step: usize,
    /// The coded mean rates of the complete slots, oldest first, with one byte for each series.
    pub(super) history: Vec<u8>,
    /// The sums of the rates in the current slot, and its rounds so far.
    sums: Vec<f64>,
    pub(super) filled: usize,
    /// For each lag from 1, decaying sums of the difference at that lag, and of the mean difference up to it.
    differences: Vec<[f32; 2]>,
    /// In slots, with the confidence in it from 0 to 1.
    period: Option<(usize, f64)>,
}

impl Season {
    pub(super) fn new(step: usize, series: usize) -> Self {
        Self { step, history: Vec::new(), sums: vec![0.0; series], filled: 0, differences: Vec::new(), period: None }
    }

    /// Learns again from a history. The current slot is taken to have had the rates of the last complete one.
    pub(super) fn restore(&mut self, history: &[u8], filled: usize) {
        *self = Self::new(self.step, self.sums.len());
        self.filled = filled % self.step;
        for slot in history.chunks_exact(self.sums.len()).take(SLOTS_MAX) {
            self.push(slot);
            self.sums = slot.iter().map(|code| decode(*code) * self.filled as f64).collect();
        }
    }

    pub(super) fn period_rounds(&self) -> Option<usize> {
        self.period.map(|(slots, _)| slots * self.step)
    }

    pub(super) fn confidence(&self) -> f64 {
        self.period.map_or(0.0, |(_, confidence)| confidence)
    }

    /// Adds a round, with a rate for each series.
    pub(super) fn update(&mut self, rates: &[f64]) {
        self.sums.iter_mut().zip(rates).for_each(|(sum, rate)| *sum += rate);
        self.filled += 1;
        if self.filled == self.step {
            let slot: Vec<u8> = self.sums.iter().map(|sum| encode(sum / self.step as f64)).collect();
            self.push(&slot);
            self.sums.fill(0.0);
            self.filled = 0;
        }
    }

    /// The rate of a series so many rounds ahead, from 1; `None` without a period.
    pub(super) fn forecast(&self, series: usize, ahead: usize) -> Option<f64> {
        let ((period, _), width) = (self.period?, self.sums.len());
        let newer = self.history.len() / width - period + (self.filled + ahead - 1) / self.step % period;
        let rate = |slot: usize| decode(self.history[slot * width + series]);
        Some(rate(newer).midpoint(rate(newer.checked_sub(period).unwrap_or(newer))))
    }

    fn push(&mut self, slot: &[u8]) {
        let slots = self.history.len() / slot.len();
        self.differences.resize(slots.min(LAG_MAX), [0.0; 2]);
        // The square root of a Poisson count has the same variance at every rate, so one floor removes most noise.
        let (floor, mut total) = (1.5 / self.step as f32, 0.0);
        for (lag, (sums, old)) in (1_u16..).zip(self.differences.iter_mut().zip(self.history.rchunks_exact(slot.len())))
        {
            let squares = slot.iter().zip(old).map(|(new, old)| (root(*new) - root(*old)).powi(2));
            let difference: f32 = squares.map(|square| (square - floor).max(0.0)).sum();
            total += difference;
            let decay = 1.0 - 1.0 / f32::from((2 * lag).max(60));
            // The constant keeps the sums of an idle range from becoming subnormal, which would be slow.
            *sums = [sums[0] * decay + difference + 1e-9, sums[1] * decay + total / f32::from(lag) + 1e-9];
        }
        self.history.drain(..slot.len() * usize::from(slots == SLOTS_MAX));
        self.history.extend(slot);
        self.period = self.find_period(slots + 1);
    }

    fn find_period(&self, slots: usize) -> Option<(usize, f64)> {
        // Without this prior, a few requests at the right distance would make a period.
        let prior = 10.0 / (self.step as f32).sqrt();
        let mut best = (MISMATCH.0, None);
        for (lag, [own, mean]) in (1..).zip(&self.differences).skip(LAG_MIN - 1) {
            let mismatch = (own + prior) / (mean + prior);
            // A lag counts once most of a second cycle has been compared.
            if slots - lag >= (lag * 3 / 4).max(12) && mismatch < best.0 {
                best = (mismatch, Some(lag));
            }
        }
        let (mismatch, lag) = (best.0, best.1?);
        // Multiples of the period fit as well as the period itself.
        let fits = |part: &usize| {
            let [own, mean] = self.differences[part - 1];
            (own + prior) / (mean + prior) < mismatch + 0.05
        };
        let period = (LAG_MIN..lag).filter(|part| lag % part == 0).find(fits).unwrap_or(lag);
        Some((period, f64::from(((MISMATCH.0 - mismatch) / (MISMATCH.0 - MISMATCH.1)).min(1.0))))
    }
}

fn encode(rate: f64) -> u8 {
    (rate.sqrt().sqrt() as f32 * CODE_SCALE).round() as u8
}

fn root(code: u8) -> f32 {
    (f32::from(code) / CODE_SCALE).powi(2)
}

fn decode(code: u8) -> f64 {
    f64::from(root(code)).powi(2)
}
