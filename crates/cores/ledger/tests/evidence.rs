//! Places, histories and evidence: what they show, that nobody can change them, and that no honest node is named.

use ledger::block::build;
use ledger::checkpoint::{Checkpoint, SignedCheckpoint, origin_of};
use ledger::evidence::{Acquittal, Breach, Evidence, Part};
use ledger::handover::{Handover, HandoverError};
use ledger::history::{HistoryError, HistoryFile};
use ledger::note::{KeyKind, VerifierKey};
use ledger::place::{Place, PlaceFile};
use ledger::policy::{WITNESSED, asking, of_group, with_witnesses};
use ledger::proof::TlogProof;
use ledger::receipt::{BatchProver, CommitReceipt, Proof, Receipt, Speaker, Statements, Voucher};
use ledger::side::SideRecord;
use ledger::tree::{SmallTree, root_of};
use ledger::{Block, Cut, Entry, Frontier, Policy};
use proptest::prelude::*;
use types::command::{AdmitNode, BeginEpoch, Member, PutNode};
use types::fact::{Fact, FactKind, FactOutcome};
use types::journal::{BatchHead, RecordHeader, RecordKind};
use types::sign::Signer as _;
use types::{ClusterId, Command, CommandId, Epoch, GroupId, Incarnation, Op, OrderKey, ReplicaId, Timestamp};

use crate::common::{TestSigner, check, fact, fenced, members, order};

const DOCUMENT: &str = "../../../docs/internals/formats/evidence.md";
const CLUSTER: ClusterId = ClusterId([0xc1; 16]);

fn policy() -> Policy {
    of_group(&origin_of(CLUSTER, GroupId(1)), &members(3), 2).unwrap()
}

/// Writes of one key, each of which finds the one before it, at these timestamps.
fn writes(at: &[u64]) -> Vec<Fact> {
    let mut last = None;
    let write = |(at, counter): (&u64, u64)| {
        let mut fact = fact(FactKind::Put, order(*at, counter, 0), "cat.jpg");
        fact.detail.predecessor = last.replace(fact.order);
        fact
    };
    at.iter().zip(1..).map(write).collect()
}

/// A log of one block with these changes.
fn log(facts: &[Fact]) -> Block {
    let at = facts.iter().map(|fact| fact.order.timestamp).max().unwrap();
    let cut =
        Cut { previous: Timestamp(0), at: at.tick_end(), epoch: Epoch(1), group: GroupId(1), state_digest: [0xee; 32] };
    build(&Frontier::new(), &cut, facts).unwrap()
}

/// Its head, shown by the first of these nodes and cosigned by all of them.
fn head(block: &Block, by: &[u8]) -> SignedCheckpoint {
    let head = Checkpoint::new(&origin_of(CLUSTER, GroupId(1)), block.frontier.size(), block.root);
    let mut signed = SignedCheckpoint::sign(head, &TestSigner::new(by[0])).unwrap();
    for node in by {
        signed.cosign(&format!("node-{node}.example"), &TestSigner::new(*node), 1_700_000_000);
    }
    signed
}

fn proof(block: &Block, index: usize, by: &[u8]) -> TlogProof {
    let hashes = SmallTree::new(block.leaf_hashes.clone()).inclusion(index).unwrap();
    TlogProof::of_entry(&block.entries[index], index as u64, hashes, head(block, by).to_string())
}

/// What stands at an order key of a log.
fn place(block: &Block, order: OrderKey, by: &[u8]) -> PlaceFile {
    let orders: Vec<OrderKey> = block.entries.iter().map(|entry| Entry::from_bytes(entry).unwrap().order).collect();
    let proofs = match orders.binary_search(&order) {
        Ok(index) => vec![proof(block, index, by)],
        Err(0) => vec![proof(block, 0, by)],
        Err(above) => vec![proof(block, above - 1, by), proof(block, above, by)],
    };
    PlaceFile { order, proofs }
}

