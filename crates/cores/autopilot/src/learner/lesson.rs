//! What the pilot has learned about a key range, in the form in which other members keep it for the next pilot
//! (`docs/internals/formats/autopilot.md`). Like a plan, a lesson names a prefix, and so lives in memory only.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::ReplicaId;

use super::Learner;
use super::meter::Fit;
use super::mixture::EXPERTS;
use super::predictor::AVERAGES;

/// The key ranges for which lessons are kept.
pub const LESSONS_MAX: usize = 16;
/// No number in a usable lesson is larger, so that no cost overflows.
const NUMBER_MAX: f32 = 1e24;

/// What has been learned about one key range.
#[derive(Clone, PartialEq, Debug, Default, Encode, Decode)]
pub struct Lesson {
    /// The prefix of `bucket/key`.
    #[n(0)]
    pub prefix: String,
    /// The members for which it was learned.
    #[n(1)]
    pub members: Vec<ReplicaId>,
    /// The rounds that it rests on.
    #[n(2)]
    pub rounds: u32,
    /// The Unix time at which the histories end.
    #[n(3)]
    pub time_ms: u64,
    /// For each periodic forecast, the rounds in its current slot, and its history.
    #[n(4)]
    pub histories: Vec<(u32, ByteVec)>,
    /// The moving averages of each series.
    #[n(5)]
    pub averages: Vec<[f32; AVERAGES]>,
    /// For each set of weights, the rounds in its record, and the record.
    #[n(6)]
    pub records: Vec<(f32, [[f32; EXPERTS]; EXPERTS])>,
    /// The measured latencies of reads and of writes.
    #[n(7)]
    pub fits: [[f32; 5]; 2],
    /// The range's requests so far, its debt, its recent bars, and 1 if it is barred.
    #[n(8)]
    pub totals: [f32; 4],
}

impl Learner {
    pub(crate) fn lesson(&self, prefix: &str, members: &[ReplicaId]) -> Lesson {
        let (predictor, budget) = (&self.predictor, self.budget);
        let mixtures = predictor.mixtures.iter().flatten();
        let fit = |fit: Fit| narrow([fit.requests, fit.contention, fit.surplus, fit.plain_requests, fit.plain_delay]);
        Lesson {
            prefix: prefix.to_owned(),
            members: members.to_vec(),
            rounds: predictor.rounds,
            time_ms: predictor.clock_ms,
            histories: predictor.seasons.iter().map(|of| (of.filled as u32, of.history.clone().into())).collect(),
            averages: predictor.averages.iter().copied().map(narrow).collect(),
            records: mixtures.map(|mixture| (mixture.rounds as f32, mixture.record.map(narrow))).collect(),
            fits: self.meter.fits.map(fit),
            totals: narrow([self.requests, budget.debt, budget.strikes, f64::from(budget.is_barred)]),
        }
    }

    /// Continues from a lesson for the same members. Returns false, and changes nothing, if the lesson is malformed.
    pub(crate) fn resume(&mut self, lesson: &Lesson) -> bool {
        let Lesson { histories, averages, records, fits, totals, .. } = lesson;
        let predictor = &mut self.predictor;
        let recorded = records.iter().flat_map(|(rounds, record)| record.iter().flatten().chain([rounds]));
        let mut numbers = averages.iter().flatten().chain(recorded).chain(fits.iter().flatten()).chain(totals);
        if (histories.len(), averages.len(), records.len()) != (predictor.seasons.len(), predictor.averages.len(), 4)
            || !numbers.all(|number| number.abs() <= NUMBER_MAX)
        {
            return false;
        }
        (predictor.rounds, predictor.clock_ms) = (lesson.rounds, lesson.time_ms);
        for (season, (filled, history)) in predictor.seasons.iter_mut().zip(histories) {
            season.restore(history, *filled as usize);
        }
        predictor.averages = averages.iter().map(|of| of.map(|average| f64::from(average.max(0.0)))).collect();
        for (mixture, (rounds, record)) in predictor.mixtures.iter_mut().flatten().zip(records) {
            (mixture.rounds, mixture.record) = (f64::from(*rounds), record.map(|row| row.map(f64::from)));
        }
        self.meter.fits = fits.map(|fit| {
            let [requests, contention, surplus, plain_requests, plain_delay] = fit.map(f64::from);
            Fit { requests, contention, surplus, plain_requests, plain_delay }
        });
        let [requests, debt, strikes, barred] = totals.map(f64::from);
        (self.requests, self.budget.debt, self.budget.strikes) = (requests, debt, strikes);
        self.budget.is_barred = barred > 0.0;
        true
    }
}

fn narrow<const N: usize>(numbers: [f64; N]) -> [f32; N] {
    numbers.map(|number| number as f32)
}
