//! C2SP `tlog-checkpoint`: signing the head of a log. The crate `verify` reads and checks it.

use core::fmt;

pub use ::verify::checkpoint::{Checkpoint, CheckpointError, decimal, is_origin};
use types::sign::Signer;
use types::{ClusterId, GroupId};

use crate::cosignature;
use crate::note::{self, Note, sign};
use crate::policy::Policy;

/// The origin of the log of a group.
#[must_use]
pub fn origin_of(cluster: ClusterId, group: GroupId) -> String {
    format!("{cluster}.entangle/group/{group}")
}

/// A checkpoint with its signatures.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SignedCheckpoint {
    checkpoint: Checkpoint,
    note: Note,
}

impl SignedCheckpoint {
    /// Signs a head as the log itself: an Ed25519 line (`0x01`) whose key name is the origin.
    ///
    /// Before the signature leaves, `(origin, size, root)` must be durable: never two roots for one size, never a
    /// smaller size.
    pub fn sign(checkpoint: Checkpoint, log: &dyn Signer) -> Result<Self, CheckpointError> {
        if !is_origin(&checkpoint.origin) {
            return Err(CheckpointError::Origin);
        }
        let text = checkpoint.to_string();
        // A head that could not be read back must not be signed: an extension may have smuggled in a line.
        if Checkpoint::from_text(&text)? != checkpoint {
            return Err(CheckpointError::Lines);
        }
        let mut note = Note::new(text)?;
        note.push(sign(note.text(), &checkpoint.origin, log));
        Ok(Self { checkpoint, note })
    }

    /// Adds a cosignature (`0x04`), made at `time` in unix seconds, in place of an older one of the same key.
    pub fn cosign(&mut self, name: &str, signer: &dyn Signer, time: u64) {
        self.note.push(cosignature::sign(self.note.text(), name, signer, time));
    }

    /// Adds a cosignature that came from elsewhere, in place of an older one of the same key.
    pub fn push(&mut self, signature: note::NoteSignature) {
        self.note.push(signature);
    }

    /// Reads a signed checkpoint. Nothing in it may be trusted before [`crate::policy::Policy::check`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CheckpointError> {
        let note = Note::from_bytes(bytes)?;
        Ok(Self { checkpoint: Checkpoint::from_text(note.text())?, note })
    }

    /// The same with one signature of each of these public keys, where there is one that the policy knows, and no others.
    #[must_use]
    pub(crate) fn with_signers(&self, keys: &[Vec<u8>], policy: &Policy) -> Self {
        let logs = policy.logs().iter().map(|log| &log.key);
        let known: Vec<_> = policy.witnesses().iter().map(|witness| &witness.key).chain(logs).collect();
        let line_of = |key: &Vec<u8>| {
            let own = known.iter().filter(|known| known.key()[..] == key[..]);
            own.flat_map(|own| self.note.signatures().iter().filter(|line| own.is_of(line))).next()
        };
        let mut note = Note::new(self.note.text().to_owned()).expect("it is the text of a note");
        keys.iter().filter_map(line_of).for_each(|line| note.push(line.clone()));
        Self { checkpoint: self.checkpoint.clone(), note }
    }

    /// The head.
    #[must_use]
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// The note.
    #[must_use]
    pub fn note(&self) -> &Note {
        &self.note
    }

    /// Whether it bears a signature of this key that holds.
    #[must_use]
    pub fn is_signed_by(&self, key: &note::VerifierKey) -> bool {
        self.note.signatures().iter().any(|line| key.is_of(line) && key.check(self.note.text(), line).is_ok())
    }
}

impl fmt::Display for SignedCheckpoint {
    /// The inverse of [`SignedCheckpoint::from_bytes`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.note, f)
    }
}
