//! Executes a committed command against the newest rows of the catalog.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use catalog::{CheckedCommand, StateMachine};
use ledger::Entry;
use ledger::encoder::EntryEncoder;
use types::arena::Arena;
use types::fact::Fact;
use types::state::{ReadError, StateRead, Table, Write};
use types::{Command, CommandId, Epoch, GroupId, Op, Outcome, Refusal, SlotSet, Timestamp};

use super::backlog::Counted;
use super::forwards::forward_ids;
use super::overlay::Layered;
use super::reads::{OldValues, ReadLog};
use super::sha256::sha256;

/// Enough for the side record of a usual put.
const SIDE_LEN_GUESS: usize = 320;

/// A command as it was executed: its outcome, what it changed, and what the ledger is told.
#[derive(Debug)]
pub struct Executed {
    /// Its decided timestamp.
    pub timestamp: Timestamp,
    /// Its id.
    pub id: CommandId,
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// The slots that it touched.
    pub slots: SlotSet,
    /// The length of its proposal.
    pub proposal_len: usize,
    /// What it gave.
    pub outcome: Outcome,
    /// The rows that it changed.
    pub writes: Vec<Write>,
    pub(super) old_values: OldValues,
    /// One per ledger entry.
    pub facts: Vec<Fact>,
    /// The commands that were refused with [`Refusal::AccessChanged`] or [`Refusal::Unsettled`], by item. They are written again.
    pub refused: Vec<(u32, Command)>,
    entries: OnceLock<Vec<(Entry, Bytes)>>,
    /// Its entries, until they are in the ledger.
    _counted: Counted,
}

impl Executed {
    /// How many commands it stands for: more than one for a batch.
    pub fn commands(&self) -> usize {
        match &self.outcome {
            Outcome::Batch(outcomes) => outcomes.len(),
            _ => 1,
        }
    }

    /// Its entries in the ledger of its group, with their encoded side records. Made once, by whoever is first to need them: the
    /// answer has a receipt over the first, and later they are sealed.
    pub fn entries(&self, group: GroupId) -> &[(Entry, Bytes)] {
        self.entries.get_or_init(|| {
            let mut encoder = EntryEncoder::new(sha256);
            let mut sides = Arena::for_len(self.facts.len() * SIDE_LEN_GUESS);
            let entry_of = |fact: &Fact| {
                let (entry, side) = encoder.encode(fact, self.epoch, group);
                (entry, sides.copy(side))
            };
            self.facts.iter().map(entry_of).collect()
        })
    }
}

/// Why a committed command could not be executed. The replica stops: to skip it would be to diverge.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The journal holds a command that this build cannot decode.
    #[error(
        "command {id} of the journal cannot be decoded ({reason}); serve this directory with the build that wrote it"
    )]
    Undecodable {
        /// The command.
        id: CommandId,
        /// Why not.
        reason: String,
    },
}

/// Decodes the command in a proposal's body, as a journal replay or a peer gives it. Its inline bodies are slices of `body`.
pub fn decode(id: CommandId, body: &Bytes) -> Result<(SlotSet, Command), ApplyError> {
    let undecodable = |reason: String| ApplyError::Undecodable { id, reason };
    let (slots, start) = types::journal::decode_proposal(body).map_err(|error| undecodable(error.to_string()))?;
    let command = Command::from_shared(&body.slice(start..)).map_err(|error| undecodable(error.to_string()))?;
    if matches!(command.op, Op::BeginEpoch(_)) {
        return Err(undecodable("an epoch begins by a Reconfig only".to_owned()));
    }
    Ok((slots, command))
}

/// The salt of what a Reconfig does to the state: equal at every member, and no secret (`docs/internals/formats/commands.md`).
pub(crate) fn reconfig_salt(id: CommandId, body: &[u8]) -> [u8; 32] {
    use sha2::{Digest as _, Sha256};
    let hasher = Sha256::new_with_prefix(b"entangle/reconfig/v1\n").chain_update(id.to_bytes());
    hasher.chain_update(body).finalize().into()
}

/// Executes the commands of one replica on one state.
#[derive(Default)]
pub(super) struct Applier {
    machine: StateMachine,
    reads: ReadLog,
}

impl Applier {
    /// Executes a command and makes its changes visible in the overlay. Its inline bodies may be slices of a proposal of
    /// `proposal_len` bytes.
    pub(super) fn apply<S: StateRead + ?Sized>(
        &mut self,
        rows: &Layered<'_, S>,
        epoch: Epoch,
        (timestamp, id): (Timestamp, CommandId),
        slots: SlotSet,
        checked: CheckedCommand,
        proposal_len: usize,
    ) -> Result<Arc<Executed>, ApplyError> {
        let (overlay, command) = (rows.overlay, checked.command());
        let changes_history =
            matches!(slots, SlotSet::All) && matches!(command.op, Op::History(_) | Op::DeleteBucket(_) | Op::Group(_));
        let (forwarded, may_share) = (forward_ids(command), crate::churn::may_share(command));
        let (mut execution, mut refused) = self.machine.execute(&self.reads.record(rows), timestamp, id, checked)?;
        let old_values = self.reads.old_values(&execution.writes);
        release_unused_proposal(&mut execution.writes, proposal_len);
        let released = crate::references::released_layouts(rows, &execution.writes);
        overlay.insert(timestamp, &slots, &execution.writes);
        overlay.references().record_layouts(released);
        overlay.churn().record(&execution.writes, may_share);
        if changes_history {
            overlay.note_history_change();
        }
        overlay.forwards().executed(&forwarded, &execution.outcome, &execution.facts);
        refused.retain(|(item, _)| {
            let outcome = execution.outcome.of_item(*item as usize);
            matches!(outcome, Outcome::Refused(Refusal::AccessChanged | Refusal::Unsettled))
        });
        Ok(Arc::new(Executed {
            timestamp,
            id,
            epoch,
            slots,
            proposal_len,
            refused,
            outcome: execution.outcome,
            writes: execution.writes,
            old_values,
            _counted: overlay.backlog().add(execution.facts.len()),
            facts: execution.facts,
            entries: OnceLock::new(),
        }))
    }
}

/// Executes one command with a new `Applier`.
pub fn apply<S: StateRead + ?Sized>(
    overlay: &super::overlay::Overlay,
    state: &S,
    epoch: Epoch,
    place: (Timestamp, CommandId),
    slots: SlotSet,
    command: &Command,
) -> Result<Arc<Executed>, ApplyError> {
    let checked = CheckedCommand::new(command.clone());
    Applier::default().apply(&Layered { overlay, state }, epoch, place, slots, checked, 0)
}

/// A slice keeps its whole proposal allocated, but the overlay's limit counts only rows. So the bodies are copied if the
/// rows are less than half of the proposal, as when most puts of a batch are refused or have the same key.
fn release_unused_proposal(writes: &mut [Write], proposal_len: usize) {
    let len: usize = writes.iter().map(|write| write.key.len() + write.value.as_ref().map_or(0, Bytes::len)).sum();
    if len < proposal_len / 2 {
        for write in writes.iter_mut().filter(|write| write.table == Table::Bodies) {
            write.value = write.value.as_deref().map(Bytes::copy_from_slice);
        }
    }
}
