//! Works around a slow member (`docs/internals/consensus.md`, "Slow members").
//!
//! A coordinator *hedges* a late vote by taking the slow path with the votes of other members, and a replica *takes over*
//! a slow member's command by recovering it at once. Both steps are safe at any time. They add records, so they share a
//! budget, without which they would feed an overload.

use types::{CommandId, Now, ReplicaId};

use crate::command::{Known, Lead, Stage, bit};
use crate::config::Member;
use crate::core::Core;
use crate::status::Phase;

/// The budget earns one step in this time.
const STEP_NS: u64 = 20_000_000;
/// The steps that can be saved up for the commands that are in flight when a fault begins.
const STEPS_MAX: u64 = 256;
/// A step that may resend a body counts once more for each of this many bytes.
const STEP_LEN: usize = 16 * 1024;

/// A rule about slow members that a simulation can remove. None affects safety, so only a check of latency or cost notices.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlowMutant {
    /// Members are ranked by their round trips alone, as below cluster version 8.
    Unmeasured,
    /// A flush counts only once it has ended.
    IgnoresOutstanding,
    /// Late and unanswered probes do not count.
    IgnoresProbes,
    /// The lag on a link that the members' own traffic fills makes a member slow.
    BlamesFullLinks,
    /// A full link excuses the lag of a member that waits for a CPU, too.
    IgnoresPauses,
    /// A member is compared with a fixed limit, and not with the others.
    FixedLimit,
    /// A slow member is taken back at its first good measurement.
    ReturnsAtOnce,
    /// An idle slow member does not try its disk.
    NoDiskProbe,
    /// Late votes are not hedged.
    NoHedge,
    /// A slow member keeps the commands that it coordinates or recovers.
    NoTakeover,
    /// Hedges and takeovers are unlimited.
    NoBudget,
    /// A slow coordinator's command is fetched from others no sooner than any other command.
    NoHedgedFetch,
    /// Only the budget limits such fetches, and not the backlog of the link.
    UnlimitedHedgedFetches,
    /// A repeated fetch gets another copy of the body at once.
    AnswersEveryFetch,
    /// A slow member recovers the commands of a suspect at once.
    SlowMemberHastens,
    /// A slow member's records postpone timeouts even if none becomes durable.
    WaitsForHungDisk,
    /// A slow member has several barriers in flight.
    OverlapsBarriers,
    /// Acks to a slow coordinator count towards the promise lag.
    PromisesWaitForSlow,
    /// An ack from outside the quorum is deferred although the quorum has a slow member.
    DefersSubstituteAck,
    /// Records that nobody waits for share a later flush although a peer is slow.
    DefersFlush,
    /// A takeover is postponed while the slow member's journal advances.
    PostponesTakeover,
    /// Admission pauses for a slow member that nearly keeps up.
    AdmissionWaitsForSlow,
    /// The tuned timeouts and the lease term follow slow members too.
    TimeoutsFollowSlow,
    /// Quorums prefer a slow member to a healthy one behind a narrow link.
    PrefersSlowToLagging,
    /// The added distance to a majority without the slow member counts as queueing, and spaces flushes further.
    DistanceCountsAsQueue,
    /// A slow member keeps requesting its leases.
    KeepsAsking,
    /// The same, and the others grant them.
    GrantsToSlow,
    /// Grantors ignore the release of a lease.
    IgnoresRelease,
    /// A holder keeps a lease of the autopilot that only delays writes.
    NeverPauses,
    /// A holder pauses again as readily after a pause that did not pay.
    NoPauseBackoff,
}

/// The budget. It is empty until the driver calls [`Core::hedge`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Budget {
    saved_ns: u64,
    refilled_ns: Option<u64>,
    pub(crate) mutant: Option<SlowMutant>,
}

impl Budget {
    /// Pays for one step on a command with `len` bytes to resend. Returns false if too little is left.
    pub(crate) fn spend(&mut self, len: usize) -> bool {
        let cost_ns = STEP_NS * (1 + (len / STEP_LEN) as u64).min(STEPS_MAX);
        let left_ns = self.saved_ns.checked_sub(cost_ns);
        self.saved_ns = left_ns.unwrap_or(self.saved_ns);
        left_ns.is_some() || self.mutant == Some(SlowMutant::NoBudget)
    }

    fn refill(&mut self, now_ns: u64) {
        let earned_ns = self.refilled_ns.replace(now_ns).map_or(u64::MAX, |last_ns| now_ns.saturating_sub(last_ns));
        self.saved_ns = self.saved_ns.saturating_add(earned_ns).min(STEPS_MAX * STEP_NS);
    }
}

impl Core {
    /// A hint that a member, which may be this replica, responds much more slowly than the others. Never needed for safety.
    pub fn set_slow(&mut self, now: Now, replica: ReplicaId, is_slow: bool) {
        let Some(member) = self.config.member(replica) else { return };
        if is_slow == self.is_slow(replica) || self.phase == Phase::Restoring {
            return;
        }
        self.slow ^= bit(member);
        self.clock.advance(now);
        if is_slow {
            self.take_over_all();
        }
    }

