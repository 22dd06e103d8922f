//! Aliases and forks give no read that their source denies, and a stolen key cannot destroy history.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::wait::within;

use crate::client::{Client, send_raw};
use crate::principals::{add_key, allow, iam, native, parse};
use crate::server::Server;
use crate::snapshots::{V1, change, fork, keys, put, snapshot, text};

/// A snapshot `v1` with the objects `open/k` and `secret/k`.
async fn furnish(admin: &Client) {
    for key in ["open/k", "secret/k"] {
        put(admin, &format!("/bkt/{key}"), key).await;
    }
    snapshot(admin, "v1").await;
}

fn statement(effect: &str, principal: &str, actions: &[&str], resources: &[&str]) -> Value {
    let resources: Vec<_> = resources.iter().map(|resource| format!("arn:aws:s3:::{resource}")).collect();
    json!({ "Effect": effect, "Principal": { "AWS": principal }, "Action": actions, "Resource": resources })
}

async fn set_policy(admin: &Client, statement: &Value) {
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
    admin.put("/bkt?policy").body(policy.to_string()).send().await.expect_status(204);
}

/// The statuses of a read, a HEAD, a read by header and a copy of a key in `v1`.
async fn statuses(client: &Client, key: &str) -> [u16; 4] {
    let target = format!("{V1}/{key}");
    [
        client.get(&target).send().await.status,
        client.head(&target).send().await.status,
        client.get(&format!("/bkt/{key}")).header("x-entangle-snapshot", "v1").send().await.status,
        client.put("/own/copy").header("x-amz-copy-source", &target).send().await.status,
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alias_obeys_grants_and_the_current_policy_of_its_bucket() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/own").send().await.expect_status(200);
    furnish(&admin).await;
    let prefixed = add_key(&admin, "AKPREFIX", json!({ "allow": ["read:s3://bkt/open/", "write:s3://own"] })).await;
    assert_eq!((statuses(&prefixed, "open/k").await, statuses(&prefixed, "secret/k").await), ([200; 4], [403; 4]));
    assert_eq!(keys(&prefixed, &format!("{V1}?prefix=open/")).await, ["open/k"]);
    prefixed.get(V1).send().await.expect_error(403, "AccessDenied");
    prefixed.head(V1).send().await.expect_status(200);

    // Without the actions for versions, a key reads only the present.
    let policy =
        iam(&[("Allow", "s3:GetObject", "bkt/*"), ("Allow", "s3:ListBucket", "bkt"), ("Allow", "s3:*", "own/*")]);
    let present = add_key(&admin, "AKPRESENT", json!({ "policy": policy })).await;
    assert_eq!(text(&present, "/bkt/open/k").await, "open/k");
    assert_eq!(statuses(&present, "open/k").await, [403; 4]);
    present.get(V1).send().await.expect_error(403, "AccessDenied");
    present.get("/bkt--none-s3alias/open/k").send().await.expect_error(403, "AccessDenied");

    let reader = add_key(&admin, "AKREADER", json!({ "allow": ["read:s3://bkt", "write:s3://own"] })).await;
    for action in ["s3:GetObject", "s3:GetObjectVersion"] {
        set_policy(&admin, &statement("Deny", "AKREADER", &[action], &["bkt/secret/*"])).await;
        assert_eq!((statuses(&reader, "open/k").await, statuses(&reader, "secret/k").await), ([200; 4], [403; 4]));
    }
    let mut by_tag = statement("Deny", "AKREADER", &["s3:GetObject"], &["bkt/*"]);
    by_tag["Condition"] = json!({ "StringEquals": { "s3:ExistingObjectTag/class": "secret" } });
    set_policy(&admin, &by_tag).await;
    assert_eq!(statuses(&reader, "secret/k").await, [200; 4]);
    let tags = "<Tagging><TagSet><Tag><Key>class</Key><Value>secret</Value></Tag></TagSet></Tagging>";
    admin.put("/bkt/secret/k?tagging").body(tags).send().await.expect_status(200);
    assert_eq!(statuses(&reader, "secret/k").await, [403; 4], "a tag that was added after the snapshot counts");
    snapshot(&admin, "v2").await;
    admin.delete("/bkt/secret/k").send().await.expect_status(204);
    reader.get("/bkt--v2-s3alias/secret/k").send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_bucket_or_a_presigned_url_does_not_open_history() {
    let server = Server::start_with(|config| {
        config.website = Some(([127, 0, 0, 1], 0).into());
        config.website_domains = vec!["sites.test".to_owned()];
    });
    let server = server.await;
    let admin = server.client();
    admin.put("/bkt").header("x-amz-acl", "public-read").send().await.expect_status(200);
    let publish = |body: &str| admin.put("/bkt/k").header("x-amz-acl", "public-read").body(body).send();
    publish("old").await.expect_status(200);
    snapshot(&admin, "v1").await;
    publish("new").await.expect_status(200);
    fork(&admin, "fork").await.expect_status(200);
    let anonymous = async |target: &str| admin.get(target).anonymous().send().await.status;
    let historical = format!("{V1}/k");
    assert_eq!([anonymous("/bkt/k").await, anonymous("/bkt").await], [200; 2]);
    assert_eq!([anonymous(&historical).await, anonymous(V1).await, anonymous("/fork/k").await], [403; 3]);
    set_policy(&admin, &statement("Allow", "*", &["s3:GetObject", "s3:ListBucket"], &["bkt", "bkt/*"])).await;
    assert_eq!([anonymous(&historical).await, anonymous(V1).await], [403; 2]);

    admin.get("/bkt/k").send_presigned(60, &[("x-entangle-snapshot", "v1")]).await.expect_error(403, "AccessDenied");
    assert_eq!(admin.get(&historical).send_presigned(60, &[]).await.expect_status(200).text(), "old");

    set_policy(&admin, &statement("Allow", "*", &["s3:GetObject", "s3:GetObjectVersion"], &["bkt/*"])).await;
    assert_eq!(anonymous(&historical).await, 200);
    let site = "<WebsiteConfiguration><IndexDocument><Suffix>k</Suffix></IndexDocument></WebsiteConfiguration>";
    admin.put("/bkt?website").body(site).send().await.expect_status(200);
    let visit = async |bucket: &str| {
        let wire = format!(
            "GET /k HTTP/1.1\r\nhost: {bucket}.sites.test\r\nx-entangle-snapshot: v1\r\nconnection: close\r\n\r\n"
        );
        send_raw(server.website.unwrap(), wire.as_bytes(), "GET").await
    };
    assert_eq!(visit("bkt").await.expect_status(200).text(), "new");
    visit(&V1[1..]).await.expect_status(404);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_needs_the_whole_source_and_keeps_its_denials() {
    let (server, admin) = Server::with_bucket().await;
    furnish(&admin).await;
    let prefixed = add_key(&admin, "AKPREFIX", json!({ "allow": ["read:s3://bkt/open/", "owner:s3://fork"] })).await;
    let policy = iam(&[("Allow", "s3:*", "*"), ("Deny", "s3:GetObject", "bkt/secret/*")]);
    let excepted = add_key(&admin, "AKEXCEPTED", json!({ "policy": policy })).await;
    let reader = add_key(&admin, "AKREADER", json!({ "allow": ["read:s3://bkt", "owner:s3://fork"] })).await;
    let denial = statement("Deny", "AKREADER", &["s3:GetObject"], &["bkt/secret/*"]);
    set_policy(&admin, &denial).await;
    for client in [&prefixed, &excepted, &reader] {
        fork(client, "fork").await.expect_error(403, "AccessDenied");
    }
    // A denial that does not apply to this caller's requests is no obstacle.
    let mut elsewhere = statement("Deny", "*", &["s3:*"], &["bkt", "bkt/*"]);
    elsewhere["Condition"] = json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } });
    set_policy(&admin, &elsewhere).await;
    fork(&reader, "other").await.expect_error(403, "AccessDenied");
    fork(&reader, "fork").await.expect_status(200);
    assert_eq!(text(&reader, "/fork/secret/k").await, "secret/k");

    set_policy(&admin, &denial).await;
    reader.get("/fork/secret/k").send().await.expect_error(403, "AccessDenied");
    let copy = reader.put("/fork/copy").header("x-amz-copy-source", "fork/secret/k");
    copy.send().await.expect_error(403, "AccessDenied");
    assert_eq!(text(&reader, "/fork/open/k").await, "open/k");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_obeys_the_tags_that_a_key_has_and_had_in_its_source() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/early").header("x-amz-tagging", "class=secret").body("early").send().await.expect_status(200);
    furnish(&admin).await;
    fork(&admin, "fork").await.expect_status(200);
    let writer = add_key(&admin, "AKWRITER", allow("write:s3://fork")).await;
    let mut by_tag = statement("Deny", "AKWRITER", &["s3:GetObject"], &["bkt/*"]);
    by_tag["Condition"] = json!({ "StringEquals": { "s3:ExistingObjectTag/class": "secret" } });
    set_policy(&admin, &by_tag).await;
    let tags = "<Tagging><TagSet><Tag><Key>class</Key><Value>secret</Value></Tag></TagSet></Tagging>";
    admin.put("/bkt/secret/k?tagging").body(tags).send().await.expect_status(200);
    admin.delete("/bkt/early").send().await.expect_status(204);
    writer.delete("/fork/early?tagging").send().await.expect_status(204);
    for (target, status) in [("/fork/early", 403), ("/fork/secret/k", 403), ("/fork/open/k", 200)] {
        writer.get(target).send().await.expect_status(status);
        writer.put("/fork/copy").header("x-amz-copy-source", target).send().await.expect_status(status);
    }
    server.stop().await;
}

