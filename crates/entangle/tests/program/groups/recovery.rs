//! Backups of a cluster of several groups, and recovery from the loss of one group or of all.

mod copies;
mod drill;
mod heirs;
mod moves;
mod parts;
mod rejoin;
mod rescued;
mod root;
mod sealed;
mod snapshots;

use std::fs;

use client::{Client, Credentials};
use serde_json::{Value, json};
use testkit::ports::free_address;
use testkit::wait::eventually;

use super::Groups;
use crate::support::{Ended, Serving, client};

const KEYS: usize = 24;

fn body(bucket: &str, number: usize) -> Vec<u8> {
    format!("{bucket}{number:04}").repeat(if number % 8 == 3 { 20_000 } else { 1 }).into_bytes()
}

async fn fill(client: &Client, bucket: &str) {
    for number in 0..KEYS {
        despite_stalls(async || client.put_object(bucket, &format!("key-{number}"), body(bucket, number)).await).await;
    }
}

/// Expects a write to another group to succeed. A node that is starved for three seconds loses its connection to that group.
async fn despite_stalls<T>(mut write: impl AsyncFnMut() -> Result<T, client::Error>) {
    let outcome = eventually(async || match write().await {
        Err(client::Error::Refused(refused)) if refused.message.contains("The connection to the member broke") => {
            Err(refused)
        }
        outcome => Ok(outcome),
    });
    outcome.await.unwrap();
}

/// Waits until `bucket` can be read, and compares it with what [`fill`] wrote to `source`.
async fn check(client: &Client, bucket: &str, source: &str) {
    for number in 0..KEYS {
        let key = format!("key-{number}");
        let read = eventually(async || client.read_object(bucket, &key, 1 << 20).await).await;
        assert!(read == body(source, number), "{bucket}/{key}");
    }
}

/// The root with the bucket `plain`, and the group `eu` with the bucket `placed`.
async fn filled(groups: &[(&str, usize)]) -> Groups {
    let cluster = Groups::start(groups).await;
    fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("placed", "europe").await;
    cluster.client("root-1").create_bucket("plain").await.unwrap();
    for bucket in ["plain", "placed"] {
        fill(&cluster.client("root-1"), bucket).await;
    }
    cluster
}

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn back_up(cluster: &Groups, flags: &str) -> Ended {
    cluster.run("root-1", &words(&format!("--json backup --to repository --key-file backup.key {flags}")))
}

fn run_drill(cluster: &Groups, flags: &str) -> Ended {
    cluster.place.run(&words(&format!("--json drill --from repository --key-file backup.key {flags}")))
}

/// The objects that a drill has found of a bucket, in all groups.
fn drilled_objects(report: &Value, bucket: &str) -> u64 {
    report["groups"].as_array().unwrap().iter().filter_map(|group| group["buckets"][bucket]["objects"].as_u64()).sum()
}

#[track_caller]
fn done(ended: &Ended) -> Value {
    assert_eq!(ended.code, 0, "{ended:?}");
    ended.json()
}

/// Saves a join token of a node in the file `token`.
fn save_token(cluster: &Groups, node: &str) {
    let issued = done(&cluster.place.run(&["--json", "cluster", "token", "--data", node]));
    fs::write(cluster.place.path("token"), issued["token"].as_str().unwrap()).unwrap();
}

fn try_restore(cluster: &Groups, name: &str, flags: &str) -> Ended {
    let restore = format!("--json restore --from repository --key-file backup.key --data {name} --name {name} {flags}");
    cluster.place.run(&words(&restore))
}

/// Restores a group as the node `name`, at a new address, and starts it.
fn restore(cluster: &Groups, name: &str, flags: &str) -> Serving {
    let mesh = free_address();
    done(&try_restore(cluster, name, &format!("--mesh {mesh} {flags}")));
    cluster.place.serve(&["--data", name, "--mesh", &mesh])
}

fn client_of(node: &Serving, credentials: &Credentials) -> Client {
    client(node.endpoint(), Some(credentials.clone()))
}

