//! Where CreateBucket puts a bucket: at any member, after its owner has deleted it, and while a group is down.

use super::{call, call_with, limited};
use crate::groups::{Groups, refusal};

#[tokio::test]
async fn every_member_has_the_same_s3_region() {
    let mut cluster = Groups::start(&[("root", 1)]).await;
    let issued = cluster.json("root-1", &["group", "token", "root"]);
    // A second member of the root. Its name and its region follow from this word.
    cluster.join("far", issued["token"].as_str().unwrap());
    cluster.ready("far-1").await;
    cluster.ready("root-1").await;
    for node in ["far-1", "root-1"] {
        cluster.json("far-1", &["location", "add", node, "--groups", "root"]);
        let client = cluster.client(node);
        let refused = refusal(client.create_bucket_in("far", "far-region").await);
        assert!(refused.code == "InvalidLocationConstraint" && refused.message.contains("root-region"), "{refused}");
        client.create_bucket_in(&format!("regional-{node}"), "root-region").await.unwrap();
        client.create_bucket(node).await.unwrap();
        assert_eq!(call(&client, &format!("HEAD /{node}")).await.ok().header("x-amz-bucket-region"), "root-region");
    }
}

#[tokio::test]
async fn a_name_keeps_its_location_and_its_placement() {
    let cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.location("home", &["root"], 1);
    let owner = limited(&cluster, "root-1", "owner", &["owner:s3://paris"]);
    cluster.bucket("paris", "europe").await;
    let vault = cluster.place.path("vault");
    std::fs::create_dir(&vault).unwrap();
    cluster.json("eu-1", &["vault", "add", "safe", vault.to_str().unwrap(), "--region", "eu-region"]);
    cluster.json("root-1", &["bucket", "placement", "s3://paris", "--vaults", "safe", "--force"]);
    let has_rule =
        async || call(&cluster.client("eu-1"), "GET /_entangle/v1/storage").await.ok().text().contains("\"paris\"");

    call(&owner, "DELETE /paris").await.ok();
    assert_eq!(refusal(owner.create_bucket_in("paris", "home").await).code, "InvalidLocationConstraint");
    owner.create_bucket("paris").await.unwrap();
    assert_eq!(call_with(&owner, "PUT /paris/key", "x").await.ok().group(), cluster.id("eu"));
    assert!(has_rule().await);

    call(&owner, "DELETE /paris/key").await.ok();
    call(&owner, "DELETE /paris").await.ok();
    cluster.json("root-1", &["bucket", "placement", "s3://paris", "--reset"]);
    assert!(!has_rule().await);
}

#[tokio::test]
async fn a_new_bucket_does_not_go_to_a_group_that_is_down() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("either", &["root", "eu"], 1);
    cluster.location("both", &["root", "eu"], 2);
    cluster.bucket("first", "either").await;
    cluster.kill("eu-1");
    let client = cluster.client("root-1");
    let ((), wide) = tokio::join!(cluster.bucket("second", "either"), client.create_bucket_in("wide", "both"));
    assert_eq!(call_with(&client, "PUT /second/key", "x").await.ok().group(), cluster.id("root"));
    let refused = refusal(wide);
    assert!(refused.status == 503 && refused.message.ends_with("respond: eu."), "{refused}");
    assert_eq!(call(&client, "HEAD /wide").await.status, 404);
}
