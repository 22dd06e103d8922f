//! Erasure coding over the disks of a single node.

use std::fs;
use std::path::{Path, PathBuf};

use bodies::chunk::{WireChunk, describe_chunk};
use bodies::range::BlockHashes;
use bodies::shards::{encode, read_data_shards, shapes, stored_len};
use bytes::Bytes;
use node::{DiskAction, Node, NodeConfig, StorageConfig, StorageError};
use recovery::backup::{backup, restore};
use recovery::verify::verify;
use store::vault::{Vault, VaultError};
use tempfile::TempDir;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::object::PlacementId;
use types::{Op, Timestamp};

use crate::shards::{is_shard, set_code};
use crate::storage::{LEN, TIMEOUT, eager, range, reads_all, reports, rot, rule, scrub, stored};

fn disks(folder: &TempDir) -> Vec<PathBuf> {
    (0..4).map(|disk| folder.path().join(format!("disk-{disk}"))).collect()
}

fn start(folder: &TempDir, storage: StorageConfig) -> Node {
    Node::start(NodeConfig { disks: disks(folder), storage, ..requests::config(folder) }).unwrap()
}

/// The chunks and shards on a disk.
fn bodies(disk: &Path) -> Vec<PathBuf> {
    let mut files = stored(disk);
    files.retain(|path| !path.ends_with("probe"));
    files
}

