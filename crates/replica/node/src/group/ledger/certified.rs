//! A head that a quorum has signed, and its checkpoint.

use std::sync::{Arc, OnceLock};

use dace::Membership;
use ledger::checkpoint::SignedCheckpoint;
use ledger::note::NoteSignature;

use crate::replica::seal::Head;

/// A certified head. The default stands for none, and has an empty checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct Certified {
    pub(crate) head: Head,
    /// The epoch whose quorum has signed it.
    pub(crate) membership: Option<Arc<Membership>>,
    note: Arc<Note>,
}

/// Most checkpoints are never read, so the log's own signature is added only for a reader.
#[derive(Debug)]
struct Note {
    cosignatures: Vec<NoteSignature>,
    text: OnceLock<Arc<Vec<u8>>>,
}

impl Certified {
    pub(super) fn cosigned(head: Head, membership: Option<Arc<Membership>>, cosignatures: Vec<NoteSignature>) -> Self {
        Self { head, membership, note: Arc::new(Note { cosignatures, text: OnceLock::new() }) }
    }

    /// A head whose checkpoint has all its signatures already.
    pub(super) fn complete(head: Head, membership: Option<Arc<Membership>>, checkpoint: Vec<u8>) -> Self {
        Self { head, membership, note: Arc::new(Note { cosignatures: Vec::new(), text: Arc::new(checkpoint).into() }) }
    }

    /// The checkpoint as a signed note. `sign` makes it from the cosignatures, at most once.
    pub(super) fn checkpoint(&self, sign: impl FnOnce(Vec<NoteSignature>) -> SignedCheckpoint) -> Arc<Vec<u8>> {
        let Note { cosignatures, text } = &*self.note;
        text.get_or_init(|| Arc::new(sign(cosignatures.clone()).to_string().into_bytes())).clone()
    }
}

impl Default for Certified {
    fn default() -> Self {
        Self::complete(Head::default(), None, Vec::new())
    }
}
