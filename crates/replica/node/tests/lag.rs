//! A member that is far behind counts as down, and the replacement of a dead member votes before it has the bodies.

use std::fs;

use node::{Change, ChangeError, HealthState, OperateError, StopRefusal, StorageConfig};
use testkit::requests::{bytes, put};
use testkit::wait::{eventually, within};
use types::ReplicaId;

use crate::health::{has_problem, may_stop};
use crate::storage::{LEN, TIMEOUT, chunks, eager, start};

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lacks_old_records_is_down_for_health_and_for_a_forced_permit() {
    let mut group = start(3, eager(), 0).await;
    let tolerated = |node: &node::Node| node.health().cluster.tolerates.map(|figures| figures.members);
    within(TIMEOUT, async || (tolerated(group.node(1)) == Some(1)).then_some(())).await;
    group.net.hold(1, 3, true);
    put(group.node(1), "photos", "unread", &bytes(0, 100_000)).await;

    has_problem(group.node(2), "behind the other members, and cannot vote in time").await;
    assert!(group.node(3).ready().is_err() && group.node(3).lag().is_lagging);
    assert_eq!(group.node(2).lagging_members(), [ReplicaId(3)]);
    assert_eq!(tolerated(group.node(2)), Some(0));
    let refusal = group.node(2).begin_maintenance("", ReplicaId(2), true).await;
    assert!(matches!(refusal, Err(OperateError::Degraded(StopRefusal::Behind(_)))), "{refusal:?}");

    group.stop_node(2).await;
    within(TIMEOUT, async || (group.node(3).health().cluster.state == HealthState::Unavailable).then_some(())).await;
    group.net.hold(1, 3, false);
    group.is_ready(3).await;
    group.start_node(2);
    assert!(may_stop(group.node(1), 2, true).await);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replacement_of_a_dead_member_votes_before_it_has_the_bodies() {
    let mut group = start(4, StorageConfig::default(), 8).await;
    let dead = if chunks(&group, 2).len() > chunks(&group, 3).len() { 2 } else { 3 };
    group.stop_node(dead).await;
    let hold = |is_held| {
        for (from, to) in (1..=4).flat_map(|from| (1..=4).map(move |to| (from, to))) {
            group.net.hold_bodies(from, to, is_held);
        }
    };
    hold(true);
    let replace = eventually(async || group.node(1).change(Change::Replace(ReplicaId(dead), ReplicaId(4))).await);
    let watch = async {
        within(TIMEOUT, async || group.node(4).ready().ok()).await;
        assert!(chunks(&group, 4).is_empty());
        hold(false);
    };
    tokio::join!(replace, watch);
    let copies: usize = [1, 5 - dead, 4].into_iter().map(|node| chunks(&group, node).len()).sum();
    assert!(copies >= 2 * 8, "the change has ended with {copies} copies");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_with_the_only_copy_of_an_object_is_not_replaced() {
    let mut group = start(4, StorageConfig::default(), 0).await;
    put(group.node(3), "photos", "single", &bytes(0, LEN)).await;
    group.stop_node(3).await;
    [1, 2].into_iter().flat_map(|node| chunks(&group, node)).for_each(|path| fs::remove_file(path).unwrap());
    let refusal = eventually(async || match group.node(1).change(Change::Replace(ReplicaId(3), ReplicaId(4))).await {
        Err(ChangeError::Objects(objects)) => Ok(objects),
        other => Err(other),
    })
    .await;
    assert!(refusal.contains("s3://photos/single") && group.node(1).membership().has(ReplicaId(3)), "{refusal}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_at_a_member_that_responds_late_is_copied_before_its_replacement() {
    let group = start(4, StorageConfig::default(), 0).await;
    put(group.node(3), "photos", "single", &bytes(0, LEN)).await;
    [1, 2].into_iter().flat_map(|node| chunks(&group, node)).for_each(|path| fs::remove_file(path).unwrap());
    group.net.delay_requests(1, 3);
    eventually(async || group.node(1).change(Change::Replace(ReplicaId(3), ReplicaId(4))).await).await;
    let copies: usize = [1, 2, 4].into_iter().map(|node| chunks(&group, node).len()).sum();
    assert!(copies >= 2, "the change has ended with {copies} copies");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_members_that_lag_only_behind_each_other_leave_the_group_available() {
    let group = start(3, eager(), 0).await;
    for (writer, reader) in [(1, 3), (3, 1)] {
        group.net.hold(writer, reader, true);
    }
    for writer in [1, 3] {
        put(group.node(writer), "photos", &format!("unread-{writer}"), &bytes(0, 100_000)).await;
    }
    within(TIMEOUT, async || (group.node(2).lagging_members().len() == 2).then_some(())).await;
    assert_eq!(group.node(2).health().cluster.state, HealthState::Degraded);
    put(group.node(2), "photos", "served", &bytes(0, 100)).await;
    for (writer, reader) in [(1, 3), (3, 1)] {
        group.net.hold(writer, reader, false);
    }
    group.stop().await;
}