/// A batch of a node's journal.
#[derive(Clone, Copy)]
struct Life {
    node: u8,
    incarnation: u32,
    epoch: u32,
}

const FIRST: Life = Life { node: 1, incarnation: 1, epoch: 1 };

fn record(kind: RecordKind, position: u64, id: CommandId, timestamp: u64) -> RecordHeader {
    RecordHeader {
        kind,
        flags: 0,
        epoch: Epoch(1),
        position,
        id,
        timestamp: Timestamp(timestamp),
        ballot: 0,
        aux: 1,
        body_len: 0,
        body_hash: [0; 32],
    }
}

fn batch(life: Life, headers: Vec<RecordHeader>) -> BatchProver {
    let head = BatchHead {
        cluster: CLUSTER,
        group: GroupId(1),
        epoch: Epoch(life.epoch),
        replica: ReplicaId(u32::from(life.node)),
        incarnation: Incarnation(life.incarnation),
        position: headers[0].position,
        count: u32::try_from(headers.len()).unwrap(),
        previous: [0x99; 32],
        root: root_of(headers.iter().map(RecordHeader::to_bytes)),
    };
    BatchProver::new(head, TestSigner::new(life.node).sign(&head.signed_message()), headers).unwrap()
}

/// What a journal says of the command of its first record.
fn said(life: Life, headers: &[RecordHeader]) -> Part {
    Part::Records(voucher(&batch(life, headers.to_vec()), &headers[0]))
}

fn voucher(batch: &BatchProver, of: &RecordHeader) -> Voucher {
    let order = OrderKey { timestamp: of.timestamp, id: of.id, item: 0 };
    batch.voucher(&order).unwrap()
}

/// The answer of a node that has written alone.
fn receipt(node: u8, fact: &Fact, position: u64) -> Receipt {
    let OrderKey { timestamp, id, .. } = fact.order;
    let headers = vec![
        record(RecordKind::Propose, position, id, timestamp.0),
        record(RecordKind::Commit, position + 1, id, timestamp.0),
    ];
    let batch = batch(Life { node, ..FIRST }, headers);
    let entry = Entry::from_fact(fact, Epoch(1), GroupId(1)).0.to_bytes();
    let statements = Statements::sign(Speaker::after(batch.head()), &[entry], &TestSigner::new(node)).unwrap();
    Receipt::new(Proof::Commit(CommitReceipt {
        entry,
        vouchers: vec![batch.voucher(&fact.order).unwrap()],
        statement: statements.statement(0).unwrap(),
    }))
}

fn commit(receipt: &Receipt) -> Part {
    let Proof::Commit(commit) = &receipt.proof else { panic!("level") };
    Part::Commit(Box::new(commit.clone()))
}

/// Who is convicted of what, by name.
fn judged(parts: Vec<Part>) -> Vec<(String, Breach)> {
    let convicted = Evidence { parts }.judge(&policy()).unwrap();
    convicted.into_iter().map(|one| (one.witness, one.breach)).collect()
}

fn proofs(place: PlaceFile) -> Vec<Part> {
    place.proofs.into_iter().map(Part::Proof).collect()
}

#[test]
fn a_place_is_taken_or_free_for_ever() {
    let block = log(&writes(&[10, 20, 30]));
    for at in [1, 10, 15, 20, 29, 30, 31] {
        let order = order(at, at / 10, 0);
        let file = place(&block, order, &[1, 2]);
        let read = PlaceFile::from_bytes(file.to_text().as_bytes()).unwrap();
        assert_eq!(read, file);
        let is_taken = matches!(read.verify(&policy()).unwrap(), Place::Taken(_));
        assert_eq!(is_taken, at % 10 == 0, "{at}");
    }
    // What is no neighbour proves nothing, and neither does a proof for another order key.
    let mut far = place(&block, order(15, 1, 0), &[1, 2]);
    far.proofs[1] = proof(&block, 2, &[1, 2]);
    far.verify(&policy()).unwrap_err();
    let other = PlaceFile { order: order(25, 2, 0), ..place(&block, order(15, 1, 0), &[1, 2]) };
    other.verify(&policy()).unwrap_err();
    // Not even a majority can say what stands behind the last entry.
    let behind = PlaceFile { order: OrderKey::block(Timestamp(u64::MAX)), proofs: vec![proof(&block, 3, &[1, 2])] };
    behind.verify(&policy()).unwrap_err();
    place(&block, order(15, 1, 0), &[1]).verify(&policy()).unwrap_err();
    let mixed = [proof(&block, 0, &[1, 2]), proof(&block, 1, &[1, 3])];
    PlaceFile { order: order(15, 1, 0), proofs: mixed.to_vec() }.verify(&policy()).unwrap_err();
}

