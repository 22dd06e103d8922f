//! One round of the pilot: from the members' reports to decisions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use types::ReplicaId;
use types::command::{Autopilot, AutopilotMode, Decision, DecisionReason, PutZone};

use crate::forecast::{LAST, SLOW, TUNED};
use crate::guard::{Fallback, Guard, Tally};
use crate::health::Health;
use crate::latency::{Choice, Network, Position, members_of, ratio};
use crate::model::Model;
use crate::observer::Report;
use crate::optimizer::Scores;
use crate::plan::{PLACEMENTS_MAX, Placement, Plan, is_prefix};
use crate::ranges::{Range, Ranges, lineage};
use crate::trace::Frame;

/// Rounds that are kept for a trace recorder to fetch.
const FRAMES_MAX: usize = 30;
/// New directories that are looked up in one round.
const LOOKUPS_MAX: usize = 32;
/// How many times a placement's saving a new range must save to displace it, so that two ranges do not take turns.
const DISPLACEMENT_FACTOR: f64 = 2.0;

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
    /// The time for the trace, in Unix milliseconds.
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
    /// Why the optimizer stood in for the model in the last round.
    pub fallback: Option<Fallback>,
    /// The predicted mean latency of the recent requests without the autopilot.
    pub off_ms: f64,
    /// The same under the optimizer's choices.
    pub optimizer_ms: f64,
    /// The same under the learned policy's choices. It follows the optimizer while it does not run.
    pub learned_ms: f64,
}

/// The state of the member that decides.
pub struct Pilot {
    pub(crate) members: Vec<ReplicaId>,
    pub(crate) network: Network,
    pub(crate) ranges: Ranges,
    health: Health,
    model: Option<Arc<Model>>,
    guard: Guard,
    fallback: Option<Fallback>,
    /// Decisions that took effect before they could be recorded. At most one for each placement.
    unrecorded: Vec<Decision>,
    frames: VecDeque<Frame>,
}

impl Pilot {
    /// A pilot that takes over the members' plan in its first round. `seed` must be random.
    #[must_use]
    pub fn new(model: Option<Arc<Model>>, seed: u64) -> Self {
        Self {
            members: Vec::new(),
            network: Network::new(Vec::new(), 0, Vec::new()),
            ranges: Ranges::new(seed),
            health: Health::default(),
            model,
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
    /// next round decides anew. `clock_ns` reads a monotonic clock, to time the model.
    pub fn decide(&mut self, round: Round<'_>, clock_ns: impl Fn() -> u64) -> Vec<Change> {
        let Round { mode, members, faults, mut reports, manual, time_ms } = round;
        if self.members != members {
            let followed = reports.iter_mut().filter_map(|(_, report)| report.plan.take());
            let plan = self.plan().or_else(|| followed.max_by_key(|plan| plan.placements.len()));
            self.adopt(members, plan.unwrap_or_default());
        }
        self.health.update(members, reports);
        self.network = self.health.network(faults as usize);
        self.ranges.update(&self.health, members.len());
        self.ranges.select(&self.network, manual);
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
            let Change { decision, .. } = self.change((prefix, range), Choice::default(), DecisionReason::Erased, None);
            self.unrecorded.push(decision);
        }
    }

    /// The state in numbers.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let Tally { requests, off, optimizer, learned } = self.guard.tally;
        let [off_ms, optimizer_ms, learned_ms] = [off, optimizer, learned].map(|cost| ratio(cost, requests));
        Statistics { ranges: self.ranges.by_prefix.len(), fallback: self.fallback, off_ms, optimizer_ms, learned_ms }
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

    /// The inverse of [`Pilot::named`]. Nodes that are no longer members are left out.
    fn indexed(&self, holders: &[ReplicaId], home: Option<ReplicaId>) -> Choice {
        let index = |id: &ReplicaId| self.members.binary_search(id).ok();
        let holders = holders.iter().filter_map(index).fold(0, |mask, member| mask | 1 << member);
        Choice { holders, home: home.as_ref().and_then(index) }
    }

    /// Starts over with other members, keeping only the placements.
    fn adopt(&mut self, members: &[ReplicaId], plan: Plan) {
        self.members = members.to_vec();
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
        let wants_model = matches!(mode, AutopilotMode::Shadow | AutopilotMode::Learned);
        let suspension = self.guard.suspension();
        let model = self.model.as_deref().filter(|_| wants_model && suspension != Some(Fallback::Slow));
        let mut policies = Policies {
            network: &self.network,
            model,
            is_model_in_control: mode == AutopilotMode::Learned && model.is_some() && suspension.is_none(),
            clock_ns,
            tally: Tally::default(),
            inferences: 0,
            inference_ns: 0,
            is_out_of_range: false,
        };
        let verdicts: Vec<Verdict> = self.ranges.by_prefix.values_mut().map(|range| policies.run(range)).collect();
        let Policies { tally, inferences, inference_ns, is_out_of_range, .. } = policies;
        let mut changes = Vec::new();
        for ((prefix, range), Verdict { choice, reason, model }) in self.ranges.by_prefix.iter().zip(verdicts) {
            if choice != range.position.choice {
                changes.push(self.change((prefix, range), choice, reason, model));
            }
        }
        self.guard.update(tally, inference_ns / inferences.max(1));
        let missing = self.model.is_none().then_some(Fallback::NoModel);
        let fallback = missing.or(self.guard.suspension()).or(is_out_of_range.then_some(Fallback::OutOfRange));
        self.fallback = fallback.filter(|_| wants_model);
        changes
    }

    fn change(
        &self,
        (prefix, range): (&str, &Range),
        choice: Choice,
        reason: DecisionReason,
        model: Option<[u8; 32]>,
    ) -> Change {
        let load = &range.forecast.views[TUNED];
        let [before, after] = [range.position.choice, choice].map(|choice| self.network.cost(load, choice).total());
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
                admitted.push(self.change((prefix, range), Choice::default(), DecisionReason::Load, None));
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
                let cost = |view: usize, choice| self.network.cost(&range.forecast.views[view], choice).total();
                let saving = |view| cost(view, Choice::default()) - cost(view, range.position.choice);
                // The slow average protects a range during a short pause in its requests.
                found.push((saving(TUNED).max(saving(SLOW)), prefix.as_str(), range));
            }
        }
        found.sort_by(|a, b| a.0.total_cmp(&b.0));
        found
    }
}

