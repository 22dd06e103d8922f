//! Executes a committed command against the newest rows of the catalog.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ledger::Entry;
use types::fact::Fact;
use types::state::{ReadError, StateRead, Write};
use types::{Command, CommandId, Epoch, GroupId, Op, Outcome, Refusal, SlotSet, Timestamp};

use super::backlog::Counted;
use super::forwards::parts;
use super::overlay::{Layered, Overlay};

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
    /// What it gave.
    pub outcome: Outcome,
    /// The rows that it changed.
    pub writes: Vec<Write>,
    /// One per ledger entry.
    pub facts: Vec<Fact>,
    /// The commands that were refused with [`Refusal::AccessChanged`] or [`Refusal::Unsettled`], by item. They are written again.
    pub(crate) refused: Vec<(u32, Command)>,
    entries: OnceLock<Vec<(Entry, Vec<u8>)>>,
    /// Its entries, until they are in the ledger.
    _counted: Counted,
}

impl Executed {
    /// How many commands it stands for: more than one for a batch.
    pub(crate) fn commands(&self) -> usize {
        match &self.outcome {
            Outcome::Batch(outcomes) => outcomes.len(),
            _ => 1,
        }
    }

    /// Its entries in the ledger of its group, with their encoded side records. Made once, by whoever is first to need them: the
    /// answer has a receipt over the first, and later they are sealed.
    pub(crate) fn entries(&self, group: GroupId) -> &[(Entry, Vec<u8>)] {
        self.entries.get_or_init(|| {
            let entry_of = |fact| {
                let (entry, side) = Entry::from_fact(fact, self.epoch, group);
                // Room for a usual one: growing to that in steps costs more than the encoding.
                let mut bytes = Vec::with_capacity(320);
                minicbor::encode(&side, &mut bytes).expect("encoding into a vector cannot fail");
                (entry, bytes)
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

/// Decodes the command in a proposal's body, as a journal replay or a peer gives it.
pub(crate) fn decode(id: CommandId, body: &Bytes) -> Result<(SlotSet, Command), ApplyError> {
    let undecodable = |reason: String| ApplyError::Undecodable { id, reason };
    let (slots, start) = types::journal::decode_proposal(body).map_err(|error| undecodable(error.to_string()))?;
    let command = Command::from_bytes(&body[start..]).map_err(|error| undecodable(error.to_string()))?;
    if matches!(command.op, Op::BeginEpoch(_)) {
        return Err(undecodable("an epoch begins by a Reconfig only".to_owned()));
    }
    Ok((slots, command))
}

/// The salt of what a Reconfig does to the state: equal at every member, and no secret (`docs/formats/commands.md`).
pub(crate) fn reconfig_salt(id: CommandId, body: &[u8]) -> [u8; 32] {
    use sha2::{Digest as _, Sha256};
    let hasher = Sha256::new_with_prefix(b"entangle/reconfig/v1\n").chain_update(id.to_bytes());
    hasher.chain_update(body).finalize().into()
}

/// Executes `command` and makes its changes visible in the overlay.
pub(crate) fn apply<S: StateRead + ?Sized>(
    overlay: &Overlay,
    state: &S,
    epoch: Epoch,
    (timestamp, id): (Timestamp, CommandId),
    slots: SlotSet,
    command: &Command,
) -> Result<Arc<Executed>, ApplyError> {
    let execution = catalog::execute(&Layered { overlay, state }, timestamp, id, command)?;
    overlay.insert(timestamp, &slots, &execution.writes);
    if matches!(slots, SlotSet::All) && matches!(command.op, Op::History(_) | Op::DeleteBucket(_) | Op::Group(_)) {
        overlay.note_history_change();
    }
    overlay.forwards().executed(command, &execution.outcome, &execution.facts);
    Ok(Arc::new(Executed {
        timestamp,
        id,
        epoch,
        slots,
        refused: refused(command, &execution.outcome),
        outcome: execution.outcome,
        writes: execution.writes,
        _counted: overlay.backlog().add(execution.facts.len()),
        facts: execution.facts,
        entries: OnceLock::new(),
    }))
}

fn refused(command: &Command, outcome: &Outcome) -> Vec<(u32, Command)> {
    let parts = (0..).zip(parts(command, outcome));
    let refused = parts
        .filter(|(_, (_, outcome))| matches!(outcome, Outcome::Refused(Refusal::AccessChanged | Refusal::Unsettled)));
    refused.map(|(item, (command, _))| (item, command.clone())).collect()
}
