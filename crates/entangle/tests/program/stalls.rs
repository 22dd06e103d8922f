//! Nodes whose data disk stops finishing flushes.
#![cfg(target_os = "linux")]

use client::Request;
use http::Method;
use testkit::flushes::{Flushes, HUNG};
use testkit::ports::free_address;
use testkit::wait::{ensure, eventually};

use crate::cluster::{change, token_of};
use crate::support::{Ended, Place, Serving, client};

fn serve(place: &Place, name: &str, arguments: &[&str]) -> (Serving, Flushes) {
    let flushes = Flushes::new(&place.path(""), name);
    let mut command = place.command(&["--json", "serve", "--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    command.args(["--data", name]).args(arguments);
    (Serving::spawn(flushes.wrap(&command), place.path(&format!("{name}-log"))), flushes)
}

/// Waits until a page of the admin port contains `text`.
async fn shows(node: &Serving, path: &str, text: &str) {
    let admin = client(&format!("http://{}", node.text("admin")), None);
    eventually(async || {
        let response = admin.send(Request::new(Method::GET, path)).await.unwrap();
        let page = String::from_utf8_lossy(&response.bytes(1 << 20).await.unwrap()).into_owned();
        ensure(page.contains(text), page)
    })
    .await;
}

/// Repeats a command until its output contains `text`.
async fn prints(place: &Place, node: &Serving, command: &str, text: &str) -> Ended {
    let arguments: Vec<&str> =
        command.split(' ').chain(["--endpoint", node.endpoint(), "--keys", "data-keys"]).collect();
    eventually(async || place.run(&arguments).provided(|ended| format!("{ended:?}").contains(text))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_member_is_named_gives_up_duty_blocks_the_permit_and_returns() {
    let place = Place::new();
    let (sick, disk) =
        serve(&place, "data", &["--name=sick", "--bootstrap", "--mesh", &free_address(), "--disk-timeout=4s"]);
    let [second, _third] = ["second", "third"].map(|name| {
        let token = token_of(&place, "data");
        let node = serve(&place, name, &["--name", name, "--mesh", &free_address(), "--join", &token]);
        change(&place, &sick, &["add", name]);
        node
    });
    let (second, at_sick) = (&second.0, sick.client());
    let at_second = second.client_with(&place, "data-keys");
    eventually(async || at_second.create_bucket("box").await).await;
    eventually(async || at_sick.put_object("box", "key", vec![1]).await).await;
    change(&place, &sick, &["zone", "s3://box/", "--leases", "everyone"]);
    prints(&place, &sick, "cluster zones", "held here now").await;

    disk.delay(HUNG);
    // Another member may coordinate this write, so it can succeed.
    let _ = at_sick.put_object("box", "pending", vec![2]).await;
    shows(&sick, "/readyz", "/data has stalled").await;
    shows(&sick, "/metrics", "/data\"} 1\n").await;
    let refused = at_sick.read_object("box", "key", 9).await.map(drop).unwrap_err().to_string();
    assert!(refused.contains("has stalled"), "{refused}");
    for node in [&sick, second] {
        assert_ne!(prints(&place, node, "status --check", "/data of sick has stalled").await.code, 0);
    }
    prints(&place, second, "status --json", "slow_members").await;
    prints(&place, second, "jobs", "which is on duty").await;
    prints(&place, second, "autopilot status", "sick is slow").await;
    let permit = prints(&place, second, "cluster maintenance begin third --force", "the data disk of sick").await;
    assert_ne!(permit.code, 0);
    eventually(async || at_second.put_object("box", "key", vec![3]).await).await;

    disk.heal();
    assert_eq!(eventually(async || at_sick.read_object("box", "key", 9).await).await, vec![3]);
    prints(&place, second, "cluster maintenance begin third --force", "may be stopped").await;
    prints(&place, &sick, "cluster zones", "held here now").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_is_refused_if_the_rest_would_need_a_disk_that_has_just_hung() {
    let place = Place::new();
    let (first, _disk) = serve(&place, "data", &["--name=first", "--bootstrap", "--mesh", &free_address()]);
    let [(_sick, disk), _third] = ["sick", "third"].map(|name| {
        let token = token_of(&place, "data");
        let node = serve(&place, name, &["--name", name, "--mesh", &free_address(), "--join", &token]);
        change(&place, &first, &["add", name]);
        node
    });

    disk.delay(HUNG);
    assert_ne!(prints(&place, &first, "cluster remove third --force", "the data disk of sick").await.code, 0);
    let client = first.client();
    eventually(async || client.create_bucket("box").await).await;
    disk.heal();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_single_node_refuses_writes_and_serves_reads() {
    let place = Place::new();
    let (node, disk) = serve(&place, "data", &["--disk-timeout=2s"]);
    let client = node.client();
    eventually(async || client.create_bucket("box").await).await;
    eventually(async || client.put_object("box", "key", vec![1]).await).await;

    disk.delay(HUNG);
    assert!(client.put_object("box", "pending", vec![2]).await.is_err());
    shows(&node, "/readyz", "/data has stalled").await;
    let refused = client.put_object("box", "key", vec![3]).await.map(drop).unwrap_err().to_string();
    assert!(refused.contains("has stalled"), "{refused}");
    assert_eq!(client.read_object("box", "key", 9).await.unwrap(), vec![1]);

    disk.heal();
    eventually(async || client.put_object("box", "key", vec![4]).await).await;
}
