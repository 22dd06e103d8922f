//! A removed group's ledger lives on in its heir.

use serde_json::Value;
use testkit::disk::files;
use testkit::wait::{blocking, ensure, eventually};

use super::{KEYS, back_up, done, filled, restore, save_token, words};
use crate::groups::Groups;
use crate::scrub::flip;

/// Repeats a command while a node has yet to learn of a change.
fn run(cluster: &Groups, line: &str) -> Value {
    let arguments = format!("--json {line}");
    done(&blocking(|| cluster.run("root-1", &words(&arguments)).provided(|ended| ended.code != 5)))
}

fn logged_keys(cluster: &Groups, flags: &str) -> Vec<String> {
    let log = run(cluster, &format!("ledger log --bucket placed/key- --limit 1000 {flags}"));
    log["entries"].as_array().unwrap().iter().map(|entry| entry["key"].as_str().unwrap().to_owned()).collect()
}

/// Checks what `eu` has written, with trust files that are derived from the root's.
fn check_proofs(cluster: &Groups, trust: &str, erased: &[&str]) {
    run(cluster, &format!("ledger policy --from root-1-keys/policy --out-dir {trust}"));
    run(cluster, "receipt get s3://placed/key-0 --out fresh");
    for file in ["saved", "fresh"] {
        let verified = done(&cluster.place.run(&["--json", "receipt", "verify", file, "--policy", trust]));
        assert_eq!(verified["group"], cluster.id("eu"));
    }
    run(cluster, &format!("ledger verify --group eu --policy {trust}"));
    let mut expected: Vec<String> = (0..KEYS).map(|number| format!("key-{number}")).collect();
    expected.retain(|key| !erased.contains(&key.as_str()));
    assert_eq!(logged_keys(cluster, ""), expected);
    assert_eq!(logged_keys(cluster, "--group eu"), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn proofs_and_erasures_outlive_a_group_a_restore_and_the_first_heir() {
    let mut cluster = filled(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    for node in ["eu-1", "us-1"] {
        cluster.stop(node);
        cluster.restart(node, &["--ledger-segment", "256"]).await;
    }
    let writer = cluster.client("eu-1");
    while writer.status().await.unwrap()["ledger"]["size"].as_u64() < Some(300) {
        eventually(async || writer.put_object("placed", "counter", "x").await).await;
    }
    cluster.location("home", &["root"], 1);
    run(&cluster, "receipt get s3://placed/key-0 --out saved");
    run(&cluster, "group drain eu --location home");
    let begun = run(&cluster, "erase --no-wait s3://placed/key-1");
    // This heir never held the bucket, so only its inheritance brings erasures to it.
    assert_eq!(run(&cluster, "group remove eu --heir us")["heir"]["name"], "us");
    cluster.kill("eu-1");
    assert!(!logged_keys(&cluster, "--group eu").iter().any(|key| key == "key-1"));
    // The root's own entry for the erasure names the key until the erasure is final there.
    let (root, erasure) = (cluster.client("root-1"), begun["erasure"].as_str().unwrap());
    eventually(async || {
        let progress = root.erasure(erasure).await.unwrap();
        ensure(progress["final"] == true, progress)
    })
    .await;
    check_proofs(&cluster, "first", &["key-1"]);
    assert_eq!(cluster.run("root-1", &words("scrub --group eu")).code, 4, "only the ledger is served");
    assert_eq!(run(&cluster, "erase s3://placed/key-2")["final"], true);
    check_proofs(&cluster, "erased", &["key-1", "key-2"]);

    done(&back_up(&cluster, "--verify"));
    cluster.kill("us-1");
    save_token(&cluster, "root-1");
    let restored = restore(&cluster, "new-us", "--group us --region us-region --join @token");
    check_proofs(&cluster, "restored", &["key-1", "key-2"]);

    run(&cluster, "group remove us");
    restored.kill();
    assert_eq!(run(&cluster, "group list")["retired"][0]["heir"]["name"], "root");
    check_proofs(&cluster, "second", &["key-1", "key-2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_group_is_not_removed_and_a_scrub_covers_what_it_hands_over() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.location("home", &["root"], 1);
    run(&cluster, "group drain eu --location home");
    cluster.stop("eu-1");
    assert_ne!(cluster.run("root-1", &words("group remove eu")).code, 0);
    cluster.restart("eu-1", &[]).await;
    let vault = cluster.place.path("root-1/vault");
    let before = files(&vault);
    run(&cluster, "group remove eu");
    run(&cluster, "scrub");

    let segment =
        files(&vault).into_iter().find(|path| !before.contains(path) && path.file_name().unwrap().len() > 100);
    flip(&segment.unwrap(), 100);
    cluster.stop("root-1");
    cluster.restart("root-1", &[]).await;
    let scrub = cluster.run("root-1", &["scrub"]);
    assert!(scrub.code == 3 && scrub.out.contains("of group 2"), "{scrub:?}");
    run(&cluster, "scrub --accept-loss");
    assert_eq!(run(&cluster, "ledger log --group eu")["gaps"][0]["first"], 0);
    run(&cluster, "ledger verify --group root");
    run(&cluster, "group remove eu --discard-ledger");
    run(&cluster, "ledger verify");
    done(&back_up(&cluster, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_handover_gives_up_its_heir() {
    let mut cluster = filled(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    cluster.location("home", &["root"], 1);
    run(&cluster, "receipt get s3://placed/key-0 --out saved");
    run(&cluster, "group drain eu --location home");
    // The group is drained, but may still have to report that it has sent its events.
    blocking(|| {
        let ended = cluster.run("root-1", &words("group remove eu --heir eu --force"));
        ended.provided(|ended| ended.err.contains("must be another group"))
    });
    cluster.stop("eu-1");
    blocking(|| {
        let ended = cluster.run("root-1", &words("group remove eu --heir us --force"));
        ended.provided(|ended| ended.err.contains("has not copied its ledger"))
    });
    cluster.restart("eu-1", &[]).await;
    run(&cluster, "group drain eu --cancel");
    run(&cluster, "group drain eu --location home");
    assert_eq!(run(&cluster, "group remove eu")["heir"]["name"], "root");
    check_proofs(&cluster, "trust", &[]);
}
