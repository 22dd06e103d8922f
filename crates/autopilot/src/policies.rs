//! Runs the optimizer and the learned policy on each key range, and compares what their choices cost.

use types::command::{AutopilotMode, DecisionReason};

use crate::forecast::LAST;
use crate::guard::Tally;
use crate::latency::{Choice, Network, Position};
use crate::optimizer::{DECISION_MS, Scores};
use crate::ranges::Range;

/// What the policy in control wants for a range.
pub(crate) struct Verdict {
    pub(crate) choice: Choice,
    pub(crate) reason: DecisionReason,
}

/// Both policies, for the length of a round.
pub(crate) struct Policies<'a> {
    pub(crate) tally: Tally,
    mode: AutopilotMode,
    /// As it was measured in this round, for the optimizer.
    measured: &'a Network,
    /// Without noise, for the learned policy.
    filtered: &'a Network,
    is_learner_in_control: bool,
    clock_ns: &'a dyn Fn() -> u64,
    /// The ranges that the learned policy has decided, and the time that it took.
    decided: u64,
    deciding_ns: u64,
}

impl<'a> Policies<'a> {
    pub(crate) fn new(
        mode: AutopilotMode,
        (measured, filtered): (&'a Network, &'a Network),
        is_learner_in_control: bool,
        clock_ns: &'a dyn Fn() -> u64,
    ) -> Self {
        let tally = Tally::default();
        Self { tally, mode, measured, filtered, is_learner_in_control, clock_ns, decided: 0, deciding_ns: 0 }
    }

    pub(crate) fn mean_deciding_ns(&self) -> u64 {
        self.deciding_ns / self.decided.max(1)
    }

    pub(crate) fn run(&mut self, range: &mut Range) -> Verdict {
        let before = range.position;
        range.position.step(before.choice);
        if !range.is_selected {
            (range.optimizer, range.learned) = Default::default();
            let reason = if range.is_manual { DecisionReason::Manual } else { DecisionReason::Regrouped };
            return Verdict { choice: Choice::default(), reason };
        }
        // The policy in control continues from what is in effect, which differs if a change was not recorded.
        *(if self.is_learner_in_control { &mut range.learned } else { &mut range.optimizer }) = before;
        if range.learner.is_none() {
            range.learned = range.optimizer;
        }
        self.count(range);
        let mut verdict = Verdict { choice: Choice::default(), reason: DecisionReason::Idle };
        if range.is_contested(self.measured.size()) {
            let shortlist = Scores::new(self.measured, &range.forecast).shortlist(range.optimizer);
            verdict = Verdict { choice: shortlist.chosen, reason: shortlist.forced.unwrap_or(DecisionReason::Load) };
        }
        range.optimizer.step(verdict.choice);
        let Some(learner) = &mut range.learner else { return verdict };
        // In mode `learned`, the budget also binds the optimizer while it stands in.
        let is_binding = self.mode == AutopilotMode::Learned;
        learner.charge(self.filtered, if is_binding { before } else { range.learned }, is_binding);
        let began_ns = (self.clock_ns)();
        let (choice, forced) = learner.choose(self.filtered, &range.forecast, range.learned);
        self.deciding_ns += (self.clock_ns)().saturating_sub(began_ns);
        self.decided += 1;
        range.learned.step(choice);
        if self.is_learner_in_control || (is_binding && learner.is_barred()) {
            return Verdict { choice, reason: forced.unwrap_or(DecisionReason::Load) };
        }
        verdict
    }

    /// Adds the cost of the round that has ended. One latency model prices all policies.
    fn count(&mut self, range: &Range) {
        let load = &range.forecast.views[LAST];
        let cost = |position: Position| match &range.learner {
            Some(learner) => learner.round_cost(self.filtered, position),
            None => self.measured.round_cost(load, position),
        };
        let [off, optimizer, learned] = [Position::default(), range.optimizer, range.learned].map(cost);
        self.tally.requests += load.requests();
        self.tally.off += off;
        self.tally.optimizer += optimizer;
        self.tally.learned += learned;
        let price = |at: Position| if at.choice == at.previous { 0.0 } else { DECISION_MS };
        self.tally.excused += price(range.optimizer) - price(range.learned);
        if range.learner.as_ref().is_some_and(|learner| learner.is_barred()) {
            self.tally.excused += (learned - optimizer).max(0.0);
        }
        for (requests, latency_ms) in range.timings {
            self.tally.timed += requests;
            self.tally.measured += latency_ms;
        }
    }
}
