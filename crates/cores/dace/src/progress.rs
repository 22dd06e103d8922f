//! Tells a slow journal from a failed member (`docs/internals/consensus.md`, "Recovery").
//!
//! A timeout assumes that the awaited record will never come. If the record is only queued behind bodies, a recovery
//! or a fetch adds to that queue, and so causes more timeouts. These rules only delay timeouts: safety does not depend
//! on them.

use types::journal::{RecordHeader, RecordKind};
use types::{CommandId, ReplicaId};

use crate::command::{Known, Lead, bit};
use crate::config::Member;
use crate::core::Core;
use crate::slow::SlowMutant;

/// How often the recovery of one command is postponed, each time by half the recovery timeout. The limit keeps a
/// member that is busy but decides nothing from blocking the others for good.
const POSTPONEMENTS_MAX: u8 = 16;

/// How often it is postponed for a command on the slow path, although later commands have been decided.
const SLOW_PATH_POSTPONEMENTS_MAX: u8 = 2;

/// How many more timeouts a coordinator waits for a quorum that is only slow. Recovery begins after four by default.
const QUORUM_WAITS_MAX: u8 = 2;

/// How far the stream of a journal has come.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    /// When the last record about a command was read, on the monotonic clock.
    advanced_ns: Option<u64>,
    /// The writer's newest own command whose `Propose` was read, and the newest whose `Commit` was.
    proposed: CommandId,
    committed: CommandId,
    /// When the writer's last ack and its last echo of a command of this replica became durable.
    acked_ns: Option<u64>,
    echoed_ns: Option<u64>,
    /// When any of its records about a command last became durable.
    durable_ns: Option<u64>,
}

impl Progress {
    pub(crate) fn note(&mut self, writer: ReplicaId, header: &RecordHeader, mono_ns: u64) {
        use RecordKind as K;
        match header.kind {
            // A member that hears nobody still writes these.
            K::Open | K::Clock | K::LeaseRequest | K::LeaseGrant | K::Enter | K::Have | K::Prepare | K::Report => {
                return;
            }
            K::Propose => self.proposed = self.proposed.max(header.id),
            K::Commit if header.id.replica == writer => self.committed = self.committed.max(header.id),
            _ => {}
        }
        self.advanced_ns = Some(mono_ns);
    }
}

impl Core {
    /// The other members that need no copy of a command's body in this replica's journal: those that have stored it,
    /// or all, if the journal holds its `Propose`.
    #[must_use]
    pub fn holders_of(&self, id: CommandId) -> Vec<ReplicaId> {
        let Some(known) = self.commands.at(id) else { return Vec::new() };
        let is_own = id.replica == self.config.replica;
        let holds = |member: &Member| is_own || known.attaches[*member].is_some_and(|attach| attach.durable);
        self.others().filter(holds).map(|member| self.config.members[member]).collect()
    }

    /// Whether this replica has attached a command, and so has its body.
    #[must_use]
    pub fn has_attached(&self, id: CommandId) -> bool {
        self.commands.at(id).is_some_and(|known| known.attached.is_some())
    }

    /// Makes timeouts fire whether or not streams advance, to show what that causes.
    pub fn ignore_progress(&mut self) {
        self.heeds_progress = false;
    }

    /// Names the writers that are alive, and whose journals reach this replica seconds late. A full link makes them suspects again
    /// and again, and fetching their commands would fill it further.
    pub fn set_backlogged(&mut self, writers: &[ReplicaId]) {
        let members = writers.iter().filter_map(|writer| self.config.member(*writer));
        self.backlogged = members.fold(0, |mask, member| mask | bit(member));
    }

    /// Whether the `Propose` of a command is still to come on a stream that advances.
    pub(crate) fn is_proposal_on_its_way(&self, id: CommandId) -> bool {
        let is_coming = |member| self.is_advancing(member) || self.backlogged & bit(member) != 0;
        self.config.member(id.replica).is_some_and(is_coming) && !self.has_read_proposal(id)
    }

    /// Whether the stream of a command's coordinator has passed its `Propose`.
    pub(crate) fn has_read_proposal(&self, id: CommandId) -> bool {
        self.config.member(id.replica).is_none_or(|member| self.journals[member].progress.proposed >= id)
    }

    /// Whether giving up on the fast quorum would gain nothing yet: too few acks are in for the slow path, and the
    /// missing ones are expected on streams that advance.
    pub(crate) fn are_acks_on_their_way(&self, known: &Known) -> bool {
        let acked = known.acks(u64::MAX).fold(0_u64, |mask, (member, _)| mask | bit(member));
        let mut missing = self.others().filter(|member| known.quorum & !acked & bit(*member) != 0).peekable();
        let is_short = (acked.count_ones() as usize) < self.config.recovery_size();
        is_short && !known.gave_up && missing.peek().is_some() && missing.all(|member| self.is_advancing(member))
    }

