//! Reads from a survivor's ledger where its commands were ordered, and names those whose order it cannot show.

use std::collections::BTreeSet;

use ledger::Entry;
use node::error::StartError;
use node::stopped::{Recovered, kept_command};
use store::journal::{KeptKind, Replayed, StoredBody, StoredRecord};
use store::log::{LogError, LogFiles};
use types::journal::decode_proposal;
use types::transaction::Operation;
use types::{Command, CommandId, Op, Timestamp};

use super::stand_in::Decisions;

/// The commands at the end of a ledger.
#[derive(Default)]
pub(super) struct Sealed {
    pub(super) decisions: Decisions,
    /// Entries up to this time are in a part of the archive that the survivor does not hold.
    unread_until: Option<Timestamp>,
    /// No damaged entry is later than this.
    damaged_until: Option<Timestamp>,
}

impl Sealed {
    /// Whether a command of this time may be among the entries that could not be read.
    pub(super) fn may_hide(&self, at: Timestamp) -> bool {
        Some(at) <= self.unread_until.max(self.damaged_until)
    }

    /// Whether such a command may just as well have been ordered after the stored state.
    pub(super) fn leaves_in_doubt(&self, id: CommandId, at: Timestamp, attached: Timestamp) -> bool {
        self.may_hide(at) && !self.decisions.contains_key(&id) && Some(attached) > self.unread_until
    }
}

/// The commands that a log has from an index on, at or above a timestamp.
pub(super) fn sealed_from(
    log: &LogFiles,
    first: u64,
    from: Timestamp,
    is_wanted: impl Fn(&CommandId) -> bool,
) -> Result<Sealed, StartError> {
    let (mut sealed, mut oldest) = (Sealed::default(), None);
    let refused = |error: &dyn core::fmt::Display| StartError::Ledger(error.to_string());
    for index in (first..log.len()).rev() {
        let bytes = match log.entries(index..index + 1) {
            Err(LogError::Archive(_) | LogError::Lost(_)) if oldest.or(sealed.damaged_until).is_some() => {
                return Ok(Sealed { unread_until: oldest, ..sealed });
            }
            Err(LogError::Damaged { .. }) => {
                sealed.damaged_until.get_or_insert(oldest.unwrap_or(Timestamp(u64::MAX)));
                continue;
            }
            bytes => bytes.map_err(|error| refused(&error))?,
        };
        for bytes in bytes.as_chunks::<{ Entry::LEN }>().0 {
            let entry = Entry::from_bytes(bytes).map_err(|error| refused(&error))?;
            if entry.order.timestamp < from {
                return Ok(sealed);
            }
            oldest = Some(entry.order.timestamp);
            if !entry.is_block() && is_wanted(&entry.order.id) {
                sealed.decisions.insert(entry.order.id, entry.order.timestamp);
            }
        }
    }
    Ok(sealed)
}

/// The objects that these commands of the journals write.
pub(super) fn objects_of(recovered: &Recovered, ids: &BTreeSet<CommandId>) -> Result<BTreeSet<String>, StartError> {
    let mut objects = BTreeSet::new();
    for (_, journal) in recovered.journals.values().filter(|_| !ids.is_empty()) {
        for replayed in journal.reader().replay(recovered.group.group()) {
            let record = match replayed.map_err(|error| StartError::Journal(error.to_string()))? {
                Replayed::Said(StoredRecord { header, body: StoredBody::Present { bytes, .. }, .. }) => {
                    Some((header.id, bytes))
                }
                Replayed::Kept(kept) if kept.kind == KeptKind::COMMAND => {
                    kept_command(&kept.bytes).map(|command| (command.header.id, command.body))
                }
                _ => None,
            };
            let decode = |body: &[u8]| Command::from_bytes(&body[decode_proposal(body).ok()?.1..]).ok();
            let command = record.filter(|(id, _)| ids.contains(id)).and_then(|(_, body)| decode(&body));
            let keys = command.iter().flat_map(Command::parts).flat_map(|part| keys_of(&part.op));
            objects.extend(keys.map(|(bucket, key)| format!("s3://{bucket}/{key}")));
        }
    }
    Ok(objects)
}

fn keys_of(op: &Op) -> Vec<(&str, &str)> {
    match op {
        Op::DeleteObjects(delete) => delete.items.iter().map(|item| (&*delete.bucket, &*item.key)).collect(),
        Op::Transact(transact) => transact.operations.iter().map(Operation::key).collect(),
        _ => op.first_key().into_iter().collect(),
    }
}
