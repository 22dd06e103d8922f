//! A client that lost its answer may ask any member, whatever has happened to the members since.

use std::time::Duration;

use node::{Node, Wait, WriteError, WriteRequest, Written};
use testkit::cluster::Group;
use testkit::requests::{create_bucket, if_absent, put_op};
use testkit::wait::within;
use types::Outcome;
use types::command::RequestToken;

const PATIENCE: Duration = Duration::from_secs(30);

/// One attempt of the same call: to create a key.
pub(crate) async fn attempt(node: &Node) -> Written {
    let op = put_op(node, "photos", "once", b"x", if_absent()).await;
    let request = Some(RequestToken { id: "one call".to_owned(), digest: [7; 32] });
    within(PATIENCE, async || {
        let (request, op) = (request.clone(), op.clone());
        let principal = "tester".to_owned();
        match node.write(WriteRequest { principal, request, op, wait: Wait::Commit, judged: Vec::new() }).await {
            Ok(written) => Some(written),
            Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_known_after_restarts() {
    let mut group = Group::start(3, 1, Duration::ZERO).await;
    create_bucket(group.node(1), "photos").await;
    group.is_ready(3).await;
    group.stop_node(3).await;
    let first = attempt(group.node(1)).await;
    assert!(matches!(first.outcome, Outcome::Written(_)), "{:?}", first.outcome);

    // The node that took it is gone: another one is asked.
    group.stop_node(1).await;
    group.start_node(3);
    group.is_ready(2).await;
    assert_eq!(attempt(group.node(2)).await.order, first.order);
    group.start_node(1);
    group.is_ready(1).await;
    assert_eq!(attempt(group.node(1)).await.order, first.order);
    group.stop().await;
}
