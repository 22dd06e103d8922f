//! What logs and witnesses exchange: the vectors of `docs/internals/formats/witness.md`, and what is refused.
// Reads and rewrites the document, which the crate itself never does.
#![allow(clippy::disallowed_methods)]

use ledger::checkpoint::{Checkpoint, SignedCheckpoint};
use ledger::cosignature;
use ledger::note::{KeyKind, Note, NoteSignature, VerifierKey};
use ledger::tree::verify_consistency;
use ledger::witness::{
    AddCheckpoint, AnswerError, RequestError, WITNESS_PROOF_LEN_MAX, WITNESS_REQUEST_LEN_MAX, cosignature_from_answer,
    size_from_answer,
};
use sha2::{Digest as _, Sha256};
use types::sign::{MlDsaSigner as _, Signer as _};

use crate::common::{ORIGIN, TestMlDsa, TestSigner, hex};

const DOCUMENT: &str = "../../../docs/internals/formats/witness.md";
const LEDGER: &str = include_str!("../../../../docs/internals/formats/ledger.md");
const RECEIPT: &str = include_str!("../../../../docs/internals/formats/receipt.md");

fn between<'a>(document: &'a str, start: &str, end: &str) -> &'a str {
    document.split_once(start).unwrap().1.split_once(end).unwrap().0
}

/// Asserts that the document says what is computed; with `UPDATE_VECTORS` set, makes it say so.
fn check(name: &str, computed: &str) {
    let fence = format!("```{name}\n");
    if std::env::var_os("UPDATE_VECTORS").is_some() {
        let text = std::fs::read_to_string(DOCUMENT).unwrap();
        let (before, rest) = text.split_once(&fence).unwrap();
        let (_, after) = rest.split_once("```\n").unwrap();
        std::fs::write(DOCUMENT, format!("{before}{fence}{computed}```\n{after}")).unwrap();
    }
    let text = std::fs::read_to_string(DOCUMENT).unwrap();
    assert_eq!(between(&text, &fence, "```\n"), computed);
}

fn witness() -> VerifierKey {
    VerifierKey::new("witness.example/1", KeyKind::Cosignature, &TestSigner::new(2).public_key()).unwrap()
}

/// The log of the documents continues from its first entry to its third: the proof of inclusion of that entry is also the one
/// of consistency.
fn request() -> AddCheckpoint {
    let checkpoint = SignedCheckpoint::from_bytes(between(LEDGER, "```checkpoint\n", "```").as_bytes()).unwrap();
    let proof = between(RECEIPT, "```proof\n", "```");
    let proof = ledger::TlogProof::from_bytes(proof.as_bytes()).unwrap().hashes;
    AddCheckpoint { old: 1, proof, checkpoint }
}

#[test]
fn the_document_says_what_is_exchanged() {
    let request = request();
    let head = request.checkpoint.checkpoint();
    let leaf = between(LEDGER, "leaf hash = ", "\n");
    let leaf: Vec<u8> = (0..64).step_by(2).map(|at| u8::from_str_radix(&leaf[at..at + 2], 16).unwrap()).collect();
    verify_consistency(1, head.size, &request.proof, leaf.as_slice().try_into().unwrap(), &head.root).unwrap();
    check("request", &request.to_string());
    assert_eq!(AddCheckpoint::from_bytes(request.to_string().as_bytes()), Ok(request.clone()));

    let text = request.checkpoint.note().text();
    let signature = cosignature::sign(text, "witness.example/1", &TestSigner::new(2), 1_700_000_000);
    let mut note = Note::new(text.to_owned()).unwrap();
    note.push(signature.clone());
    let answer = note.to_string().split_off(text.len() + 1);
    check("answer", &answer);
    assert_eq!(cosignature_from_answer(text, answer.as_bytes(), &witness()), Ok(signature));

    let signer = TestMlDsa::new(2);
    let key = VerifierKey::new("witness.example/1", KeyKind::MlDsa44, signer.public_key()).unwrap();
    let line = cosignature::sign_ml_dsa(text, key.name(), &signer, 1_700_000_000).unwrap();
    assert_eq!(key.check(text, &line), Ok(Some(1_700_000_000)));
    assert_eq!(VerifierKey::from_text(&key.to_string()), Ok(key.clone()));
    let vectors = [
        ("cosigned message", hex(&cosignature::tree_message(text, key.name(), 1_700_000_000).unwrap())),
        ("H of the signature", hex(&Sha256::digest(&line.signature[8..]))),
        ("H of the public key", hex(&Sha256::digest(key.key()))),
        ("key id", hex(&key.id())),
    ];
    check("vectors", &vectors.map(|(name, value)| format!("{name} = {value}\n")).concat());
}

