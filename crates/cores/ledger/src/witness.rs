//! C2SP `tlog-witness`: the texts that a log and its witnesses exchange. The crate `witness` keeps the memory of a witness and
//! judges by it; `docs/internals/formats/witness.md` describes both.

use core::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use types::limits::NOTE_LEN_MAX;

use crate::checkpoint::{CheckpointError, SignedCheckpoint, decimal};
use crate::note::{Note, NoteError, NoteSignature, SignatureError, VerifierKey};
use crate::tree::Hash;

/// Hashes of the consistency proof in a request.
pub const WITNESS_PROOF_LEN_MAX: usize = 63;
/// Bytes of a request: `old` and a number, so many lines of base64, an empty line, a note.
pub const WITNESS_REQUEST_LEN_MAX: usize = 25 + WITNESS_PROOF_LEN_MAX * 45 + 1 + NOTE_LEN_MAX;
/// The content type of an answer that names a size.
pub const SIZE_CONTENT_TYPE: &str = "text/x.tlog.size";

/// The body of `add-checkpoint`: a head, and the proof that it continues the one that the witness signed last.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AddCheckpoint {
    /// The size of the head that the witness signed last; 0: none.
    pub old: u64,
    /// The consistency proof (RFC 6962, section 2.1.2) from that size to the one of the checkpoint.
    pub proof: Vec<Hash>,
    /// The new head, signed by the log.
    pub checkpoint: SignedCheckpoint,
}

/// Why bytes are not such a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    /// More than [`WITNESS_REQUEST_LEN_MAX`] bytes.
    #[error("a request of {0} bytes is over the limit of {WITNESS_REQUEST_LEN_MAX}")]
    TooLong(usize),
    /// Not UTF-8.
    #[error("the request is not UTF-8 text")]
    Characters,
    /// The first line is not `old` and a size.
    #[error("the first line is not `old` and a tree size")]
    Old,
    /// A line that is not the base64 of a hash, more than [`WITNESS_PROOF_LEN_MAX`], or no empty line behind them.
    #[error("malformed consistency proof")]
    Proof,
    /// What stands behind the empty line is no signed checkpoint.
    #[error("malformed checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
}

impl AddCheckpoint {
    /// Reads a request. Never panics, whatever the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RequestError> {
        use RequestError as E;
        if bytes.len() > WITNESS_REQUEST_LEN_MAX {
            return Err(E::TooLong(bytes.len()));
        }
        let text = str::from_utf8(bytes).map_err(|_| E::Characters)?;
        let (old, mut rest) = text.strip_prefix("old ").and_then(|text| text.split_once('\n')).ok_or(E::Old)?;
        let old = decimal(old).ok_or(E::Old)?;
        let mut proof = Vec::new();
        loop {
            let (line, behind) = rest.split_once('\n').ok_or(E::Proof)?;
            rest = behind;
            if line.is_empty() {
                break;
            }
            let hash = STANDARD.decode(line).ok().and_then(|hash| hash.try_into().ok());
            proof.push(hash.filter(|_| proof.len() < WITNESS_PROOF_LEN_MAX).ok_or(E::Proof)?);
        }
        Ok(Self { old, proof, checkpoint: SignedCheckpoint::from_bytes(rest.as_bytes())? })
    }
}

impl fmt::Display for AddCheckpoint {
    /// The inverse of [`AddCheckpoint::from_bytes`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "old {}", self.old)?;
        self.proof.iter().try_for_each(|hash| writeln!(f, "{}", STANDARD.encode(hash)))?;
        write!(f, "\n{}", self.checkpoint)
    }
}

/// The size in an answer of status 409: a decimal number and a newline.
#[must_use]
pub fn size_from_answer(answer: &[u8]) -> Option<u64> {
    decimal(str::from_utf8(answer).ok()?.strip_suffix('\n')?)
}

/// Why an answer of status 200 holds no cosignature.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AnswerError {
    /// It holds something else than signature lines.
    #[error("its response is not a list of signature lines: {0}")]
    Lines(#[from] NoteError),
    /// None of the lines is by the key that was expected.
    #[error("none of its signatures is by {0}")]
    Unknown(String),
    /// One is, and does not hold.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// One is, and does not say when: so it does not say that there was no later head, either.
    #[error("the signature by {0} has no time")]
    Untimed(String),
}

/// The cosignature by `key` under the text of a checkpoint, out of the lines of an answer of status 200. Lines of other keys are
/// passed over.
pub fn cosignature_from_answer(text: &str, answer: &[u8], key: &VerifierKey) -> Result<NoteSignature, AnswerError> {
    let note = Note::from_bytes(&[text.as_bytes(), b"\n", answer].concat())?;
    // An answer with an empty line in it would make another text of this one.
    if note.text() != text {
        return Err(NoteError::Shape.into());
    }
    let mut found = None;
    for line in note.signatures().iter().filter(|line| key.is_of(line)) {
        if key.check(text, line)? == Some(0) {
            return Err(AnswerError::Untimed(key.name().to_owned()));
        }
        found = Some(line);
    }
    found.cloned().ok_or_else(|| AnswerError::Unknown(key.to_string()))
}
