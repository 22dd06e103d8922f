//! A single node with `--disk`, through the commands of an operator.

use std::fs;

use serde_json::Value;
use testkit::disk::files;
use testkit::wait::{ensure, eventually, until};

use crate::support::{Ended, Place, Serving};

const OBJECTS: u8 = 24;

fn body(index: u8) -> Vec<u8> {
    vec![index; 140_000]
}

fn chunks(place: &Place, directory: &str) -> usize {
    files(&place.path(directory).join("vault")).iter().filter(|file| file.to_string_lossy().len() > 120).count()
}

fn ask(place: &Place, serving: &Serving, arguments: &[&str]) -> Ended {
    place.run(&[arguments, &["--endpoint", serving.endpoint(), "--keys", "data-keys"]].concat())
}

fn disks(place: &Place, serving: &Serving) -> Value {
    ask(place, serving, &["disk", "list", "--json"]).json()["disks"].take()
}

fn is_healthy(place: &Place, serving: &Serving, spare_disks: u32) -> Result<(), Value> {
    let health = ask(place, serving, &["status", "--json"]).json()["status"]["health"]["cluster"].take();
    ensure(health["state"] == "healthy" && health["tolerates"]["disks"] == spare_disks, health)
}

async fn fill(serving: &Serving) {
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    for index in 0..OBJECTS {
        client.put_object("box", &index.to_string(), body(index)).await.unwrap();
    }
}

async fn readable(serving: &Serving) -> usize {
    let (client, mut count) = (serving.client(), 0);
    for index in 0..OBJECTS {
        let read = client.read_object("box", &index.to_string(), 1 << 20).await;
        count += usize::from(read.is_ok_and(|bytes| bytes == body(index)));
    }
    count
}

#[tokio::test]
async fn disks_are_added_drained_and_removed_while_the_node_serves() {
    let place = Place::new();
    let serving = place.serve(&[]);
    fill(&serving).await;
    assert!(ask(&place, &serving, &["disk", "list"]).out.contains("has no disks"));
    assert!(ask(&place, &serving, &["disk", "add", "a"]).sentence().contains("No such file"));
    for disk in ["a", "b\"q"] {
        fs::create_dir(place.path(disk)).unwrap();
        assert_eq!(ask(&place, &serving, &["disk", "add", disk]).code, 0);
    }
    assert!(ask(&place, &serving, &["disk", "remove", "a"]).sentence().contains("has not been drained"));
    assert_eq!(ask(&place, &serving, &["disk", "drain", "c"]).code, 4);
    let drained = ask(&place, &serving, &["disk", "drain", "a", "--wait"]);
    assert!(drained.out.contains("online, drained"), "{drained:?}");
    assert_eq!(ask(&place, &serving, &["disk", "remove", "a"]).code, 0);
    assert_eq!(["data", "a", "b\"q"].map(|directory| chunks(&place, directory)), [0, 0, OBJECTS.into()]);
    assert_eq!(readable(&serving).await, usize::from(OBJECTS));

    let admin = crate::support::client(&format!("http://{}", serving.text("admin")), None);
    let metrics = admin.send_ok(client::Request::new(http::Method::GET, "/metrics")).await.unwrap();
    let metrics = String::from_utf8(metrics.bytes(1 << 20).await.unwrap().to_vec()).unwrap();
    assert!(metrics.lines().any(|line| line.starts_with("entangle_body_disk_up{") && line.ends_with("/b\\\"q\"} 1")));
    serving.kill();
    let serving = place.serve(&["--disk", "a"]);
    assert_eq!((disks(&place, &serving).as_array().unwrap().len(), readable(&serving).await), (1, OBJECTS.into()));
    assert!(serving.log().contains("ignoring a disk that was removed"));
}

#[tokio::test]
async fn a_disk_that_a_code_needs_is_drained_only_with_force() {
    let place = Place::new();
    let serving = place.serve(&["--disk", "a", "--disk", "b", "--disk", "c"]);
    assert_eq!(ask(&place, &serving, &["bucket", "placement", "s3://", "--members", "--code", "2+1"]).code, 0);
    let refused = ask(&place, &serving, &["disk", "drain", "a"]);
    assert!(refused.code == 1 && refused.sentence().contains("needs 3 working disks"), "{refused:?}");
    assert_eq!(disks(&place, &serving)[0]["draining"], false);
    assert_eq!(ask(&place, &serving, &["disk", "drain", "a", "--force"]).code, 0);
    assert_eq!(disks(&place, &serving)[0]["draining"], true);
}

