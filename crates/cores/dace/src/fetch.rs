//! Asks peers for commands and decisions that the coordinator's journal does not deliver.
//!
//! A command that is known by its id only blocks every slot. If its coordinator is suspected, neither the command nor
//! its `Commit` will arrive by the journal, although other members may read both.

use std::collections::BTreeMap;

use types::{CommandId, ReplicaId};

use crate::command::{Stage, bit};
use crate::config::Member;
use crate::core::Core;
use crate::journal::Stream;
use crate::message::Message;
use crate::mutant::Mutant;
use crate::output::Output;
use crate::slow::SlowMutant;

/// The interval between requests for a decision starts at a quarter of the fetch timeout, and doubles this often.
/// A response may carry the whole command, so a command that cannot be decided must not be asked for at a high rate.
const DOUBLINGS_MAX: u32 = 5;

/// How many hedged fetches of one coordinator's commands may be unanswered.
const HEDGED_FETCHES_MAX: usize = 8;
/// A journal that takes longer than this to deliver a hedged command has a backlog.
const BACKLOG_NS: u64 = 1_000_000_000;

/// The bodies that were recently sent in response to a fetch.
///
/// An asker repeats its request while the response waits on a narrow link. Further copies would delay the sender's heartbeats
/// until the asker suspects it, and fetches its commands too.
#[derive(Clone, Default)]
pub(crate) struct SentBodies {
    /// By asker, command and whether the decision went with it: when it was last sent, and how often.
    sent: BTreeMap<(ReplicaId, CommandId, bool), (u64, u32)>,
    pruned_ns: u64,
}

impl SentBodies {
    /// Whether to send a body now. Each copy doubles the time until the next, which begins at `pause_ns`.
    pub(crate) fn admit(&mut self, response: (ReplicaId, CommandId, bool), now_ns: u64, pause_ns: u64) -> bool {
        let pause_ns_max = pause_ns << DOUBLINGS_MAX;
        if now_ns >= self.pruned_ns + pause_ns_max {
            self.sent.retain(|_, (sent_ns, _)| now_ns < *sent_ns + 2 * pause_ns_max);
            self.pruned_ns = now_ns;
        }
        let (sent_ns, copies) = self.sent.entry(response).or_default();
        let is_due = *copies == 0 || now_ns >= *sent_ns + (pause_ns << (*copies - 1).min(DOUBLINGS_MAX));
        if is_due {
            (*sent_ns, *copies) = (now_ns, copies.saturating_add(1));
        }
        is_due
    }
}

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

    /// A coordinator also seems slow behind this replica's own narrow link. Every hedged body then crosses that link a second
    /// time, ahead of the journal and the probes. So a command is hedged once, a few at a time, and not while the journal has a backlog.
    fn admit_hedged_fetch(&mut self, id: CommandId) -> bool {
        let now_ns = self.clock.mono_ns();
        let mut hedged = core::mem::take(&mut self.hedged_fetches);
        hedged.retain(|(id, _)| !self.has_read_proposal(*id));
        let of_coordinator = || hedged.iter().filter(|(other, _)| other.replica == id.replica);
        let is_limited = of_coordinator().any(|(other, at_ns)| *other == id || now_ns > at_ns + BACKLOG_NS)
            || of_coordinator().filter(|(other, _)| self.needs_fetch(*other)).count() >= HEDGED_FETCHES_MAX;
        let is_admitted =
            (!is_limited || self.budget.mutant == Some(SlowMutant::UnlimitedHedgedFetches)) && self.budget.spend(0);
        hedged.extend(is_admitted.then_some((id, now_ns)));
        self.hedged_fetches = hedged;
        is_admitted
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
        let is_hedged = is_needed && self.hedges_fetch(id) && self.admit_hedged_fetch(id);
        let is_on_its_way = self.is_replaying || (!is_hedged && self.is_proposal_on_its_way(id));
        let queued_at = self
            .config
            .member(id.replica)
            .filter(|member| self.journals[*member].stream == Stream::Open && !self.has_read_proposal(id));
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
        // The coordinator's response would queue behind its `Propose`.
        let has_it = |member: &Member| self.suspects & bit(*member) == 0 && known.attaches[*member].is_some();
        if order.iter().any(|member| Some(*member) != queued_at && has_it(member)) {
            order.retain(|member| Some(*member) != queued_at);
        }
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