    /// Whether a member was last said to be slow.
    #[must_use]
    pub fn is_slow(&self, replica: ReplicaId) -> bool {
        self.slow != 0 && self.config.member(replica).is_some_and(|member| self.slow & bit(member) != 0)
    }

    /// Refills the budget, and hedges the own commands that have waited longer than `limits_ns` allows for any member of
    /// their quorum. Returns their number. Call it periodically.
    pub fn hedge(&mut self, now: Now, limits_ns: &[(ReplicaId, u64)], mutant: Option<SlowMutant>) -> u64 {
        self.budget.mutant = mutant;
        self.budget.refill(now.mono_ns);
        if self.phase != Phase::Running || mutant == Some(SlowMutant::NoHedge) {
            return 0;
        }
        self.clock.advance(now);
        let own = self.blocks().iter().map(|(_, id)| id).filter(|id| id.replica == self.config.replica);
        let mut late: Vec<CommandId> =
            own.filter(|id| self.commands.at(*id).is_some_and(|known| self.is_vote_late(known, limits_ns))).collect();
        late.retain(|_| self.budget.spend(0));
        late.iter().for_each(|id| self.go_without(*id));
        self.advance();
        late.len() as u64
    }

    /// Appends a record that changes nothing of consequence, so that an idle replica can time a flush.
    pub fn probe_disk(&mut self) {
        if self.phase == Phase::Running {
            self.append_ceiling(self.clock.ceiling().max(self.clock.promised()).next());
        }
    }

    /// Takes over every command that [`Core::take_over`] applies to.
    pub(crate) fn take_over_all(&mut self) {
        let undecided = self.commands.iter().filter(|(_, known)| known.stage == Stage::Undecided);
        let ids: Vec<CommandId> = undecided.map(|(id, _)| id).collect();
        ids.into_iter().for_each(|id| self.take_over(id));
    }

    /// Recovers a command soon if a slow member leads it. Until it is decided it holds back its keys, the cuts and the
    /// barriers everywhere. This happens once per command, so two members that find each other slow still back off.
    pub(crate) fn take_over(&mut self, id: CommandId) {
        let unfit = self.slow | self.suspects;
        if unfit == 0 || unfit & bit(self.me) != 0 || self.budget.mutant == Some(SlowMutant::NoTakeover) {
            return;
        }
        let Some(known) = self.commands.at(id) else { return };
        let is_open = known.endorsed && known.decision.is_none() && !known.is_taken_over;
        let Some((leader, payload)) = self.leader_of(id, known).zip(known.payload.as_ref()) else { return };
        let (n, len) = (self.config.n(), payload.body.len());
        // A member that hears nobody begins recoveries that it cannot end, and may fall silent before it is found slow.
        let replaced = if known.joined > n as u64 { unfit } else { self.slow };
        if !is_open || replaced & bit(leader) == 0 || !self.budget.spend(len) {
            return;
        }
        let before = (1..n).map(|step| (leader + step) % n).take_while(|member| *member != self.me);
        let rank = before.filter(|member| unfit & bit(*member) == 0).count() as u64;
        let known = self.commands.at_mut(id).expect("it was found above");
        (known.is_taken_over, known.yields_until) = (true, 0);
        self.counters.takeovers += 1;
        self.recover_in(self.timing.recover_ns / 8 * rank, id);
    }

    /// The owner of the highest ballot that this replica has joined, or else the coordinator.
    pub(crate) fn leader_of(&self, id: CommandId, known: &Known) -> Option<Member> {
        match known.joined.checked_sub(1) {
            Some(ballot) => Member::try_from(ballot % self.config.n() as u64).ok(),
            None => self.config.member(id.replica),
        }
    }

    /// Whether an own command lacks an overdue vote, although enough other members have voted for the slow path.
    fn is_vote_late(&self, known: &Known, limits_ns: &[(ReplicaId, u64)]) -> bool {
        let acked = known.acks(u64::MAX).fold(0_u64, |mask, (member, _)| mask | bit(member));
        let has_substitutes =
            ((acked & !self.slow) | bit(self.me)).count_ones() as usize >= self.config.recovery_size();
        if known.lead != Lead::Collecting || known.gave_up || !has_substitutes {
            return false;
        }
        let is_asked = |id: ReplicaId| self.config.member(id).is_some_and(|member| known.quorum & bit(member) != 0);
        let limit_ns = limits_ns.iter().filter(|(id, _)| is_asked(*id)).map(|(_, ns)| *ns).max().unwrap_or(u64::MAX);
        if self.clock.reading().0.saturating_sub(known.t0.0) <= limit_ns {
            return false;
        }
        let voted = bit(self.me) | if self.is_echoed(known) { known.echoes } else { acked };
        // The slow path would wait for a lease holder too. A member that keeps voting has only a queue.
        let missing = known.quorum & !acked & !bit(self.me) & !self.quorum_holders(known);
        let is_stuck = |member: Member| missing & bit(member) != 0 && !self.has_acked_within(member, limit_ns / 2);
        known.quorum & !voted & self.slow != 0 || (0..self.config.n()).any(is_stuck)
    }
}
