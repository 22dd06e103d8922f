//! An arbiter votes and serves requests, but has no lease, home or duty.

use std::time::Duration;

use node::{Change, ChangeError, MemberRole};
use testkit::cluster::Group;
use testkit::requests::{bytes, create_bucket, put, read};
use testkit::wait::until;
use types::ReplicaId;
use types::command::{Holders, PutZone};

/// The member that would be on duty.
const FIRST: ReplicaId = ReplicaId(1);

async fn change(group: &Group, change: Change) {
    let epoch = group.node(2).change(change).await.unwrap().epoch;
    until(async || group.nodes.iter().flatten().all(|node| node.membership().epoch == epoch && node.ready().is_ok()))
        .await;
}

fn zone(holders: Holders, home: Option<ReplicaId>) -> PutZone {
    PutZone { zone: "photos/".to_owned(), holders, home }
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_homes_and_duty_follow_the_role() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    let is_held = |member| group.node(member).zones().unwrap().iter().any(|zone| zone.is_held);
    create_bucket(group.node(1), "photos").await;
    change(&group, Change::Upgrade).await;
    group.node(1).put_zone("", zone(Holders::Everyone, Some(FIRST))).await.unwrap();
    until(async || is_held(1)).await;

    change(&group, Change::SetRole(FIRST, MemberRole::Arbiter)).await;
    until(async || is_held(2) && is_held(3) && !is_held(1)).await;
    until(async || group.node(1).member_on_duty() == Some(ReplicaId(2))).await;
    assert_ne!(put(group.node(2), "photos", "key", b"1").await.order.id.replica, FIRST);
    assert!(!is_held(1) && !group.node(1).autopilot().may_hold_leases);
    for named in [zone(Holders::These(vec![FIRST]), None), zone(Holders::Nobody, Some(FIRST))] {
        assert!(matches!(group.node(2).put_zone("", named).await, Err(ChangeError::Arbiter(FIRST))));
    }

    change(&group, Change::SetRole(FIRST, MemberRole::Full)).await;
    until(async || is_held(1) && group.node(2).member_on_duty() == Some(FIRST)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_arbiter_keeps_its_role_over_a_restart_and_completes_a_quorum() {
    let mut group = Group::start(3, 1, Duration::from_millis(1)).await;
    let (demote, large) = (Change::SetRole(FIRST, MemberRole::Arbiter), bytes(1, 300_000));
    create_bucket(group.node(1), "photos").await;
    assert!(matches!(group.node(1).change(demote).await, Err(ChangeError::Unready { .. })));
    change(&group, Change::Upgrade).await;
    put(group.node(1), "photos", "before", &large).await;
    change(&group, demote).await;
    put(group.node(1), "photos", "after", &large).await;

    group.stop_node(1).await;
    group.start_node(1);
    group.is_ready(1).await;
    assert_eq!(group.node(1).membership().arbiters, [FIRST]);
    group.stop_node(3).await;
    put(group.node(2), "photos", "small", b"1").await;
    for key in ["before", "after"] {
        assert_eq!(read(group.node(1), "photos", key).await.unwrap(), large);
    }
    group.stop().await;
}
