//! Stopped data folders: verified, backed up, restored.

use testkit::disk::files;

use crate::support::Place;

async fn filled(place: &Place) {
    let serving = place.serve(&[]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    for index in 0..30 {
        client.put_object("box", &format!("small-{index}"), format!("value {index}")).await.unwrap();
    }
    client.put_object("box", "large", vec![7; 5_000_000]).await.unwrap();
    serving.stop();
}

#[tokio::test]
async fn every_byte_of_a_stopped_folder_is_verified() {
    let place = Place::new();
    filled(&place).await;
    let verified = place.run(&["ledger", "verify", "--data", "data", "--json"]);
    assert_eq!(verified.code, 0, "{verified:?}");
    assert_eq!(verified.json()["verified"], true, "{verified:?}");

    let chunk = files(&place.path("data/vault")).into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&chunk).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&chunk, bytes).unwrap();
    let damaged = place.run(&["ledger", "verify", "--data", "data", "--json"]);
    assert_eq!(damaged.code, 3, "{damaged:?}");
    assert_eq!(damaged.json()["verified"], false, "{damaged:?}");
    let damaged = place.run(&["ledger", "verify", "--data", "data"]);
    assert!(damaged.code == 3 && damaged.out.contains("does not verify"), "{damaged:?}");
}

#[tokio::test]
async fn a_backup_restores_into_a_new_folder_and_serves() {
    let place = Place::new();
    filled(&place).await;
    let made = place.run(&["backup", "--data", "data", "--to", "copy", "--json"]);
    assert_eq!(made.code, 0, "{made:?}");
    let again = place.run(&["backup", "--data", "data", "--to", "copy"]);
    assert_eq!(again.code, 1, "a backup is never overwritten: {again:?}");
    let restored = place.run(&["restore", "--from", "copy", "--data", "new", "--keys", "data-keys", "--json"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    let keyless = place.run(&["restore", "--from", "copy", "--data", "newer"]);
    assert_eq!(keyless.code, 1, "{keyless:?}");
    assert!(keyless.sentence().contains("newer-keys does not exist"), "{keyless:?}");
    let again = place.run(&["restore", "--from", "copy", "--data", "new", "--keys", "data-keys"]);
    assert_eq!(again.code, 1, "a folder is never overwritten: {again:?}");
    std::fs::remove_dir_all(place.path("data")).unwrap();
    std::fs::rename(place.path("new"), place.path("data")).unwrap();
    let serving = place.serve(&[]);
    let client = serving.client();
    assert_eq!(client.read_object("box", "small-29", 100).await.unwrap(), "value 29");
    assert_eq!(client.read_object("box", "large", 5_000_000).await.unwrap(), vec![7; 5_000_000]);
    client.put_object("box", "after", "x").await.unwrap();
}

#[test]
fn a_lone_node_whose_disk_is_not_mounted_does_not_begin_anew() {
    let place = Place::new();
    place.serve(&[]).stop();
    std::fs::rename(place.path("data"), place.path("away")).unwrap();
    std::fs::create_dir(place.path("data")).unwrap();
    let ended = place.run(&["serve", "--data", "data", "--s3", "127.0.0.1:0", "--admin", "off", "--log", "off"]);
    assert_eq!(ended.code, 1, "{ended:?}");
    assert!(ended.sentence().contains("data is empty, but this node stored its data there before"), "{ended:?}");
    std::fs::remove_dir(place.path("data")).unwrap();
    std::fs::rename(place.path("away"), place.path("data")).unwrap();
    place.serve(&[]).stop();
}

#[test]
fn folders_that_do_not_exist() {
    let place = Place::new();
    for arguments in [
        &["ledger", "verify", "--data", "nowhere"][..],
        &["backup", "--data", "nowhere", "--to", "copy"][..],
        &["restore", "--from", "nowhere", "--data", "new"][..],
    ] {
        let ended = place.run(arguments);
        assert_eq!(ended.code, 1, "{ended:?}");
        assert!(ended.sentence().contains("nowhere"), "{ended:?}");
    }
    assert!(!place.path("copy").exists(), "nothing was made");
    assert_eq!(files(&place.path("new")), [place.path("new/awaits-data")]);
}

#[test]
fn no_empty_store_is_created_where_a_restore_or_a_rescue_has_failed() {
    let place = Place::new();
    for (data, command) in [
        ("a", &["restore", "--from", "nowhere"][..]),
        ("b", &["restore", "--from", "nowhere", "--key-file", "missing.key"]),
        ("c", &["cluster", "rescue", "--from", "nowhere"]),
    ] {
        assert_ne!(place.run(&[command, &["--data", data]].concat()).code, 0);
        assert_eq!(place.run(&["cluster", "init", "--data", data]).code, 1);
        let serve = ["serve", "--data", data, "--s3", "127.0.0.1:0", "--admin", "off", "--log", "off"];
        for flags in [&[][..], &["--bootstrap", "--mesh", "127.0.0.1:0"]] {
            let refused = place.run(&[&serve[..], flags].concat());
            assert!(refused.code == 1 && refused.sentence().contains("a restore or rescue into"), "{refused:?}");
        }
        assert!(!place.path(&format!("{data}-keys")).exists());
    }
    std::fs::remove_dir_all(place.path("a")).unwrap();
    place.serve(&["--data", "a"]).stop();
    // A restore that is aimed at a store by mistake must not disable that store.
    assert_ne!(place.run(&["restore", "--from", "nowhere", "--data", "a"]).code, 0);
    place.serve(&["--data", "a"]).stop();
}
