//! Whoever contradicts itself is named by what it has signed, and nobody else ever is.

use std::time::Duration;

use ledger::checkpoint::{Checkpoint, SignedCheckpoint};
use ledger::cosignature;
use ledger::evidence::{Acquittal, Evidence, Part};
use ledger::place::Place;
use ledger::policy::Policy;
use ledger::receipt::Receipt;
use minicbor::Encoder;
use node::keys::Keys;
use node::{Change, Node};
use testkit::cluster::Group;
use testkit::requests::{create_bucket, put};
use testkit::wait::within;
use types::{OrderKey, ReplicaId};

const PATIENCE: Duration = Duration::from_secs(30);

fn policy(node: &Node) -> Policy {
    Policy::from_bytes(node.policy().as_bytes()).unwrap()
}

/// A group whose members all say what they sign.
async fn start() -> Group {
    let group = Group::start(3, 1, Duration::from_millis(2)).await;
    create_bucket(group.node(1), "photos").await;
    within(PATIENCE, async || group.node(1).change(Change::Upgrade).await.ok()).await;
    for at in 1..=3 {
        within(PATIENCE, async || group.node(at).policy().contains("quorum epoch-2").then_some(())).await;
    }
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_signs_two_heads_is_written_down() {
    let group = start().await;
    put(group.node(2), "photos", "cat", b"a cat").await;
    let liar = Keys::open(&group.folder().join("3-keys"), false).unwrap();
    let path = group.folder().join("1/evidence/r3-two-heads");
    let found = within(PATIENCE, async || {
        // The other one comes by itself: it is said again and again.
        let signed = SignedCheckpoint::from_bytes(&group.node(1).checkpoint()).ok()?;
        let head = Checkpoint { root: [7; 32], ..signed.checkpoint().clone() };
        let signature = cosignature::timestamped(&head.to_string(), liar.node.as_ref(), 1_700_000_000);
        group.node(1).peers().urgent(ReplicaId(3), &notice(&head, &signature)).unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
        std::fs::read(&path).ok()
    })
    .await;
    let convicted = Evidence::from_bytes(&found).unwrap().judge(&policy(group.node(2))).unwrap();
    assert_eq!(convicted.iter().map(|one| one.witness.as_str()).collect::<Vec<_>>(), ["r3"]);
    // One is no majority: the others go on.
    put(group.node(1), "photos", "dog", b"a dog").await;
    group.stop().await;
}

/// A notice that tells of one signed head (`docs/internals/formats/peer.md`).
fn notice(head: &Checkpoint, signature: &[u8]) -> Vec<u8> {
    let mut encoder = Encoder::new(vec![2]);
    let notice = encoder.array(2).unwrap().u8(9).unwrap().array(3).unwrap().array(0).unwrap().u8(0).unwrap();
    let signed = notice.array(1).unwrap().array(3).unwrap().u64(head.size).unwrap();
    signed.bytes(&head.root).unwrap().bytes(signature).unwrap();
    encoder.into_writer()
}

/// Answers, proofs and heads of all members, over restarts of each.
#[tokio::test(flavor = "multi_thread")]
async fn whatever_honest_members_have_signed_accuses_nobody() {
    let mut group = start().await;
    let (mut parts, mut orders) = (Vec::new(), Vec::new());
    for round in 0..4 {
        for at in 1..=3 {
            let written = put(group.node(at), "photos", &format!("{at}"), format!("{round}").as_bytes()).await;
            let receipt = Receipt::from_bytes(&written.receipt.unwrap()).unwrap();
            orders.push(written.order);
            parts.push(receipt.into());
        }
        // Writes of different keys need not stand in the order in which they were answered.
        orders.sort_unstable();
        for at in 1..=3 {
            let node = group.node(at);
            node.included(*orders.last().unwrap()).await;
            parts.push(Part::Checkpoint(SignedCheckpoint::from_bytes(&node.checkpoint()).unwrap()));
            // Every command made one entry. That nothing stands behind the last one shows only once something else does.
            let free = orders.iter().rev().skip(1).map(|order| (OrderKey { item: 1, ..*order }, false));
            for (order, is_taken) in orders.iter().map(|order| (*order, true)).chain(free) {
                let file = node.log_place(order).unwrap();
                let place = file.verify(&policy(node)).unwrap();
                assert_eq!(matches!(place, Place::Taken(_)), is_taken, "{place:?}");
                parts.extend(file.proofs.into_iter().map(Part::Proof));
            }
        }
        if round < 3 {
            group.stop_node(round + 1).await;
            group.start_node(round + 1);
            group.is_ready(round + 1).await;
        }
    }
    assert!(parts.iter().filter(|part| matches!(part, Part::Commit(_))).count() >= 6, "answers have commit receipts");
    let judged = Evidence { parts }.judge(&policy(group.node(1)));
    assert!(matches!(judged, Err(Acquittal::Harmony)), "{judged:?}");
    for at in 1..=3 {
        assert!(!group.folder().join(format!("{at}/evidence")).exists(), "nor does any member accuse another");
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_epoch_wakes_the_writer_of_the_trust_file() {
    let group = Group::start(3, 1, Duration::from_millis(2)).await;
    let node = group.node(1);
    create_bucket(node, "photos").await;
    let first = tokio::time::timeout(PATIENCE, node.next_policy_epoch(None)).await.unwrap();
    let woken = async {
        assert!(node.next_policy_epoch(first).await > first);
        node.policy()
    };
    let upgrade = crate::storage::change(&group, Change::Upgrade);
    let (policy, _) = tokio::join!(tokio::time::timeout(2 * PATIENCE, woken), upgrade);
    assert!(policy.unwrap().contains("quorum epoch-2"));
    group.stop().await;
}
