//! Encodes commit receipts around vouchers that are encoded only once. All puts of a batch have the same vouchers, which are
//! most of a receipt.

use core::convert::Infallible;

use ::verify::receipt::RECEIPT_LEN_MAX;
use minicbor::Encoder;

use super::{ReceiptError, Statement, Voucher};
use crate::entry::Entry;

/// Enough for the vouchers of a usual quorum.
const VOUCHERS_LEN: usize = 2048;
/// An upper bound on the bytes of a commit receipt besides its entry, its vouchers and the path of its statement.
const FIELDS_LEN_MAX: usize = 160;

/// The vouchers of one command, in the form that a receipt has.
#[derive(Clone, Debug)]
pub struct EncodedVouchers {
    count: u64,
    bytes: Vec<u8>,
}

impl EncodedVouchers {
    /// Starts with the voucher of the serving node.
    #[must_use]
    pub fn new(own: &Voucher) -> Self {
        let mut vouchers = Self { count: 0, bytes: Vec::with_capacity(VOUCHERS_LEN) };
        vouchers.push(own);
        vouchers
    }

    /// Adds a voucher.
    pub fn push(&mut self, voucher: &Voucher) {
        minicbor::encode(voucher, &mut self.bytes).expect("encoding into a vector cannot fail");
        self.count += 1;
    }

    /// What [`Receipt::into_bytes`](super::Receipt::into_bytes) returns for a commit receipt with these parts that discloses nothing.
    pub fn receipt(&self, entry: &[u8; Entry::LEN], statement: &Statement) -> Result<Vec<u8>, ReceiptError> {
        let mut bytes = Vec::with_capacity(entry.len() + self.bytes.len() + statement.path.len() + FIELDS_LEN_MAX);
        self.encode(entry, statement, &mut bytes).expect("encoding into a vector cannot fail");
        if bytes.len() > RECEIPT_LEN_MAX { Err(ReceiptError::TooLong(bytes.len())) } else { Ok(bytes) }
    }

    fn encode(
        &self,
        entry: &[u8],
        statement: &Statement,
        bytes: &mut Vec<u8>,
    ) -> Result<(), minicbor::encode::Error<Infallible>> {
        let mut encoder = Encoder::new(bytes);
        // The receipt: its version and its proof.
        encoder.array(2)?.u8(::verify::Receipt::VERSION)?;
        // The proof: variant 0, whose one field is the commit receipt.
        encoder.array(2)?.u8(0)?.array(1)?;
        // The commit receipt: the entry, the vouchers and the statement.
        encoder.array(3)?.bytes(entry)?.array(self.count)?;
        encoder.writer_mut().extend_from_slice(&self.bytes);
        encoder.encode(statement)?;
        Ok(())
    }
}
