//! A lost version that Object Lock or a snapshot keeps from being deleted.

use client::Request;
use http::{HeaderName, HeaderValue, Method};
use testkit::disk::files;
use testkit::wait::blocking;

use crate::ledger_loss::segments as chunk_files;
use crate::scrub::{flip, run, succeeds};
use crate::support::Place;

fn put(path: &str, headers: &[(&'static str, &'static str)]) -> Request {
    headers.iter().fold(Request::new(Method::PUT, path), |request, (name, value)| {
        request.header(HeaderName::from_static(name), HeaderValue::from_static(value))
    })
}

/// A failed drill would keep a schedule from deleting old backups.
fn assert_drill_passes(place: &Place, lost: &str) {
    let drilled = place.run(&["drill", "--from", "late", "--key-file", "key"]);
    assert!(drilled.code == 0 && drilled.out.contains("accepted loss") && drilled.out.contains(lost), "{drilled:?}");
}

#[tokio::test]
async fn an_accepted_loss_restores_health_and_backups_until_a_copy_returns() {
    let place = Place::new();
    let node = place.serve(&["--disk-cache", "0"]);
    let (client, body) = (node.client(), vec![7_u8; 200_000]);
    client.send_ok(put("/locked", &[("x-amz-bucket-object-lock-enabled", "true")])).await.unwrap();
    let lock =
        [("x-amz-object-lock-mode", "COMPLIANCE"), ("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z")];
    client.send_ok(put("/locked/record", &lock).body(body.clone())).await.unwrap();
    let record = chunk_files(&place, "data").remove(0);
    std::fs::write(place.path("key"), "5a".repeat(32)).unwrap();
    succeeds(&place, &node, "backup --to early --key-file key");
    client.create_bucket("plain").await.unwrap();
    client.put_object("plain", "other", vec![8_u8; 200_000]).await.unwrap();
    chunk_files(&place, "data").iter().for_each(|path| flip(path, 100));

    assert_eq!(run(&place, &node, "--json scrub").json()["lost"], 2);
    assert_eq!(run(&place, &node, "--json scrub --accept-loss").json()["lost"], 1, "the other object can be deleted");
    client.send_ok(Request::new(Method::DELETE, "/plain/other")).await.unwrap();
    assert!(succeeds(&place, &node, "scrub").out.contains("s3://locked/record"));
    blocking(|| {
        run(&place, &node, "--json status")
            .provided(|ended| ended.json()["status"]["health"]["cluster"]["state"] == "healthy")
    });
    succeeds(&place, &node, "backup --to late --key-file key --keep 1 --verify");
    assert!(client.read_object("locked", "record", 1 << 20).await.is_err());
    let status = run(&place, &node, "status");
    assert!(!status.out.contains("has found damaged"), "reads of an accepted loss are no new damage: {status:?}");
    let restored = place.run(&["restore", "--from", "late", "--key-file", "key", "--data", "new", "--without-bodies"]);
    assert!(restored.out.contains("locked/record"), "{restored:?}");
    assert_drill_passes(&place, "locked/record");

    succeeds(&place, &node, "scrub --from early --key-file key");
    assert!(client.read_object("locked", "record", 1 << 20).await.unwrap() == body);
    flip(&record, 100);
    assert_eq!(run(&place, &node, "scrub").code, 3, "a second loss is not accepted");
}

#[tokio::test]
async fn the_loss_of_a_small_object_can_be_accepted_too() {
    const TEXT: &[u8] = b"a record under legal hold";
    let place = Place::new();
    let node = place.serve(&[]);
    let (client, body) = (node.client(), TEXT.repeat(2_000));
    client.send_ok(put("/locked", &[("x-amz-bucket-object-lock-enabled", "true")])).await.unwrap();
    client.send_ok(put("/locked/record", &[("x-amz-object-lock-legal-hold", "ON")]).body(body.clone())).await.unwrap();
    std::fs::write(place.path("key"), "5a".repeat(32)).unwrap();
    succeeds(&place, &node, "backup --to early --key-file key");
    client.put_object("locked", "neighbour", vec![1; 120_000]).await.unwrap();
    let (path, offset) = blocking(|| {
        let mut packs = files(&place.path("data/state/packs")).into_iter();
        let offset_in = |bytes: Vec<u8>| bytes.windows(TEXT.len()).position(|window| window == TEXT);
        packs
            .find_map(|path| offset_in(std::fs::read(&path).ok()?).map(|offset| (path, offset)))
            .ok_or("no file has the record")
    });
    flip(&path, offset as u64);
    blocking(|| run(&place, &node, "scrub").provided(|ended| ended.code == 3 && ended.out.contains("--accept-loss")));

    assert!(succeeds(&place, &node, "scrub --accept-loss").out.contains("s3://locked/record"));
    assert!(client.read_object("locked", "record", 1 << 20).await.is_err());
    succeeds(&place, &node, "scrub");
    blocking(|| run(&place, &node, "status --check").succeeded());
    succeeds(&place, &node, "backup --to late --key-file key --keep 1 --verify");
    let restored = place.run(&["restore", "--from", "late", "--key-file", "key", "--data", "new", "--without-bodies"]);
    assert!(restored.out.contains("locked/record"), "{restored:?}");
    assert_drill_passes(&place, "locked/record");

    succeeds(&place, &node, "scrub --from early --key-file key");
    assert!(client.read_object("locked", "record", 1 << 20).await.unwrap() == body);
}

#[tokio::test]
async fn the_loss_of_a_version_in_a_retained_snapshot_can_be_accepted() {
    let place = Place::new();
    let node = place.serve(&["--disk-cache", "0"]);
    let client = node.client();
    client.create_bucket("books").await.unwrap();
    client.put_object("books", "lost", vec![7_u8; 200_000]).await.unwrap();
    client.put_object("books", "intact", "small").await.unwrap();
    succeeds(&place, &node, "snapshot create s3://books year-end --retain 365d");
    chunk_files(&place, "data").iter().for_each(|path| flip(path, 100));
    assert_eq!(run(&place, &node, "scrub --accept-loss").code, 3, "the current version can be deleted");

    client.send_ok(Request::new(Method::DELETE, "/books/lost")).await.unwrap();
    assert_ne!(run(&place, &node, "snapshot delete s3://books year-end").code, 0);
    assert_eq!(run(&place, &node, "scrub").code, 3);
    assert!(succeeds(&place, &node, "scrub --accept-loss").out.contains("s3://books/lost"));
    blocking(|| run(&place, &node, "status --check").succeeded());
    std::fs::write(place.path("key"), "5a".repeat(32)).unwrap();
    succeeds(&place, &node, "backup --to late --key-file key --verify");
    assert_drill_passes(&place, "books/lost");
    assert_eq!(client.read_object("books--year-end-s3alias", "intact", 10).await.unwrap(), "small");
}
