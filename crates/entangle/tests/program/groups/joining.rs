//! Adding, growing and removing groups, and the tokens and keys that span them.

use std::fs;
use std::process::Command;

use client::{Client, Request};
use http::{HeaderName, HeaderValue, Method};
use testkit::ports::free_address;
use testkit::wait::eventually;

use super::{Groups, refusal, serve};
use crate::gateways::raw;
use crate::support::{Ended, Serving, client};

/// The command that starts a node beside those that `cluster` keeps.
fn newcomer(cluster: &Groups, name: &str, region: &str, token: &str) -> Command {
    let mut command = serve(&cluster.place, name, region, &free_address());
    command.args(["--s3", "127.0.0.1:0"]).env("ENTANGLE_JOIN", token);
    command
}

#[track_caller]
fn assert_refused(cluster: &Groups, region: &str, token: &str, reason: &str) {
    let ended = Ended::of(newcomer(cluster, "refused", region, token));
    assert!(ended.code == 1 && ended.out.contains(reason), "{ended:?}");
    assert!(!cluster.place.path("refused-keys/authority.key").exists());
}

fn token(cluster: &Groups, node: &str, group: &str) -> String {
    cluster.json(node, &["group", "token", group])["token"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_admits_one_node_to_its_group_and_only_in_its_regions() {
    let mut cluster = Groups::start(&[("root", 1)]).await;
    let tokens = cluster.declare_group("eu", 2);
    // The root checks the first node, and the group itself the later ones. Neither refusal spends the token.
    assert_refused(&cluster, "elsewhere", &tokens[1], "region");
    cluster.join("eu", &tokens[1]);
    cluster.ready("eu-1").await;
    assert_refused(&cluster, "elsewhere", &tokens[0], "region");
    cluster.location("europe", &["eu"], 1);
    let early = refusal(cluster.client("root-1").create_bucket_in("photos", "europe").await);
    assert_eq!(early.status, 503, "the group lacks a member: {early}");

    cluster.join("eu", &tokens[0]);
    cluster.active("eu").await;
    for token in &tokens {
        assert_refused(&cluster, "eu-region", token, "used before");
    }
    cluster.bucket("photos", "europe").await;
    cluster.client("eu-1").put_object("photos", "cat", "a cat").await.unwrap();

    // A token that another group's node has issued leads to the root all the same.
    for (group, issuer) in [("eu", "root-1"), ("root", "eu-2")] {
        let issued = token(&cluster, issuer, group);
        let name = cluster.join(group, &issued);
        cluster.ready(&name).await;
        assert_eq!(cluster.client(&name).read_object("photos", "cat", 100).await.unwrap(), "a cat");
    }
    let replicas = ["root-2", "eu-1", "eu-2", "eu-3"].map(|name| cluster.node(name).document["replica"].as_u64());
    assert_eq!(replicas, [2, 200_001, 200_002, 200_003].map(Some));
    let read = |path: &str| fs::read_to_string(cluster.place.path(path));
    assert_eq!(read("root-2/format").unwrap(), "entangle-data-v1\n");
    assert_eq!(read("eu-3/format").unwrap(), "entangle-data-v2 group 2\n");
    for name in ["eu-1", "eu-3"] {
        let credentials = eventually(async || read(&format!("{name}-keys/credentials"))).await;
        assert!(credentials == read("root-1-keys/credentials").unwrap(), "{name} has made a key of its own");
    }

    cluster.stop("eu-3");
    cluster.stop("root-2");
    let mixed = ["serve", "--data", "eu-3", "--keys", "root-2-keys", "--s3", "127.0.0.1:0", "--admin", "off"];
    let mixed = cluster.place.run(&mixed);
    assert!(mixed.code != 0 && mixed.err.contains("holds data of group 2"), "{mixed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn nodes_that_start_together_form_one_group_which_relies_on_no_key_once_it_is_removed() {
    let mut cluster = Groups::start(&[("root", 1)]).await;
    cluster.client("root-1").create_bucket("plain").await.unwrap();
    let tokens = cluster.declare_group("eu", 3);
    let start = |(number, token): (usize, &String)| {
        let name = format!("new-{number}");
        let (command, log) =
            (newcomer(&cluster, &name, "eu-region", token), cluster.place.path(&format!("{name}.log")));
        std::thread::spawn(move || Serving::spawn(command, log))
    };
    let starting: Vec<_> = tokens.iter().enumerate().map(start).collect();
    let nodes: Vec<Serving> = starting.into_iter().map(|thread| thread.join().unwrap()).collect();
    let mut replicas: Vec<_> = nodes.iter().map(|node| node.document["replica"].as_u64().unwrap()).collect();
    replicas.sort_unstable();
    assert_eq!(replicas, [200_001, 200_002, 200_003]);
    cluster.active("eu").await;
    let clients: Vec<Client> = nodes.iter().map(|node| client(node.endpoint(), Some(cluster.credentials()))).collect();
    for client in &clients {
        eventually(async || client.put_object("plain", "key", "x").await).await;
    }

    let (unused, key) = (token(&cluster, "root-1", "eu"), cluster.add_key("APP"));
    cluster.json("root-1", &["group", "remove", "eu"]);
    assert_refused(&cluster, "eu-region", &unused, "no group 2");
    // The group gets no revocations any more.
    cluster.json("root-1", &["keys", "remove", "APP"]);
    for node in &nodes {
        let probe = || raw(node.text("admin"), "GET /readyz HTTP/1.0\r\n\r\n");
        eventually(async || probe().contains("removed").then_some(()).ok_or_else(probe)).await;
        refusal(client(node.endpoint(), Some(key.clone())).read_object("plain", "key", 100).await);
    }
    cluster.add_group("eu", 1).await;
    assert_eq!(cluster.id("eu"), 3, "a number is not used again");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_key_rotation_needs_and_reaches_every_group() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 2)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("photos", "europe").await;
    let put = async |client: Client, key: &str| {
        let request = Request::new(Method::PUT, format!("/photos/{key}"))
            .header(HeaderName::from_static("x-amz-server-side-encryption"), HeaderValue::from_static("AES256"))
            .body(key.to_owned());
        eventually(async || client.send_ok(request.clone()).await).await;
    };
    put(cluster.client("root-1"), "before").await;
    let older = token(&cluster, "eu-1", "eu");

    cluster.stop("eu-2");
    let partial = cluster.run("root-1", &["cluster", "rotate-keys"]);
    assert!(partial.code != 0 && !cluster.place.path("root-1-keys/rotated.keys").exists(), "{partial:?}");
    cluster.restart("eu-2", &[]).await;
    cluster.ready("eu-1").await;
    let authority = |node: &str| fs::read(cluster.place.path(&format!("{node}-keys/authority.key"))).unwrap();
    let before = authority("root-1");
    cluster.json("eu-2", &["cluster", "rotate-keys"]);
    let after = authority("root-1");
    assert!(after != before && ["eu-1", "eu-2"].iter().all(|node| authority(node) == after));
    assert_ne!(Ended::of(newcomer(&cluster, "refused", "eu-region", &older)).code, 0);

    // The root seals this secret with the new cluster key, and the other groups open it.
    let key = cluster.add_key("NEW");
    put(cluster.client_with("root-1", key.clone()), "after").await;
    cluster.add_group("us", 1).await;
    cluster.stop("eu-1");
    cluster.restart("eu-1", &[]).await;
    for (node, name) in [("eu-1", "before"), ("eu-2", "after"), ("us-1", "before"), ("us-1", "after")] {
        let client = cluster.client_with(node, key.clone());
        assert_eq!(eventually(async || client.read_object("photos", name, 100).await).await, name);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_gateway_of_any_group_finds_later_groups_and_is_revoked_everywhere() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    let gateway = cluster.gateway("eu-1");
    let through = client(gateway.endpoint(), Some(cluster.credentials()));
    cluster.add_group("us", 1).await;
    cluster.location("america", &["us"], 1);
    through.create_bucket("plain").await.unwrap();
    through.create_bucket_in("photos", "america").await.unwrap();
    let large: Vec<u8> = (0..300_000_u32).map(|at| (at % 251) as u8).collect();
    for (bucket, body) in [("plain", &b"small"[..]), ("photos", b"small"), ("photos", &large)] {
        through.put_object(bucket, "key", body.to_vec()).await.unwrap();
        assert!(through.read_object(bucket, "key", 1 << 20).await.unwrap() == body);
        assert!(cluster.client("root-1").read_object(bucket, "key", 1 << 20).await.unwrap() == body);
    }
    eventually(async || {
        through.read_object("photos", "key", 1 << 20).await.unwrap();
        let connected = cluster.client("us-1").status().await.unwrap()["mesh"]["gateways"].clone();
        if connected[0]["token"] == gateway.text("token_id") { Ok(()) } else { Err(connected) }
    })
    .await;
    cluster.json("us-1", &["cluster", "revoke", gateway.text("token_id")]);
    assert_eq!(gateway.ended(), 1);
}
