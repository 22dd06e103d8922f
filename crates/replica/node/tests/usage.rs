//! The usage of buckets is stored with the state, so a start does not count objects.

use std::time::Duration;

use node::{Node, Usage};
use store::state::{FjallOptions, FjallState, State as _, StateBatch};
use testkit::requests::{config, create_bucket, delete, put};
use testkit::wait::within;
use types::state::{Table, Write};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn reaches(node: &Node, objects: u64, bytes: u64) {
    within(TIMEOUT, async || (node.usage("photos") == Some(Usage { objects, bytes })).then_some(())).await;
}

/// Leaves two objects of 12 bytes together, with stored usage.
async fn fill(folder: &tempfile::TempDir) {
    let node = Node::start(config(folder)).unwrap();
    create_bucket(&node, "photos").await;
    put(&node, "photos", "replaced", b"1").await;
    put(&node, "photos", "deleted", b"22").await;
    reaches(&node, 2, 3).await;
    within(TIMEOUT, async || node.needed_kms_keys()).await;
    put(&node, "photos", "replaced", b"4444").await;
    put(&node, "photos", "added", b"88888888").await;
    delete(&node, "photos", "deleted").await;
    reaches(&node, 2, 12).await;
    node.shutdown().await;
}

/// Replaces the stored usage by 7 objects of 9 bytes, which no count would give, and returns the true row.
fn falsify(folder: &tempfile::TempDir, change_marker: fn(&mut Vec<u8>)) -> Vec<u8> {
    use types::state::StateRead as _;

    let state = FjallState::open(config(folder).data.join("state"), FjallOptions::default()).unwrap();
    let key = &b"\xffusage/photos"[..];
    let before = state.get(Table::Ledger, key).unwrap().unwrap().to_vec();
    let mut applied = state.applied().unwrap().unwrap();
    change_marker(&mut applied);
    let write = Write { table: Table::Ledger, key: key.into(), value: Some(vec![0x82, 7, 9].into()) };
    state.apply(StateBatch { writes: vec![write], applied }).unwrap();
    state.sync().unwrap();
    before
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_reads_the_stored_usage_instead_of_counting() {
    let folder = tempfile::tempdir().unwrap();
    fill(&folder).await;
    assert_eq!(falsify(&folder, |_| {}), [0x82, 2, 12]);
    let node = Node::start(config(&folder)).unwrap();
    assert_eq!(node.usage("photos"), Some(Usage { objects: 7, bytes: 9 }));
    put(&node, "photos", "later", b"1").await;
    reaches(&node, 8, 10).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_an_earlier_release_sealed_is_counted_once() {
    let folder = tempfile::tempdir().unwrap();
    fill(&folder).await;
    // An earlier release writes five fields, and does not update the rows.
    falsify(&folder, |marker| {
        assert_eq!((marker[1], marker.pop(), marker.pop()), (0x87, Some(0xf5), Some(0xf5)));
        marker[1] = 0x85;
    });
    let node = Node::start(config(&folder)).unwrap();
    reaches(&node, 2, 12).await;
    put(&node, "photos", "later", b"1").await;
    reaches(&node, 3, 13).await;
    node.shutdown().await;
    drop(node);
    assert_eq!(falsify(&folder, |_| {}), [0x82, 3, 13]);
}
