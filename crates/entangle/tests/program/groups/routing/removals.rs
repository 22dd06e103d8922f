//! Removals that concern another group than the root.

use futures::future::join_all;
use testkit::wait::eventually;

use super::{call, call_with};
use crate::groups::Groups;

#[tokio::test]
async fn a_removal_is_neither_done_nor_unknown_while_a_group_lacks_it() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("paris", "europe").await;
    cluster.add_key("app");
    cluster.json("root-1", &["roles", "add", "job", "--monitor", "--trust-key", "app"]);
    // The node refuses the anonymous POST, so the event waits.
    cluster.json("root-1", &["target", "add", "hook", &format!("{}/no/hook", cluster.endpoint("eu-1"))]);
    let root = cluster.client("root-1");
    let rule =
        "<QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration>";
    for rules in [rule, ""] {
        let request = super::request("PUT /paris?notification", &[("x-amz-skip-destination-validation", "true")]);
        super::send(&root, request.body(format!("<NotificationConfiguration>{rules}</NotificationConfiguration>")))
            .await
            .ok();
        call_with(&root, "PUT /paris/key", "x").await.ok();
    }
    eventually(async || {
        let listed = cluster.json("root-1", &["target", "list"]);
        if listed["targets"][0]["lag_ms"] == 0 { Err(listed) } else { Ok(()) }
    })
    .await;
    let refused = call_with(&root, "POST /_entangle/v1/targets", r#"{"remove":{"name":"hook"}}"#).await;
    assert!(refused.fails(409, "TargetInUse").contains("group eu"));

    cluster.kill("eu-1");
    cluster.stop("root-1");
    cluster.restart("root-1", &["--write-timeout", "2s"]).await;
    let removals = [
        ("POST /_entangle/v1/targets", r#"{"remove":{"name":"hook","force":true}}"#),
        ("DELETE /_entangle/v1/keys/app", ""),
        ("DELETE /_entangle/v1/roles/job", ""),
        ("DELETE /_entangle/v1/tokens/0123456789abcdef", ""),
        ("DELETE /paris?policy", ""),
        ("DELETE /paris?cors", ""),
        ("DELETE /paris?lifecycle", ""),
        ("DELETE /paris?website", ""),
        ("DELETE /paris?tagging", ""),
        ("DELETE /paris?encryption", ""),
        ("DELETE /paris?publicAccessBlock", ""),
        ("DELETE /paris?ownershipControls", ""),
    ];
    let root = cluster.client("root-1");
    for _ in 0..2 {
        for reply in join_all(removals.map(|(line, body)| call_with(&root, line, body))).await {
            assert_eq!(reply.status, 503, "{reply:?}");
        }
    }
    cluster.restart("eu-1", &[]).await;
    eventually(async || {
        let reply = call_with(&root, removals[0].0, removals[0].1).await;
        if reply.status == 404 { Ok(()) } else { Err(reply) }
    })
    .await;
    assert!(!call(&cluster.client("eu-1"), "GET /_entangle/v1/targets").await.ok().text().contains("hook"));
}
