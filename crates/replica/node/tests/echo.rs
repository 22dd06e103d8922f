//! Echo commit between real nodes.

use std::time::Duration;

use ledger::policy::Policy;
use ledger::receipt::Receipt;
use node::Change;
use testkit::cluster::Group;
use testkit::requests::{create_bucket, put};
use testkit::wait::within;

/// Three of five members are no fast quorum, so only echoes can decide a write at ballot 0.
#[tokio::test(flavor = "multi_thread")]
async fn three_of_five_commit_without_the_slow_path_once_the_cluster_is_upgraded() {
    let mut group = Group::start(5, 2, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    group.have_one_ledger().await;
    group.stop_node(4).await;
    group.stop_node(5).await;
    let node = group.node(1);
    let receipt = within(Duration::from_secs(60), async || {
        group.is_ready(1).await;
        let before = node.status().counters.writes;
        let written = put(node, "photos", "cat", b"a cat").await;
        let after = node.status().counters.writes;
        written.receipt.filter(|_| after.count > before.count && after.slow == before.slow)
    })
    .await;
    let policy = Policy::from_bytes(node.policy().as_bytes()).unwrap();
    Receipt::from_bytes(&receipt).unwrap().verify(&policy).unwrap();
    group.have_one_ledger_of(&[1, 2, 3]).await;
    group.stop().await;
}
