//! Forecasts each member's reads and writes of one key range, for the next seconds and for the time after them.
//!
//! A *series* is the reads or the writes of one member; the reads come first. Nine simple forecasts predict every
//! series. They are mixed with weights that are learned separately for reads and writes, and for the two horizons.

use std::collections::VecDeque;

use super::level::Level;
use super::mixture::{EXPERTS, Mixture, PerExpert};
use super::season::Season;
use crate::ROUND_MS;
use crate::latency::Load;

/// The names of the forecasts, for `explain`.
pub(super) const NAMES: [&str; EXPERTS] = [
    "last second",
    "3 s average",
    "12 s average",
    "1 min average",
    "10 min average",
    "since the last change",
    "short cycle",
    "medium cycle",
    "long cycle",
];
/// The time constants of the moving averages, which are the first forecasts.
const AVERAGE_ROUNDS: [f64; AVERAGES] = [1.0, 3.0, 12.0, 60.0, 600.0];
pub(super) const AVERAGES: usize = 5;
const LONGEST: usize = AVERAGES - 1;
const LEVEL: usize = AVERAGES;
/// The resolutions of the periodic forecasts, which reach periods of 150 s, 75 minutes and 25 hours.
const SEASON_STEPS: [usize; 3] = [1, 30, 600];
/// After a longer gap between two rounds, the periodic forecasts start over.
const GAP_ROUNDS_MAX: u64 = 3600;
/// A periodic forecast of fewer requests per second than this expects none.
const EXPECTED_MIN: f64 = 0.2;

/// The time in which a decision takes effect, before the next decisions can replace it.
pub(super) const NEAR: usize = 0;
/// The time after that.
pub(super) const FAR: usize = 1;
/// For each horizon, the weight of each coming round.
const HORIZONS: [&[f64]; 2] = [&[0.2, 0.5, 0.3], &[0.0, 0.0, 0.0, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1]];
/// For each horizon, the weights before there is a record or a period.
const PRIORS: [PerExpert; 2] =
    [[0.0, 0.1, 0.0, 0.1, 0.1, 0.7, 0.0, 0.0, 0.0], [0.0, 0.0, 0.0, 0.25, 0.25, 0.5, 0.0, 0.0, 0.0]];
/// The prior weight of a periodic forecast with full confidence.
const SEASON_PRIOR: f64 = 0.8;

#[derive(Clone, Debug)]
pub(super) struct Predictor {
    /// By series.
    pub(super) averages: Vec<[f64; AVERAGES]>,
    levels: Vec<Level>,
    pub(super) seasons: [Season; 3],
    /// By horizon, for reads and for writes.
    pub(super) mixtures: [[Mixture; 2]; 2],
    /// By horizon, the forecasts of every series whose rounds have not all passed; the newest last.
    unscored: [VecDeque<Vec<PerExpert>>; 2],
    pub(super) rounds: u32,
    /// The Unix time up to which the periodic forecasts have been fed.
    pub(super) clock_ms: u64,
    /// The forecast for each horizon, without contention.
    pub(super) outlook: [Load; 2],
}

impl Predictor {
    pub(super) fn new(members: usize) -> Self {
        Self {
            averages: vec![[0.0; AVERAGES]; 2 * members],
            levels: vec![Level::default(); 2 * members],
            seasons: SEASON_STEPS.map(|step| Season::new(step, 2 * members)),
            mixtures: Default::default(),
            unscored: Default::default(),
            rounds: 0,
            clock_ms: 0,
            outlook: [Load::idle(members), Load::idle(members)],
        }
    }

    /// Adds a round, and forecasts. Returns whether the rate of a series has changed.
    pub(super) fn update(&mut self, load: &Load, time_ms: u64) -> bool {
        let rates: Vec<f64> = load.reads.iter().chain(&load.writes).copied().collect();
        self.feed_seasons(&rates, time_ms);
        self.rounds = self.rounds.saturating_add(1);
        let mut has_changed = false;
        for ((averages, level), rate) in self.averages.iter_mut().zip(&mut self.levels).zip(rates) {
            for (average, rounds) in averages.iter_mut().zip(AVERAGE_ROUNDS) {
                *average += (rate - *average) / rounds.min(f64::from(self.rounds));
                // Subnormal numbers would make an idle range slow.
                *average = if *average < 1e-12 { 0.0 } else { *average };
            }
            has_changed |= level.update(rate);
        }
        for horizon in [NEAR, FAR] {
            self.score(horizon);
            self.forecast(horizon);
        }
        has_changed
    }

    /// Roughly the requests of the last ten minutes.
    pub(super) fn total(&self) -> Load {
        let rounds = AVERAGE_ROUNDS[LONGEST].min(f64::from(self.rounds));
        let mut reads: Vec<f64> = self.averages.iter().map(|averages| averages[LONGEST] * rounds).collect();
        let writes = reads.split_off(reads.len() / 2);
        Load { reads, writes, ..Load::default() }
    }