#[tokio::test]
async fn a_deleted_bucket_no_longer_counts_towards_the_health() {
    let place = Place::new();
    let serving = place.serve(&["--disk", "a", "--disk", "b", "--disk", "c"]);
    let client = serving.client();
    for bucket in ["plain", "coded"] {
        client.create_bucket(bucket).await.unwrap();
    }
    client.put_object("plain", "key", body(0)).await.unwrap();
    assert_eq!(ask(&place, &serving, &["bucket", "placement", "coded", "--members", "--code", "2+1"]).code, 0);
    until(async || client.api().storage().await.unwrap().health.repair_is_current).await;
    eventually(async || is_healthy(&place, &serving, 0)).await;

    client.delete_object("plain", "key").await.unwrap();
    client.send_ok(client::Request::new(http::Method::DELETE, "/plain")).await.unwrap();
    eventually(async || is_healthy(&place, &serving, 1)).await;
    assert_eq!(["coded", "plain"].map(|name| ask(&place, &serving, &["bucket", "placement", name]).code), [0, 4]);
}

#[tokio::test]
async fn the_archive_is_judged_by_the_default_placement() {
    let place = Place::new();
    let serving = place.serve(&["--disk", "a", "--disk", "b", "--disk", "c", "--ledger-segment", "256"]);
    let client = serving.client();
    let storage = async || client.api().storage().await.unwrap().into_json()["health"].take();
    client.create_bucket("coded").await.unwrap();
    for index in 0..256 {
        client.put_object("coded", &index.to_string(), "small").await.unwrap();
    }
    until(async || storage().await["archive"]["entries"] == 256).await;
    assert_eq!(ask(&place, &serving, &["bucket", "placement", "coded", "--members", "--code", "2+1"]).code, 0);
    until(async || storage().await["repair_is_current"] == true).await;
    eventually(async || is_healthy(&place, &serving, 0)).await;
}

#[tokio::test]
async fn offline_commands_see_all_disks_and_a_node_starts_without_one() {
    let (place, flags) = (Place::new(), ["--disk", "a", "--disk", "b"]);
    let serving = place.serve(&flags);
    fill(&serving).await;
    serving.stop();
    assert_eq!(place.run(&["ledger", "verify", "--data", "data"]).code, 0);
    assert_eq!(place.run(&["backup", "--data", "data", "--to", "copy"]).code, 0);
    let restore = ["restore", "--from", "copy", "--data", "new", "--keys", "data-keys", "--disk", "c", "--disk"];
    assert!(place.run(&[&restore[..], &["a"]].concat()).sentence().contains("another data directory"));
    let restored = place.run(&[&restore[..], &["d"]].concat());
    assert_eq!(restored.code, 0, "{restored:?}");
    assert_eq!((chunks(&place, "new"), chunks(&place, "c") + chunks(&place, "d")), (0, OBJECTS.into()));

    fs::rename(place.path("a"), place.path("away")).and_then(|()| fs::create_dir(place.path("a"))).unwrap();
    let verified = place.run(&["ledger", "verify", "--data", "data"]);
    assert!(verified.code == 3 && verified.out.contains("is out of service (missing)"), "{verified:?}");
    assert_eq!(place.run(&["backup", "--data", "data", "--to", "incomplete"]).code, 1);
    let serving = place.serve(&flags);
    assert_eq!(readable(&serving).await, chunks(&place, "b"));
    serving.client().put_object("box", "more", body(0)).await.unwrap();
    let status = ask(&place, &serving, &["status"]);
    assert!(status.code == 0 && status.out.contains("mount it, or run `entangle disk replace`"), "{status:?}");

    fs::rename(place.path("away"), place.path("a")).unwrap();
    until(async || disks(&place, &serving)[0]["state"] == "online").await;
    assert_eq!(readable(&serving).await, usize::from(OBJECTS));
}

#[tokio::test]
async fn copies_their_minimum_and_the_default_inline_limit_are_set_shown_and_checked() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let run = |command: &str| ask(&place, &serving, &command.split(' ').collect::<Vec<_>>());
    serving.client().create_bucket("box").await.unwrap();
    assert_eq!(run("bucket placement box --members --copies 3 --min-copies 1").code, 0);
    for (flags, reason) in [
        ("--members --copies 1", "at least two copies"),
        ("--members --copies 2 --min-copies 3", "at most the number of copies"),
    ] {
        let refused = run(&format!("bucket placement box {flags}"));
        assert!(refused.code != 0 && refused.sentence().contains(reason), "{refused:?}");
    }
    let shown = run("bucket placement box");
    for text in ["3 copies on the disks of the members", "at least 1 copy", "need as many full members"] {
        assert!(shown.out.contains(text), "{shown:?}");
    }
    assert_eq!(run("bucket placement box --reset --json").json()["min_copies"], Value::Null);

    for (size, limit) in [("0", Value::from(0)), ("default", Value::Null)] {
        assert_eq!(run(&format!("bucket inline-limit s3:// {size} --json")).json()["default_inline_limit"], limit);
        serving.client().put_object("box", size, "small").await.unwrap();
        assert_eq!(chunks(&place, "data"), 1, "only the first body is a file");
    }
}
