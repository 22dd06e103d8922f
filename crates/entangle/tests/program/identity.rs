//! Nodes that are not what they seem: reimaged, cloned, or back under the name of a failed one.

use serde_json::Value;
use testkit::disk::{copy_folder, files};
use testkit::wait::until;

use crate::cluster::{change, founded, join, read_at, token_of};
use crate::replace::ready;
use crate::support::{Ended, Place, Serving};

/// Three members, `first` (in `data`), `second` and `third`, with the object `photos/cat`.
pub(crate) async fn three_members(place: &Place) -> [Serving; 3] {
    let first = founded(place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    let (second, third) = (join(place, "second", "data"), join(place, "third", "data"));
    change(place, &first, &["add", "second"]);
    change(place, &first, &["add", "third"]);
    ready(place, &second).await;
    ready(place, &third).await;
    [first, second, third]
}

/// Writes an object, as soon as the node accepts it.
pub(crate) async fn write_at(place: &Place, node: &Serving, key: &str, body: &[u8]) {
    let client = node.client_with(place, "data-keys");
    until(async || client.put_object("photos", key, body.to_vec()).await.is_ok()).await;
}

/// Starts a node that has to exit by itself.
pub(crate) fn exits(place: &Place, arguments: &[&str]) -> Ended {
    place.run(&[&["serve", "--s3", "127.0.0.1:0", "--admin", "off", "--log", "off"], arguments].concat())
}

fn ask(place: &Place, at: &Serving, arguments: &[&str]) -> Ended {
    place.run(&[arguments, &["--json", "--endpoint", at.endpoint(), "--keys", "data-keys"]].concat())
}

fn members(place: &Place, at: &Serving) -> Value {
    ask(place, at, &["cluster", "nodes"]).json()["members"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reimaged_first_node_starts_no_second_cluster_and_nobody_stops_one_that_has_data() {
    let place = Place::new();
    let [first, _second, _third] = three_members(&place).await;
    let address = first.text("mesh").to_owned();
    first.kill();

    let refused = exits(&place, &["--bootstrap", "--data", "reimaged", "--mesh", &address]);
    assert_eq!(refused.code, 1, "{refused:?}");
    for said in ["another cluster is using this address", "expects replica 1", "--join"] {
        assert!(refused.sentence().contains(said), "{refused:?}");
    }
    // On a busy machine the members may call only after the node has started.
    assert_eq!(refused.sentence().contains("no new cluster was created"), !place.path("reimaged-keys").exists());

    // A cluster that exists already stops as long as it is empty, also when a supervisor restarts it.
    assert_eq!(place.run(&["cluster", "init", "--data", "empty", "--mesh", &address]).code, 0);
    for _ in 0..2 {
        let stopped = exits(&place, &["--data", "empty", "--mesh", &address]);
        assert!(stopped.code == 1 && stopped.sentence().contains("holds no objects"), "{stopped:?}");
    }

    let elsewhere = place.serve(&["--data", "empty", "--mesh", "127.0.0.1:0"]);
    elsewhere.client().create_bucket("other").await.unwrap();
    elsewhere.stop();
    let mut command = place.command(&["--json", "serve", "--data", "empty", "--mesh", &address]);
    command.args(["--s3", "127.0.0.1:0", "--admin", "off"]);
    let with_data = Serving::spawn(command, place.path("with-data.log"));
    until(async || with_data.log().contains("the peer belongs to another cluster")).await;
    with_data.client().put_object("other", "bird", "a bird").await.unwrap();
    with_data.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_is_refused_and_the_original_keeps_its_place() {
    let place = Place::new();
    let [first, _second, third] = three_members(&place).await;
    third.signal(rustix::process::Signal::STOP);
    copy_folder(&place.path("third"), &place.path("clone"));
    copy_keys(&place, "third-keys", "clone-keys");
    third.signal(rustix::process::Signal::CONT);
    write_at(&place, &third, "dog", b"a dog").await;
    assert_eq!(read_at(&place, &first, "dog").await, b"a dog");
    let clone = ["--data", "clone", "--mesh", "127.0.0.1:0"];

    let beside = exits(&place, &clone);
    // The mesh refuses it, unless the original is so starved that it seems to have ended.
    let is_explained = ["a copy of a running node", "a clone"].iter().any(|said| beside.sentence().contains(said));
    assert!(beside.code == 1 && is_explained, "{beside:?}");
    write_at(&place, &third, "bird", b"a bird").await;

    third.stop();
    let instead = exits(&place, &clone);
    assert!(instead.code == 1 && instead.sentence().contains("was known durable to"), "{instead:?}");
    let third = place.serve(&["--data", "third"]);
    write_at(&place, &third, "fish", b"a fish").await;
    // Now the original is needed for a quorum.
    first.kill();
    write_at(&place, &third, "mouse", b"a mouse").await;
}

fn copy_keys(place: &Place, from: &str, to: &str) {
    std::fs::create_dir(place.path(to)).unwrap();
    for file in files(&place.path(from)) {
        std::fs::copy(&file, place.path(to).join(file.file_name().unwrap())).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_disk_is_replaced_under_the_old_name_with_one_command() {
    let place = Place::new();
    let [first, second, third] = three_members(&place).await;
    let large = vec![7; 300_000];
    write_at(&place, &third, "large", &large).await;
    let receipt = third.client_with(&place, "data-keys").receipt("photos", "large", None).await.unwrap();
    std::fs::write(place.path("receipt"), receipt).unwrap();
    assert_eq!(ask(&place, &second, &["ledger", "policy", "--out", "pinned"]).code, 0);
    let address = third.text("mesh").to_owned();
    third.kill();

    let rotated = ask(&place, &first, &["cluster", "rotate-keys"]);
    assert!(rotated.code == 1 && rotated.out.contains("3 is down or unreachable"), "{rotated:?}");

    let token = token_of(&place, "data");
    let reborn = place.serve(&["--data", "reborn", "--name", "third", "--mesh", &address, "--join", &token]);
    assert_eq!(reborn.document["replica"], 4);
    ready(&place, &reborn).await;
    assert_eq!(members(&place, &reborn), serde_json::json!([1, 2, 4]));
    assert_eq!(read_at(&place, &reborn, "large").await, large);
    let node_key = |keys: &str| std::fs::read(place.path(keys).join("node.key")).unwrap();
    assert_ne!(node_key("reborn-keys"), node_key("third-keys"));
    assert_eq!(place.run(&["receipt", "verify", "receipt", "--policy", "pinned"]).code, 0);
    let follow = ["ledger", "policy", "--from", "pinned", "--out", "followed"];
    until(async || ask(&place, &reborn, &follow).code == 0).await;

    // The name now means the new replica.
    change(&place, &first, &["maintenance", "begin", "third"]);
    assert_eq!(ask(&place, &first, &["cluster", "nodes"]).json()["maintenance"], 4);

    let old = exits(&place, &["--data", "third", "--mesh", "127.0.0.1:0"]);
    assert!(old.out.contains("was removed from its cluster"), "{old:?}");
    first.kill();
    write_at(&place, &reborn, "dog", b"a dog").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_returns_in_time_is_not_displaced_by_its_namesake() {
    let place = Place::new();
    let [first, _second, third] = three_members(&place).await;
    third.stop();
    let config = server::ServerConfig::new(place.path("namesake"), "127.0.0.1:0".parse().unwrap());
    let token = token_of(&place, "data").parse().unwrap();
    server::cluster::join(&config, Some("third"), &token).await.unwrap();
    let third = place.serve(&["--data", "third"]);
    ready(&place, &third).await;
    for at in ["first", "second"] {
        let client = third.client_with(&place, "data-keys");
        let is_up = |peer: &Value| peer["name"] == at && peer["up"] == true;
        until(async || client.status().await.unwrap()["mesh"]["peers"].as_array().unwrap().iter().any(is_up)).await;
    }

    let namesake = place.serve(&["--data", "namesake", "--mesh", "127.0.0.1:0"]);
    until(async || namesake.log().contains("member 3 has the same name and is running")).await;
    assert!(namesake.log().contains("no longer asks to become a member"), "{}", namesake.log());
    assert_eq!(members(&place, &first), serde_json::json!([1, 2, 3]));
    change(&place, &first, &["replace", "third", "third"]);
    assert_eq!(members(&place, &first), serde_json::json!([1, 2, 4]));
    assert_eq!(third.ended(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_as_it_becomes_a_member_still_gets_its_credentials() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    let second = join(&place, "second", "data");
    let (file, obstacle) = (place.path("second-keys/credentials"), place.path("second-keys/credentials.partial"));
    // Keeps the first process from writing the file, as a crash at the wrong moment would.
    std::fs::create_dir(&obstacle).unwrap();
    change(&place, &first, &["add", "second"]);
    ready(&place, &second).await;
    second.stop();
    std::fs::remove_dir(obstacle).unwrap();
    assert!(!file.exists());

    let _second = place.serve(&["--data", "second"]);
    until(async || !place.path("second-keys/credentials.pending").exists()).await;
    assert_eq!(std::fs::read(file).unwrap(), std::fs::read(place.path("data-keys/credentials")).unwrap());
}
