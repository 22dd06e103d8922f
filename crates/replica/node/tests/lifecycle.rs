//! The lifecycle of buckets in a group: one member does the work, and another one where that is gone.

use std::time::Duration;

use catalog::query;
use node::metrics::MetricsSnapshot;
use node::{Change, Node};
use testkit::cluster::Group;
use testkit::requests::{create_bucket, put, write};
use testkit::wait::within;
use types::attributes::{BucketChange, ConfigureBucket};
use types::lifecycle::{Expiration, Filter, Lifecycle, LifecycleRule};
use types::{Op, Outcome};

const PATIENCE: Duration = Duration::from_secs(30);

/// Says of all keys with a prefix that they were due long ago.
async fn expire(node: &Node, prefix: &str) {
    let rule = LifecycleRule {
        id: "rule".to_owned(),
        enabled: true,
        filter: Filter { prefix: Some(prefix.to_owned()), ..Filter::default() },
        expiration: Some(Expiration::Date(0)),
        ..LifecycleRule::default()
    };
    let change = BucketChange::Lifecycle(Some(Lifecycle { rules: vec![rule] }));
    let configure = Op::ConfigureBucket(ConfigureBucket { bucket: "photos".to_owned(), change });
    assert_eq!(write(node, configure).await.outcome, Outcome::Done);
}

async fn keys(node: &Node) -> Vec<String> {
    let view = node.read_caught_up(Some("photos")).await.unwrap();
    let list = query::ListObjects { bucket: "photos", max: 1000, ..Default::default() };
    query::list_objects(&view, &list).unwrap().objects.into_iter().map(|(key, _)| key).collect()
}

fn counters(node: &Node) -> MetricsSnapshot {
    node.status().counters
}

#[tokio::test(flavor = "multi_thread")]
async fn one_member_removes_what_is_due_and_another_one_goes_on_for_it() {
    let mut group = Group::start(3, 1, Duration::from_millis(1)).await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    create_bucket(group.node(1), "photos").await;
    for number in 0..120 {
        put(group.node(1 + number % 3), "photos", &format!("old/{number}"), b"x").await;
    }
    put(group.node(3), "photos", "new", b"x").await;
    expire(group.node(3), "old/").await;
    within(PATIENCE, async || (keys(group.node(2)).await == ["new"]).then_some(())).await;
    // A pass is counted when it ends.
    let count = || (1..=3).map(|at| counters(group.node(at)).expired_versions).sum::<u64>();
    within(PATIENCE, async || (count() >= 120).then_some(())).await;
    assert_eq!(count(), 120, "each of them went once");

    group.stop_node(1).await;
    let before = counters(group.node(2)).expired_versions;
    expire(group.node(3), "new").await;
    within(PATIENCE, async || keys(group.node(3)).await.is_empty().then_some(())).await;
    let told =
        within(PATIENCE, async || Some(counters(group.node(2)).expired_versions).filter(|now| *now > before)).await;
    assert_eq!(told, before + 1);
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_leave_a_member_that_is_up_but_cannot_work_and_return_to_it() {
    let mut group = Group::start(3, 1, Duration::from_millis(1)).await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    create_bucket(group.node(1), "photos").await;
    for (full, on_duty) in [(Some(1), 2), (None, 1)] {
        group.stop_node(1).await;
        group.full = full;
        group.start_node(1);
        group.is_ready(1).await;
        let agrees = |member: u32| {
            let node = group.node(member);
            node.is_sender_of_events() == (member == on_duty) && node.stale_progress_reason().is_none()
        };
        within(PATIENCE, async || (1..=3).all(agrees).then_some(())).await;
        put(group.node(3), "photos", "old", b"x").await;
        expire(group.node(3), "old").await;
        within(PATIENCE, async || keys(group.node(3)).await.is_empty().then_some(())).await;
    }
    group.stop_node(1).await;
    group.stop_node(2).await;
    within(PATIENCE, async || group.node(3).stale_progress_reason()).await;
    group.stop().await;
}
