//! A request cannot get around a condition by saying the same in another way.

use serde_json::{Value, json};

use crate::client::Client;
use crate::condition_keys::EVERYONE;
use crate::forms::form;
use crate::policy_callers::{document, set_policy};
use crate::principals::{add_key, native, parse};
use crate::server::Server;

fn statement(effect: &str, action: &str, condition: &Value) -> Value {
    let mut statement = json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": "*" });
    if !condition.is_null() {
        statement["Condition"] = condition.clone();
    }
    statement
}

/// Everyone may do everything, except this.
async fn deny(admin: &Client, action: &str, condition: &Value) {
    set_policy(admin, &json!([statement("Allow", "s3:*", &Value::Null), statement("Deny", action, condition)])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_grant_is_denied_in_every_form() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/k").send().await.expect_status(200);
    let owner = admin.get("/bkt?acl").send().await.element("ID");
    let grant = |kind: &str, who: &str, permission: &str| {
        let grantee = format!(
            r#"<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="{kind}">{who}</Grantee>"#
        );
        format!("<Grant>{grantee}<Permission>{permission}</Permission></Grant>")
    };
    let acl = |grants: &str| {
        format!("<AccessControlPolicy><AccessControlList>{grants}</AccessControlList></AccessControlPolicy>")
    };
    let private = grant("CanonicalUser", &format!("<ID>{owner}</ID>"), "FULL_CONTROL");
    let public =
        private.clone() + &grant("Group", &format!("<URI>{}</URI>", EVERYONE.split('"').nth(1).unwrap()), "READ");
    for (key, value) in [("s3:x-amz-grant-read", EVERYONE), ("s3:x-amz-acl", "public-read")] {
        deny(&admin, "s3:Put*Acl", &json!({ "StringEquals": { key: value } })).await;
        let (put, name) = (admin.put("/bkt/k"), "x-amz-grant-read");
        for request in [
            put.clone().header(name, EVERYONE),
            put.clone().header(name, EVERYONE.replace('"', "")),
            put.clone().header(name, format!("id={owner}, {EVERYONE}")),
            put.clone().anonymous().unsigned_header(name, &format!("id={owner}")).unsigned_header(name, EVERYONE),
            put.clone().query(name, EVERYONE),
            form(&admin, &[("key", "k"), (name, EVERYONE)], b""),
            admin.put("/bkt/k?acl").body(acl(&public)),
            admin.put("/bkt?acl").body(acl(&public)),
        ] {
            request.send().await.expect_error(403, "AccessDenied");
        }
        put.header(name, format!("id={owner}")).send().await.expect_status(200);
        admin.put("/bkt/k?acl").body(acl(&private)).send().await.expect_status(200);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_spelling_of_a_tag_neither_lifts_a_denial_nor_earns_an_allowance() {
    let (server, admin) = Server::with_bucket().await;
    // For each set of tags: whether any value is `yes`, and whether all are.
    let objects =
        [("ÄB=yes", true, true), ("äb=no", false, false), ("Äb=no&äb=yes", true, false), ("Äb=yes&äb=no", true, false)];
    let objects = objects.map(|(tags, any, all)| (tags.replace('Ä', "%C3%84").replace('ä', "%C3%A4"), any, all));
    for (index, (tags, ..)) in objects.iter().enumerate() {
        admin.put(&format!("/bkt/{index}")).header("x-amz-tagging", tags).send().await.expect_status(200);
    }
    for (key, action) in [("s3:ExistingObjectTag/Äb", "s3:GetObject"), ("s3:RequestObjectTag/Äb", "s3:PutObject*")] {
        for (effect, operator) in [
            ("Deny", "StringEquals"),
            ("Deny", "StringNotEquals"),
            ("Allow", "StringEquals"),
            ("Allow", "StringNotEquals"),
        ] {
            let condition = json!({ operator: { key: "yes" } });
            match effect {
                "Deny" => deny(&admin, action, &condition).await,
                _ => set_policy(&admin, &statement(effect, action, &condition)).await,
            }
            for (index, (tags, any, all)) in objects.iter().enumerate() {
                let needs_yes = (effect == "Allow") == (operator == "StringEquals");
                let request = match action {
                    "s3:GetObject" => admin.get(&format!("/bkt/{index}")),
                    _ => admin.put("/bkt/new").header("x-amz-tagging", tags),
                };
                let is_allowed = if needs_yes { *all } else { !any };
                assert_eq!(
                    request.anonymous().send().await.status,
                    if is_allowed { 200 } else { 403 },
                    "{effect} {condition} {tags}"
                );
            }
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_presigned_url_has_an_unsigned_payload() {
    let (server, admin) = Server::with_bucket().await;
    deny(&admin, "s3:PutObject", &json!({ "StringEquals": { "s3:x-amz-content-sha256": "UNSIGNED-PAYLOAD" } })).await;
    admin.put("/bkt/k").send().await.expect_status(200);
    admin.put("/bkt/k").send_presigned(600, &[]).await.expect_error(403, "AccessDenied");
    let context = json!({ "s3:authType": "REST-QUERY-STRING" });
    let question = json!({ "principal": crate::server::ACCESS_KEY, "action": "PutObject", "bucket": "bkt", "key": "k", "context": context });
    assert_eq!(parse(&native(&admin, "POST", "access-check", &question).send().await)["allowed"], false);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_an_action_lacks_gets_a_warning_and_no_value() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/k").send().await.expect_status(200);
    for (action, key, has_value) in [
        ("s3:GetObject", "s3:x-amz-grant-read", false),
        ("s3:GetObject", "s3:prefix", false),
        ("s3:GetObject", "s3:VersionId", false),
        ("s3:GetObject", "s3:RequestObjectTag/a", false),
        ("s3:GetObject", "s3:ExistingObjectTag/", false),
        ("s3:ListBucket", "s3:ExistingObjectTag/a", false),
        ("s3:*", "s3:x-amz-object-ownership", false),
        ("s3:GetObject*", "s3:VersionId", true),
        ("s3:GetObject", "s3:x-amz-copy-source", true),
        ("s3:PutObjectTagging", "s3:x-amz-storage-class", true),
    ] {
        let policy = document(&statement("Deny", action, &json!({ "StringEquals": { key: "x" } })));
        let response = admin.put("/bkt?policy").body(policy).send().await.expect_status(204);
        let warning = response.header("x-entangle-policy-warning");
        assert!(if has_value { warning.is_empty() } else { warning.contains(key) }, "{action} {key}: {warning}");
    }
    let condition = json!({ "StringEquals": { "s3:x-amz-storage-class": "STANDARD" } });
    let policy = document(&json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": condition }));
    let app = add_key(&admin, "app", json!({ "policy": policy })).await;
    for (request, status) in [(app.put("/bkt/k"), 200), (app.get("/bkt/k"), 403), (app.delete("/bkt/k"), 403)] {
        request.header("x-amz-storage-class", "STANDARD").send().await.expect_status(status);
    }
    let context = json!({ "s3:x-amz-storage-class": "STANDARD" });
    let question =
        json!({ "principal": "app", "action": "GetObject", "bucket": "bkt", "key": "k", "context": context });
    let checked = parse(&native(&admin, "POST", "access-check", &question).send().await);
    assert!(
        checked["allowed"] == false && checked["warnings"].to_string().contains("its value is ignored"),
        "{checked}"
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forbidden_tag_is_forbidden_in_every_spelling() {
    let (server, admin) = Server::with_bucket().await;
    for (operator, name, expected) in [
        ("ForAnyValue:StringEquals", "Scan", [403, 403, 200]),
        ("ForAnyValue:StringLike", "Sc*", [403, 403, 200]),
        // A list of permitted names stays exact.
        ("ForAnyValue:StringNotEquals", "Scan", [200, 403, 403]),
    ] {
        deny(&admin, "s3:PutObject*", &json!({ operator: { "s3:RequestObjectTagKeys": name } })).await;
        for (tags, status) in ["Scan=clean", "sCAN=clean", "other=clean"].into_iter().zip(expected) {
            admin.put("/bkt/k").header("x-amz-tagging", tags).send().await.expect_status(status);
        }
    }
    server.stop().await;
}
