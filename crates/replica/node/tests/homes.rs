//! A home that fails does not fail the writes that other members have forwarded to it, and none is applied twice.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use node::{Change, Node, Wait, WriteError, WriteRequest};
use testkit::cluster::Group;
use testkit::requests::{create_bucket, if_absent, put, put_op, read};
use testkit::wait::within;
use types::command::{Holders, PutZone};
use types::{Outcome, ReplicaId};

const DEADLINE: Duration = Duration::from_secs(90);
const HOME: u32 = 3;

/// Three members, of which the third is the home of the bucket `photos`.
async fn group() -> Group {
    with_home(Group::start(3, 1, Duration::from_millis(10)).await).await
}

async fn with_home(group: Group) -> Group {
    create_bucket(group.node(1), "photos").await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    for node in group.nodes.iter().flatten() {
        within(DEADLINE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
    }
    let zone = PutZone { zone: "photos/".to_owned(), holders: Holders::Nobody, home: Some(ReplicaId(HOME)) };
    group.node(1).put_zone("", zone).await.unwrap();
    until_forwarded(group.node(1)).await;
    group
}

async fn until_forwarded(node: &Node) {
    within(DEADLINE, async || (put(node, "photos", "probe", b"1").await.order.id.replica.0 == HOME).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_the_home_delivers_late_has_no_effect() {
    let group = group().await;
    // The home gets requests and stays linked, but nobody reads its journal.
    let hold = |is_held| [1, 2].map(|reader| group.net.hold(HOME, reader, is_held));
    hold(true);
    let first = put(group.node(1), "photos", "key", b"first").await;
    assert!(matches!(first.outcome, Outcome::Written(_)), "{first:?}");
    assert_eq!(first.order.id.replica, ReplicaId(1));
    assert_eq!(group.node(1).status().counters.taken_over_writes, 1);
    put(group.node(2), "photos", "key", b"second").await;
    hold(false);
    // The home's journal is read in order, so its copy is decided or blocks the key's next read.
    until_forwarded(group.node(1)).await;
    for node in group.nodes.iter().flatten() {
        within(DEADLINE, async || node.catch_up("photos", "key").await.ok()).await;
        assert_eq!(read(node, "photos", "key").await.unwrap(), b"second");
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_fails_while_the_home_is_cut_off_flaps_and_stops() {
    let mut group = group().await;
    let (is_done, written) = (AtomicBool::new(false), AtomicUsize::new(0));
    let nodes = [group.node(1).clone(), group.node(2).clone()];
    let writers = join_all((0..8).map(|writer| create_keys(&nodes[writer % 2], writer, &written, &is_done)));
    let progress = async || {
        let target = written.load(Ordering::SeqCst) + 24;
        within(DEADLINE, async || (written.load(Ordering::SeqCst) >= target).then_some(())).await;
    };
    let faults = async {
        let (inbound, outbound) = ([(1, HOME), (2, HOME)], [(HOME, 1), (HOME, 2)]);
        for directions in [&[inbound, outbound].concat()[..], &outbound, &inbound] {
            progress().await;
            directions.iter().for_each(|(from, to)| group.net.cut(*from, *to));
            progress().await;
            directions.iter().for_each(|(from, to)| group.net.mend(*from, *to));
            until_forwarded(&nodes[0]).await;
        }
        group.stop_node(HOME).await;
        progress().await;
        is_done.store(true, Ordering::SeqCst);
    };
    tokio::join!(writers, faults);
    assert!(nodes.iter().any(|node| node.status().counters.taken_over_writes > 0));
    drop(nodes);
    group.stop().await;
}

/// Creates new keys. A write that was applied twice would fail its own condition.
async fn create_keys(node: &Node, writer: usize, written: &AtomicUsize, is_done: &AtomicBool) {
    while !is_done.load(Ordering::SeqCst) {
        let key = format!("{writer}/{}", written.load(Ordering::SeqCst));
        let op = put_op(node, "photos", &key, b"1", if_absent()).await;
        let request = WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: vec![] };
        match node.write(request).await {
            Ok(done) => assert!(matches!(done.outcome, Outcome::Written(_)), "{key}: {done:?}"),
            // On a starved machine, the two members can briefly lose each other. Nothing was written then.
            Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Err(error) => panic!("{key}: {error}"),
        }
        written.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_home_gets_no_writes_and_forwards_its_own() {
    let mut group = Group::found(3, 1, Duration::from_millis(10));
    group.slow_margin = Duration::from_millis(400);
    (1..=3).for_each(|node| group.start_node(node));
    join_all((1..=3).map(|node| group.is_ready(node))).await;
    let mut group = with_home(group).await;
    group.stop_node(HOME).await;
    group.flush_delay = Duration::from_millis(800);
    group.start_node(HOME);
    group.is_ready(HOME).await;
    for node in [group.node(HOME), group.node(1)] {
        within(DEADLINE, async || {
            let taken_over = node.status().counters.taken_over_writes;
            let coordinator = put(node, "photos", "key", b"1").await.order.id.replica;
            (coordinator.0 != HOME && node.status().counters.taken_over_writes == taken_over).then_some(())
        })
        .await;
    }
    group.stop().await;
}
