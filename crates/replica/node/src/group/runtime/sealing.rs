//! The sealer thread. It seals blocks, signs heads once they are durable, makes checkpoints and requests journal
//! trimming.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use store::journal::{Kept, KeptKind};
use store::state::FjallState;
use types::limits::{HEADS_TOLD_MAX, KNOWN_MAX};

use crate::error::StopReason;
use crate::group::handle::Group;
use crate::group::inbox::{Event, Inbox};
use crate::group::repair::pulse;
use crate::host::clock;
use crate::host::folder::StateFolder;
use crate::replica::Block;
use crate::replica::apply::Executed;
use crate::replica::grouping::Grouping;
use crate::replica::seal::{CopyView, Head, Sealer};
use crate::replica::stagger::Stagger;

/// At most this long between two checkpoints while something is sealed.
const CHECKPOINT_AFTER: Duration = Duration::from_secs(60);
/// At most so many commands between two checkpoints of a larger group: members keep the votes on commands until enough of them have
/// stored what these did, and take no more once they keep [`KNOWN_MAX`]. Then nothing more would be sealed either, and no other
/// checkpoint came. The rest is room for what is written until enough of them have made theirs.
const CHECKPOINT_COMMANDS: usize = KNOWN_MAX / 4;
/// The pause between two batches that remove the ledger rows of an installed snapshot, so that sealing keeps up.
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// What was sealed since the last checkpoint, or the start.
struct Since {
    /// When the next one is due at the latest.
    until: Instant,
    /// How long the journal was.
    journal_len: u64,
    commands: usize,
    /// The bytes of their proposals.
    commands_len: u64,
    stagger: Stagger,
}

impl Since {
    fn start(journal_len: u64, stagger: Stagger, delay: Duration) -> Self {
        Self { until: Instant::now() + stagger.time(delay), journal_len, commands: 0, commands_len: 0, stagger }
    }

    fn checkpoint(journal_len: u64, stagger: Stagger) -> Self {
        Self::start(journal_len, stagger, CHECKPOINT_AFTER)
    }

    /// Whether the next checkpoint is due. The journal may grow by `growth_max`, and a group of several members may execute
    /// commands of `commands_len_max` bytes.
    fn is_due(&self, members: usize, journal_len: u64, growth_max: u64, commands_len_max: u64) -> bool {
        let is_long = journal_len.saturating_sub(self.journal_len) >= self.stagger.amount(growth_max);
        let are_many = self.commands as u64 >= self.stagger.amount(CHECKPOINT_COMMANDS as u64);
        let are_large = self.commands_len >= self.stagger.amount(commands_len_max);
        self.commands > 0 && (is_long || (members > 1 && (are_many || are_large)) || Instant::now() >= self.until)
    }
}

/// What the sealer is told.
pub(crate) enum SealingMessage {
    /// Seal this block. It may wait for the next ones ([`Grouping`]).
    Block(Block),
    /// Whether somebody waits for the ledger.
    Hurry(bool),
    /// Make what is sealed durable now: an epoch that began waits for it.
    Checkpoint,
    /// Have the newest head made durable once more, in the newest journal.
    KeepHead,
    /// Seal on from the state of another member, which has to hold what was executed here. The answer is given when no block is sealed into
    /// the old one any more.
    Install(Arc<FjallState>, StateFolder, Vec<Arc<Executed>>, SyncSender<Result<(), StopReason>>),
    /// Make what is sealed durable, and give a view of it, to be copied.
    Copy(SyncSender<CopyView>),
    /// Seal on into a copy that was made of such views, once it has the last changes. The answer: whether it is taken.
    Exchange(Arc<FjallState>, StateFolder, SyncSender<Result<bool, StopReason>>),
    /// The kept records of so many more heads are durable: these may be signed.
    HeadsDurable(usize),
    /// End.
    Stop,
}