/// What the policy in control wants for a range.
struct Verdict {
    choice: Choice,
    reason: DecisionReason,
    model: Option<[u8; 32]>,
}

/// Both policies, for the length of a round.
struct Policies<'a> {
    network: &'a Network,
    model: Option<&'a Model>,
    is_model_in_control: bool,
    clock_ns: &'a dyn Fn() -> u64,
    tally: Tally,
    inferences: u64,
    inference_ns: u64,
    is_out_of_range: bool,
}

impl Policies<'_> {
    fn run(&mut self, range: &mut Range) -> Verdict {
        let before = range.position;
        range.position.step(before.choice);
        if !range.is_selected {
            (range.optimizer, range.learned) = Default::default();
            let reason = if range.is_manual { DecisionReason::Manual } else { DecisionReason::Regrouped };
            return Verdict { choice: Choice::default(), reason, model: None };
        }
        // The policy in control continues from what is in effect, which differs if a change was not recorded.
        *(if self.is_model_in_control { &mut range.learned } else { &mut range.optimizer }) = before;
        if self.model.is_none() {
            range.learned = range.optimizer;
        }
        let load = &range.forecast.views[LAST];
        self.tally.requests += load.requests();
        self.tally.off += self.network.cost(load, Choice::default()).total();
        self.tally.optimizer += self.network.round_cost(load, range.optimizer);
        self.tally.learned += self.network.round_cost(load, range.learned);
        if !range.is_contested(self.network.size()) {
            return Verdict { choice: Choice::default(), reason: DecisionReason::Idle, model: None };
        }
        let predict = if self.model.is_some() { Scores::for_model } else { Scores::new };
        let scores = predict(self.network, &range.forecast);
        let (plain, corrected) = (scores.shortlist(range.optimizer), scores.shortlist(range.learned));
        let learned = self.model.and_then(|model| {
            let began_ns = (self.clock_ns)();
            let choice = corrected.learned(model);
            self.inference_ns += (self.clock_ns)().saturating_sub(began_ns);
            self.inferences += 1;
            // Right after a change the choice stays anyway.
            self.is_out_of_range |= choice.is_none() && !corrected.is_dwelling;
            Some((choice?, model.hash()))
        });
        range.optimizer.step(plain.optimizer());
        range.learned.step(learned.map_or_else(|| corrected.optimizer(), |(choice, _)| choice));
        let (choice, forced, model) = if self.is_model_in_control {
            (range.learned.choice, corrected.forced, learned.map(|(_, hash)| hash))
        } else {
            (range.optimizer.choice, plain.forced, None)
        };
        Verdict { choice, reason: forced.unwrap_or(DecisionReason::Load), model }
    }
}
