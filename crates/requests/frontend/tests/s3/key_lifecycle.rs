//! Disabled, removed and recreated access keys, their last use, and the limits that outlive a bucket.

use std::time::Duration;

use node::Secret;
use serde_json::{Value, json};
use testkit::cluster::Group;
use testkit::wait::within;

use crate::client::{Client, unix_now};
use crate::principals::{add_key, allow, assume, native, parse, put_role, session, sts};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};
use crate::sts::expect_error;

const PATIENCE: Duration = Duration::from_secs(60);

async fn get(client: &Client, route: &str) -> Value {
    parse(&client.get(&format!("/_entangle/v1/{route}")).send().await.expect_status(200))
}

async fn set_disabled(admin: &Client, id: &str, disabled: bool) {
    let answer = native(admin, "PUT", &format!("keys/{id}"), &json!({ "disabled": disabled })).send().await;
    assert_eq!(parse(&answer.expect_status(200))["disabled"], disabled);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_key_is_refused_at_every_member_and_its_sessions_end_for_good() {
    let (group, servers) = crate::group::start().await;
    let (near, far) = (servers[0].client(), servers[2].client());
    near.put("/bkt").send().await.expect_status(200);
    let key = add_key(&far, "app", allow("write:s3://bkt")).await;
    put_role(&near, "writer", json!({ "rights": allow("write:s3://bkt"), "trusted_keys": ["app"] })).await;
    let sessions = [
        session(&far, assume(&key, "writer", &[]).send().await),
        session(&far, sts(&key, "AssumeRole", &[]).send().await),
    ];
    for client in sessions.iter().chain([&key]) {
        client.put("/bkt/k").send().await.expect_status(200);
    }

    set_disabled(&near, "app", true).await;
    let refused = key.get("/bkt/k").send().await.expect_error(403, "InvalidAccessKeyId");
    assert!(refused.element("Message").contains("disabled"), "{}", refused.text());
    key.put("/bkt/k").send().await.expect_error(403, "InvalidAccessKeyId");
    expect_error(sts(&key, "AssumeRole", &[]).send().await, 403, "InvalidClientTokenId");
    // Other changes leave it disabled.
    native(&near, "PUT", "keys/app", &json!({ "description": "paused" })).send().await.expect_status(200);
    assert_eq!(get(&near, "keys/app").await["disabled"], true);
    for client in &sessions {
        client.get("/bkt/k").send().await.expect_error(400, "InvalidToken");
    }

    set_disabled(&near, "app", false).await;
    key.put("/bkt/k").send().await.expect_status(200);
    for client in &sessions {
        client.put("/bkt/k").send().await.expect_error(400, "InvalidToken");
    }
    session(&far, assume(&key, "writer", &[]).send().await).get("/bkt/k").send().await.expect_status(200);

    set_disabled(&near, "AKOTHER", true).await;
    let last = native(&near, "PUT", &format!("keys/{ACCESS_KEY}"), &json!({ "disabled": true }));
    last.send().await.expect_error(409, "LastAccessKey");
    near.delete("/_entangle/v1/keys/AKOTHER").send().await.expect_status(204);
    near.get("/_entangle/v1/keys/AKOTHER").send().await.expect_status(404);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_use_at_one_member_shows_at_another_and_changes_no_row() {
    let (mut group, servers) = crate::group::start().await;
    let (near, far) = (servers[0].client(), servers[2].client());
    let key = add_key(&far, "app", json!({})).await;
    far.with_credentials("app", "a-wrong-secret").get("/").send().await.expect_status(403);
    assert_eq!(get(&near, "keys/app").await["last_used_ms"], Value::Null);

    let (row, began) = (group.node(3).access_key("app").unwrap(), unix_now());
    key.get("/").send().await.expect_status(200);
    assert_eq!(group.node(3).access_key("app").unwrap(), row);
    let is_complete = |shown: &Value| shown["last_used_missing_members"] == json!([]);
    let shown = within(PATIENCE, async || Some(get(&near, "keys/app").await).filter(is_complete)).await;
    let used_s = shown["last_used_ms"].as_i64().unwrap() / 1000;
    assert!((began..=unix_now()).contains(&used_s), "{shown}");

    group.stop_node(3).await;
    let listed = get(&near, "keys").await;
    assert!(listed["last_used_missing_members"].as_array().unwrap().contains(&json!(3)), "{listed}");
    let app = listed["keys"].as_array().unwrap().iter().find(|key| key["access_key"] == "app").unwrap();
    assert_eq!(app["last_used_ms"], shown["last_used_ms"]);

    near.delete("/_entangle/v1/keys/app").send().await.expect_status(204);
    add_key(&near, "app", json!({})).await;
    assert_eq!(get(&near, "keys/app").await["last_used_ms"], Value::Null);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_and_sessions_without_a_role_wait_for_the_cluster_version() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    assert!(group.node(1).membership().logic < catalog::LOGIC_WITH_KEY_STATE);
    for key in [ACCESS_KEY, "AKOTHER"] {
        group.node(1).put_access_key("", key, &Secret::new(SECRET_KEY.to_owned()), "tests").await.unwrap();
    }
    let server = Server::before(group.node(1).clone(), |_| ()).await;
    let admin = server.client();
    native(&admin, "PUT", "keys/AKOTHER", &json!({ "disabled": true }))
        .send()
        .await
        .expect_error(501, "NotImplemented");
    expect_error(sts(&admin, "AssumeRole", &[]).send().await, 501, "NotImplemented");
    assert_eq!(get(&admin, "keys").await["last_used_missing_members"], json!([2, 3]));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_key_of_an_old_name_inherits_nothing() {
    let (server, admin) = Server::with_bucket().await;
    let key = add_key(&admin, "app", json!({})).await;
    let role = json!({ "rights": allow("write:s3://bkt"), "trusted_keys": ["app"] });
    put_role(&admin, "writer", role.clone()).await;
    let statement = |effect: &str, prefix: &str| {
        let resource = format!("arn:aws:s3:::bkt/{prefix}*");
        json!({ "Effect": effect, "Principal": { "AWS": "app" }, "Action": "s3:PutObject", "Resource": resource })
    };
    let policy = json!({ "Statement": [statement("Allow", ""), statement("Deny", "own/closed")] }).to_string();
    admin.put("/bkt?policy").body(policy.clone()).send().await.expect_status(204);

    // A new secret does not make it another key.
    add_key(&admin, "app", json!({})).await;
    assume(&key, "writer", &[]).send().await.expect_status(200);
    key.put("/bkt/k").send().await.expect_status(200);

    admin.delete("/_entangle/v1/keys/app").send().await.expect_status(204);
    add_key(&admin, "app", allow("write:s3://bkt/own/")).await;
    expect_error(assume(&key, "writer", &[]).send().await, 403, "AccessDenied");
    assert_eq!(get(&admin, "roles/writer").await["trusted_keys"], json!([]));
    key.put("/bkt/k").send().await.expect_error(403, "AccessDenied");
    key.put("/bkt/own/open").send().await.expect_status(200);
    key.put("/bkt/own/closed").send().await.expect_error(403, "AccessDenied");

    put_role(&admin, "writer", role).await;
    admin.put("/bkt?policy").body(policy).send().await.expect_status(204);
    assume(&key, "writer", &[]).send().await.expect_status(200);
    key.put("/bkt/k").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_concurrent_requests_for_a_free_name_one_creates_the_key() {
    let (server, admin) = Server::with_bucket().await;
    let new = json!({ "access_key": "app", "if_absent": true, "rights": allow("read:s3://bkt") });
    let requests: Vec<_> = (0..4).map(|_| tokio::spawn(native(&admin, "POST", "keys", &new).send())).collect();
    let mut secrets = Vec::new();
    for request in requests {
        match request.await.unwrap() {
            answer if answer.status == 201 => secrets.push(parse(&answer)["secret_key"].as_str().unwrap().to_owned()),
            answer => drop(answer.expect_error(409, "AccessKeyExists")),
        }
    }
    assert_eq!(secrets.len(), 1);
    admin.with_credentials("app", &secrets[0]).get("/bkt").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_stays_with_the_name_until_an_administrator_ends_it() {
    let (server, admin) = Server::with_bucket().await;
    let owner = add_key(&admin, "owner", allow("owner:s3://bkt")).await;
    let set_quota = |quota: Value| native(&admin, "PUT", "quotas/bkt", &quota).send();
    let limit = json!({ "bytes": 10, "objects": null });
    set_quota(limit.clone()).await.expect_status(200);
    owner.delete("/bkt").send().await.expect_status(204);
    assert_eq!(get(&admin, "usage").await["retained_quotas"], json!([{ "name": "bkt", "quota": limit }]));
    assert_eq!(get(&owner, "usage").await["retained_quotas"], Value::Null);
    owner.put("/bkt").send().await.expect_status(200);
    within(PATIENCE, async || server.node.usage("bkt")).await;
    owner.put("/bkt/k").body(vec![0; 11]).send().await.expect_error(403, "QuotaExceeded");

    owner.delete("/bkt").send().await.expect_status(204);
    set_quota(json!({})).await.expect_status(200);
    set_quota(json!({})).await.expect_error(404, "NoSuchBucket");
    owner.put("/bkt").send().await.expect_status(200);
    owner.put("/bkt/k").body(vec![0; 11]).send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_says_what_anonymous_clients_may_do() {
    let (server, admin) = Server::with_bucket().await;
    let public = async || {
        let public = get(&admin, "usage").await["buckets"][0]["public"].clone();
        ["list", "read", "write"].into_iter().filter(|action| public[action] == true).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(public().await, "");
    admin.put("/bkt?acl").header("x-amz-acl", "public-read-write").send().await.expect_status(200);
    assert_eq!(public().await, "list write");
    admin.put("/bkt?acl").header("x-amz-acl", "authenticated-read").send().await.expect_status(200);
    assert_eq!(public().await, "");

    let statement = |effect: &str, action: &str, path: &str, more: Value| {
        let mut statement = json!({ "Effect": effect, "Principal": "*", "Action": action });
        statement["Resource"] = json!(format!("arn:aws:s3:::bkt{path}"));
        statement.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        statement
    };
    let everything = statement("Allow", "s3:*", "/*", json!({}));
    let office = json!({ "Condition": { "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } } });
    let referer = json!({ "Condition": { "StringLike": { "aws:Referer": "https://example.org/*" } } });
    for (statements, expected) in [
        (vec![statement("Allow", "s3:GetObject", "/public/*", json!({}))], "read"),
        (vec![statement("Allow", "s3:ListBucket", "", json!({}))], "list"),
        (vec![statement("Allow", "s3:DeleteObject", "/*", referer)], "write"),
        (vec![statement("Allow", "s3:GetObject", "/*", office)], ""),
        (vec![statement("Allow", "s3:GetObject", "/*", json!({ "Principal": { "AWS": ACCESS_KEY } }))], ""),
        (vec![everything.clone(), statement("Deny", "s3:Get*", "/*", json!({}))], "write"),
        (vec![everything, statement("Deny", "s3:Get*", "/private/*", json!({}))], "read write"),
    ] {
        let policy = json!({ "Statement": statements }).to_string();
        admin.put("/bkt?policy").body(policy.clone()).send().await.expect_status(204);
        assert_eq!(public().await, expected, "{policy}");
    }
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    admin.put("/bkt?publicAccessBlock").body(block).send().await.expect_status(200);
    assert_eq!(public().await, "");
    server.stop().await;
}
