//! Three nodes, of which the third receives messages late. A change to a bucket that one node has acknowledged applies at all of them.

use std::time::{Duration, Instant};

use node::{Change, Secret};
use testkit::cluster::Group;
use testkit::wait::within;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::access::{policy, statement};
use crate::client::{Answer, Client, Credentials, Request, read_answer};
use crate::gateway::{self, Link};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

const PATIENCE: Duration = Duration::from_secs(20);
const OTHER_SECRET: &str = "another-secret-of-the-tests";

pub(crate) async fn start() -> (Group, Vec<Server>) {
    start_with_delay(Duration::from_millis(2)).await
}

pub(crate) async fn start_with_delay(one_way: Duration) -> (Group, Vec<Server>) {
    serve(Group::start(3, 1, one_way).await).await
}

/// Upgrades three ready members, and opens their ports.
pub(crate) async fn serve(group: Group) -> (Group, Vec<Server>) {
    group.node(1).change(Change::Upgrade).await.unwrap();
    let mut servers = Vec::new();
    for replica in 1..=3 {
        let node = group.node(replica);
        within(PATIENCE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
        servers.push(Server::before(node.clone(), |_| ()).await);
    }
    for (key, secret) in [(ACCESS_KEY, SECRET_KEY), ("AKOTHER", OTHER_SECRET)] {
        group.node(1).put_access_key("", key, &Secret::new(secret.to_owned()), "tests").await.unwrap();
    }
    (group, servers)
}

/// Sends a request again while it is refused as unavailable, as clients do. A node refuses requests once it has not heard from
/// the others for a second, and on a busy machine messages are held back for longer than that.
pub(crate) async fn send_until_served(request: Request) -> Answer {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let response = request.clone().send().await;
        if response.status != 503 || Instant::now() > deadline {
            return response;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Sends requests to the third node after the first has acknowledged a change that the third has not received.
async fn ask_late(group: &Group, near: &Client, change: Request, asked: Vec<Request>) -> Vec<u16> {
    for from in [1, 2] {
        group.net.hold(from, 3, true);
    }
    change.send().await.expect_status(204);
    let asked: Vec<_> = asked.into_iter().map(|request| tokio::spawn(send_until_served(request))).collect();
    // The requests wait for the missing change, while more is written.
    near.put("/bkt/meanwhile").body("x").send().await.expect_status(200);
    tokio::time::sleep(Duration::from_millis(100)).await;
    for from in [1, 2] {
        group.net.hold(from, 3, false);
    }
    let mut statuses = Vec::new();
    for answer in asked {
        statuses.push(answer.await.unwrap().status);
    }
    statuses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_was_closed_or_opened_at_one_node_is_so_at_all() {
    let (group, servers) = start().await;
    let (near, far) = (servers[0].client(), servers[2].client());
    let other = far.with_credentials("AKOTHER", OTHER_SECRET);
    near.put("/bkt").send().await.expect_status(200);
    near.put("/bkt/k").body("x").send().await.expect_status(200);
    let actions = r#""s3:GetObject","s3:PutObject","s3:DeleteObject","s3:ListBucket""#;
    let open = policy(&[statement("Allow", actions, "")]);
    let closed = policy(&[statement("Deny", actions, "").replace(r#""*""#, r#"{"AWS":"AKOTHER"}"#)]);
    let asked = |client: &Client| {
        let keys = "<Delete><Object><Key>gone</Key></Object></Delete>";
        vec![
            client.get("/bkt/k"),
            client.get("/bkt?list-type=2"),
            client.put("/bkt/new").body("x"),
            client.put("/bkt/new").header("x-amz-copy-source", "/bkt/k"),
            client.post("/bkt?delete").body(keys),
            client.delete("/bkt/gone"),
        ]
    };
    let anonymous = |client: &Client| -> Vec<Request> {
        asked(client)
            .into_iter()
            .map(Request::anonymous)
            .enumerate()
            .filter(|(n, _)| ![3, 4].contains(n))
            .map(|(_, r)| r)
            .collect()
    };
    near.put("/bkt?policy").body(open.as_str()).send().await.expect_status(204);
    for request in anonymous(&far) {
        assert!(request.send().await.status < 300);
    }
    near.delete("/bkt/new").send().await.expect_status(204);
    let change = || near.put("/bkt?policy");
    let both = || [asked(&other), anonymous(&far)].concat();
    let refused = ask_late(&group, &near, change().body(closed), both()).await;
    // DeleteObjects reports the denial for each key.
    assert_eq!(refused, [403, 403, 403, 403, 200, 403, 403, 403, 403, 403]);
    near.get("/bkt/k").send().await.expect_status(200);
    near.get("/bkt/new").send().await.expect_error(404, "NoSuchKey");
    let granted = ask_late(&group, &near, change().body(open), both()).await;
    assert!(granted.iter().all(|status| *status < 300), "{granted:?}");
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_answers_who_is_content_with_what_it_has() {
    let (group, servers) = start().await;
    let (near, far) = (servers[0].client(), servers[2].client());
    near.put("/bkt").send().await.expect_status(200);
    near.put("/bkt/k").body("old").send().await.expect_status(200);
    let read = |freshness: &str| far.get("/_entangle/v1/o/bkt/k").header("x-entangle-read", freshness).send();
    assert_eq!(read("linearizable").await.expect_status(200).text(), "old");
    let links = [(3, 1), (1, 3), (3, 2), (2, 3)];
    links.iter().for_each(|(from, to)| group.net.cut(*from, *to));
    within(PATIENCE, async || group.node(3).ready().err()).await;
    let newer = near.put("/bkt/k").body("new").send().await.expect_status(200);
    let told = Instant::now();
    read("linearizable").await.expect_error(503, "ServiceUnavailable");
    let since_ms = told.elapsed().as_millis();
    let stale = read("stale").await.expect_status(200);
    assert_eq!(stale.text(), "old");
    let age = stale.header("x-entangle-age-ms");
    assert!(age == "unknown" || age.parse::<u128>().unwrap() >= since_ms, "{age}");
    let listed = far.get("/bkt?list-type=2").header("x-entangle-read", "stale").send().await.expect_status(200);
    assert_eq!(listed.elements("Size"), ["3"]);
    links.iter().for_each(|(from, to)| group.net.mend(*from, *to));
    let behind = read(&format!("at={}", newer.header("x-entangle-order"))).await.expect_status(200);
    assert_eq!(behind.text(), "new");
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_waits_on_the_link_of_a_gateway_replaces_no_newer_one() {
    let (group, servers) = start().await;
    let member = servers[0].client();
    send_until_served(member.put("/bkt")).await.expect_status(200);
    for link in [Link::new(1, &servers[0].forwarded), Link::without_batches(&servers[0].forwarded)] {
        let (s3, _) = gateway::start(gateway::config(), std::slice::from_ref(&link)).await;
        let client = Client::new(s3, Credentials::new(ACCESS_KEY, SECRET_KEY));
        let outage = link.outage.lock().await;
        let delayed = tokio::spawn(client.put("/bkt/k").body("old").send());
        within(PATIENCE, async || (link.streams() > 0).then_some(())).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        send_until_served(member.put("/bkt/k").body("new")).await.expect_status(200);
        drop(outage);
        assert_eq!(delayed.await.unwrap().status, 503);
        assert_eq!(send_until_served(member.get("/bkt/k")).await.text(), "new");
    }
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_that_waits_on_a_silent_link_replaces_no_newer_write() {
    let (group, servers) = start().await;
    let member = servers[0].client();
    send_until_served(member.put("/bkt")).await.expect_status(200);
    let link = Link::without_batches(&servers[0].forwarded);
    let (s3, _) = gateway::start(gateway::config(), std::slice::from_ref(&link)).await;
    let client = Client::new(s3, Credentials::new(ACCESS_KEY, SECRET_KEY));
    for (key, len) in [("/bkt/small", 1_000), ("/bkt/large", 200_000)] {
        let (wire, streams) = (client.put(key).body(vec![b'o'; len]).into_wire(), link.streams());
        let (most, rest) = wire.split_at(wire.len() - 1);
        let mut stream = TcpStream::connect(s3).await.unwrap();
        stream.write_all(most).await.unwrap();
        within(PATIENCE, async || (link.streams() > streams).then_some(())).await;
        let since = Instant::now();
        tokio::time::sleep(Duration::from_secs(3)).await;
        link.member.note_silence(since);
        send_until_served(member.put(key).body("new")).await.expect_status(200);
        stream.write_all(rest).await.unwrap();
        assert_eq!(read_answer(&mut stream, "PUT").await.status, 503, "{key}");
        assert_eq!(send_until_served(member.get(key)).await.text(), "new");
    }
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}
