//! What a restored or rescued node knows of its source, and what it must not delete.

use client::Request;
use http::Method;
use serde_json::{Value, json};
use testkit::ports::free_address;
use testkit::wait::{blocking, eventually};

use crate::cluster::{change, founded, join, read_at};
use crate::scrub::{run, succeeds};
use crate::support::{Place, Serving};

const REPOSITORY: &str = "repository --key-file key";

fn with_key() -> Place {
    let place = Place::new();
    std::fs::write(place.path("key"), "5a".repeat(32)).unwrap();
    place
}

#[track_caller]
fn offline(place: &Place, command: &str) -> Value {
    let ended = place.run(&["--json"].into_iter().chain(command.split(' ')).collect::<Vec<_>>());
    assert_eq!(ended.code, 0, "{command}: {ended:?}");
    ended.json()
}

fn back_up(place: &Place, node: &Serving, flags: &str) -> Value {
    succeeds(place, node, format!("--json backup --to {REPOSITORY} {flags}").trim_end()).json()
}

fn listed(place: &Place) -> Vec<Value> {
    let listed = offline(place, &format!("restore --from {REPOSITORY} --list"));
    listed["backups"].as_array().unwrap().iter().map(|backup| backup["id"].clone()).collect()
}

/// Restores the newest backup as the node `copy`, and starts it.
fn restore(place: &Place, flags: &[&str]) -> Serving {
    let mesh = free_address();
    offline(place, &format!("restore --from {REPOSITORY} --data copy --name copy --mesh {mesh}"));
    place.serve(&[&["--data", "copy", "--mesh", &mesh], flags].concat())
}

fn takeover_of(place: &Place, node: &Serving) -> Value {
    succeeds(place, node, "--json status").json()["status"]["takeover"].take()
}

#[tokio::test]
async fn status_names_the_backup_or_the_file_of_a_restore() {
    let place = with_key();
    let source = place.serve(&[]);
    source.client().create_bucket("photos").await.unwrap();
    let backup = back_up(&place, &source, "")["report"].take();
    assert!(takeover_of(&place, &source).is_null());
    source.stop();

    let copy = restore(&place, &[]);
    let takeover = takeover_of(&place, &copy);
    assert_eq!((&takeover["source"], &takeover["backup"]), (&json!("backup"), &backup["id"]));
    let [created, last_entry, at] =
        [&backup["created_ms"], &takeover["last_entry_ms"], &takeover["at_ms"]].map(|time| time.as_u64().unwrap());
    assert!(created <= last_entry && last_entry < at, "{takeover}");
    assert!(succeeds(&place, &copy, "status").out.contains(&format!("from backup {}", backup["id"].as_str().unwrap())));

    offline(&place, "backup --data data --to file");
    offline(&place, "restore --from file --data of-file --keys data-keys");
    let of_file = place.serve(&["--data", "of-file", "--keys", "data-keys"]);
    assert_eq!(takeover_of(&place, &of_file)["source"], "file");
}

#[tokio::test]
async fn two_clusters_in_one_repository_keep_each_others_last_backup() {
    let place = with_key();
    let source = place.serve(&[]);
    source.client().create_bucket("photos").await.unwrap();
    back_up(&place, &source, "");
    let copy = restore(&place, &[]);
    succeeds(&place, &copy, "cluster release");
    back_up(&place, &source, "");
    let last_of_source = back_up(&place, &source, "")["report"]["id"].take();

    // The copy's ledger becomes the longer one, so only a proof tells the histories apart.
    for number in 0..20 {
        copy.client().put_object("photos", &number.to_string(), "only in the copy").await.unwrap();
    }
    let taken = back_up(&place, &copy, "--keep 1");
    assert_eq!(taken["report"]["not_continued"], json!([last_of_source]));
    assert!(taken["not_deleted"][0].as_str().unwrap().contains("another history"), "{taken}");
    assert_eq!(listed(&place), [last_of_source, taken["report"]["id"].clone()]);

    let newest = back_up(&place, &source, "--keep 1 --verify")["report"]["id"].take();
    assert_eq!(listed(&place), [taken["report"]["id"].clone(), newest]);
}

#[tokio::test]
async fn a_copy_from_a_file_keeps_the_last_backup_of_its_source_although_it_has_the_same_key_and_epoch() {
    let place = with_key();
    let source = place.serve(&[]);
    source.client().create_bucket("photos").await.unwrap();
    source.stop();
    offline(&place, "backup --data data --to file");
    let source = place.serve(&[]);
    source.client().put_object("photos", "cat", "only in the source").await.unwrap();
    let last_of_source = back_up(&place, &source, "")["report"]["id"].take();
    source.stop();

    offline(&place, "restore --from file --data copy --keys data-keys");
    let copy = place.serve(&["--data", "copy", "--keys", "data-keys"]);
    succeeds(&place, &copy, "cluster release");
    for number in 0..20 {
        copy.client().put_object("photos", &number.to_string(), "only in the copy").await.unwrap();
    }
    let taken = back_up(&place, &copy, "--keep 1");
    assert_eq!(taken["report"]["not_continued"], json!([last_of_source]));
    assert_eq!(listed(&place), [last_of_source, taken["report"]["id"].clone()]);
}

