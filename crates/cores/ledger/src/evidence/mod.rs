//! Evidence: what a node has said twice, differently, where no honest node does, whatever all others do and say. `docs/internals/formats/evidence.md` is
//! its document, and tells why no honest node is named.
//!
//! The text holds what was signed, verbatim. `said.rs` takes it apart into who says what; `judge.rs` finds who contradicts himself.

mod judge;
mod said;

use core::fmt;
use std::collections::BTreeSet;

use ::verify::commit::{CommitError, Voucher};
use ::verify::receipt::ReceiptError;
use types::OrderKey;

pub use judge::broken_word;

use crate::checkpoint::{CheckpointError, SignedCheckpoint};
use crate::history::{HistoryError, HistoryFile};
use crate::note::SignatureError;
use crate::place::{PlaceError, PlaceFile};
use crate::policy::Policy;
use crate::proof::{ProofTextError, TlogProof};
use crate::receipt::{CommitReceipt, FileError, Proof, Receipt, receipt_in};
use crate::sections::{CHECKPOINT, Form, LOG_PROOF, RECEIPT, RECORDS, Section, TEXT_LEN_MAX};
pub use crate::sections::{SECTIONS_MAX, SectionError};

const FORM: Form = Form { header: "entangle/evidence-file/v1", len_max: TEXT_LEN_MAX, sections_max: SECTIONS_MAX };

/// Signed parts that may contradict each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Evidence {
    /// At most [`SECTIONS_MAX`].
    pub parts: Vec<Part>,
}

/// Something signed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    /// A head of the log.
    Checkpoint(SignedCheckpoint),
    /// An entry of the log, under a head.
    Proof(TlogProof),
    /// A commit receipt.
    Commit(Box<CommitReceipt>),
    /// Records of a journal.
    Records(Voucher),
}

