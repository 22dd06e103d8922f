//! The repair of one chunk, as a step function. [`Repair::step`] names the next action, the caller performs it, and
//! [`Repair::observe`] takes the outcome. A repair can wait in a queue between any two steps.
//!
//! It first reads the pieces that are in doubt, then writes what is missing, and removes the surplus only of a chunk that is
//! complete. Several repairs of one chunk may run at once: writes are idempotent, and [`crate::removal`] has the rules by which
//! holders refuse an unsafe removal.

mod condition;
mod facts;
mod targets;

use minicbor::{Decode, Encode};
use types::ReplicaId;
use types::storage::Shape;

pub use facts::{Facts, Goal, Options, VaultGoal, VaultView, View};

use crate::layout::Shard;
use crate::mutant::{Mutant, is_on};
use crate::piece::{Piece, Pieces};
use crate::space::Class;

/// How a chunk or an object stands, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Condition {
    /// It is where its placement says.
    #[n(0)]
    Healthy,
    /// It has enough redundancy elsewhere.
    #[n(1)]
    Moving,
    /// It is readable, with too little redundancy.
    #[n(2)]
    UnderReplicated,
    /// It is read from the repository from which the cluster was restored.
    #[n(3)]
    Restoring,
    /// No good copy is on the members and vaults that could be reached.
    #[n(4)]
    Unavailable,
    /// No good copy is anywhere.
    #[n(5)]
    Lost,
}

/// What a repair does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Read and verify a piece. The outcome is [`Outcome::Read`].
    Read(Piece),
    /// Look for good pieces at all holders once more. The outcome is [`Outcome::Searched`].
    Search,
    /// Read the chunk from the repository of a restore. The outcome is [`Outcome::Done`].
    ReadBackup,
    /// Store pieces. The outcome is [`Outcome::Written`], [`Outcome::Unreadable`] or [`Outcome::Deleted`].
    Write(Write),
    /// Check that the catalog still refers to the body and, for a loss, that this member's catalog is current. The outcome
    /// is [`Outcome::Deleted`], or [`Outcome::Done`] with whether the catalog is current.
    Confirm(Condition),
    /// Have a member remove its full copy once these keepers have confirmed theirs. The outcome is [`Outcome::Done`].
    Release(ReplicaId, Vec<ReplicaId>),
    /// Read all these pieces, whose holders must promise to keep them. The outcome is [`Outcome::Done`] or
    /// [`Outcome::Declined`].
    ReadBack(Pieces),
    /// Delete pieces that those of [`Step::ReadBack`] replace. The outcome is [`Outcome::Removed`].
    Delete(Pieces),
    /// The repair has ended, and [`Repair::verdict`] has its result.
    Report,
}

/// Pieces that are made from one read of the chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// One full copy on a member, shards of one code on members, or pieces in vaults.
    pub pieces: Vec<Piece>,
    /// The space that they may take.
    pub class: Class,
    /// Full copies stay until all shards exist, so a part of these shards would only take space.
    pub is_all_or_nothing: bool,
}

/// What a read has shown of a piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Observation {
    /// It is intact.
    Good,
    /// It is not there.
    Absent,
    /// It is there, with other contents.
    Damaged,
    /// It is absent or damaged. Before cluster version 9, members do not say which.
    Invalid,
    /// Its holder works, but does not give it. It is written again, and may still be intact.
    Withheld,
    /// Its holder has not responded.
    Unknown,
}

/// The result of a [`Step`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// See [`Step::Read`].
    Read(Observation),
    /// See [`Step::Search`].
    Searched {
        /// The good pieces that it has found.
        found: Pieces,
        /// Whether every holder has responded.
        is_complete: bool,
        /// Whether the members or the rules have changed since the listing.
        is_outdated: bool,
    },
    /// The pieces that were stored. The others have failed.
    Written(Vec<Piece>),
    /// The chunk could not be read from the pieces that were taken to be good.
    Unreadable,
    /// Nothing refers to the body any more.
    Deleted,
    /// The pieces that were deleted.
    Removed(Pieces),
    /// A holder is unreachable or fenced, and so promises nothing. That is no sign of damage.
    Declined,
    /// Whether the step has succeeded.
    Done(bool),
}

