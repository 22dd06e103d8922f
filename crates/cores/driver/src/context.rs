//! What every part of the driver works with: the core, the current epoch, the time, and the queue of effects.

use std::collections::VecDeque;

use dace::Membership;
use types::versions::{LOGIC_WITH_FLOW_CONTROL, LOGIC_WITH_RESUMED_JOURNALS};
use types::{CommandId, Epoch, Now, ReplicaId};

use crate::clock_watch::ClockOffset;
use crate::config::Timers;
use crate::effect::{Effect, Observation};
use crate::mutant::CatchUpMutant;

/// Lent to a part of the driver for the length of one call. The parts do not see each other's state.
pub(crate) struct Context<W, R> {
    pub(crate) replica: ReplicaId,
    pub(crate) consensus: dace::Replica,
    /// The newest epoch known here.
    pub(crate) membership: Membership,
    /// The time of the current input.
    pub(crate) now: Now,
    /// The offset between the clocks when they were last compared.
    pub(crate) clock_offset: ClockOffset,
    pub(crate) timers: Timers,
    /// Whether the core has started, which it does after the rollback check.
    pub(crate) is_started: bool,
    /// Effects that come before the next output of the core. Bounded by the work of one input.
    pub(crate) effects: VecDeque<Effect<W, R>>,
    pub(crate) entropy: Entropy,
    pub(crate) catch_up_mutant: Option<CatchUpMutant>,
}

impl<W, R> Context<W, R> {
    pub(crate) fn emit(&mut self, effect: Effect<W, R>) {
        self.effects.push_back(effect);
    }

    pub(crate) fn observe(&mut self, observation: Observation) {
        self.emit(Effect::Observed(observation));
    }

    /// Ends the leases if the wall clock has jumped. Must precede every use of a lease by the core.
    pub(crate) fn watch_clock(&mut self) {
        let before = core::mem::replace(&mut self.clock_offset, ClockOffset::of(self.now));
        if !before.holds_at(self.now) {
            self.consensus.void_leases(self.now);
            self.observe(Observation::ClockJumped { by_ns: before.distance_ns(self.clock_offset) });
        }
    }

    pub(crate) fn is_member(&self) -> bool {
        self.membership.has(self.replica)
    }

    /// Whether all members of `epoch` are known to understand the frames that save bandwidth.
    pub(crate) fn has_flow_control(&self, epoch: Epoch) -> bool {
        epoch == self.membership.epoch && self.membership.logic >= LOGIC_WITH_FLOW_CONTROL
    }

    /// Whether the members of a served epoch keep and replay trimmed records.
    pub(crate) fn resumes_journals(&self, epoch: Epoch) -> bool {
        self.consensus.epochs().any(|served| served.epoch == epoch && served.logic >= LOGIC_WITH_RESUMED_JOURNALS)
    }

    pub(crate) fn mutates(&self, mutant: CatchUpMutant) -> bool {
        dace::Core::HAS_MUTANTS && self.catch_up_mutant == Some(mutant)
    }

    /// Whether `due_ns` has come. If so, it is moved `interval_ns` ahead.
    pub(crate) fn is_due(&self, due_ns: &mut u64, interval_ns: u64) -> bool {
        let is_due = self.now.mono_ns >= *due_ns;
        if is_due {
            *due_ns = self.now.mono_ns + interval_ns;
        }
        is_due
    }

    /// Whether a request that the core refused will probably be accepted soon: the next epoch is opening and includes
    /// this replica, or the clock readings of the peers have been missing only briefly since `since_ns`.
    pub(crate) fn is_transient(&self, error: dace::SubmitError, since_ns: u64) -> bool {
        use dace::SubmitError::{BodyInFlight, Clock, Full, NotStarted, Sealed, TooLong};
        let is_transient = match error {
            Sealed => true,
            // The previous epoch may already be over while this replica opens the next one.
            NotStarted | Clock => {
                let is_recent = self.now.mono_ns < since_ns + self.timers.grace_ns;
                (is_recent && self.is_started) || self.consensus.is_changing()
            }
            BodyInFlight | Full | TooLong(_) => false,
        };
        is_transient && self.is_member()
    }

    /// Whether a command waits for a body, so that its latency says nothing about the load or the distances.
    pub(crate) fn has_body_in_flight(&self, epoch: Epoch, id: CommandId) -> bool {
        self.consensus.core(epoch).is_some_and(|core| core.body_in_flight(id).is_some())
    }
}

/// Unpredictable bytes, derived from a secret seed with keyed BLAKE3.
pub(crate) struct Entropy {
    seed: [u8; 32],
    counter: u64,
}

impl Entropy {
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        Self { seed, counter: 0 }
    }

    pub(crate) fn salt(&mut self) -> [u8; 32] {
        self.counter += 1;
        *blake3::keyed_hash(&self.seed, &self.counter.to_be_bytes()).as_bytes()
    }

    pub(crate) fn number(&mut self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.salt();
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }
}
