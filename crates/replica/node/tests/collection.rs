//! Garbage collection on a member's disks lists only where it cannot know the names of the files.

use std::fs;
use std::path::Path;
use std::time::Duration;

use node::{Node, NodeConfig, StorageConfig};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;

use crate::storage::{LEN, TIMEOUT, eager, stored};

fn hasty() -> StorageConfig {
    StorageConfig { grace: Duration::from_millis(200), ..eager() }
}

fn listings(node: &Node) -> u64 {
    node.metrics().snapshot().listed_prefixes
}

fn add_old_garbage(vault: &Path) {
    let name = format!("ab/{:016x}-{}-00000000-{}", 1, "ab".repeat(16), "00".repeat(32));
    fs::write(vault.join(name), bytes(0, LEN)).unwrap();
}

async fn has_files(directory: &Path, count: usize) {
    within(TIMEOUT, async || (stored(directory).len() == count).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_bodies_and_failed_uploads_are_found_without_a_listing() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig { storage: hasty(), ..requests::config(&folder) };
    let (vault, node) = (config.data.join("vault"), Node::start(config).unwrap());
    create_bucket(&node, "photos").await;
    within(TIMEOUT, async || (listings(&node) >= 256).then_some(())).await;
    for seed in 0..20 {
        put(&node, "photos", &format!("o{}", seed % 10), &bytes(seed, LEN)).await;
    }
    has_files(&vault, 10).await;
    for seed in 0..10 {
        put(&node, "photos", &format!("o{seed}"), b"small").await;
    }
    let _abandoned = requests::put_op(&node, "photos", "late", &bytes(0, LEN), requests::if_absent()).await;
    has_files(&vault, 1).await;
    // A slot of the scrub may have begun meanwhile, and one body may have been released just before a sweep.
    assert!(listings(&node) <= 258, "{}", listings(&node));
    crate::storage::sweep(&node).await;
    assert_eq!((node.health().garbage_bytes, stored(&vault).len()), (LEN as u64, 1), "its command may still come");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_garbage_that_was_copied_into_the_vault_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig { storage: hasty(), ..requests::config(&folder) };
    let (vault, node) = (config.data.join("vault"), Node::start(config).unwrap());
    create_bucket(&node, "photos").await;
    within(TIMEOUT, async || (listings(&node) >= 256).then_some(())).await;
    add_old_garbage(&vault);
    has_files(&vault, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_make_neither_collection_nor_repair_list_a_directory() {
    let folder = tempfile::tempdir().unwrap();
    let mut config = requests::config(&folder);
    config.storage.grace = hasty().grace;
    let (vault, node) = (config.data.join("vault"), Node::start(config).unwrap());
    let measured = || node.health().counters.measured_prefixes;
    create_bucket(&node, "photos").await;
    within(TIMEOUT, async || (listings(&node) >= 256 && measured() >= 256).then_some(())).await;
    for seed in 0..40 {
        put(&node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    let before = (listings(&node), measured());
    for seed in 0..20 {
        requests::delete(&node, "photos", &format!("o{seed}")).await;
    }
    has_files(&vault, 20).await;
    // A slot of the scrub may have begun meanwhile, and one body may have been released just before a sweep.
    assert!(listings(&node) <= before.0 + 2, "{} after {}", listings(&node), before.0);
    assert_eq!(measured(), before.1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_after_a_clean_shutdown_lists_only_where_garbage_may_be() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig { storage: hasty(), ..requests::config(&folder) };
    let (vault, unswept) = (config.data.join("vault"), config.data.join("unswept"));
    let node = Node::start(config.clone()).unwrap();
    create_bucket(&node, "photos").await;
    within(TIMEOUT, async || (listings(&node) >= 256).then_some(())).await;
    for seed in 0..10 {
        let written = put(&node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
        node.included(written.order).await;
    }
    let _abandoned = requests::put_op(&node, "photos", "late", &bytes(0, LEN), requests::if_absent()).await;
    node.shutdown().await;
    drop(node);
    let outdated = fs::read(&unswept).unwrap();
    add_old_garbage(&vault);

    let node = Node::start(config.clone()).unwrap();
    assert!(!unswept.exists(), "a crash must leave no such file");
    has_files(&vault, 11).await;
    within(TIMEOUT, async || (node.health().garbage_bytes == LEN as u64).then_some(())).await;
    // The directories of the failed upload and of the old garbage, and perhaps of uploads that a sweep saw while they ran.
    assert!(listings(&node) <= 13, "{}", listings(&node));
    node.included(put(&node, "photos", "small", b"small").await.order).await;
    node.shutdown().await;
    drop(node);

    fs::write(&unswept, outdated).unwrap();
    let node = Node::start(config).unwrap();
    within(TIMEOUT, async || (listings(&node) >= 256).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_was_away_during_a_deletion_is_emptied_when_it_returns() {
    let mut group = Group::found(1, 0, Duration::ZERO);
    (group.storage, group.disks) = (hasty(), 2);
    group.start_node(1);
    let (node, away) = (group.node(1), group.folder().join("away"));
    let disks = [0, 1].map(|disk| group.folder().join(format!("disk-1-{disk}")));
    create_bucket(node, "photos").await;
    within(TIMEOUT, async || (node.disks().len() == 2).then_some(())).await;
    for seed in 0..20 {
        put(node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    fs::rename(&disks[0], &away).unwrap();
    for seed in 0..20 {
        put(node, "photos", &format!("o{seed}"), b"small").await;
    }
    has_files(&disks[1], 0).await;
    assert!(!stored(&away).is_empty());
    fs::rename(&away, &disks[0]).unwrap();
    has_files(&disks[0], 0).await;
    group.stop().await;
}
