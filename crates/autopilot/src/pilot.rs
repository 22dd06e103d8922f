//! One round of the pilot: from the members' reports to decisions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::ReplicaId;
use types::command::{Autopilot, AutopilotMode, Decision, DecisionReason, PutZone};

use crate::forecast::{SLOW, TUNED};
use crate::guard::{Fallback, Guard, Tally};
use crate::health::Health;
use crate::latency::{Choice, Cost, Load, Network, Position, members_of, ratio};
use crate::learner::{Delays, LESSONS_MAX, Learner, Lesson, learner_hash};
use crate::observer::Report;
use crate::plan::{PLACEMENTS_MAX, Placement, Plan, is_prefix};
use crate::policies::{Policies, Verdict};
use crate::ranges::{RANGES_MAX, Range, Ranges, lineage};
use crate::trace::Frame;

/// Rounds that are kept for a trace recorder to fetch.
const FRAMES_MAX: usize = 30;
/// New directories that are looked up in one round.
const LOOKUPS_MAX: usize = 32;
/// How many times a placement's saving a new range must save to displace it, so that two ranges do not take turns.
const DISPLACEMENT_FACTOR: f64 = 2.0;
/// Rounds before a range's first lesson, and between two lessons of a busy and of an idle range.
const LESSON_ROUNDS: [u32; 3] = [10, 60, 600];

/// The inputs of a round.
pub struct Round<'a> {
    /// The mode of the cluster.
    pub mode: AutopilotMode,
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

/// A decision that waits to be recorded.
#[derive(Clone, PartialEq, Debug)]
pub struct Change {
    /// What the ledger is told.
    pub decision: Decision,
    /// The predicted saving, by which changes are ranked.
    urgency: f64,
}

