//! Commands that are proposed while their body is still being copied (`docs/internals/consensus.md`, "Bodies in flight").
//!
//! A replica that lacks the body attaches such a command only above its deadline. Every decision has a majority of attaches at or
//! below it, so a decision within the deadline proves that a majority has stored the body.

use std::collections::{BTreeSet, VecDeque};

use types::command::BodyInFlight;
use types::limits::{CLOCK_AHEAD_NS_MAX, STORED_BODIES_MAX};
use types::object::PlacementId;
use types::{CommandId, Now, Timestamp};

use crate::command::bit;
use crate::core::Core;
use crate::mutant::Mutant;
use crate::status::Phase;
use crate::timer::Timer;
use crate::zone::slots_len;

/// None of this is durable. A forgotten body only makes its command late.
#[derive(Clone, Default)]
pub(crate) struct Bodies {
    /// The newest [`STORED_BODIES_MAX`] bodies that are durable here, and the same with the oldest first.
    stored: BTreeSet<PlacementId>,
    by_age: VecDeque<PlacementId>,
    /// The known commands whose ack waits for a body.
    awaited: BTreeSet<(PlacementId, CommandId)>,
}

impl Core {
    /// This replica has stored a copy of a body durably.
    pub fn handle_body(&mut self, now: Now, body: PlacementId) {
        let Bodies { stored, by_age, awaited } = &mut self.bodies;
        if self.phase == Phase::Restoring || !stored.insert(body) {
            return;
        }
        by_age.push_back(body);
        if by_age.len() > STORED_BODIES_MAX
            && let Some(oldest) = by_age.pop_front()
        {
            stored.remove(&oldest);
        }
        let waiting: Vec<_> = awaited.range((body, CommandId::default())..=(body, CommandId::MAX)).copied().collect();
        self.clock.advance(now);
        waiting.into_iter().for_each(|(body, id)| self.end_wait_for_body(body, id));
        self.advance();
    }

    /// The body in flight of a known command.
    #[must_use]
    pub fn body_in_flight(&self, id: CommandId) -> Option<BodyInFlight> {
        let proposal = &self.commands.at(id)?.payload.as_ref()?.body;
        self.zones.body_in_flight(&proposal[slots_len(proposal)?..])
    }

    /// Once the command is decided, no attach can change its timestamp, and the body no longer matters.
    fn missing_body(&self, id: CommandId) -> Option<BodyInFlight> {
        let is_undecided = || self.commands.at(id).is_some_and(|known| known.decision.is_none());
        self.body_in_flight(id).filter(|in_flight| !self.bodies.stored.contains(&in_flight.body) && is_undecided())
    }

    /// Acks a command that was decided while this replica waited for its body. Only that puts the command into this replica's
    /// journal, from which a rescue takes it.
    pub(crate) fn ack_decided_without_body(&mut self, id: CommandId) {
        if !self.bodies.awaited.is_empty()
            && let Some(in_flight) = self.body_in_flight(id)
        {
            self.end_wait_for_body(in_flight.body, id);
        }
    }

    /// The lowest timestamp at which the state of its body lets this replica attach a command.
    pub(crate) fn floor_for_body(&self, id: CommandId) -> Timestamp {
        self.missing_body(id).map_or(Timestamp::ZERO, |in_flight| in_flight.deadline.next())
    }

    /// Postpones the ack of a command until its body is stored or its deadline has passed. Returns whether it did. An ack above
    /// the deadline would be safe at once, but would make the command late.
    pub(crate) fn waits_for_body(&mut self, id: CommandId) -> bool {
        let is_awaited = |in_flight: &BodyInFlight| self.clock.reading() <= in_flight.deadline;
        let Some(BodyInFlight { body, deadline, .. }) = self.missing_body(id).filter(is_awaited) else { return false };
        if self.mutates(Mutant::AcksWithoutBody) {
            return false;
        }
        if self.bodies.awaited.insert((body, id)) {
            self.timers.arm(self.clock.mono_at(deadline.next()), Timer::Body(body, id));
        }
        true
    }

    pub(crate) fn end_wait_for_body(&mut self, body: PlacementId, id: CommandId) {
        if self.bodies.awaited.remove(&(body, id)) {
            self.consider(id);
        }
    }

    /// How much longer the body of a command may take. Timeouts begin after that.
    pub(crate) fn time_for_body_ns(&self, id: CommandId) -> u64 {
        let left_ns = |in_flight: BodyInFlight| in_flight.deadline.0.saturating_sub(self.clock.reading().0);
        self.body_in_flight(id).map_or(0, left_ns).min(CLOCK_AHEAD_NS_MAX)
    }

    /// The holders of the body as the quorum of an own command, unless the command would then probably be late. `lease_holders`
    /// must be in the quorum too. Commands on all slots may wait for a body, so none is proposed while such commands are about.
    pub(crate) fn quorum_for_body(&self, in_flight: &BodyInFlight, lease_holders: u64) -> Option<u64> {
        let quorum = in_flight.holders.iter().try_fold(0, |mask, id| Some(mask | bit(self.config.member(*id)?)))?;
        let is_quorum = quorum.count_ones() as usize >= self.config.majority() && !self.is_alone();
        let is_usable = (bit(self.me) | lease_holders) & !quorum == 0 && quorum & (self.suspects | self.slow) == 0;
        let is_timely =
            (self.clock.next()..=self.clock.reading().plus_ns(CLOCK_AHEAD_NS_MAX)).contains(&in_flight.deadline);
        let is_stored = self.bodies.stored.contains(&in_flight.body) || self.mutates(Mutant::ProposesWithoutBody);
        (is_quorum && is_usable && is_timely && is_stored && !self.has_global_command()).then_some(quorum)
    }
}