/// Whether each disk holds one shard of each of `count` chunks, and nothing else holds anything.
fn is_coded(folder: &TempDir, count: usize) -> Option<()> {
    let has_one_of_each = |disk: &PathBuf| {
        let files = bodies(disk);
        let stripe = |path: &PathBuf| Some(path.file_name()?.to_str()?.rsplit_once('-')?.0.to_owned());
        let stripes: std::collections::BTreeSet<_> = files.iter().filter(|path| is_shard(path)).map(stripe).collect();
        (files.len(), stripes.len()) == (count, count)
    };
    (disks(folder).iter().all(has_one_of_each) && bodies(&folder.path().join("data/vault")).is_empty()).then_some(())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_bodies_are_coded_over_new_disks_and_survive_the_loss_of_each() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(requests::config(&folder)).unwrap();
    create_bucket(&node, "photos").await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    let refusal = node.set_placement("", None, rule(&[], 3, 1), false).await;
    assert!(matches!(refusal, Err(StorageError::Invalid(reason)) if reason.contains("a disk for each shard")));
    node.shutdown().await;
    drop(node);

    let node = start(&folder, eager());
    set_code(&node, "photos", 3, 1).await;
    put(&node, "photos", "o1", &bytes(1, LEN)).await;
    within(TIMEOUT, async || is_coded(&folder, 2)).await;
    for (count, disk) in (2..).zip(disks(&folder)) {
        fs::rename(&disk, disk.with_extension("lost")).and_then(|()| fs::create_dir(&disk)).unwrap();
        reads_all(&node, count).await;
        put(&node, "photos", &format!("o{count}"), &bytes(count, LEN)).await;
        reports(&node, |report| report.under_replicated == count + 1 && report.lost == 0).await;
        node.change_disk("", disk, DiskAction::Replace).await.unwrap();
        within(TIMEOUT, async || is_coded(&folder, count as usize + 1)).await;
    }
    reads_all(&node, 6).await;
    assert_eq!(node.health().cache_bytes, 0, "what was read from the node's own disks is not cached");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_span_data_shards_and_a_read_has_a_damaged_shard_repaired() {
    const CHUNK: usize = 4 << 20;
    let plain = bytes(0, CHUNK + LEN);
    for (data, parity) in [(2, 2), (3, 1)] {
        let folder = tempfile::tempdir().unwrap();
        let node = start(&folder, eager());
        create_bucket(&node, "photos").await;
        set_code(&node, "photos", data, parity).await;
        put(&node, "photos", "plain", &plain).await;
        let mut writer = node.place_encrypted().unwrap();
        writer.set_bucket("photos");
        let placed = requests::place(writer, &plain).await;
        requests::write(&node, Op::PutObject(requests::put_object("photos", "secret", &plain, placed))).await;
        within(TIMEOUT, async || is_coded(&folder, 4)).await;
        let border = CHUNK / usize::from(data);
        for wanted in [0..plain.len(), 5..6, border - 99..border + 99, 77..CHUNK - 1, CHUNK - 1..plain.len()] {
            for key in ["plain", "secret"] {
                let read = range(&node, "photos", key, wanted.start as u64..wanted.end as u64).await.unwrap();
                assert!(read == plain[wanted.clone()], "{data}+{parity} {key} {wanted:?}");
            }
        }

        let mut victims: Vec<PathBuf> = disks(&folder).iter().flat_map(|disk| bodies(disk)).collect();
        victims.retain(|path| path.to_string_lossy().ends_with("-1.v1"));
        let good: Vec<Vec<u8>> = victims.iter().map(|path| fs::read(path).unwrap()).collect();
        assert_eq!(victims.len(), 4);
        victims.iter().for_each(|path| rot(path));
        for key in ["plain", "secret"] {
            assert!(range(&node, "photos", key, 0..plain.len() as u64).await.unwrap() == plain);
        }
        let is_restored = || victims.iter().zip(&good).all(|(path, good)| fs::read(path).is_ok_and(|now| now == *good));
        within(TIMEOUT, async || is_restored().then_some(())).await;
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_single_node_tags_its_data_shards_without_an_upgrade() {
    let folder = tempfile::tempdir().unwrap();
    let has_attributes =
        rustix::fs::setxattr(folder.path(), "user.test", b"1", rustix::fs::XattrFlags::empty()).is_ok();
    let node = start(&folder, StorageConfig::default());
    create_bucket(&node, "photos").await;
    set_code(&node, "photos", 3, 1).await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    within(TIMEOUT, async || is_coded(&folder, 1)).await;
    let is_tagged = |path: &PathBuf| rustix::fs::getxattr(path, "user.entangle.tag1", &mut [0_u8; 32]).is_ok();
    let tagged = disks(&folder).iter().flat_map(|disk| bodies(disk)).filter(is_tagged).count();
    assert_eq!(tagged, if has_attributes { 3 } else { 0 });
    node.shutdown().await;
}

#[tokio::test]
async fn data_shards_get_a_tag_only_after_their_whole_chunk_has_matched_its_digest() {
    const CODE: (u8, u8) = (2, 2);
    let folder = tempfile::tempdir().unwrap();
    let has_attributes =
        rustix::fs::setxattr(folder.path(), "user.test", b"1", rustix::fs::XattrFlags::empty()).is_ok();
    let vault = Vault::local(folder.path()).unwrap().with_reserve(0);
    vault.set_tag_secret(&[1; 32]);
    let (good, other) = (Bytes::from(bytes(0, 1 << 20)), Bytes::from(bytes(1, 1 << 20)));
    let chunk = WireChunk::new(PlacementId([1; 16]), Timestamp(1), 0, describe_chunk(&good));
    let (whole, short) = (0..good.len(), 500_000..530_000);
    let write = async |source: &Bytes| {
        let shards = encode(source, &BlockHashes::of(source), CODE, vault.buffers()).unwrap();
        let named: Vec<_> = shapes(CODE).map(|shape| chunk.piece(shape)).zip(shards).collect();
        assert!(vault.put_shards(named, true).await.iter().all(Result::is_ok));
    };
    let is_tagged = async || {
        let first = shapes(CODE).next().unwrap();
        vault.get_data_shard(chunk.piece(first), chunk.chunk, stored_len(chunk.chunk, first)).await.unwrap().is_tagged()
    };

    // These shards have valid checksums.
    write(&other).await;
    for wanted in [whole.clone(), short.clone()] {
        assert!(matches!(read_data_shards(&vault, chunk, CODE, wanted, true).await, Err(VaultError::Damaged(_))));
    }
    assert!(!is_tagged().await);

    write(&good).await;
    for (wanted, may_tag, gets_tag) in
        [(&short, true, false), (&whole, false, false), (&whole, true, true), (&short, true, true)]
    {
        let parts = read_data_shards(&vault, chunk, CODE, wanted.clone(), may_tag).await.unwrap();
        assert!(
            parts.len() == if *wanted == whole { 2 } else { 1 } && parts.concat() == good[wanted.clone()],
            "{wanted:?}"
        );
        assert_eq!(is_tagged().await, gets_tag && has_attributes, "{wanted:?} {may_tag}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_and_backup_of_a_stopped_node_read_shards() {
    let folder = tempfile::tempdir().unwrap();
    let (data, keys) = (folder.path().join("data"), folder.path().join("data-keys"));
    let node = start(&folder, StorageConfig::default());
    create_bucket(&node, "photos").await;
    set_code(&node, "photos", 3, 1).await;
    for seed in 0..2 {
        put(&node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    let mut abandoned = node.place().unwrap();
    abandoned.set_bucket("photos");
    abandoned.write(bytes(9, 4 << 20).into()).await.unwrap();
    within(TIMEOUT, async || is_coded(&folder, 3)).await;
    drop(abandoned);
    within(TIMEOUT, async || is_coded(&folder, 2)).await;
    node.shutdown().await;
    drop(node);
    let report = verify(&data, &keys, &mut |_| {}).unwrap();
    assert_eq!((report.findings, report.bodies, report.bodies_elsewhere), (vec![], 2, 0));

    bodies(&disks(&folder)[0]).iter().for_each(|path| rot(path));
    let report = verify(&data, &keys, &mut |_| {}).unwrap();
    assert_eq!((report.findings.len(), report.bodies), (2, 2), "{report:?}");
    let (file, restored) = (folder.path().join("backup"), folder.path().join("restored"));
    backup(&data, &keys, &file, &mut |_| {}).unwrap();
    restore(&file, &restored, &keys, &mut |_| {}).unwrap();
    let node = Node::start(NodeConfig { data: restored, ..requests::config(&folder) }).unwrap();
    reads_all(&node, 2).await;
    assert_eq!(scrub(&node).await.findings.report.under_replicated, 0, "without disks, the node keeps full copies");
    node.shutdown().await;
    drop(node);

    bodies(&disks(&folder)[1]).iter().for_each(|path| rot(path));
    assert!(backup(&data, &keys, &folder.path().join("second"), &mut |_| {}).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_without_enough_disks_survive_a_further_loss_in_twice_their_space() {
    let folder = tempfile::tempdir().unwrap();
    let (node, disks) = (start(&folder, eager()), disks(&folder));
    create_bucket(&node, "photos").await;
    set_code(&node, "photos", 3, 1).await;
    fs::rename(&disks[0], folder.path().join("first")).unwrap();
    for seed in 0..8 {
        put(&node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    scrub(&node).await;
    assert_eq!(disks.iter().map(|disk| bodies(disk).len()).sum::<usize>(), 16);
    // Each has a good second copy, which must not hide the damage.
    let mut victims = bodies(&disks[2]);
    victims.retain(|path| !is_shard(path));
    let good: Vec<_> = victims.iter().map(|path| fs::read(path).unwrap()).collect();
    victims.iter().for_each(|path| rot(path));
    scrub(&node).await;
    assert!(victims.iter().zip(good).all(|(path, good)| fs::read(path).unwrap() == good));
    fs::rename(&disks[1], folder.path().join("second")).unwrap();
    reads_all(&node, 8).await;
    fs::rename(folder.path().join("first"), &disks[0]).unwrap();
    fs::rename(folder.path().join("second"), &disks[1]).unwrap();
    within(TIMEOUT, async || is_coded(&folder, 8)).await;
    node.shutdown().await;
}
