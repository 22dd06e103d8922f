//! The prefixes that the pilot tracks, and which of them it decides as a whole.
//!
//! The prefixes form a tree, and the load of each includes that of its descendants. A lease covers everything under its
//! prefix, so the *selected* ranges do not overlap. A prefix is selected if one choice for all of it saves more than
//! separate choices for its children.

use std::collections::BTreeMap;

use types::command::PutZone;

use crate::forecast::{Forecast, LAST};
use crate::health::Health;
use crate::latency::{Choice, Load, Network, Position, dot};
use crate::learner::{Delays, Learner, Observation};
use crate::observer::{Counts, DEPTH_MAX, SKETCH_LEN, Timings, mix};
use crate::optimizer::Scores;
use crate::plan::{is_prefix, overlaps};

/// Tracked prefixes. The busiest ones and those with a placement are kept.
pub(crate) const RANGES_MAX: usize = 256;
/// A shorter window would turn a few requests into a high rate.
const WINDOW_MS_MIN: u32 = 500;

pub(crate) struct Range {
    pub(crate) id: u64,
    pub(crate) forecast: Forecast,
    /// The measured latencies of the newest round.
    pub(crate) timings: Timings,
    /// `None` while the learned policy does not run.
    pub(crate) learner: Option<Box<Learner>>,
    /// The learner's rounds at its last lesson.
    pub(crate) taught_rounds: u32,
    /// What is in effect.
    pub(crate) position: Position,
    /// Where each policy would be if it had been deciding.
    pub(crate) optimizer: Position,
    pub(crate) learned: Position,
    pub(crate) is_selected: bool,
    /// Whether it overlaps a zone that was set by hand.
    pub(crate) is_manual: bool,
}

impl Range {
    pub(crate) fn is_placed(&self) -> bool {
        self.position.choice != Choice::default()
    }

    pub(crate) fn is_memorable(&self) -> bool {
        self.learner.as_ref().is_some_and(|learner| learner.is_memorable())
    }

    /// Whether the optimizer could choose anything but the default.
    pub(crate) fn is_contested(&self, members: usize) -> bool {
        let has_choice = [self.position, self.optimizer].iter().any(|at| at.choice != Choice::default());
        has_choice || self.forecast.justifies_home() || (0..members).any(|member| self.forecast.justifies_lease(member))
    }
}

pub(crate) struct Ranges {
    pub(crate) by_prefix: BTreeMap<String, Range>,
    last_id: u64,
}

impl Ranges {
    /// `seed` is random, and makes the IDs differ from those of other pilots.
    pub(crate) fn new(seed: u64) -> Self {
        Self { by_prefix: BTreeMap::new(), last_id: seed }
    }

    /// The range of a prefix, which is tracked from now on.
    pub(crate) fn track(&mut self, prefix: &str, members: usize) -> &mut Range {
        self.by_prefix.entry(prefix.to_owned()).or_insert_with(|| {
            self.last_id = self.last_id.wrapping_add(1);
            Range {
                id: mix(self.last_id),
                forecast: Forecast::new(members),
                timings: Timings::default(),
                learner: None,
                taught_rounds: 0,
                position: Position::default(),
                optimizer: Position::default(),
                learned: Position::default(),
                is_selected: false,
                is_manual: false,
            }
        })
    }

    /// Adds the members' newest reports to the forecasts.
    pub(crate) fn update(&mut self, health: &Health, members: usize) {
        self.admit(health, members);
        let mut sums: BTreeMap<&str, Sum> = BTreeMap::new();
        for (member, report) in health.reports() {
            let per_second = 1000.0 / f64::from(report.window_ms.max(WINDOW_MS_MIN));
            for counts in &report.prefixes {
                for prefix in lineage(&counts.prefix).filter(|prefix| self.by_prefix.contains_key(*prefix)) {
                    sums.entry(prefix).or_insert_with(|| Sum::new(members)).add(member, counts, per_second);
                }
            }
        }
        for (prefix, range) in &mut self.by_prefix {
            let sum = sums.remove(prefix.as_str());
            range.timings = sum.as_ref().map(|sum| sum.timings).unwrap_or_default();
            range.forecast.update(&sum.map_or_else(|| Load::idle(members), Sum::into_load));
        }
    }

    /// Passes the newest round to every range's learner.
    pub(crate) fn learn(&mut self, delays: &Delays, time_ms: u64, manual: &[PutZone]) {
        let served = |range: &Range| range.is_placed() || range.position.previous != Choice::default();
        let placed: Vec<String> =
            self.by_prefix.iter().filter(|(_, range)| served(range)).map(|(prefix, _)| prefix.clone()).collect();
        for (prefix, range) in &mut self.by_prefix {
            // Under the choice of another range, latencies say nothing about this one's.
            let is_nested =
                |other: &String| other != prefix && (other.starts_with(prefix) || prefix.starts_with(other));
            let is_foreign = overlaps(manual, prefix) || placed.iter().any(is_nested);
            let (load, timings) =
                (&range.forecast.views[LAST], if is_foreign { Timings::default() } else { range.timings });
            let learner = range.learner.get_or_insert_with(|| Box::new(Learner::new(delays.network.size())));
            learner.observe(Observation { delays, time_ms, load, timings, in_effect: range.position });
        }
    }

