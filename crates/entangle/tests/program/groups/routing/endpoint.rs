//! One endpoint for all buckets, the choice of a location, and what a node refuses to pass on.

use client::{Client, Credentials};
use serde_json::json;
use testkit::wait::eventually;

use super::{NODES, call, call_with, cluster, elements, key_in, pattern, request, send, shard_of};
use crate::gateways::raw;
use crate::groups::{Groups, refusal};
use crate::support::{Serving, client};

fn client_of(cluster: &Groups, gateway: &Serving) -> Client {
    client(gateway.endpoint(), Some(cluster.credentials()))
}

/// The requests that a node has passed on to the group `us`.
fn forwarded(cluster: &Groups, node: &str) -> u64 {
    let metrics = raw(cluster.node(node).text("admin"), "GET /metrics HTTP/1.0\r\n\r\n");
    let series = metrics.lines().filter(|line| line.starts_with("entangle_group_forwarded_requests_total{"));
    let served = series.filter(|line| line.contains("{group=\"us\",result=\"served\"}"));
    served.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn any_node_or_gateway_serves_any_bucket() {
    let cluster = cluster().await;
    let gateway = cluster.gateway("eu-1");
    let mut clients = NODES.map(|node| cluster.client(node)).to_vec();
    clients.push(client_of(&cluster, &gateway));
    let large = pattern(300_000);
    for (index, writer) in clients.iter().enumerate() {
        let reader = &clients[(index + 1) % clients.len()];
        for (bucket, owner) in [("plain", Some("root")), ("paris", Some("eu")), ("texas", Some("us")), ("wide", None)] {
            for (key, body) in [("large", large.clone()), ("/a b+c//ü%2F", large.slice(..9)), ("empty", "".into())] {
                let key = format!("{key}{index}");
                let written = call_with(writer, &format!("PUT /{bucket}/{key}"), body.clone()).await.ok();
                assert_eq!(written.group(), cluster.id(owner.unwrap_or(shard_of(&key))), "{bucket}/{key}");
                assert!(call(reader, &format!("GET /{bucket}/{key}")).await.ok().body == body, "{bucket}/{key}");
            }
            let range = request(&format!("GET /_entangle/v1/o/{bucket}/large{index}"), &[("range", "bytes=7-")]);
            assert!(send(writer, range).await.ok().body == large.slice(7..), "{bucket}");
            call(reader, &format!("DELETE /{bucket}/large{index}")).await.ok();
            call(writer, &format!("GET /{bucket}/large{index}")).await.fails(404, "NoSuchKey");
            call(writer, &format!("HEAD /{bucket}")).await.ok();
            assert_eq!(elements(call(writer, &format!("GET /{bucket}")).await.ok().text(), "Key").len(), 2 * index + 2);
        }
        assert_eq!(elements(call(writer, "GET /").await.ok().text(), "Name"), ["paris", "plain", "texas", "wide"]);
        call(writer, "GET /missing").await.fails(404, "NoSuchBucket");
        call_with(writer, "PUT /missing/key", large.clone()).await.fails(404, "NoSuchBucket");
    }

    // The owner checks the signature.
    let forger = cluster.client_with("root-1", Credentials::new(cluster.credentials().access_key(), "wrong-secret"));
    call_with(&forger, "PUT /texas/key", large.clone()).await.fails(403, "SignatureDoesNotMatch");
    call(&client(&cluster.endpoint("root-1"), None), "GET /texas/empty0").await.fails(403, "AccessDenied");

    // A gateway learns the route, and then connects to the owner itself.
    let through_gateway = &clients[3];
    assert!(forwarded(&cluster, "eu-1") > 0);
    eventually(async || {
        let before = forwarded(&cluster, "eu-1");
        call_with(through_gateway, "PUT /texas/direct", large.clone()).await.ok();
        assert!(call(through_gateway, "GET /texas/direct").await.ok().body == large);
        if forwarded(&cluster, "eu-1") == before { Ok(()) } else { Err(before) }
    })
    .await;
}

#[tokio::test]
async fn a_name_that_is_created_again_elsewhere_is_followed() {
    let cluster = cluster().await;
    let gateway = cluster.gateway("root-1");
    let mut clients = NODES.map(|node| cluster.client(node)).to_vec();
    clients.push(client_of(&cluster, &gateway));
    let key = key_in("us", "key");
    let homes = [("europe", "eu"), ("", "root"), ("america", "us"), ("europe", "eu"), ("world", "us"), ("", "root")];
    for (round, (location, owner)) in homes.into_iter().enumerate() {
        let admin = &clients[round % clients.len()];
        admin.create_bucket_in("moving", location).await.unwrap();
        for client in &clients {
            call(client, &format!("GET /moving/{key}")).await.fails(404, "NoSuchKey");
            let written = call_with(client, &format!("PUT /moving/{key}"), pattern(200_000)).await.ok();
            assert_eq!(written.group(), cluster.id(owner), "round {round}");
            call(client, &format!("DELETE /moving/{key}")).await.ok();
        }
        call(admin, "DELETE /moving").await.ok();
        // In the other rounds, the nodes and the gateway meet the next bucket with the route of this one.
        for client in clients.iter().filter(|_| round == 2) {
            call(client, &format!("GET /moving/{key}")).await.fails(404, "NoSuchBucket");
        }
    }
}

#[tokio::test]
async fn an_unknown_location_constraint_is_refused_once_a_location_exists() {
    let cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    let client = cluster.client("eu-1");
    let home = async |bucket: &str| {
        let group = call_with(&client, &format!("PUT /{bucket}/key"), "x").await.ok().group();
        let location = call(&client, &format!("GET /{bucket}?location")).await.ok();
        let (_, name) = location.text().rsplit_once("\">").unwrap();
        (group, name.trim_end_matches("</LocationConstraint>").to_owned())
    };
    client.create_bucket_in("before", "anywhere").await.unwrap();
    assert_eq!(home("before").await, (1, "anywhere".to_owned()));

    cluster.location("europe", &["eu"], 1);
    for typo in ["eurpoe", "Europe", "eu", "eu-region", "anywhere"] {
        let refused = refusal(client.create_bucket_in("typo", typo).await);
        assert_eq!((refused.status, refused.code.as_str()), (400, "InvalidLocationConstraint"), "{typo}");
    }
    assert_eq!(call(&client, "HEAD /typo").await.status, 404);
    client.create_bucket_in("chosen", "europe").await.unwrap();
    assert_eq!(home("chosen").await, (cluster.id("eu"), "europe".to_owned()));
    assert_eq!(call(&cluster.client("root-1"), "HEAD /chosen").await.ok().header("x-amz-bucket-region"), "europe");
    // SDKs send their region.
    client.create_bucket_in("regional", "root-region").await.unwrap();
    assert_eq!(home("regional").await, (1, "root-region".to_owned()));

    cluster.json("root-1", &["location", "add", "usual", "--groups", "eu", "--default"]);
    client.create_bucket("unsaid").await.unwrap();
    client.create_bucket_in("neutral", "root-region").await.unwrap();
    for bucket in ["unsaid", "neutral"] {
        assert_eq!(home(bucket).await, (cluster.id("eu"), "usual".to_owned()));
    }
}

#[tokio::test]
async fn a_strict_location_is_served_only_from_inside() {
    let mut cluster = cluster().await;
    cluster.json("root-1", &["location", "add", "closed", "--groups", "eu", "--strict"]);
    cluster.bucket("secret", "closed").await;
    let [near, far] = ["eu-1", "root-1"].map(|node| cluster.gateway(node));
    for inside in [cluster.client("eu-1"), client_of(&cluster, &near)] {
        call_with(&inside, "PUT /secret/key", "x").await.ok();
    }
    let copy = |bucket: &str| request(&format!("PUT /{bucket}/copy"), &[("x-amz-copy-source", "secret/key")]);
    send(&cluster.client("eu-1"), copy("paris")).await.ok();
    send(&cluster.client("eu-1"), copy("texas")).await.fails(403, "OutsideLocation");
    for outside in [cluster.client("root-1"), cluster.client("us-1"), client_of(&cluster, &far)] {
        for line in [
            "GET /secret/key",
            "PUT /secret/key",
            "OPTIONS /secret/key",
            "OPTIONS /_entangle/v1/o/secret/key",
            "GET /secret",
            "GET /secret?events=s3:ObjectCreated:*",
            "GET /_entangle/v1/o/secret/key",
            "GET /_entangle/v1/receipt/secret/key",
            "GET /_entangle/v1/watch?bucket=paris&bucket=secret",
        ] {
            call(&outside, line).await.fails(403, "OutsideLocation");
        }
        let in_group = outside.for_group("eu").unwrap();
        call(&in_group, "GET /_entangle/v1/watch?bucket=secret").await.fails(403, "OutsideLocation");
        // The source's group is the destination's, but the request has come from outside.
        send(&outside, copy("paris")).await.fails(403, "OutsideLocation");
        // The name and the settings are global.
        call(&outside, "HEAD /secret").await.ok();
        call(&outside, "GET /secret?versioning").await.ok();
    }

    // A browser shows a page an error only if it has CORS headers.
    cluster.stop("us-1");
    cluster.restart("us-1", &["--s3-cors-origin", "https://app.example"]).await;
    for (origin, allowed) in [("https://app.example", "https://app.example"), ("https://other.example", "")] {
        let refused = send(&cluster.client("us-1"), request("GET /secret/key", &[("origin", origin)])).await;
        refused.fails(403, "OutsideLocation");
        assert_eq!(refused.header("access-control-allow-origin"), allowed);
    }
}

#[tokio::test]
async fn the_headers_and_calls_between_nodes_mean_nothing_from_a_client() {
    let cluster = cluster().await;
    let gateway = cluster.gateway("root-1");
    cluster.client("eu-1").put_object("paris", "key", "x").await.unwrap();
    let loopback = json!({ "IpAddress": { "aws:SourceIp": "127.0.0.0/8" } });
    let statement = |key: &str, condition: &serde_json::Value| {
        let resource = format!("arn:aws:s3:::paris/{key}");
        json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource, "Condition": condition })
    };
    let elsewhere = json!({ "IpAddress": { "aws:SourceIp": "192.0.2.1" } });
    super::put_policy(
        &cluster.client("us-1"),
        "paris",
        json!([statement("key", &loopback), statement("*", &elsewhere)]),
    )
    .await;
    cluster.client("eu-1").put_object("paris", "private", "x").await.unwrap();
    // An anonymous caller with empty condition values, as a node would name it.
    let headers = [
        ("entangle-caller", "gvaE9vaAgA=="),
        ("entangle-website", "paris"),
        ("entangle-forwarded", "192.0.2.1 https all from=eu-region"),
        ("x-entangle-group", "eu"),
    ];
    for endpoint in [cluster.endpoint("root-1"), cluster.endpoint("eu-1"), gateway.endpoint().to_owned()] {
        let (anonymous, admin) = (client(&endpoint, None), client(&endpoint, Some(cluster.credentials())));
        // The owner sees the client's real address.
        assert_eq!(send(&anonymous, request("GET /paris/key", &headers)).await.ok().text(), "x");
        send(&anonymous, request("GET /paris/private", &headers)).await.fails(403, "AccessDenied");
        for line in ["GET /_entangle/group/list", "GET /_entangle/group/source?bucket=paris&key=private"] {
            send(&anonymous, request(line, &headers)).await.fails(403, "AccessDenied");
            send(&admin, request(line, &headers[3..])).await.fails(404, "NoSuchRoute");
        }
    }
    // A gateway without `--allow-admin` gains nothing from the second hop.
    let through_gateway = client_of(&cluster, &gateway).for_group("eu").unwrap();
    call(&through_gateway, "GET /_entangle/v1/members").await.fails(403, "AccessDenied");
    call(&cluster.client("root-1").for_group("eu").unwrap(), "GET /_entangle/v1/members").await.ok();
}
