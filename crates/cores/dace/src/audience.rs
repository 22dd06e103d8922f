//! Which members wait for a record of this replica's journal (`docs/internals/consensus.md`, "Heartbeats").
//!
//! Every member reads every record. The result only says who should get it first, so safety does not depend on it.

use types::journal::{RecordHeader, RecordKind};
use types::{CommandId, ReplicaId, Slot, SlotSet};

use crate::command::{Known, bit};
use crate::core::Core;
use crate::slow::SlowMutant;

const EVERYONE: u64 = u64::MAX;
/// With more pending commands than this in its slots, a vote goes to everyone. That bounds the search.
const CONFLICTS_MAX: usize = 16;
/// For this long after a command's timestamp, its decision may not have reached every member.
const RECENT_NS: u64 = 1_000_000_000;

impl Core {
    /// The members that wait for a record that was just appended. Bit `i` stands for the `i`-th member of the epoch.
    #[must_use]
    pub fn audience(&self, header: &RecordHeader) -> u64 {
        match header.kind {
            RecordKind::Clock => 0,
            RecordKind::LeaseGrant => self.mask_of(header.id.replica),
            RecordKind::Ack | RecordKind::Accepted | RecordKind::Commit | RecordKind::Raise => {
                self.vote_audience(header).unwrap_or(EVERYONE)
            }
            // This includes `Propose`: a member that reads an ack before its command blocks all slots of that journal.
            _ => EVERYONE,
        }
    }

    /// Whether an ordinary command can need promises or a `Raise` to become stable. A decision rests on `f + 1` floors,
    /// and stability needs a majority.
    #[must_use]
    pub fn needs_promises(&self) -> bool {
        self.config.f() + 1 < self.config.majority()
    }

    /// Whether a command on all slots is undecided, not executed or in no block yet. It waits for every other command.
    #[must_use]
    pub fn has_global_command(&self) -> bool {
        let is_pending = [self.blocks(), &self.committed].iter().any(|index| index.everywhere().next().is_some());
        is_pending || self.frontier.everywhere().0 > self.cuts.last().max(self.executed_cut)
    }

    /// The slots of an own command in which another coordinator has a pending command.
    pub fn contended_slots(&self, id: CommandId) -> impl Iterator<Item = Slot> + '_ {
        let slots = match self.commands.at(id).and_then(Known::slots) {
            Some(SlotSet::Some(slots)) => &slots[..],
            _ => &[],
        };
        slots.iter().copied().filter(move |slot| {
            let mut pending = self.blocks().listed_in(*slot).chain(self.committed.listed_in(*slot));
            pending.any(|(_, other)| other.replica != id.replica)
        })
    }

    /// `None` for a command that concerns everyone: it is on all slots, in recovery, or behind many others.
    fn vote_audience(&self, header: &RecordHeader) -> Option<u64> {
        let known = self.commands.at(header.id)?;
        let SlotSet::Some(slots) = known.slots()? else { return None };
        let ballot = known.joined.max(known.heard).max(header.ballot);
        if ballot > self.first_ballot(header.id) {
            return None;
        }
        let coordinator = self.mask_of(header.id.replica);
        let rivals = self.rivals(header.id, slots)?;
        // The slow path leaves floors below the decision, as a small `f` does.
        let needs_raise = ballot > 0 || self.needs_promises();
        let voters = match header.kind {
            // Grantors withhold their votes until they have read the holder's ack.
            RecordKind::Ack if self.leases.is_wanted() => EVERYONE,
            RecordKind::Ack if known.quorum & bit(self.me) != 0 && self.is_echoed(known) => known.quorum,
            RecordKind::Ack if self.is_ack_awaited(known, slots) => coordinator,
            RecordKind::Accepted => coordinator,
            RecordKind::Commit if needs_raise => EVERYONE,
            _ if needs_raise || rivals != 0 => coordinator,
            _ => 0,
        };
        // A holder's reads wait until the pending writes of their keys have run.
        Some(voters | rivals | self.quorum_holders(known))
    }

    /// Whether the coordinator needs this replica's ack, or the decisions that precede it in the journal.
    fn is_ack_awaited(&self, known: &Known, slots: &[Slot]) -> bool {
        let is_recent = |slot: &Slot| self.frontier.at(*slot).0.plus_ns(RECENT_NS) > known.t0;
        let slow = if self.budget.mutant == Some(SlowMutant::DefersSubstituteAck) { 0 } else { self.slow };
        known.quorum & (bit(self.me) | self.suspects | slow) != 0 || slots.iter().any(is_recent)
    }

    /// The other coordinators with a pending command in these slots. `None` if there are too many commands to look at.
    fn rivals(&self, id: CommandId, slots: &[Slot]) -> Option<u64> {
        let pending = [self.blocks(), &self.committed]
            .into_iter()
            .flat_map(|index| slots.iter().flat_map(move |slot| index.listed_in(*slot)).chain(index.everywhere()));
        let mut others = pending.map(|(_, other)| other).filter(|other| *other != id);
        let coordinators =
            others.by_ref().take(CONFLICTS_MAX).fold(0, |mask, other| mask | self.mask_of(other.replica));
        others.next().is_none().then_some(coordinators & !self.mask_of(id.replica))
    }

    fn mask_of(&self, replica: ReplicaId) -> u64 {
        self.config.member(replica).map_or(0, bit)
    }
}
