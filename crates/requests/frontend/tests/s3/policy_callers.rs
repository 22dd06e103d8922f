//! Policies that depend on who the caller is: variables, `NotPrincipal` and the caller's condition keys, also during an upgrade.

use std::time::Duration;

use node::{Change, Secret};
use serde_json::{Value, json};
use testkit::cluster::Group;
use testkit::wait::within;

use crate::client::Client;
use crate::principals::{add_key, allow, assume, native, parse, put_role, session};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

pub(crate) fn document(statements: &Value) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

pub(crate) async fn set_policy(admin: &Client, statements: &Value) {
    admin.put("/bkt?policy").body(document(statements)).send().await.expect_status(204);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_policy_gives_every_key_its_own_folder_and_buckets() {
    let (server, admin) = Server::with_bucket().await;
    let under = |prefix: &str| json!({ "StringLike": { "s3:prefix": prefix } });
    let policy = document(&json!([
        { "Effect": "Allow", "Action": "s3:*Object", "Resource": "arn:aws:s3:::bkt/${aws:username}/*" },
        { "Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::bkt", "Condition": under("${aws:username}/*") },
        { "Effect": "Deny", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::bkt", "Condition": under("${aws:username}/private*") },
        { "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::${aws:username}-*" },
    ]));
    let ada = add_key(&admin, "ada", json!({ "policy": policy })).await;
    let bob = add_key(&admin, "bob", json!({ "policy": policy })).await;
    for (request, status) in [
        (ada.put("/bkt/ada/a"), 200),
        (ada.get("/bkt/ada/a"), 200),
        (bob.get("/bkt/ada/a"), 403),
        (bob.put("/bkt/ada/b"), 403),
        (ada.get("/bkt?prefix=ada/"), 200),
        (bob.get("/bkt?prefix=ada/"), 403),
        (ada.get("/bkt?prefix=ada/private/"), 403),
        (ada.put("/ada-photos"), 200),
        (bob.put("/ada-music"), 403),
    ] {
        request.send().await.expect_status(status);
    }
    assert_eq!(ada.get("/").send().await.elements("Name"), ["ada-photos", "bkt"]);
    assert_eq!(bob.get("/").send().await.elements("Name"), ["bkt"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_can_be_closed_to_all_but_some_callers() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/k").header("x-amz-acl", "public-read").send().await.expect_status(200);
    let ada = add_key(&admin, "ada", allow("read:s3://bkt")).await;
    let bob = add_key(&admin, "bob", allow("read:s3://bkt")).await;
    put_role(&admin, "reader", json!({ "rights": allow("read:s3://bkt") })).await;
    let reader = session(&admin, assume(&admin, "reader", &[]).send().await);
    let arns = json!(["arn:aws:iam::123456789012:user/ada", "arn:aws:iam::123456789012:role/reader"]);
    for mut statement in [
        json!({ "NotPrincipal": { "AWS": arns } }),
        json!({ "Principal": "*", "Condition": { "ArnNotEquals": { "aws:PrincipalArn": arns } } }),
        json!({ "Principal": "*", "Condition": { "StringNotLike": { "aws:userid": ["ada", "reader:job"] } } }),
    ] {
        statement["Effect"] = "Deny".into();
        statement["Action"] = "s3:*".into();
        statement["Resource"] = json!(["arn:aws:s3:::bkt", "arn:aws:s3:::bkt/*"]);
        // From the second round on, this also shows that the administrator can replace a policy that excludes it.
        set_policy(&admin, &statement).await;
        for (client, status) in [(&ada, 200), (&reader, 200), (&bob, 403), (&admin, 403)] {
            client.get("/bkt/k").send().await.expect_status(status);
        }
        admin.get("/bkt/k").anonymous().send().await.expect_status(403);
    }
    let unknown = json!({ "Effect": "Deny", "NotPrincipal": { "AWS": "adda" }, "Action": "s3:*", "Resource": "*" });
    admin.put("/bkt?policy").body(document(&unknown)).send().await.expect_error(400, "MalformedPolicy");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_key_gets_nothing_from_a_policy_that_named_its_predecessor() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/k").send().await.expect_status(200);
    let ada = add_key(&admin, "ada", json!({})).await;
    let named = json!({ "Effect": "Allow", "Principal": { "AWS": "ada" }, "Action": "s3:GetObject", "Resource": "*" });
    set_policy(&admin, &named).await;
    // Replacing the secret does not make it another key.
    add_key(&admin, "ada", json!({})).await;
    ada.get("/bkt/k").send().await.expect_status(200);
    admin.delete("/_entangle/v1/keys/ada").send().await.expect_status(204);
    add_key(&admin, "ada", json!({})).await;
    ada.get("/bkt/k").send().await.expect_status(403);
    let check = json!({ "principal": "ada", "action": "GetObject", "bucket": "bkt", "key": "k" });
    let result = parse(&native(&admin, "POST", "access-check", &check).send().await);
    assert!(result["decisions"][0]["details"][0].as_str().unwrap().contains("an earlier key"), "{result}");
    set_policy(&admin, &named).await;
    ada.get("/bkt/k").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_key_gets_nothing_from_the_user_id_of_its_predecessor() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/k").send().await.expect_status(200);
    let (none, read) = (json!({}), allow("read:s3://bkt"));
    // The last two are the statuses for the key that the policy was written for, and for its successor.
    for (effect, operator, id, rights, first, second) in [
        ("Allow", "StringEquals", "ada", &none, 200, 403),
        ("Deny", "StringNotLike", "ada", &read, 200, 403),
        ("Deny", "StringEquals", "ada", &read, 403, 403),
        ("Allow", "StringLike", "a*", &none, 200, 200),
    ] {
        let ada = add_key(&admin, "ada", rights.clone()).await;
        let statement = json!({
            "Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": "*",
            "Condition": { operator: { "aws:userid": id } },
        });
        set_policy(&admin, &statement).await;
        assert_eq!(ada.get("/bkt/k").send().await.status, first, "{statement}");
        admin.delete("/_entangle/v1/keys/ada").send().await.expect_status(204);
        let ada = add_key(&admin, "ada", rights.clone()).await;
        assert_eq!(ada.get("/bkt/k").send().await.status, second, "{statement}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_of_assuming_a_role_sees_the_address_of_the_client() {
    let (server, admin) = Server::with_bucket().await;
    add_key(&admin, "ada", json!({})).await;
    put_role(&admin, "reader", json!({ "rights": allow("read:s3://bkt"), "trusted_keys": ["ada"] })).await;
    for (operator, status) in [("IpAddress", 403), ("NotIpAddress", 200)] {
        let condition = json!({ operator: { "aws:SourceIp": "127.0.0.0/8" } });
        let deny = json!({ "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition });
        let ada = add_key(&admin, "ada", json!({ "policy": document(&deny) })).await;
        assume(&ada, "reader", &[]).send().await.expect_status(status);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_elements_wait_until_every_member_evaluates_them() {
    let group = Group::start(3, 1, Duration::from_millis(2)).await;
    let node = group.node(1);
    assert!(node.membership().logic < 6);
    node.put_access_key("", ACCESS_KEY, &Secret::new(SECRET_KEY.to_owned()), "tests").await.unwrap();
    let server = Server::before(node.clone(), |_| ()).await;
    let admin = server.client();
    admin.put("/bkt").send().await.expect_status(200);
    // An older build accepts this statement, and compares the variable as text.
    let mut statement = json!({
        "Effect": "Deny", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::bkt",
        "Condition": { "StringLike": { "s3:prefix": "${aws:username}/*" } },
    });
    let key = json!({ "rights": { "policy": document(&statement) } });
    statement["Principal"] = "*".into();
    for request in [admin.put("/bkt?policy").body(document(&statement)), native(&admin, "POST", "keys", &key)] {
        let refused = request.send().await.expect_error(501, "NotImplemented");
        assert!(refused.element("Message").contains('6'), "{}", refused.text());
    }
    node.change(Change::Upgrade).await.unwrap();
    within(Duration::from_secs(60), async || (node.membership().logic >= 6 && node.ready().is_ok()).then_some(()))
        .await;
    set_policy(&admin, &statement).await;
    admin.get("/bkt").query("prefix", &format!("{ACCESS_KEY}/")).send().await.expect_status(403);
    server.close().await;
    group.stop().await;
}
