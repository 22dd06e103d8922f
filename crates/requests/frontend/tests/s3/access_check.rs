//! `POST /access-check` agrees with real requests, and names what decided.

use serde_json::{Value, json};

use crate::client::Client;
use crate::policy_callers::{document, set_policy};
use crate::principals::{SECRET, add_key, allow, assume, native, parse, put_role, session};
use crate::server::{ACCESS_KEY, Server};

async fn start() -> (Server, Client, Vec<(&'static str, Client)>) {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/acl").header("x-amz-acl", "public-read").send().await.expect_status(200);
    admin.put("/bkt/in/secret").header("x-amz-tagging", "level=secret").send().await.expect_status(200);
    for path in ["/bkt/in/k", "/bkt/public/k"] {
        admin.put(path).send().await.expect_status(200);
    }
    let office = json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } });
    let policy = document(&json!([
        { "Effect": "Allow", "Action": "s3:Get*", "Resource": "arn:aws:s3:::bkt/in/*" },
        { "Sid": "Office", "Effect": "Allow", "Action": "s3:PutObject", "Resource": "*", "Condition": office },
    ]));
    put_role(&admin, "reader", json!({ "rights": allow("read:s3://bkt") })).await;
    let callers = vec![
        (ACCESS_KEY, admin.clone()),
        ("*", admin.clone()),
        ("granted", add_key(&admin, "granted", allow("write:s3://bkt/in/")).await),
        ("limited", add_key(&admin, "limited", json!({ "policy": policy })).await),
        ("role/reader/job", session(&admin, assume(&admin, "reader", &[]).send().await)),
    ];
    let secret = json!({ "StringEquals": { "s3:ExistingObjectTag/level": "secret" } });
    let statements = json!([
        { "Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/public/*" },
        { "Sid": "NoSecrets", "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "*", "Condition": secret },
    ]);
    set_policy(&admin, &statements).await;
    (server, admin, callers)
}

async fn check(admin: &Client, principal: &str, action: &str, key: &str, context: Value) -> Value {
    let check = json!({ "principal": principal, "action": action, "bucket": "bkt", "key": key, "context": context });
    parse(&native(admin, "POST", "access-check", &check).send().await.expect_status(200))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_gives_the_result_of_the_real_request() {
    let (server, admin, callers) = start().await;
    let of_object = [
        ("s3:GetObject", "GET", ""),
        ("HeadObject", "HEAD", ""),
        ("GetObjectTagging", "GET", "?tagging"),
        ("s3:getobjectretention", "GET", "?retention"),
        ("CreateMultipartUpload", "POST", "?uploads"),
    ];
    let keys = ["acl", "in/k", "in/secret", "public/k"];
    let mut requests: Vec<_> = of_object
        .into_iter()
        .flat_map(|(action, method, query)| keys.map(|key| (action, key, method, format!("/bkt/{key}{query}"))))
        .collect();
    requests.extend([
        ("s3:PutObject", "in/new", "PUT", "/bkt/in/new".to_owned()),
        ("s3:PutObject", "public/new", "PUT", "/bkt/public/new".to_owned()),
        ("s3:ListBucket", "in/", "GET", "/bkt?prefix=in/".to_owned()),
        ("ListObjectsV2", "", "GET", "/bkt?list-type=2".to_owned()),
        ("HeadBucket", "", "HEAD", "/bkt".to_owned()),
        ("s3:GetBucketPolicy", "", "GET", "/bkt?policy".to_owned()),
    ]);
    for (name, client) in &callers {
        for (action, key, method, target) in &requests {
            let request = client.request(method, target);
            let request = if *name == "*" { request.anonymous() } else { request };
            let status = request.send().await.status;
            let result = check(&admin, name, action, key, json!({})).await;
            assert_eq!(result["allowed"], status != 403, "{name} {method} {target}: {status}, {result}");
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_names_what_decided() {
    let (server, admin, _) = start().await;
    let decision = async |principal: &str, action: &str, key: &str, context: Value| {
        check(&admin, principal, action, key, context).await["decisions"][0].clone()
    };
    let denied = decision("limited", "GetObject", "in/secret", json!({})).await;
    assert_eq!(denied["statement"], json!({ "policy": "bucket", "index": 1, "sid": "NoSecrets" }));
    assert_eq!(denied["resource"], "arn:aws:s3:::bkt/in/secret");
    let inside = decision("limited", "PutObject", "k", json!({ "aws:SourceIp": "192.0.2.7" })).await;
    assert_eq!(inside["statement"], json!({ "policy": "identity", "index": 1, "sid": "Office" }));
    let outside = decision("limited", "PutObject", "k", json!({})).await;
    assert_eq!(outside["reason"], "not_allowed");
    assert!(outside["details"][0].as_str().unwrap().contains("aws:SourceIp, which does not hold for \"127.0.0.1\""));
    assert_eq!(decision("granted", "GetObject", "in/k", json!({})).await["grant"], "write:s3://bkt/in/");
    assert_eq!(decision("*", "GetObject", "acl", json!({})).await["reason"], "acl");
    assert_eq!(decision(ACCESS_KEY, "GetObject", "acl", json!({})).await["reason"], "administrator");
    let publishes = check(&admin, "granted", "PutObject", "in/k", json!({ "s3:x-amz-acl": "public-read" })).await;
    assert_eq!(
        (&publishes["allowed"], &publishes["decisions"][1]["action"]),
        (&json!(false), &json!("s3:PutObjectAcl"))
    );
    let expired = json!({ "access_key": "expired", "secret_key": SECRET, "expires_ms": 1 });
    native(&admin, "POST", "keys", &expired).send().await.expect_status(201);
    let result = check(&admin, "expired", "GetObject", "acl", json!({})).await;
    assert!(result["allowed"] == false && result["credentials_refused"].is_string(), "{result}");
    for (field, value, status) in [
        ("principal", json!("nobody"), 404),
        ("principal", json!("role/nobody"), 404),
        ("action", json!("s3:GetObjekt"), 400),
        ("action", json!("Administer"), 400),
        ("key", json!(""), 400),
        ("bucket", json!(""), 400),
        ("context", json!({ "aws:username": "granted" }), 400),
        ("context", json!({ "aws:SourceIp": "near" }), 400),
    ] {
        let mut request = json!({ "principal": "limited", "action": "GetObject", "bucket": "bkt", "key": "k" });
        request[field] = value;
        native(&admin, "POST", "access-check", &request).send().await.expect_status(status);
    }
    server.stop().await;
}
