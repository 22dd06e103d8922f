//! The table of attacks (`docs/internals/ledger.md`), as far as something signed is in them: each is played, and ends with a file that names the guilty and
//! nobody else, or with nothing, where nothing shows it. Whoever is not guilty gives everything that it has ever signed.

mod group;

use std::path::Path;
use std::sync::Arc;

use group::{Group, Key, policy};
use ledger::SignedCheckpoint;
use ledger::evidence::{Acquittal, Breach, Evidence, Part, PartError};
use ledger::place::Place;
use ledger::policy::{WITNESSED, asking, with_witnesses};
use ledger::receipt::{Level, Receipt};
use ledger::witness::{AddCheckpoint, cosignature_from_answer};
use types::sign::MlDsaSigner;
use witness::{Folder, Refusal, Signers, Witness};

const SECRET: u8 = 0;

/// A group that has written something, the same in every run.
fn begun(count: u32) -> Group {
    let mut group = Group::new(SECRET, count);
    group.write(1, "before");
    group
}

/// Makes a file of what was signed, and reads it as somebody does who has only that and the policy.
fn convicted(count: u32, parts: Vec<Part>) -> Vec<(String, Breach)> {
    let policy = policy(SECRET, count);
    let text = Evidence { parts }.reduced(&policy).unwrap().to_text();
    let read = Evidence::from_bytes(text.as_bytes()).unwrap();
    let mut named: Vec<_> = read.judge(&policy).unwrap().into_iter().map(|one| (one.witness, one.breach)).collect();
    named.sort_by(|one, other| one.0.cmp(&other.0));
    named
}

fn names(count: u32, parts: Vec<Part>) -> Vec<String> {
    convicted(count, parts).into_iter().map(|(name, _)| name).collect()
}

fn acquitted(parts: Vec<Part>) -> Acquittal {
    Evidence { parts }.judge(&policy(SECRET, 3)).unwrap_err()
}

fn has_quorum(receipt: &Receipt) -> bool {
    let Level::Commit { has_quorum, .. } = receipt.verify(&policy(SECRET, 3)).unwrap().level else { panic!("level") };
    has_quorum
}

fn all<const N: usize>(parts: [Vec<Part>; N]) -> Vec<Part> {
    parts.into_iter().flatten().collect()
}

/// Without liars everything fits together, also where one was cut off.
#[test]
fn honest_members_are_not_named() {
    let mut group = begun(3);
    group.part(&[3]);
    group.write(1, "one");
    group.write(2, "two");
    let words = group.words(&[1, 2, 3]);
    assert!(words.len() > 30, "{}", words.len());
    assert!(matches!(acquitted(words), Acquittal::Harmony));
}

/// Row 2.
#[test]
fn who_answers_without_a_commit_is_named() {
    let (mut real, mut pretended) = (begun(3), begun(3));
    let lost = pretended.write(1, "lost");
    let order = pretended.order_of(1, lost);
    real.write(2, "real");
    let receipt = pretended.answer(1, lost, &[]);
    assert!(!has_quorum(&receipt), "whoever looks at it sees that it is the word of one");
    let place = real.place(order, &[2, 1, 3]);
    assert!(matches!(place.verify(&policy(SECRET, 3)).unwrap(), Place::Free(..)));
    let proofs = place.proofs.into_iter().map(Part::Proof).collect();
    assert_eq!(convicted(3, all([vec![receipt.into()], proofs])), [("r1".to_owned(), Breach::Outcome(order))]);
    assert_eq!(names(3, all([pretended.words(&[1]), real.words(&[1, 2, 3])])), ["r1"]);
}

/// Row 3.
#[test]
fn a_coordinator_that_proposes_two_things_is_named() {
    let (mut one, mut other) = (begun(3), begun(3));
    one.part(&[3]);
    other.part(&[2]);
    assert_eq!(one.write(1, "one"), other.write(1, "other"), "it is the same command, to each of them");
    // Those whom it deceived have one log each, and neither can tell who is wrong.
    assert!(matches!(acquitted(all([one.heads(&[2]), other.heads(&[3])])), Acquittal::Opposed(..)));
    assert_eq!(names(3, all([one.words(&[1, 2]), other.words(&[1, 3])])), ["r1"]);
}