/// What is known of a chunk besides its listed pieces.
#[derive(Clone, Copy, Debug, Default)]
pub struct Doubts {
    /// A read has failed, or its loss was accepted, so the listing cannot be trusted.
    pub is_suspect: bool,
    /// The repository of a restore is taken to have it.
    pub is_in_backup: bool,
}

/// The state of a chunk, so far or in the end.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// Its condition.
    pub condition: Condition,
    /// The pieces that are good, or taken to be. Empty for a chunk that was deleted, or is left to another pass.
    pub good: Pieces,
    /// The pieces that take space, damaged ones included.
    pub stored: Pieces,
    /// The pieces that were found damaged.
    pub damaged: u64,
    /// The pieces that were written.
    pub repaired: u64,
    /// The surplus pieces that are still there.
    pub surplus: u64,
    /// Whether every piece that had to be read could be read.
    pub is_sure: bool,
    /// Whether later passes must read its pieces again, and may not trust a listing.
    pub is_suspect: bool,
    /// Whether later passes may take its pieces in the listed vaults to be just the assigned ones.
    pub is_settled_in_vaults: bool,
}

impl Verdict {
    /// Whether no later round has to look at the chunk again.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.condition == Condition::Healthy && self.surplus == 0 && !self.is_suspect && self.is_sure
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Start,
    Read,
    Backup,
    WriteVaults,
    WriteShards,
    WriteCopies,
    Confirm,
    Balance,
    Release,
    ReadBack,
    Delete,
    Ended(Condition),
}

/// The repair of one chunk.
#[derive(Clone, Debug)]
pub struct Repair {
    phase: Phase,
    doubts: Doubts,
    listed: Pieces,
    good: Pieces,
    stored: Pieces,
    /// Listed pieces that have to be written again in place.
    bad: Pieces,
    /// Pieces that a write has failed to store, or a removal to remove.
    failed: Pieces,
    unread: Vec<Piece>,
    reads: Reads,
    damaged: u64,
    repaired: u64,
    is_sure: bool,
    /// A write could not read the chunk, or a removal its keepers.
    has_bad_source: bool,
    has_read_again: bool,
    /// Whether the verdict leaves out the pieces, which this repair is not responsible for.
    is_left: bool,
    /// The member whose copy has been moved to an emptier one.
    relieved: Option<ReplicaId>,
}

/// One round of reads.
#[derive(Clone, Copy, Debug, Default)]
struct Reads {
    damaged: u64,
    /// Invalid pieces that no rule wants. Another pass may have removed them.
    maybe_removed: u64,
    has_searched: bool,
    is_outdated: bool,
}

impl Repair {
    /// Begins with the pieces that a listing has found.
    #[must_use]
    pub fn new(listed: Pieces, doubts: Doubts) -> Self {
        Self {
            phase: Phase::Start,
            doubts,
            good: listed.clone(),
            stored: listed.clone(),
            listed,
            bad: Pieces::default(),
            failed: Pieces::default(),
            unread: Vec::new(),
            reads: Reads::default(),
            damaged: 0,
            repaired: 0,
            is_sure: true,
            has_bad_source: false,
            has_read_again: false,
            is_left: false,
            relieved: None,
        }
    }

    /// The pieces that the listing has found.
    #[must_use]
    pub fn listed(&self) -> &Pieces {
        &self.listed
    }

    /// The pieces from which the chunk can be read.
    #[must_use]
    pub fn good(&self) -> &Pieces {
        &self.good
    }

    /// The pieces that were found damaged so far.
    #[must_use]
    pub fn damaged(&self) -> u64 {
        self.damaged
    }

    /// The next action. Until [`Repair::observe`] is called, the same facts give the same step.
    pub fn step(&mut self, facts: Facts<'_>) -> Step {
        loop {
            match self.advance(facts) {
                Ok(step) => return step,
                Err(next) => self.phase = next,
            }
        }
    }

