//! Buckets that move, are split, or leave a draining group, while clients use them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::Client;
use serde_json::{Value, json};
use testkit::wait::{LIMIT, ensure, eventually};
use tokio::time::timeout;

use super::events::webhook;
use super::{NODES, call, call_with, cluster, elements, enable_versioning, pattern, request, send};
use crate::groups::{Groups, refusal};
use crate::support::Ended;

fn run(cluster: &Groups, line: &str) -> Ended {
    cluster.run("us-1", &["--json"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

#[track_caller]
fn done(cluster: &Groups, line: &str) -> Value {
    let ended = run(cluster, line);
    assert_eq!(ended.code, 0, "{ended:?}");
    ended.json()
}

#[track_caller]
fn refused(cluster: &Groups, line: &str, words: &str) {
    let ended = run(cluster, line);
    assert!(ended.code != 0 && format!("{ended:?}").contains(words), "{ended:?}");
}

async fn groups_of(client: &Client, bucket: &str) -> Vec<String> {
    client.api().bucket_groups(bucket).await.unwrap().groups.iter().map(|group| group.name.clone()).collect()
}

async fn fill(client: &Client, bucket: &str) {
    for number in 0..40 {
        client
            .put_object(bucket, &format!("key-{number}"), pattern(if number % 10 == 3 { 200_000 } else { 900 }))
            .await
            .unwrap();
    }
}

async fn check(client: &Client, bucket: &str) {
    assert_eq!(elements(call(client, &format!("GET /{bucket}?prefix=key-")).await.ok().text(), "Key").len(), 40);
    for number in 0..40 {
        let read = client.read_object(bucket, &format!("key-{number}"), 1 << 20).await.unwrap();
        assert!(read == pattern(if number % 10 == 3 { 200_000 } else { 900 }), "key-{number}");
    }
}

/// Writes rising numbers, and reads each back at another node. It repeats a request after a 503, as an SDK does.
async fn count_up(clients: [Client; 3], bucket: &str, stop: Arc<AtomicBool>) -> usize {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let (key, text) = (format!("busy-{}", number % 7), number.to_string());
        let (writer, reader) = (&clients[number % 3], &clients[(number + 1) % 3]);
        if let Err(error) = writer.put_object(bucket, &key, text.clone()).await {
            assert!(error.is_retryable(), "{error}");
            writer.put_object(bucket, &key, text.clone()).await.unwrap();
        }
        assert_eq!(reader.read_object(bucket, &key, 100).await.unwrap(), text);
        number += 1;
    }
    number
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_bucket_is_moved_split_and_joined_again_and_keeps_everything() {
    let cluster = cluster().await;
    let client = cluster.client("eu-1");
    let (url, mut delivered) = webhook();
    done(&cluster, &format!("target add hook {url}"));
    enable_versioning(&client, "plain").await;
    fill(&client, "plain").await;
    send(&client, request("PUT /plain/key-0", &[("x-amz-tagging", "a=b")]).body(pattern(900))).await.ok();
    client.delete_object("plain", "key-gone").await.unwrap();
    let upload = client.create_multipart_upload("plain", "parts", http::HeaderMap::new()).await.unwrap();
    let first = client.upload_part(&upload, 1, pattern(5 << 20)).await.unwrap();
    let versions = async || call(&client, "GET /plain?versions&prefix=key-").await.ok().text().to_owned();
    let (before, position) = (versions().await, {
        let mut watching = client.watch("plain", "", None).await.unwrap();
        client.put_object("plain", "watched", "x").await.unwrap();
        loop {
            let changes = watching.next().await.unwrap().unwrap().into_iter();
            if let Some(position) = changes
                .filter_map(
                    |heard| if let client::Heard::Change { position, .. } = heard { Some(position) } else { None },
                )
                .next_back()
            {
                break position;
            }
        }
    });
    let rules = "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue>\
                 <Event>s3:ObjectCreated:*</Event><Filter><S3Key><FilterRule><Name>prefix</Name><Value>busy-0</Value>\
                 </FilterRule></S3Key></Filter></QueueConfiguration></NotificationConfiguration>";
    call_with(&client, "PUT /plain?notification", rules).await.ok();
    let stop = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn(count_up(NODES.map(|node| cluster.client(node)), "plain", stop.clone()));

    assert_eq!(done(&cluster, "bucket move plain --location europe --dry-run")["to"][0]["name"], "eu");
    assert_eq!(groups_of(&client, "plain").await, ["root"]);
    done(&cluster, "bucket move s3://plain --location europe");
    assert_eq!((groups_of(&client, "plain").await, versions().await), (vec!["eu".to_owned()], before.clone()));
    assert_eq!(refusal(client.watch("plain", "", Some(&position)).await).code, "PositionGone");
    refused(&cluster, "bucket split plain --location world", "weaker guarantees");
    done(&cluster, "bucket split plain --location world --yes");
    assert_eq!((groups_of(&client, "plain").await.len(), versions().await), (3, before.clone()));
    check(&client, "plain").await;
    done(&cluster, "bucket move plain --location america");
    stop.store(true, Ordering::Relaxed);
    let written = load.await.unwrap();

    assert_eq!((groups_of(&client, "plain").await, versions().await), (vec!["us".to_owned()], before));
    check(&client, "plain").await;
    assert_eq!(call(&client, "GET /plain/key-0?tagging").await.element("Value"), "b");
    let second = client.upload_part(&upload, 2, pattern(10)).await.unwrap();
    client.complete_multipart_upload(&upload, &[first, second], http::HeaderMap::new()).await.unwrap();
    assert!(client.read_object("plain", "parts", 6 << 20).await.unwrap()[..5 << 20] == pattern(5 << 20));
    client.receipt("plain", "key-1", None).await.unwrap();
    client.put_object("plain", "watched", "y").await.unwrap();
    done(&cluster, "ledger policy --out-dir policies");
    done(&cluster, "ledger prove s3://plain/watched --out history");
    let verify = |policy| cluster.place.run(&["receipt", "verify", "history", "--policy", policy]).code;
    assert_eq!((verify("policies"), verify("us-1-keys/policy")), (0, 3), "each receipt needs its group's policy");
    let loads = done(&cluster, "group list")["loads"].take();
    assert_eq!((&loads[0]["objects"], &loads[1]["objects"]), (&json!(0), &json!(0)), "{loads}");

    let mut sequencers: Vec<String> = Vec::new();
    while sequencers.len() < written.div_ceil(7) {
        let event = timeout(LIMIT, delivered.recv()).await.unwrap().unwrap();
        sequencers.push(event["Records"][0]["s3"]["object"]["sequencer"].as_str().unwrap().to_owned());
    }
    assert!(sequencers.is_sorted(), "{sequencers:?}");
    client.erase("plain", "key-3").await.unwrap();
    call(&client, "GET /plain/key-3").await.fails(404, "NoSuchKey");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_for_the_hash_of_a_deletion_that_has_moved() {
    let cluster = cluster().await;
    let client = cluster.client("eu-1");
    // The outcome moves with the first key, and the ledger entries stay. So the old and the new group must both wait.
    let both = "<Delete><Object><Key>first</Key></Object><Object><Key>second</Key></Object></Delete>";
    client.put_object("plain", "second", "x").await.unwrap();
    send(&client, request("POST /plain?delete", &[("x-entangle-request-id", "both")]).body(both)).await.ok();
    done(&cluster, "bucket move plain --location europe");
    let begun = eventually(async || client.erase("plain", "second").await).await;
    for (node, erasure) in [("eu-1", &begun["erasure"]), ("root-1", &begun["others"][0])] {
        eventually(async || {
            let progress = cluster.client(node).erasure(erasure.as_str().unwrap()).await.unwrap();
            assert_eq!(progress["final"], false, "{node}");
            ensure(progress["members"].to_string().contains("15 minutes"), progress)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_can_be_cancelled_and_survives_crashes() {
    let mut cluster = cluster().await;
    let client = cluster.client("root-1");
    fill(&client, "paris").await;
    call_with(&client, "POST /_entangle/v1/snapshots/paris", json!({ "create": { "name": "v1" } }).to_string())
        .await
        .ok();
    client.put_object("paris", "key-1", pattern(900)).await.unwrap();
    refused(&cluster, "bucket split paris --location world --yes", "cannot be split");
    let fork = json!({ "fork": { "source": "paris", "at": { "snapshot": "v1" } } });
    call_with(&client, "POST /_entangle/v1/snapshots/trial", fork.to_string()).await.ok();
    refused(&cluster, "bucket move paris --location america", "the fork trial");
    refused(&cluster, "bucket move trial --location america", "detach it first");
    call(&client, "DELETE /trial").await.ok();

    let begin = async |cluster: &Groups| {
        eventually(async || {
            Some(run(cluster, "bucket move paris --location america --rate 2KiB --no-wait"))
                .filter(|it| it.code == 0)
                .ok_or("refused")
        })
        .await;
        eventually(async || {
            let listed = client.api().moves().await.unwrap().into_json();
            if listed["moves"][0]["copied_objects"].as_u64() > Some(0) { Ok(()) } else { Err(listed) }
        })
        .await;
    };
    begin(&cluster).await;
    assert_eq!(refusal(client.erase("paris", "key-0").await).code, "ServiceUnavailable");
    done(&cluster, "bucket move paris --cancel");
    assert_eq!(groups_of(&client, "paris").await, ["eu"]);
    assert_eq!(done(&cluster, "group list")["loads"][2]["objects"], 0);

    begin(&cluster).await;
    for node in ["us-1", "eu-1"] {
        cluster.kill(node);
        cluster.restart(node, &[]).await;
    }
    eventually(async || {
        Some(run(&cluster, "bucket move paris --location america")).filter(|it| it.code == 0).ok_or("refused")
    })
    .await;
    assert_eq!(groups_of(&client, "paris").await, ["us"]);
    check(&client, "paris").await;
    check(&client, "paris--v1-s3alias").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_group_serves_its_receipts_until_it_is_removed() {
    let cluster = cluster().await;
    let client = cluster.client("root-1");
    for bucket in ["paris", "wide"] {
        fill(&client, bucket).await;
    }
    done(&cluster, "snapshot create s3://paris v1");
    done(&cluster, "snapshot seal s3://paris v1");
    refused(&cluster, "group remove eu", "drain it");
    refused(&cluster, "group drain eu --dry-run", "--location");
    done(&cluster, &format!("target add hook {}/no/hook", cluster.endpoint("root-1")));
    let rules = "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue>\
                 <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    let subscribe = request("PUT /paris?notification", &[("x-amz-skip-destination-validation", "true")]);
    send(&client, subscribe.body(rules)).await.ok();
    client.put_object("paris", "unreported", "x").await.unwrap();
    assert_eq!(done(&cluster, "group drain eu --location america")["buckets"], json!(["paris", "wide"]));
    assert_eq!(groups_of(&client, "wide").await, ["root", "us"]);
    client.receipt("paris", "key-1", None).await.unwrap();
    refused(&cluster, "group remove eu", "events of paris");
    refused(&cluster, "bucket create late --location europe", "draining");
    refused(&cluster, "group remove eu --discard-ledger", "events of paris");
    done(&cluster, "target remove hook --force");
    done(&cluster, "group remove eu --discard-ledger");
    for bucket in ["paris", "wide"] {
        check(&client, bucket).await;
    }
    let gone = refusal(client.receipt("paris", "key-1", None).await);
    assert!(gone.status == 404 && gone.message.contains("its group removed"), "{gone:?}");
    done(&cluster, "snapshot seal s3://paris v1");
    done(&cluster, "snapshot export s3://paris v1 export");
    done(&cluster, "group drain root --location america");
    refused(&cluster, "bucket create late", "root group is draining");
}

/// Waits until the only move is held up for a reason with these words.
async fn await_trouble(client: &Client, words: &str) {
    eventually(async || {
        let listed = client.api().moves().await.unwrap().into_json();
        ensure(listed["moves"][0]["trouble"].to_string().contains(words), listed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_checks_the_placement_the_redundancy_and_the_space_of_its_target() {
    let mut cluster = cluster().await;
    for vault in ["east", "west"] {
        std::fs::create_dir(cluster.place.path(vault)).unwrap();
        done(
            &cluster,
            &format!("vault add {vault} {} --region {vault} --group root", cluster.place.path(vault).display()),
        );
    }
    done(&cluster, "bucket placement s3://plain --vaults east,west");
    let line = "bucket move plain --location europe --dry-run";
    refused(&cluster, &format!("{line} --force"), "has no vault");
    refused(&cluster, &format!("{line} --default-placement"), "less redundancy");
    let warnings = done(&cluster, &format!("{line} --default-placement --force"))["warnings"].to_string();
    assert!(warnings.contains("less redundancy") && warnings.contains("transaction"), "{warnings}");

    // Clients can still write, but moves leave them half as much again as the reserve.
    let free = cluster.json("eu-1", &["status"])["status"]["space"]["disk_free"].as_u64().unwrap();
    cluster.stop("eu-1");
    cluster.restart("eu-1", &["--disk-reserve", &(free / 5 * 4).to_string()]).await;
    let client = cluster.client("root-1");
    eventually(async || client.put_object("paris", "key", "x").await).await;
    refused(&cluster, "bucket move texas --location europe", "free space");
    done(&cluster, "bucket move texas --location europe --force --no-wait");
    await_trouble(&client, "short of space").await;
    refused(&cluster, "bucket move texas --location europe --default-placement", "cancel that first");
    eventually(async || {
        let status = cluster.run("root-1", &["status"]).out;
        ensure(status.contains("texas to the group eu"), status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_body_and_a_lost_root_hold_up_a_move_but_not_its_bucket() {
    let mut cluster = cluster().await;
    let client = cluster.client("eu-1");
    client.put_object("paris", "lost", pattern(200_000)).await.unwrap();
    cluster.stop("eu-1");
    let folders = std::fs::read_dir(cluster.place.path("eu-1/vault")).unwrap().map(Result::unwrap);
    for folder in folders.filter(|folder| folder.file_name().len() == 2) {
        std::fs::read_dir(folder.path()).unwrap().for_each(|file| std::fs::remove_file(file.unwrap().path()).unwrap());
    }
    cluster.restart("eu-1", &[]).await;
    eventually(async || cluster.client("root-1").put_object("paris", "key", "x").await).await;
    done(&cluster, "bucket move paris --location america --no-wait");
    await_trouble(&client, "entangle scrub").await;

    cluster.kill("root-1");
    client.delete_object("paris", "lost").await.unwrap();
    eventually(async || {
        let log = std::fs::read_to_string(cluster.place.path("us-1.log")).unwrap();
        ensure(log.contains("the handover waits for the root group"), "the copy is not complete")
    })
    .await;
    client.put_object("paris", "key", "y").await.unwrap();
    cluster.restart("root-1", &[]).await;
    eventually(async || ensure(groups_of(&client, "paris").await == ["us"], "the bucket has not moved")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_target_delays_no_other_target_after_a_move() {
    let cluster = cluster().await;
    let (client, (url, mut delivered)) = (cluster.client("root-1"), webhook());
    done(&cluster, &format!("target add good {url}"));
    done(&cluster, &format!("target add dead {}/no/hook", cluster.endpoint("root-1")));
    let rules = ["good", "dead"].map(|target| {
        format!("<QueueConfiguration><Queue>arn:aws:sqs:::{target}</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration>")
    });
    let subscribe = request("PUT /plain?notification", &[("x-amz-skip-destination-validation", "true")]);
    send(&client, subscribe.body(format!("<NotificationConfiguration>{}</NotificationConfiguration>", rules.concat())))
        .await
        .ok();
    client.put_object("plain", "before", "x").await.unwrap();
    done(&cluster, "bucket move plain --location europe");
    client.put_object("plain", "after", "x").await.unwrap();
    for key in ["before", "after"] {
        let event = timeout(LIMIT, delivered.recv()).await.unwrap().unwrap();
        assert_eq!(event["Records"][0]["s3"]["object"]["key"], key);
    }
}