#[test]
fn a_history_goes_from_change_to_change() {
    let block = log(&writes(&[10, 20, 30]));
    let receipt = |index: usize| Receipt {
        proof: Proof::Included(proof(&block, index, &[1, 2])),
        name: None,
        side: Some(SideRecord::from_bytes(&block.sides[index]).unwrap()),
    };
    let whole = HistoryFile { receipts: vec![receipt(2), receipt(1), receipt(0)] };
    let read = HistoryFile::from_bytes(whole.to_text().unwrap().as_bytes()).unwrap();
    assert_eq!(read, whole);
    let history = read.verify(&policy()).unwrap();
    assert_eq!((history.changes.len(), history.before), (3, None));
    assert_eq!(history.name, Some(("photos".to_owned(), "cat.jpg".to_owned())));
    let part = HistoryFile { receipts: vec![receipt(2), receipt(1)] }.verify(&policy()).unwrap();
    assert_eq!(part.before, Some(order(10, 1, 0)));
    // One that was erased stands in the chain, and tells nothing.
    let mut erased = whole.clone();
    erased.receipts[1].side = erased.receipts[1].side.as_ref().map(SideRecord::without_readable);
    assert_eq!(erased.verify(&policy()).unwrap().changes[1].name, None);

    // Only some changes look for the object that was there before.
    let before = |kind| {
        let block = log(&[fact(kind, order(10, 1, 0), "cat.jpg")]);
        let side = Some(SideRecord::from_bytes(&block.sides[0]).unwrap());
        let receipt = Receipt { proof: Proof::Included(proof(&block, 0, &[1, 2])), name: None, side };
        HistoryFile { receipts: vec![receipt] }.verify(&policy()).unwrap().lines().pop().unwrap()
    };
    assert!(before(FactKind::Put).contains("there was no object"), "{}", before(FactKind::Put));
    assert!(before(FactKind::ObjectChange).contains("is not shown"), "{}", before(FactKind::ObjectChange));

    let gap = HistoryFile { receipts: vec![receipt(2), receipt(0)] }.verify(&policy());
    assert!(matches!(gap, Err(HistoryError::Gap(2))), "{gap:?}");
    let mut silent = whole;
    silent.receipts[1].side = None;
    assert!(matches!(silent.verify(&policy()), Err(HistoryError::Undisclosed(2))));
}

#[test]
fn who_signs_two_heads_is_named_and_nobody_else() {
    let (one, other) = (log(&writes(&[10, 20])), log(&writes(&[10, 21])));
    let heads = |a: &[u8], b: &[u8]| vec![Part::Checkpoint(head(&one, a)), Part::Checkpoint(head(&other, b))];
    let breach = || Breach::Heads(origin_of(CLUSTER, GroupId(1)), 3);
    assert_eq!(judged(heads(&[1, 2], &[3, 2])), [("r2".to_owned(), breach())]);
    assert_eq!(judged(heads(&[1, 2], &[2, 1])), [("r1".to_owned(), breach()), ("r2".to_owned(), breach())]);
    // Nobody has signed both: one side is wrong, and it is not known which.
    let opposed = Evidence { parts: heads(&[1, 2], &[3]) }.judge(&policy());
    assert!(matches!(&opposed, Err(Acquittal::Opposed(a, b)) if (a.len(), b.len()) == (2, 1)), "{opposed:?}");
    // A smaller head is no other history.
    let smaller = vec![Part::Checkpoint(head(&one, &[1])), Part::Checkpoint(head(&log(&writes(&[10])), &[1]))];
    assert!(matches!(Evidence { parts: smaller }.judge(&policy()), Err(Acquittal::Harmony)));
}

