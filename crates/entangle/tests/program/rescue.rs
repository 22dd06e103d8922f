//! `entangle cluster rescue`: two of three machines are gone for good.

use crate::cluster::{change, founded, join, read_at};
use crate::support::Place;

#[tokio::test]
async fn what_one_of_three_has_left_becomes_a_cluster_that_grows_again() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    let (second, third) = (join(&place, "second", "data"), join(&place, "third", "data"));
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["add", "third"]);
    let large = vec![7; 300_000];
    first.client().put_object("photos", "large", large.clone()).await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    assert_eq!(read_at(&place, &third, "cat").await, b"a cat");
    // Nobody stops in order: the power went.
    for lost in [first, second, third] {
        lost.kill();
    }
    let refused = place.run(&["backup", "--data", "third", "--to", "copy"]);
    assert!(refused.sentence().contains("entangle cluster rescue"), "{refused:?}");
    let arguments = ["--json", "cluster", "rescue", "--from", "third", "--data", "new", "--name", "third"];
    let also = ["--also", "data", "--also", "second", "--mesh", "127.0.0.1:9"];
    // What an interrupted rescue leaves.
    for file in ["new/restored", "new/cluster", "new/map", "new/suspect", "new-keys/rescuing", "new-keys/node.key"] {
        std::fs::create_dir_all(place.path(file).parent().unwrap()).unwrap();
        std::fs::write(place.path(file), "").unwrap();
    }
    let made = place.run(&[&arguments[..], &also].concat());
    assert_eq!(made.code, 0, "{made:?}");
    let report = &made.json()["report"];
    assert_eq!((report["replica"].as_u64(), report["is_continuous"].as_bool()), (Some(4), Some(true)), "{made:?}");
    assert_eq!(report["missing"].as_array().map(Vec::len), Some(0), "{made:?}");
    let is_harmless = |left: &serde_json::Value| left["error"].is_null() && left["objects"] == serde_json::json!([]);
    assert!(report["left_behind"].as_array().unwrap().iter().all(is_harmless), "{made:?}");

    // The founder is in us-east4.
    let other = place.run(&["--json", "cluster", "rescue", "--from", "data", "--data", "other", "--without-bodies"]);
    assert_eq!(other.json()["region"], "us-east4", "{other:?}");

    let new = place.serve(&["--data", "new", "--mesh", "127.0.0.1:0"]);
    assert_eq!(read_at(&place, &new, "cat").await, b"a cat");
    assert_eq!(read_at(&place, &new, "large").await, large);
    let fifth = join(&place, "fifth", "new");
    change(&place, &new, &["add", "fifth"]);
    assert_eq!(read_at(&place, &fifth, "large").await, large);
    // Access keys are in the state that was rescued; the file that names them is the founder's.
    let verify =
        ["ledger", "verify", "--endpoint", new.endpoint(), "--keys", "data-keys", "--policy", "new-keys/policy"];
    let verified = place.run(&verify);
    assert_eq!(verified.code, 0, "{verified:?}");
}

#[tokio::test]
async fn a_rescue_without_bodies_names_the_files_that_it_cannot_read() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "large", vec![7; 300_000]).await.unwrap();
    let second = join(&place, "second", "data");
    change(&place, &first, &["add", "second"]);
    first.kill();
    second.kill();
    let mut bodies = testkit::disk::files(&place.path("data/vault"));
    bodies.retain(|file| std::fs::metadata(file).unwrap().len() >= 300_000);
    std::fs::remove_file(&bodies[0]).unwrap();
    std::os::unix::fs::symlink(&bodies[0], &bodies[0]).unwrap();

    let made = place.run(&["cluster", "rescue", "--from", "data", "--data", "new", "--without-bodies"]);
    assert!(made.code == 0 && made.out.contains("photos/large"), "{made:?}");
    assert!(made.out.contains("Not read:") && !made.out.contains("has all data"), "{made:?}");
}
