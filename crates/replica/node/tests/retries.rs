//! A client that lost its answer may ask any member, whatever has happened to the members since.

use std::time::Duration;

use node::{Node, Wait, WriteError, WriteRequest, Written};
use testkit::cluster::Group;
use testkit::requests::{bytes, create_bucket, if_absent, put, put_op, read};
use testkit::wait::within;
use types::command::{AccessVersion, Condition, DeleteItem, DeleteObjects, RequestToken};
use types::limits::{OVERTAKE_NS_MAX, WRITE_DEADLINE_NS};
use types::{Op, OrderKey, Outcome, Refusal};

const PATIENCE: Duration = Duration::from_secs(30);

/// One attempt of the same call: to create a key.
pub(crate) async fn attempt(node: &Node) -> Written {
    let op = put_op(node, "photos", "once", b"x", if_absent()).await;
    let request = Some(RequestToken { id: "one call".to_owned(), digest: [7; 32] });
    within(PATIENCE, async || {
        let (request, op) = (request.clone(), op.clone());
        let principal = "tester".to_owned();
        match node.write(WriteRequest { principal, request, op, wait: Wait::Commit, judged: Vec::new() }).await {
            Ok(written) => Some(written),
            Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_known_after_restarts() {
    let mut group = Group::start(3, 1, Duration::ZERO).await;
    create_bucket(group.node(1), "photos").await;
    group.is_ready(3).await;
    group.stop_node(3).await;
    let first = attempt(group.node(1)).await;
    assert!(matches!(first.outcome, Outcome::Written(_)), "{:?}", first.outcome);

    // The node that took it is gone: another one is asked.
    group.stop_node(1).await;
    group.start_node(3);
    group.is_ready(2).await;
    assert_eq!(attempt(group.node(2)).await.order, first.order);
    group.start_node(1);
    group.is_ready(1).await;
    assert_eq!(attempt(group.node(1)).await.order, first.order);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_write_is_refused_and_does_not_replace_a_newer_one() {
    let group = upgraded_group().await;
    let hold = |is_held| [2, 3].map(|to| group.net.hold(1, to, is_held));
    hold(true);
    let node = group.node(1).clone();
    let delayed = tokio::spawn(async move {
        let op = put_op(&node, "photos", "key", b"delayed", Condition::default()).await;
        let principal = "tester".to_owned();
        node.write(WriteRequest { principal, request: None, op, wait: Wait::Commit, judged: Vec::new() }).await
    });
    tokio::time::sleep(3 * Duration::from_nanos(OVERTAKE_NS_MAX)).await;
    put(group.node(2), "photos", "key", b"newer").await;
    hold(false);
    let refused = delayed.await.unwrap();
    assert!(matches!(refused, Err(WriteError::SlowDown(_))), "{refused:?}");
    group.node(3).catch_up("photos", "key").await.unwrap();
    assert_eq!(read(group.node(3), "photos", "key").await.unwrap(), b"newer");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_rules_have_changed_is_not_repeated_after_its_deadline() {
    let group = upgraded_group().await;
    let node = group.node(1).clone();
    let op = put_op(&node, "photos", "key", b"delayed", Condition::default()).await;
    let judged = vec![AccessVersion::new("photos".to_owned(), OrderKey::default())];
    let outdated = WriteRequest { principal: "tester".to_owned(), request: None, op, wait: Wait::Commit, judged };
    let repetition = WriteRequest { judged: Vec::new(), ..outdated.clone() };
    let first = within(PATIENCE, async || node.write(outdated.clone()).await.ok()).await;
    assert_eq!(first.outcome, Outcome::Refused(Refusal::AccessChanged));

    // The others order this attempt in time, but its coordinator learns that late.
    let hold = |is_held| [2, 3].map(|from| group.net.hold(from, 1, is_held));
    hold(true);
    let delayed = tokio::spawn(async move { node.write(outdated).await });
    tokio::time::sleep(Duration::from_nanos(WRITE_DEADLINE_NS) + Duration::from_secs(2)).await;
    hold(false);
    let refused = delayed.await.unwrap();
    assert!(matches!(refused, Err(WriteError::SlowDown(_))), "{refused:?}");

    let repeat = async || match group.node(2).write_until(repetition.clone(), first.deadline).await {
        Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
        result => Some(result),
    };
    let refused = within(PATIENCE, repeat).await;
    assert!(matches!(refused, Err(WriteError::SlowDown(_))), "{refused:?}");
    group.stop().await;
}

/// Three members at the newest cluster version, with the bucket `photos`.
async fn upgraded_group() -> Group {
    let mut group = Group::found(3, 1, Duration::ZERO);
    group.write_timeout = Duration::from_secs(120);
    (1..=3).for_each(|node| group.start_node(node));
    for node in 1..=3 {
        group.is_ready(node).await;
    }
    create_bucket(group.node(1), "photos").await;
    group.node(1).change(node::Change::Upgrade).await.unwrap();
    group.have_one_ledger().await;
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_keeps_its_time_of_acceptance_and_fails_only_if_its_key_has_changed() {
    let group = upgraded_group().await;
    let node = group.node(1);
    let request =
        |op, judged| WriteRequest { principal: "tester".to_owned(), request: None, op, wait: Wait::Commit, judged };
    let put_of = async |key, body: &[u8]| put_op(node, "photos", key, body, Condition::default()).await;
    // A stall of the machine can make an attempt miss its deadline, which is another refusal.
    within(PATIENCE, async || {
        let outdated = vec![AccessVersion::new("photos".to_owned(), OrderKey::default())];
        let first = node.write(request(put_of("changed", b"late").await, outdated)).await.ok()?;
        assert_eq!(first.outcome, Outcome::Refused(Refusal::AccessChanged));
        tokio::time::sleep(Duration::from_nanos(OVERTAKE_NS_MAX) * 3 / 2).await;
        node.write(request(put_of("changed", b"newer").await, Vec::new())).await.ok()?;
        let items = vec![DeleteItem { key: "deleted".to_owned(), ..DeleteItem::default() }];
        let delete = Op::DeleteObjects(DeleteObjects { bucket: "photos".to_owned(), items });
        node.write(request(delete, Vec::new())).await.ok()?;
        let repeat =
            async |key| node.write_until(request(put_of(key, b"late").await, Vec::new()), first.deadline).await;
        for key in ["changed", "deleted"] {
            let refused = repeat(key).await;
            assert!(matches!(refused, Err(WriteError::SlowDown(_))), "{key}: {refused:?}");
        }
        matches!(repeat("untouched").await.ok()?.outcome, Outcome::Written(_)).then_some(())
    })
    .await;
    assert_eq!(read(node, "photos", "changed").await.unwrap(), b"newer");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_that_spans_an_outage_does_not_replace_a_newer_write() {
    let group = upgraded_group().await;
    let (node, body) = (group.node(1), bytes(1, 5 << 20));
    let changed = put_op(node, "photos", "changed", &body, Condition::default()).await;
    let untouched = put_op(node, "photos", "untouched", &body, Condition::default()).await;
    let links = [(1, 2), (2, 1), (1, 3), (3, 1)];
    links.into_iter().for_each(|(from, to)| group.net.cut(from, to));
    let has_no_quorum = async || matches!(node.ready(), Err(WriteError::NoQuorum { .. })).then_some(());
    within(PATIENCE, has_no_quorum).await;
    tokio::time::sleep(Duration::from_nanos(OVERTAKE_NS_MAX) * 3 / 2).await;
    put(group.node(2), "photos", "changed", b"newer").await;
    links.into_iter().for_each(|(from, to)| group.net.mend(from, to));
    let write = async |op: &Op| {
        let (principal, op) = ("tester".to_owned(), op.clone());
        match node.write(WriteRequest { principal, request: None, op, wait: Wait::Commit, judged: Vec::new() }).await {
            Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
            result => Some(result),
        }
    };
    let refused = within(PATIENCE, async || write(&changed).await).await;
    assert!(matches!(refused, Err(WriteError::SlowDown(_))), "{refused:?}");
    assert_eq!(node.status().counters.overtaken_writes, 1);
    let written = within(PATIENCE, async || write(&untouched).await).await;
    assert!(matches!(written.unwrap().outcome, Outcome::Written(_)));
    assert_eq!(read(node, "photos", "changed").await.unwrap(), b"newer");
    group.stop().await;
}
