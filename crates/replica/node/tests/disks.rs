//! Members with several disks: repair after a disk is lost, the cluster version, and rescue.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use node::{Change, DiskAction, DiskChangeError, StorageConfig, WriteError};
use testkit::cluster::Group;
use testkit::requests::{bytes, create_bucket, put};
use testkit::wait::within;

use crate::storage::{LEN, TIMEOUT, chunks, reads_all, stored};

const OBJECTS: u64 = 24;

fn disk(group: &Group, node: u32, disk: usize) -> PathBuf {
    group.folder().join(format!("disk-{node}-{disk}"))
}

fn files(group: &Group, node: u32) -> usize {
    (0..2).map(|index| stored(&disk(group, node, index)).len()).sum()
}

/// Three members with objects that member 2 has written. Only a change of disks starts a repair pass.
async fn start(disks: usize) -> Group {
    let mut group = Group::found(3, 1, Duration::ZERO);
    group.storage = StorageConfig { repair_every: Duration::from_secs(3600), ..StorageConfig::default() };
    group.disks = disks;
    (1..=3).for_each(|node| group.start_node(node));
    create_bucket(group.node(2), "photos").await;
    for seed in 0..OBJECTS {
        put(group.node(2), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_working_disk_leaves_no_shards_beside_the_full_copies() {
    let mut group = Group::found(3, 1, Duration::ZERO);
    group.storage = StorageConfig { grace: Duration::ZERO, ..StorageConfig::default() };
    group.disks = 1;
    (1..=3).for_each(|node| group.start_node(node));
    create_bucket(group.node(1), "photos").await;
    crate::storage::change(&group, Change::Upgrade).await;
    crate::shards::set_code(group.node(1), "photos", 2, 1).await;
    within(TIMEOUT, async || group.node(2).catch_up("photos", "o0").await.ok()).await;
    within(TIMEOUT, async || (1..=3).all(|node| group.node(node).disks().len() == 1).then_some(())).await;
    fs::rename(disk(&group, 3, 0), group.folder().join("lost")).unwrap();
    within(TIMEOUT, async || (group.node(3).disks()[0].state == "missing").then_some(())).await;
    for seed in 0..4 {
        put(group.node(1), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    crate::storage::scrub(group.node(1)).await;
    assert_eq!([1, 2].map(|node| files(&group, node)), [4, 4]);
    reads_all(group.node(3), 4).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_disk_takes_its_share() {
    let mut group = Group::found(1, 0, Duration::ZERO);
    group.disks = 1;
    group.start_node(1);
    create_bucket(group.node(1), "photos").await;
    for seed in 0..60 {
        put(group.node(1), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    let new = disk(&group, 1, 1);
    fs::create_dir(&new).unwrap();
    group.node(1).change_disk("", new.clone(), DiskAction::Add).await.unwrap();
    within(TIMEOUT, async || ((28..=32).contains(&stored(&new).len()) && files(&group, 1) == 60).then_some(())).await;
    reads_all(group.node(1), 60).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copies_of_an_emptied_disk_are_rebuilt_and_its_replacement_is_used() {
    let group = start(2).await;
    // Members report their disks to each other only at the present cluster version.
    within(TIMEOUT, async || {
        let _ = group.node(1).change(Change::Upgrade).await;
        (1..=3).all(|node| group.node(node).membership().logic >= catalog::LOGIC_WITH_DISKS).then_some(())
    })
    .await;
    let total = || (1..=3).map(|node| files(&group, node)).sum::<usize>() as u64;
    assert!(total() >= 2 * OBJECTS && (1..=3).all(|node| chunks(&group, node).is_empty()));
    let lost = disk(&group, 2, 0);
    assert!(!stored(&lost).is_empty());
    fs::rename(&lost, group.folder().join("lost")).and_then(|()| fs::create_dir(&lost)).unwrap();
    reads_all(group.node(2), OBJECTS).await;
    within(TIMEOUT, async || (total() >= 2 * OBJECTS).then_some(())).await;
    assert_eq!(fs::read_dir(&lost).unwrap().count(), 0);
    let told = async || group.node(1).member_health().await.remove(1).disk_states?.remove(lost.to_str()?);
    assert_eq!(within(TIMEOUT, told).await, "missing");

    let node = group.node(2);
    node.change_disk("", lost.clone(), DiskAction::Replace).await.unwrap();
    node.change_disk("", disk(&group, 2, 1), DiskAction::Drain).await.unwrap();
    within(TIMEOUT, async || node.disks()[1].drained.then_some(())).await;
    assert!(stored(&disk(&group, 2, 1)).is_empty() && !stored(&lost).is_empty() && total() >= 2 * OBJECTS);
    reads_all(node, OBJECTS).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_takes_its_first_disks_only_after_the_upgrade() {
    let mut group = start(0).await;
    group.stop_node(2).await;
    group.disks = 2;
    group.start_node(2);
    let refused = group.node(2).change_disk("", disk(&group, 2, 0), DiskAction::Add).await;
    assert!(matches!(refused, Err(DiskChangeError::Write(WriteError::Outdated { .. }))), "{refused:?}");
    assert!(group.node(2).disks().is_empty() && !disk(&group, 2, 0).exists());
    // A disk that is not empty is refused. The job reports that, and tries again.
    let foreign = disk(&group, 2, 0).join("foreign");
    fs::create_dir_all(&foreign).unwrap();
    within(TIMEOUT, async || {
        let _ = group.node(1).change(Change::Upgrade).await;
        group.node(2).jobs().iter().any(|job| job.name == "disk-add" && job.failures > 0).then_some(())
    })
    .await;
    fs::remove_dir(&foreign).unwrap();
    within(TIMEOUT, async || (group.node(2).disks().len() == 2).then_some(())).await;
    within(TIMEOUT, async || chunks(&group, 2).is_empty().then_some(())).await;
    assert_eq!(files(&group, 2) as u64, OBJECTS);
    reads_all(group.node(2), OBJECTS).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rescue_reads_the_old_disks_and_fills_new_ones() {
    let mut group = start(2).await;
    for node in 1..=3 {
        group.stop_node(node).await;
    }
    let (moved, new) = (group.folder().join("moved"), group.folder().join("new-disk"));
    fs::rename(disk(&group, 2, 0), &moved).unwrap();
    let wanted = recovery::rescue::Rescue { disks: vec![new.clone()], ..crate::rescue::of(&group, 2) };
    let refused = recovery::rescue::rescue(&wanted, &mut |_| {});
    assert!(matches!(refused, Err(recovery::rescue::RescueError::Bodies { .. })), "{refused:?}");
    let made =
        recovery::rescue::rescue(&recovery::rescue::Rescue { also: vec![moved], ..wanted }, &mut |_| {}).unwrap();
    assert_eq!((made.bodies, stored(&new).len() as u64), (OBJECTS, OBJECTS));
}
