//! The real binary, from an upload to a restore.

use client::{Client, Error};
use testkit::ports::free_address;
use testkit::wait::{blocking, eventually};

use crate::support::{Ended, Place, Serving};

/// One body that is stored with its metadata, and one that is not.
const SIZES: [usize; 2] = [5, 300_000];

fn body(prefix: &str, size: usize) -> Vec<u8> {
    prefix.bytes().cycle().take(size).collect()
}

/// Retries, because a cluster that has just lost a member may refuse a request.
async fn write(client: &Client, prefix: &str) {
    for size in SIZES {
        eventually(async || client.put_object("notes", &format!("{prefix}/{size}"), body(prefix, size)).await).await;
    }
}

/// Retries while the node is unavailable. A missing object fails at once.
async fn assert_stored(client: &Client, prefix: &str) {
    for size in SIZES {
        let read = eventually(async || match client.read_object("notes", &format!("{prefix}/{size}"), size).await {
            Err(Error::Refused(refused)) if refused.status == 404 => panic!("{prefix}/{size} is missing"),
            other => other,
        })
        .await;
        assert!(read == body(prefix, size), "{prefix}/{size} differs");
    }
}

async fn refusal(client: &Client, key: &str) -> String {
    match client.read_object("notes", key, 1024).await {
        Err(Error::Refused(refused)) => refused.code,
        other => panic!("{key}: {other:?}"),
    }
}

fn run(place: &Place, line: &str) -> Result<Ended, Ended> {
    place.run(&line.split(' ').collect::<Vec<_>>()).succeeded()
}

fn run_at(place: &Place, node: &Serving, line: &str) -> Result<Ended, Ended> {
    run(place, &format!("{line} --endpoint {} --keys data-keys", node.endpoint()))
}

async fn filled(place: &Place, flags: &[&str]) -> Serving {
    let node = place.serve(flags);
    node.client().create_bucket("notes").await.unwrap();
    write(&node.client(), "before").await;
    node
}

#[test]
fn only_an_unoptimised_build_warns_of_itself() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.stop();
    let log = std::fs::read_to_string(place.path("log")).unwrap();
    assert_eq!(log.contains("not for production or benchmarks"), cfg!(debug_assertions), "{log}");
}

#[tokio::test]
async fn uploads_and_deletions_survive_a_kill() {
    let place = Place::new();
    let node = filled(&place, &[]).await;
    node.client().put_object("notes", "deleted", "x").await.unwrap();
    node.client().delete_object("notes", "deleted").await.unwrap();
    node.kill();
    let node = place.serve(&[]);
    assert_stored(&node.client(), "before").await;
    assert_eq!(refusal(&node.client(), "deleted").await, "NoSuchKey");
    let anonymous = crate::support::client(node.endpoint(), None);
    assert_eq!(refusal(&anonymous, "before/5").await, "AccessDenied");
}

#[tokio::test]
async fn three_members_serve_while_one_is_killed() {
    let place = Place::new();
    let mesh = free_address();
    run(&place, "cluster init --data data --name first").unwrap();
    let first = filled(&place, &["--mesh", &mesh]).await;
    let [second, third] = ["second", "third"].map(|name| {
        let token = run(&place, "cluster token --data data").unwrap().out;
        let flags = ["--data", name, "--name", name, "--mesh", &free_address()];
        let node = Serving::start(&place, &flags, &[("ENTANGLE_JOIN", token.trim_end())]);
        // A new node is linked a moment after it has joined.
        blocking(|| run_at(&place, &first, &format!("cluster add {name}")));
        node
    });
    let clients = [&second, &third].map(|node| node.client_with(&place, "data-keys"));
    for client in &clients {
        write(client, "joined").await;
    }
    write(&first.client(), "acknowledged").await;

    first.kill();
    write(&clients[0], "after").await;
    assert_stored(&clients[1], "acknowledged").await;
    assert_stored(&clients[1], "after").await;
    let first = place.serve(&["--mesh", &mesh]);
    assert_stored(&first.client(), "before").await;
    assert_stored(&first.client(), "after").await;
}

#[tokio::test]
async fn a_receipt_verifies_offline_and_only_for_its_own_cluster() {
    let place = Place::new();
    let node = filled(&place, &[]).await;
    run_at(&place, &node, "receipt get s3://notes/before/5 --out saved").unwrap();
    node.stop();
    let verified = run(&place, "receipt verify saved --policy data-keys/policy").unwrap();
    assert!(verified.out.contains("s3://notes/before/5"), "{verified:?}");
    place.serve(&["--data", "other"]).stop();
    assert_eq!(run(&place, "receipt verify saved --policy other-keys/policy").unwrap_err().code, 3);
}

#[tokio::test]
async fn a_backup_restores_a_node_that_lost_its_data_and_keys() {
    let place = Place::new();
    std::fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    let node = filled(&place, &[]).await;
    let credentials = node.credentials();
    run_at(&place, &node, "backup --to repository --key-file backup.key --verify").unwrap();
    node.kill();
    for directory in ["data", "data-keys"] {
        std::fs::remove_dir_all(place.path(directory)).unwrap();
    }
    run(&place, "restore --from repository --key-file backup.key --data new").unwrap();
    let node = place.serve(&["--data", "new"]);
    assert_stored(&crate::support::client(node.endpoint(), Some(credentials)), "before").await;
}
