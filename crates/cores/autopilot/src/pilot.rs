//! One round of the pilot: from the members' reports to decisions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::ReplicaId;
use types::command::{Decision, DecisionReason, PutZone};

use crate::decisions::{Change, Decider};
use crate::guard::{Guard, Tally};
use crate::health::Health;
use crate::latency::{Choice, Position, members_of, ratio};
use crate::learner::{Delays, LESSONS_MAX, Learner, Lesson};
use crate::observer::Report;
use crate::plan::{PLACEMENTS_MAX, Placement, Plan, is_prefix};
use crate::ranges::{RANGES_MAX, Range, Ranges, lineage};
use crate::selection::select;
use crate::trace::Frame;

/// Rounds that are kept for a trace recorder to fetch.
const FRAMES_MAX: usize = 30;
/// New directories that are looked up in one round.
const LOOKUPS_MAX: usize = 32;
/// Rounds before a range's first lesson, and between two lessons of a busy and of an idle range.
const LESSON_ROUNDS: [u32; 3] = [10, 60, 600];

/// The inputs of a round.
pub struct Round<'a> {
    /// Whether the cluster version allows exceptions, and one range for all buckets.
    pub has_exceptions: bool,
    /// The members, in rising order.
    pub members: &'a [ReplicaId],
    /// How many of them may fail.
    pub faults: u32,
    /// The reports that have arrived.
    pub reports: Vec<(ReplicaId, Report)>,
    /// The zones that were set by hand.
    pub manual: &'a [PutZone],
    /// The time, in Unix milliseconds.
    pub time_ms: u64,
}

/// The state of the pilot in numbers.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Statistics {
    /// Tracked prefixes.
    pub ranges: usize,
    /// Whether the forecasts are suspended, because deciding took too long.
    pub is_suspended: bool,
    /// The predicted mean latency of the recent requests without the autopilot.
    pub off_ms: f64,
    /// The same under the choices that were in effect.
    pub learned_ms: f64,
    /// The measured mean latency of the recent requests, if any were timed.
    pub measured_ms: Option<f64>,
    /// Selected ranges in whose load the learned policy has found a period.
    pub periodic_ranges: usize,
    /// Selected ranges that it leaves without leases and home, because they have cost more than they saved.
    pub barred_ranges: usize,
}

/// The state of the member that decides.
pub struct Pilot {
    pub(crate) members: Vec<ReplicaId>,
    pub(crate) ranges: Ranges,
    pub(crate) delays: Delays,
    health: Health,
    guard: Guard,
    /// Decisions that took effect before they could be recorded. At most one for each placement.
    unrecorded: Vec<Decision>,
    frames: VecDeque<Frame>,
}