/// Row 4.
#[test]
fn who_votes_twice_is_named() {
    let (mut one, mut other) = (begun(3), begun(3));
    // In the other life its clock is ahead, and a write of its own is in the way: it votes for a later time.
    other.set_clock(2, 200);
    other.go_on();
    one.go_on();
    other.write_as(2, "", "one");
    let id = one.write(1, "one");
    assert_eq!(other.write(1, "one"), id);
    assert_ne!(one.order_of(1, id), other.order_of(1, id));
    let votes = |group: &Group| {
        let words = group.words(&[2]).into_iter();
        words.filter(|part| matches!(part, Part::Records(_))).collect::<Vec<_>>()
    };
    let named = convicted(3, all([votes(&one), votes(&other)]));
    assert!(matches!(&named[..], [(name, Breach::Journal(_) | Breach::Votes(_))] if name == "r2"), "{named:?}");
    assert_eq!(names(3, all([one.words(&[1, 2, 3]), votes(&other)])), ["r2"]);
}

/// Rows 5 and 13: one key, in the hands of its owner or of a thief, is one vote.
#[test]
fn a_false_head_of_one_is_refused_and_names_it() {
    let (mut real, mut false_one) = (begun(3), begun(3));
    let (right, forged) = (real.write(1, "right"), false_one.write(1, "forged"));
    real.place(real.order_of(1, right), &[1, 2]).verify(&policy(SECRET, 3)).unwrap();
    false_one.place(false_one.order_of(1, forged), &[3]).verify(&policy(SECRET, 3)).unwrap_err();
    let head = || vec![Part::Checkpoint(false_one.head(&[3]))];
    assert_eq!(names(3, all([head(), real.words(&[1, 2, 3])])), ["r3"]);
    // If it signs nothing else, one side is wrong, and a majority says which: that convicts nobody.
    assert!(matches!(acquitted(all([head(), real.heads(&[1, 2])])), Acquittal::Opposed(..)));
}

/// Row 6: a partition, and one member on both sides of it.
#[test]
fn who_signs_on_both_sides_of_a_partition_is_named() {
    let (mut one, mut other) = (begun(3), begun(3));
    one.part(&[3]);
    other.part(&[1]);
    let (left, right) = (one.write(1, "left"), other.write(3, "right"));
    for (group, by, id) in [(&one, [1, 2], left), (&other, [3, 2], right)] {
        group.place(group.order_of(by[0], id), &by).verify(&policy(SECRET, 3)).unwrap();
    }
    let heads = vec![Part::Checkpoint(one.head(&[1, 2])), Part::Checkpoint(other.head(&[3, 2]))];
    assert!(matches!(&convicted(3, heads)[..], [(name, Breach::Heads(..))] if name == "r2"));
    assert_eq!(names(3, all([one.words(&[1, 2]), other.words(&[2, 3])])), ["r2"]);
}

/// Rows 7 and 9: a majority shows one history to one client, and another to the next. Each of them sees nothing.
#[test]
fn a_majority_with_two_histories_is_named_once_both_are_in_one_hand() {
    let (mut old, mut new) = (begun(3), begun(3));
    let first = old.write(1, "first");
    new.part(&[3]);
    let second = new.write(2, "second");
    new.write(1, "third");
    let seen = |group: &Group, by: u32, id| {
        let place = group.place(group.order_of(by, id), &[1, 2]);
        place.verify(&policy(SECRET, 3)).unwrap();
        place.proofs.into_iter().map(Part::Proof).collect::<Vec<_>>()
    };
    let (one, other) = (seen(&old, 1, first), seen(&new, 2, second));
    assert!(matches!(acquitted(one.clone()), Acquittal::Harmony));
    assert!(matches!(acquitted(other.clone()), Acquittal::Harmony));
    assert_eq!(names(3, all([one, other])), ["r1", "r2"]);
    assert_eq!(names(3, all([old.words(&[1, 2, 3]), new.words(&[1, 2])])), ["r1", "r2"]);
}

