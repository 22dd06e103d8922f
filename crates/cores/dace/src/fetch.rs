//! Asks peers for commands and decisions that the coordinator's journal does not deliver.
//!
//! A command that is known by its id only blocks every slot. If its coordinator is suspected, neither the command nor
//! its `Commit` will arrive by the journal, although other members may read both.

use types::CommandId;

use crate::command::{Stage, bit};
use crate::config::Member;
use crate::core::Core;
use crate::message::Message;
use crate::mutant::Mutant;
use crate::output::Output;
use crate::slow::SlowMutant;

/// The interval between requests for a decision starts at a quarter of the fetch timeout, and doubles this often.
/// A response may carry the whole command, so a command that cannot be decided must not be asked for at a high rate.
const DOUBLINGS_MAX: u32 = 5;

impl Core {
    pub(crate) fn suspects_coordinator(&self, id: CommandId) -> bool {
        self.config.member(id.replica).is_some_and(|member| self.suspects & bit(member) != 0)
    }

    /// Asks for a command once its coordinator's journal has had time to deliver it.
    pub(crate) fn fetch_soon(&mut self, id: CommandId) {
        let is_urgent = self.suspects_coordinator(id) || self.hedges_fetch(id);
        self.arm_fetch(if is_urgent { 0 } else { self.timing.fetch_ns }, id);
    }

    /// A member came under suspicion: asks at once for its commands that are unknown or undecided here.
    pub(crate) fn fetch_from_others(&mut self, suspect: Member) {
        if self.mutates(Mutant::NoFetch) {
            return;
        }
        let coordinator = self.config.members[suspect];
        let is_wanted = |id: &CommandId| id.replica == coordinator && self.needs_fetch(*id);
        let ids: Vec<CommandId> = self.commands.iter().map(|(id, _)| id).filter(is_wanted).collect();
        ids.into_iter().for_each(|id| self.arm_fetch(0, id));
    }

    /// Asks the trusted members in turn for a command that this replica may not recover, because its clock is ahead.
    /// If they have decided and trimmed the command, no journal tells that any more.
    pub(crate) fn fetch_in_place_of_recovery(&mut self, id: CommandId) {
        let trusted: Vec<Member> =
            self.preference.iter().copied().filter(|member| self.suspects & bit(*member) == 0).collect();
        let attempts = self.commands.at(id).map_or(0, |known| known.attempts) as usize;
        if let Some(to) = trusted.get(attempts % trusted.len().max(1)) {
            self.counters.fetches += 1;
            self.outputs.push_back(Output::Send { to: self.config.members[*to], message: Message::Fetch { id } });
        }
    }

    fn hedges_fetch(&self, id: CommandId) -> bool {
        self.is_slow(id.replica) && self.budget.mutant != Some(SlowMutant::NoHedgedFetch)
    }

    fn needs_fetch(&self, id: CommandId) -> bool {
        self.commands.at(id).is_some_and(|known| {
            let is_undecided = known.stage == Stage::Undecided && known.decision.is_none();
            known.payload.is_none() || (is_undecided && self.suspects_coordinator(id))
        })
    }

    /// The fetch timer has fired. Asks the members in turn, first those that have attached the command. While the
    /// coordinator is suspected, every other request goes to the first of them that is not.
    pub(crate) fn fetch(&mut self, id: CommandId) {
        let (is_needed, is_urgent) = (self.needs_fetch(id), self.suspects_coordinator(id));
        let is_hedged = is_needed && self.hedges_fetch(id) && self.budget.spend(0);
        let is_on_its_way = self.is_replaying || (!is_hedged && self.is_proposal_on_its_way(id));
        let Some(known) = self.commands.at_mut(id) else { return };
        known.fetches_at = None;
        if !is_needed {
            return;
        }
        if is_on_its_way {
            return self.arm_fetch(self.timing.fetch_ns.max(1), id);
        }
        let attempt = known.fetches;
        known.fetches = attempt.wrapping_add(1);
        let mut order = self.preference.clone();
        order.sort_by_key(|member| (is_urgent && self.suspects & bit(*member) != 0, known.attaches[*member].is_none()));
        let turn = match (is_urgent, attempt % 2) {
            (false, _) => attempt,
            (true, 0) => 0,
            (true, _) => attempt / 2,
        };
        let Some(to) = order.get(turn as usize % order.len().max(1)) else { return };
        let timeout_ns = self.timing.fetch_ns;
        let backed_off_ns = (timeout_ns / 4).max(1).saturating_mul(1 << attempt.min(DOUBLINGS_MAX));
        let interval_ns = match (is_urgent, known.payload.is_some()) {
            (false, _) => timeout_ns,
            (true, false) => backed_off_ns.min(timeout_ns),
            (true, true) => backed_off_ns,
        };
        self.counters.fetches += 1;
        self.outputs.push_back(Output::Send { to: self.config.members[*to], message: Message::Fetch { id } });
        self.arm_fetch(interval_ns, id);
    }
}
