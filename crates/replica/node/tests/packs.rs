//! Small objects in pack files: a copy, a deletion, an erasure and a repair touch only the packs that they concern.

use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt as _;
use node::Node;
use recovery::repository::Repository;
use store::state::{FjallOptions, FjallState, State as _, StateBatch};
use testkit::cluster::Group;
use testkit::disk::{files, find};
use testkit::requests::{bytes, config, create_bucket, delete, put, read, write};
use testkit::wait::{until, within};
use types::command::{Condition, CopyObject, Erase, Source};
use types::state::{Table, Write};
use types::{Op, OrderKey, Outcome};

use crate::repository::{open, supply_spares, take};

const BUCKET: &str = "photos";
const BODY_LEN: usize = 100_000;
/// Too short for a pack.
const ROW_LEN: usize = 1000;
const COUNT: u64 = 40;
const STORED_LEN: u64 = COUNT * BODY_LEN as u64;

async fn fill(node: &Node) {
    create_bucket(node, BUCKET).await;
    for number in 0..COUNT {
        put(node, BUCKET, &number.to_string(), &bytes(number, BODY_LEN)).await;
    }
    until(async || node.pack_stats().len == STORED_LEN).await;
}

async fn copy(node: &Node, from: &str, to: &str) -> OrderKey {
    let (bucket, condition) = (BUCKET.to_owned(), Condition::default());
    let source = Source { bucket: bucket.clone(), key: from.to_owned(), version: None, condition };
    let copy = CopyObject { source, bucket, key: to.to_owned(), ..CopyObject::default() };
    let written = write(node, Op::CopyObject(copy)).await;
    assert!(matches!(written.outcome, Outcome::Written(_)), "{:?}", written.outcome);
    written.order
}

fn packs(data: &Path) -> Vec<PathBuf> {
    files(data).into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "pack")).collect()
}

fn inodes(data: &Path) -> Vec<u64> {
    packs(data).iter().map(|path| path.metadata().unwrap().ino()).collect()
}