struct MlDsaKey(ml_dsa::SigningKey<ml_dsa::MlDsa44>, Vec<u8>);

impl MlDsaSigner for MlDsaKey {
    fn public_key(&self) -> &[u8] {
        &self.1
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        ml_dsa::Signer::sign(&self.0, message).encode().to_vec()
    }
}

/// A witness outside the group, which knows its policy.
fn witness(root: &Path) -> Witness {
    let key = ml_dsa::SigningKey::from_seed(&[9; 32].into());
    let public = ml_dsa::Keypair::verifying_key(&key).encode().to_vec();
    let signers = Signers { ml_dsa: Arc::new(MlDsaKey(key, public)), ed25519: Arc::new(Key::new(9, 0)) };
    let folder = Folder::open(root).unwrap();
    std::fs::write(root.join("witness.key"), "it exists").unwrap();
    std::fs::write(root.join("logs/log"), policy(SECRET, 3).to_string()).unwrap();
    Witness::new(folder, Some("witness.example/1"), signers).unwrap()
}

fn ask(witness: &Witness, old: u64, head: &SignedCheckpoint) -> Result<String, Refusal> {
    let request = AddCheckpoint { old, proof: Vec::new(), checkpoint: head.clone() };
    witness.add(request.to_string().as_bytes(), 1_700_000_000)
}

/// Rows 7, 9 and 14: a witness cosigns one history only, and keeps what convicts those who have signed two.
#[test]
fn a_witness_sees_a_second_history() {
    let (mut old, mut new) = (begun(3), begun(3));
    old.write(1, "first");
    new.write(2, "second");
    let folder = tempfile::tempdir().unwrap();
    let witness = witness(folder.path());
    let refused = |refusal: Result<String, Refusal>| refusal.unwrap_err().status();
    assert_eq!(refused(ask(&witness, 0, &new.head(&[3]))), 403, "one key has nothing cosigned");
    ask(&witness, 0, &old.head(&[1, 2, 3])).unwrap();
    let size = old.head(&[1]).checkpoint().size;
    assert_eq!(refused(ask(&witness, size, &new.head(&[1, 2]))), 422);
    let kept = std::fs::read_dir(folder.path().join("refused")).unwrap();
    let kept = kept.flat_map(|file| Part::all_of(&std::fs::read(file.unwrap().path()).unwrap()).unwrap());
    assert_eq!(names(3, kept.collect()), ["r1", "r2"]);
}

/// Row 18: whoever can forge Ed25519 can sign as everybody, but not as a witness with a key of another kind. What is forged convicts the innocent, too.
#[test]
fn forged_signatures_need_a_witness_that_cannot_be_forged() {
    let (mut old, mut forged) = (begun(3), begun(3));
    old.write(1, "first");
    forged.write(1, "forged");
    let (folder, mut head) = (tempfile::tempdir().unwrap(), old.head(&[1, 2, 3]));
    let witness = witness(folder.path());
    let answer = ask(&witness, 0, &head).unwrap();
    let key = witness.keys()[0].clone();
    head.push(cosignature_from_answer(head.note().text(), answer.as_bytes(), &key).unwrap());
    let policy = with_witnesses(&policy(SECRET, 3), &[(key, "https://witness.example".to_owned())], 1).unwrap();
    let forged_head = forged.head(&[1, 2, 3]);
    policy.check(forged_head.to_string().as_bytes()).unwrap();
    let strict = asking(&policy, WITNESSED).unwrap();
    strict.check(head.to_string().as_bytes()).unwrap();
    strict.check(forged_head.to_string().as_bytes()).unwrap_err();
    assert_eq!(names(3, vec![Part::Checkpoint(head), Part::Checkpoint(forged_head)]), ["r1", "r2", "r3"]);
}