/// A checkpoint may have lines of its signer's choice: none of them spoils the file.
#[test]
fn nobody_escapes_by_what_it_writes_into_a_checkpoint() {
    let signed = |root| {
        let lines = ["-----END CHECKPOINT-----", "- -----END CHECKPOINT-----", "# -", "-", "-----BEGIN LOG PROOF-----"];
        let extensions = lines.map(str::to_owned).to_vec();
        let head = Checkpoint { extensions, ..Checkpoint::new(&origin_of(CLUSTER, GroupId(1)), 3, [root; 32]) };
        Part::Checkpoint(SignedCheckpoint::sign(head, &TestSigner::new(2)).unwrap())
    };
    let evidence = Evidence { parts: vec![signed(1), signed(2)] };
    let read = Evidence::from_bytes(evidence.to_text().as_bytes()).unwrap();
    assert_eq!(read, evidence);
    assert_eq!(read.judge(&policy()).unwrap()[0].witness, "r2");
}

/// Rows 2 and 8 of the table of attacks.
#[test]
fn who_tells_of_a_write_and_signs_a_log_without_it_is_named() {
    let facts = writes(&[10, 20, 30]);
    let told = receipt(1, &facts[1], 21);
    let with = |facts: &[Fact], by: &[u8]| {
        let mut parts = proofs(place(&log(facts), order(20, 2, 0), by));
        parts.push(commit(&told));
        parts
    };
    let without = [facts[0].clone(), facts[2].clone()];
    let breach = Breach::Outcome(order(20, 2, 0));
    assert_eq!(judged(with(&without, &[1, 2])), [("r1".to_owned(), breach.clone())]);
    assert_eq!(judged(with(&without[1..], &[2, 1])), [("r1".to_owned(), breach.clone())], "the log begins behind it");
    // Another outcome than the one that the client was told.
    let mut refused = facts.clone();
    refused[1].outcome = FactOutcome::Refused;
    assert_eq!(judged(with(&refused, &[1, 2])), [("r1".to_owned(), breach)]);
    // It has not signed that log: the others may have deceived each other.
    let opposed = Evidence { parts: with(&without, &[2, 3]) }.judge(&policy());
    assert!(matches!(opposed, Err(Acquittal::Opposed(..))), "{opposed:?}");
    // It is there; or another cluster's log has nothing there.
    assert!(matches!(Evidence { parts: with(&facts, &[1, 2]) }.judge(&policy()), Err(Acquittal::Harmony)));
}

#[test]
fn who_tells_two_clients_of_two_outcomes_is_named() {
    let done = writes(&[10]).remove(0);
    let refused = Fact { outcome: FactOutcome::Refused, ..done.clone() };
    let told = |node, fact| commit(&receipt(node, fact, 21));
    assert_eq!(judged(vec![told(1, &done), told(1, &refused)]), [("r1".to_owned(), Breach::Answers(done.order))]);
    // Of two nodes one is wrong, and it takes the log to tell which.
    let opposed = Evidence { parts: vec![told(1, &done), told(2, &refused)] }.judge(&policy());
    assert!(matches!(opposed, Err(Acquittal::Opposed(..))), "{opposed:?}");
    let mut parts = proofs(place(&log(std::slice::from_ref(&refused)), done.order, &[1, 2, 3]));
    parts.extend([told(1, &done), told(2, &refused)]);
    assert_eq!(judged(parts), [("r1".to_owned(), Breach::Outcome(done.order))]);
}

