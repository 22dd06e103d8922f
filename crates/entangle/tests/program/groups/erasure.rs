//! An erasure reaches every group whose ledger can name the object, and no other unless the operator adds it.

use client::Request;
use http::Method;

use super::Groups;

#[tokio::test]
async fn the_root_erases_a_key_of_a_bucket_that_it_deleted_before_the_first_group() {
    let mut cluster = Groups::start(&[("root", 1)]).await;
    let client = cluster.client("root-1");
    client.create_bucket("reused").await.unwrap();
    client.put_object("reused", "personal", "body").await.unwrap();
    client.delete_object("reused", "personal").await.unwrap();
    client.send_ok(Request::new(Method::DELETE, "/reused")).await.unwrap();
    cluster.add_group("eu", 1).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("reused", "europe").await;
    cluster.bucket("fresh", "europe").await;

    assert_eq!(cluster.json("eu-1", &["erase", "s3://reused/personal"])["entries"], 2);
    let log = cluster.json("root-1", &["ledger", "log", "--group", "root"]).to_string();
    assert!(log.contains("reused") && !log.contains("personal"), "{log}");
    assert!(cluster.json("eu-1", &["erase", "s3://fresh/key", "--no-wait"])["others"].is_null());
    let added = cluster.json("eu-1", &["erase", "s3://fresh/key", "--no-wait", "--group", "root"]);
    assert_eq!(added["others"].as_array().map(Vec::len), Some(1), "{added}");
}
