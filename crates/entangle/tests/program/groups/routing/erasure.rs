//! An erasure in a sharded bucket runs in every shard, but only the key's owner knows its tags.

use serde_json::json;

use super::{call, call_with, cluster, request, send};

#[tokio::test]
async fn the_owner_of_a_key_evaluates_a_policy_that_tests_tags() {
    let cluster = cluster().await;
    let client = cluster.client("us-1");
    client.put_object("wide", "personal", "x").await.unwrap();
    send(&client, request("PUT /wide/held", &[("x-amz-tagging", "held=yes")])).await.ok();
    let policy = json!({ "Version": "2012-10-17", "Statement": [{
        "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObjectVersion", "Resource": "arn:aws:s3:::wide/*",
        "Condition": { "StringEquals": { "s3:ExistingObjectTag/held": "yes" } },
    }] });
    call_with(&client, "PUT /wide?policy", policy.to_string()).await.ok();
    let erase = async |key: &str| {
        call_with(&client, "POST /_entangle/v1/erasures", json!({ "bucket": "wide", "key": key }).to_string()).await
    };

    erase("personal").await.ok();
    call(&client, "GET /wide/personal").await.fails(404, "NoSuchKey");
    erase("held").await.fails(403, "AccessDenied");
    call(&client, "GET /wide/held").await.ok();
}
