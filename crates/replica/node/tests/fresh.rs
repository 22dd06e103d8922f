//! Reads that ask nobody, and reads behind a position of the ledger.

use std::time::{Duration, Instant};

use node::{Position, WriteError};
use testkit::cluster::Group;
use testkit::requests::{self, create_bucket, put, read};
use testkit::wait::within;
use types::OrderKey;

const DELAY: Duration = Duration::from_millis(40);
const PATIENCE: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn a_client_reads_behind_its_write_at_another_member_without_a_round_trip() {
    read_behind_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "bounds wall time; .ci/long runs it"]
async fn waiting_for_a_position_takes_less_than_a_round_trip() {
    let took = read_behind_writes().await;
    assert!(took < 2 * DELAY, "{took:?}");
}

/// Returns the shortest wait for a position. A member learns of a decision one one-way latency after the writer; a
/// quorum read takes two.
async fn read_behind_writes() -> Duration {
    let group = Group::start(3, 1, DELAY).await;
    create_bucket(group.node(1), "photos").await;
    let asked = group.node(3).status().counters.quorum_reads;
    let mut quickest = Duration::MAX;
    for round in 0..20_u8 {
        let written = put(group.node(1), "photos", "cat", &[round]).await;
        let began = Instant::now();
        group.node(3).reach(Position::Order(written.order), "photos", "cat").await.unwrap();
        quickest = quickest.min(began.elapsed());
        assert_eq!(read(group.node(3), "photos", "cat").await, Some(vec![round]));
        // What another key shows may be older, but not than the position.
        let other = put(group.node(2), "photos", "dog", &[round]).await;
        let last = put(group.node(1), "photos", "cow", &[round]).await;
        let both = Position::Order(other.order.max(last.order));
        group.node(3).reach(both, "photos", "dog").await.unwrap();
        assert_eq!(read(group.node(3), "photos", "dog").await, Some(vec![round]));
        group.node(2).reach(both, "photos", "").await.unwrap();
        assert_eq!(read(group.node(2), "photos", "cow").await, Some(vec![round]));
    }
    assert_eq!(group.node(3).status().counters.quorum_reads, asked, "no majority was asked");
    let size = group.node(1).status().ledger.size;
    group.node(3).reach(Position::Size(size), "photos", "cat").await.unwrap();
    // That enough members have signed it is known a moment later.
    within(PATIENCE, async || (group.node(3).status().ledger.size >= size).then_some(())).await;
    group.stop().await;
    quickest
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_cut_off_still_answers_and_says_how_old_that_may_be() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    put(group.node(1), "photos", "cat", b"old").await;
    let node = group.node(3);
    // The first to ask sets it going.
    let before = within(PATIENCE, async || node.as_of("photos", "cat").age()).await;
    assert!(before < PATIENCE);
    within(PATIENCE, async || node.as_of("photos", "cat").age().filter(|age| *age < Duration::from_millis(200))).await;
    assert_eq!(read(node, "photos", "cat").await.unwrap(), b"old");
    for other in [1, 2] {
        group.net.cut(3, other);
        group.net.cut(other, 3);
    }
    within(PATIENCE, async || node.ready().err()).await;
    let newer = put(group.node(1), "photos", "cat", b"new").await;
    let told = Instant::now();
    for _ in 0..20 {
        let as_of = node.as_of("photos", "cat");
        assert_eq!(read(node, "photos", "cat").await.unwrap(), b"old");
        let since = told.elapsed();
        let age = as_of.age().unwrap();
        assert!(age >= since, "it says {age:?}, and a newer write was told {since:?} ago");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let position = Position::Order(newer.order);
    let waits = tokio::time::timeout(Duration::from_millis(300), node.reach(position, "photos", "cat"));
    assert!(waits.await.is_err(), "it waits for what it cannot have");
    for other in [1, 2] {
        group.net.mend(3, other);
        group.net.mend(other, 3);
    }
    node.reach(position, "photos", "cat").await.unwrap();
    assert_eq!(read(node, "photos", "cat").await.unwrap(), b"new");
    within(PATIENCE, async || node.as_of("photos", "cat").age().filter(|age| *age < Duration::from_millis(500))).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn alone_a_node_is_never_behind_and_a_position_that_does_not_come_is_given_up() {
    let folder = tempfile::tempdir().unwrap();
    let node = node::Node::start(requests::config(&folder)).unwrap();
    create_bucket(&node, "photos").await;
    let written = put(&node, "photos", "cat", b"a cat").await;
    let asked = Instant::now();
    let age = node.as_of("photos", "cat").age().unwrap();
    assert!(age <= asked.elapsed() + Duration::from_millis(1), "{age:?}");
    node.reach(Position::Order(written.order), "photos", "cat").await.unwrap();
    node.reach(Position::Order(written.order), "photos", "").await.unwrap();
    node.shutdown().await;
    drop(node);
    // Only the waits that must fail get a short timeout.
    let config = node::NodeConfig { write_timeout: Duration::from_millis(200), ..requests::config(&folder) };
    let node = node::Node::start(config).unwrap();
    let later = OrderKey { timestamp: written.order.timestamp.plus_ns(3_600_000_000_000), ..written.order };
    for position in [Position::Order(later), Position::Size(1 << 40)] {
        let given_up = node.reach(position, "photos", "cat").await;
        assert!(matches!(&given_up, Err(WriteError::NotReady(reason)) if reason.contains("position")), "{given_up:?}");
    }
    node.shutdown().await;
}