/// Rows 6 and 7: whoever kept an old receipt can show it.
#[test]
fn who_rewrites_history_is_named() {
    let (old, new) = (log(&writes(&[10, 20])), log(&writes(&[10, 30, 40, 50])));
    let mut parts = proofs(place(&new, order(20, 2, 0), &[3, 2]));
    parts.push(Part::Proof(proof(&old, 1, &[1, 2])));
    let named = judged(parts);
    assert!(matches!(&named[..], [(name, Breach::Histories(..))] if name == "r2"), "{named:?}");
}

/// Whoever cosigns heads and has seen no entry cannot know in what order they are. What stands at a place of the log it does answer for.
#[test]
fn a_witness_outside_does_not_answer_for_the_order_of_entries() {
    let outside = VerifierKey::new("node-4.example", KeyKind::Cosignature, &TestSigner::new(4).public_key()).unwrap();
    let policy = with_witnesses(&policy(), &[(outside, "https://witness.example".to_owned())], 1).unwrap();
    let named = |parts| {
        let convicted = Evidence { parts }.judge(&policy).unwrap();
        convicted.into_iter().map(|one| one.name).collect::<Vec<_>>()
    };
    let right = log(&writes(&[10, 20]));
    let mut wrong = right.clone();
    wrong.entries.swap(0, 1);
    wrong.leaf_hashes.swap(0, 1);
    wrong.root = root_of(wrong.entries.iter());
    let at = |block, index| Part::Proof(proof(block, index, &[1, 2, 4]));
    assert_eq!(named(vec![at(&wrong, 0), at(&wrong, 1)]), ["node-1.example", "node-2.example"]);
    assert_eq!(named(vec![at(&wrong, 0), at(&right, 0)]), ["node-1.example", "node-2.example", "node-4.example"]);
}

/// Rows 3 and 4.
#[test]
fn who_says_two_things_in_one_life_is_named() {
    let (id, other) = (order(0, 7, 0).id, order(0, 8, 0).id);
    let one = |kind, position, id, at| said(FIRST, &[record(kind, position, id, at)]);
    let ack = |position, at| one(RecordKind::Ack, position, id, at);
    assert_eq!(judged(vec![ack(5, 100), ack(5, 101)]), [("r1".to_owned(), Breach::Journal(5))]);
    assert_eq!(judged(vec![ack(5, 100), ack(6, 101)]), [("r1".to_owned(), Breach::Votes(id))]);
    assert_eq!(judged(vec![ack(5, 100), one(RecordKind::Ack, 5, other, 100)]), [("r1".to_owned(), Breach::Journal(5))]);
    let acquitted = |parts| matches!(Evidence { parts }.judge(&policy()), Err(Acquittal::Harmony));
    assert!(acquitted(vec![ack(5, 100), ack(5, 100)]));
    assert!(acquitted(vec![ack(5, 100), one(RecordKind::Commit, 6, id, 101)]));
    assert!(acquitted(vec![ack(5, 100), one(RecordKind::Ack, 6, other, 101)]));
    // Another epoch has another journal; what a broken disk has lost is not known after the next start.
    for life in [Life { incarnation: 2, ..FIRST }, Life { epoch: 2, ..FIRST }] {
        assert!(acquitted(vec![ack(5, 100), said(life, &[record(RecordKind::Ack, 5, id, 101)])]));
    }
    // Ballots are questions of their own.
    let accepted = |position, ballot, at| {
        let header = RecordHeader { ballot, ..record(RecordKind::Accepted, position, id, at) };
        said(FIRST, &[header])
    };
    assert!(acquitted(vec![accepted(5, 1, 100), accepted(6, 5, 101)]));
    assert_eq!(judged(vec![accepted(5, 4, 100), accepted(6, 4, 101)]), [("r1".to_owned(), Breach::Votes(id))]);
}

