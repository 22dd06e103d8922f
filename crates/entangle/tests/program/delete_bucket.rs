//! `entangle bucket delete`

use client::{Client, List, Request};
use futures::future::try_join_all;
use http::{HeaderName, HeaderValue, Method};

use crate::support::{Ended, Place, Serving};

fn run(place: &Place, node: &Serving, line: &str) -> Ended {
    place.run(&line.split(' ').chain(["--endpoint", node.endpoint(), "--keys", "data-keys"]).collect::<Vec<_>>())
}

fn put_with(path: &str, name: &'static str, value: &'static str) -> Request {
    Request::new(Method::PUT, path).header(HeaderName::from_static(name), HeaderValue::from_static(value))
}

async fn versions(client: &Client) -> usize {
    client.list(&List::versions("photos")).await.unwrap().entries.len()
}

#[tokio::test]
async fn a_refused_deletion_keeps_every_object() {
    let place = Place::new();
    let node = place.serve(&[]);
    let client = node.client();
    client.create_bucket("photos").await.unwrap();
    client.put_object("photos", "cat", "a cat").await.unwrap();
    for (line, code, text) in [
        ("bucket delete photos", 1, "--force"),
        ("bucket delete photos/cat --force", 2, "not the name of a bucket"),
        ("bucket delete photos --force --group root", 2, "--group"),
        ("bucket delete absent --force", 4, "NoSuchBucket"),
        ("snapshot create photos kept", 0, ""),
        ("bucket delete photos --force", 1, "snapshots"),
        ("snapshot delete photos kept", 0, ""),
    ] {
        let ended = run(&place, &node, line);
        assert!(ended.code == code && ended.err.contains(text), "{line}: {ended:?}");
        assert_eq!(versions(&client).await, 1, "{line}");
    }
    client.delete_object("photos", "cat").await.unwrap();
    assert_eq!(run(&place, &node, "bucket delete s3://photos").out, "Deleted s3://photos.\n");
    assert!(!client.has_bucket("photos").await.unwrap());
}

#[tokio::test]
async fn force_deletes_all_versions_but_no_locked_one() {
    let place = Place::new();
    let node = place.serve(&[]);
    let client = node.client();
    for bucket in ["/photos", "/locked"] {
        client.send_ok(put_with(bucket, "x-amz-bucket-object-lock-enabled", "true")).await.unwrap();
    }
    // The first page of the listing ends among the versions of one key.
    let keys = ["/first", "a b+c?d#e%2F", "a/../b", "control\u{1}", "folder/", "größe"];
    for _ in 0..17 {
        try_join_all(keys.repeat(10).into_iter().map(|key| client.put_object("photos", key, "x"))).await.unwrap();
    }
    client.delete_object("photos", "folder/").await.unwrap();
    client.send_ok(Request::new(Method::POST, "/photos/open").query("uploads", "")).await.unwrap();
    let ended = run(&place, &node, "bucket delete photos --force --json");
    assert_eq!(ended.json()["deleted_versions"], 1021, "{ended:?}");
    assert!(!client.has_bucket("photos").await.unwrap());

    let held = put_with("/locked/held", "x-amz-object-lock-legal-hold", "ON")
        .header(HeaderName::from_static("content-md5"), HeaderValue::from_static("1B2M2Y8AsgTpgAmY7PhCfg=="));
    client.send_ok(held).await.unwrap();
    let ended = run(&place, &node, "bucket delete locked --force");
    assert!(ended.code == 1 && ended.err.contains("s3://locked/held"), "{ended:?}");
    client.read_object("locked", "held", 1).await.unwrap();

    // A deleted object must not reappear.
    client.delete_object("locked", "held").await.unwrap();
    assert_eq!(run(&place, &node, "bucket delete locked --force").code, 1);
    assert!(client.list(&List::objects("locked")).await.unwrap().entries.is_empty());
}
