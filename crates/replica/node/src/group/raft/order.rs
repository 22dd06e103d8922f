//! The payload of a log entry.

use core::fmt;
use std::sync::Arc;

use bytes::Bytes;
use dace::Submission;
use types::journal::{body_hash, reconfig_of};
use types::{Command, CommandId, SlotSet, Timestamp};

/// A command in the log; or, without a body, the end of a block and nothing else.
#[derive(Clone)]
pub(crate) struct Order {
    /// Given by the node that took it from a client.
    pub(super) id: CommandId,
    /// Stamped by the leader as its log takes the entry; zero before. Timestamps rise along the log.
    pub(super) timestamp: Timestamp,
    /// A block of the ledger ends here.
    pub(super) closes: bool,
    pub(super) salt: [u8; 32],
    /// As in a `Propose` of the other engine.
    pub(super) body: Bytes,
    pub(super) body_hash: [u8; 32],
    /// The same, where it need not be decoded any more.
    pub(super) decoded: Option<Arc<(SlotSet, Command)>>,
}

impl Order {
    pub(super) fn new(id: CommandId, submission: &Submission, decoded: Option<Arc<(SlotSet, Command)>>) -> Self {
        let Submission { salt, body, body_hash, .. } = submission.clone();
        // Without a body it is there to end a block.
        Self { id, timestamp: Timestamp::ZERO, closes: body.is_empty(), salt, body, body_hash, decoded }
    }

    /// As it came from another node, or from the journal.
    pub(super) fn read(id: CommandId, (timestamp, closes): (Timestamp, bool), salt: [u8; 32], body: Bytes) -> Self {
        let body_hash = if body.is_empty() { [0; 32] } else { body_hash(&salt, &body) };
        Self { id, timestamp, closes, salt, body, body_hash, decoded: None }
    }

    /// Whether an epoch begins behind it.
    pub(super) fn is_reconfig(&self) -> bool {
        reconfig_of(&self.body).is_some()
    }

    /// Bytes that it takes in memory, about.
    pub(super) fn len(&self) -> usize {
        const OVERHEAD: usize = 256;
        OVERHEAD + self.body.len()
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.id, self.timestamp)
    }
}

impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
