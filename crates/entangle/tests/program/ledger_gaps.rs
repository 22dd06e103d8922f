//! Witnesses, verifiers, members, watches and notification targets continue after a gap in the ledger.

use std::fs;
use std::net::TcpListener;

use serde_json::json;
use testkit::ports::free_address;
use testkit::wait::{blocking, eventually};

use crate::cluster::{change, join, read_at};
use crate::groups::routing::events::{confirm, object_of};
use crate::ledger_loss::{SMALL_SEGMENTS, archive, segments};
use crate::scrub::{flip_text, run, succeeds};
use crate::support::{Place, Serving};
use crate::witness::{named, until};

fn lose_archive(place: &Place, members: &[&str]) {
    members.iter().flat_map(|data| segments(place, data)).for_each(|path| fs::remove_file(path).unwrap());
}

fn accept_first_tile(place: &Place, node: &Serving) {
    assert_eq!(succeeds(place, node, "--json scrub --accept-loss").json()["gaps"][0]["first"], 0);
}

/// The position after the first change in the bucket.
fn first_position(place: &Place, node: &Serving) -> String {
    let mut command = place.command(&["--json", "watch", "s3://photos", "--after", "beginning", "--keys", "data-keys"]);
    let mut watch = command.args(["--endpoint", node.endpoint()]).stdout(std::process::Stdio::piped()).spawn().unwrap();
    let change =
        serde_json::Deserializer::from_reader(watch.stdout.take().unwrap()).into_iter::<serde_json::Value>().next();
    watch.kill().unwrap();
    watch.wait().unwrap();
    change.unwrap().unwrap()["position"].as_str().unwrap().to_owned()
}

fn is_gone(place: &Place, node: &Serving, position: &str) {
    let ended = run(place, node, &format!("watch s3://photos --after={position}"));
    assert!(ended.code != 0 && ended.err.contains("has lost changes"), "{ended:?}");
}

#[tokio::test]
async fn a_witness_whose_checkpoint_is_in_a_gap_cosigns_again() {
    let (place, address) = (Place::new(), free_address());
    let witness = place.witness("witness", &address);
    let arguments = ["--ledger-segment", "256", "--witness", &named(&witness)];
    let node = place.serve(&arguments);
    fs::copy(place.path("data-keys/policy"), place.path("witness/logs/cluster")).unwrap();
    node.client().create_bucket("photos").await.unwrap();
    until(&node, "cosigned", |witness| witness["size"].as_u64() > Some(0)).await;
    witness.kill();
    node.stop();

    let node = place.serve(&arguments);
    archive(&place, &node, &node, 256).await;
    node.stop();
    lose_archive(&place, &["data"]);
    let node = place.serve(&arguments);
    accept_first_tile(&place, &node);
    let _witness = place.witness("witness", &address);
    until(&node, "cosigned again", |witness| witness["size"].as_u64() > Some(256)).await;
}

#[tokio::test]
async fn a_lagging_member_and_the_chain_of_trust_cross_a_gap() {
    let place = Place::new();
    let first = place.serve(&["--bootstrap", "--mesh", &free_address(), "--ledger-segment", "256"]);
    first.client().create_bucket("photos").await.unwrap();
    succeeds(&place, &first, "ledger policy --out founder");
    let (second, third) = (join(&place, "second", "data"), join(&place, "third", "data"));
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["add", "third"]);
    blocking(|| run(&place, &third, "ledger policy --from founder").succeeded());
    third.stop();
    archive(&place, &first, &second, 256).await;
    archive(&place, &first, &first, 256).await;
    // The erasure trims the journals, so the third member needs a state transfer.
    for key in ["Zq-erased-Wx", "cat"] {
        eventually(async || first.client().put_object("photos", key, "x").await).await;
    }
    succeeds(&place, &first, "erase --no-wait s3://photos/Zq-erased-Wx");
    for journals in ["data/epochs", "second/epochs"] {
        blocking(|| {
            testkit::wait::ensure(testkit::disk::find(&place.path(journals), &["counter"]).is_empty(), journals)
        });
    }
    first.stop();
    second.stop();
    lose_archive(&place, &["data", "second"]);
    let [first, _second, third] = ["data", "second", "third"].map(|data| place.serve(&["--data", data]));
    accept_first_tile(&place, &first);
    assert_eq!(read_at(&place, &third, "cat").await, b"x");
    assert!(third.log().contains("installed a snapshot"), "{}", third.log());
    third.kill();
    let third = place.serve(&["--data", "third"]);
    blocking(|| run(&place, &third, "receipt get s3://photos/cat --out receipt").succeeded());

    let fourth = join(&place, "fourth", "data");
    change(&place, &first, &["add", "fourth"]);
    blocking(|| run(&place, &fourth, "ledger policy --from founder").provided(|ended| ended.out.contains("epoch-4")));
    third.stop();
    let verified = place.run(&["ledger", "verify", "--data", "third"]);
    assert_eq!(verified.code, 0, "{verified:?}");
}

#[tokio::test]
async fn a_target_in_a_gap_is_named_and_continues_and_a_watch_is_refused() {
    let (place, address) = (Place::new(), free_address());
    let node = place.serve(&SMALL_SEGMENTS);
    node.client().create_bucket("photos").await.unwrap();
    succeeds(&place, &node, &format!("target add hook http://{address}/"));
    let rules = "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue>\
                 <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    let request = client::Request::new(http::Method::PUT, "/photos").query("notification", "").body(rules);
    let skip_test = http::HeaderName::from_static("x-amz-skip-destination-validation");
    node.client().send_ok(request.header(skip_test, http::HeaderValue::from_static("true"))).await.unwrap();
    archive(&place, &node, &node, 256).await;
    let position = first_position(&place, &node);
    node.client().put_object("photos", "later", "x").await.unwrap();
    node.stop();
    lose_archive(&place, &["data"]);

    let node = place.serve(&SMALL_SEGMENTS);
    blocking(|| run(&place, &node, "--json target list").provided(|ended| ended.out.contains("could not be read")));
    assert_eq!(succeeds(&place, &node, "--json scrub --accept-loss").json()["targets_behind"], json!(["hook"]));
    let webhook = TcpListener::bind(&address).unwrap();
    webhook.set_nonblocking(true).unwrap();
    let next = || webhook.accept().ok().and_then(|call| confirm(call.0));
    blocking(|| next().filter(|event| object_of(event) == "photos/later").ok_or("no event"));
    assert!(node.log().contains("gets no events"), "{}", node.log());
    is_gone(&place, &node, &position);
}

#[tokio::test]
async fn a_watch_does_not_pass_a_change_whose_details_are_lost() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    for key in ["first", "Zq-damaged-Wx", "last"] {
        node.client().put_object("photos", key, "x").await.unwrap();
    }
    succeeds(&place, &node, "receipt get s3://photos/last --out receipt");
    flip_text(&place.path("data/ledger"), "Zq-damaged-Wx");
    succeeds(&place, &node, "scrub --accept-loss");
    is_gone(&place, &node, &first_position(&place, &node));
}
