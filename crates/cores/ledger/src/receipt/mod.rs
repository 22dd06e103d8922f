//! Receipts: what a client keeps, and anyone verifies offline. `docs/internals/formats/receipt.md` is their document.
//!
//! R0 ([`CommitReceipt`]) comes with the answer; R1 is a C2SP `tlog-proof`. Either may disclose the name, or the side
//! record, of its entry.

mod commit;
mod file;
mod sentence;
mod vouchers;

pub use commit::{
    BatchMismatch, BatchProver, CommitError, CommitReceipt, Committed, RecordProof, STATEMENT_DOMAIN, Speaker,
    Statement, Statements, VOUCHER_RECORDS_MAX, VOUCHERS_MAX, Voucher, statement_message,
};
pub use file::{FILE_LEN_MAX, FileError, ReceiptFile, receipt_in};
pub(crate) use sentence::Signers;
pub use sentence::{Printable, Utc};
pub use vouchers::EncodedVouchers;

pub use ::verify::receipt::{Level, Proof, ReceiptError, VerifyError};
use types::OrderKey;

use crate::entry::Entry;
use crate::policy::Policy;
use crate::side::{self, NameOpening, OpenError, Readable, SideRecord};

/// A receipt, with what it discloses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Receipt {
    /// What is proved.
    pub proof: Proof,
    /// Bucket and key, if disclosed without the side record.
    pub name: Option<NameOpening>,
    /// The side record, if disclosed; its parts may be erased.
    pub side: Option<SideRecord>,
}

/// What a receipt proves, after verification.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified {
    /// The entry: kind, outcome, order key.
    pub entry: Entry,
    /// How it is proved.
    pub level: Level,
    /// Bucket and key, if disclosed.
    pub name: Option<(String, String)>,
    /// The readable part of the side record, if disclosed.
    pub readable: Option<Readable>,
    /// The write of the same key that this one follows (`Some(None)`: none), if disclosed.
    pub predecessor: Option<Option<OrderKey>>,
}

impl Receipt {
    /// A receipt that discloses nothing.
    #[must_use]
    pub fn new(proof: Proof) -> Self {
        Self { proof, name: None, side: None }
    }

    /// The binary form: CBOR with numbered fields.
    pub fn to_bytes(&self) -> Result<Vec<u8>, ReceiptError> {
        self.clone().into_bytes()
    }

    /// As [`Receipt::to_bytes`], without a copy of what is in it.
    pub fn into_bytes(self) -> Result<Vec<u8>, ReceiptError> {
        self.into_plain().into_bytes()
    }

    /// The inverse of [`Receipt::to_bytes`]. Never panics, whatever the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ReceiptError> {
        let ::verify::Receipt { proof, name, side } = ::verify::Receipt::from_bytes(bytes)?;
        Ok(Self { proof, name, side })
    }

    /// Checks everything that the receipt says, with the keys and the quorum of `policy`.
    pub fn verify(&self, policy: &Policy) -> Result<Verified, VerifyError> {
        let ::verify::Verified { entry, level, name, .. } = self.clone().into_plain().verify(policy)?;
        let opened = self.side.as_ref().map(side::open).transpose().map_err(OpenError::Malformed)?;
        let (readable, predecessor) = opened.map_or((None, None), |opened| (opened.readable, opened.predecessor));
        let entry = Entry::try_from(&entry).map_err(VerifyError::Entry)?;
        Ok(Verified { entry, level, name, readable, predecessor })
    }

    /// The same receipt as the crate `verify` takes it.
    #[must_use]
    pub fn into_plain(self) -> ::verify::Receipt {
        ::verify::Receipt { proof: self.proof, name: self.name, side: self.side }
    }
}
