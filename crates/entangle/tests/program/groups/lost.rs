//! A group that is lost for good, with a whole bucket and a shard of another.

use client::Request;
use http::Method;
use serde_json::json;
use testkit::wait::eventually;
use types::groups::Route;

use super::{Groups, refusal};

#[tokio::test]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_lost_group_is_removed_and_dismissed_when_it_returns() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.location("both", &["eu", "us"], 2);
    cluster.bucket("whole", "europe").await;
    cluster.bucket("wide", "both").await;
    cluster.add_key("application");
    let client = cluster.client("root-1");
    // The group with the lower number has the lower half of the hashes.
    let key_in = |is_eu: bool| (0..100).map(|n| format!("key-{n}")).find(|key| (Route::hash(key) < 2048) == is_eu);
    let (lost, kept) = (key_in(true).unwrap(), key_in(false).unwrap());
    for (bucket, key) in [("whole", &lost), ("wide", &lost), ("wide", &kept)] {
        client.put_object(bucket, key, "body").await.unwrap();
    }

    let remove = ["group", "remove", "eu", "--lost", "--silent-for", "1", "--drop-shards", "--yes"];
    let running = cluster.run("root-1", &remove);
    assert!(running.code == 1 && running.sentence().contains("not lost"), "{running:?}");
    cluster.kill("eu-1");
    let unconfirmed = cluster.run("root-1", &["--json", "group", "remove", "eu", "--lost", "--drop-shards"]);
    assert!(unconfirmed.code == 2 && unconfirmed.out.contains("objects: whole"), "{unconfirmed:?}");
    // The first attempt may only start the clock.
    let removed = eventually(async || {
        let ended = cluster.run("root-1", &[["--json"].as_slice(), remove.as_slice()].concat());
        if ended.code == 0 { Ok(ended.json()) } else { Err(format!("{ended:?}")) }
    })
    .await;
    let losses = json!({ "buckets": ["whole"], "sharded_buckets": ["wide"], "locations": ["both", "europe"] });
    assert_eq!(removed["losses"], losses);

    // Its confirmation also shows that the other group has the new route.
    cluster.json("root-1", &["keys", "remove", "application"]);
    client.create_bucket("whole").await.unwrap();
    assert_eq!(refusal(client.read_object("wide", &lost, 100).await).status, 404);
    assert_eq!(client.read_object("wide", &kept, 100).await.unwrap(), "body");
    let listed = client.send_ok(Request::new(Method::GET, "/wide")).await.unwrap().bytes(1 << 16).await.unwrap();
    let listed = String::from_utf8_lossy(&listed);
    assert_eq!([&kept, &lost].map(|key| listed.contains(&format!("<Key>{key}</Key>"))), [true, false]);
    client.delete_object("wide", &kept).await.unwrap();
    client.send_ok(Request::new(Method::DELETE, "/wide")).await.unwrap();

    cluster.spawn("eu-1", &[]);
    eventually(async || {
        let log = std::fs::read_to_string(cluster.place.path("eu-1.log")).unwrap();
        if log.contains("the root has dismissed this group") { Ok(()) } else { Err(log) }
    })
    .await;
    assert_eq!(refusal(cluster.client("eu-1").read_object("whole", &lost, 100).await).status, 503);
}
