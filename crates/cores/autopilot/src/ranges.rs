//! The prefixes that the pilot tracks. They form a tree, whose root is the empty prefix.
//!
//! A request counts for its deepest tracked prefix. A *selected* range has a choice of its own, and the others inherit the
//! choice of their parent.

use std::collections::{BTreeMap, BTreeSet};

use crate::contention::Contention;
use crate::health::Health;
use crate::latency::{Choice, Load, Position, dot};
use crate::learner::Learner;
use crate::observer::{Counts, DEPTH_MAX, SKETCH_LEN, Timings, mix};
use crate::plan::is_prefix;
use crate::record::Record;

/// Tracked prefixes. The busiest ones and those with a placement are kept.
pub(crate) const RANGES_MAX: usize = 256;
/// A shorter window would turn a few requests into a high rate.
const WINDOW_MS_MIN: u32 = 500;

pub(crate) struct Range {
    pub(crate) id: u64,
    /// The requests that count for no deeper prefix.
    pub(crate) own: Record,
    /// Those, and the requests of all descendants that inherit through this range.
    pub(crate) record: Record,
    /// The measured latencies of `record`'s newest round, once [`Ranges::gather`] has run; until then of `own`'s.
    pub(crate) timings: Timings,
    contention: Contention,
    /// Only a selected range keeps one.
    pub(crate) learner: Option<Box<Learner>>,
    /// The learner's rounds at its last lesson.
    pub(crate) taught_rounds: u32,
    /// What is in effect, be it inherited.
    pub(crate) position: Position,
    /// For how many rounds the range has been in the plan.
    pub(crate) placed_rounds: Option<u32>,
    pub(crate) is_selected: bool,
    /// Whether a zone that was set by hand decides for it.
    pub(crate) is_manual: bool,
}

impl Range {
    pub(crate) fn is_placed(&self) -> bool {
        self.placed_rounds.is_some()
    }

    /// What the plan says about it.
    pub(crate) fn placement(&self) -> Option<Choice> {
        self.placed_rounds.map(|_| self.position.choice)
    }

    pub(crate) fn is_memorable(&self) -> bool {
        self.learner.as_ref().is_some_and(|learner| learner.is_memorable())
    }
}

pub(crate) struct Ranges {
    /// The ancestors of a tracked prefix are tracked too. Descendants sort directly behind their ancestor.
    pub(crate) by_prefix: BTreeMap<String, Range>,
    last_id: u64,
}

impl Ranges {
    /// `seed` is random, and makes the IDs differ from those of other pilots.
    pub(crate) fn new(seed: u64) -> Self {
        Self { by_prefix: BTreeMap::new(), last_id: seed }
    }

    /// The range of a well-formed prefix, which is tracked from now on.
    pub(crate) fn track(&mut self, prefix: &str, members: usize) -> &mut Range {
        if let Some(parent) = parent(prefix).filter(|parent| !self.by_prefix.contains_key(*parent)) {
            self.track(parent, members);
        }
        self.by_prefix.entry(prefix.to_owned()).or_insert_with(|| {
            self.last_id = self.last_id.wrapping_add(1);
            Range {
                id: mix(self.last_id),
                own: Record::new(members),
                record: Record::new(members),
                timings: Timings::default(),
                contention: Contention::default(),
                learner: None,
                taught_rounds: 0,
                position: Position::default(),
                placed_rounds: None,
                is_selected: false,
                is_manual: false,
            }
        })
    }

    /// The ranges that operators see. The root is one of them only while it is decided.
    pub(crate) fn shown(&self) -> impl DoubleEndedIterator<Item = (&String, &Range)> {
        self.by_prefix.iter().filter(|(prefix, range)| !prefix.is_empty() || range.is_selected || range.is_placed())
    }

    /// Adds the members' newest reports to the ranges' own records.
    pub(crate) fn update(&mut self, health: &Health, members: usize) {
        self.admit(health, members);
        let mut sums: BTreeMap<&str, Sum> = BTreeMap::new();
        for (member, report) in health.reports() {
            let per_second = 1000.0 / f64::from(report.window_ms.max(WINDOW_MS_MIN));
            for counts in &report.prefixes {
                let mut tracked = lineage(&counts.prefix).filter(|it| self.by_prefix.contains_key(*it)).peekable();
                while let Some(prefix) = tracked.next() {
                    let sum = sums.entry(prefix).or_insert_with(|| Sum::new(members));
                    sum.writes_below += f64::from(counts.writes) * per_second;
                    if tracked.peek().is_none() {
                        sum.add(member, counts, per_second);
                    }
                }
            }
        }
        for (prefix, range) in &mut self.by_prefix {
            let sum = sums.remove(prefix.as_str()).unwrap_or_else(|| Sum::new(members));
            let mut load = range.contention.filter(sum.load());
            // A listing waits for every pending write under its prefix.
            load.read_pairs += sum.listings.iter().sum::<f64>() * sum.writes_below;
            range.timings = sum.timings;
            range.own.update(load, &sum.listings);
        }
    }

