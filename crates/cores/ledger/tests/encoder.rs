//! The sealer's encoder gives the bytes of the reference implementation.

use ledger::Entry;
use ledger::encoder::{EntryEncoder, leaf_hash_with};
use ledger::tree::Hash;
use sha2::{Digest as _, Sha256};
use types::fact::{Effect, Fact, FactKind, FactOutcome};
use types::{Epoch, GroupId};

use crate::common::{fact, order};

fn sha256(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}

#[test]
fn the_encoder_agrees_with_the_reference_for_fields_of_every_length() {
    let changes: [fn(&mut Fact, String); 10] = [
        |fact, text| fact.bucket = text,
        |fact, text| fact.key = text,
        |fact, text| fact.detail.principal = text,
        |fact, text| fact.detail.etag = Some(text),
        |fact, text| fact.detail.condition = Some(text),
        |fact, text| (fact.outcome, fact.detail.refusal) = (FactOutcome::Refused, Some(text)),
        |fact, text| fact.detail.source = Some((text.clone(), text)),
        |fact, text| fact.detail.configuration = Some(text.into_bytes()),
        |fact, _| fact.detail.effect = Some(Effect::default()),
        |fact, _| fact.detail.encrypted = true,
    ];
    let mut encoder = EntryEncoder::new(sha256);
    for change in changes {
        for len in [0, 1, 24, 128, 129, 255, 256, 1024, 1025, 2048, 2049, 9000] {
            let mut fact = fact(FactKind::Put, order(1000, 7, 3), "cat.jpg");
            change(&mut fact, "x".repeat(len));
            let mut results = Vec::new();
            for predecessor in [None, Some(order(900, 2, 0))] {
                fact.detail.predecessor = predecessor;
                let (entry, side) = Entry::from_fact(&fact, Epoch(2), GroupId(3));
                assert_eq!(encoder.encode(&fact, Epoch(2), GroupId(3)), (entry, side.to_bytes().as_slice()));
                assert_eq!(leaf_hash_with(sha256, &entry.to_bytes()), entry.leaf_hash());
                results.push(side.readable().unwrap().to_vec());
            }
            assert_eq!(results[0], results[1], "the readable part does not depend on the predecessor");
        }
    }
}
