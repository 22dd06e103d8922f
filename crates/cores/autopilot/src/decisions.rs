//! Runs the learner of every selected range, and turns their choices into changes of the plan.

use std::collections::BTreeSet;

use types::ReplicaId;
use types::command::{Autopilot, Decision, DecisionReason, PutZone};

use crate::guard::{Guard, Tally};
use crate::latency::{Choice, Correction, Cost, Load, Network, Position, ratio};
use crate::learner::{Delays, Learner, Observation, learner_hash};
use crate::observer::Timings;
use crate::plan::{PLACEMENTS_MAX, overlaps};
use crate::ranges::{Range, Ranges, lineage};

/// A decision that waits to be recorded.
#[derive(Clone, PartialEq, Debug)]
pub struct Change {
    /// What the ledger is told.
    pub decision: Decision,
    /// Whether the range is in the plan before the change, and after it.
    was_placed: bool,
    pub(crate) is_placed: bool,
    /// Changes are recorded in falling order of this.
    urgency: f64,
}

/// What the plan is to say about a range, and why.
type Verdict = (Option<Choice>, DecisionReason);

impl Change {
    pub(crate) fn new(
        members: &[ReplicaId],
        network: &Network,
        (prefix, range): (&str, &Range),
        (placement, reason): Verdict,
    ) -> Self {
        let choice = placement.unwrap_or_default();
        let [before, after] = [range.position.choice, choice].map(|choice| {
            let (load, cost) = predict(network, range, choice);
            ratio(cost.total(), load.requests())
        });
        let urgency = match (reason, placement) {
            // An exception must be in the plan before the lease around it.
            (_, Some(choice)) if choice == Choice::default() => f64::MAX,
            (DecisionReason::Load, _) => (before - after).max(0.0) * range.record.recent.requests(),
            // The range keeps its leases until the range around it has them.
            (DecisionReason::Regrouped, _) => -1.0,
            _ => f64::INFINITY,
        };
        let ([before_us, after_us], (holders, home)) =
            ([before, after].map(|ms| (ms * 1000.0) as u32), choice.named(members));
        let (bucket, model) = (prefix.split('/').next().unwrap_or_default().to_owned(), Some(learner_hash()));
        let decision = Decision { bucket, range: range.id, holders, home, reason, before_us, after_us, model };
        Self { decision, was_placed: range.is_placed(), is_placed: placement.is_some(), urgency }
    }
}

/// The load on which a range is decided, and its cost under a choice.
pub(crate) fn predict<'a>(network: &Network, range: &'a Range, choice: Choice) -> (&'a Load, Cost) {
    let learner = range.learner.as_ref();
    let load = learner.map_or(&range.record.total, |learner| learner.basis(&range.record));
    (load, network.corrected_cost(load, choice, learner.map_or(Correction::PRIOR, |learner| learner.correction())))
}

/// The inputs of one round's decisions.
pub(crate) struct Decider<'a> {
    pub(crate) members: &'a [ReplicaId],
    pub(crate) delays: &'a Delays,
    pub(crate) manual: &'a [PutZone],
    pub(crate) time_ms: u64,
    pub(crate) clock_ns: &'a dyn Fn() -> u64,
}

/// A range around the one that is being decided.
#[derive(Clone, Copy, Default)]
struct Enclosing<'a> {
    prefix: &'a str,
    in_effect: Position,
    wanted: Choice,
}