    /// A record of a member has become durable.
    pub(crate) fn note_vote(&mut self, member: Member, header: &RecordHeader) {
        let (progress, now_ns) = (&mut self.journals[member].progress, Some(self.clock.mono_ns()));
        progress.durable_ns = now_ns;
        match header.kind {
            _ if header.id.replica != self.config.replica => {}
            RecordKind::Ack => progress.acked_ns = now_ns,
            RecordKind::Accepted if header.ballot == 0 => progress.echoed_ns = now_ns,
            _ => {}
        }
    }

    /// Waits another timeout for the quorum of an own command, if the members whose votes are missing keep voting on
    /// earlier ones. The slow path would queue more records behind those. Returns whether it waits.
    pub(crate) fn keeps_slow_quorum(&mut self, id: CommandId) -> bool {
        let Some(known) = self.commands.at(id).filter(|known| !known.gave_up) else { return false };
        let is_echoed = self.is_echoed(known);
        let acked = known.acks(u64::MAX).fold(0_u64, |mask, (member, _)| mask | bit(member));
        let missing = known.quorum & !bit(self.me) & !if is_echoed { known.echoes } else { acked };
        let is_voting = |member: Member| {
            let Progress { acked_ns, echoed_ns, .. } = self.journals[member].progress;
            let is_recent = |at_ns: u64| self.clock.mono_ns().saturating_sub(at_ns) < self.timing.give_up_ns / 2;
            self.is_advancing(member) && (if is_echoed { echoed_ns } else { acked_ns }).is_some_and(is_recent)
        };
        let is_slow = missing != 0 && self.others().filter(|member| missing & bit(*member) != 0).all(is_voting);
        let waits = is_slow && known.quorum_waits < QUORUM_WAITS_MAX;
        self.commands.at_mut(id).expect("it was found above").quorum_waits += u8::from(waits);
        waits
    }

    /// Postpones the recovery of a command if the records that decide it are probably queued. Returns whether it did.
    pub(crate) fn postpones_recovery(&mut self, id: CommandId) -> bool {
        let Some((known, coordinator)) = self.commands.at(id).zip(self.config.member(id.replica)) else { return false };
        let Some(leader) = self.leader_of(id, known) else { return false };
        let is_at_work = if leader == self.me {
            let advancing = self.others().filter(|member| self.is_advancing(*member)).count();
            known.lead != Lead::None && advancing + 1 >= self.config.recovery_size()
        } else {
            let is_replaced = known.is_taken_over
                && self.slow & bit(leader) != 0
                && self.budget.mutant != Some(SlowMutant::PostponesTakeover);
            self.is_advancing(leader) && !is_replaced
        };
        // Queues keep their order. If a later command is decided, this one waits for something else, unless it is on
        // the slow path, whose records pass through the same queues a second time.
        let is_slow_path = known.joined == self.first_ballot(id) && known.postponements < SLOW_PATH_POSTPONEMENTS_MAX;
        let is_overtaken = self.journals[coordinator].progress.committed > id && !is_slow_path;
        if !is_at_work || is_overtaken || known.postponements >= POSTPONEMENTS_MAX {
            return false;
        }
        self.commands.at_mut(id).expect("it was found above").postponements += 1;
        self.recover_in(self.timing.recover_ns / 2, id);
        true
    }

    /// Whether a member has recently acked a command of this replica durably.
    pub(crate) fn has_acked_within(&self, member: Member, ns: u64) -> bool {
        self.journals[member].progress.acked_ns.is_some_and(|at_ns| self.clock.mono_ns().saturating_sub(at_ns) < ns)
    }

    fn is_advancing(&self, member: Member) -> bool {
        let is_recent = |at_ns: u64| self.clock.mono_ns().saturating_sub(at_ns) < self.timing.recover_ns;
        let is_trusted = self.heeds_progress && self.suspects & bit(member) == 0;
        let Progress { advanced_ns, durable_ns, .. } = self.journals[member].progress;
        // A member with a hung disk keeps sending records that never count.
        let is_hung = self.slow & bit(member) != 0
            && !durable_ns.is_some_and(is_recent)
            && self.budget.mutant != Some(SlowMutant::WaitsForHungDisk);
        is_trusted && !is_hung && advanced_ns.is_some_and(is_recent)
    }

    fn others(&self) -> impl Iterator<Item = Member> + '_ {
        (0..self.config.n()).filter(|member| *member != self.me)
    }
}
