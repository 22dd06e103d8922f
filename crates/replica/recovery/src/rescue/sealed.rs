//! Reads from a survivor's ledger where its commands were ordered.

use ledger::Entry;
use node::error::StartError;
use store::log::{LogError, LogFiles};
use types::{CommandId, Timestamp};

use super::stand_in::Decisions;

/// The commands at the end of a ledger.
#[derive(Default)]
pub(super) struct Sealed {
    pub(super) decisions: Decisions,
    /// The time of the newest entry. A block's entry has the time of its cut, which is later than its commands.
    pub(super) end: Timestamp,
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
            (oldest, sealed.end) = (Some(entry.order.timestamp), sealed.end.max(entry.order.timestamp));
            if !entry.is_block() && is_wanted(&entry.order.id) {
                sealed.decisions.insert(entry.order.id, entry.order.timestamp);
            }
        }
    }
    Ok(sealed)
}
