//! Writes that share a proposal: each keeps its own outcome, order key, ledger entry and receipt.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use ledger::policy::Policy;
use ledger::receipt::Receipt;
use node::{Change, Node, Wait, WriteRequest, Written};
use testkit::cluster::Group;
use testkit::requests::{create_bucket, delete, if_absent, put_op, read, write};
use testkit::wait::within;
use types::command::{Condition, RequestToken};
use types::{Outcome, Refusal};

const PUTS: usize = 200;

/// Sends all puts at once, so that they queue up. Every two compete to create one key.
async fn race(node: &Node, round: u128) -> Vec<Written> {
    let mut ops = Vec::new();
    for index in 0..PUTS {
        let key = format!("{round}/{}", index / 2);
        ops.push(put_op(node, "photos", &key, index.to_string().as_bytes(), if_absent()).await);
    }
    join_all(ops.into_iter().map(|op| write(node, op))).await
}

fn fresh() -> u128 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos()
}

async fn upgraded() -> Group {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    group.have_one_ledger().await;
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn each_put_of_a_batch_has_its_own_outcome_and_receipt() {
    let mut group = upgraded().await;
    let node = group.node(1);
    let (round, all) = within(Duration::from_secs(60), async || {
        let round = fresh();
        let all = race(node, round).await;
        all.iter().any(|written| written.order.item > 1).then_some((round, all))
    })
    .await;
    assert_eq!(all.iter().map(|written| written.order).collect::<BTreeSet<_>>().len(), PUTS);
    let policy = Policy::from_bytes(node.policy().as_bytes()).unwrap();
    for written in &all {
        let verified = Receipt::from_bytes(written.receipt.as_ref().unwrap()).unwrap().verify(&policy).unwrap();
        assert_eq!(verified.entry.order, written.order);
    }
    // A restart executes the batches in the journal again.
    group.stop_node(2).await;
    group.start_node(2);
    group.is_ready(2).await;
    for (key, pair) in all.chunks(2).enumerate() {
        let first = usize::from(pair[1].order < pair[0].order);
        assert!(matches!(&pair[first].outcome, Outcome::Written(object) if object.order == pair[first].order));
        assert_eq!(pair[1 - first].outcome, Outcome::Refused(Refusal::PreconditionFailed));
        let stored = read(group.node(2), "photos", &format!("{round}/{key}")).await;
        assert_eq!(stored.unwrap(), (2 * key + first).to_string().as_bytes());
    }
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_share_a_batch_and_each_has_its_own_receipt() {
    let group = upgraded().await;
    let node = group.node(1);
    let (keys, all) = within(Duration::from_secs(60), async || {
        let round = fresh();
        race(node, round).await;
        let keys: Vec<String> = (0..PUTS / 2).map(|key| format!("{round}/{key}")).collect();
        let all = join_all(keys.iter().skip(1).map(|key| delete(node, "photos", key))).await;
        all.iter().any(|deleted| deleted.order.item > 1).then_some((keys, all))
    })
    .await;
    let policy = Policy::from_bytes(node.policy().as_bytes()).unwrap();
    for deleted in &all {
        let Outcome::Deleted(results) = &deleted.outcome else { panic!("{deleted:?}") };
        assert!(matches!(&results[..], [result] if result.refused.is_none() && result.order == deleted.order));
        let verified = Receipt::from_bytes(deleted.receipt.as_ref().unwrap()).unwrap().verify(&policy).unwrap();
        assert_eq!(verified.entry.order, deleted.order);
    }
    group.have_one_ledger().await;
    for (index, key) in keys.iter().enumerate() {
        assert_eq!(read(group.node(2), "photos", key).await.is_some(), index == 0, "{key}");
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_of_a_batched_put_gets_its_first_outcome() {
    let group = upgraded().await;
    let node = group.node(1);
    let (request, first) = within(Duration::from_secs(60), async || {
        let (round, mut requests) = (fresh(), Vec::new());
        for index in 0..PUTS {
            let id = format!("{round}/{index}");
            let op = put_op(node, "photos", &id, b"a cat", Condition::default()).await;
            let (principal, request) = ("tester".to_owned(), Some(RequestToken { id, digest: [1; 32] }));
            requests.push(WriteRequest { principal, request, op, wait: Wait::Commit, judged: Vec::new() });
        }
        let all = join_all(requests.iter().map(|request| node.write(request.clone()))).await;
        let mut done = requests.into_iter().zip(all).filter_map(|(request, written)| Some((request, written.ok()?)));
        done.find(|(_, written)| written.order.item > 0)
    })
    .await;
    let again = within(Duration::from_secs(60), async || group.node(3).write(request.clone()).await.ok()).await;
    assert_eq!((again.order, again.outcome), (first.order, first.outcome));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_batched_before_the_cluster_is_upgraded() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    assert!(race(group.node(1), 0).await.iter().all(|written| written.order.item == 0));
    group.stop().await;
}
