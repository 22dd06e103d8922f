//! What administrators see of groups: the commands that span them, and residency.

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::disk::find;
use testkit::wait::eventually;

use super::Groups;
use crate::support::Ended;

/// The item of a list whose `field` is `name`.
fn named<'a>(list: &'a Value, field: &str, name: &str) -> &'a Value {
    list.as_array().unwrap().iter().find(|item| item[field] == name).unwrap_or_else(|| panic!("no {name} in {list}"))
}

/// Whether a node's data directory or keys directory contains a text.
fn holds(cluster: &Groups, node: &str, text: &str) -> bool {
    [node.to_owned(), format!("{node}-keys")].iter().any(|name| !find(&cluster.place.path(name), &[text]).is_empty())
}

#[tokio::test]
async fn a_resident_bucket_is_on_no_other_disk_and_works_without_the_root() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.json("us-1", &["bucket", "create", "patients", "--location", "europe"]);
    // Random, so that no compression hides them.
    let markers = [(); 3].map(|()| hex::encode(node::keys::random::<16>()));
    let [key, small, large] = &markers;
    for node in ["root-1", "us-1", "eu-1"] {
        for (size, body) in [("small", small.clone()), ("large", large.repeat(10_000))] {
            let (client, key) = (cluster.client(node), format!("{key}-{node}-{size}"));
            client.put_object("patients", &key, body.clone()).await.unwrap();
            assert_eq!(client.read_object("patients", &key, 1 << 20).await.unwrap(), body);
        }
    }

    // A stopped process answers nothing, like a cut link.
    ["root-1", "us-1"].iter().for_each(|node| cluster.node(node).signal(Signal::STOP));
    let groups = cluster.json("eu-1", &["group", "list"])["groups"].clone();
    assert!(named(&groups, "name", "root")["health"].is_null(), "{groups}");
    assert_eq!(named(&groups, "name", "eu")["health"]["ready"], true, "{groups}");
    let client = cluster.client("eu-1");
    client.put_object("patients", "meanwhile", "kept").await.unwrap();
    assert_eq!(client.read_object("patients", "meanwhile", 100).await.unwrap(), "kept");
    ["root-1", "us-1"].iter().for_each(|node| cluster.node(node).signal(Signal::CONT));

    ["root-1", "us-1", "eu-1"].iter().for_each(|node| cluster.stop(node));
    for marker in &markers {
        assert_eq!(["eu-1", "root-1", "us-1"].map(|node| holds(&cluster, node, marker)), [true, false, false]);
    }
}

#[tokio::test]
async fn usage_and_the_log_span_groups_and_an_absent_group_is_named() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    cluster.location("both", &["eu", "us"], 2);
    cluster.bucket("photos", "both").await;
    let client = cluster.client("root-1");
    for number in 0..20 {
        client.put_object("photos", &number.to_string(), "12345").await.unwrap();
    }
    eventually(async || {
        let (usage, log) = (["bucket", "list"], ["ledger", "log", "--bucket", "photos"]);
        let (usage, log) = (cluster.json("eu-1", &usage), cluster.json("us-1", &log));
        let bucket = named(&usage["buckets"], "name", "photos");
        let puts = log["entries"].as_array().unwrap().iter().filter(|entry| entry["kind"] == "put").count();
        let found = json!([bucket["location"], bucket["objects"], bucket["bytes"], puts]);
        if found == json!(["both", 20, 100, 20]) { Ok(()) } else { Err(found) }
    })
    .await;
    assert_eq!(cluster.json("root-1", &["status", "--group", "us"])["status"]["groups"]["name"], "us");
    assert_eq!(cluster.run("root-1", &["status", "--group", "asia"]).code, 4);
    assert_eq!(cluster.run("root-1", &["bucket", "create", "typo", "--location", "bth"]).code, 4);
    assert_eq!(cluster.run("root-1", &["bucket", "create", "misplaced", "--group", "eu"]).code, 2);
    let partial = cluster.client("root-1").for_group("root").unwrap().erase("photos", "0").await;
    assert_eq!(super::refusal(partial).code, "InvalidArgument");
    assert_ne!(cluster.run("root-1", &["group", "remove", "us"]).code, 0, "it holds a shard");
    // The first run may raise a group of one member, which has needed no cluster version so far.
    cluster.json("eu-1", &["cluster", "upgrade"]);
    let current = cluster.json("eu-1", &["cluster", "upgrade"]);
    let upgraded: Vec<&Value> = current["groups"].as_array().unwrap().iter().map(|group| &group["upgraded"]).collect();
    assert_eq!(json!(upgraded), json!([false, false, false]), "{current}");
    let one = cluster.run("us-1", &["cluster", "upgrade", "--group", "eu"]);
    assert!(one.code == 0 && one.out.contains("nothing to upgrade"), "{one:?}");
    assert_eq!(cluster.json("eu-1", &["scrub"])["groups"].as_array().map(Vec::len), Some(3));

    let key = cluster.json("root-1", &["keys", "add"])["access_key"].as_str().unwrap().to_owned();
    cluster.kill("us-1");
    let usage = cluster.json("root-1", &["bucket", "list"]);
    assert!(named(&usage["buckets"], "name", "photos")["objects"].is_null(), "{usage}");
    assert_eq!(usage["missing_groups"][0]["name"], "us");
    let revoked = cluster.run("eu-1", &["keys", "remove", &key]);
    let names = |group: &str| revoked.sentence().split(|c: char| !c.is_alphanumeric()).any(|word| word == group);
    assert!(revoked.code == 5 && names("us") && !names("eu"), "{revoked:?}");
}