    /// Takes the outcome of the step that [`Repair::step`] has just returned.
    pub fn observe(&mut self, facts: Facts<'_>, step: &Step, outcome: Outcome) {
        match (step, outcome) {
            (_, Outcome::Deleted) => self.leave(Condition::Healthy),
            (Step::Read(piece), Outcome::Read(observation)) => self.note_read(facts.goal, *piece, observation),
            (Step::Search, Outcome::Searched { found, is_complete, is_outdated }) => {
                self.good.extend(found.iter());
                self.is_sure &= is_complete || is_on(Mutant::TrustsPartialSearch);
                self.reads = Reads { has_searched: true, is_outdated, ..self.reads };
            }
            (Step::ReadBackup, outcome) => {
                self.doubts.is_in_backup = outcome == Outcome::Done(true);
                self.phase = self.after_backup(facts);
            }
            (Step::Write(write), outcome) => self.note_write(facts, write, outcome),
            (Step::Confirm(Condition::Lost), Outcome::Done(false)) => self.phase = Phase::Ended(Condition::Unavailable),
            (Step::Confirm(condition), _) => self.phase = Phase::Ended(*condition),
            (Step::Release(member, _), Outcome::Done(true)) => self.note_removed(Piece::copy(*member)),
            (Step::Release(member, _), _) => {
                self.failed.add(Piece::copy(*member));
                self.has_bad_source |= !self.good.has(Piece::copy(*member));
            }
            (Step::ReadBack(_), Outcome::Done(true)) => self.phase = Phase::Delete,
            (Step::ReadBack(_), _) if is_on(Mutant::SkipsReadBack) => self.phase = Phase::Delete,
            (Step::ReadBack(_), Outcome::Declined) => self.phase = Phase::Ended(Condition::Healthy),
            (Step::ReadBack(_), _) => (self.has_bad_source, self.phase) = (true, Phase::Ended(Condition::Healthy)),
            (Step::Delete(_), Outcome::Removed(pieces)) => {
                pieces.iter().for_each(|piece| self.note_removed(piece));
                self.phase = Phase::Ended(Condition::Healthy);
            }
            // An outcome that does not fit its step shows nothing, and must not make the repair repeat that step for ever.
            _ => {
                self.is_sure = false;
                self.phase = Phase::Ended(self.condition(facts));
            }
        }
    }

    /// The result so far. Call it only when the reads have ended: at a step that writes or removes, or at [`Step::Report`].
    #[must_use]
    pub fn verdict(&self, facts: Facts<'_>) -> Verdict {
        let condition = if let Phase::Ended(condition) = self.phase { condition } else { self.condition(facts) };
        let has_lost_piece = self.listed.iter().any(|piece| !self.good.has(piece));
        // The bad piece may be where this pass could not look. Later passes would only list it, and take it for good.
        let may_be_damaged = has_lost_piece || (self.doubts.is_suspect && !facts.view.is_complete);
        let is_suspect = self.has_bad_source
            || (may_be_damaged && condition != Condition::Healthy && !is_on(Mutant::ForgetsDamage))
            || (self.doubts.is_suspect && !self.is_sure);
        let sheds = condition == Condition::Healthy && facts.options.removes && !self.is_left;
        Verdict {
            condition,
            good: if self.is_left { Pieces::default() } else { self.good.clone() },
            stored: self.stored.clone(),
            damaged: self.damaged,
            repaired: self.repaired,
            surplus: if sheds { self.surplus(facts).iter().count() as u64 } else { 0 },
            is_sure: self.is_sure,
            is_suspect: is_suspect && !self.is_left,
            is_settled_in_vaults: (self.is_left && condition == Condition::Healthy) || self.is_settled_in_vaults(facts),
        }
    }