/// The sealer's thread and what only it touches.
pub(crate) struct Sealing {
    pub(crate) sealer: Sealer<FjallState>,
    pub(crate) group: Arc<Group>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) messages: Receiver<SealingMessage>,
    /// Heads whose kept records are on their way to the disk, oldest first.
    pub(crate) keeping: VecDeque<Head>,
    /// The last head that was made durable before the start, or before the state of another member came, until the log has come to it: no smaller
    /// one is signed. A member of a larger group may begin below it, until it has heard from others what it had sealed.
    pub(crate) signed: Option<Head>,
}

impl Sealing {
    pub(crate) fn run(mut self) {
        let outcome = self.serve();
        if let Err(reason) = outcome {
            tracing::error!(%reason, "the ledger has stopped");
            self.group.fail(reason);
            self.inbox.tell(Event::SealingFailed);
        }
        if let Err(error) = self.sealer.checkpoint() {
            tracing::warn!(%error, "the last checkpoint failed; the next start recovers from the journal");
        }
    }

    fn serve(&mut self) -> Result<(), StopReason> {
        let stagger = Stagger::of(self.group.identity.replica);
        let host = &self.group.host;
        let mut since = Since::start(host.journal_statistics().len, stagger, host.config.first_checkpoint_after);
        let (mut grouping, mut removal_at) = (Grouping::default(), Instant::now());
        loop {
            let (mut is_wanted, mut looked) = (false, None);
            let held_for = grouping.due_ns().map(|due| Duration::from_nanos(due.saturating_sub(clock::now().mono_ns)));
            // An idle node must reach its checkpoint too, or its journal keeps the space of deleted objects.
            let checkpoint_in = (since.commands > 0).then(|| since.until.saturating_duration_since(Instant::now()));
            let removal_in = self.sealer.has_old_rows().then(|| removal_at.saturating_duration_since(Instant::now()));
            let message = match held_for.or(removal_in).or(checkpoint_in) {
                None => self.messages.recv().map_err(RecvTimeoutError::from),
                Some(timeout) => self.messages.recv_timeout(timeout),
            };
            // Every other message relies on the blocks before it being sealed.
            let may_hold = matches!(message, Ok(SealingMessage::Block(_) | SealingMessage::HeadsDurable(_)));
            if !may_hold && let Some(blocks) = grouping.take() {
                self.seal(&blocks, &mut since)?;
            }
            match message {
                Err(RecvTimeoutError::Timeout) => {}
                Ok(SealingMessage::Block(block)) => {
                    self.observe_round_trips(&mut grouping);
                    grouping.push(block, clock::now()).try_for_each(|blocks| self.seal(&blocks, &mut since))?;
                }
                Ok(SealingMessage::Hurry(is_hurried)) => grouping.set_hurried(is_hurried),
                Ok(SealingMessage::Checkpoint) => is_wanted = true,
                Ok(SealingMessage::KeepHead) => {
                    let head = self.sealer.head();
                    if self.group.host.config.ledger && head.size > 0 && self.may_sign(&head)? {
                        self.keep(head);
                    }
                }
                Ok(SealingMessage::Install(state, folder, executed, done)) => {
                    // The loop waits for it, or has ended.
                    let _ = done.send(self.install(state, &folder, &executed));
                }
                Ok(SealingMessage::Copy(view)) => (is_wanted, looked) = (true, Some(view)),
                Ok(SealingMessage::Exchange(state, folder, done)) => {
                    let _ = done.send(self.exchange(state, &folder));
                }
                Ok(SealingMessage::HeadsDurable(count)) => self.sign(count)?,
                Ok(SealingMessage::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            let members = self.group.members.current().members.len();
            let journal_len = self.group.host.journal_statistics().len;
            let growth_max = self.group.host.config.checkpoint_len;
            if is_wanted || since.is_due(members, journal_len, growth_max, self.commands_len_max()) {
                let _running = self.group.host.stall.sealing.begin();
                let cut = self.sealer.checkpoint().map_err(StopReason::ledger)?;
                self.inbox.tell(Event::Trim(cut));
                if members == 1
                    && let Err(error) = super::spare_hashes::write(&self.group.host.config.data, &self.group.ledger.log)
                {
                    tracing::warn!(%error, "the copy of the ledger's newest hashes was not written");
                }
                since = Since::checkpoint(self.group.host.journal_statistics().len, stagger);
            }
            if let Some(view) = looked {
                // Who has asked may be gone.
                let _ = view.send(self.sealer.look_to_copy(self.group.host.memory.plan().changed_rows));
            }
            if self.sealer.has_old_rows() && Instant::now() >= removal_at {
                let _running = self.group.host.stall.sealing.begin();
                self.sealer.remove_old_rows().map_err(StopReason::ledger)?;
                removal_at = Instant::now() + REMOVAL_PAUSE;
            }
        }
    }

    /// The bytes of commands between two checkpoints. A group that keeps no trimmed journal for absent members has no such
    /// limit, because every restart of a rolling upgrade would then need a state transfer.
    fn commands_len_max(&self) -> u64 {
        let keeps_journals = self.group.members.current().logic >= types::versions::LOGIC_WITH_RESUMED_JOURNALS;
        if keeps_journals { pulse::checkpoint_len(&self.group) } else { u64::MAX }
    }

    fn observe_round_trips(&self, grouping: &mut Grouping) {
        for &peer in &self.group.members.current().members {
            if let Some(round_trip) = self.group.links.link_to(peer).and_then(|link| link.round_trip()) {
                grouping.observe_round_trip(peer, round_trip);
            }
        }
    }

    /// The log is brought to where the state stands; then that is the stored one, after a crash too.
    fn install(
        &mut self,
        state: Arc<FjallState>,
        folder: &StateFolder,
        executed: &[Arc<Executed>],
    ) -> Result<(), StopReason> {
        let (group, ledger) = (&self.group, self.group.host.config.ledger);
        let sealer =
            Sealer::resume(group.identity.group, state, group.ledger.log.clone(), group.state.overlay.clone(), ledger)
                .map_err(StopReason::ledger)?;
        if ledger {
            // Where this comes from is not asked: it has to hold what this node has signed, and what it has told clients.
            let said = [self.signed, self.keeping.back().copied(), Some(group.ledger.head())];
            self.signed = said.into_iter().flatten().filter(|head| head.size > 0).max_by_key(|head| head.size);
            let kept = self.signed.map_or(Ok(()), |signed| sealer.keeps_head(&signed));
            kept.and_then(|()| sealer.keeps_answers(executed)).map_err(StopReason::ledger)?;
        }
        group.ledger.log.sync().map_err(StopReason::ledger)?;
        folder
            .take_over()
            .map_err(|error| StopReason::State(format!("cannot install the snapshot from another member: {error}")))?;
        crate::faults::pass("state_taken_over");
        self.sealer = sealer;
        let head = self.sealer.head();
        if ledger && head.size > 0 && self.may_sign(&head)? {
            self.keep(head);
        }
        Ok(())
    }

    /// The copy is the stored state, after a crash too.
    fn exchange(&mut self, state: Arc<FjallState>, folder: &StateFolder) -> Result<bool, StopReason> {
        // The cluster was upgraded during the copy. An unsealed command may link to a packed body, which the copy has as a row.
        if self.group.state.stored().has_packs() && !state.has_packs() {
            return Ok(false);
        }
        match self.sealer.complete_copy(&state) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => {
                tracing::warn!(%error, "the copy of the state was not completed");
                return Ok(false);
            }
        }
        folder
            .take_over()
            .map_err(|error| StopReason::State(format!("cannot switch to the copy of the state: {error}")))?;
        self.sealer.go_on_in(state);
        Ok(true)
    }

    fn seal(&mut self, blocks: &[Block], since: &mut Since) -> Result<(), StopReason> {
        let membership = self.group.members.current();
        self.sealer.set_packs_rows(membership.logic >= catalog::LOGIC_WITH_PACKED_ROWS);
        // A single node uses the newest version of its build, whatever its epoch says.
        let is_alone = membership.members == [self.group.identity.replica];
        self.sealer.set_stores_usage(is_alone || membership.logic >= catalog::LOGIC_WITH_STORED_USAGE);
        self.sealer.set_stores_needed_keys(is_alone || membership.logic >= types::versions::LOGIC_WITH_NEEDED_KEYS);
        let _running = self.group.host.stall.sealing.begin();
        if membership.logic >= types::versions::LOGIC_WITH_PACKS {
            self.group.state.stored().enable_packs().map_err(|error| StopReason::State(error.to_string()))?;
        }
        // A rewrite holds this lock until it has ended, in whatever way.
        self.sealer.forget_changes_if(|| self.group.state.rewriting.try_lock().is_ok());
        let head = self.sealer.seal_all(blocks).map_err(StopReason::ledger)?;
        if blocks.len() > 1 {
            tracing::debug!(blocks = blocks.len(), size = head.size, "sealed several blocks at once");
        }
        for executed in blocks.iter().flat_map(|block| &block.executed) {
            since.commands += 1;
            since.commands_len += executed.proposal_len as u64;
        }
        if !self.group.host.config.ledger {
            return Ok(());
        }
        self.group.host.metrics.sealed(head.size);
        if self.may_sign(&head)? {
            self.keep(head);
        }
        Ok(())
    }

    /// Whether the log has come to the last head that was signed before. It must go through that; then so does all that follows.
    fn may_sign(&mut self, head: &Head) -> Result<bool, StopReason> {
        let Some(signed) = self.signed else { return Ok(true) };
        self.sealer.keeps_head(&signed).map_err(StopReason::ledger)?;
        if head.size >= signed.size {
            self.signed = None;
        }
        Ok(self.signed.is_none())
    }

    /// Has a head made durable, so that it may be signed.
    pub(crate) fn keep(&mut self, head: Head) {
        let bytes = Bytes::copy_from_slice(&head.to_bytes());
        self.keeping.push_back(head);
        self.inbox.tell(Event::Keep(Kept { group: self.group.identity.group, kind: KeptKind::TREE_HEAD, bytes }));
    }

    /// Signs all of them that are new: another member may have signed one and not the next. One that comes from far behind signs the last
    /// ones only: the others have passed them long ago.
    fn sign(&mut self, count: usize) -> Result<(), StopReason> {
        let mut risen = Vec::new();
        let mut last = self.group.ledger.head().size;
        for head in self.keeping.drain(..count.min(self.keeping.len())) {
            // One that was kept again, in the journal of a new epoch, is signed already.
            if head.size > last {
                last = head.size;
                risen.push(head);
            }
        }
        crate::faults::pass("head_kept");
        let newest = &risen[risen.len().saturating_sub(HEADS_TOLD_MAX)..];
        self.group.sign(newest)?;
        crate::faults::pass("head_signed");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_stores_what_it_did_before_it_keeps_too_many_votes() {
        let after = |commands| Since { commands, ..Since::checkpoint(1_000, Stagger::default()) };
        let is_due = |commands, members| after(commands).is_due(members, 1_001, 1 << 20, 1 << 20);
        assert!(!is_due(KNOWN_MAX / 10, 3), "not all the time");
        assert!(is_due(KNOWN_MAX / 2, 3));
        assert!(!is_due(KNOWN_MAX, 1), "a lone member keeps no votes");
        assert!(after(1).is_due(1, 1_000 + (1 << 20), 1 << 20, 1 << 20), "the journal has grown");
        assert!(!after(0).is_due(3, 1_000 + (1 << 20), 1 << 20, 1 << 20), "nothing is to be stored");
        let large = Since { commands_len: 1 << 20, ..after(1) };
        assert!(large.is_due(3, 1_001, 1 << 30, 1 << 20), "the commands fill their share of the memory");
        assert!(!large.is_due(1, 1_001, 1 << 30, 1 << 20), "a lone member keeps no commands");
    }
}