impl Pilot {
    /// A pilot that takes over the members' plan in its first round. `seed` must be random.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            members: Vec::new(),
            ranges: Ranges::new(seed),
            health: Health::default(),
            delays: Delays::default(),
            guard: Guard::default(),
            unrecorded: Vec::new(),
            frames: VecDeque::new(),
        }
    }

    /// The plan to send to the members; `None` before the first round.
    #[must_use]
    pub fn plan(&self) -> Option<Plan> {
        let placement = |(prefix, range): (&String, &Range)| {
            let (holders, home) = self.named(range.position.choice);
            Placement { prefix: prefix.clone(), range: range.id, holders, home }
        };
        let placed = self.ranges.by_prefix.iter().filter(|(_, range)| range.is_placed());
        (!self.members.is_empty()).then(|| Plan { placements: placed.map(placement).collect() })
    }

    /// Moves the counts of directories without objects to their deepest ancestor that has some, or to the bucket.
    /// Otherwise a client that polls an erased key would bring its directory back, as the name of a lease.
    ///
    /// `has_objects` gets a bucket and a directory. It is called only for the busiest directories that are not tracked
    /// yet; the other new ones count as empty in this round. [`Pilot::forget`] ends the tracking, so an erasure causes
    /// a new lookup.
    pub fn fold_empty_directories<E>(
        &self,
        reports: &mut [(ReplicaId, Report)],
        mut has_objects: impl FnMut(&str, &str) -> Result<bool, E>,
    ) -> Result<(), E> {
        // A new pilot tracks the members' plan only after its first round.
        let followed = reports.iter().filter_map(|(_, report)| report.plan.as_ref()).flat_map(|plan| &plan.placements);
        let mut known: BTreeSet<String> = followed.map(|placed| placed.prefix.clone()).collect();
        known.extend(self.ranges.by_prefix.keys().cloned());
        let mut requests: BTreeMap<&str, u64> = BTreeMap::new();
        for counts in reports.iter().flat_map(|(_, report)| &report.prefixes) {
            for prefix in lineage(&counts.prefix).skip(2).filter(|prefix| !known.contains(*prefix)) {
                *requests.entry(prefix).or_default() += u64::from(counts.reads) + u64::from(counts.writes);
            }
        }
        let mut ranked: Vec<(&str, u64)> = requests.into_iter().collect();
        ranked.sort_by_key(|(_, requests)| Reverse(*requests));
        for (prefix, _) in ranked.into_iter().take(LOOKUPS_MAX) {
            if let Some((bucket, directory)) = prefix.split_once('/')
                && has_objects(bucket, directory)?
            {
                known.insert(prefix.to_owned());
            }
        }
        for counts in reports.iter_mut().flat_map(|(_, report)| &mut report.prefixes) {
            let deepest = lineage(&counts.prefix).skip(2).filter(|prefix| known.contains(*prefix)).last();
            let len = deepest.or_else(|| lineage(&counts.prefix).nth(1)).map_or(0, str::len);
            counts.prefix.truncate(len);
        }
        Ok(())
    }

    /// Runs a round, and returns the changes for one command. They take effect through [`Pilot::apply`]; otherwise the
    /// next round decides anew. `clock_ns` reads a monotonic clock, to time the learners.
    pub fn decide(&mut self, round: Round<'_>, clock_ns: impl Fn() -> u64) -> Vec<Change> {
        let Round { has_exceptions, members, faults, mut reports, manual, time_ms } = round;
        if self.members != members {
            let followed = reports.iter_mut().filter_map(|(_, report)| report.plan.take());
            let plan = self.plan().or_else(|| followed.max_by_key(|plan| plan.placements.len()));
            self.adopt(members, plan.unwrap_or_default());
        }
        self.health.update(members, reports);
        let network = self.health.network(faults as usize);
        self.delays.update(&network);
        self.ranges.update(&self.health, members.len());
        let before: Vec<bool> = self.ranges.by_prefix.values().map(|range| range.is_selected).collect();
        select(&mut self.ranges, &self.delays.network, manual, has_exceptions);
        self.ranges.gather();
        if self.frames.len() >= FRAMES_MAX {
            self.frames.pop_front();
        }
        self.frames.push_back(Frame::new(time_ms, &network, &self.ranges));
        let decider = Decider { members, delays: &self.delays, manual, time_ms, clock_ns: &clock_ns };
        decider.decide(&mut self.ranges, &before, &mut self.guard, &self.unrecorded)
    }

    /// The changes are in the ledger, and take effect.
    pub fn apply(&mut self, changes: &[Change]) {
        for Change { decision, is_placed, .. } in changes {
            self.unrecorded.retain(|owed| owed != decision);
            let choice = self.indexed(&decision.holders, decision.home);
            if let Some(range) = self.ranges.by_prefix.values_mut().find(|range| range.id == decision.range) {
                range.placed_rounds = is_placed.then(|| range.placed_rounds.unwrap_or(0));
                if choice != range.position.choice {
                    range.position.step(choice);
                }
            }
        }
    }

    /// Forgets the prefixes of erased keys. Their placements end at once, and the next round records that.
    pub fn forget(&mut self, is_erased: impl Fn(&str) -> bool) {
        self.health.forget(&is_erased);
        // The directories inside an erased one go too, because every tracked prefix needs its ancestors.
        let is_gone = |prefix: &String, _: &mut Range| lineage(prefix).any(&is_erased);
        for (prefix, range) in self.ranges.by_prefix.extract_if(.., is_gone).filter(|(_, range)| range.is_placed()) {
            let end = (None, DecisionReason::Erased);
            self.unrecorded.push(Change::new(&self.members, &self.delays.network, (&prefix, &range), end).decision);
        }
    }

    /// A lesson for other members to keep, if one is due. Only the busiest ranges have lessons.
    pub fn lesson(&mut self) -> Option<Lesson> {
        let mut memorable: Vec<_> =
            self.ranges.by_prefix.iter_mut().filter(|(_, range)| range.is_memorable()).collect();
        let requests = |range: &Range| range.learner.as_ref().map_or(0.0, |learner| learner.requests());
        memorable.sort_by(|a, b| requests(b.1).total_cmp(&requests(a.1)));
        memorable.into_iter().take(LESSONS_MAX).find_map(|(prefix, range)| {
            let (learner, [first, busy, idle]) = (range.learner.as_ref()?, LESSON_ROUNDS);
            let later = if range.record.is_idle() { idle } else { busy };
            let due = if range.taught_rounds == 0 { first } else { range.taught_rounds.saturating_add(later) };
            (learner.rounds() >= due).then(|| {
                range.taught_rounds = learner.rounds();
                learner.lesson(prefix, &self.members)
            })
        })
    }

    /// Continues from the lesson of an earlier pilot, unless it is for other members or this pilot knows more. Call it
    /// after the first round.
    pub fn resume(&mut self, lesson: &Lesson) {
        let known = self.ranges.by_prefix.get(&lesson.prefix);
        let fits = known.is_some() || self.ranges.by_prefix.len() < RANGES_MAX;
        let rounds = known.and_then(|range| range.learner.as_ref()).map_or(0, |learner| learner.rounds());
        if !fits || lesson.rounds <= rounds || lesson.members != self.members || !is_prefix(&lesson.prefix) {
            return;
        }
        let (members, choice) = (self.members.len(), known.map(|range| range.position.choice).unwrap_or_default());
        let learner = known.and_then(|range| range.learner.clone());
        let mut learner = learner.unwrap_or_else(|| Box::new(Learner::new(members, choice)));
        if learner.resume(lesson) {
            let range = self.ranges.track(&lesson.prefix, members);
            let total = learner.total();
            range.own.total.blend(1.0, &total, 1.0);
            range.own.assume_use(core::iter::empty(), total.writes.iter().any(|writes| *writes >= 1.0));
            range.learner = Some(learner);
        }
    }

    /// The state in numbers.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let Tally { requests, off, paid, timed, measured } = self.guard.tally;
        let selected = || self.ranges.by_prefix.values().filter(|range| range.is_selected);
        let learners = || selected().filter_map(|range| range.learner.as_ref());
        Statistics {
            ranges: self.ranges.shown().count(),
            is_suspended: self.guard.is_suspended(),
            off_ms: ratio(off, requests),
            learned_ms: ratio(paid, requests),
            measured_ms: (timed > 1e-9).then(|| measured / timed),
            periodic_ranges: learners().filter(|learner| learner.period_rounds().is_some()).count(),
            barred_ranges: learners().filter(|learner| learner.is_barred()).count(),
        }
    }

    /// The recent rounds after a time, oldest first.
    pub fn frames_after(&self, time_ms: u64) -> impl Iterator<Item = &Frame> {
        self.frames.iter().filter(move |frame| frame.time_ms > time_ms)
    }

    /// The holders and the home of a choice, by replica ID.
    pub(crate) fn named(&self, choice: Choice) -> (Vec<ReplicaId>, Option<ReplicaId>) {
        choice.named(&self.members)
    }

    /// The inverse of [`Pilot::named`]. Nodes that are no longer members are left out.
    fn indexed(&self, holders: &[ReplicaId], home: Option<ReplicaId>) -> Choice {
        let index = |id: &ReplicaId| self.members.binary_search(id).ok();
        let holders = holders.iter().filter_map(index).fold(0, |mask, member| mask | 1 << member);
        Choice { holders, home: home.as_ref().and_then(index) }
    }

    /// Starts over with other members, keeping only the placements.
    fn adopt(&mut self, members: &[ReplicaId], plan: Plan) {
        (self.members, self.delays) = (members.to_vec(), Delays::default());
        self.ranges.by_prefix.clear();
        for placed in plan.placements.into_iter().filter(|placed| is_prefix(&placed.prefix)).take(PLACEMENTS_MAX) {
            let choice = self.indexed(&placed.holders, placed.home);
            let range = self.ranges.track(&placed.prefix, members.len());
            (range.id, range.position) = (placed.range, Position { choice, previous: choice, age: 0 });
            (range.placed_rounds, range.is_selected) = (Some(0), true);
            range.own.assume_use(members_of(choice.holders), choice.home.is_some());
        }
    }
}