    /// The step of the present phase, or else the next phase.
    fn advance(&mut self, facts: Facts<'_>) -> Result<Step, Phase> {
        let Facts { view, options, .. } = facts;
        let can_read = self.good.is_readable() || options.fills;
        match self.phase {
            Phase::Start => {
                self.unread = self.doubtful(facts);
                Err(Phase::Read)
            }
            Phase::Read => self.read(facts),
            Phase::Backup => self.consult_backup(facts),
            Phase::WriteVaults if !options.writes => Err(Phase::Ended(self.condition(facts))),
            Phase::WriteVaults if can_read && !options.is_change => {
                self.missing_in_vaults(facts).map(Step::Write).ok_or(Phase::WriteShards)
            }
            // A node that has just left is not listed, but may hold the only copy of a body written during the change.
            Phase::WriteVaults => Err(if options.is_change { Phase::WriteShards } else { Phase::Confirm }),
            Phase::WriteShards => self.missing_shards(facts).map(Step::Write).ok_or(Phase::WriteCopies),
            Phase::WriteCopies => self.missing_copy(facts).map(Step::Write).ok_or(Phase::Confirm),
            Phase::Confirm => match self.condition(facts) {
                Condition::Healthy if options.removes => Err(Phase::Balance),
                Condition::Healthy => Err(Phase::Ended(Condition::Healthy)),
                // A piece that is listed and not readable shows only when something has to be made from it.
                Condition::UnderReplicated if self.has_bad_source && !self.has_read_again => {
                    (self.has_read_again, self.unread) = (true, self.good.iter().collect());
                    Err(Phase::Read)
                }
                _ if options.removes && is_on(Mutant::ShedsEarly) => Err(Phase::Release),
                condition => Ok(Step::Confirm(condition)),
            },
            Phase::Balance => self.balancing_copy(facts).map(|(_, write)| Step::Write(write)).ok_or(Phase::Release),
            Phase::Release => self.release(facts).ok_or(Phase::ReadBack),
            Phase::ReadBack => {
                let replaced = self.replaced(facts);
                // Where shards belong depends on the members as well as on the rules.
                let has_shards = facts.goal.wanted.on_members().next().is_some() || !replaced.shards().is_empty();
                let is_due = view.are_rules_settled && (view.is_roster_settled || !has_shards);
                let kept = self.kept(facts);
                if replaced.is_empty() || kept.is_empty() || !(is_due || is_on(Mutant::SkipsGrace)) {
                    return Err(Phase::Ended(Condition::Healthy));
                }
                Ok(Step::ReadBack(kept))
            }
            Phase::Delete => Ok(Step::Delete(self.replaced(facts))),
            Phase::Ended(_) => Ok(Step::Report),
        }
    }

    /// The listed pieces that have to be read.
    fn doubtful(&self, facts: Facts<'_>) -> Vec<Piece> {
        let Facts { view, goal, options } = facts;
        // The vault that is to be removed may hold the only good piece.
        let is_leaving = self.listed.in_vaults().any(|(vault, _)| Some(vault) == options.leaving_vault);
        // So may a leaving member, if only one copy or no spare shard is to remain.
        let is_last_pair = options.is_change
            && (self.copies(facts) == 1 || goal.layouts.iter().any(|layout| layout.promised == 0))
            && self.listed.on_members().any(|(member, _)| !view.sites.holders().contains(&member));
        let reads_all = self.doubts.is_suspect || is_leaving || is_last_pair || options.reads_members;
        self.listed.iter().filter(|piece| reads_all || (options.reads_vaults && piece.vault().is_some())).collect()
    }

    fn read(&mut self, facts: Facts<'_>) -> Result<Step, Phase> {
        if let Some(piece) = self.unread.first() {
            return Ok(Step::Read(*piece));
        }
        let is_missing = self.is_sure && !self.good.is_readable();
        let may_search = facts.options.searches && facts.view.is_complete && !self.doubts.is_in_backup;
        if is_missing && may_search && !self.reads.has_searched && !is_on(Mutant::SkipsSearch) {
            return Ok(Step::Search);
        }
        let Reads { damaged, maybe_removed, has_searched, is_outdated } = std::mem::take(&mut self.reads);
        let was_moved = has_searched && self.good.is_readable();
        let is_replaced = !is_missing && facts.goal.wanted.iter().all(|piece| self.good.has(piece));
        if !was_moved {
            self.damaged += damaged + if is_replaced { 0 } else { maybe_removed };
        }
        // Another pass has moved the chunk under newer rules, and this one must not move it back.
        if was_moved && is_outdated {
            self.is_left = true;
            return Err(Phase::Ended(Condition::Moving));
        }
        Err(if self.has_read_again { Phase::Confirm } else { Phase::Backup })
    }

