//! The rollback of a bucket whose settings are in the root, and whose snapshots are in another group.

use client::Request;
use http::Method;
use serde_json::json;

use super::Groups;

const PUBLIC: &str =
    r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::paris/*"}]}"#;

#[tokio::test]
async fn settings_are_rolled_back_through_the_root_and_objects_also_without_it() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("paris", "europe").await;
    let (client, policy) = (cluster.client("eu-1"), |method| Request::new(method, "/paris").query("policy", ""));
    let has_policy =
        async |cluster: &Groups, node| cluster.client(node).send(policy(Method::GET)).await.unwrap().status == 200;
    client.put_object("paris", "key", "good").await.unwrap();
    cluster.json("root-1", &["snapshot", "create", "s3://paris", "v1"]);
    client.send_ok(policy(Method::PUT).body(PUBLIC)).await.unwrap();
    client.put_object("paris", "key", "bad").await.unwrap();

    let rollback = ["snapshot", "rollback", "s3://paris", "--yes", "--wait"];
    let done = cluster.json("root-1", &[&rollback[..], &["v1", "--settings"]].concat());
    assert_eq!(done["restored_settings"], json!(["policy"]));
    assert_eq!([has_policy(&cluster, "root-1").await, has_policy(&cluster, "eu-1").await], [false; 2]);
    assert_eq!(client.read_object("paris", "key", 10).await.unwrap(), "good");

    cluster.json("eu-1", &[&rollback[..], &[done["snapshot"].as_str().unwrap(), "--settings"]].concat());
    assert_eq!([has_policy(&cluster, "root-1").await, has_policy(&cluster, "eu-1").await], [true; 2]);

    cluster.kill("root-1");
    let refused = cluster.run("eu-1", &[&rollback[..], &["v1", "--settings"]].concat());
    assert_eq!(refused.code, 5, "{refused:?}");
    assert_eq!(client.read_object("paris", "key", 10).await.unwrap(), "bad");
    assert_eq!(cluster.json("eu-1", &[&rollback[..], &["v1"]].concat())["newer_settings"], json!(["policy"]));
    assert_eq!(client.read_object("paris", "key", 10).await.unwrap(), "good");
}
