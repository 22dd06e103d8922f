//! A write keeps its time of arrival on its way to the group that executes it.

use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use testkit::wait::{eventually, until};

use super::{call, call_with, request};
use crate::gateways::raw;
use crate::groups::Groups;
use crate::support::client;

/// Well above the second by which a write may be delayed.
const DELAY: Duration = Duration::from_secs(3);

/// Two groups with a shard of `wide` each.
async fn two_shards() -> Groups {
    let cluster = Groups::start(&[("root", 2), ("eu", 2)]).await;
    cluster.location("world", &["root", "eu"], 2);
    cluster.bucket("wide", "world").await;
    cluster
}

/// Holds a request in a gateway's queue until newer writes have changed these keys. It must be refused, and change none of them.
async fn expect_overtaken(cluster: &Groups, (line, body): (&str, String), bucket: &str, keys: &[String]) {
    let gateway = cluster.gateway_with("root-1", &["--requests", "1", "--allow-admin"]);
    let (member, behind) = (cluster.client("root-1"), client(gateway.endpoint(), Some(cluster.credentials())));
    // This upload takes the gateway's only slot.
    let unfinished = behind.upload(request(&format!("PUT /{bucket}/unfinished"), &[]), 1).await.unwrap();
    until(async || {
        let metrics = raw(gateway.text("admin"), "GET /metrics HTTP/1.0\r\n\r\n");
        let load = metrics.lines().find_map(|line| line.strip_prefix("entangle_gateway_requests_in_flight "));
        load.unwrap().parse::<f64>().unwrap() > 0.0
    })
    .await;
    let overtake = async {
        tokio::time::sleep(DELAY).await;
        for key in keys {
            eventually(async || member.put_object(bucket, key, "new").await).await;
        }
        drop(unfinished);
    };
    let (delayed, ()) = tokio::join!(call_with(&behind, line, body), overtake);
    assert_eq!(delayed.status, 503, "{delayed:?}");
    assert!(delayed.text().contains("Please reduce your request rate"), "{delayed:?}");
    for key in keys {
        assert_eq!(member.read_object(bucket, key, 9).await.unwrap(), "new");
    }
}

#[tokio::test]
async fn a_bulk_deletion_that_waits_at_a_gateway_deletes_nothing_newer_in_any_shard() {
    let cluster = two_shards().await;
    let keys: Vec<String> = (0..8).map(|number| format!("key{number}")).collect();
    let objects: Vec<String> = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    let deletion = ("POST /wide?delete", format!("<Delete>{}</Delete>", objects.concat()));
    expect_overtaken(&cluster, deletion, "wide", &keys).await;
}

#[tokio::test]
async fn a_put_that_waits_at_the_gateway_of_a_single_node_replaces_nothing_newer() {
    let cluster = Groups::start(&[("root", 1)]).await;
    call(&cluster.client("root-1"), "PUT /plain").await.ok();
    expect_overtaken(&cluster, ("PUT /plain/key", "old".to_owned()), "plain", &["key".to_owned()]).await;
}

#[tokio::test]
async fn an_erasure_that_waits_at_a_gateway_erases_nothing_newer_in_another_group() {
    let cluster = Groups::start(&[("root", 1), ("eu", 2)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("far", "europe").await;
    let erasure = ("POST /_entangle/v1/erasures", json!({ "bucket": "far", "key": "key" }).to_string());
    expect_overtaken(&cluster, erasure, "far", &["key".to_owned()]).await;
}

#[tokio::test]
async fn a_restore_that_waits_at_a_gateway_replaces_nothing_newer() {
    let cluster = Groups::start(&[("root", 2)]).await;
    let member = cluster.client("root-1");
    call(&member, "PUT /plain").await.ok();
    member.put_object("plain", "key", "old").await.unwrap();
    let snapshot = json!({ "create": { "name": "before" } });
    call_with(&member, "POST /_entangle/v1/snapshots/plain", snapshot.to_string()).await.ok();
    let document = json!({ "at": { "snapshot": "before" }, "scope": { "key": "key" } });
    let restore = ("POST /_entangle/v1/snapshots/plain/restore", document.to_string());
    expect_overtaken(&cluster, restore, "plain", &["key".to_owned()]).await;
}

#[tokio::test]
async fn a_transaction_that_its_client_sends_slowly_through_a_gateway_is_not_delayed() {
    let cluster = two_shards().await;
    let gateway = cluster.gateway("root-1");
    let (member, behind) = (cluster.client("root-1"), client(gateway.endpoint(), Some(cluster.credentials())));
    eventually(async || behind.put_object("wide", "key", "first").await).await;
    let document = json!({ "operations": [{ "put": { "bucket": "wide", "key": "key", "text": "slow" } }] });
    let document = Bytes::from(document.to_string());
    let head = request("POST /_entangle/v1/txn", &[("content-type", "application/json")]);
    let mut upload = behind.upload(head, document.len() as u64).await.unwrap();
    assert!(upload.write(document.slice(..1)).await.unwrap());
    tokio::time::sleep(DELAY).await;
    member.put_object("wide", "key", "quick").await.unwrap();
    assert!(upload.write(document.slice(1..)).await.unwrap());
    upload.finish().await.unwrap();
    assert_eq!(member.read_object("wide", "key", 9).await.unwrap(), "slow");
}
