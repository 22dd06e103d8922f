//! What reaches the other groups from the root, and what they do while nothing can.

use client::{Client, Error, Request};
use http::Method;
use mesh::links::emulate::{Path, Sea};
use testkit::ports::free_address;
use testkit::wait::eventually;

use super::{Groups, refusal};

async fn delete_bucket(client: &Client, bucket: &str) -> Result<(), Error> {
    client.send_ok(Request::new(Method::DELETE, format!("/{bucket}"))).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_serve_and_restart_without_the_root() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    for group in ["eu", "us"] {
        cluster.location(&format!("in-{group}"), &[group], 1);
        cluster.bucket(&format!("of-{group}"), &format!("in-{group}")).await;
    }
    let eu = cluster.client("eu-1");
    eu.put_object("of-us", "before", "kept").await.unwrap();
    let map = cluster.place.path("eu-1/map");
    let has_route = |bytes: Vec<u8>| bytes.windows(5).any(|window| window == b"of-us");
    eventually(async || std::fs::read(&map).is_ok_and(has_route).then_some(()).ok_or(())).await;

    cluster.kill("root-1");
    cluster.kill("eu-1");
    cluster.restart("eu-1", &[]).await;
    let eu = cluster.client("eu-1");
    for bucket in ["of-eu", "of-us"] {
        eu.put_object(bucket, "meanwhile", bucket).await.unwrap();
        assert_eq!(cluster.client("us-1").read_object(bucket, "meanwhile", 100).await.unwrap(), bucket);
    }
    assert_eq!(eu.read_object("of-us", "before", 100).await.unwrap(), "kept");
    // Only the root knows which buckets exist.
    let (created, read) = tokio::join!(eu.create_bucket("new"), eu.read_object("missing", "key", 100));
    assert_eq!((refusal(created).status, refusal(read).status), (503, 503));

    // Without its map, a node still serves its own group and finds the root.
    cluster.stop("eu-1");
    std::fs::write(&map, "damaged").unwrap();
    cluster.restart("eu-1", &[]).await;
    let eu = cluster.client("eu-1");
    assert_eq!(eu.read_object("of-eu", "meanwhile", 100).await.unwrap(), "of-eu");
    cluster.restart("root-1", &[]).await;
    eventually(async || eu.read_object("of-us", "before", 100).await).await;
    eu.create_bucket_in("new", "in-eu").await.unwrap();
    assert_eq!(refusal(eu.read_object("missing", "key", 100).await).code, "NoSuchBucket");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn a_maximum_age_ends_the_service_without_the_root() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("photos", "europe").await;
    cluster.stop("eu-1");
    cluster.restart("eu-1", &["--root-max-age", "5s"]).await;
    let eu = cluster.client("eu-1");
    eventually(async || eu.put_object("photos", "cat", "a cat").await).await;

    cluster.kill("root-1");
    let probe = eventually(async || cluster.readiness("eu-1").err().ok_or("it is ready")).await;
    assert!(probe.contains("--root-max-age"), "{probe}");
    let (read, written) = (eu.read_object("photos", "cat", 100).await, eu.put_object("photos", "cat", "a dog").await);
    assert_eq!((refusal(read).status, refusal(written).status), (503, 503));
    cluster.restart("root-1", &[]).await;
    assert_eq!(eventually(async || eu.read_object("photos", "cat", 100).await).await, "a cat");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_is_acknowledged_only_when_every_group_has_it() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    for group in ["eu", "us"] {
        cluster.location(&format!("in-{group}"), &[group], 1);
        cluster.bucket(&format!("of-{group}"), &format!("in-{group}")).await;
    }
    let (first, second) = (cluster.add_key("FIRST"), cluster.add_key("SECOND"));
    let (eu, us) = (cluster.client_with("eu-1", first.clone()), cluster.client_with("us-1", first));
    for (client, bucket) in [(&eu, "of-eu"), (&us, "of-us")] {
        eventually(async || client.put_object(bucket, "key", "x").await).await;
    }
    cluster.client("eu-1").remove_access_key("FIRST").await.unwrap();
    for (client, bucket) in [(&eu, "of-eu"), (&us, "of-us")] {
        assert_eq!(refusal(client.read_object(bucket, "key", 100).await).code, "InvalidAccessKeyId");
    }

    // The root waits for no longer than its write timeout.
    cluster.kill("us-1");
    cluster.stop("root-1");
    cluster.restart("root-1", &["--write-timeout", "5s"]).await;
    let root = cluster.client("root-1");
    for attempt in ["the first attempt", "a repetition, which finds no key"] {
        let refused = refusal(root.remove_access_key("SECOND").await);
        let names_group = refused.message.split(|c: char| !c.is_alphanumeric()).any(|word| word == "us");
        assert!(refused.status == 503 && names_group, "{attempt}: {refused}");
    }
    let revoked = cluster.client_with("eu-1", second.clone());
    assert_eq!(refusal(revoked.read_object("of-eu", "key", 100).await).code, "InvalidAccessKeyId");
    let third = cluster.add_key("THIRD");

    cluster.restart("us-1", &[]).await;
    assert_eq!(refusal(root.remove_access_key("SECOND").await).status, 404);
    let revoked = cluster.client_with("us-1", second);
    assert_eq!(refusal(revoked.read_object("of-us", "key", 100).await).code, "InvalidAccessKeyId");
    assert_eq!(cluster.client_with("us-1", third).read_object("of-us", "key", 100).await.unwrap(), "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_is_deleted_in_all_its_groups_or_in_none() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    cluster.location("both", &["eu", "us"], 2);
    cluster.location("europe", &["eu"], 1);
    cluster.location("america", &["us"], 1);
    let clients = ["root-1", "eu-1", "us-1"].map(|node| cluster.client(node));
    for (round, location) in ["europe", "america", "both", "", "both"].into_iter().enumerate() {
        let at = &clients[round % clients.len()];
        let created = match location {
            "" => at.create_bucket("photos").await,
            location => at.create_bucket_in("photos", location).await,
        };
        created.unwrap();
        for client in &clients {
            assert_eq!(refusal(client.read_object("photos", "key", 100).await).code, "NoSuchKey", "{round}");
        }
        at.put_object("photos", "key", location).await.unwrap();
        assert_eq!(refusal(delete_bucket(at, "photos").await).code, "BucketNotEmpty", "{round}");
        for client in &clients {
            assert_eq!(client.read_object("photos", "key", 100).await.unwrap(), location);
        }
        at.delete_object("photos", "key").await.unwrap();
        delete_bucket(at, "photos").await.unwrap();
        for client in &clients {
            assert_eq!(refusal(client.put_object("photos", "key", "late").await).code, "NoSuchBucket", "{round}");
        }
    }

    // The absent group might hold objects. The other shard opens again, and so does its own when it returns.
    cluster.bucket("photos", "both").await;
    cluster.kill("us-1");
    cluster.stop("root-1");
    cluster.restart("root-1", &["--write-timeout", "5s"]).await;
    let refused = refusal(delete_bucket(&cluster.client("root-1"), "photos").await);
    assert!(refused.status == 503 && refused.message.contains("not deleted"), "{refused}");
    cluster.restart("us-1", &[]).await;
    for number in 0..16 {
        eventually(async || clients[1].put_object("photos", &number.to_string(), "x").await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn the_exchange_continues_without_the_first_member_of_either_group() {
    let mut cluster = Groups::start(&[("root", 3), ("eu", 3)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("photos", "europe").await;
    let key = cluster.add_key("APP");
    let app = cluster.client_with("root-2", key.clone());
    eventually(async || app.put_object("photos", "cat", "a cat").await).await;

    cluster.kill("root-1");
    cluster.kill("eu-1");
    let admin = cluster.client("eu-2");
    eventually(async || match admin.remove_access_key("APP").await {
        Err(Error::Refused(refused)) if refused.status == 404 => Ok(()),
        other => other,
    })
    .await;
    let is_revoked = async |client: Client| {
        eventually(async || match client.read_object("photos", "cat", 100).await {
            Ok(_) => panic!("a revoked key was accepted"),
            Err(Error::Refused(refused)) if refused.code == "InvalidAccessKeyId" => Ok(()),
            Err(error) => Err(error),
        })
        .await;
    };
    for node in ["eu-2", "eu-3", "root-3"] {
        is_revoked(cluster.client_with(node, key.clone())).await;
    }
    let root = cluster.client("root-3");
    assert_eq!(eventually(async || root.read_object("photos", "cat", 100).await).await, "a cat");
    // A member that was down during the revocation must not accept the key while it catches up.
    cluster.spawn("eu-1", &[]);
    is_revoked(cluster.client_with("eu-1", key)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn groups_find_each_other_at_new_addresses_and_without_udp() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("photos", "europe").await;
    let (sea, body) = (Sea::new(1), vec![7; 500_000]);
    sea.set(0, 1, Path { udp_len_max: Some(0), ..Path::default() });

    cluster.stop("eu-1");
    let listen = free_address();
    let advertised = sea.shared_route(0, 1, listen.parse().unwrap()).await.unwrap().to_string();
    cluster.nodes.get_mut("eu-1").unwrap().mesh = listen;
    cluster.restart("eu-1", &["--mesh-advertise", &advertised]).await;
    let root = cluster.client("root-1");
    eventually(async || root.put_object("photos", "key", body.clone()).await).await;
    assert!(root.read_object("photos", "key", body.len()).await.unwrap() == body);
    assert!(cluster.node("root-1").log().contains("uses TCP"));

    // The group knows no address at which the root responds, so the root must call it.
    cluster.stop("eu-1");
    cluster.stop("root-1");
    cluster.nodes.get_mut("root-1").unwrap().mesh = free_address();
    cluster.restart("root-1", &[]).await;
    cluster.restart("eu-1", &["--mesh-advertise", &advertised]).await;
    let eu = cluster.client("eu-1");
    eventually(async || eu.create_bucket_in("later", "europe").await).await;
    eu.put_object("later", "key", "x").await.unwrap();
}
