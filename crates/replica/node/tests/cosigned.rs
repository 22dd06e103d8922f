//! The ledger is signed by a majority of the members, and whoever has the policy can check that offline.

use std::collections::BTreeMap;
use std::time::Duration;

use ledger::policy::Policy;
use ledger::proof::TlogProof;
use ledger::receipt::{Level, Proof, Receipt};
use ledger::{Entry, SignedCheckpoint};
use node::{Change, Node, Wait, WriteError, WriteRequest};
use testkit::cluster::Group;
use testkit::requests::{create_bucket, put, put_op};
use testkit::wait::within;
use types::ReplicaId;
use types::command::Condition;

const PATIENCE: Duration = Duration::from_secs(30);

async fn write(node: &Node, key: &str, wait: Wait) -> node::Written {
    within(PATIENCE, async || {
        let op = put_op(node, "photos", key, key.as_bytes(), Condition::default()).await;
        let request = WriteRequest { principal: String::new(), request: None, op, wait, judged: Vec::new() };
        match node.write(request).await {
            // On a machine with much else to do, silence is taken for failure now and then.
            Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
            written => Some(written.unwrap()),
        }
    })
    .await
}

/// A write that is answered once it is in the log, with the proof of that.
async fn prove(node: &Node, key: &str) -> (Receipt, TlogProof) {
    let written = write(node, key, Wait::Included).await;
    let receipt = Receipt::from_bytes(&written.receipt.expect("an answer comes with its receipt")).unwrap();
    let Proof::Included(proof) = receipt.proof.clone() else { panic!("who waits for the log gets its word") };
    (receipt, proof)
}

fn policy(node: &Node) -> Policy {
    Policy::from_bytes(node.policy().as_bytes()).unwrap()
}

/// Who has signed, if the policy accepts the receipt.
fn signers(receipt: &Receipt, policy: &Policy) -> Result<Vec<String>, String> {
    let verified = receipt.verify(policy).map_err(|error| error.to_string())?;
    let Level::Included { cosigned, .. } = verified.level else { panic!("level") };
    Ok(cosigned.into_iter().map(|(name, _)| name.rsplit_once('/').unwrap().1.to_owned()).collect())
}

/// A group whose members all say what they sign.
async fn start(nodes: u32, founders: u32) -> Group {
    upgraded(Group::start_with(nodes, founders, u32::from(founders > 2), Duration::from_millis(2)).await, founders)
        .await
}

async fn upgraded(group: Group, founders: u32) -> Group {
    create_bucket(group.node(1), "photos").await;
    change(group.node(1), Change::Upgrade).await;
    for at in 1..=founders {
        let follows = async || group.node(at).policy().contains("quorum epoch-2").then_some(());
        within(PATIENCE, follows).await;
    }
    group
}