    fn note_read(&mut self, goal: &Goal, piece: Piece, observation: Observation) {
        self.unread.retain(|other| *other != piece);
        let is_copy_on_member = piece.member().is_some() && piece.shape == Shape::COPY;
        let is_wanted = if is_copy_on_member { goal.copies.is_some() } else { goal.wanted.has(piece) };
        match observation {
            Observation::Good => return,
            Observation::Absent => self.stored.remove(piece),
            Observation::Invalid if !is_wanted => self.reads.maybe_removed += 1,
            Observation::Invalid | Observation::Damaged => self.reads.damaged += 1,
            Observation::Withheld | Observation::Unknown => self.is_sure &= is_on(Mutant::TakesUnknownForAbsent),
        }
        self.good.remove(piece);
        if !matches!(observation, Observation::Absent | Observation::Unknown) {
            self.bad.add(piece);
        }
    }

    /// Leaves a chunk to the repository of a restore, unless this pass has to fetch it.
    fn consult_backup(&mut self, facts: Facts<'_>) -> Result<Step, Phase> {
        let Facts { view, goal, options } = facts;
        if !view.is_restoring {
            return Err(Phase::WriteVaults);
        }
        let has_own_copy = self.good.is_readable_on_members() || view.survived_in_own_vaults(&self.good).is_some();
        if has_own_copy && !goal.awaits_release {
            // Background repair gives it the rest, at its own rate.
            self.is_left = options.fills;
            return Err(if options.fills { Phase::Ended(Condition::Healthy) } else { Phase::WriteVaults });
        }
        if self.doubts.is_suspect || !self.doubts.is_in_backup {
            return Ok(Step::ReadBackup);
        }
        Err(self.after_backup(facts))
    }

    fn after_backup(&mut self, Facts { goal, options, .. }: Facts<'_>) -> Phase {
        let condition = if !self.doubts.is_in_backup {
            (goal.awaits_release && !self.good.is_readable()).then_some(Condition::Lost)
        } else if options.fills && !goal.awaits_release {
            None
        } else if options.is_change || options.leaving_vault.is_some() {
            // A change of members or vaults takes nothing from it.
            Some(Condition::Healthy)
        } else {
            Some(Condition::Restoring)
        };
        self.is_left = condition.is_some();
        condition.map_or(Phase::WriteVaults, Phase::Ended)
    }

    fn note_write(&mut self, facts: Facts<'_>, write: &Write, outcome: Outcome) {
        let relieved = self.balancing_copy(facts).filter(|_| self.phase == Phase::Balance).map(|(member, _)| member);
        let is_unreadable = outcome == Outcome::Unreadable;
        let written = if let Outcome::Written(written) = outcome { written } else { Vec::new() };
        for piece in write.pieces.iter().copied() {
            if written.contains(&piece) || is_on(Mutant::TrustsFailedWrite) {
                self.good.add(piece);
                self.stored.add(piece);
                self.bad.remove(piece);
                self.repaired += 1;
            } else if !is_on(Mutant::RepeatsFailedWrite) {
                self.failed.add(piece);
            }
        }
        self.has_bad_source |= is_unreadable;
        match self.phase {
            Phase::WriteVaults => self.phase = Phase::WriteShards,
            Phase::WriteShards if is_unreadable => self.phase = Phase::WriteCopies,
            Phase::Balance => (self.relieved, self.phase) = (relieved.filter(|_| !written.is_empty()), Phase::Release),
            _ => {}
        }
    }

    fn note_removed(&mut self, piece: Piece) {
        self.good.remove(piece);
        self.stored.remove(piece);
    }

    fn leave(&mut self, condition: Condition) {
        (self.is_left, self.phase) = (true, Phase::Ended(condition));
    }

    fn failed_members(&self) -> Vec<ReplicaId> {
        self.failed.shards().into_iter().map(|(member, _): Shard| member).collect()
    }
}
