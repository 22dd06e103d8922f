//! Snapshots of a bucket in another group, and their refusal for a sharded bucket.

use client::Client;
use serde_json::{Value, json};

use super::{NODES, Reply, call, call_with, cluster, elements, request, send};

async fn change(client: &Client, bucket: &str, change: &Value) -> Reply {
    call_with(client, &format!("POST /_entangle/v1/snapshots/{bucket}"), change.to_string()).await
}

#[tokio::test]
async fn a_bucket_in_another_group_has_snapshots_and_a_sharded_one_has_none() {
    let cluster = cluster().await;
    let client = cluster.client("us-1");
    let create = json!({ "create": { "name": "v1" } });
    client.put_object("paris", "kept", "old").await.unwrap();
    change(&client, "paris", &create).await.ok();
    client.put_object("paris", "kept", "new").await.unwrap();
    client.put_object("paris", "later", "new").await.unwrap();
    for reader in NODES.map(|node| cluster.client(node)) {
        assert_eq!(call(&reader, "GET /paris--v1-s3alias/kept").await.ok().text(), "old");
        let by_header = request("GET /paris/kept", &[("x-entangle-snapshot", "v1")]);
        assert_eq!(send(&reader, by_header).await.ok().text(), "old");
        assert_eq!(elements(call(&reader, "GET /paris--v1-s3alias").await.ok().text(), "Key"), ["kept"]);
        call(&reader, "HEAD /paris--v1-s3alias").await.ok();
        call(&reader, "GET /paris--v2-s3alias/kept").await.fails(404, "NoSuchBucket");
        call(&reader, "DELETE /paris--v1-s3alias").await.fails(405, "MethodNotAllowed");
        assert_eq!(reader.api().history("paris").await.unwrap().into_json()["snapshots"][0]["name"], "v1");
    }
    send(&client, request("PUT /texas/copy", &[("x-amz-copy-source", "paris--v1-s3alias/kept")])).await.ok();
    assert_eq!(call(&client, "GET /texas/copy").await.ok().text(), "old");

    // A fork stays beside its source.
    let fork = |source: &str| json!({ "fork": { "source": source, "at": { "snapshot": "v1" } } });
    change(&client, "trial", &fork("paris")).await.ok();
    for taken in ["trial", "texas"] {
        change(&client, taken, &fork("paris")).await.fails(409, "BucketAlreadyOwnedByYou");
    }
    assert_eq!(call(&client, "GET /trial/kept").await.ok().text(), "old");
    assert_eq!(call_with(&client, "PUT /trial/more", "x").await.ok().group(), cluster.id("eu"));

    change(&client, "paris", &json!({ "rollback": { "at": { "snapshot": "v1" } } })).await.ok();
    assert_eq!(call(&client, "GET /paris/kept").await.ok().text(), "old");
    call(&client, "GET /paris/later").await.fails(404, "NoSuchKey");

    for client in NODES.map(|node| cluster.client(node)) {
        for reply in [
            change(&client, "wide", &create).await,
            change(&client, "wide", &json!({ "window": { "keep_s": 3600 } })).await,
            change(&client, "wide", &json!({ "schedule": { "every_s": 3600, "keep": 2 } })).await,
            change(&client, "wide", &json!({ "rollback": { "at": { "snapshot": "v1" } } })).await,
            change(&client, "narrow", &fork("wide")).await,
            call(&client, "GET /_entangle/v1/snapshots/wide").await,
            call(&client, "GET /wide--v1-s3alias").await,
            call(&client, "GET /wide--v1-s3alias/key").await,
        ] {
            assert!(reply.fails(400, "BucketIsSharded").contains("has no snapshots"), "{reply:?}");
        }
    }
}