/// Deletes and overwrites what it can, and tries every way to remove history.
async fn destroy(thief: &Client) {
    put(thief, "/bkt/open/k", "encrypted for ransom").await;
    put(thief, "/bkt/ransom-note", "pay").await;
    thief.delete("/bkt/secret/k?versionId=null").send().await.expect_status(204);
    for attempt in [
        json!({ "delete": { "name": "v1" } }),
        json!({ "window": { "keep_s": 1 } }),
        json!({ "window": { "keep_s": 0 } }),
        json!({ "rollback": { "at": { "snapshot": "v1" } } }),
    ] {
        change(thief, "bkt", attempt).await.expect_error(403, "AccessDenied");
    }
    let erase = native(thief, "POST", "erasures", &json!({ "bucket": "bkt", "key": "secret/k" }));
    erase.send().await.expect_error(403, "AccessDenied");
    thief.delete(V1).send().await.expect_status(405);
}

async fn roll_back(admin: &Client) -> Value {
    let done = change(admin, "bkt", json!({ "rollback": { "at": { "snapshot": "v1" } } })).await.expect_status(200);
    expect_original(admin).await;
    parse(&done)
}

async fn expect_original(admin: &Client) {
    assert_eq!(keys(admin, "/bkt").await, ["open/k", "secret/k"]);
    for key in ["open/k", "secret/k"] {
        assert_eq!(text(admin, &format!("/bkt/{key}")).await, key);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_rollback_undoes_what_a_stolen_writer_or_owner_can_do() {
    let (server, admin) = Server::with_bucket().await;
    change(&admin, "bkt", json!({ "window": { "keep_s": 3600 } })).await.expect_status(200);
    furnish(&admin).await;
    let wait_until_settled = || {
        within(Duration::from_secs(60), async || {
            server.node.bucket("bkt").unwrap().unwrap().base().is_none().then_some(())
        })
    };
    destroy(&add_key(&admin, "AKWRITER", allow("write:s3://bkt")).await).await;
    roll_back(&admin).await;
    wait_until_settled().await;

    let owner = add_key(&admin, "AKOWNER", allow("owner:s3://bkt")).await;
    destroy(&owner).await;
    let rule = "<LifecycleConfiguration><Rule><ID>wipe</ID><Status>Enabled</Status><Filter></Filter>\
                <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>";
    owner.put("/bkt?lifecycle").body(rule).send().await.expect_status(200);
    within(Duration::from_secs(60), async || keys(&admin, "/bkt").await.is_empty().then_some(())).await;
    owner.delete("/bkt").send().await.expect_error(409, "BucketHasHistory");
    let encryption = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
                      </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    owner.put("/bkt?encryption").body(encryption).send().await.expect_status(200);
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    owner.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    set_policy(&owner, &statement("Deny", "*", &["s3:PutObject", "s3:DeleteObject"], &["bkt/*"])).await;

    let done = roll_back(&admin).await;
    let newer = json!(["policy", "lifecycle rules", "default encryption", "versioning"]);
    assert_eq!((&done["disabled_rules"], &done["newer_settings"]), (&json!(["wipe"]), &newer));
    wait_until_settled().await;
    assert_eq!(admin.get("/bkt?lifecycle").send().await.element("Status"), "Disabled");
    expect_original(&admin).await;
    let metrics = send_raw(server.admin, b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n", "GET").await;
    assert!(metrics.text().contains(r#"entangle_bucket_settling{bucket="bkt"} 0"#));
    server.stop().await;
}
