//! `entangle scrub` reads what the next start needs, and exits with 0 only if all is well.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use testkit::disk::find;
use testkit::wait::{blocking, eventually};

use crate::cluster::{change, founded, join, read_at};
use crate::support::{Ended, Place, Serving};

pub(crate) fn run(place: &Place, node: &Serving, command: &str) -> Ended {
    place.run(&command.split(' ').chain(["--endpoint", node.endpoint(), "--keys", "data-keys"]).collect::<Vec<_>>())
}

/// Repeats the command only while it says that a retry may succeed.
pub(crate) fn succeeds(place: &Place, node: &Serving, command: &str) -> Ended {
    let ended = blocking(|| run(place, node, command).provided(|ended| ended.code != 5));
    assert_eq!(ended.code, 0, "{command}: {ended:?}");
    ended
}

pub(crate) fn flip(path: &Path, offset: u64) {
    let (file, mut byte) = (File::options().read(true).write(true).open(path).unwrap(), [0]);
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

/// Changes the first occurrence of a text below a directory.
pub(crate) fn flip_text(directory: &Path, text: &str) {
    let (path, _) = find(directory, &[text]).remove(0);
    let offset = fs::read(&path).unwrap().windows(text.len()).position(|bytes| bytes == text.as_bytes());
    flip(&path, offset.unwrap() as u64);
}

#[tokio::test]
async fn a_member_starts_after_a_scrub_has_passed_its_damaged_files() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    let (_second, third) = (join(&place, "second", "data"), join(&place, "third", "data"));
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["add", "third"]);
    let client = third.client_with(&place, "data-keys");
    eventually(async || client.put_object("photos", "cat", "a journaled cat").await).await;
    assert_eq!(succeeds(&place, &first, "--json scrub").json()["metadata"]["damaged"], 0);

    flip_text(&place.path("third/epochs"), "a journaled cat");
    flip(&place.path("third/format"), 3);
    for name in ["cluster", "ledger/entries", "ledger/mark"] {
        fs::remove_file(place.path("third").join(name)).unwrap();
    }
    succeeds(&place, &first, "scrub");
    third.kill();
    assert_eq!(run(&place, &first, "scrub").code, 5, "a member was not checked");
    let verified = place.run(&["ledger", "verify", "--data", "third"]);
    assert_eq!(verified.code, 0, "{verified:?}");
    let third = place.serve(&["--data", "third"]);
    assert_eq!(read_at(&place, &third, "cat").await, b"a journaled cat");

    for name in ["node.key", "cluster.toml"] {
        let path = place.path("third-keys").join(name);
        let whole = fs::read(&path).unwrap();
        fs::write(&path, "damaged").unwrap();
        blocking(|| run(&place, &first, "scrub").provided(|ended| ended.code == 5 && ended.out.contains(name)));
        fs::write(&path, whole).unwrap();
    }
    succeeds(&place, &first, "scrub");
}

#[tokio::test]
async fn a_lost_version_in_a_snapshot_is_not_named_like_its_intact_successor() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "cat", "a large cat ".repeat(20_000)).await.unwrap();
    succeeds(&place, &node, "snapshot create s3://photos monday");
    node.client().put_object("photos", "cat", "a small cat").await.unwrap();
    flip_text(&place.path("data/vault"), "a large cat");

    let scrub = blocking(|| run(&place, &node, "scrub").provided(|ended| ended.code == 3));
    assert!(scrub.out.contains("lost s3://photos/cat") && !scrub.out.contains("version null"), "{scrub:?}");
    assert!(scrub.out.contains("entangle snapshot delete"), "{scrub:?}");
    succeeds(&place, &node, "snapshot delete s3://photos monday");
    blocking(|| run(&place, &node, "scrub").provided(|ended| ended.code == 0));
}

#[tokio::test]
async fn a_scrub_of_a_fork_covers_what_it_inherits_and_nothing_newer() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "cat", "a large cat ".repeat(20_000)).await.unwrap();
    succeeds(&place, &node, "snapshot create s3://photos monday");
    succeeds(&place, &node, "snapshot fork s3://photos monday s3://trial");
    node.client().put_object("photos", "dog", "a large dog ".repeat(20_000)).await.unwrap();
    flip_text(&place.path("data/vault"), "a large dog");
    assert_eq!(succeeds(&place, &node, "--json scrub s3://trial").json()["bodies"], 1);
    flip_text(&place.path("data/vault"), "a large cat");
    let scrub = blocking(|| run(&place, &node, "scrub s3://trial").provided(|ended| ended.code == 3));
    assert!(scrub.out.contains("lost s3://photos/cat"), "{scrub:?}");
    succeeds(&place, &node, "scrub s3://trial/d");
}

#[tokio::test]
async fn a_scrub_resumes_after_a_restart() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    for number in 0..20 {
        node.client().put_object("photos", &number.to_string(), "a large cat ".repeat(20_000)).await.unwrap();
    }
    assert!(succeeds(&place, &node, "scrub --resume").out.contains("started from the beginning"));
    node.kill();
    // What a scrub of everything leaves when it is interrupted halfway.
    let position = place.path("data/scrub-position");
    fs::write(&position, [2, 0x83, 0xf6, 1, 0x18, 0x80]).unwrap();
    let upper = (0x80..=0xff).map(|prefix| fs::read_dir(place.path(&format!("data/vault/{prefix:02x}"))));
    let left = upper.flatten().flatten().count();

    let node = place.serve(&[]);
    assert!(succeeds(&place, &node, "--json scrub s3://photos --resume").json()["resumed"].is_null());
    fs::write(&position, [2, 0x83, 0xf6, 1, 0x18, 0x80]).unwrap();
    let resumed = succeeds(&place, &node, "--json scrub --resume").json();
    assert!(resumed["resumed"]["percent"] == 50 && resumed["bodies"] == left, "{resumed}");
    assert!(!position.exists());
}

#[tokio::test]
async fn a_removed_journal_segment_is_replaced() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "cat", "a journaled cat").await.unwrap();
    fs::remove_file(find(&place.path("data/journal"), &["a journaled cat"]).remove(0).0).unwrap();
    blocking(|| run(&place, &node, "scrub").succeeded());
    node.kill();
    assert_eq!(read_at(&place, &place.serve(&[]), "cat").await, b"a journaled cat");
}

#[tokio::test]
async fn an_unmounted_chunk_store_is_no_loss() {
    let place = Place::new();
    let node = place.serve(&[]);
    succeeds(&place, &node, "scrub");
    fs::rename(place.path("data/vault"), place.path("unmounted")).unwrap();
    fs::create_dir(place.path("data/vault")).unwrap();
    let scrub = run(&place, &node, "scrub");
    assert!(scrub.code == 5 && !scrub.out.contains("--accept-loss"), "{scrub:?}");
}