/// The state of the pilot in numbers.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Statistics {
    /// Tracked prefixes.
    pub ranges: usize,
    /// Why the optimizer stood in for the learned policy in the last round.
    pub fallback: Option<Fallback>,
    /// The predicted mean latency of the recent requests without the autopilot.
    pub off_ms: f64,
    /// The same under the optimizer's choices.
    pub optimizer_ms: f64,
    /// The same under the learned policy's choices. It follows the optimizer while it does not run.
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
    pub(crate) network: Network,
    pub(crate) ranges: Ranges,
    pub(crate) delays: Delays,
    /// Whether the learned policy decided in the last round.
    pub(crate) is_learner_in_control: bool,
    health: Health,
    guard: Guard,
    fallback: Option<Fallback>,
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
            network: Network::new(Vec::new(), 0, Vec::new()),
            ranges: Ranges::new(seed),
            health: Health::default(),
            delays: Delays::default(),
            is_learner_in_control: false,
            guard: Guard::default(),
            fallback: None,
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
            for prefix in lineage(&counts.prefix).skip(1).filter(|prefix| !known.contains(*prefix)) {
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
            let deepest = lineage(&counts.prefix).filter(|prefix| known.contains(*prefix)).last();
            let len = deepest.or_else(|| lineage(&counts.prefix).next()).map_or(0, str::len);
            counts.prefix.truncate(len);
        }
        Ok(())
    }

    /// Runs a round, and returns the changes for one command. They take effect through [`Pilot::apply`]; otherwise the
    /// next round decides anew. `clock_ns` reads a monotonic clock, to time the learned policy.
    pub fn decide(&mut self, round: Round<'_>, clock_ns: impl Fn() -> u64) -> Vec<Change> {
        let Round { mode, members, faults, mut reports, manual, time_ms } = round;
        if self.members != members {
            let followed = reports.iter_mut().filter_map(|(_, report)| report.plan.take());
            let plan = self.plan().or_else(|| followed.max_by_key(|plan| plan.placements.len()));
            self.adopt(members, plan.unwrap_or_default());
        }
        self.health.update(members, reports);
        self.network = self.health.network(faults as usize);
        self.delays.update(&self.network);
        self.ranges.update(&self.health, members.len());
        let wants_learner = matches!(mode, AutopilotMode::Shadow | AutopilotMode::Learned);
        self.fallback = self.guard.suspension().filter(|_| wants_learner);
        self.is_learner_in_control = mode == AutopilotMode::Learned && self.fallback.is_none();
        if wants_learner && self.fallback != Some(Fallback::Slow) {
            self.ranges.learn(&self.delays, time_ms, manual);
        } else {
            self.ranges.by_prefix.values_mut().for_each(|range| (range.learner, range.taught_rounds) = (None, 0));
        }
        let network = if self.is_learner_in_control { &self.delays.network } else { &self.network };
        self.ranges.select(network, manual, self.is_learner_in_control);
        self.record(time_ms);
        let owed = self.unrecorded.iter().map(|decision| Change { decision: decision.clone(), urgency: f64::INFINITY });
        let mut changes: Vec<Change> = owed.collect();
        changes.extend(self.choose(mode, &clock_ns));
        changes.sort_by(|a, b| b.urgency.total_cmp(&a.urgency));
        self.limit(changes)
    }

    /// The changes are in the ledger, and take effect.
    pub fn apply(&mut self, changes: &[Change]) {
        for Change { decision, .. } in changes {
            self.unrecorded.retain(|owed| owed != decision);
            let choice = self.indexed(&decision.holders, decision.home);
            if let Some(range) = self.ranges.by_prefix.values_mut().find(|range| range.id == decision.range) {
                range.position.step(choice);
            }
        }
    }

    /// Forgets the prefixes of erased keys. Their placements end at once, and the next round records that.
    pub fn forget(&mut self, is_erased: impl Fn(&str) -> bool) {
        self.health.forget(&is_erased);
        let erased: Vec<_> = self.ranges.by_prefix.extract_if(.., |prefix, _| is_erased(prefix)).collect();
        for (prefix, range) in erased.iter().filter(|(_, range)| range.is_placed()) {
            let Change { decision, .. } = self.change((prefix, range), Choice::default(), DecisionReason::Erased);
            self.unrecorded.push(decision);
        }
    }

    /// A lesson for other members to keep, if one is due. Only the busiest ranges have lessons.
    pub fn lesson(&mut self) -> Option<Lesson> {
        let mut memorable: Vec<_> =
            self.ranges.by_prefix.iter_mut().filter(|(_, range)| range.is_memorable()).collect();
        let requests = |range: &Range| range.learner.as_ref().map_or(0.0, |learner| learner.requests());
        memorable.sort_by(|a, b| b.1.is_selected.cmp(&a.1.is_selected).then(requests(b.1).total_cmp(&requests(a.1))));
        memorable.into_iter().take(LESSONS_MAX).find_map(|(prefix, range)| {
            let (learner, [first, busy, idle]) = (range.learner.as_ref()?, LESSON_ROUNDS);
            let later = if range.forecast.is_idle() { idle } else { busy };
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
        let learner = known.and_then(|range| range.learner.clone());
        let mut learner = learner.unwrap_or_else(|| Box::new(Learner::new(self.members.len())));
        if learner.resume(lesson) {
            self.ranges.track(&lesson.prefix, self.members.len()).learner = Some(learner);
        }
    }

    /// The state in numbers.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let Tally { requests, off, optimizer, learned, timed, measured, .. } = self.guard.tally;
        let selected = || self.ranges.by_prefix.values().filter(|range| range.is_selected);
        let learners = || selected().filter_map(|range| range.learner.as_ref());
        Statistics {
            ranges: self.ranges.by_prefix.len(),
            fallback: self.fallback,
            off_ms: ratio(off, requests),
            optimizer_ms: ratio(optimizer, requests),
            learned_ms: ratio(learned, requests),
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
        let id = |member: usize| self.members[member];
        (members_of(choice.holders).map(id).collect(), choice.home.map(id))
    }

    /// The load on which the policy in control decides.
    pub(crate) fn expected<'a>(&self, range: &'a Range) -> &'a Load {
        let learner = range.learner.as_ref().filter(|_| self.is_learner_in_control);
        learner.map_or(&range.forecast.views[TUNED], |learner| learner.outlook())
    }

    /// The cost that the policy in control predicts.
    pub(crate) fn cost(&self, range: &Range, load: &Load, choice: Choice) -> Cost {
        match range.learner.as_ref().filter(|_| self.is_learner_in_control) {
            Some(learner) => self.delays.network.corrected_cost(load, choice, learner.correction()),
            None => self.network.cost(load, choice),
        }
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
            let at = Position { choice, previous: choice, age: 0 };
            let range = self.ranges.track(&placed.prefix, members.len());
            (range.id, range.position, range.optimizer, range.learned) = (placed.range, at, at, at);
        }
    }

    fn record(&mut self, time_ms: u64) {
        if self.frames.len() >= FRAMES_MAX {
            self.frames.pop_front();
        }
        self.frames.push_back(Frame::new(time_ms, &self.network, &self.ranges));
    }

    /// Runs both policies on every range, and returns the changes of the one that is in control.
    fn choose(&mut self, mode: AutopilotMode, clock_ns: &dyn Fn() -> u64) -> Vec<Change> {
        let mut policies =
            Policies::new(mode, (&self.network, &self.delays.network), self.is_learner_in_control, clock_ns);
        let verdicts: Vec<Verdict> = self.ranges.by_prefix.values_mut().map(|range| policies.run(range)).collect();
        self.guard.update(policies.tally, policies.mean_deciding_ns());
        let ranges = self.ranges.by_prefix.iter().zip(verdicts);
        let changed = ranges.filter(|((_, range), verdict)| verdict.choice != range.position.choice);
        changed
            .map(|((prefix, range), Verdict { choice, reason })| self.change((prefix, range), choice, reason))
            .collect()
    }

    fn change(&self, (prefix, range): (&str, &Range), choice: Choice, reason: DecisionReason) -> Change {
        let (load, model) = (self.expected(range), self.is_learner_in_control.then(learner_hash));
        let [before, after] = [range.position.choice, choice].map(|choice| self.cost(range, load, choice).total());
        let [before_us, after_us] = [before, after].map(|cost| (ratio(cost, load.requests()) * 1000.0) as u32);
        let (holders, home) = self.named(choice);
        let bucket = prefix.split('/').next().unwrap_or_default().to_owned();
        let decision = Decision { bucket, range: range.id, holders, home, reason, before_us, after_us, model };
        Change { decision, urgency: if reason == DecisionReason::Load { before - after } else { f64::INFINITY } }
    }

    /// The first changes that fit into one command, and into a plan. In a full plan, a range that saves clearly more
    /// displaces the placement that saves least.
    fn limit(&self, changes: Vec<Change>) -> Vec<Change> {
        let placed = self.ranges.by_prefix.values().filter(|range| range.is_placed());
        let placed: Vec<u64> = placed.map(|range| range.id).collect();
        let mut free = PLACEMENTS_MAX.saturating_sub(placed.len());
        let mut displaceable = self.displaceable(&changes).into_iter().peekable();
        let mut admitted = Vec::new();
        for change in changes {
            let is_new = change.decision.reason == DecisionReason::Load && !placed.contains(&change.decision.range);
            if is_new && free > 0 {
                free -= 1;
            } else if is_new {
                let least = displaceable.next_if(|(saving, ..)| change.urgency > DISPLACEMENT_FACTOR * saving);
                let Some((_, prefix, range)) = least else { continue };
                admitted.push(self.change((prefix, range), Choice::default(), DecisionReason::Load));
            }
            admitted.push(change);
        }
        admitted.truncate(Autopilot::DECISIONS_MAX);
        admitted
    }

    /// The placements that `changes` leave alone, in rising order of their saving. None if a change ends a placement,
    /// because the next round then has a free one.
    fn displaceable(&self, changes: &[Change]) -> Vec<(f64, &str, &Range)> {
        if changes.iter().any(|change| change.decision.holders.is_empty() && change.decision.home.is_none()) {
            return Vec::new();
        }
        let mut found = Vec::new();
        for (prefix, range) in &self.ranges.by_prefix {
            if range.is_placed() && changes.iter().all(|change| change.decision.range != range.id) {
                let cost = |load, choice| self.cost(range, load, choice).total();
                let saving = |load| cost(load, Choice::default()) - cost(load, range.position.choice);
                // The slow average protects a range during a short pause in its requests.
                found.push((
                    saving(self.expected(range)).max(saving(&range.forecast.views[SLOW])),
                    prefix.as_str(),
                    range,
                ));
            }
        }
        found.sort_by(|a, b| a.0.total_cmp(&b.0));
        found
    }
}
