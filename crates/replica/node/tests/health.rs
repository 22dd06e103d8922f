//! The maintenance permit, drains and replacements, which all follow the figures of health.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::{Change, ChangeError, DiskAction, DiskChangeError, HealthState, Node, OperateError, StopRefusal};
use node::{StorageConfig, StorageError};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::{eventually, within};
use types::command::PutNode;
use types::storage::VaultSpec;
use types::{Op, ReplicaId};

use crate::shards::{self, is_shard, put_coded, set_code};
use crate::storage::{LEN, TIMEOUT, change, chunks, eager, range, rot, rule, scrub, spec, stored};

/// Members at the newest cluster version, further nodes that wait, and the bucket `photos`.
pub(crate) async fn start_with_disks(members: u32, nodes: u32, disks: usize, storage: StorageConfig) -> Group {
    let mut group = Group::found(nodes, 1, Duration::ZERO);
    group.founded_by(members);
    (group.storage, group.disks) = (storage, disks);
    (1..=nodes).for_each(|node| group.start_node(node));
    create_bucket(group.node(1), "photos").await;
    change(&group, Change::Upgrade).await;
    within(TIMEOUT, async || (1..=nodes).all(|node| group.node(node).disks().len() == disks).then_some(())).await;
    group
}

pub(crate) fn disk(group: &Group, node: u32, index: usize) -> PathBuf {
    group.folder().join(format!("disk-{node}-{index}"))
}

pub(crate) fn lose(directory: &Path) {
    fs::rename(directory, directory.with_extension("lost")).unwrap();
}

pub(crate) async fn has_problem(node: &Node, text: &str) {
    let problems = || node.health().cluster.groups.remove(0).problems;
    within(TIMEOUT, async || problems().iter().any(|problem| problem.contains(text)).then_some(())).await;
}

async fn is_healthy(node: &Node) {
    within(TIMEOUT, async || (node.health().cluster.state == HealthState::Healthy).then_some(())).await;
}

