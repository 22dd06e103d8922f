//! What makes this crate fit for an audit: its size, and that it does its work alone, on what the documents show.
#![allow(clippy::unwrap_used)]

mod snapshot;

use verify::receipt::Level;
use verify::{Policy, Receipt};

const SOURCES: [&str; 11] = [
    include_str!("../src/lib.rs"),
    include_str!("../src/checkpoint.rs"),
    include_str!("../src/commit.rs"),
    include_str!("../src/cosignature.rs"),
    include_str!("../src/entry.rs"),
    include_str!("../src/note.rs"),
    include_str!("../src/policy.rs"),
    include_str!("../src/proof.rs"),
    include_str!("../src/receipt.rs"),
    include_str!("../src/side.rs"),
    include_str!("../src/tree.rs"),
];
/// The check of a receipt uses none of these.
const SNAPSHOT_SOURCES: [&str; 4] = [
    include_str!("../src/snapshot.rs"),
    include_str!("../src/snapshot/content.rs"),
    include_str!("../src/snapshot/layout.rs"),
    include_str!("../src/snapshot/leaf.rs"),
];
const LINES_MAX: usize = 1_550;
const SNAPSHOT_LINES_MAX: usize = 450;

#[test]
fn small_enough_to_audit() {
    let modules = SOURCES[0].lines().filter(|line| line.starts_with("pub mod ")).count();
    assert_eq!(modules, SOURCES.len(), "every source is counted");
    let modules = SNAPSHOT_SOURCES[0].lines().filter(|line| line.starts_with("mod ")).count();
    assert_eq!(modules + 1, SNAPSHOT_SOURCES.len(), "every source is counted");
    let is_code = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with("//");
    for (sources, lines_max) in [(&SOURCES[..], LINES_MAX), (&SNAPSHOT_SOURCES[..], SNAPSHOT_LINES_MAX)] {
        let lines: usize = sources.iter().map(|source| source.lines().filter(is_code).count()).sum();
        assert!(lines <= lines_max, "{lines} lines of code");
    }
}

const LEDGER: &str = include_str!("../../../docs/internals/formats/ledger.md");
const RECEIPT: &str = include_str!("../../../docs/internals/formats/receipt.md");

/// What stands in a document between two texts.
fn between<'a>(document: &'a str, start: &str, end: &str) -> &'a str {
    document.split_once(start).unwrap().1.split_once(end).unwrap().0
}

fn policy() -> Policy {
    Policy::from_bytes(between(LEDGER, "```policy\n", "```").as_bytes()).unwrap()
}

fn commit_receipt() -> Vec<u8> {
    let hex = between(RECEIPT, "```vectors\ncommit receipt = ", "\n");
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn the_documents_receipt_holds_and_no_byte_of_it_can_be_changed() {
    let good = commit_receipt();
    let verified = Receipt::from_bytes(&good).unwrap().verify(&policy()).unwrap();
    assert_eq!((verified.entry.kind(), verified.entry.outcome()), (1, 0));
    assert!(matches!(&verified.level, Level::Commit { stated_by, .. } if stated_by == "node-1.example"));
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        let holds = Receipt::from_bytes(&bad).is_ok_and(|receipt| receipt.verify(&policy()).is_ok());
        assert!(!holds, "byte {at}");
    }
}

#[test]
fn the_documents_checkpoint_holds() {
    let checkpoint = between(LEDGER, "```checkpoint\n", "```");
    let accepted = policy().check(checkpoint.as_bytes()).unwrap();
    assert_eq!((accepted.checkpoint.size, accepted.cosigned.len()), (3, 1));
    policy().check(checkpoint.replacen("\n3\n", "\n4\n", 1).as_bytes()).unwrap_err();
}