/// One piece of evidence of each kind, with nothing in it that is not needed.
fn examples() -> Vec<(&'static str, Evidence)> {
    let facts = writes(&[10, 20, 30]);
    let (one, other) = (log(&facts), log(&[facts[0].clone(), facts[2].clone()]));
    let mut dropped = proofs(place(&other, order(20, 2, 0), &[1, 2]));
    dropped.insert(0, commit(&receipt(1, &facts[1], 21)));
    let shorter = log(&facts[..2]);
    let votes = [100, 101].map(|at| said(FIRST, &[record(RecordKind::Ack, at, facts[0].order.id, at)]));
    let refused = Fact { outcome: FactOutcome::Refused, ..facts[0].clone() };
    let kinds = [
        ("answers", vec![commit(&receipt(1, &facts[0], 21)), commit(&receipt(1, &refused, 21))]),
        ("heads", vec![Part::Checkpoint(head(&shorter, &[1, 2])), Part::Checkpoint(head(&other, &[3, 2]))]),
        ("outcome", dropped),
        ("histories", vec![Part::Proof(proof(&one, 1, &[1, 2])), Part::Proof(proof(&other, 1, &[2]))]),
        ("votes", votes.to_vec()),
    ];
    kinds.into_iter().map(|(name, parts)| (name, Evidence { parts }.reduced(&policy()).unwrap())).collect()
}

#[test]
fn no_byte_of_evidence_can_be_changed() {
    for (kind, evidence) in examples() {
        let text = evidence.to_text();
        assert_eq!(Evidence::from_bytes(text.as_bytes()).unwrap(), evidence, "{kind}");
        let convicted = evidence.judge(&policy()).unwrap();
        assert_eq!(convicted.len(), 1, "{kind}: {convicted:?}");
        assert_eq!(evidence.reduced(&policy()).unwrap(), evidence, "{kind}");
        let first = text.find("-----BEGIN").unwrap();
        for at in (first..text.len() - 1).filter(|at| text.as_bytes()[*at] != b'\n' || text.as_bytes()[at + 1] != b'\n')
        {
            for bit in [1, 4, 32] {
                let mut bad = text.clone().into_bytes();
                bad[at] ^= bit;
                let judged = Evidence::from_bytes(&bad).map(|evidence| evidence.judge(&policy()));
                assert!(!matches!(judged, Ok(Ok(_))), "{kind}, byte {at}, bit {bit}: {judged:?}");
            }
        }
        // Nor is any part of it too much.
        for at in 0..evidence.parts.len() {
            let mut less = evidence.clone();
            less.parts.remove(at);
            less.judge(&policy()).unwrap_err();
        }
    }
}

#[test]
fn whatever_was_kept_is_read() {
    let block = log(&writes(&[10, 20]));
    let place = place(&block, order(15, 1, 0), &[1, 2]);
    let header = base64(&receipt(1, &writes(&[10])[0], 21).to_bytes().unwrap());
    for (bytes, parts) in [
        (place.to_text(), 2),
        (head(&block, &[1]).to_string(), 1),
        (place.proofs[0].to_string(), 1),
        (header, 1),
        (Evidence { parts: vec![Part::Checkpoint(head(&block, &[1]))] }.to_text(), 1),
    ] {
        assert_eq!(Part::all_of(bytes.as_bytes()).unwrap().len(), parts, "{bytes}");
    }
    Part::all_of(b"what is this").unwrap_err();
}

fn base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// The examples of `docs/internals/formats/evidence.md`.
#[test]
fn evidence_document() {
    let file = place(&log(&writes(&[10, 30])), order(20, 2, 0), &[1, 2]);
    check(DOCUMENT, "place", &file.to_text());
    check(DOCUMENT, "place-sentence", &file.verify(&policy()).unwrap().sentence());
    check(DOCUMENT, "policy", &policy().to_string());
    for (kind, evidence) in examples().into_iter().filter(|(kind, _)| ["heads", "outcome", "votes"].contains(kind)) {
        check(DOCUMENT, kind, &evidence.to_text());
        let read = Evidence::from_bytes(fenced(DOCUMENT, kind).as_bytes()).unwrap();
        let convicted = read.judge(&policy()).unwrap();
        check(DOCUMENT, &format!("{kind}-sentence"), &convicted[0].to_string());
    }
}