    /// Adds up each range's record, once the ranges are selected.
    pub(crate) fn gather(&mut self) {
        let mut inherited: BTreeMap<&str, Vec<(Record, Timings)>> = BTreeMap::new();
        for (prefix, range) in self.by_prefix.iter_mut().rev() {
            range.record.clone_from(&range.own);
            for (record, timings) in inherited.remove(prefix.as_str()).into_iter().flatten() {
                range.record.add(&record);
                for (sum, (requests, latency_ms)) in range.timings.iter_mut().zip(timings) {
                    *sum = (sum.0 + requests, sum.1 + latency_ms);
                }
            }
            if let Some(parent) = parent(prefix).filter(|_| !range.is_selected && !range.is_manual) {
                inherited.entry(parent).or_default().push((range.record.clone(), range.timings));
            }
        }
    }

    /// Chooses the prefixes to track. A parent weighs at least as much as its children, so it is kept with them. It takes over
    /// the record of a child that is dropped.
    fn admit(&mut self, health: &Health, members: usize) {
        let mut weights: BTreeMap<&str, f64> = BTreeMap::new();
        let tracked = self.by_prefix.iter().filter_map(|(prefix, range)| match range.is_placed() {
            true => Some((prefix, f64::INFINITY)),
            false => (!range.own.is_idle() || range.is_memorable()).then(|| (prefix, range.own.total.requests())),
        });
        let counts = health.reports().flat_map(|(_, report)| &report.prefixes);
        let counted = counts.map(|counts| (&counts.prefix, f64::from(counts.reads) + f64::from(counts.writes)));
        for (prefix, weight) in tracked.chain(counted) {
            lineage(prefix).for_each(|prefix| *weights.entry(prefix).or_default() += weight);
        }
        let mut ranked: Vec<(&str, f64)> = weights.into_iter().collect();
        ranked.sort_by(|a, b| b.1.total_cmp(&a.1));
        let kept: BTreeSet<String> = ranked.into_iter().take(RANGES_MAX).map(|(it, _)| it.to_owned()).collect();
        let dropped: Vec<_> = self.by_prefix.extract_if(.., |prefix, _| !kept.contains(prefix)).collect();
        for prefix in &kept {
            self.track(prefix, members);
        }
        for (prefix, range) in dropped.iter().filter(|(_, range)| !range.is_manual) {
            let heir = lineage(prefix).filter(|above| kept.contains(*above)).last();
            heir.and_then(|heir| self.by_prefix.get_mut(heir)).into_iter().for_each(|heir| heir.own.add(&range.own));
        }
    }
}

/// The root, the bucket and the directories of a prefix, down to the prefix itself. Nothing for a malformed name.
pub(crate) fn lineage(prefix: &str) -> impl Iterator<Item = &str> {
    let ends = [0].into_iter().chain(prefix.match_indices('/').map(|(at, _)| at + 1));
    ends.take(if is_prefix(prefix) { DEPTH_MAX + 2 } else { 0 }).map(|end| &prefix[..end])
}

/// The next shorter prefix in the lineage; `None` for the root.
pub(crate) fn parent(prefix: &str) -> Option<&str> {
    lineage(prefix).filter(|above| *above != prefix).last()
}

/// The counts of one round under one prefix.
struct Sum {
    load: Load,
    /// By member.
    listings: Vec<f64>,
    /// Including those that count for deeper prefixes.
    writes_below: f64,
    timings: Timings,
    read_keys: [f64; SKETCH_LEN],
    /// By member.
    write_keys: Vec<[f64; SKETCH_LEN]>,
}

impl Sum {
    fn new(members: usize) -> Self {
        Self {
            load: Load::idle(members),
            listings: vec![0.0; members],
            writes_below: 0.0,
            timings: Timings::default(),
            read_keys: [0.0; SKETCH_LEN],
            write_keys: vec![[0.0; SKETCH_LEN]; members],
        }
    }

    fn add(&mut self, member: usize, counts: &Counts, per_second: f64) {
        self.load.reads[member] += f64::from(counts.reads) * per_second;
        self.load.writes[member] += f64::from(counts.writes) * per_second;
        self.load.conflicts += f64::from(counts.conflicts) * per_second;
        self.listings[member] += f64::from(counts.listings.unwrap_or(0)) * per_second;
        for ((requests, latency_ms), timed) in self.timings.iter_mut().zip(counts.timed.unwrap_or_default()) {
            *requests += f64::from(timed.requests) * per_second;
            *latency_ms += timed.latency_us as f64 / 1000.0 * per_second;
        }
        let sketches = [(&mut self.read_keys, &counts.read_keys), (&mut self.write_keys[member], &counts.write_keys)];
        for (sums, sketch) in sketches {
            sums.iter_mut().zip(sketch).for_each(|(sum, count)| *sum += f64::from(*count) * per_second);
        }
    }

    fn load(&self) -> Load {
        let all: [f64; SKETCH_LEN] = core::array::from_fn(|at| self.write_keys.iter().map(|keys| keys[at]).sum());
        let same_member: f64 = self.write_keys.iter().map(|keys| dot(keys, keys)).sum();
        Load { write_pairs: dot(&all, &all) - same_member, read_pairs: dot(&self.read_keys, &all), ..self.load.clone() }
    }
}