impl Decider<'_> {
    /// The changes for one command. `were_selected` has an entry for each range. The `owed` decisions have already taken
    /// effect, and come first.
    pub(crate) fn decide(
        &self,
        ranges: &mut Ranges,
        were_selected: &[bool],
        guard: &mut Guard,
        owed: &[Decision],
    ) -> Vec<Change> {
        let regrouped = regrouped(ranges, were_selected);
        let (mut changes, mut path) = (Vec::new(), Vec::<Enclosing<'_>>::new());
        let (mut tally, mut decided, mut deciding_ns) = (Tally::default(), 0, 0);
        for (prefix, range) in &mut ranges.by_prefix {
            path.retain(|outer| prefix.starts_with(outer.prefix));
            let outer = path.last().copied().unwrap_or_default();
            if !range.is_placed() && range.position.choice != outer.in_effect.choice {
                range.position.step(outer.in_effect.choice);
            }
            let in_effect = range.position;
            let verdict = if range.is_selected {
                let (began_ns, is_regrouped) = ((self.clock_ns)(), regrouped.contains(&range.id));
                let (choice, reason) = self.choose((prefix, range), is_regrouped, guard, &mut tally);
                (decided, deciding_ns) = (decided + 1, deciding_ns + (self.clock_ns)().saturating_sub(began_ns));
                let is_needed = [choice, outer.wanted] != [Choice::default(); 2] || range.placement() == Some(choice);
                (is_needed.then_some(choice), reason)
            } else {
                (range.learner, range.taught_rounds) = (None, 0);
                (None, if range.is_manual { DecisionReason::Manual } else { DecisionReason::Regrouped })
            };
            if verdict.0 != range.placement() {
                changes.push(Change::new(self.members, &self.delays.network, (prefix, range), verdict));
            }
            path.push(Enclosing { prefix, in_effect, wanted: verdict.0.unwrap_or(outer.wanted) });
            range.position.step(in_effect.choice);
            range.placed_rounds = range.placed_rounds.map(|rounds| rounds.saturating_add(1));
        }
        guard.update(tally, deciding_ns / decided.max(1));
        let owe = |decision: &Decision| Change {
            decision: decision.clone(),
            was_placed: false,
            is_placed: false,
            urgency: 0.0,
        };
        let placed = ranges.by_prefix.values().filter(|range| range.is_placed()).count();
        owed.iter().map(owe).chain(ranked(changes, placed)).take(Autopilot::DECISIONS_MAX).collect()
    }

    /// Shows a selected range's learner the round that has ended, and lets it choose.
    fn choose(
        &self,
        (prefix, range): (&str, &mut Range),
        is_regrouped: bool,
        guard: &Guard,
        tally: &mut Tally,
    ) -> (Choice, DecisionReason) {
        let (delays, time_ms, in_effect, load) = (self.delays, self.time_ms, range.position, &range.record.last);
        let learner = range.learner.get_or_insert_with(|| Box::new(Learner::new(self.members.len(), in_effect.choice)));
        // The latencies of keys that another choice has served say nothing about this one.
        let timings = if is_regrouped || overlaps(self.manual, prefix) { Timings::default() } else { range.timings };
        learner.observe(Observation { delays, time_ms, load, timings, in_effect });
        if is_regrouped {
            learner.regroup(in_effect.choice);
        }
        tally.requests += load.requests();
        tally.off += learner.round_cost(&delays.network, load, Position::default());
        tally.paid += learner.round_cost(&delays.network, load, in_effect);
        for (requests, latency_ms) in range.timings {
            (tally.timed, tally.measured) = (tally.timed + requests, tally.measured + latency_ms);
        }
        let (choice, reason) = learner.choose(delays, &range.record, in_effect.choice, !guard.is_suspended());
        // A new exception does not leave an inherited holder for being idle.
        (choice, if range.is_placed() { reason } else { DecisionReason::Load })
    }
}

/// The IDs of the selected ranges that have gained or lost an exception.
fn regrouped(ranges: &Ranges, were_selected: &[bool]) -> BTreeSet<u64> {
    let changed = ranges.by_prefix.iter().zip(were_selected).filter(|((_, range), was)| range.is_selected != **was);
    let around = |prefix: &String| {
        let above = lineage(prefix).filter(|above| above != prefix).filter_map(|above| ranges.by_prefix.get(above));
        above.filter(|range| range.is_selected).last().map(|range| range.id)
    };
    changed.filter_map(|((prefix, _), _)| around(prefix)).collect()
}

/// The changes in the order in which they are to be recorded. If a plan of `placed` ranges has no room for all new ones,
/// the changes that make room come first.
fn ranked(mut changes: Vec<Change>, placed: usize) -> Vec<Change> {
    let is_full = placed + changes.iter().filter(|change| !change.was_placed).count() > PLACEMENTS_MAX;
    let makes_room = |change: &Change| is_full && !change.is_placed;
    changes.sort_by(|a, b| makes_room(b).cmp(&makes_room(a)).then(b.urgency.total_cmp(&a.urgency)));
    changes
}