/// Row 8.
#[test]
fn a_majority_that_drops_a_write_is_named_by_its_receipt_and_its_journals() {
    let (mut promised, mut real) = (begun(3), begun(3));
    let id = promised.write(1, "promised");
    let order = promised.order_of(1, id);
    real.write(3, "real");
    let receipt = promised.answer(1, id, &[2]);
    assert!(has_quorum(&receipt));
    let proofs: Vec<Part> = real.place(order, &[3, 1, 2]).proofs.into_iter().map(Part::Proof).collect();
    // Who has only vouched has said nothing of the outcome: against that one it takes its journal, which the third has read.
    assert_eq!(names(3, all([vec![receipt.clone().into()], proofs.clone()])), ["r1"]);
    assert_eq!(names(3, all([vec![receipt.into()], proofs, real.words(&[1, 2, 3])])), ["r1", "r2"]);
}

/// Row 11: a lone node goes on from a backup. It has forgotten what it signed, which nothing tells from a lie.
#[test]
fn who_goes_on_from_a_backup_is_named() {
    let (mut lost, mut restored) = (begun(1), begun(1));
    lost.write(1, "after the backup");
    restored.write(1, "after the restore");
    assert_eq!(names(1, all([lost.heads(&[1]), restored.heads(&[1])])), ["r1"]);
}

/// Row 12: one executes something else than the others, and signs that.
#[test]
fn nobody_is_blamed_for_a_divergence() {
    let (mut right, mut wrong) = (begun(3), begun(3));
    right.write(1, "right");
    wrong.write(1, "wrong");
    let opposed = acquitted(all([right.words(&[1, 2]), wrong.heads(&[3])]));
    assert!(matches!(&opposed, Acquittal::Opposed(..)), "{opposed:?}");
}

/// Row 15.
#[test]
fn a_forged_group_counts_for_nothing() {
    let mut forged = Group::new(100, 3);
    let id = forged.write(1, "forged");
    let place = forged.place(forged.order_of(1, id), &[1, 2, 3]);
    place.verify(&policy(100, 3)).unwrap();
    place.verify(&policy(SECRET, 3)).unwrap_err();
    let proofs = place.proofs.into_iter().map(Part::Proof).collect();
    assert!(matches!(acquitted(proofs), Acquittal::Part(1, PartError::Unsigned)));
}

/// Row 16: that a client has asked for a write is the word of the node that took it.
#[test]
fn nothing_shows_that_a_client_never_asked() {
    let mut group = begun(3);
    let id = group.write_as(1, "alice", "never asked for");
    group.go_on();
    let receipt = group.receipt(group.order_of(1, id), &[1, 2, 3]);
    let verified = receipt.verify(&policy(SECRET, 3)).unwrap();
    assert_eq!(verified.readable.unwrap().detail.principal, "alice");
    assert!(matches!(acquitted(group.words(&[1, 2, 3])), Acquittal::Harmony));
}

/// Row 17.
#[test]
fn a_clock_that_lies_takes_no_writes() {
    let mut group = begun(3);
    assert!(group.takes_writes(1));
    group.set_clock(1, 3_600_000);
    // Its reading follows by an eighth: 500 ms are too much, which takes 4 s.
    for _ in 0..5 {
        group.go_on();
    }
    assert!(!group.takes_writes(1), "its timestamps would lie an hour ahead");
    assert!(group.takes_writes(2));
}

const TABLE: &str = include_str!("../../../../../docs/internals/ledger.md");

/// Each row of the table names tests that show it, and they are there.
#[test]
fn the_table_names_tests_that_are_there() {
    let docs = Path::new("../../../docs/internals");
    for row in 1..=20 {
        let line = TABLE.lines().find(|line| line.starts_with(&format!("| {row} |"))).unwrap();
        let tests: Vec<(&str, &str)> =
            line.split("[`").skip(1).filter_map(|link| link.split_once(')')?.0.split_once("`](")).collect();
        assert!(!tests.is_empty(), "row {row}");
        for (name, path) in tests {
            let source = std::fs::read_to_string(docs.join(path)).unwrap();
            let function = name.rsplit("::").next().unwrap();
            assert!(source.contains(&format!("fn {function}(")), "row {row}: {path} has no {name}");
        }
    }
}
