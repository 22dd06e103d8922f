//! Space returns from full vaults and from failed uploads.

use node::Node;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::limits::CHUNK_LEN;

use crate::cloud::code_over_three;
use crate::health::has_problem;
use crate::storage::{LEN, TIMEOUT, chunks, eager, reads_all, start};

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_that_refuses_writes_is_still_read_and_emptied() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(node::NodeConfig { storage: eager(), ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    within(TIMEOUT, async || (clouds[0].pieces().len() == 1).then_some(())).await;

    clouds[0].state().denies = Some("PUT");
    put(&node, "photos", "o1", &bytes(1, LEN)).await;
    has_problem(&node, "the vault a is failing to store new data").await;
    reads_all(&node, 2).await;
    requests::delete(&node, "photos", "o0").await;
    within(TIMEOUT, async || clouds[0].pieces().is_empty().then_some(())).await;

    clouds[0].state().denies = None;
    within(TIMEOUT, async || node.health().vaults.iter().all(|vault| vault.trouble.is_none()).then_some(())).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copies_of_a_failed_upload_leave_all_members_without_waiting_two_hours() {
    let group = start(3, eager(), 0).await;
    let mut writer = group.node(1).place().unwrap();
    writer.set_bucket("photos");
    writer.write(bytes(0, CHUNK_LEN + LEN).into()).await.unwrap();
    within(TIMEOUT, async || (2..=3).any(|node| !chunks(&group, node).is_empty()).then_some(())).await;
    drop(writer);
    within(TIMEOUT, async || (1..=3).all(|node| chunks(&group, node).is_empty()).then_some(())).await;
    group.stop().await;
}