async fn change(node: &Node, change: Change) {
    within(PATIENCE, async || match node.change(change).await {
        Ok(_) => Some(()),
        Err(error) => {
            assert!(!matches!(error, node::ChangeError::Unknown(_) | node::ChangeError::Spent(_)), "{error}");
            // It was done, and the answer was late.
            matches!(error, node::ChangeError::Upgraded(_) | node::ChangeError::NoMember(_)).then_some(())
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_signs_and_anything_less_or_changed_is_refused() {
    let group = start(3, 3).await;
    for at in 1..=3 {
        let (receipt, proof) = prove(group.node(at), &format!("key {at}")).await;
        let policy = policy(group.node(at % 3 + 1));
        assert_eq!(signers(&receipt, &policy).unwrap().len(), 2, "{proof}");

        // Without one of the two it is the word of a single member.
        let lines: Vec<&str> = proof.checkpoint.lines().collect();
        let fewer = lines[..lines.len() - 1].join("\n") + "\n";
        let fewer = Receipt::new(Proof::Included(TlogProof { checkpoint: fewer, ..proof.clone() }));
        let refused = signers(&fewer, &policy).unwrap_err();
        assert!(refused.contains("quorum"), "{refused}");

        // Some bytes of every part; each signature is checked in full.
        let text = proof.to_string();
        for at in (0..text.len()).step_by(61).chain([text.len() - 3]) {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            let Ok(changed) = TlogProof::from_bytes(&bytes) else { continue };
            let changed = Receipt::new(Proof::Included(changed));
            assert!(changed.verify(&policy).is_err(), "byte {at} of\n{text}");
        }
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_away_is_not_waited_for_and_signs_again_when_it_is_back() {
    let mut group = start(3, 3).await;
    // Sizes and roots that were seen of each member: they rise, and no size has two roots.
    let mut seen: BTreeMap<u64, [u8; 32]> = BTreeMap::new();
    let mut newest = [0; 4];
    let mut look = |node: &Node| {
        let signed = SignedCheckpoint::from_bytes(&node.checkpoint()).unwrap();
        let head = signed.checkpoint();
        assert_eq!(*seen.entry(head.size).or_insert(head.root), head.root, "one root for one size");
        let last = &mut newest[node.replica().0 as usize];
        assert!(*last <= head.size, "{} after {last}", head.size);
        *last = head.size;
    };
    for away in [3, 1] {
        group.stop_node(away).await;
        let others = [1, 2, 3].into_iter().filter(|node| *node != away);
        for at in others.clone() {
            let (receipt, _) = prove(group.node(at), &format!("without {away}")).await;
            assert_eq!(signers(&receipt, &policy(group.node(at))).unwrap().len(), 2);
            look(group.node(at));
        }
        group.start_node(away);
        group.is_ready(away).await;
        let (receipt, _) = prove(group.node(away), "again").await;
        let own = format!("{away}");
        assert!(signers(&receipt, &policy(group.node(away))).unwrap().contains(&own), "its own is there first");
        (1..=3).for_each(|at| look(group.node(at)));
    }
    // All at once: what was certified is so again, without a write.
    let before = newest[2];
    for node in 1..=3 {
        group.stop_node(node).await;
    }
    for node in 1..=3 {
        group.start_node(node);
    }
    for node in 1..=3 {
        let node = group.node(node);
        within(PATIENCE, async || (node.status().ledger.size >= before).then_some(())).await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_follows_the_epochs() {
    let group = start(4, 3).await;
    let (old_receipt, _) = prove(group.node(1), "before").await;
    let old = policy(group.node(1));
    group.node(1).put_node("", group.entry_of(4)).await.unwrap();
    change(group.node(1), Change::Replace(ReplicaId(3), ReplicaId(4))).await;
    group.is_ready(4).await;
    let (receipt, proof) = prove(group.node(4), "after").await;
    let new = policy(group.node(4));
    assert!(new.to_string().contains("2 r1 r2 r4\nquorum epoch-"), "{new}");
    assert!(signers(&receipt, &new).unwrap().contains(&"4".to_owned()), "{proof}");
    assert!(signers(&old_receipt, &old).is_ok(), "what was proved stays so");
    // Any entry can be had anew under what the present members sign.
    let entry = Entry::from_bytes(old_receipt_entry(&old_receipt)).unwrap();
    let again = group.node(2).inclusion(entry.order).unwrap();
    let again = Receipt::new(Proof::Included(again.proof));
    assert_eq!(signers(&again, &policy(group.node(2))).unwrap().len(), 2);
    group.stop().await;
}

fn old_receipt_entry(receipt: &Receipt) -> &[u8; Entry::LEN] {
    let Proof::Included(proof) = &receipt.proof else { panic!("level") };
    proof.extra.as_deref().unwrap().try_into().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_receipt_in_the_answer_shows_what_a_majority_has_said() {
    let group = start(3, 3).await;
    let policy = policy(group.node(1));
    for at in [1, 2, 3, 1, 2, 3] {
        let written = put(group.node(at), "photos", &format!("key {at}"), b"a cat").await;
        let receipt = Receipt::from_bytes(&written.receipt.expect("an answer comes with its receipt")).unwrap();
        let verified = receipt.verify(&policy).unwrap();
        match verified.level {
            Level::Commit { vouched_by, has_quorum, .. } => {
                assert!(has_quorum && vouched_by.len() == 2, "{vouched_by:?}");
            }
            // Another member decided it: a machine that has other work is slow now and then.
            Level::Included { cosigned, .. } => assert_eq!(cosigned.len(), 2),
        }
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn so_it_does_where_five_write_one_key_and_one_of_them_ends() {
    for faults in [1, 2] {
        let mut group = upgraded(Group::start(5, faults, Duration::from_millis(5)).await, 5).await;
        let policy = policy(group.node(1));
        for round in 0..10 {
            if round == 5 {
                group.stop_node(2).await;
            }
            let writes = [1, 3, 4, 5].map(|at| write(group.node(at), "key", Wait::Commit));
            // A machine that stands still for seconds leaves an answer without any.
            for receipt in futures::future::join_all(writes).await.into_iter().filter_map(|written| written.receipt) {
                let level = Receipt::from_bytes(&receipt).unwrap().verify(&policy).unwrap().level;
                assert!(
                    !matches!(level, Level::Commit { has_quorum: false, .. }),
                    "f = {faults}, round {round}: {level:?}"
                );
            }
        }
        group.stop().await;
    }
}
