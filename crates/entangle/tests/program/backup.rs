//! `entangle backup` of a running cluster, and `entangle restore` after all of it is gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use testkit::wait::{blocking, eventually, until};

use crate::cluster::{change, founded, join};
use crate::scrub::succeeds;
use crate::support::{Place, Serving};

fn body(number: usize) -> Vec<u8> {
    format!("{number:08}").repeat(if number % 4 == 3 { 20_000 } else { 1 }).into_bytes()
}

fn back_up(place: &Place, node: &Serving, keys: &str) -> serde_json::Value {
    let flags = ["--key-file", "backup.key", "--keep", "1", "--endpoint", node.endpoint(), "--keys", keys];
    let taken = place.run(&[&["--json", "backup", "--to", "repository"][..], &flags].concat());
    assert_eq!(taken.code, 0, "{taken:?}");
    taken.json()
}

fn restore(place: &Place, data: &str) -> (serde_json::Value, Serving) {
    let flags = ["--key-file", "backup.key", "--data", data, "--name", data, "--mesh", "127.0.0.1:9"];
    let restored = place.run(&[&["--json", "restore", "--from", "repository"][..], &flags].concat());
    assert_eq!(restored.code, 0, "{restored:?}");
    (restored.json()["report"].clone(), place.serve(&["--data", data, "--mesh", "127.0.0.1:0"]))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts five nodes"]
async fn a_backup_under_load_restores_a_cluster_of_which_only_the_key_is_left() {
    let place = Place::new();
    std::fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    let first = founded(&place);
    let (second, third) = (join(&place, "second", "data"), join(&place, "third", "data"));
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["add", "third"]);
    change(&place, &first, &["rotate-keys"]);
    let (client, acknowledged) = (first.client(), Arc::new(AtomicUsize::new(0)));
    client.create_bucket("photos").await.unwrap();
    let counter = acknowledged.clone();
    let load = tokio::spawn(async move {
        for number in 0..usize::MAX {
            while client.put_object("photos", &number.to_string(), body(number)).await.is_err() {}
            counter.store(number + 1, Ordering::SeqCst);
        }
    });
    until(async || acknowledged.load(Ordering::SeqCst) >= 8).await;
    let before = acknowledged.load(Ordering::SeqCst);
    let taken = tokio::task::block_in_place(|| back_up(&place, &third, "data-keys"));
    load.abort();
    [first, second, third].into_iter().for_each(Serving::kill);
    for name in ["data", "second", "third"] {
        std::fs::remove_dir_all(place.path(name)).unwrap();
        std::fs::remove_dir_all(place.path(&format!("{name}-keys"))).unwrap();
    }

    let (report, new) = restore(&place, "new");
    assert_eq!(report["root"], taken["report"]["root"]);
    // One client wrote in order, so the state at any checkpoint is a prefix of its writes.
    let objects = report["objects"].as_u64().unwrap() as usize;
    assert!(objects >= before, "{objects} of {before}");
    for number in 0..objects {
        assert!(new.client().read_object("photos", &number.to_string(), 1 << 20).await.unwrap() == body(number));
    }
    let fifth = join(&place, "fifth", "new");
    change_with(&place, &new, "new-keys", "fifth");
    new.client().put_object("photos", "after", body(3)).await.unwrap();
    let verified = place.run(&["ledger", "verify", "--endpoint", new.endpoint(), "--keys", "new-keys"]);
    assert_eq!(verified.code, 0, "{verified:?}");
    assert_eq!(
        crate::support::client(fifth.endpoint(), Some(new.credentials())).api().status().await.unwrap().quarantined,
        Some(true),
        "a later member is part of the copy"
    );
    change(&place, &fifth, &["release"]);
    let again = back_up(&place, &fifth, "new-keys");
    assert_eq!(again["pruned"]["backups"][0], taken["report"]["id"]);
}

/// Adds a member with the credentials that the restore wrote.
fn change_with(place: &Place, at: &Serving, keys: &str, name: &str) {
    std::os::unix::fs::symlink(place.path(keys), place.path("data-keys")).unwrap();
    change(place, at, &["add", name]);
}

#[tokio::test]
async fn a_single_node_is_backed_up_while_it_runs() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "cat", body(3)).await.unwrap();
    for flags in [&[][..], &["--key-file", "backup.key"]] {
        let refused = place.run(&[&["backup", "--to", "repository", "--endpoint", node.endpoint()], flags].concat());
        assert!(refused.code == 2 && refused.sentence().contains("openssl rand"), "{refused:?}");
    }
    std::fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    let taken = back_up(&place, &node, "data-keys");
    node.kill();
    let listed = place.run(&["restore", "--from", "repository", "--key-file", "backup.key", "--list"]);
    assert!(listed.out.starts_with(taken["report"]["id"].as_str().unwrap()), "{listed:?}");
    let (_, new) = restore(&place, "new");
    assert!(new.client().read_object("photos", "cat", 1 << 20).await.unwrap() == body(3));
    new.client().put_object("photos", "dog", "a dog").await.unwrap();
    new.stop();
    assert_eq!(place.run(&["ledger", "verify", "--data", "new"]).code, 0);
}

