//! Vaults that are not mounted, were emptied, or come from a release that wrote no markers.

use std::fs;
use std::path::{Path, PathBuf};

use node::{BodyError, Node, NodeConfig, StorageError, WriteError};
use tempfile::TempDir;
use testkit::disk::files;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;

use crate::storage::{CLOUDS, LEN, TIMEOUT, code_over_clouds, eager, range, reads_all, scrub, spec, stored};

fn start(folder: &TempDir) -> Node {
    let storage = node::StorageConfig { cache_len: 0, ..eager() };
    Node::start(NodeConfig { storage, ..requests::config(folder) }).unwrap()
}

async fn with_objects(folder: &TempDir, objects: u64) -> Node {
    let node = start(folder);
    create_bucket(&node, "photos").await;
    code_over_clouds(&node, folder.path()).await;
    for seed in 0..objects {
        put(&node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    node
}

async fn stop(node: Node) {
    node.shutdown().await;
}

fn cloud(folder: &TempDir, name: &str) -> PathBuf {
    folder.path().join(format!("cloud-{name}"))
}

/// Leaves an empty, writable directory.
fn unmount(path: &Path) {
    fs::rename(path, path.with_extension("disk")).and_then(|()| fs::create_dir(path)).unwrap();
}

fn mount(path: &Path) {
    fs::remove_dir_all(path).and_then(|()| fs::rename(path.with_extension("disk"), path)).unwrap();
}

fn markers(path: &Path) -> Vec<PathBuf> {
    files(path).into_iter().filter(|file| file.ends_with("marker")).collect()
}

/// Makes the directories look as an earlier release left them.
fn remove_markers(folder: &TempDir) {
    for marker in CLOUDS.iter().flat_map(|name| markers(&cloud(folder, name))) {
        let own = marker.ancestors().nth(2).unwrap().to_str().unwrap();
        fs::create_dir_all(format!("{}-test/probes", own.strip_suffix("-1-0").unwrap())).unwrap();
        fs::remove_file(&marker).unwrap();
    }
    fs::remove_dir_all(folder.path().join("data/marked")).unwrap();
}

async fn try_put(node: &Node) -> Result<(), WriteError> {
    let mut writer = node.place()?;
    writer.set_bucket("photos");
    writer.write(bytes(99, LEN).into()).await?;
    writer.finish().await.map(drop)
}

/// Waits until just these vaults fail, for want of their marker.
async fn unrecognised(node: &Node, names: &[&str]) {
    let is_so = |vault: &node::VaultStatus| {
        if names.contains(&vault.name.as_str()) { vault.unrecognised } else { vault.trouble.is_none() }
    };
    within(TIMEOUT, async || node.health().vaults.iter().all(is_so).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_that_is_not_mounted_takes_no_writes_and_loses_no_objects() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = with_objects(&folder, 1).await;
    let gone = [cloud(&folder, "a"), cloud(&folder, "b")];
    for restarts in [false, true] {
        gone.iter().for_each(|path| unmount(path));
        if restarts {
            stop(node).await;
            node = start(&folder);
        }
        assert!(matches!(try_put(&node).await, Err(WriteError::Vaults(reason)) if reason.contains("not mounted")));
        assert!(matches!(range(&node, "photos", "o0", 0..LEN as u64).await, Err(BodyError::Unavailable(_))));
        let report = scrub(&node).await.findings.report;
        assert_eq!((report.unavailable, report.lost), (1, 0));
        assert!(matches!(node.add_vault("", spec(folder.path(), "a")).await, Err(StorageError::Unusable(..))));
        assert!(gone.iter().all(|path| fs::read_dir(path).unwrap().count() == 0));
        gone.iter().for_each(|path| mount(path));
        unrecognised(&node, &[]).await;
        reads_all(&node, 1).await;
    }
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_vault_is_noticed_and_filled_again_once_it_is_adopted() {
    let folder = tempfile::tempdir().unwrap();
    let node = with_objects(&folder, 3).await;
    unmount(&cloud(&folder, "c"));
    unrecognised(&node, &["c"]).await;
    assert!(matches!(node.adopt_vault("x").await, Err(StorageError::NoSuchVault(_))));
    node.adopt_vault("c").await.unwrap();
    within(TIMEOUT, async || (stored(&cloud(&folder, "c")).len() == 3).then_some(())).await;
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_of_an_earlier_release_gets_its_marker_and_its_mount_point_does_not() {
    let folder = tempfile::tempdir().unwrap();
    stop(with_objects(&folder, 3).await).await;
    remove_markers(&folder);
    // The repair of that release has written all pieces into the mount point of `b`.
    let (empty, stray) = (cloud(&folder, "a"), cloud(&folder, "b"));
    let pieces: Vec<_> = stored(&stray).into_iter().map(|piece| (fs::read(&piece).unwrap(), piece)).collect();
    unmount(&empty);
    unmount(&stray);
    for (content, piece) in pieces {
        fs::create_dir_all(piece.parent().unwrap()).and_then(|()| fs::write(&piece, content)).unwrap();
    }
    let node = start(&folder);
    unrecognised(&node, &["a", "b"]).await;
    assert!(try_put(&node).await.is_err());
    assert_eq!(CLOUDS.map(|name| markers(&cloud(&folder, name)).len()), [0, 0, 1]);
    mount(&empty);
    mount(&stray);
    unrecognised(&node, &[]).await;
    try_put(&node).await.unwrap();
    reads_all(&node, 3).await;
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_vault_of_an_earlier_release_is_known_by_its_test_folder() {
    let folder = tempfile::tempdir().unwrap();
    stop(with_objects(&folder, 0).await).await;
    remove_markers(&folder);
    unmount(&cloud(&folder, "c"));
    let node = start(&folder);
    // The first write does not fail for want of markers that are about to be written.
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    unrecognised(&node, &["c"]).await;
    assert_eq!(CLOUDS.map(|name| markers(&cloud(&folder, name)).len()), [1, 1, 0]);
    stop(node).await;
}
