//! Restored copies beside the running cluster, which they must leave alone until they are released.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use client::{Client, Request};
use http::Method;
use serde_json::Value;
use testkit::disk::files;
use testkit::ports::free_address;
use testkit::wait::{LIMIT, eventually};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::time::timeout;

use super::rejoin::run_at;
use super::{back_up, check, client_of, done, fill, filled, restore, save_token, words};
use crate::groups::routing::events::{object_of, webhook};
use crate::groups::{Groups, refusal};
use crate::support::Serving;

const BUCKETS: [&str; 2] = ["plain", "placed"];

/// Gives both groups a vault, with a bucket `GROUP-cold` in it, and sends the events of [`BUCKETS`] to a webhook.
async fn add_vault_and_target(cluster: &Groups) -> UnboundedReceiver<Value> {
    let (admin, vault, (url, events)) = (cluster.client("root-1"), cluster.place.path("vault"), webhook());
    fs::create_dir(&vault).unwrap();
    admin.create_bucket("root-cold").await.unwrap();
    cluster.bucket("eu-cold", "europe").await;
    for group in ["root", "eu"] {
        let (node, region) = (format!("{group}-1"), format!("{group}-region"));
        cluster.json(&node, &["vault", "add", "nas", vault.to_str().unwrap(), "--region", &region]);
        cluster.json(&node, &words(&format!("bucket placement s3://{group}-cold --vaults nas --force")));
        fill(&admin, &format!("{group}-cold")).await;
    }
    cluster.json("root-1", &["target", "add", "hook", &url]);
    let rules = "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue>\
                 <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    for bucket in BUCKETS {
        let request = Request::new(Method::PUT, format!("/{bucket}")).query("notification", "");
        admin.send_ok(request.body(rules)).await.unwrap();
    }
    events
}

/// Writes to both groups until `stop` is closed, and returns the objects. No request may fail.
async fn load(client: Client, stop: watch::Receiver<()>) -> BTreeSet<String> {
    let mut written = BTreeSet::new();
    while stop.has_changed().is_ok() {
        for bucket in BUCKETS {
            let key = format!("live-{}", written.len());
            client.put_object(bucket, &key, key.clone()).await.unwrap();
            assert_eq!(client.read_object(bucket, &key, 100).await.unwrap(), key);
            written.insert(format!("{bucket}/{key}"));
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    written
}

/// Returns the objects of all events up to the last expected one.
async fn receive(events: &mut UnboundedReceiver<Value>, expected: &BTreeSet<String>) -> BTreeSet<String> {
    let mut received = BTreeSet::new();
    while !expected.is_subset(&received) {
        let event = timeout(LIMIT, events.recv()).await.unwrap().unwrap();
        received.extend(event.get("Records").map(|_| object_of(&event)));
    }
    received
}

fn stored(cluster: &Groups) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = ["vault", "repository"].into_iter().flat_map(|name| files(&cluster.place.path(name)));
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

async fn is_quarantined(cluster: &Groups, node: &Serving) -> bool {
    client_of(node, &cluster.credentials()).api().status().await.unwrap().quarantined == Some(true)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_drill_changes_nothing_in_the_live_cluster_and_a_released_copy_takes_over() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let mut events = add_vault_and_target(&cluster).await;
    cluster.json("root-1", &["cluster", "rotate-keys"]);
    let (live, leaver) = (cluster.client("eu-1"), cluster.client_with("eu-1", cluster.add_key("leaver")));
    let (stop, stopped) = watch::channel(());
    let load = tokio::spawn(load(cluster.client("root-1"), stopped));
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &["keys", "remove", "leaver"]);
    cluster.bucket("later", "europe").await;
    live.put_object("later", "key", "body").await.unwrap();
    let before = stored(&cluster);

    // Until its own `eu` exists, the copy's root dials the live one.
    let root = restore(&cluster, "copy-root", "");
    let copy = client_of(&root, &cluster.credentials());
    assert_eq!(refusal(copy.read_object("placed", "key-0", 100).await).status, 503);
    save_token(&cluster, "copy-root");
    let eu = restore(&cluster, "copy-eu", "--group eu --region eu-region --join @token");
    for bucket in ["plain", "placed", "root-cold", "eu-cold"] {
        check(&copy, bucket, bucket).await;
        // The copy is read-only until its groups have found each other.
        eventually(async || copy.delete_object(bucket, "key-3").await).await;
        copy.put_object(bucket, "drill", vec![7; 200_000]).await.unwrap();
    }
    assert!(is_quarantined(&cluster, &root).await && is_quarantined(&cluster, &eu).await);
    done(&run_at(&cluster, &root, "scrub"));
    let pruned = run_at(&cluster, &root, "backup --to repository --key-file backup.key --keep 1");
    assert_ne!(pruned.code, 0, "{pruned:?}");
    let drained = run_at(&cluster, &root, "vault drain nas");
    assert!(drained.code != 0 && format!("{drained:?}").contains("restored copy"), "{drained:?}");

    drop(stop);
    let written = load.await.unwrap();
    assert_eq!(receive(&mut events, &written).await, written);
    assert!(stored(&cluster) == before, "the vault or the repository has changed");
    assert_eq!(refusal(leaver.read_object("placed", "key-0", 100).await).code, "InvalidAccessKeyId");
    assert_eq!(live.read_object("later", "key", 100).await.unwrap(), "body");
    for bucket in ["plain", "placed", "root-cold", "eu-cold"] {
        check(&live, bucket, bucket).await;
        assert_eq!(refusal(live.read_object(bucket, "drill", 100).await).code, "NoSuchKey");
    }
    // The live group still confirms the changes of the live root.
    cluster.bucket("last", "europe").await;

    cluster.kill("root-1");
    cluster.kill("eu-1");
    done(&run_at(&cluster, &root, "cluster release"));
    assert!(!is_quarantined(&cluster, &root).await && !is_quarantined(&cluster, &eu).await);
    receive(&mut events, &BUCKETS.map(|bucket| format!("{bucket}/drill")).into()).await;
    eventually(async || {
        let is_new_body =
            |path: &PathBuf| !before.contains_key(path) && path.metadata().is_ok_and(|file| file.len() >= 200_000);
        files(&cluster.place.path("vault")).into_iter().find(is_new_body).ok_or("none")
    })
    .await;
    assert!(before.iter().all(|(path, bytes)| fs::read(path).is_ok_and(|now| now == *bytes)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_from_a_backup_file_stays_off_the_mesh_until_it_is_released() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.stop("root-1");
    for command in
        ["--json backup --data root-1 --to file", "--json restore --from file --data copy --keys root-1-keys"]
    {
        done(&cluster.place.run(&words(command)));
    }
    let mesh = free_address();
    let flags = ["--data", "copy", "--keys", "root-1-keys", "--mesh", &mesh, "--mesh-advertise", &mesh];
    let copy = cluster.place.serve(&flags);
    assert!(copy.document["mesh"].is_null() && is_quarantined(&cluster, &copy).await);
    check(&client_of(&copy, &cluster.credentials()), "plain", "plain").await;

    assert_eq!(done(&run_at(&cluster, &copy, "cluster release"))["needs_restart"], true);
    copy.stop();
    let copy = cluster.place.serve(&flags);
    check(&cluster.client("eu-1"), "plain", "plain").await;
    assert_eq!(done(&run_at(&cluster, &copy, "cluster release"))["released"], false);
}
