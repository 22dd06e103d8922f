//! Several groups: no group certifies another's log, and the root's ledger leads to each group's first policy.

use ledger::block::build;
use ledger::checkpoint::{Checkpoint, SignedCheckpoint, origin_of};
use ledger::founding::{FoundingError, first_policy};
use ledger::policy::{of_epoch, of_group};
use ledger::receipt::{Proof, Receipt};
use ledger::tree::SmallTree;
use ledger::{Cut, Frontier, Policy, ReceiptFile, SideRecord, TlogProof, origin};
use types::command::{Member, PutNode};
use types::fact::{Fact, FactKind, FactOutcome};
use types::groups::{Founding, GroupOp};
use types::sign::Signer as _;
use types::{ClusterId, Command, Epoch, GroupId, Timestamp};

use crate::common::{TestSigner, fact, order};

const CLUSTER: ClusterId = ClusterId([0xc1; 16]);

/// The only member of a group, whose private key is the group's number 32 times.
fn member(group: u8) -> Member {
    let replica = GroupId(group.into()).first_replica();
    Member { replica, name: format!("node-{group}.example"), key: TestSigner::new(group).public_key() }
}

fn log_of(group: u8) -> String {
    origin_of(CLUSTER, GroupId(group.into()))
}

fn policy(group: u8) -> Policy {
    of_group(&log_of(group), &[member(group)], 1).unwrap()
}

/// A receipt whose entry names the group `named`, in the log of `log`, cosigned by the member of `cosigner`.
fn receipt(fact: &Fact, (named, log, cosigner): (u8, u8, u8)) -> Receipt {
    let (at, group) = (fact.order.timestamp.tick_end(), GroupId(named.into()));
    let cut = Cut { previous: Timestamp(0), at, epoch: Epoch(1), group, state_digest: [0; 32] };
    let block = build(&Frontier::new(), &cut, std::slice::from_ref(fact)).unwrap();
    let head = Checkpoint::new(&log_of(log), block.frontier.size(), block.root);
    let mut signed = SignedCheckpoint::sign(head, &TestSigner::new(log)).unwrap();
    signed.cosign(&member(cosigner).name, &TestSigner::new(cosigner), 1_700_000_000);
    let hashes = SmallTree::new(block.leaf_hashes.clone()).inclusion(0).unwrap();
    let proof = Proof::Included(TlogProof::of_entry(&block.entries[0], 0, hashes, signed.to_string()));
    Receipt { side: Some(SideRecord::from_bytes(&block.sides[0]).unwrap()), ..Receipt::new(proof) }
}

#[test]
fn an_entry_verifies_only_in_the_log_of_its_own_group() {
    let put = fact(FactKind::Put, order(5, 1, 0), "cat.jpg");
    let honest = receipt(&put, (2, 2, 2));
    assert!(honest.verify(&policy(2)).is_ok() && honest.verify(&policy(1)).is_err());
    let file = ReceiptFile { receipt: honest, untrusted_policy: None }.to_text().unwrap();
    assert_eq!(origin::claimed_by(file.as_bytes()), Some(log_of(2)));
    assert!(receipt(&put, (1, 2, 2)).verify(&policy(2)).is_err(), "group 2 speaks in the name of the root");

    // One key of the root and the quorum of group 2 must not make a checkpoint of the root.
    let first_line = policy(1).to_string().lines().next().unwrap().to_owned();
    let merged = Policy::from_bytes(format!("{first_line}\n{}", policy(2)).as_bytes()).unwrap();
    assert!(origin::mixes_groups(&merged) && !origin::mixes_groups(&policy(2)));
    let Proof::Included(proof) = receipt(&put, (1, 1, 2)).proof else { unreachable!() };
    assert!(merged.check(proof.checkpoint.as_bytes()).is_err());
}

#[test]
fn only_an_applied_founding_in_the_ledger_of_the_root_gives_a_policy() {
    let founder = PutNode { member: member(3), region: String::new(), mesh: String::new(), label: String::new() };
    let op = GroupOp::Found(Founding { group: GroupId(3), founder, epoch: Epoch(4) }).into();
    let (principal, judged) = (String::new(), Vec::new());
    let command = Command {
        salt: [1; 32],
        principal,
        request: None,
        op,
        judged,
        logic: 0,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    };
    let mut found = fact(FactKind::BucketConfigure, order(5, 1, 0), "group/3");
    found.detail.configuration = Some(command.to_bytes().unwrap());

    let expected = of_epoch(&log_of(3), &[member(3)], (Epoch(4), &[member(3).replica]), 1).unwrap();
    assert_eq!(first_policy(&receipt(&found, (1, 1, 1)), &policy(1), GroupId(3)).unwrap(), expected);
    let other_group = first_policy(&receipt(&found, (1, 1, 1)), &policy(1), GroupId(2));
    assert!(matches!(other_group, Err(FoundingError::OtherEntry)));
    let by_sibling = first_policy(&receipt(&found, (2, 2, 2)), &policy(2), GroupId(3));
    assert!(matches!(by_sibling, Err(FoundingError::NotRoot)));
    let unsigned = first_policy(&receipt(&found, (1, 1, 2)), &policy(1), GroupId(3));
    assert!(matches!(unsigned, Err(FoundingError::Verify(_))));
    let refused = Fact { outcome: FactOutcome::Refused, ..found };
    assert!(first_policy(&receipt(&refused, (1, 1, 1)), &policy(1), GroupId(3)).is_err());
}
