//! Snapshots, the window, rollbacks, restores and forks.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{User, elements};
use crate::support::Place;

const ORIGINAL: [&str; 3] = ["a=1", "docs/b=2", "docs/c=3"];
const EXPIRE_ALL: &str = "<LifecycleConfiguration><Rule><ID>wipe</ID><Filter/><Status>Enabled</Status>\
    <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>";

async fn fill(admin: &User<'_>, bucket: &str) {
    admin.put(&format!("/{bucket}"), "").await;
    for (key, body) in ORIGINAL.iter().filter_map(|object| object.split_once('=')) {
        admin.put(&format!("/{bucket}/{key}"), body).await;
    }
}

async fn configure(user: &User<'_>, target: &str, document: &str) {
    let checksum = STANDARD.encode(Sha256::digest(document));
    user.send(Method::PUT, target, &[("x-amz-checksum-sha256", &checksum)], document.as_bytes()).await;
}

fn names(history: &Value) -> Vec<&str> {
    history["snapshots"].as_array().unwrap().iter().map(|snapshot| snapshot["name"].as_str().unwrap()).collect()
}

/// Overwrites every object, leaves a note, and deletes every other version. Then tries every way to remove the history.
async fn destroy(thief: &User<'_>, bucket: &str) {
    for key in ["a", "docs/b", "docs/c", "ransom"] {
        thief.put(&format!("/{bucket}/{key}"), "pay").await;
    }
    let listing = thief.text(Method::GET, &format!("/{bucket}?versions"), &[]).await;
    for version in elements(&listing, "Version") {
        let (key, id) = (elements(version, "Key")[0], elements(version, "VersionId")[0]);
        if key != "ransom" {
            thief.delete(&format!("/{bucket}/{key}?versionId={id}")).await;
        }
    }
    assert_eq!(thief.contents(bucket).await, ["ransom=pay"]);
    for command in [
        "snapshot delete s3://B v1",
        "snapshot window s3://B --off",
        "snapshot window s3://B --keep 1s",
        "snapshot schedule s3://B --every 1s --keep 1",
        "snapshot create s3://B pinned --retain 3650d",
        "snapshot retain s3://B v1 --until 3650d",
        "snapshot rollback s3://B v1 --yes",
        "snapshot restore s3://B v1",
        "snapshot seal s3://B v1",
        "erase s3://B/a",
    ] {
        thief.says(1, &command.replace('B', bucket), "the node refuses the access key");
    }
    let alias = format!("/{bucket}--v1-s3alias");
    for (method, target) in
        [(Method::DELETE, alias.clone()), (Method::DELETE, format!("{alias}/a")), (Method::PUT, format!("{alias}/a"))]
    {
        thief.try_send(method, &target, &[], b"").await.unwrap_err();
    }
}

