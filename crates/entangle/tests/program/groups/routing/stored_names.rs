//! Old version IDs and keys with a leading slash reach the shard that has their object.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;

use super::{GROUPS, NODES, call, call_with, cluster, elements, enable_versioning, key_in, pattern, request, send};

#[tokio::test]
async fn old_version_ids_work_in_every_shard() {
    const ID: &str = "7d1c3b0e-5a42-4f6b-9c11-2e8f0a6d4b73";
    let cluster = cluster().await;
    let client = cluster.client("root-1");
    enable_versioning(&client, "wide").await;
    let origin = BASE64.encode(json!({ "source_version_id": ID, "modified_ms": 1_000 }).to_string());
    let keys = GROUPS.map(|group| key_in(group, "k"));
    for key in &keys {
        let (put, old) = (format!("PUT /wide/{key}"), format!("wide/{key}?versionId={ID}"));
        send(&client, request(&put, &[("x-amz-entangle-import", &origin)]).body(key.clone())).await.ok();
        call(&client, &put).await.ok();
        assert_eq!(call(&client, &format!("GET /{old}")).await.ok().text(), key);
        send(&client, request("PUT /texas/copy", &[("x-amz-copy-source", &old)])).await.ok();
        assert_eq!(call(&client, "GET /texas/copy").await.ok().text(), key);
        let page = call(&client, &format!("GET /wide?versions&key-marker={key}&version-id-marker={ID}")).await.ok();
        assert!(!elements(page.text(), "Key").contains(&key.as_str()), "{page:?}");
    }
    let items = keys.map(|key| format!("<Object><Key>{key}</Key><VersionId>{ID}</VersionId></Object>")).concat();
    call_with(&client, "POST /wide?delete", format!("<Delete>{items}</Delete>")).await.ok();
    assert_eq!(elements(call(&client, "GET /wide?versions").await.ok().text(), "Size"), ["0"; 3]);
}

#[tokio::test]
async fn a_leading_slash_is_ignored_also_by_a_group_that_lacks_the_bucket() {
    let cluster = cluster().await;
    cluster.location("east", &["root", "eu"], 2);
    cluster.bucket("pair", "east").await;
    let outsider = cluster.client("us-1");
    call(&outsider, "PUT /paris//taken").await.ok();
    call_with(&outsider, "PUT /_entangle/v1/leading-slashes/paris", r#"{"ignore":true}"#)
        .await
        .fails(409, "InvalidBucketState");
    assert_eq!(cluster.json("us-1", &["bucket", "leading-slash", "pair", "ignore"])["ignores_leading_slash"], true);
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    // Too long to be held for a second attempt.
    let body = pattern(300_000);
    for key in keys {
        call_with(&outsider, &format!("PUT /pair//{key}"), body.clone()).await.ok();
        assert!(call(&outsider, &format!("GET /pair/{key}")).await.ok().body == body);
        for node in NODES {
            call(&cluster.client(node), &format!("HEAD /pair//{key}")).await.ok();
        }
        send(&outsider, request("PUT /texas/copy", &[("x-amz-copy-source", &format!("pair//{key}"))])).await.ok();
    }
    let items = keys.map(|key| format!("<Object><Key>/{key}</Key></Object>"))[1..].concat();
    call_with(&outsider, "POST /pair?delete", format!("<Delete>{items}</Delete>")).await.ok();
    assert_eq!(elements(call(&outsider, "GET /pair").await.ok().text(), "Key"), ["a"]);
}
