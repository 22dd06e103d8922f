//! Requests that save a round trip between regions, and still see every acknowledged write.

use std::time::Duration;

use serde_json::json;
use testkit::cluster::Group;
use testkit::requests::bytes;
use testkit::wait::within;

use crate::client::{Answer, Client, Request};
use crate::group::{send_until_served as send, start_with_delay};
use crate::principals::{add_key, native};
use crate::server::Server;

const PATIENCE: Duration = Duration::from_secs(30);

async fn start() -> (Group, Vec<Server>, [Client; 3]) {
    let (group, servers) = start_with_delay(Duration::from_millis(5)).await;
    let clients = [0, 1, 2].map(|at| servers[at].client());
    send(clients[0].put("/bkt")).await.expect_status(200);
    within(PATIENCE, async || group.node(3).has_distant_peers().then_some(())).await;
    (group, servers, clients)
}

async fn stop(group: Group, servers: Vec<Server>) {
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}

/// The response of the third node to a request that it gets before it has received an acknowledged change.
async fn ask_late(group: &Group, change: Request, asked: Request) -> Answer {
    [1, 2].into_iter().for_each(|from| group.net.hold(from, 3, true));
    assert!(send(change).await.status < 300);
    let asked = tokio::spawn(send(asked));
    tokio::time::sleep(Duration::from_millis(200)).await;
    [1, 2].into_iter().for_each(|from| group.net.hold(from, 3, false));
    asked.await.unwrap()
}

fn copy(client: &Client) -> Request {
    client.put("/bkt/copy").header("x-amz-copy-source", "/bkt/source")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_and_parts_need_no_read_barrier() {
    let (group, servers, [near, _, far]) = start().await;
    send(far.put("/bkt/source").header("x-amz-tagging", "a=b").body("old")).await.expect_status(200);
    let upload = send(far.post("/bkt/parts?uploads")).await.element("UploadId");
    let part = || far.put(&format!("/bkt/parts?partNumber=1&uploadId={upload}")).body("x");
    let barriers = || group.node(3).metrics().snapshot().quorum_reads;
    let before = barriers();
    for _ in 0..10 {
        send(copy(&far)).await.expect_status(200);
        send(part()).await.expect_status(200);
    }
    // Background work may read too.
    assert!(barriers() - before < 8, "{}", barriers() - before);

    ask_late(&group, near.put("/bkt/source").body("new"), copy(&far)).await.expect_status(200);
    assert_eq!(send(near.get("/bkt/copy")).await.text(), "new");
    let abort = near.delete(&format!("/bkt/parts?uploadId={upload}"));
    ask_late(&group, abort, part()).await.expect_error(404, "NoSuchUpload");
    ask_late(&group, near.delete("/bkt/source"), copy(&far)).await.expect_error(404, "NoSuchKey");
    stop(group, servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_listing_shows_a_bucket_whose_deletion_was_acknowledged() {
    let (group, servers, [near, _, far]) = start().await;
    for listing in ["/gone?list-type=2", "/gone?versions", "/gone?uploads"] {
        send(far.put("/gone")).await.expect_status(200);
        ask_late(&group, near.delete("/gone"), far.get(listing)).await.expect_error(404, "NoSuchBucket");
    }
    stop(group, servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_takes_no_new_tags_along_that_its_key_may_not_write() {
    let (group, servers, [near, _, far]) = start().await;
    let allow = |actions: &[&str]| json!({ "Effect": "Allow", "Action": actions, "Resource": "*" });
    let secret = json!({ "StringEquals": { "s3:RequestObjectTag/level": "secret" } });
    let deny = json!({ "Effect": "Deny", "Action": "s3:PutObjectTagging", "Resource": "*", "Condition": secret });
    let keys = [
        ("no-tags", json!([allow(&["s3:GetObject", "s3:PutObject"])])),
        ("no-secrets", json!([allow(&["s3:*"]), deny])),
    ];
    for (name, statements) in keys {
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        let limited = add_key(&far, name, json!({ "policy": policy.to_string() })).await;
        send(far.put("/bkt/source").body("plain")).await.expect_status(200);
        send(copy(&limited)).await.expect_status(200);
        let tagged = near.put("/bkt/source").header("x-amz-tagging", "level=secret").body("tagged");
        ask_late(&group, tagged, copy(&limited)).await.expect_error(403, "AccessDenied");
    }
    stop(group, servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_from_another_region_arrives_whole_and_an_early_fetch_never_shows_an_old_one() {
    let (group, servers, clients) = start().await;
    let body = bytes(1, 13 << 20);
    send(clients[0].put("/bkt/plain").body(body.clone())).await.expect_status(200);
    send(clients[0].put("/bkt/sealed").header("x-amz-server-side-encryption", "AES256").body(body.clone()))
        .await
        .expect_status(200);
    for (client, target) in clients[1..].iter().flat_map(|client| [(client, "/bkt/plain"), (client, "/bkt/sealed")]) {
        for (start, end) in [(100_000, 900_000), ((4 << 20) - 300_000, 9 << 20), (0, body.len())] {
            let read = send(client.get(target).header("range", format!("bytes={start}-{}", end - 1))).await;
            assert!(read.status == 206 && read.body == body[start..end], "{target} {start}..{end}: {}", read.status);
        }
    }
    assert!((2..=3).any(|at| group.node(at).metrics().snapshot().quorum_reads > 0));
    let newer = bytes(2, 13 << 20);
    let read = ask_late(&group, clients[0].put("/bkt/plain").body(newer.clone()), clients[2].get("/bkt/plain")).await;
    assert!(read.status == 200 && read.body == newer);
    stop(group, servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_from_the_future_does_not_trust_a_lease() {
    let (group, servers, [near, _, far]) = start().await;
    send(near.put("/bkt/k").body("x")).await.expect_status(200);
    send(native(&near, "POST", "zones", &json!({ "zone": "bkt/", "leases": "everyone", "home": null })))
        .await
        .expect_status(200);
    let is_leased = async |skew_s: i64| {
        let before = group.node(3).metrics().snapshot().leased_reads;
        send(far.get("/bkt/k").skewed(skew_s)).await.expect_status(200);
        group.node(3).metrics().snapshot().leased_reads > before
    };
    within(PATIENCE, async || is_leased(0).await.then_some(())).await;
    assert!(!is_leased(300).await);
    // A client whose clock is merely wrong soon reads locally again.
    within(PATIENCE, async || is_leased(300).await.then_some(())).await;
    stop(group, servers).await;
}
