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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::receipt::{CommitReceipt, Proof, Receipt, RecordProof};

    fn voucher(number: u8, path_len: usize) -> Voucher {
        let record = RecordProof { header: [number; 96], path: vec![number; path_len], shared: number };
        Voucher { head: [number; 112], signature: [number; 64], records: vec![record; 2] }
    }

    fn encode_both_ways(vouchers: Vec<Voucher>, path_len: usize) -> [Result<Vec<u8>, ReceiptError>; 2] {
        let (entry, path) = ([7; Entry::LEN], vec![8; path_len]);
        let statement =
            Statement { replica: 300, head_hash: [9; 32], count: 70_000, index: 24, path, signature: [6; 64] };
        let mut encoded = EncodedVouchers::new(&vouchers[0]);
        for voucher in &vouchers[1..] {
            encoded.push(voucher);
        }
        let shared = encoded.receipt(&entry, &statement);
        [shared, Receipt::new(Proof::Commit(CommitReceipt { entry, vouchers, statement })).into_bytes()]
    }

    #[test]
    fn a_receipt_has_the_bytes_of_the_general_encoder() {
        // From 24 items on, the length of a CBOR array takes a second byte.
        for (count, path_len) in [(1, 0), (2, 32), (23, 256), (24, 64), (32, 512)] {
            let vouchers = (0..count).map(|number| voucher(number, path_len)).collect();
            let [shared, general] = encode_both_ways(vouchers, path_len);
            assert_eq!(shared.unwrap(), general.unwrap(), "{count} vouchers");
        }
    }

    #[test]
    fn a_receipt_over_the_limit_is_refused() {
        for result in encode_both_ways(vec![voucher(1, RECEIPT_LEN_MAX / 2)], 0) {
            assert!(matches!(result, Err(ReceiptError::TooLong(_))));
        }
    }
}
