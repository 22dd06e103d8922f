//! Runs the surviving member's consensus one last time: decides and executes the commands of its journals, and then hands
//! over to a new node.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ::bodies::keys::random;
use dace::{Membership, Phase, Reconfig, ReconfigError, StreamError, Vouch};
use node::clock;
use node::error::StartError;
use node::replica::Step;
use node::stopped::{DataFolder, Recovered, kept_command, stored_membership};
use store::journal::{KeptKind, Replayed};
use types::journal::RecordKind;
use types::state::{ReadError, StateRead};
use types::takeover::{StateSource, Takeover};
use types::{CommandId, Epoch, Op, Outcome, Refusal, ReplicaId, Timestamp};

use super::in_flight::{Evidence, Verdict};
use super::order::{Pending, arrange};
use super::proposals::Proposals;
use super::sealed::{Sealed, sealed_from};
use super::stand_in::{Decisions, StandIns};
use crate::takeover::{SealedState, Sequencer, Successor, TakeoverError, command_of, take_over};

/// Why the survivor cannot hand over.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stuck {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Apply(#[from] node::replica::ApplyError),
    #[error(transparent)]
    Seal(#[from] node::replica::SealError),
    #[error(transparent)]
    Core(#[from] dace::StartError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Submit(#[from] dace::SubmitError),
    #[error(transparent)]
    Reconfig(#[from] ReconfigError),
    #[error(transparent)]
    Write(#[from] node::error::WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    #[error("it had not caught up with its cluster, and lacks its state")]
    Behind,
}

/// The surviving member, among stand-ins for the lost ones.
pub(super) struct Survivor {
    pub(super) recovered: Recovered,
    stand_ins: StandIns,
    proposals: Proposals,
    evidence: Evidence,
    /// The epoch that began last.
    changed: Option<Membership>,
    /// Commands that were executed above the stored state.
    executed: u64,
    /// Why the command that was executed last was refused.
    refusal: Option<Refusal>,
    /// See [`super::Rescued::doubtful`].
    doubtful: BTreeSet<CommandId>,
    /// One of several epochs has asked for a snapshot.
    has_wanted_state: bool,
}

/// The new node is the only member.
pub(crate) struct Begun {
    pub(super) replica: ReplicaId,
    pub(super) epoch: Epoch,
    pub(super) taken_up: u64,
    pub(super) last_entry: Timestamp,
    pub(super) doubtful: u64,
    pub(crate) doubtful_objects: BTreeSet<String>,
    /// Why the bodies of some doubtful writes could not be read.
    pub(super) unreadable: BTreeSet<String>,
}

impl Survivor {
    /// `vaults` are searched for the bodies of undecided writes.
    pub(super) fn new(recovered: Recovered, vaults: &[PathBuf]) -> Result<Self, StartError> {
        let (own, proposals) = (recovered.group.replica, Proposals::read(&recovered)?);
        let (stand_ins, evidence) = (StandIns::new(own), Evidence::new(own, vaults));
        let (changed, doubtful) = (None, BTreeSet::new());
        Ok(Self {
            recovered,
            stand_ins,
            proposals,
            evidence,
            changed,
            executed: 0,
            refusal: None,
            doubtful,
            has_wanted_state: false,
        })
    }

    /// Executes what is known, and hands over to a new node.
    pub(super) fn hand_over(
        &mut self,
        sealed: Sealed,
        target: &DataFolder,
        successor: Successor<'_>,
    ) -> Result<Begun, Stuck> {
        let (mut decisions, unknown) = self.decisions()?;
        let cut = self.recovered.sealer.cut();
        decisions.extend(sealed.decisions);
        let entries = self.recovered.replica.consensus().epochs().filter_map(|epoch| epoch.entry);
        decisions.extend(entries.map(|entry| (entry.reconfig, entry.at)));
        self.start()?;
        self.take_up((&decisions, &unknown), (cut, cut.max(sealed.end)))?;
        let own = self.recovered.group.replica;
        let present = self.recovered.replica.consensus().newest().cloned().ok_or(Stuck::Behind)?;
        if present.has(own) && self.has_wanted_state && !self.recovered.replica.consensus().is_current() {
            return Err(Stuck::Behind);
        }
        let (taken_up, last_entry) =
            (self.executed, cut.max(sealed.end).max(self.recovered.overlay.newest_timestamp()));
        let record = Takeover { source: StateSource::Survivor(own), last_entry };
        let began = if present.has(own) {
            take_over(self, target, record, successor)?
        } else {
            take_over(&mut self.after_removal(&present)?, target, record, successor)?
        };
        let (doubtful, doubtful_objects) = (self.doubtful.len() as u64, self.proposals.objects_of(&self.doubtful));
        let unreadable = core::mem::take(&mut self.evidence.unreadable);
        let (replica, epoch) = (began.members[0], began.epoch);
        Ok(Begun { replica, epoch, taken_up, last_entry, doubtful, doubtful_objects, unreadable })
    }

    /// The state of a member that the change to `present` has removed, so that it can propose nothing. That change has sealed all
    /// commands before it, and has made the others void.
    fn after_removal(&mut self, present: &Membership) -> Result<SealedState<'_>, Stuck> {
        let Recovered { state, overlay, sealer, .. } = &mut self.recovered;
        sealer.checkpoint()?;
        if !overlay.is_empty() || stored_membership(state.as_ref())?.as_ref() != Some(present) {
            return Err(Stuck::Behind);
        }
        Ok(SealedState::new(state, overlay, sealer))
    }

    fn execute(&mut self, op: Op) -> Result<(), Stuck> {
        let command = command_of(op);
        let submission = node::stopped::submission(&command)?;
        self.recovered.replica.handle_submit(clock::now(), command, submission)?;
        self.drain()
    }

    fn change_members(&mut self, next: &Reconfig) -> Result<(), Stuck> {
        self.recovered.replica.consensus().handle_reconfig(clock::now(), next, &next.members, random())?;
        self.drain()
    }

    /// Where the commands of the journals were ordered, as far as the journals or the ledger tell. A member does not write
    /// down each decision that it hears of, and one that attached a command late attached it above its place. Taking that
    /// attach for the decision would execute a command of the stored state again, over later writes.
    ///
    /// Also returns the proposals that only unreadable entries could decide.
    fn decisions(&self) -> Result<(Decisions, Decisions), Stuck> {
        let (mut decisions, mut proposed) = (Decisions::new(), Decisions::new());
        for (_, journal) in self.recovered.journals.values() {
            for replayed in journal.reader().replay(self.recovered.group.group()) {
                let header = match replayed.map_err(|error| StartError::Journal(error.to_string()))? {
                    Replayed::Said(record) => Some(record.header),
                    Replayed::Kept(kept) if kept.kind == KeptKind::COMMAND => {
                        kept_command(&kept.bytes).map(|command| command.header)
                    }
                    Replayed::Kept(_) => None,
                };
                match header.map(|header| (header.kind, header.id, header.timestamp)) {
                    Some((RecordKind::Commit | RecordKind::Raise, id, at)) => _ = decisions.insert(id, at),
                    Some((RecordKind::Propose, id, at)) => _ = proposed.insert(id, at),
                    _ => {}
                }
            }
        }
        // No command is ordered below its proposal.
        let (log, oldest) = (&self.recovered.log, proposed.values().min().copied().unwrap_or(Timestamp(u64::MAX)));
        let sealed = sealed_from(log, 0, oldest, |id| proposed.contains_key(id))?;
        proposed.retain(|_, at| *at <= self.recovered.sealer.cut() && sealed.may_hide(*at));
        decisions.extend(sealed.decisions);
        Ok((decisions, proposed))
    }

    /// Opens a last incarnation, which the stand-ins vouch for.
    fn start(&mut self) -> Result<(), Stuck> {
        let consensus = self.recovered.replica.consensus();
        let epochs: Vec<Membership> = consensus.epochs().cloned().collect();
        let vouch = Vouch { epochs: epochs.iter().map(|epoch| epoch.epoch).collect(), over: Epoch(0) };
        for member in epochs.iter().flat_map(|epoch| &epoch.members) {
            consensus.handle_vouch(*member, &vouch);
        }
        self.recovered.replica.handle_start(clock::now())?;
        for epoch in &self.running_epochs() {
            self.stand_ins.enter(self.recovered.replica.consensus(), epoch)?;
        }
        self.stand_ins.beat(self.recovered.replica.consensus())?;
        self.drain()
    }

    /// A crash can leave the journal of an epoch that is over. The core of such an epoch is never started.
    fn running_epochs(&mut self) -> Vec<Membership> {
        let consensus = &*self.recovered.replica.consensus();
        let has_started =
            |epoch: Epoch| consensus.core(epoch).is_some_and(|core| core.status().phase != Phase::Restoring);
        consensus.epochs().filter(|membership| has_started(membership.epoch)).cloned().collect()
    }

    /// The pending commands of the oldest epoch that has any.
    fn pending(&mut self, decisions: &Decisions, unknown: &Decisions) -> Vec<Pending> {
        let running = self.running_epochs();
        let consensus = &*self.recovered.replica.consensus();
        let of_epoch = |epoch: Epoch| {
            let place = |(attached, id): (Timestamp, CommandId)| {
                let at = decisions.get(&id).or_else(|| unknown.get(&id)).copied().unwrap_or(attached);
                Pending { id, epoch, attached, at, is_known: decisions.contains_key(&id) }
            };
            consensus.core(epoch).map(|core| core.undecided().map(place).collect::<Vec<_>>())
        };
        let mut epochs = running.iter().filter_map(|epoch| of_epoch(epoch.epoch));
        epochs.find(|pending| !pending.is_empty()).unwrap_or_default()
    }

    /// Asks the ledger which of the commands up to the stored state's `cut` were executed.
    fn find_executed(&mut self, pending: &mut [Pending], cut: Timestamp) -> Result<(), Stuck> {
        let Some(oldest) = pending.iter().map(|one| one.at).min().filter(|at| *at <= cut) else { return Ok(()) };
        let sealed = sealed_from(&self.recovered.log, 0, oldest, |_| true)?;
        for one in pending.iter_mut().filter(|one| one.at <= cut) {
            // A command that is as old as entries which cannot be read counts as executed. Executing it a second time would
            // undo later writes. If it reached this member after those entries, it may instead have been ordered above the cut.
            if !one.is_known && sealed.leaves_in_doubt(one.id, one.at, one.attached) {
                self.doubtful.insert(one.id);
            }
            let executed = sealed.decisions.get(&one.id).copied().or(sealed.may_hide(one.at).then_some(one.at));
            (one.at, one.is_known) = (executed.unwrap_or(one.at), executed.is_some());
        }
        Ok(())
    }

    /// Has everything decided that this member has attached, so that it is executed. Its state goes up to `cut`, and its
    /// ledger up to `end`.
    fn take_up(
        &mut self,
        (decisions, unknown): (&Decisions, &Decisions),
        (cut, end): (Timestamp, Timestamp),
    ) -> Result<(), Stuck> {
        loop {
            let mut pending = self.pending(decisions, unknown);
            if pending.is_empty() {
                // Decided commands may still follow the last pending one.
                let last = decisions.values().copied().max().unwrap_or_default();
                self.stand_ins.promise_up_to(self.recovered.replica.consensus(), last)?;
                return self.drain();
            }
            self.find_executed(&mut pending, cut)?;
            arrange(&mut pending, &self.proposals, self.recovered.group.replica, end);
            for one in pending {
                self.decide(one, decisions.get(&one.id).copied(), end)?;
            }
        }
    }

    /// Decides and executes one command. `recorded` is its decision in the survivor's journals or ledger.
    fn decide(&mut self, one: Pending, recorded: Option<Timestamp>, end: Timestamp) -> Result<(), Stuck> {
        // A membership change before it has made it void.
        let core = self.recovered.replica.consensus().core(one.epoch);
        if !core.is_some_and(|core| core.undecided().any(|(_, other)| other == one.id)) {
            return Ok(());
        }
        if let Some(proposal) = self.proposals.get(one.id)
            && let Some(in_flight) = &proposal.in_flight
        {
            let verdict = match recorded {
                Some(decided) => Verdict { is_in_time: decided <= in_flight.deadline, is_certain: true },
                None if end > in_flight.deadline => Verdict { is_in_time: false, is_certain: true },
                None => self.evidence.weigh(&self.proposals, (proposal, in_flight), one.attached),
            };
            self.doubtful.extend((!verdict.is_certain).then_some(one.id));
            self.recovered.replica.overrule_deadline(one.id, verdict.is_in_time);
        } else if let Some(deadline) = self.proposals.get(one.id).and_then(|proposal| proposal.deadline)
            && recorded.is_none()
            && end <= deadline
        {
            // The ledger does not prove it late, so the group may have acknowledged it at an earlier timestamp than it gets here.
            self.doubtful.extend((one.at > deadline).then_some(one.id));
            self.recovered.replica.overrule_deadline(one.id, true);
        }
        self.stand_ins.decide(self.recovered.replica.consensus(), one)?;
        self.drain()
    }

    /// Does what the replica wants. Its journals end here: what it says now is for the stand-ins alone.
    fn drain(&mut self) -> Result<(), Stuck> {
        loop {
            let (mut said, mut proposed) = (Vec::new(), Vec::new());
            let (mut entered, mut is_sealed) = (Vec::new(), false);
            while let Some(step) = self.recovered.replica.poll_step()? {
                match step {
                    Step::Append(epoch, record) => {
                        let header = record.header;
                        if header.kind == RecordKind::Propose {
                            proposed.push((epoch, (header.id, header.timestamp)));
                        }
                        said.push((epoch, header.position));
                    }
                    Step::Block(block) => {
                        self.recovered.sealer.seal(&block)?;
                        is_sealed = true;
                    }
                    Step::Executed(executed, _) => {
                        self.executed += 1;
                        self.refusal = match &executed.outcome {
                            Outcome::Refused(refusal) => Some(refusal.clone()),
                            _ => None,
                        };
                    }
                    Step::Changed(changed) => self.changed = Some(changed),
                    Step::Begin(membership) => entered.push(membership),
                    // A later epoch asks for a snapshot after a few seconds, while the earlier one may still lead to its state.
                    Step::WantSnapshot(_) if self.recovered.journals.len() > 1 => self.has_wanted_state = true,
                    Step::WantSnapshot(_) => return Err(Stuck::Behind),
                    _ => {}
                }
            }
            if said.is_empty() && entered.is_empty() {
                return Ok(());
            }
            let now = clock::now();
            for (epoch, position) in said {
                self.recovered.replica.handle_durable(now, epoch, position);
            }
            let consensus = self.recovered.replica.consensus();
            for membership in &entered {
                self.stand_ins.enter(consensus, membership)?;
            }
            for (epoch, proposal) in proposed {
                self.stand_ins.agree(consensus, epoch, proposal)?;
            }
            if is_sealed && !entered.is_empty() {
                // An epoch is over once its successor's members have the state, this one among them.
                let cut = self.recovered.sealer.checkpoint()?;
                self.recovered.replica.consensus().handle_stored(clock::now(), cut);
            }
        }
    }
}

/// A member orders the takeover in its own epoch, because the commands of its journals are not sealed yet.
impl Sequencer for Survivor {
    fn rows(&self) -> Box<dyn StateRead + '_> {
        Box::new(self.recovered.layered())
    }

    fn append(&mut self, ops: Vec<Op>, next: Option<&Reconfig>) -> Result<Option<Membership>, TakeoverError> {
        (self.changed, self.refusal) = (None, None);
        for op in ops {
            self.execute(op).map_err(TakeoverError::state)?;
            self.refusal.take().map_or(Ok(()), Err)?;
        }
        next.map_or(Ok(()), |next| self.change_members(next)).map_err(TakeoverError::state)?;
        self.recovered.sealer.checkpoint().map_err(StartError::from)?;
        Ok(self.changed.take())
    }
}
