//! Writes that are proposed while their body is being copied.

use std::time::Duration;

use futures::FutureExt as _;
use node::{Change, Node};
use testkit::cluster::Group;
use testkit::in_flight::{VOTES, undecided_put};
use testkit::requests::{bytes, create_bucket, if_absent, put, put_if, read, write};
use testkit::wait::within;
use types::{Op, Outcome};

const DEADLINE: Duration = Duration::from_secs(90);
const LEN: usize = 200 << 10;

async fn distant_group() -> Group {
    let group = Group::start(3, 1, Duration::from_millis(40)).await;
    create_bucket(group.node(1), "photos").await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    for node in group.nodes.iter().flatten() {
        within(DEADLINE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
    }
    group
}

fn hold_bodies(group: &Group, is_held: bool) {
    [2, 3].into_iter().for_each(|to| group.net.hold_bodies(1, to, is_held));
}

async fn current(node: &Node, key: &str) -> Option<Vec<u8>> {
    within(DEADLINE, async || node.catch_up("photos", key).await.ok()).await;
    read(node, "photos", key).await
}

/// Begins a put whose body reaches no other member, and returns once its first command has been refused. On a busy machine a put may
/// wait for its body instead, and is then repeated under another key.
async fn late_put(group: &Group) -> (String, tokio::task::JoinHandle<Outcome>) {
    let (node, mut attempt) = (group.node(1), 0);
    let late = || node.status().counters.late_bodies;
    within(DEADLINE, async || {
        attempt += 1;
        let (key, before, writer) = (format!("late/{attempt}"), late(), node.clone());
        hold_bodies(group, true);
        let name = key.clone();
        let task =
            tokio::spawn(async move { put_if(&writer, "photos", &name, &bytes(1, LEN), if_absent()).await.outcome });
        let is_refused = within(DEADLINE, async || (late() > before).then_some(()));
        if tokio::time::timeout(Duration::from_secs(5), is_refused).await.is_ok() {
            return Some((key, task));
        }
        hold_bodies(group, false);
        task.await.unwrap();
        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_was_decided_beside_its_body_survives_its_coordinator() {
    let mut group = distant_group().await;
    let (node, mut seed) = (group.node(1), 0);
    within(DEADLINE, async || {
        seed += 1;
        let written = put(node, "photos", "key", &bytes(seed, LEN)).await;
        assert!(matches!(written.outcome, Outcome::Written(_)) && written.receipt.is_some(), "{written:?}");
        (node.status().counters.overlapped_writes > 0).then_some(())
    })
    .await;
    group.stop_node(1).await;
    for other in [2, 3] {
        assert_eq!(current(group.node(other), "key").await, Some(bytes(seed, LEN)));
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_body_delays_only_its_own_write_which_then_takes_effect_once() {
    let group = distant_group().await;
    let (key, mut task) = late_put(&group).await;
    put(group.node(1), "photos", "other", b"small").await;
    write(group.node(2), Op::Barrier).await;
    for node in group.nodes.iter().flatten() {
        assert_eq!(current(node, &key).await, None);
    }
    assert!((&mut task).now_or_never().is_none(), "it is acknowledged with one copy");
    hold_bodies(&group, false);
    let outcome = task.await.unwrap();
    assert!(matches!(outcome, Outcome::Written(_)), "{outcome:?}");
    assert_eq!(current(group.node(3), &key).await, Some(bytes(1, LEN)));
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_body_never_left_its_coordinator_is_not_recovered() {
    let mut group = undecided_put(distant_group, None).await;
    for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1)] {
        group.net.cut(from, to);
    }
    group.stop_node(1).await;
    VOTES.into_iter().for_each(|(from, to)| group.net.hold(from, to, false));
    for other in [2, 3] {
        assert_eq!(current(group.node(other), "key").await, None);
    }
    let written = put_if(group.node(2), "photos", "key", b"first", if_absent()).await;
    assert!(matches!(written.outcome, Outcome::Written(_)), "{written:?}");
    group.stop().await;
}