async fn is_refused(client: &Client, bucket: &str, code: &str) {
    eventually(async || match client.read_object(bucket, "key-0", 1 << 20).await {
        Ok(_) => panic!("{bucket}/key-0 was served instead of {code}"),
        Err(client::Error::Refused(refused)) if refused.code == code => Ok(()),
        Err(error) => Err(error),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_backs_up_all_groups_and_the_cluster_is_restored_from_that() {
    let mut cluster = filled(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    let (admin, credentials) = (cluster.client("eu-1"), cluster.credentials());
    cluster.location("everywhere", &["root", "eu", "us"], 3);
    cluster.bucket("sharded", "everywhere").await;
    fill(&admin, "sharded").await;
    assert_eq!(back_up(&cluster, "--group-repository europe=in-europe").code, 2, "a location is not a group");
    let flags = "--group-repository eu=in-europe --verify --keep 1";
    let taken = done(&back_up(&cluster, flags));
    assert_eq!(taken["groups"].as_array().unwrap().len(), 3, "{taken}");
    assert!(
        taken["warnings"].as_array().unwrap().len() == 1
            && taken["warnings"][0].as_str().unwrap().contains("us-region")
    );
    let below_root = |group| cluster.place.path(&format!("repository/groups/{}", cluster.id(group))).exists();
    assert!(cluster.place.path("in-europe/backups").exists() && !below_root("eu") && below_root("us"));
    assert_eq!(back_up(&cluster, "--group eu").code, 2, "that is the root's repository");

    for bucket in ["placed", "sharded"] {
        let restore = format!("bucket restore s3://{bucket} --from repository --key-file backup.key");
        assert_eq!(cluster.json("root-1", &words(&restore))["report"]["versions"], KEYS);
        check(&admin, &format!("{bucket}-restored"), bucket).await;
    }
    cluster.json("root-1", &["receipt", "get", "s3://placed-restored/key-0", "--out", "receipt"]);
    let verified = done(&cluster.place.run(&words("--json receipt verify receipt --policy eu-1-keys/policy")));
    assert_eq!(verified["group"], cluster.id("eu"), "the restored bucket stays in its location");
    let one_shard = "--json bucket restore s3://sharded --into part --from in-europe --key-file backup.key";
    let partial = cluster.run("root-1", &words(one_shard));
    let versions = partial.json()["report"]["versions"].as_u64().unwrap();
    assert!(partial.code == 3 && (1..KEYS as u64).contains(&versions), "{partial:?}");

    // Without one group the others are still backed up, and the last complete set is kept.
    cluster.kill("us-1");
    let incomplete = back_up(&cluster, flags);
    assert!(incomplete.code == 5 && incomplete.json()["groups"][1]["ok"] == true, "{incomplete:?}");
    let listed = done(&cluster.place.run(&words("--json restore --from repository --key-file backup.key --list")));
    assert_eq!(listed["backups"].as_array().unwrap().len(), 2, "{listed}");
    cluster.kill("root-1");
    cluster.kill("eu-1");

    let backup = format!("--backup {}", taken["report"]["id"].as_str().unwrap());
    let failed = run_drill(&cluster, "");
    assert!(failed.code == 3 && failed.json()["groups"][2]["objects"].is_null(), "{failed:?}");
    assert_eq!(drilled_objects(&done(&run_drill(&cluster, &backup)), "sharded"), KEYS as u64);
    assert_eq!(try_restore(&cluster, "new-eu", "--group eu").code, 2, "a token is needed");
    let root = restore(&cluster, "new-root", &backup);
    save_token(&cluster, "new-root");
    let eu = restore(&cluster, "new-eu", &format!("{backup} --group eu --region eu-region --join @token"));
    save_token(&cluster, "new-root");
    let us = restore(&cluster, "new-us", "--group us --region us-region --join @token");
    for (bucket, node) in [("plain", &eu), ("placed", &us), ("sharded", &root)] {
        check(&client_of(node, &credentials), bucket, bucket).await;
    }
    let admin = client_of(&root, &credentials);
    admin.create_bucket_in("later", "everywhere").await.unwrap();
    fill(&admin, "later").await;
    let verify =
        format!("--json ledger verify --policy new-root-keys/policy --keys new-root-keys --endpoint {}", us.endpoint());
    let verified = done(&cluster.place.run(&words(&verify)));
    assert!(verified["groups"].as_array().unwrap().iter().all(|group| group["policy_trusted"] == true), "{verified}");
    eu.stop();
    done(&cluster.place.run(&words("--json ledger verify --data new-eu")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_restored_group_follows_what_the_root_has_decided_since_its_backup() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let admin = cluster.client("root-1");
    for bucket in ["blocked", "reused"] {
        cluster.bucket(bucket, "europe").await;
        admin.put_object(bucket, "key-0", "old").await.unwrap();
    }
    let added = cluster.json("root-1", &["keys", "add", "REVOKED"]);
    let revoked = Credentials::new("REVOKED", added["secret_key"].as_str().unwrap());
    cluster.json("root-1", &["ledger", "policy", "--out-dir", "policies"]);
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &["keys", "remove", "REVOKED"]);
    for bucket in ["blocked", "reused"] {
        admin.delete_object(bucket, "key-0").await.unwrap();
        admin.send_ok(client::Request::new(http::Method::DELETE, format!("/{bucket}"))).await.unwrap();
    }
    cluster.bucket("blocked", "europe").await;
    admin.create_bucket("reused").await.unwrap();
    cluster.bucket("later", "europe").await;
    cluster.kill("eu-1");

    save_token(&cluster, "root-1");
    let outside = try_restore(&cluster, "new-eu", "--group eu --region elsewhere --join @token");
    assert!(outside.code == 1 && outside.out.contains("--region"), "{outside:?}");
    let eu = restore(&cluster, "new-eu", "--group eu --region eu-region --join @token");
    is_refused(&client_of(&eu, &revoked), "placed", "InvalidAccessKeyId").await;
    is_refused(&client_of(&eu, &cluster.credentials()), "reused", "NoSuchKey").await;
    check(&admin, "placed", "placed").await;
    fill(&admin, "later").await;
    is_refused(&admin, "blocked", "BucketOrphaned").await;
    let usage = cluster.json("root-1", &["bucket", "list", "--group", "eu"]);
    let names: Vec<&Value> = usage["buckets"].as_array().unwrap().iter().map(|bucket| &bucket["name"]).collect();
    assert_eq!(names, ["later", "placed"]);
    assert_eq!(cluster.json("root-1", &["group", "list"])["groups"][1]["orphans"], json!(["blocked", "reused"]));
    cluster.json("root-1", &["group", "purge", "eu", "blocked"]);
    is_refused(&admin, "blocked", "NoSuchKey").await;
    let spent = try_restore(&cluster, "other-eu", "--group eu --region eu-region --join @token");
    assert!(spent.code == 1 && spent.out.contains("--join was used before"), "{spent:?}");

    cluster.json("root-1", &["receipt", "get", "s3://later/key-0", "--out", "receipt"]);
    let verify = words("--json receipt verify receipt --policy policies");
    assert_eq!(cluster.place.run(&verify).code, 3);
    cluster.json("root-1", &["ledger", "policy", "--from", "policies", "--out-dir", "policies"]);
    done(&cluster.place.run(&verify));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_lost_root_is_restored_beside_a_running_group() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let credentials = cluster.credentials();
    done(&back_up(&cluster, ""));
    let later = cluster.client_with("eu-1", cluster.add_key("later"));
    cluster.client("eu-1").put_object("placed", "after", "newer than the backup").await.unwrap();
    cluster.kill("root-1");

    save_token(&cluster, "eu-1");
    let root = restore(&cluster, "new-root", "--join @token");
    check(&cluster.client("eu-1"), "plain", "plain").await;
    let admin = client_of(&root, &credentials);
    check(&admin, "placed", "placed").await;
    assert_eq!(admin.read_object("placed", "after", 100).await.unwrap(), "newer than the backup");
    eventually(async || admin.create_bucket_in("later", "europe").await).await;
    fill(&admin, "later").await;
    check(&later, "placed", "placed").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn the_offline_tools_work_on_a_member_of_any_group() {
    let mut cluster = filled(&[("root", 1), ("eu", 3)]).await;
    check(&cluster.client("eu-3"), "placed", "placed").await;
    cluster.names("eu").iter().for_each(|name| cluster.kill(name));
    let verified = done(&cluster.place.run(&words("--json ledger verify --data eu-3")));
    assert!(verified["report"]["journal_records"].as_u64().unwrap() > 0, "{verified}");
    assert!(!verified.to_string().contains("not created by Entangle"), "{verified}");
    let file = cluster.place.run(&words("backup --data eu-3 --to file"));
    assert!(file.sentence().contains("entangle cluster rescue"), "{file:?}");

    let mesh = free_address();
    let rescue_as =
        |name: &str| format!("--json cluster rescue --from eu-3 --also eu-1 --also eu-2 --data {name} --name {name}");
    let rescue = format!("{} --mesh {mesh}", rescue_as("new"));
    let elsewhere = cluster.place.run(&words(&format!("{rescue} --region us-east-1")));
    assert_eq!(elsewhere.code, 2, "that region is not one of the group's");
    // Without the flag, the rescue keeps the survivor's region.
    let rescued = done(&cluster.place.run(&words(&rescue)));
    assert_eq!(rescued["report"]["group"], cluster.id("eu"));
    let new = cluster.place.serve(&["--data", "new", "--mesh", &mesh]);
    check(&cluster.client("root-1"), "placed", "placed").await;
    let salvaged = cluster.json("root-1", &["cluster", "salvage", "--from", "eu-1"]);
    assert_eq!(salvaged["writes"], json!([]), "it is compared with its own group's ledger");

    // The rescued node is lost too, and the root knows its number.
    new.kill();
    let (mesh, used) = (free_address(), &rescued["report"]["replica"]);
    let again = format!("{} --replica-above {used} --mesh {mesh}", rescue_as("newer"));
    done(&cluster.place.run(&words(&format!("{again} --region eu-region"))));
    let _newer = cluster.place.serve(&["--data", "newer", "--mesh", &mesh]);
    check(&cluster.client("root-1"), "placed", "placed").await;
}