    /// Chooses the prefixes to track. A parent weighs at least as much as its children, so it is kept with them.
    fn admit(&mut self, health: &Health, members: usize) {
        self.by_prefix.retain(|_, range| range.is_placed() || !range.forecast.is_idle() || range.is_memorable());
        let mut weights: BTreeMap<&str, f64> = BTreeMap::new();
        for (prefix, range) in &self.by_prefix {
            *weights.entry(prefix).or_default() += range.forecast.recent_requests();
            if range.is_placed() {
                *weights.entry(prefix).or_default() = f64::INFINITY;
            }
        }
        for counts in health.reports().flat_map(|(_, report)| &report.prefixes) {
            for prefix in lineage(&counts.prefix) {
                *weights.entry(prefix).or_default() += f64::from(counts.reads) + f64::from(counts.writes);
            }
        }
        let mut ranked: Vec<(&str, f64)> = weights.into_iter().collect();
        ranked.sort_by(|a, b| b.1.total_cmp(&a.1));
        let mut kept: Vec<String> = ranked.into_iter().take(RANGES_MAX).map(|(prefix, _)| prefix.to_owned()).collect();
        kept.sort_unstable();
        self.by_prefix.retain(|prefix, _| kept.binary_search(prefix).is_ok());
        for prefix in &kept {
            self.track(prefix, members);
        }
    }

    /// Selects the ranges that are decided as a whole. Where a parent saves no more than its children, the children are
    /// selected, so that the first writes to a neighbouring prefix wait for no holder.
    pub(crate) fn select(&mut self, network: &Network, manual: &[PutZone], by_learner: bool) {
        let prefixes: Vec<String> = self.by_prefix.keys().cloned().collect();
        let mut below: BTreeMap<&str, f64> = BTreeMap::new();
        // Descendants sort behind their ancestors.
        for prefix in prefixes.iter().rev() {
            let parent = lineage(prefix).filter(|above| *above != prefix && self.by_prefix.contains_key(*above)).last();
            let Some(range) = self.by_prefix.get_mut(prefix) else { continue };
            range.is_manual = overlaps(manual, prefix);
            let whole = match range.learner.as_ref().filter(|_| by_learner) {
                _ if range.is_manual => 0.0,
                Some(learner) => learner.worth(network, &range.forecast, range.position.choice),
                None if range.is_contested(network.size()) => {
                    Scores::new(network, &range.forecast).saving(range.position)
                }
                None => 0.0,
            };
            let split = below.get(prefix.as_str()).copied();
            let is_better = |split: f64| whole > split * 1.001 || (range.is_placed() && split <= 0.0);
            range.is_selected = !range.is_manual && split.is_none_or(is_better);
            if let Some(parent) = parent {
                *below.entry(parent).or_default() += whole.max(split.unwrap_or(0.0));
            }
        }
        let mut covering: Option<&str> = None;
        for (prefix, range) in &mut self.by_prefix {
            if covering.is_some_and(|above| prefix.starts_with(above)) {
                range.is_selected = false;
            } else if range.is_selected {
                covering = Some(prefix);
            }
        }
    }
}

/// The bucket and the directories of a prefix, down to the prefix itself. Nothing for a malformed name.
pub(crate) fn lineage(prefix: &str) -> impl Iterator<Item = &str> {
    let depth = if is_prefix(prefix) { DEPTH_MAX + 1 } else { 0 };
    prefix.match_indices('/').take(depth).map(|(at, _)| &prefix[..=at])
}

/// The counts of one round under one prefix.
struct Sum {
    load: Load,
    timings: Timings,
    read_keys: [f64; SKETCH_LEN],
    /// By member.
    write_keys: Vec<[f64; SKETCH_LEN]>,
}

impl Sum {
    fn new(members: usize) -> Self {
        Self {
            load: Load::idle(members),
            timings: Timings::default(),
            read_keys: [0.0; SKETCH_LEN],
            write_keys: vec![[0.0; SKETCH_LEN]; members],
        }
    }

    fn add(&mut self, member: usize, counts: &Counts, per_second: f64) {
        self.load.reads[member] += f64::from(counts.reads) * per_second;
        self.load.writes[member] += f64::from(counts.writes) * per_second;
        self.load.conflicts += f64::from(counts.conflicts) * per_second;
        for ((requests, latency_ms), timed) in self.timings.iter_mut().zip(counts.timed.unwrap_or_default()) {
            *requests += f64::from(timed.requests) * per_second;
            *latency_ms += timed.latency_us as f64 / 1000.0 * per_second;
        }
        let sketches = [(&mut self.read_keys, &counts.read_keys), (&mut self.write_keys[member], &counts.write_keys)];
        for (sums, sketch) in sketches {
            sums.iter_mut().zip(sketch).for_each(|(sum, count)| *sum += f64::from(*count) * per_second);
        }
    }

    fn into_load(self) -> Load {
        let all: [f64; SKETCH_LEN] = core::array::from_fn(|at| self.write_keys.iter().map(|keys| keys[at]).sum());
        let same_member: f64 = self.write_keys.iter().map(|keys| dot(keys, keys)).sum();
        Load { write_pairs: dot(&all, &all) - same_member, read_pairs: dot(&self.read_keys, &all), ..self.load }
    }
}