#[tokio::test]
async fn one_command_undoes_all_that_a_stolen_key_can_destroy() {
    let place = Place::new();
    let node = place.serve(&[]);
    let admin = User::at(&place, &node, &node);
    for bucket in ["plain", "versioned"] {
        fill(&admin, bucket).await;
        if bucket == "versioned" {
            let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            configure(&admin, "/versioned?versioning", enabled).await;
        }
        let frozen = format!("arn:aws:s3:::{bucket}/frozen/*");
        let denial = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": frozen });
        let original = json!({ "Statement": denial });
        configure(&admin, &format!("/{bucket}?policy"), &original.to_string()).await;
        admin.json(0, &format!("snapshot window s3://{bucket} --keep 7d"));
        admin.json(0, &format!("snapshot create s3://{bucket} v1"));
        let rollback = format!("snapshot rollback s3://{bucket} v1 --yes");

        let writer = admin.add(&format!("write:s3://{bucket}"));
        destroy(&writer, bucket).await;
        admin.json(0, &rollback);
        assert_eq!(admin.contents(bucket).await, ORIGINAL, "{bucket}");

        let owner = admin.add(&format!("owner:s3://{bucket}"));
        destroy(&owner, bucket).await;
        let listing = owner.text(Method::GET, &format!("/{bucket}?versions"), &[]).await;
        for id in elements(&listing, "VersionId") {
            owner.delete(&format!("/{bucket}/ransom?versionId={id}")).await;
        }
        let refused = owner.try_send(Method::DELETE, &format!("/{bucket}"), &[], b"").await.unwrap_err();
        assert!(refused.to_string().contains("BucketHasHistory"), "{refused}");
        configure(&owner, &format!("/{bucket}?lifecycle"), EXPIRE_ALL).await;
        let resources = [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")];
        let policy =
            json!({ "Statement": { "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": resources } });
        configure(&owner, &format!("/{bucket}?policy"), &policy.to_string()).await;
        assert!(names(&admin.json(0, &format!("snapshot list s3://{bucket}"))).contains(&"v1"));
        let done = admin.json(0, &format!("{rollback} --settings"));
        let restored = json!(["policy", "lifecycle rules"]);
        assert_eq!((&done["restored_settings"], &done["newer_settings"]), (&restored, &json!([])));
        assert_eq!(admin.contents(bucket).await, ORIGINAL, "{bucket}");
        let policy = admin.text(Method::GET, &format!("/{bucket}?policy"), &[]).await;
        assert_eq!(serde_json::from_str::<Value>(&policy).unwrap(), original);
        let missing = admin.try_send(Method::GET, &format!("/{bucket}?lifecycle"), &[], b"").await.unwrap_err();
        assert!(missing.to_string().contains("NoSuchLifecycleConfiguration"), "{missing}");
    }
}

#[tokio::test]
async fn a_rollback_says_which_acls_it_has_restored() {
    let place = Place::new();
    let node = place.serve(&[]);
    let admin = User::at(&place, &node, &node);
    fill(&admin, "photos").await;
    admin.json(0, "snapshot create s3://photos undo-mine");
    let rollback = |point: &str| format!("snapshot rollback s3://photos {point} --yes --wait");
    admin.says(0, &rollback("undo-mine"), "Any deleted objects are back with their ACLs");
    admin.says(0, &rollback("undo-mine --settings"), "Older versions keep their present ACLs");
    let undone = admin.json(0, &rollback("undo-mine"));
    admin.says(0, &rollback(undone["snapshot"].as_str().unwrap()), "Current objects have the ACLs that they had then");
}

#[tokio::test]
async fn snapshots_rollbacks_restores_and_forks_survive_a_crash() {
    let place = Place::new();
    let node = place.serve(&[]);
    let admin = User::at(&place, &node, &node);
    fill(&admin, "photos").await;
    admin.says(0, "snapshot create s3://photos v1 --retain 1d", "s3://photos--v1-s3alias");
    admin.delete("/photos/docs/b").await;
    admin.put("/photos/a", "one").await;
    admin.put("/photos/docs/new", "4").await;
    let changed = ["a=one", "docs/c=3", "docs/new=4"];
    admin.says(0, "snapshot diff s3://photos v1", "1 added, 1 changed, 1 deleted");
    assert_eq!(admin.json(0, "snapshot diff s3://photos/docs/ v1 --limit 1")["next"], "docs/b");
    let rest = admin.json(0, "snapshot diff s3://photos v1 --after docs/b");
    assert_eq!((&rest["differences"][0]["key"], &rest["next"]), (&json!("docs/new"), &Value::Null));
    admin.until("bucket list", |usage| usage["buckets"][0]["retained_bytes"] == 2);
    admin.says(0, "bucket list", "retained: 2 B");
    admin.json(0, "snapshot fork s3://photos v1 s3://trial");
    admin.put("/trial/a", "forked").await;
    admin.says(2, "snapshot rollback s3://photos v1", "--yes");
    assert_eq!(admin.contents("photos").await, changed);
    admin.json(0, "snapshot seal s3://photos v1 --no-wait");
    let undo = admin.json(0, "snapshot rollback s3://photos v1 --yes")["snapshot"].as_str().unwrap().to_owned();
    node.kill();

    let node = place.serve(&[]);
    let admin = User::at(&place, &node, &node);
    assert_eq!(admin.contents("photos").await, ORIGINAL);
    assert_eq!(admin.contents("trial").await, ["a=forked", "docs/b=2", "docs/c=3"]);
    let history =
        admin.until("snapshot list s3://photos", |list| list["snapshots"][0]["seal"]["proof"]["objects"] == 3);
    assert_eq!((names(&history), &history["forks"][0]["bucket"]), (vec!["v1", &*undo], &json!("trial")));
    admin.says(0, "snapshot list s3://photos", "retained until");
    admin.json(0, &format!("snapshot rollback s3://photos {undo} --yes --wait"));
    assert_eq!(admin.contents("photos").await, changed);

    assert_eq!(admin.json(0, "snapshot restore s3://photos/docs/ v1")["written"], 1);
    assert_eq!(admin.contents("photos").await, ["a=one", "docs/b=2", "docs/c=3", "docs/new=4"]);
    admin.says(4, "snapshot restore s3://photos/docs v1", "NoSuchKey");
    admin.says(0, "snapshot restore s3://photos/a v1", "Restored 1 object");
    assert_eq!(admin.json(0, "snapshot restore s3://photos/do v1 --recursive --delete")["deleted"], 1);
    assert_eq!(admin.contents("photos").await, ORIGINAL);

    admin.says(1, "snapshot create s3://trial v1", "detach it");
    admin.says(
        0,
        "snapshot window s3://trial --keep 1h",
        "Once it is detached from its source, the bucket keeps 1 hour",
    );
    admin.says(0, "snapshot schedule s3://trial --every 1d --keep 2", "Once it is detached from its source");
    admin.says(0, "snapshot list s3://trial", "1 hour, nothing is readable yet");
    admin.json(0, "snapshot detach s3://trial");
    admin.says(0, "snapshot window s3://trial --keep 2h", "From now on, the bucket keeps 2 hours");
    assert_eq!(admin.contents("trial").await, ["a=forked", "docs/b=2", "docs/c=3"]);
    admin.json(0, "snapshot fork s3://photos v1 s3://scratch");
    admin.json(0, "snapshot detach s3://scratch --drop");
    assert!(admin.contents("scratch").await.is_empty());
    admin.says(1, "snapshot delete s3://photos v1", "retained");
    admin.says(1, "snapshot retain s3://photos v1 --until 1h", "cannot be shortened");
    admin.json(0, "snapshot retain s3://photos v1 --until 2d");
    admin.json(0, &format!("snapshot delete s3://photos {undo}"));
    admin.says(4, &format!("snapshot delete s3://photos {undo}"), "NoSuchSnapshot");
    admin.says(1, "snapshot create s3://photos v1", "already has");
    admin.says(2, "snapshot create s3://photos V1", "not a snapshot name");
    admin.says(2, "snapshot create s3://photos/docs v2", "whole bucket");
    admin.says(4, "snapshot list s3://nothing", "NoSuchBucket");
}

#[tokio::test]
async fn a_window_reaches_any_time_and_a_schedule_keeps_the_newest() {
    let place = Place::new();
    let node = place.serve(&[]);
    let admin = User::at(&place, &node, &node);
    fill(&admin, "photos").await;
    admin.says(4, "snapshot diff s3://photos @1s", "TimeUnavailable");
    admin.says(0, "snapshot window s3://photos --keep 7d", "7 days");
    let window = admin.json(0, "snapshot list s3://photos")["window"].clone();
    assert_eq!(window["keep_s"], 7 * 86_400);
    let oldest = UNIX_EPOCH + Duration::from_millis(window["oldest_ms"].as_u64().unwrap());
    let time = humantime::format_rfc3339_millis(oldest);
    // This waits for that time, so the deletion comes later.
    assert_eq!(admin.json(0, &format!("snapshot diff s3://photos {time}"))["differences"], json!([]));
    admin.delete("/photos/a").await;
    admin.says(0, "snapshot window s3://photos --off", "snapshot window s3://photos --duration 7d");
    admin.says(4, &format!("snapshot diff s3://photos {time}"), "TimeUnavailable");
    admin.json(0, "snapshot window s3://photos --keep 7d");
    admin.says(0, "snapshot list s3://photos", &format!("readable from {time}"));
    assert_eq!(admin.json(0, &format!("snapshot diff s3://photos {time}"))["deleted"], 1);
    admin.says(4, "snapshot rollback s3://photos @1h --yes", "TimeUnavailable");
    admin.says(1, "snapshot rollback s3://photos 2999-01-01T00:00:00Z --yes", "future");
    admin.json(0, &format!("snapshot rollback s3://photos {time} --yes --wait"));
    assert_eq!(admin.contents("photos").await, ORIGINAL);
    let is_rollback = |entry: &Value| entry["action"] == "rollback";
    admin.until("ledger log --bucket photos", |log| log["entries"].as_array().unwrap().iter().any(is_rollback));
    admin.says(0, "ledger log --bucket photos", "rollback");
    admin.says(0, "snapshot window s3://photos --off --now", "discarded");
    assert_eq!(admin.json(0, "snapshot list s3://photos")["former_window"], Value::Null);

    fill(&admin, "logs").await;
    admin.json(0, "snapshot schedule s3://logs --every 1s --keep 2");
    let first = names(&admin.until("snapshot list s3://logs", |list| !names(list).is_empty()))[0].to_owned();
    admin.until("snapshot list s3://logs", |list| !names(list).contains(&&*first));
    admin.json(0, "snapshot schedule s3://logs --off");
    let history = admin.json(0, "snapshot list s3://logs");
    assert_eq!((names(&history).len(), &history["schedule"]), (2, &Value::Null));
    assert_eq!(admin.contents(history["snapshots"][1]["alias"].as_str().unwrap()).await, ORIGINAL);
}

#[tokio::test]
async fn an_erasure_becomes_final_in_a_fork_and_names_a_fork_that_it_leaves() {
    let place = Place::new();
    let node = place.serve(&[]);
    let admin = User::at(&place, &node, &node);
    fill(&admin, "photos").await;
    admin.json(0, "snapshot create s3://photos v1");
    for fork in ["copied", "own"] {
        admin.json(0, &format!("snapshot fork s3://photos v1 s3://{fork}"));
    }
    admin.try_send(Method::PUT, "/copied/a", &[("if-none-match", "*")], b"").await.unwrap_err();
    admin.put("/own/a", "other").await;
    admin.says(1, "erase s3://own/a", "in its source first");
    assert_eq!(admin.json(0, "erase s3://photos/a")["forks"], json!(["own"]));
    assert_eq!(admin.contents("copied").await, ORIGINAL[1..]);
    assert_eq!(admin.json(0, "ledger log --bucket copied/a")["entries"], json!([]));
    assert_eq!(admin.contents("own").await[0], "a=other");
}
