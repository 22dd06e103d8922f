//! `entangle erase`: what it says, and that a crash at any moment leaves nothing behind for good.

use std::time::Duration;

use client::Request;
use http::{HeaderName, HeaderValue, Method};
use testkit::disk::find;
use testkit::wait::until;

use crate::support::{Ended, Place, Serving};

const KEY: &str = "somebody/who-is-named";
const BODY: &str = "what-is-known-of-somebody";

fn traces() -> Vec<Vec<u8>> {
    vec![KEY.into(), BODY.into()]
}

fn erase(place: &Place, serving: &Serving, arguments: &[&str]) -> Ended {
    let mut command = place.command(&["erase"]);
    command.args(arguments).args(["--endpoint", serving.endpoint(), "--keys", "data-keys"]);
    Ended::of(command)
}

async fn put(serving: &Serving) -> String {
    let client = serving.client();
    client.put_object("box", "kept", "kept").await.unwrap();
    client.put_object("box", KEY, BODY).await.unwrap().receipt
}

#[tokio::test]
async fn it_is_done_when_nothing_readable_is_left() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    let receipt = put(&serving).await;
    assert!(!find(&place.path("data"), &traces()).is_empty());
    let erased = erase(&place, &serving, &[&format!("s3://box/{KEY}")]);
    assert_eq!(erased.code, 0, "{erased:?}");
    assert!(erased.out.starts_with("Final. ") && erased.out.contains("2 entries of the ledger"), "{erased:?}");
    assert_eq!(find(&place.path("data"), &traces()), []);
    let again = erase(&place, &serving, &["--json", &format!("s3://box/{KEY}")]);
    assert_eq!((&again.json()["final"], &again.json()["entries"]), (&true.into(), &0.into()), "{again:?}");
    let unknown = serving.client().erasure(&"00".repeat(28)).await;
    assert!(unknown.is_err(), "{unknown:?}");
    serving.stop();
    std::fs::write(place.path("receipt"), receipt).unwrap();
    let verified = place.run(&["receipt", "verify", "receipt", "--policy", "data-keys/policy"]);
    assert_eq!(verified.code, 0, "{verified:?}");
    let ledger = place.run(&["ledger", "verify", "--data", "data"]);
    assert_eq!(ledger.code, 0, "{ledger:?}");
}

#[tokio::test]
async fn a_folder_or_a_missing_bucket_is_not_reported_as_erased() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    put(&serving).await;
    for (name, hint) in [("s3://box/somebody", "s3://box/somebody/ remain"), ("s3://bxo/kept", "does not exist")] {
        let ended = erase(&place, &serving, &[name]);
        assert!(ended.code == 4 && ended.out.starts_with("Nothing matched.") && ended.out.contains(hint), "{ended:?}");
    }
    let begun = erase(&place, &serving, &["--no-wait", "s3://box/somebody/"]);
    assert!(begun.out.contains("s3://box/somebody/ remain"), "{begun:?}");
    assert_eq!(serving.client().read_object("box", KEY, 100).await.unwrap(), BODY);
}

#[tokio::test]
async fn a_refusal_mentions_object_lock_only_in_a_bucket_that_has_it() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let put = |path, header, value| {
        Request::new(Method::PUT, path).header(HeaderName::from_static(header), HeaderValue::from_static(value))
    };
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    client.send_ok(put("/held", "x-amz-bucket-object-lock-enabled", "true")).await.unwrap();
    let md5_of_nothing = HeaderValue::from_static("1B2M2Y8AsgTpgAmY7PhCfg==");
    let held = put("/held/key", "x-amz-object-lock-legal-hold", "ON");
    client.send_ok(held.header(HeaderName::from_static("content-md5"), md5_of_nothing)).await.unwrap();
    let locked = erase(&place, &serving, &["s3://held/key"]);
    assert!(locked.code == 1 && locked.sentence().contains("no legal hold"), "{locked:?}");

    let add =
        ["keys", "add", "--allow", "owner:s3://box", "--json", "--endpoint", serving.endpoint(), "--keys", "data-keys"];
    let key = place.run(&add).json();
    let [id, secret] = ["access_key", "secret_key"].map(|field| key[field].as_str().unwrap());
    let mut command = place.command(&["erase", "s3://box/key", "--endpoint", serving.endpoint()]);
    command.env("ENTANGLE_ACCESS_KEY", id).env("ENTANGLE_SECRET_KEY", secret);
    let denied = Ended::of(command);
    assert!(denied.code == 1 && denied.sentence().contains("may lack the right"), "{denied:?}");
}

#[tokio::test]
async fn a_node_that_is_killed_at_any_moment_goes_on_with_it() {
    let place = Place::new();
    let mut serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    // A start takes a while, and so does each step.
    for delay_ms in [0, 300, 600, 900, 1200, 1500] {
        put(&serving).await;
        let begun = erase(&place, &serving, &["--json", "--no-wait", &format!("s3://box/{KEY}")]);
        assert_eq!(begun.code, 0, "{begun:?}");
        let erasure = begun.json()["erasure"].as_str().unwrap().to_owned();
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        serving.kill();
        serving = place.serve(&[]);
        let client = serving.client();
        let is_final = async {
            until(async || client.erasure(&erasure).await.unwrap()["final"] == true).await;
        };
        let ended = tokio::time::timeout(Duration::from_secs(120), is_final).await;
        assert!(ended.is_ok(), "killed after {delay_ms} ms: {:?}\n{}", client.erasure(&erasure).await, serving.log());
        let left = find(&place.path("data"), &traces());
        assert_eq!(left, [], "killed after {delay_ms} ms");
        assert_eq!(client.read_object("box", "kept", 100).await.unwrap(), "kept");
    }
    serving.kill();
    let ledger = place.run(&["ledger", "verify", "--data", "data"]);
    assert_eq!(ledger.code, 0, "{ledger:?}");
}
