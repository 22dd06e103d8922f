//! Changes of several steps whose client disconnects, or whose node is killed.

use client::Request;
use http::Method;
use testkit::wait::eventually;
use types::groups::Route;

use super::Groups;

/// Waits until a node has applied a stage of a key rotation.
async fn applied(cluster: &Groups, node: &str, stage: &str) {
    let is_stage = |line: &str| line.contains("key rotation applied") && line.contains(stage);
    eventually(async || cluster.node(node).log().lines().any(is_stage).then_some(()).ok_or(node)).await;
}

/// Begins a rotation, and disconnects in the middle of it.
async fn abandon_rotation(cluster: &Groups) {
    let client = cluster.client("root-1");
    tokio::select! {
        ended = client.send_ok(Request::new(Method::POST, "/_entangle/v1/rotation")) => drop(ended.unwrap()),
        () = applied(cluster, "root-1", "Prepared") => {}
    }
}

#[tokio::test]
async fn a_request_continues_after_its_client_has_disconnected() {
    let cluster = Groups::start(&[("root", 1)]).await;
    abandon_rotation(&cluster).await;
    applied(&cluster, "root-1", "Done").await;
    assert!(!cluster.node("root-1").log().contains("interrupted key rotation"), "the request itself has finished it");
}

#[tokio::test]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_rotation_is_finished_after_its_node_was_killed() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    abandon_rotation(&cluster).await;
    cluster.kill("root-1");
    cluster.restart("root-1", &[]).await;
    applied(&cluster, "root-1", "Done").await;
    applied(&cluster, "eu-1", "Done").await;
}

#[tokio::test]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_deletion_whose_node_was_killed_reopens_the_healthy_shard() {
    let mut cluster = Groups::start(&[("root", 3), ("eu", 1)]).await;
    cluster.location("both", &["root", "eu"], 2);
    cluster.bucket("wide", "both").await;
    let key = (0..100).map(|n| format!("key-{n}")).find(|key| Route::hash(key) < 2048).unwrap();
    let (first, second) = (cluster.client("root-1"), cluster.client("root-2"));
    cluster.kill("eu-1");
    let recorded = eventually(async || {
        let listed = second.api().status().await.unwrap().into_json();
        if listed["groups"]["outboxes"][0]["pending_changes"].as_u64() > Some(0) { Ok(()) } else { Err(listed) }
    });
    tokio::select! {
        ended = first.send_ok(Request::new(Method::DELETE, "/wide")) => assert!(ended.is_err()),
        () = recorded => {}
    }
    cluster.kill("root-1");
    eventually(async || second.put_object("wide", &key, "body").await).await;
}
