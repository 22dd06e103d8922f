//! Backups, restores, rescues and offline verification of a group with an arbiter.

use std::fs;

use node::{Change, MemberRole, StorageConfig};
use recovery::rescue::{Rescue, RescueError, rescue};
use recovery::verify::{VerifyReport, verify};
use testkit::cluster::Group;
use testkit::requests::{bytes, put, read};
use testkit::wait::within;
use types::ReplicaId;
use types::storage::Rule;

use crate::repository::{open, restore, serve, supply_spares, take, wanted};
use crate::storage::{LEN, TIMEOUT, change, chunks, has_copies, reads_all, scrub, start};

const ARBITER: u32 = 3;

/// Two full members and an arbiter, with the large object `photos/o0`.
async fn with_arbiter() -> Group {
    let group = start(3, StorageConfig::default(), 0).await;
    change(&group, Change::SetRole(ReplicaId(ARBITER), MemberRole::Arbiter)).await;
    put(group.node(1), "photos", "o0", &bytes(0, LEN)).await;
    reads_all(group.node(ARBITER), 1).await;
    group
}

fn verified(group: &Group, node: u32) -> VerifyReport {
    let folder = group.folder();
    verify(&folder.join(node.to_string()), &folder.join(format!("{node}-keys")), &mut |_| {}).unwrap()
}

fn lose_bodies(group: &Group, node: u32) {
    for path in chunks(group, node) {
        fs::remove_file(path).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_through_an_arbiter_repairs_its_group_and_restores_onto_one_node() {
    let (group, safe) = (with_arbiter().await, tempfile::tempdir().unwrap());
    let (arbiter, repository) = (group.node(ARBITER), open(safe.path(), "k"));
    let two_copies = Rule { parity: 1, min_copies: Some(2), ..Rule::MEMBERS };
    within(TIMEOUT, async || group.node(1).set_placement("", None, Some(two_copies.clone()), false).await.ok()).await;
    take(&repository, arbiter, true).await.unwrap();

    // A repair pass may copy the body back between the two deletions.
    within(TIMEOUT, async || {
        lose_bodies(&group, 1);
        lose_bodies(&group, 2);
        scrub(arbiter).await;
        (supply_spares(&repository, arbiter).await == 1).then_some(())
    })
    .await;
    assert!(chunks(&group, ARBITER).is_empty());
    within(TIMEOUT, async || {
        scrub(arbiter).await;
        has_copies(&group, &[1, 2], 1, 2)
    })
    .await;
    group.stop().await;

    let restored = restore(&repository, wanted(safe.path(), "new")).await.unwrap();
    let node = serve(&safe.path().join("new"), &restored);
    assert!(node.membership().arbiters.is_empty());
    put(&node, "photos", "o1", &bytes(1, LEN)).await;
    reads_all(&node, 2).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rescue_joins_the_newer_state_of_an_arbiter_with_the_bodies_of_a_full_member() {
    let mut group = with_arbiter().await;
    group.stop_node(2).await;
    put(group.node(ARBITER), "photos", "newest", b"small").await;
    group.stop_node(1).await;
    group.stop_node(ARBITER).await;
    let report = verified(&group, ARBITER);
    assert!(report.findings.is_empty() && report.bodies_elsewhere == 1, "{report:?}");

    let alone = crate::rescue::of(&group, ARBITER);
    let refused = rescue(&alone, &mut |_| {}).unwrap_err();
    assert!(matches!(refused, RescueError::Bodies { count: 1, .. }), "{refused}");
    assert!(refused.to_string().contains("names an arbiter"), "{refused}");
    let made = rescue(&Rescue { without_bodies: true, ..alone.clone() }, &mut |_| {}).unwrap();
    assert_eq!(made.missing[0].key, "o0");
    fs::remove_dir_all(&alone.data).unwrap();

    let made = rescue(&Rescue { also: vec![group.folder().join("2")], ..alone }, &mut |_| {}).unwrap();
    let node = crate::rescue::start(group.folder(), 3, made.replica);
    assert_eq!(read(&node, "photos", "newest").await.unwrap(), b"small");
    put(&node, "photos", "o1", &bytes(1, LEN)).await;
    reads_all(&node, 2).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_full_member_does_not_verify_without_its_bodies() {
    let mut group = with_arbiter().await;
    change(&group, Change::Remove(ReplicaId(2))).await;
    put(group.node(1), "photos", "later", b"small").await;
    for node in 1..=3 {
        group.stop_node(node).await;
    }
    assert_eq!(verified(&group, 1).findings, []);
    lose_bodies(&group, 1);
    assert!(verified(&group, 1).findings.iter().any(|finding| finding.place.contains("photos/o0")));
}
