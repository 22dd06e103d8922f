//! Receipts that share their encoded vouchers.

use ledger::Entry;
use ledger::receipt::{CommitReceipt, EncodedVouchers, Proof, Receipt, ReceiptError, RecordProof, Statement, Voucher};
use verify::receipt::RECEIPT_LEN_MAX;

fn voucher(number: u8, path_len: usize) -> Voucher {
    let record = RecordProof { header: [number; 96], path: vec![number; path_len], shared: number };
    Voucher { head: [number; 112], signature: [number; 64], records: vec![record; 2] }
}

fn encode_both_ways(vouchers: Vec<Voucher>, path_len: usize) -> [Result<Vec<u8>, ReceiptError>; 2] {
    let (entry, path) = ([7; Entry::LEN], vec![8; path_len]);
    let statement = Statement { replica: 300, head_hash: [9; 32], count: 70_000, index: 24, path, signature: [6; 64] };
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