/// Whether a member gets the permit, which is then returned. A loaded machine may suspect members for a moment.
pub(crate) async fn may_stop(node: &Node, member: u32, force: bool) -> bool {
    let is_granted = eventually(async || match node.begin_maintenance("", ReplicaId(member), force).await {
        Ok(()) => Ok(true),
        Err(OperateError::Degraded(StopRefusal::Indispensable(_) | StopRefusal::WeakCode(_))) => Ok(false),
        Err(error) => Err(error),
    })
    .await;
    within(TIMEOUT, async || node.end_maintenance("", ReplicaId(member)).await.ok()).await;
    is_granted
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_member_with_the_lost_disk_may_be_stopped_until_it_is_rebuilt() {
    let group = start_with_disks(3, 3, 1, eager()).await;
    let (node, lost) = (group.node(1), disk(&group, 3, 0));
    set_code(node, "photos", 2, 1).await;
    put(node, "photos", "o0", &bytes(0, LEN)).await;
    let files = || (1..=3).flat_map(|node| stored(&disk(&group, node, 0)));
    within(TIMEOUT, async || files().all(|path| is_shard(&path)).then_some(())).await;
    assert!(may_stop(node, 2, false).await);

    lose(&lost);
    // Until the member notices the loss, a slow listing for the request above may still decide.
    has_problem(group.node(3), "of member 3 is").await;
    assert!(!may_stop(node, 2, false).await);
    has_problem(group.node(2), "of member 3 is").await;
    assert_eq!(group.node(2).health().failures_tolerated, 0);
    assert!(may_stop(node, 3, false).await && may_stop(node, 2, true).await);

    fs::create_dir(&lost).unwrap();
    group.node(3).change_disk("", lost, DiskAction::Replace).await.unwrap();
    is_healthy(node).await;
    assert!(may_stop(node, 2, false).await);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beside_a_full_member_no_other_may_be_stopped() {
    let mut group = shards::start(3, 3, eager()).await;
    group.stop_node(3).await;
    group.full = Some(3);
    group.start_node(3);
    let node = group.node(1);
    has_problem(node, "is full").await;
    assert_eq!(within(TIMEOUT, async || node.health().cluster.tolerates).await.members, 0);
    within(TIMEOUT, async || {
        let refusal = node.begin_maintenance("", ReplicaId(2), false).await.unwrap_err();
        matches!(refusal, OperateError::Degraded(StopRefusal::Unwritable(_))).then_some(())
    })
    .await;
    assert!(may_stop(node, 3, false).await && may_stop(node, 2, true).await);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_permit_sees_files_that_no_repair_pass_has_missed_yet() {
    // At this rate a pass repairs one chunk and then waits, so it cannot undo the loss.
    let group = shards::start(3, 3, StorageConfig { rate: 1, is_rate_fixed: true, ..StorageConfig::default() }).await;
    set_code(group.node(1), "photos", 2, 1).await;
    put_coded(&group, 4).await;
    chunks(&group, 3).iter().for_each(|path| fs::remove_file(path).unwrap());
    assert!(!may_stop(group.node(2), 1, false).await);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_that_leaves_a_code_too_few_disks_needs_force() {
    let group = start_with_disks(1, 1, 4, StorageConfig::default()).await;
    let node = group.node(1);
    set_code(node, "photos", 2, 1).await;
    node.change_disk("", disk(&group, 1, 0), DiskAction::Drain).await.unwrap();
    for path in [disk(&group, 1, 1), disk(&group, 1, 0).join("../disk-1-1")] {
        let refused = node.change_disk("", path, DiskAction::Drain).await;
        assert!(matches!(refused, Err(DiskChangeError::Redundancy(_))), "{refused:?}");
    }
    is_healthy(node).await;
    node.change_disk("", disk(&group, 1, 1), DiskAction::ForceDrain).await.unwrap();
    let health = node.health().cluster;
    assert_eq!((health.state, health.tolerates.unwrap().disks), (HealthState::Degraded, Some(0)));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_that_takes_a_region_with_it_leaves_only_with_force() {
    let group = start_with_disks(1, 1, 0, StorageConfig::default()).await;
    let node = group.node(1);
    for (name, region) in [("a", "x"), ("b", "y"), ("c", "z"), ("d", "z"), ("e", "z")] {
        node.add_vault("", VaultSpec { region: region.to_owned(), ..spec(group.folder(), name) }).await.unwrap();
    }
    node.set_placement("", None, rule(&["a", "b", "c", "d", "e"], 1, 2), false).await.unwrap();
    node.drain_vault("", "e", false).await.unwrap();
    let refused = node.remove_vault("", "a", false).await;
    assert!(matches!(&refused, Err(StorageError::Invalid(reason)) if reason.contains("2 regions")), "{refused:?}");
    // The ledger's archive has the default placement even if no bucket does.
    node.set_placement("", Some("photos".to_owned()), rule(&["b", "c"], 1, 1), false).await.unwrap();
    let refused = node.drain_vault("", "a", false).await.unwrap_err().to_string();
    assert!(refused.contains("the default placement survives the loss of 2 regions"), "{refused}");
    node.drain_vault("", "a", true).await.unwrap();
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_working_vault_is_not_drained_while_another_of_its_placement_fails() {
    let group = start_with_disks(1, 1, 0, eager()).await;
    let node = group.node(1);
    for name in ["a", "b", "c", "unused"] {
        node.add_vault("", spec(group.folder(), name)).await.unwrap();
    }
    node.set_placement("", None, rule(&["a", "b", "c"], 1, 1), false).await.unwrap();
    put(node, "photos", "key", &bytes(0, LEN)).await;
    fs::rename(group.folder().join("cloud-c"), group.folder().join("away")).unwrap();
    scrub(node).await;
    within(TIMEOUT, async || node.health().vaults.into_iter().find_map(|vault| vault.trouble)).await;

    let refused = node.drain_vault("", "b", false).await.unwrap_err().to_string();
    assert!(refused.contains("the vault c of s3://photos is failing"), "{refused}");
    node.drain_vault("", "unused", false).await.unwrap();
    node.drain_vault("", "c", false).await.unwrap();
    put(node, "photos", "key", &bytes(1, LEN)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_is_not_replaced_by_one_that_crowds_a_region() {
    let mut group = shards::start(3, 4, StorageConfig::default()).await;
    for (node, region) in (1..).zip(["x", "y", "z", "x"]) {
        requests::write(group.node(3), Op::PutNode(PutNode { region: region.to_owned(), ..group.entry_of(node) }))
            .await;
    }
    within(TIMEOUT, async || group.node(3).placements().await.ok()).await;
    let replace = Change::Replace(ReplicaId(3), ReplicaId(4));
    let refused = group.node(3).change(replace).await;
    assert!(matches!(refused, Err(ChangeError::Redundancy(_))), "{refused:?}");
    group.node(3).record_backup(1000).await.unwrap();
    group.node(1).member_health().await;
    within(TIMEOUT, async || group.node(1).health().cluster.last_backup_ms).await;
    group.stop_node(3).await;
    change(&group, replace).await;
    is_healthy(group.node(4)).await;
    assert_eq!(group.node(4).health().cluster.last_backup_ms, Some(1000), "the record outlives its member");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_a_read_finds_shows_at_every_member_until_it_is_repaired() {
    let group = shards::start(2, 2, StorageConfig { cache_len: 0, ..StorageConfig::default() }).await;
    put(group.node(1), "photos", "o0", &bytes(0, LEN)).await;
    scrub(group.node(1)).await;
    let copies = [1, 2].map(|node| chunks(&group, node).remove(0));
    let intact = fs::read(&copies[0]).unwrap();
    copies.iter().for_each(|path| rot(path));
    range(group.node(2), "photos", "o0", 0..LEN as u64).await.unwrap_err();
    has_problem(group.node(1), "member 2 has found damaged").await;
    let health = group.node(1).health().cluster;
    assert!(health.tolerates.is_none() || health.state == HealthState::Unavailable, "{health:?}");

    fs::write(&copies[0], intact).unwrap();
    within(TIMEOUT, async || {
        scrub(group.node(1)).await;
        (group.node(1).health().cluster.state == HealthState::Healthy).then_some(())
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_that_the_scrub_of_one_bucket_finds_is_not_healthy() {
    let group = shards::start(1, 1, StorageConfig::default()).await;
    let node = group.node(1);
    put(node, "photos", "o0", &bytes(0, LEN)).await;
    is_healthy(node).await;
    fs::remove_file(chunks(&group, 1).remove(0)).unwrap();
    node.start_scrub(Some(("photos".to_owned(), String::new()))).await.unwrap();
    let ended = within(TIMEOUT, async || node.scrub_status().filter(|status| status.done)).await;
    assert_eq!(ended.findings.report.lost, 1);
    within(TIMEOUT, async || (node.health().cluster.state >= HealthState::Degraded).then_some(())).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_left_with_one_copy_in_place_of_a_code_is_degraded() {
    let mut group = shards::start(2, 2, StorageConfig::default()).await;
    set_code(group.node(1), "photos", 2, 2).await;
    change(&group, Change::Remove(ReplicaId(2))).await;
    group.stop_node(2).await;
    has_problem(group.node(1), "has no redundancy on one disk").await;
    set_code(group.node(1), "photos", 1, 0).await;
    is_healthy(group.node(1)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_name_the_forced_bucket_and_the_missing_quorum() {
    let mut group = shards::start(3, 3, StorageConfig::default()).await;
    let node = group.node(1);
    put(node, "photos", "o0", &bytes(0, LEN)).await;
    create_bucket(node, "scratch").await;
    within(TIMEOUT, async || node.set_placement("", Some("scratch".to_owned()), rule(&[], 3, 1), true).await.ok())
        .await;
    within(TIMEOUT, async || {
        let refused = node.begin_maintenance("", ReplicaId(2), false).await.unwrap_err();
        refused.to_string().contains("s3://scratch").then_some(())
    })
    .await;

    group.stop_node(3).await;
    within(TIMEOUT, async || {
        let refused = group.node(1).change(Change::Remove(ReplicaId(2))).await.unwrap_err();
        refused.to_string().contains("must be connected").then_some(())
    })
    .await;
    group.stop().await;
}