#[tokio::test]
async fn a_rescue_names_what_only_the_backup_has_and_that_backup_stays() {
    let place = with_key();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    let (second, third) = (join(&place, "second", "data"), join(&place, "third", "data"));
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["add", "third"]);
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    assert_eq!(read_at(&place, &third, "cat").await, b"a cat");
    third.kill();
    eventually(async || first.client().put_object("photos", "dog", "a dog").await).await;
    let backup = back_up(&place, &first, "")["report"]["id"].take();
    first.kill();
    second.kill();

    let rescue = |from: &str, name: &str| {
        offline(&place, &format!("cluster rescue --from {from} --data {name} --name {name} --repository {REPOSITORY}"))
    };
    assert_eq!(rescue("data", "whole")["newest_backup"]["is_contained"], true);
    let beyond = rescue("third", "new")["newest_backup"].take();
    assert_eq!((&beyond["backup"], &beyond["is_contained"], &beyond["versions"]), (&backup, &json!(false), &json!(1)));
    assert_eq!(beyond["objects"][0]["key"], "dog");

    let new = place.serve(&["--data", "new", "--mesh", "127.0.0.1:0"]);
    assert_eq!(read_at(&place, &new, "cat").await, b"a cat");
    let takeover = takeover_of(&place, &new);
    assert_eq!((&takeover["source"], &takeover["survivor"]), (&json!("survivor"), &json!(3)));
    assert!(takeover["last_entry_ms"].as_u64() < beyond["last_entry_ms"].as_u64(), "{takeover}");
    let newest = back_up(&place, &new, "--keep 1")["report"]["id"].take();
    let merge = format!("bucket restore s3://photos --into photos --merge --from {REPOSITORY}");
    let restore = format!("restore --from {REPOSITORY} --data again --name again --mesh {}", free_address());
    for ended in [succeeds(&place, &new, &merge), place.run(&restore.split(' ').collect::<Vec<_>>())] {
        assert!(ended.err.contains(&format!("--backup {}", backup.as_str().unwrap())), "{ended:?}");
    }
    assert_eq!(listed(&place), [backup, newest]);
}

#[tokio::test]
async fn a_copy_in_quarantine_expires_nothing_until_it_is_released() {
    let place = with_key();
    let source = place.serve(&[]);
    source.client().create_bucket("photos").await.unwrap();
    source.client().put_object("photos", "cat", "a cat").await.unwrap();
    back_up(&place, &source, "");
    let copy = restore(&place, &["--repair-interval", "1s"]);
    let client = copy.client();
    let rules = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Expiration>\
                 <Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>";
    eventually(async || client.send_ok(Request::new(Method::PUT, "/photos").query("lifecycle", "").body(rules)).await)
        .await;

    for name in ["lifecycle", "snapshot-schedule", "snapshot-prune", "move-spares"] {
        let is_held = |job: &Value| job["name"] == name && job["reason"].to_string().contains("cluster release");
        blocking(|| {
            run(&place, &copy, "--json jobs")
                .provided(|ended| ended.json()["jobs"].as_array().unwrap().iter().any(is_held))
        });
    }
    assert_eq!(client.read_object("photos", "cat", 10).await.unwrap(), "a cat");

    succeeds(&place, &copy, "cluster release");
    eventually(async || match client.read_object("photos", "cat", 10).await {
        Err(client::Error::Refused(refused)) if refused.code == "NoSuchKey" => Ok(()),
        other => Err(other),
    })
    .await;
}

#[tokio::test]
async fn a_key_with_a_line_break_stays_on_one_line_in_errors() {
    let place = with_key();
    let node = place.serve(&["--disk-cache", "0"]);
    node.client().create_bucket("files").await.unwrap();
    node.client().put_object("files", "a\nForged.\n", vec![7; 300_000]).await.unwrap();
    crate::ledger_loss::segments(&place, "data").iter().for_each(|path| crate::scrub::flip(path, 100));
    for command in [format!("backup --to {REPOSITORY}").as_str(), "scrub", "scrub s3://a\nForged.\n"] {
        let ended = run(&place, &node, command);
        assert!(
            ended.code != 0 && ended.out.lines().chain(ended.err.lines()).all(|line| line != "Forged."),
            "{ended:?}"
        );
    }
}