/// Of a signature that a quantum computer is to try in vain, every bit counts, and all that it speaks of.
#[test]
fn an_ml_dsa_cosignature_is_of_one_head_by_one_name_at_one_time() {
    let signer = TestMlDsa::new(5);
    let text = Checkpoint::new(ORIGIN, 5, [9; 32]).to_string();
    let of = |name| VerifierKey::new(name, KeyKind::MlDsa44, signer.public_key()).unwrap();
    let good = cosignature::sign_ml_dsa(&text, "w.example", &signer, 1_700_000_000).unwrap();
    let key = of("w.example");
    assert!(key.check(&text, &good).is_ok() && of("v.example").check(&text, &good).is_err());
    for other in [
        Checkpoint::new(ORIGIN, 6, [9; 32]),
        Checkpoint::new(ORIGIN, 5, [8; 32]),
        Checkpoint::new("other.example", 5, [9; 32]),
    ] {
        assert!(key.check(&other.to_string(), &good).is_err(), "{other}");
    }
    assert!(key.check("no checkpoint\n", &good).is_err());
    // Extension lines are not signed, says the specification.
    assert!(key.check(&format!("{text}extension\n"), &good).is_ok());
    for at in 0..good.signature.len() {
        let mut bad = good.clone();
        bad.signature[at] ^= 1 << (at % 8);
        assert!(key.check(&text, &bad).is_err(), "byte {at}");
    }
    for len in [0, 7, 8, 9, good.signature.len() - 1] {
        let bad = NoteSignature { signature: good.signature[..len].to_vec(), ..good.clone() };
        assert!(key.check(&text, &bad).is_err(), "{len} bytes");
    }
    let long = "x".repeat(256);
    let text = Checkpoint::new(&long, 5, [9; 32]).to_string();
    assert_eq!(cosignature::sign_ml_dsa(&text, "w.example", &signer, 1), None);
}

#[test]
fn answers_are_believed_for_their_signatures_alone() {
    let text = Checkpoint::new(ORIGIN, 5, [9; 32]).to_string();
    let of = |text: &str, name: &str, seed| {
        let mut note = Note::new(text.to_owned()).unwrap();
        note.push(cosignature::sign(text, name, &TestSigner::new(seed), 1_700_000_000));
        note.to_string().split_off(text.len() + 1)
    };
    let (good, other) = (of(&text, "witness.example/1", 2), of(&text, "other.example", 3));
    let read = |answer: &str| cosignature_from_answer(&text, answer.as_bytes(), &witness());
    assert!(read(&format!("{other}{good}")).is_ok(), "lines of others are passed over");
    assert!(matches!(read(&other), Err(AnswerError::Unknown(_))));
    let elsewhere = of(&Checkpoint::new(ORIGIN, 6, [9; 32]).to_string(), "witness.example/1", 2);
    assert!(matches!(read(&elsewhere), Err(AnswerError::Signature(_))));
    let mut untimed = Note::new(text.clone()).unwrap();
    untimed.push(cosignature::sign(&text, "witness.example/1", &TestSigner::new(2), 0));
    assert!(matches!(read(&untimed.to_string()[text.len() + 1..]), Err(AnswerError::Untimed(_))));
    for answer in ["", "\n", "no line\n", &good[..good.len() - 1], &format!("x\n\n{good}"), &format!("\n{good}")] {
        assert!(matches!(read(answer), Err(AnswerError::Lines(_))), "{answer:?}");
    }
    assert_eq!(size_from_answer(b"20852014\n"), Some(20_852_014));
    for answer in ["", "\n", "7", "07\n", "7\n\n", "-7\n", "18446744073709551616\n"] {
        assert_eq!(size_from_answer(answer.as_bytes()), None, "{answer:?}");
    }
}

#[test]
fn malformed_requests_are_refused() {
    use RequestError as E;
    let good = request().to_string();
    let refused = |text: &str| AddCheckpoint::from_bytes(text.as_bytes()).unwrap_err();
    for text in
        ["", "old 1", &good["old ".len()..], &good.replacen("old 1", "old 01", 1), &good.replacen("old 1", "old -1", 1)]
    {
        assert_eq!(refused(text), E::Old, "{text:?}");
    }
    let hash = good.lines().nth(1).unwrap();
    assert_eq!(refused(&good.replacen(hash, &hash[4..], 1)), E::Proof);
    assert_eq!(refused(&good.replacen("\n\n", "\n", 1)), E::Proof, "no empty line");
    assert!(matches!(refused("old 0\n\n"), E::Checkpoint(_)));
    assert!(matches!(refused(&format!("{good}\n")), E::Checkpoint(_)));
    let mut long = request();
    long.proof = vec![[7; 32]; WITNESS_PROOF_LEN_MAX];
    assert!(AddCheckpoint::from_bytes(long.to_string().as_bytes()).is_ok());
    long.proof.push([7; 32]);
    assert_eq!(refused(&long.to_string()), E::Proof);
    assert_eq!(refused(&"x".repeat(WITNESS_REQUEST_LEN_MAX + 1)), E::TooLong(WITNESS_REQUEST_LEN_MAX + 1));
}
