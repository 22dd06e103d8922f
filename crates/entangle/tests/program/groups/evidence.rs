//! Receipts, policies and witnesses in a cluster of several groups.

use std::fs;

use client::Request;
use http::{HeaderName, HeaderValue, Method};
use serde_json::Value;
use testkit::wait::eventually;

use super::Groups;
use crate::support::Serving;

/// Runs a command without an endpoint or an access key.
#[track_caller]
fn offline(cluster: &Groups, code: i32, arguments: &str) -> Value {
    let ended = cluster.place.run(&format!("--json {arguments}").split(' ').collect::<Vec<_>>());
    assert_eq!(ended.code, code, "{ended:?}");
    ended.json()
}

/// Writes an object through the root, and saves the receipt of the response.
async fn put(cluster: &Groups, path: &str, wait: Option<&'static str>, file: &str) {
    let mut request = Request::new(Method::PUT, path).body("a body");
    if let Some(wait) = wait {
        request = request.header(HeaderName::from_static("x-entangle-wait"), HeaderValue::from_static(wait));
    }
    let client = cluster.client("root-1");
    let response = eventually(async || client.send_ok(request.clone()).await).await;
    fs::write(cluster.place.path(file), response.header("x-entangle-receipt")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_of_the_root_leads_to_that_of_every_group() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 3)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("photos", "europe").await;
    cluster.client("root-1").create_bucket("plain").await.unwrap();
    put(&cluster, "/plain/cat", None, "of-root").await;
    put(&cluster, "/photos/cat", Some("included"), "of-eu").await;
    put(&cluster, "/photos/dog", None, "commit").await;
    cluster.json("eu-1", &["ledger", "policy", "--group", "root", "--out", "root.policy"]);
    offline(&cluster, 0, "receipt verify of-root --policy root.policy");
    let foreign = offline(&cluster, 3, "receipt verify of-eu --policy root.policy");
    assert!(foreign["reason"].as_str().unwrap().contains("--out-dir"), "{foreign}");

    // The group has grown from one member to three, so this follows two handovers.
    let derive = ["--json", "ledger", "policy", "--from", "root.policy", "--out-dir", "policies"];
    let derived = eventually(async || {
        let ended = cluster.run("eu-2", &derive);
        if ended.code == 0 { Ok(ended.json()) } else { Err(ended) }
    })
    .await;
    assert_eq!(offline(&cluster, 0, "receipt verify of-eu --policy policies")["group"], cluster.id("eu"));
    assert_eq!(offline(&cluster, 0, "receipt verify of-root --policy policies")["group"], 1);
    assert_eq!(cluster.json("root-1", &["receipt", "upgrade", "commit", "--policy", "policies"])["level"], "included");
    cluster.json("root-1", &["ledger", "prove", "s3://photos/cat", "--out", "history"]);
    offline(&cluster, 0, "receipt verify history --policy policies");
    let mixed = offline(&cluster, 1, "ledger evidence of-root of-eu --policy policies");
    assert!(mixed["error"]["message"].as_str().unwrap().contains("another group"), "{mixed}");

    cluster.json("root-1", &["snapshot", "create", "s3://photos", "v1"]);
    cluster.json("root-1", &["snapshot", "seal", "s3://photos", "v1"]);
    cluster.json("root-1", &["snapshot", "export", "s3://photos", "v1", "export"]);
    assert_eq!(offline(&cluster, 0, "snapshot verify export --policy policies")["objects"], 2);
    offline(&cluster, 3, "snapshot verify export --policy root.policy");

    let text = |at: usize| derived["groups"][at]["policy"].as_str().unwrap();
    fs::write(cluster.place.path("merged"), format!("{}\n{}", text(0).lines().next().unwrap(), text(1))).unwrap();
    let merged = offline(&cluster, 1, "receipt verify of-eu --policy merged");
    assert!(merged["error"]["message"].as_str().unwrap().contains("several groups"), "{merged}");
    fs::write(cluster.place.path("policies/older"), text(1)).unwrap();
    offline(&cluster, 2, "receipt verify of-eu --policy policies");

    let verify = ["--json", "ledger", "verify", "--policy", "root.policy"];
    let verified = cluster.json("eu-3", &verify[1..]);
    let groups = verified["groups"].as_array().unwrap();
    assert!(groups.len() == 2 && groups.iter().all(|group| group["policy_trusted"] == true), "{verified}");
    assert_ne!(groups[0]["origin"], groups[1]["origin"]);
    cluster.names("eu").iter().for_each(|name| cluster.kill(name));
    let partial = cluster.run("root-1", &verify);
    assert_eq!(partial.code, 5, "{partial:?}");
    assert!(partial.json()["verified"] == false && partial.json()["groups"][0]["verified"] == true, "{partial:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_witness_cosigns_the_ledger_of_each_group() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("photos", "europe").await;
    cluster.client("root-1").create_bucket("plain").await.unwrap();
    let command = cluster.place.command(&["--json", "witness", "--dir", "witness", "--listen", "127.0.0.1:0"]);
    let witness = Serving::spawn(command, cluster.place.path("witness-log"));
    cluster.json("root-1", &["ledger", "policy", "--out-dir", "witness/logs"]);
    let named = format!("{}={}", witness.text("url"), witness.text("key"));
    for name in ["root-1", "eu-1"] {
        cluster.stop(name);
        cluster.restart(name, &["--witness", &named]).await;
    }
    cluster.json("root-1", &["ledger", "policy", "--group", "root", "--out", "root.policy"]);
    cluster.json("root-1", &["ledger", "policy", "--from", "root.policy", "--witnesses", "1", "--out-dir", "strict"]);
    for path in ["/plain/cat", "/photos/cat"] {
        put(&cluster, path, Some("witnessed"), "receipt").await;
        assert_eq!(offline(&cluster, 0, "receipt verify receipt --policy strict")["level"], "witnessed");
    }
}
