//! A member is rolled back to a disk snapshot while another is down, and `entangle cluster salvage` saves what was lost.

use std::fs;

use client::Request;
use http::{HeaderName, HeaderValue, Method};
use serde_json::Value;
use testkit::disk::{copy_folder, files};

use crate::cluster::read_at;
use crate::identity::{exits, three_members, write_at};
use crate::support::Place;

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_only_one_member_has_are_admitted_listed_and_saved() {
    let place = Place::new();
    let [first, second, third] = three_members(&place).await;
    first.client().create_bucket("archive").await.unwrap();
    fs::create_dir(place.path("vault")).unwrap();
    let vault = place.path("vault").display().to_string();
    for command in [
        &["vault", "add", "nas", &vault, "--region", "cellar"][..],
        &["bucket", "placement", "s3://archive", "--vaults", "nas", "--force"],
    ] {
        let ran = place.run(&[command, &["--endpoint", first.endpoint(), "--keys", "data-keys"]].concat());
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    // More than one tile of the ledger is common to both histories.
    for number in 0..130 {
        write_at(&place, &first, &format!("common-{number}"), b"common").await;
    }
    assert_eq!(read_at(&place, &third, "common-129").await, b"common");
    third.stop();
    second.signal(rustix::process::Signal::STOP);
    copy_folder(&place.path("second"), &place.path("snapshot"));
    second.signal(rustix::process::Signal::CONT);

    let (escape, large) = ("../../escape\u{1b}[2J", (0..5_000_000_u32).map(|at| (at % 251) as u8).collect::<Vec<_>>());
    // When the first member returns, the others may read its journal up to the first decision that contradicts theirs, and then
    // recover that command. So it is not an object write.
    first.client().create_bucket("maybe-recovered").await.unwrap();
    write_at(&place, &first, "twice", b"old").await;
    write_at(&place, &first, "twice", b"new").await;
    write_at(&place, &first, escape, b"inside").await;
    let header = |name, value| (HeaderName::from_static(name), HeaderValue::from_static(value));
    let headers = [header("x-amz-server-side-encryption", "AES256"), header("x-amz-meta-owner", "ada")];
    let put = Request::new(Method::PUT, "/photos/large").body(large.clone());
    let put = headers.into_iter().fold(put, |put, (name, value)| put.header(name, value));
    first.client().send_ok(put).await.unwrap();
    first.client().put_object("archive", "far", vec![9; 300_000]).await.unwrap();
    first.client().delete_object("photos", "cat").await.unwrap();
    first.kill();
    second.kill();

    fs::remove_dir_all(place.path("second")).unwrap();
    fs::rename(place.path("snapshot"), place.path("second")).unwrap();
    let (second, third) = (place.serve(&["--data", "second"]), place.serve(&["--data", "third"]));
    for number in 0..10 {
        write_at(&place, &third, &format!("after-{number}"), b"after").await;
    }
    assert_eq!(read_at(&place, &second, "cat").await, b"a cat", "the deletion is lost");

    let stopped = exits(&place, &["--data", "data"]);
    assert!(stopped.code == 1 && stopped.sentence().contains("entangle cluster salvage"), "{stopped:?}");
    assert!(!stopped.sentence().contains("safe"), "{stopped:?}");

    let restarted = exits(&place, &["--data", "data"]);
    assert!(restarted.code == 1 && restarted.sentence().contains("entangle cluster salvage"), "{restarted:?}");

    fs::create_dir(place.path("scratch")).unwrap();
    let salvage = |from: &str, more: &[&str]| {
        let at = ["--endpoint", third.endpoint(), "--keys", "data-keys", "--scratch", "scratch"];
        place.run(&[&["cluster", "salvage", "--from", from], &at[..], more].concat())
    };
    let listed = salvage("data", &[]);
    assert!(listed.code == 0 && listed.out.contains("lacks 6 object writes"), "{listed:?}");
    assert!(!listed.out.contains('\u{1b}'), "{listed:?}");

    let saved = salvage("data", &["--to", "saved/here", "--json"]);
    let writes = saved.json()["writes"].as_array().unwrap_or_else(|| panic!("{saved:?}")).clone();
    let text = |write: &Value, field: &str| write[field].as_str().unwrap().to_owned();
    let found: Vec<_> =
        writes.iter().map(|write| ["operation", "key", "body"].map(|field| text(write, field))).collect();
    let expected = [
        ["put", "twice", "superseded"],
        ["put", "twice", "saved"],
        ["put", escape, "saved"],
        ["put", "large", "saved"],
        ["put", "far", "saved"],
        ["delete", "cat", "none"],
    ];
    assert_eq!(found, expected);
    let read = |name: &str| fs::read(place.path("saved/here").join(name)).unwrap();
    assert_eq!(read(&text(&writes[1], "file")), b"new");
    assert_eq!(read(&text(&writes[2], "file")), b"inside");
    assert!(read(&text(&writes[3], "file")) == large);
    assert!(read(&text(&writes[4], "file")) == vec![9; 300_000]);
    assert_eq!(writes[3]["headers"]["x-amz-meta-owner"], "ada");
    assert_eq!(serde_json::from_slice::<Vec<Value>>(&read("manifest.json")).unwrap(), writes);
    assert_eq!((files(&place.path("saved")).len(), files(&place.path("scratch")).len()), (5, 0));
    assert_eq!(salvage("data", &["--to", "saved/here"]).code, 2, "nothing is overwritten");

    second.stop();
    let nothing = salvage("second", &["--json"]);
    assert_eq!(nothing.json()["writes"], serde_json::json!([]), "{nothing:?}");
}

/// Such a member attaches commands long after they were ordered, and its journal does not say where that was.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_lagged_executes_no_write_twice() {
    let place = Place::new();
    let [first, _second, third] = three_members(&place).await;
    third.signal(rustix::process::Signal::STOP);
    for number in 0..10 {
        write_at(&place, &first, "counter", number.to_string().as_bytes()).await;
    }
    third.signal(rustix::process::Signal::CONT);
    write_at(&place, &third, "counter", b"last").await;
    assert_eq!(read_at(&place, &first, "counter").await, b"last");
    third.stop();
    let at = ["--endpoint", first.endpoint(), "--keys", "data-keys", "--scratch", "."];
    let found = place.run(&[&["--json", "cluster", "salvage", "--from", "third"], &at[..]].concat());
    assert_eq!(found.json()["writes"], serde_json::json!([]), "{found:?}");
    let rescued = place.run(&["cluster", "rescue", "--from", "third", "--data", "new", "--mesh", "127.0.0.1:9"]);
    assert_eq!(rescued.code, 0, "{rescued:?}");
    let new = place.serve(&["--data", "new", "--mesh", "127.0.0.1:0"]);
    assert_eq!(read_at(&place, &new, "counter").await, b"last");
}