    /// Whether a periodic forecast expects requests in a series soon.
    pub(super) fn expects(&self, series: usize) -> bool {
        let newest = || self.unscored.iter().filter_map(VecDeque::back);
        let expects = |(at, season): (usize, &Season)| {
            season.confidence() > 0.0 && newest().any(|forecasts| forecasts[series][LEVEL + 1 + at] >= EXPECTED_MIN)
        };
        self.seasons.iter().enumerate().any(expects)
    }

    /// The periodic forecast with the highest confidence, if any has found a period.
    pub(super) fn best_season(&self) -> Option<(usize, &Season)> {
        let periodic = self.seasons.iter().enumerate().filter(|(_, season)| season.confidence() > 0.0);
        periodic.min_by(|a, b| b.1.confidence().total_cmp(&a.1.confidence()))
    }

    /// Periods are measured by the clock, because rounds can be late or missing.
    fn feed_seasons(&mut self, rates: &[f64], time_ms: u64) {
        let mut steps = time_ms.saturating_add(ROUND_MS / 2).saturating_sub(self.clock_ms) / ROUND_MS;
        if steps > GAP_ROUNDS_MAX {
            self.seasons = SEASON_STEPS.map(|step| Season::new(step, rates.len()));
        }
        if self.rounds == 0 || steps > GAP_ROUNDS_MAX || time_ms.saturating_add(2 * ROUND_MS) < self.clock_ms {
            (steps, self.clock_ms) = (1, time_ms.saturating_sub(ROUND_MS));
        }
        self.clock_ms = self.clock_ms.saturating_add(steps * ROUND_MS);
        for season in &mut self.seasons {
            // A report covers a late round too. Nothing is known of a longer gap.
            for _ in 2..steps {
                let guess = |series: usize| season.forecast(series, 1).unwrap_or(self.averages[series][LONGEST]);
                season.update(&(0..rates.len()).map(guess).collect::<Vec<_>>());
            }
            (0..steps.min(2)).for_each(|_| season.update(rates));
        }
    }

    /// Compares the forecasts whose horizon has just passed with the load that came.
    fn score(&mut self, horizon: usize) {
        let (shape, unscored) = (HORIZONS[horizon], &mut self.unscored[horizon]);
        let Some(forecasts) = (unscored.len() == shape.len()).then(|| unscored.pop_front()).flatten() else { return };
        let members = self.levels.len() / 2;
        let kinds = forecasts.chunks(members).zip(self.levels.chunks(members));
        for (mixture, (forecasts, levels)) in self.mixtures[horizon].iter_mut().zip(kinds) {
            mixture.score(forecasts.iter().zip(levels).map(|(forecasts, level)| {
                let came: f64 = level.recent().zip(shape.iter().rev()).map(|(rate, weight)| rate * weight).sum();
                forecasts.map(|forecast| forecast - came)
            }));
        }
    }

    fn forecast(&mut self, horizon: usize) {
        let of_series = |series: usize| {
            // A periodic forecast without a period repeats the level, and so keeps a neutral record.
            let mut forecasts = [self.levels[series].mean(); EXPERTS];
            forecasts[..AVERAGES].copy_from_slice(&self.averages[series]);
            for (forecast, season) in forecasts[LEVEL + 1..].iter_mut().zip(&self.seasons) {
                let rounds = (1..).zip(HORIZONS[horizon]);
                let rates = rounds.map(|(ahead, weight)| Some(weight * season.forecast(series, ahead)?));
                *forecast = rates.sum::<Option<f64>>().unwrap_or(*forecast);
            }
            forecasts
        };
        let forecasts: Vec<PerExpert> = (0..self.levels.len()).map(of_series).collect();
        let mut prior = PRIORS[horizon];
        if let Some((at, season)) = self.best_season() {
            prior = prior.map(|weight| weight * (1.0 - SEASON_PRIOR * season.confidence()));
            prior[LEVEL + 1 + at] = SEASON_PRIOR * season.confidence();
        }
        let Load { reads, writes, .. } = &mut self.outlook[horizon];
        let kinds = forecasts.chunks(reads.len()).zip([reads, writes]);
        for (mixture, (forecasts, rates)) in self.mixtures[horizon].iter_mut().zip(kinds) {
            mixture.fit(&prior, forecasts.iter().map(|of| (of[LEVEL] - of[LONGEST]).powi(2)).sum());
            *rates = forecasts.iter().map(|of| mixture.mix(of).max(0.0)).collect();
        }
        self.unscored[horizon].push_back(forecasts);
    }
}