/// Why bytes are no evidence.
#[derive(Debug, thiserror::Error)]
pub enum EvidenceError {
    /// Not the shape of it.
    #[error(transparent)]
    Section(#[from] SectionError),
    /// A section that holds something else than what is signed.
    #[error("section {0} is not a kind of evidence")]
    Label(usize),
    /// A malformed checkpoint.
    #[error("malformed checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
    /// A malformed proof.
    #[error("malformed proof: {0}")]
    Proof(#[from] ProofTextError),
    /// A malformed receipt.
    #[error(transparent)]
    Receipt(#[from] ReceiptError),
    /// Malformed journal records.
    #[error("malformed journal records: {0}")]
    Records(#[from] minicbor::decode::Error),
    /// A malformed receipt file.
    #[error(transparent)]
    ReceiptFile(#[from] FileError),
    /// A malformed place file.
    #[error(transparent)]
    Place(#[from] PlaceError),
    /// A malformed history.
    #[error(transparent)]
    History(#[from] HistoryError),
}

/// Why a part cannot be counted.
#[derive(Debug, thiserror::Error)]
pub enum PartError {
    /// It does not hold what it should.
    #[error("it is malformed")]
    Malformed,
    /// A signature of a known key does not hold.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// No key of the policy has signed it.
    #[error("no signer in the trust file has signed it")]
    Unsigned,
    /// An entry or a record is not under the head that was signed.
    #[error("it refers to something that the signed checkpoint does not cover")]
    Inclusion,
    /// The commit receipt does not hold.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// Why evidence convicts nobody.
#[derive(Debug, thiserror::Error)]
pub enum Acquittal {
    /// A part does not hold, so nothing is believed.
    #[error("part {0} is not valid: {1}")]
    Part(usize, PartError),
    /// Two sides contradict each other, and nobody has signed both.
    #[error(
        "{} and {} contradict each other, but nobody has signed both: one side is wrong, and more signed statements \
         are needed to tell which",
        .0.join(", "), .1.join(", ")
    )]
    Opposed(Vec<String>, Vec<String>),
    /// Nothing contradicts anything.
    #[error("nothing in it contradicts anything else")]
    Harmony,
}

/// A node that has contradicted itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Convicted {
    /// What the policy calls it: of a member, `r` and the number of its replica.
    pub witness: String,
    /// The name of its key.
    pub name: String,
    /// Its public key.
    pub key: Vec<u8>,
    /// What it has done.
    pub breach: Breach,
    /// Which parts show it, from 0, rising.
    pub parts: Vec<usize>,
}

/// How a node has contradicted itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Breach {
    /// It has signed two roots of this log for this size.
    Heads(String, u64),
    /// It has signed two histories of this log, which differ at this order key.
    Histories(String, OrderKey),
    /// It has said that a command made an entry here, and signed a log that has another one there, or none.
    Outcome(OrderKey),
    /// It has told clients of two different entries here.
    Answers(OrderKey),
    /// Its journal says two things at this position.
    Journal(u64),
    /// It has voted twice on this command.
    Votes(types::CommandId),
}

impl Evidence {
    /// Whether the first line says that this is a text of this kind.
    #[must_use]
    pub fn is_one(bytes: &[u8]) -> bool {
        FORM.is_of(bytes)
    }

    /// Reads evidence. Never panics, whatever the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EvidenceError> {
        let sections = FORM.read(bytes)?;
        let parts = sections.iter().zip(1..).map(|(section, number)| Part::of_section(section, number));
        Ok(Self { parts: parts.collect::<Result<_, _>>()? })
    }

    /// The text form.
    #[must_use]
    pub fn to_text(&self) -> String {
        FORM.write(
            "Verify with: entangle receipt verify FILE --trust-file TRUST_FILE",
            self.parts.iter().map(Part::to_section),
        )
    }

    /// Who is convicted, at least one, each named once.
    pub fn judge(&self, policy: &Policy) -> Result<Vec<Convicted>, Acquittal> {
        judge::judge(&self.parts, policy)
    }

    /// The same evidence with nothing in it but what convicts somebody, and of that no more than one text holds.
    pub fn reduced(&self, policy: &Policy) -> Result<Self, Acquittal> {
        let mut parts = BTreeSet::new();
        let mut keys = Vec::new();
        for one in self.judge(policy)? {
            let with: BTreeSet<usize> = parts.iter().copied().chain(one.parts).collect();
            if with.len() <= SECTIONS_MAX {
                parts = with;
                keys.push(one.key);
            }
        }
        let parts = parts.into_iter().filter_map(|at| self.parts.get(at));
        Ok(Self { parts: parts.map(|part| part.signed_by(&keys, policy)).collect() })
    }
}

impl Part {
    /// Whatever was signed in a file that somebody has kept: a receipt file, the value of a header `x-entangle-receipt`, a place file, a
    /// history, a checkpoint, a proof, or evidence.
    pub fn all_of(bytes: &[u8]) -> Result<Vec<Self>, EvidenceError> {
        if Evidence::is_one(bytes) {
            return Ok(Evidence::from_bytes(bytes)?.parts);
        }
        if PlaceFile::is_one(bytes) {
            return Ok(PlaceFile::from_bytes(bytes)?.proofs.into_iter().map(Self::Proof).collect());
        }
        if HistoryFile::is_one(bytes) {
            return Ok(HistoryFile::from_bytes(bytes)?.receipts.into_iter().map(Self::from).collect());
        }
        if let Ok(signed) = SignedCheckpoint::from_bytes(bytes) {
            return Ok(vec![Self::Checkpoint(signed)]);
        }
        if let Ok(proof) = TlogProof::from_bytes(bytes) {
            return Ok(vec![Self::Proof(proof)]);
        }
        Ok(vec![receipt_in(bytes)?.into()])
    }

    /// The same with one signature of each of these keys under its checkpoint, and none of others.
    fn signed_by(&self, keys: &[Vec<u8>], policy: &Policy) -> Self {
        match self {
            Self::Checkpoint(signed) => Self::Checkpoint(signed.with_signers(keys, policy)),
            Self::Proof(proof) => {
                let signed = SignedCheckpoint::from_bytes(proof.checkpoint.as_bytes());
                let checkpoint = signed.map(|signed| signed.with_signers(keys, policy).to_string());
                Self::Proof(TlogProof { checkpoint: checkpoint.unwrap_or_default(), ..proof.clone() })
            }
            Self::Commit(_) | Self::Records(_) => self.clone(),
        }
    }

    fn of_section(section: &Section, number: usize) -> Result<Self, EvidenceError> {
        let text = section.body.as_bytes();
        Ok(match section.label.as_str() {
            CHECKPOINT => Self::Checkpoint(SignedCheckpoint::from_bytes(text)?),
            LOG_PROOF => Self::Proof(TlogProof::from_bytes(text)?),
            RECEIPT => Receipt::from_bytes(&section.bytes(number)?)?.into(),
            RECORDS => Self::Records(minicbor::decode(&section.bytes(number)?)?),
            _ => return Err(EvidenceError::Label(number)),
        })
    }

    fn to_section(&self) -> Section {
        match self {
            Self::Checkpoint(signed) => Section::new(CHECKPOINT, signed.to_string()),
            Self::Proof(proof) => Section::new(LOG_PROOF, proof.to_string()),
            Self::Commit(commit) => {
                let receipt = Receipt::new(Proof::Commit(commit.as_ref().clone())).to_bytes();
                Section::of_bytes(RECEIPT, &receipt.unwrap_or_default())
            }
            Self::Records(voucher) => {
                Section::of_bytes(RECORDS, &minicbor::to_vec(voucher).expect("encoding into a vector cannot fail"))
            }
        }
    }
}

impl From<Receipt> for Part {
    fn from(receipt: Receipt) -> Self {
        match receipt.proof {
            Proof::Commit(commit) => Self::Commit(Box::new(commit)),
            Proof::Included(proof) => Self::Proof(proof),
        }
    }
}

impl fmt::Display for Convicted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { witness, name, breach, .. } = self;
        write!(f, "{name} ({witness}) ")?;
        match breach {
            Breach::Heads(origin, size) => write!(f, "has signed two different logs {origin} of {size} entries"),
            Breach::Histories(origin, order) => {
                write!(f, "has signed two histories of the log {origin}, which differ at order key {}", order.to_hex())
            }
            Breach::Outcome(order) => {
                write!(
                    f,
                    "has told a client of an entry at order key {}, and signed a log that does not have it",
                    order.to_hex()
                )
            }
            Breach::Answers(order) => {
                write!(f, "has told clients of two different entries at order key {}", order.to_hex())
            }
            Breach::Journal(position) => {
                write!(f, "has signed two different records as number {position} of its journal")
            }
            Breach::Votes(id) => write!(f, "has voted twice, differently, on command {id}"),
        }
    }
}