proptest! {
    /// Members that grow one log, cut it here and there, answer and go on: whatever of it is brought together accuses nobody.
    #[test]
    fn an_honest_history_accuses_nobody(
        steps in prop::collection::vec((1_u64..20, any::<bool>()), 2..12),
        picks in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 1_u8..4, 0_u8..4), 2..10),
    ) {
        let at: Vec<u64> = steps.iter().scan(0, |at, (step, _)| { *at += step; Some(*at) }).collect();
        let facts = writes(&at);
        let blocks: Vec<Block> = blocks(&facts, &steps);
        let entries: Vec<[u8; Entry::LEN]> = blocks.iter().flat_map(|block| block.entries.clone()).collect();
        let leaves = blocks.iter().flat_map(|block| block.leaf_hashes.clone()).collect::<Vec<_>>();
        let mut parts = Vec::new();
        for (what, which, node, kind) in picks {
            let size = usize::try_from(which.get(&blocks).frontier.size()).unwrap();
            let tree = SmallTree::new(leaves[..size].to_vec());
            let head = Checkpoint::new(&origin_of(CLUSTER, GroupId(1)), size as u64, tree.root());
            let signed = SignedCheckpoint::sign(head, &TestSigner::new(node)).unwrap();
            let index = what.index(size);
            parts.push(match kind {
                0 => Part::Checkpoint(signed),
                1 => {
                    let position = 1 + 2 * what.index(facts.len()) as u64;
                    commit(&receipt(node, what.get(&facts), position))
                }
                _ => Part::Proof(TlogProof::of_entry(
                    &entries[index], index as u64, tree.inclusion(index).unwrap(), signed.to_string(),
                )),
            });
        }
        let judged = Evidence { parts }.judge(&policy());
        prop_assert!(matches!(judged, Err(Acquittal::Harmony)), "{judged:?}");
    }
}

/// The same changes, cut where `steps` says so and at the end.
fn blocks(facts: &[Fact], steps: &[(u64, bool)]) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let (mut first, mut previous, mut frontier) = (0, Timestamp(0), Frontier::new());
    for (at, (_, is_cut)) in steps.iter().enumerate() {
        if !is_cut && at + 1 < steps.len() {
            continue;
        }
        let cut = facts[at].order.timestamp;
        let to = Cut { previous, at: cut, epoch: Epoch(1), group: GroupId(1), state_digest: [0; 32] };
        let block = build(&frontier, &to, &facts[first..=at]).unwrap();
        (first, previous, frontier) = (at + 1, cut, block.frontier.clone());
        blocks.push(block);
    }
    blocks
}

/// A node is put into the directory with this outcome, and nodes 1, 2 and 4 become the members.
fn handover(member: Member, outcome: FactOutcome, by: &[u8]) -> Handover {
    let node = Op::PutNode(PutNode { member, region: String::new(), mesh: String::new(), label: String::new() });
    handover_by(node, outcome, by)
}

fn handover_by(node: Op, outcome: FactOutcome, by: &[u8]) -> Handover {
    let of = |kind, at, op| {
        let command = Command {
            salt: [1; 32],
            principal: String::new(),
            request: None,
            op,
            judged: Vec::new(),
            logic: 0,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        };
        let mut fact = fact(kind, order(at, at, 0), if kind == FactKind::NodePut { "4" } else { "" });
        fact.detail.configuration = Some(command.to_bytes().unwrap());
        fact
    };
    let epoch = Op::BeginEpoch(BeginEpoch { membership: Vec::new(), members: [1, 2, 4].map(ReplicaId).to_vec() });
    let block = log(&[Fact { outcome, ..of(FactKind::NodePut, 1, node) }, of(FactKind::EpochBegin, 2, epoch)]);
    let receipt = |index: usize| Receipt {
        side: Some(SideRecord::from_bytes(&block.sides[index]).unwrap()),
        ..Receipt::new(Proof::Included(proof(&block, index, by)))
    };
    Handover { receipts: vec![receipt(1), receipt(0)] }
}