async fn assert_reads(node: &Node, numbers: impl Iterator<Item = u64>) {
    for number in numbers {
        assert!(read(node, BUCKET, &number.to_string()).await == Some(bytes(number, BODY_LEN)), "object {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_take_no_space_and_deletions_return_it() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    fill(&node).await;
    for number in 0..COUNT {
        let order = copy(&node, &number.to_string(), &format!("copy {number}")).await;
        assert!(read(&node, BUCKET, &format!("copy {number}")).await == Some(bytes(number, BODY_LEN)));
        node.included(order).await;
    }
    assert_eq!(node.pack_stats().len, STORED_LEN);
    for number in 0..COUNT {
        delete(&node, BUCKET, &format!("copy {number}")).await;
        if number % 2 == 1 {
            delete(&node, BUCKET, &number.to_string()).await;
        }
    }
    until(async || node.pack_stats().len < STORED_LEN * 4 / 5).await;
    assert_reads(&node, (0..COUNT).step_by(2)).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_destroys_present_and_earlier_bodies_and_copies_no_pack() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let node = Node::start(config(&folder)).unwrap();
    fill(&node).await;
    let bodies = [bytes(7, BODY_LEN), bytes(100, BODY_LEN)];
    node.included(put(&node, BUCKET, "7", &bodies[1]).await.order).await;
    let traces: Vec<&[u8]> = bodies.iter().flat_map(|body| [&body[..24], &body[BODY_LEN - 24..]]).collect();
    until(async || find(&data.join("state/packs"), &traces).len() == traces.len()).await;
    let before = inodes(&data);

    let erase = Erase { bucket: BUCKET.to_owned(), key: "7".to_owned(), told: None, spans_forks: false };
    let erasure = write(&node, Op::Erase(erase)).await.order;
    let is_final = async || node.erasure(erasure).await.unwrap().filter(|erasure| erasure.is_final());
    within(Duration::from_secs(60), is_final).await;
    assert_eq!((find(&data, &traces), inodes(&data)), (Vec::new(), before));
    assert_reads(&node, (0..7).chain(8..COUNT)).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_repairs_rot_in_a_pack_without_rewriting_the_state() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    crate::storage::change(&group, node::Change::Upgrade).await;
    fill(group.node(1)).await;
    group.have_one_ledger().await;
    let data = group.folder().join("1");
    let pack = std::fs::OpenOptions::new().write(true).open(&packs(&data)[0]).unwrap();
    pack.write_all_at(b"rot in the second body", BODY_LEN as u64 + 10).unwrap();
    // The command does not read the body, so the damage cannot stop the member that executes it.
    let order = copy(group.node(2), "1", "copy").await;
    group.node(1).included(order).await;

    let found = crate::storage::scrub(group.node(1)).await.findings;
    let metadata = found.metadata.unwrap();
    assert_eq!((metadata.damaged, metadata.repaired), (2, 2));
    assert_eq!(group.node(1).pack_stats().len, STORED_LEN + BODY_LEN as u64);
    assert!(packs(&data).iter().all(|path| path.starts_with(data.join("state"))));
    assert_eq!(crate::storage::scrub(group.node(1)).await.findings.metadata.unwrap().damaged, 0);
    assert_reads(group.node(1), 0..COUNT).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_repairs_more_bodies_than_one_check_names() {
    const NAMED_MAX: usize = 10_000;
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    crate::storage::change(&group, node::Change::Upgrade).await;
    let node = group.node(1);
    create_bucket(node, BUCKET).await;
    put(node, BUCKET, "a", &bytes(1, 5000)).await;
    put(node, BUCKET, "z", &bytes(2, 5000)).await;
    until(async || node.pack_stats().len == 10_000).await;
    let copies =
        futures::stream::iter(0..NAMED_MAX).map(|number| async move { copy(node, "a", &format!("b{number}")).await });
    copies.buffer_unordered(64).count().await;
    group.have_one_ledger().await;
    let pack = std::fs::OpenOptions::new().write(true).open(&packs(&group.folder().join("1"))[0]).unwrap();
    pack.write_all_at(b"rot in both bodies", 4990).unwrap();

    let found = crate::storage::scrub(node).await.findings.metadata.unwrap();
    assert_eq!(found.damaged, found.repaired);
    assert_eq!(crate::storage::scrub(node).await.findings.metadata.unwrap().damaged, 0);
    group.stop().await;
}

/// Stops a node, and writes all rows of its state to files.
async fn stop_and_flush(node: Node, path: &Path) {
    node.shutdown().await;
    drop(node);
    let state = within(Duration::from_secs(60), async || FjallState::open(path, FjallOptions::default()).ok()).await;
    let absent = Write { table: Table::Catalog, key: "absent".into(), value: None };
    state.apply(StateBatch { writes: vec![absent], applied: state.applied().unwrap().unwrap() }).unwrap();
    state.reclaim(true, &|| true).unwrap();
}

/// A stopped single node with 300 packed objects, whose index is in a file with a damaged block.
async fn with_damaged_index(folder: &tempfile::TempDir) {
    let node = Node::start(config(folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    for number in 0..300 {
        node.included(put(&node, BUCKET, &number.to_string(), &bytes(number, 4100)).await.order).await;
    }
    until(async || node.pack_stats().len == 300 * 4100).await;
    let path = folder.path().join("data/state");
    stop_and_flush(node, &path).await;
    // The first row with this hash is the pointer of the object.
    let hash = *blake3::hash(&bytes(7, 4100)).as_bytes();
    let index = files(&path.join("keyspaces/6/tables")).pop().unwrap();
    let mut stored = std::fs::read(&index).unwrap();
    let at = stored.windows(16).position(|window| window == &hash[8..24]).unwrap();
    stored[at] ^= 1;
    std::fs::write(&index, stored).unwrap();
}

async fn assert_has_all_but_the_seventh(node: &Node) {
    for number in (0..300).filter(|number| *number != 7) {
        assert!(read(node, BUCKET, &number.to_string()).await == Some(bytes(number, 4100)), "object {number}");
    }
    assert_eq!(crate::storage::scrub(node).await.findings.metadata.unwrap().damaged, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_repairs_its_index_without_a_backup() {
    let folder = tempfile::tempdir().unwrap();
    with_damaged_index(&folder).await;
    let node = Node::start(config(&folder)).unwrap();
    let found = crate::storage::scrub(&node).await.findings.metadata.unwrap();
    assert_eq!(found.damaged, found.repaired);
    assert!(read(&node, BUCKET, "7").await == Some(bytes(7, 4100)));
    assert_has_all_but_the_seventh(&node).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_that_a_damaged_index_has_stopped_starts_again() {
    let folder = tempfile::tempdir().unwrap();
    with_damaged_index(&folder).await;
    let node = Node::start(config(&folder)).unwrap();
    delete(&node, BUCKET, "7").await;
    tokio::time::timeout(Duration::from_secs(60), node.failed()).await.unwrap();
    node.shutdown().await;
    drop(node);

    let node = Node::start(config(&folder)).unwrap();
    assert_eq!(read(&node, BUCKET, "7").await, None);
    assert_has_all_but_the_seventh(&node).await;
    node.shutdown().await;
}

/// A stopped single node whose seventh object is in a damaged row. Returns the repository of its backup, and the damaged file.
async fn with_damaged_row(folder: &tempfile::TempDir) -> (Repository, PathBuf) {
    let (node, repository) = (Node::start(config(folder)).unwrap(), open(folder.path(), "k"));
    create_bucket(&node, BUCKET).await;
    for number in 0..COUNT {
        node.included(put(&node, BUCKET, &number.to_string(), &bytes(number, ROW_LEN)).await.order).await;
    }
    take(&repository, &node, false).await.unwrap();
    let (path, body) = (folder.path().join("data/state"), bytes(7, ROW_LEN));
    stop_and_flush(node, &path).await;
    let trace = &body[100..132];
    let (file, _) = find(&path.join("keyspaces"), &[trace]).pop().unwrap();
    let mut stored = std::fs::read(&file).unwrap();
    let at = stored.windows(trace.len()).position(|window| window == trace).unwrap();
    stored[at] ^= 1;
    std::fs::write(&file, stored).unwrap();
    (repository, file)
}

async fn repair_rows_from(repository: &Repository, node: &Node) {
    within(Duration::from_secs(60), async || {
        let damaged = crate::storage::scrub(node).await.findings.metadata.unwrap().damaged;
        supply_spares(repository, node).await;
        (damaged == 0).then_some(())
    })
    .await;
    for number in 0..COUNT {
        assert!(read(node, BUCKET, &number.to_string()).await == Some(bytes(number, ROW_LEN)), "object {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_that_has_failed_starts_without_its_damaged_rows() {
    let folder = tempfile::tempdir().unwrap();
    let (repository, damaged_file) = with_damaged_row(&folder).await;
    // A node leaves this marker when a compaction has failed at the damage.
    std::fs::write(folder.path().join("data").join(node::stopped::SUSPECT), b"").unwrap();

    let node = Node::start(config(&folder)).unwrap();
    assert!(!damaged_file.exists(), "the compaction would fail again");
    let lost = crate::storage::scrub(&node).await.findings.metadata.unwrap().damaged;
    assert!((1..10).contains(&lost), "{lost} bodies are lost, but a block has only a few");
    repair_rows_from(&repository, &node).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_repairs_a_later_copy_of_a_damaged_row() {
    let folder = tempfile::tempdir().unwrap();
    let (repository, _) = with_damaged_row(&folder).await;
    let node = Node::start(config(&folder)).unwrap();
    // A rollback shares a body in the same way.
    node.included(copy(&node, "7", "copy").await).await;
    repair_rows_from(&repository, &node).await;
    assert!(read(&node, BUCKET, "copy").await == Some(bytes(7, ROW_LEN)));
    node.shutdown().await;
}
