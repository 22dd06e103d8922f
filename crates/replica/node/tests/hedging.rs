//! Large bodies do not wait for one slow member or vault.

use std::time::Duration;

use node::{Change, Node, NodeConfig, StorageConfig};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::ReplicaId;

use crate::cloud::code_over_three;
use crate::shards::{is_coded, set_code};
use crate::storage::{LEN, TIMEOUT, change, chunks, eager, erase, has_copies, reads_all};

async fn start(storage: StorageConfig) -> Group {
    let mut group = Group::found(3, 1, Duration::ZERO);
    (group.storage, group.slow_margin) = (StorageConfig { cache_len: 0, ..storage }, Duration::ZERO);
    (1..=3).for_each(|node| group.start_node(node));
    create_bucket(group.node(1), "photos").await;
    change(&group, Change::Upgrade).await;
    within(TIMEOUT, async || (group.node(1).membership().epoch.0 > 1).then_some(())).await;
    group
}

/// Writes one more of the objects of `reads_all`.
async fn put_next(node: &Node, objects: &mut u64) {
    put(node, "photos", &format!("o{objects}"), &bytes(*objects, LEN)).await;
    *objects += 1;
}

fn lags(group: &Group, member: u32) -> bool {
    group.node(1).hedges().members.contains(&(ReplicaId(member), true))
}

/// Holds back the bodies for each neighbour of member 1 in turn, until one lags. Returns that member, which stays held.
async fn put_until_lagging(group: &Group, objects: &mut u64) -> u32 {
    for slow in [2, 3].repeat(20) {
        let has_lagged = lags(group, slow);
        group.net.hold_bodies(1, slow, true);
        put_next(group.node(1), objects).await;
        if !has_lagged && lags(group, slow) {
            return slow;
        }
        group.net.hold_bodies(1, slow, false);
    }
    panic!("no write was hedged");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_copy_goes_to_another_member_and_the_surplus_is_removed() {
    let (group, mut objects) = (start(eager()).await, 0);
    let slow = put_until_lagging(&group, &mut objects).await;
    assert!(group.node(1).hedges().writes.won > 0);
    put_next(group.node(1), &mut objects).await;
    let digest = blake3::hash(&bytes(objects - 1, LEN)).to_hex();
    for holder in [1, 5 - slow] {
        assert!(chunks(&group, holder).iter().any(|path| path.to_string_lossy().ends_with(digest.as_str())));
    }
    group.net.hold_bodies(1, slow, false);
    let has_removed = || (1..=3).any(|node| group.node(node).health().counters.removed_copies > 0);
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3], objects as usize, 2).filter(|()| has_removed())).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_shard_is_replaced_by_copies_and_reads_use_the_other_shards() {
    let (group, mut objects) = (start(eager()).await, 0);
    set_code(group.node(1), "photos", 2, 1).await;
    group.net.hold_bodies(1, 2, true);
    for _ in 0..3 {
        put_next(group.node(1), &mut objects).await;
    }
    assert_eq!(group.node(1).health().counters.uncoded_chunks, 3);
    reads_all(group.node(3), objects).await;
    group.net.hold_bodies(1, 2, false);
    within(TIMEOUT, async || is_coded(&group, &[1, 2, 3], 3, (2, 1))).await;
    within(TIMEOUT, async || {
        for slow in [1, 2] {
            group.net.hold_bodies(3, slow, true);
            reads_all(group.node(3), objects).await;
            group.net.hold_bodies(3, slow, false);
        }
        (group.node(3).hedges().reads.won > 0).then_some(())
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_copy_does_not_outlive_the_erasure_of_its_object() {
    let (group, mut objects) = (start(StorageConfig::default()).await, 0);
    let slow = put_until_lagging(&group, &mut objects).await;
    let digest = blake3::hash(&bytes(objects - 1, LEN)).to_hex();
    let has_copy =
        |node: u32| chunks(&group, node).iter().any(|path| path.to_string_lossy().ends_with(digest.as_str()));
    requests::write(group.node(1), erase(&format!("o{}", objects - 1))).await;
    within(TIMEOUT, async || (!has_copy(5 - slow)).then_some(())).await;
    assert!(has_copy(1), "the writer's erasure waits for the late copy");
    group.net.hold_bodies(1, slow, false);
    within(TIMEOUT, async || (!has_copy(1) && !has_copy(slow)).then_some(())).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_that_has_become_slow_is_replaced_by_copies_which_repair_removes() {
    let (folder, storage) = (tempfile::tempdir().unwrap(), StorageConfig { slow_margin: Duration::ZERO, ..eager() });
    let (node, mut objects) = (Node::start(NodeConfig { storage, ..requests::config(&folder) }).unwrap(), 0);
    create_bucket(&node, "photos").await;
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    put_next(&node, &mut objects).await;
    // On a loaded machine the first write can be hedged too, and its late vault is avoided until it has the piece.
    within(TIMEOUT, async || node.hedges().vaults.iter().all(|(_, is_lagging)| !is_lagging).then_some(())).await;
    clouds[1].state().rate = Some(8000);
    put_next(&node, &mut objects).await;
    assert!(node.hedges().writes.won > 0);
    assert!([0, 2].iter().all(|at| clouds[*at].seen("PUT", ".v1").len() > 2), "the other vaults get copies");
    reads_all(&node, objects).await;
    clouds[1].state().rate = None;
    let is_coded = |pieces: Vec<String>| pieces.len() == 2 && pieces.iter().all(|name| name.contains("-2-1-"));
    within(TIMEOUT, async || clouds.iter().all(|cloud| is_coded(cloud.pieces())).then_some(())).await;
    node.shutdown().await;
}