fn to_the_fourth(by: &[u8]) -> Handover {
    handover(members(4).remove(3), FactOutcome::Applied, by)
}

#[test]
fn only_a_majority_of_the_members_hands_over() {
    let good = to_the_fourth(&[4, 1, 2]);
    check(DOCUMENT, "handover", &good.to_text().unwrap());
    let (epoch, next) =
        Handover::from_bytes(fenced(DOCUMENT, "handover").as_bytes()).unwrap().follow(&policy()).unwrap();
    check(DOCUMENT, "handover-policy", &next.to_string());
    assert_eq!(epoch, Epoch(2));
    assert!(matches!(good.follow(&next), Err(HandoverError::Old(_))));
    let elsewhere = of_group("elsewhere.example/log", &members(3), 2).unwrap();
    assert!(matches!(good.follow(&elsewhere), Err(HandoverError::Foreign)));

    let refusal = |handover: Handover| handover.follow(&policy()).unwrap_err();
    assert!(matches!(refusal(to_the_fourth(&[4, 1])), HandoverError::Quorum(_)), "one thief, and a node of his own");
    assert!(matches!(refusal(to_the_fourth(&[1, 3])), HandoverError::Verify(..)), "too few of the new members");
    let refused = handover(members(4).remove(3), FactOutcome::Refused, &[1, 2]);
    assert!(matches!(refusal(refused), HandoverError::Misplaced(2)));
    let other_key = |replica| Member { replica: ReplicaId(replica), ..members(5).remove(4) };
    assert!(matches!(refusal(handover(other_key(2), FactOutcome::Applied, &[1, 2])), HandoverError::Key(ReplicaId(2))));
    assert!(matches!(refusal(Handover { receipts: good.receipts[..1].to_vec() }), HandoverError::Key(ReplicaId(4))));
    // An admission that is repeated with another key stands in an honest log.
    let (region, mesh, label) = Default::default();
    let again = AdmitNode {
        token: [1; 32],
        expires_s: 1,
        identity: [2; 32],
        key: other_key(4).key,
        region,
        mesh,
        label,
        succeeds: None,
    };
    assert!(matches!(
        refusal(handover_by(Op::AdmitNode(again), FactOutcome::Applied, &[1, 2])),
        HandoverError::Misplaced(2)
    ));
    // The true beginning of the epoch, and the newcomer's key out of a log that the thief has made up.
    let mut mixed = handover(other_key(4), FactOutcome::Applied, &[1, 5]);
    mixed.receipts[0] = to_the_fourth(&[1, 2]).receipts.remove(0);
    assert!(matches!(refusal(mixed), HandoverError::Misplaced(2)));
}

#[test]
fn no_changed_byte_of_a_handover_gives_other_members() {
    let good = to_the_fourth(&[1, 2]);
    let (trusted, next) = (policy(), good.follow(&policy()).unwrap());
    for (number, receipt) in good.receipts.iter().enumerate() {
        let bytes = receipt.to_bytes().unwrap();
        for at in 0..bytes.len() {
            let (mut bytes, mut changed) = (bytes.clone(), good.clone());
            bytes[at] ^= 1;
            let Ok(receipt) = Receipt::from_bytes(&bytes) else { continue };
            changed.receipts[number] = receipt;
            assert!(changed.follow(&trusted).ok().is_none_or(|other| other == next), "byte {at} of receipt {number}");
        }
    }
}

#[test]
fn new_members_are_held_to_the_same_witnesses() {
    let key = VerifierKey::new("witness.example", KeyKind::Cosignature, &TestSigner::new(9).public_key()).unwrap();
    let strict = |policy: &Policy| {
        asking(&with_witnesses(policy, &[(key.clone(), "https://witness.example".to_owned())], 1).unwrap(), WITNESSED)
            .unwrap()
    };
    let follow = |trusted: &Policy| to_the_fourth(&[1, 2]).follow(trusted).unwrap().1;
    assert_eq!(follow(&strict(&policy())), strict(&follow(&policy())));
}