/// A repository with the backup of a node whose bucket `photos` has two equal objects of 160,000 bytes.
async fn backed_up() -> Place {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    for key in ["cat", "twin"] {
        node.client().put_object("photos", key, body(3)).await.unwrap();
    }
    std::fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    back_up(&place, &node, "data-keys");
    node.kill();
    place
}

#[tokio::test]
async fn a_drill_fails_for_a_wrong_key_an_old_backup_and_a_damaged_body() {
    let place = backed_up().await;
    std::fs::create_dir(place.path("scratch")).unwrap();
    let drill = |key, max_age| {
        let flags = ["--key-file", key, "--max-age", max_age, "--scratch", "scratch"];
        let ended = place.run(&[&["drill", "--from", "repository"][..], &flags].concat());
        assert_eq!(std::fs::read_dir(place.path("scratch")).unwrap().count(), 0);
        assert_eq!(ended.out.starts_with("The drill passed."), ended.code == 0, "{ended:?}");
        ended
    };
    let passed = drill("backup.key", "1d");
    assert!(passed.code == 0 && passed.out.contains("1 bucket, 2 object versions"), "{passed:?}");
    let old = drill("backup.key", "0s");
    assert!(old.code == 1 && old.out.contains("older than --max-age"), "{old:?}");
    std::fs::write(place.path("other.key"), "fedcba9876543210".repeat(4)).unwrap();
    assert!(drill("other.key", "1d").sentence().contains("another key"));

    let blobs = testkit::disk::files(&place.path("repository/blobs"));
    let chunk = blobs.iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(chunk).unwrap();
    bytes[1000] ^= 1;
    std::fs::write(chunk, bytes).unwrap();
    let damaged = drill("backup.key", "1d");
    assert!(
        damaged.code == 3 && damaged.out.contains("photos/cat") && damaged.out.contains("photos/twin"),
        "{damaged:?}"
    );
}

#[tokio::test]
async fn a_restore_onto_a_cluster_counts_copies_and_waits_for_an_unmounted_repository() {
    let place = backed_up().await;
    let flags = ["--key-file", "backup.key", "--data", "new", "--members", "3", "--mesh", "127.0.0.1:9"];
    let restored = place.run(&[&["--json", "restore", "--from", "repository"][..], &flags].concat());
    assert_eq!(restored.json()["report"]["share_bytes"], 2 * 160_000 * 2 / 3, "two bodies in two copies: {restored:?}");

    let (repository, away) = (place.path("repository"), place.path("away"));
    std::fs::rename(&repository, &away).and_then(|()| std::fs::create_dir(&repository)).unwrap();
    let node = place.serve(&["--data", "new", "--mesh", "127.0.0.1:0"]);
    let run = |command| place.run(&[command, "--endpoint", node.endpoint(), "--keys", "new-keys"]);
    until(async || {
        assert!(node.client().read_object("photos", "cat", 1 << 20).await.is_err());
        run("status").out.contains("it holds no backup")
    })
    .await;
    let scrubbed = run("scrub");
    assert_eq!(scrubbed.code, 5, "{scrubbed:?}");
    // Fails if the node has written into the mount point.
    std::fs::rename(&away, &repository).unwrap();
    assert!(node.client().read_object("photos", "cat", 1 << 20).await.unwrap() == body(3));
}

#[tokio::test]
async fn a_restore_keeps_its_repository_while_the_vaults_lack_the_bodies() {
    let place = Place::new();
    let (node, vault) = (place.serve(&[]), place.path("external"));
    std::fs::create_dir(&vault).unwrap();
    node.client().create_bucket("photos").await.unwrap();
    succeeds(&place, &node, &format!("vault add near {} --region eu", vault.display()));
    succeeds(&place, &node, "bucket placement s3://photos --vaults near --force");
    eventually(async || node.client().put_object("photos", "cat", body(3)).await).await;
    std::fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    back_up(&place, &node, "data-keys");
    node.kill();
    std::fs::remove_dir_all(&vault).and_then(|()| std::fs::create_dir(&vault)).unwrap();

    // The restore fetches nothing, because the other two members never join.
    let flags = ["--key-file", "backup.key", "--data", "new", "--members", "3", "--mesh", "127.0.0.1:9"];
    place.run(&[&["restore", "--from", "repository"][..], &flags].concat()).succeeded().unwrap();
    let node = place.serve(&["--data", "new", "--mesh", "127.0.0.1:0"]);
    for command in [["cluster", "release"].as_slice(), &["vault", "adopt", "near"]] {
        blocking(|| place.run(&[command, &["--endpoint", node.endpoint(), "--keys", "new-keys"]].concat()).succeeded());
    }
    let (client, mut rounds) = (node.client_with(&place, "new-keys"), std::collections::BTreeSet::new());
    until(async || {
        let Ok(status) = client.status().await else { return false };
        assert!(status["health"]["restore"].is_object(), "the restore has ended: {}", status["health"]);
        rounds.extend(status["health"]["repair"]["checked_ms"].as_u64());
        rounds.len() > 4
    })
    .await;
    assert!(client.read_object("photos", "cat", 1 << 20).await.unwrap() == body(3));
}