#[tokio::test]
async fn an_import_fills_a_sharded_bucket_and_an_erasure_reaches_former_owners() {
    let cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.location("both", &["root", "eu"], 2);
    let source = cluster.place.serve(&["--data", "source"]);
    source.client().create_bucket("old").await.unwrap();
    for number in 0..20 {
        source.client().put_object("old", &number.to_string(), "x").await.unwrap();
    }
    let import = |location: &str| {
        let endpoint = cluster.node("eu-1").endpoint();
        let mut command = cluster.place.command(&["--json", "import", source.endpoint(), "--location", location]);
        command.args(["--source-credentials", source.text("credentials_file")]);
        command.args(["--endpoint", endpoint, "--keys", "root-1-keys"]).env("AWS_EC2_METADATA_DISABLED", "true");
        Ended::of(command)
    };
    for copied in [20, 0] {
        let ended = import("both");
        assert_eq!((ended.code, &ended.json()["buckets"][0]["copied"]), (0, &json!(copied)), "{ended:?}");
    }
    let elsewhere = import("europe");
    assert!(elsewhere.code == 1 && elsewhere.out.contains("outside the location europe"), "{elsewhere:?}");

    let (client, key) = (cluster.client("root-1"), hex::encode(node::keys::random::<16>()));
    cluster.bucket("people", "europe").await;
    client.put_object("people", &key, "x").await.unwrap();
    client.delete_object("people", &key).await.unwrap();
    client.send_ok(client::Request::new(http::Method::DELETE, "/people")).await.unwrap();
    client.create_bucket("people").await.unwrap();
    assert!(holds(&cluster, "eu-1", &key));
    let erased = cluster.json("root-1", &["erase", &format!("s3://people/{key}")]);
    assert_eq!(erased["others"].as_array().map(Vec::len), Some(1), "{erased}");
    assert!(!holds(&cluster, "eu-1", &key));
}

#[tokio::test]
async fn a_rotation_loses_no_secret_while_a_group_is_down() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    let old = cluster.client_with("root-1", cluster.add_key("app"));
    std::fs::write(cluster.place.path("secret"), "a-chosen-secret").unwrap();
    for _ in 0..2 {
        cluster.json("root-1", &["keys", "rotate", "app", "--secret-file", "secret"]);
    }
    old.create_bucket("grace").await.expect("the first secret keeps its grace period");

    cluster.kill("eu-1");
    let refused = cluster.run("root-1", &["keys", "rotate", "app"]);
    assert!(refused.code == 5 && refused.sentence().contains("unchanged"), "{refused:?}");
    old.put_object("grace", "key", "x").await.expect("the first secret is still the previous one");
}
