//! Keeps the hybrid clock with the group's time, by steps where slewing would take too long (`docs/internals/consensus.md`,
//! "Clocks"). The order of commands is safe with any clock, so these rules affect only liveness and the timestamps.

use types::limits::CLOCK_AHEAD_NS_MAX;
use types::{Now, ReplicaId, Timestamp};

use crate::core::Core;
use crate::readings::{Verdict, ranked};

/// What the hybrid clock shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockState {
    /// The reading.
    pub reading: Timestamp,
    /// Whether the replica refuses to propose because its clock is too far ahead of the others.
    pub is_ahead: bool,
}

impl Core {
    /// Reads the hybrid clock.
    pub(crate) fn read_clock(&mut self, now: Now) -> ClockState {
        self.clock.advance(now);
        self.step_clock(now);
        let reading = self.clock.reading();
        let is_ahead = matches!(self.verdict(), Verdict::Ahead(_));
        self.advance();
        ClockState { reading, is_ahead }
    }

    /// A round trip has shown that a peer's hybrid clock reads at most `bound` now.
    pub(crate) fn handle_clock_bound(&mut self, now: Now, from: ReplicaId, bound: Timestamp) {
        self.clock.advance(now);
        if let Some(member) = self.config.member(from) {
            self.readings.handle_bound(member, bound, self.clock.mono_ns());
        }
    }

    /// Sets the hybrid clock forward to a time that the wall clocks of a majority have reached.
    pub(crate) fn handle_clock_step(&mut self, now: Now, time: Timestamp) {
        self.clock.advance(now);
        self.clock.step_to(now, time);
        self.release_held();
        self.advance();
    }

    /// Steps a clock that is far from the group's time.
    pub(crate) fn step_clock(&mut self, now: Now) {
        if self.is_alone() {
            return;
        }
        let (before, passed) = (self.clock.reading(), self.time_passed());
        match self.verdict() {
            Verdict::Ahead(reference) => self.clock.step_back(now, reference.max(passed)),
            Verdict::Behind(reference) => self.clock.step_to(now, reference.min(Timestamp(now.wall_ns))),
            Verdict::Speaks | Verdict::Alone => {}
        }
        // The next two steps may pass the wall clock. A replica that stayed with a wall clock that was set back would
        // hold every proposal, and take no cut, until that clock had caught up.
        let near = self.clock.reading().plus_ns(CLOCK_AHEAD_NS_MAX);
        if passed > near {
            self.clock.step_to(now, passed);
        }
        let (mono_ns, majority) = (self.clock.mono_ns(), self.config.majority());
        let reached = self.readings.reached(self.me, mono_ns, majority);
        if self.clock.is_ahead_of_wall() {
            // Slewing no longer brings the clocks together, and a difference between them delays every write.
            self.clock.step_back(now, self.readings.reached_at_most(self.me, mono_ns, majority).max(passed));
            self.clock.step_to(now, reached);
        } else if reached > near {
            self.clock.step_to(now, reached);
        }
        if self.clock.reading() > before {
            // Their timer was set by the clock as it was.
            self.release_held();
        }
    }

    /// A time at or below which the group can order no new command. Unlike readings, it survives a restart of all members.
    fn time_passed(&self) -> Timestamp {
        let promised = ranked(self.journals.iter().map(|journal| journal.promise), self.config.majority());
        promised.max(self.cuts.last())
    }
}
