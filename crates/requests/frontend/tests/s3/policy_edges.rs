//! Ways around a policy that a header, a parameter, a copy or a native route could open. `matrix.rs` has the required actions.

use serde_json::json;

use crate::client::Client;
use crate::policy_callers::{document, set_policy};
use crate::principals::{add_key, allow, iam, native};
use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_wildcard_satisfies_a_policy_that_demands_if_none_match() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("first").send().await.expect_status(200);
    client.put("/bkt/source").body("second").send().await.expect_status(200);
    let other = |request: crate::client::Request| request.header("if-none-match", "\"other\"");
    other(client.put("/bkt/free")).send().await.expect_status(200);
    let condition = json!({ "Null": { "s3:if-none-match": true }, "Bool": { "s3:ObjectCreationOperation": true } });
    let once = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "*", "Condition": condition });
    set_policy(&client, &once).await;
    let upload = client.post("/bkt/k?uploads").send().await.expect_status(200).element("UploadId");
    let part = client.put("/bkt/k?partNumber=1").query("uploadId", &upload).body("x").send().await.expect_status(200);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag")
    );
    let writes = || {
        [
            client.put("/bkt/k").body("second"),
            client.put("/_entangle/v1/o/bkt/k").body("second"),
            client.put("/bkt/k").header("x-amz-copy-source", "bkt/source"),
            client.post("/bkt/k").query("uploadId", &upload).body(parts.as_str()),
        ]
    };
    for write in writes().into_iter().chain(writes().map(other)) {
        write.send().await.expect_status(403);
    }
    for write in writes() {
        write.header("if-none-match", "*").send().await.expect_status(412);
    }
    // The operation must not use another line of the header than the policy saw.
    for write in writes() {
        let answer = write.header("if-none-match", "*").unsigned_header("if-none-match", "\"other\"").send().await;
        assert!(matches!(answer.status, 400 | 403), "{}", answer.status);
    }
    assert_eq!(client.get("/bkt/k").send().await.text(), "first");
    client.put("/bkt/new").header("if-none-match", "*").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parameter_satisfies_a_condition_only_if_the_operation_uses_it() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/secret/k").send().await.expect_status(200);
    let condition = json!({ "StringLike": { "s3:prefix": "home/*" } });
    let policy = document(&json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": condition }));
    let key = add_key(&admin, "ada", json!({ "policy": policy })).await;
    key.get("/bkt?prefix=home/").send().await.expect_status(200);
    for request in [key.get("/bkt/secret/k?prefix=home/"), key.delete("/bkt/secret/k?prefix=home/")] {
        request.send().await.expect_status(403);
    }
    for query in ["prefix=secret/&prefix=home/", "prefix=home/&prefix=secret/", "prefix=&prefix=home/"] {
        let answer = key.get(&format!("/bkt?{query}")).send().await;
        assert!(answer.status != 200 && answer.elements("Key").is_empty(), "{query}: {}", answer.text());
    }
    server.stop().await;
}

async fn put_tagged(client: &Client, key: &str, level: &str) -> String {
    let put = client.put(&format!("/bkt/{key}")).header("x-amz-tagging", format!("level={level}")).send().await;
    put.expect_status(200).header("x-entangle-order").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receipt_is_checked_against_the_tags_of_its_own_version() {
    let (server, admin) = Server::with_bucket().await;
    let key = add_key(&admin, "ada", allow("read:s3://bkt")).await;
    // Before versioning, an overwritten version is gone, and the current one has the version ID `null`.
    let gone = put_tagged(&admin, "null", "secret").await;
    let null = put_tagged(&admin, "null", "open").await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    admin.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    let (open, secret) = (put_tagged(&admin, "k", "open").await, put_tagged(&admin, "k", "secret").await);
    put_tagged(&admin, "k", "open").await;
    let receipt = |name: &str, order: &str| key.get(&format!("/_entangle/v1/receipt/bkt/{name}")).query("order", order);
    receipt("null", &gone).send().await.expect_status(200);
    let condition = json!({ "StringEquals": { "s3:ExistingObjectTag/level": "secret" } });
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject*", "Resource": "*", "Condition": condition });
    set_policy(&admin, &deny).await;
    for (name, order, status) in [("k", &open, 200), ("k", &secret, 403), ("null", &null, 200), ("null", &gone, 403)] {
        receipt(name, order).send().await.expect_status(status);
    }
    key.get("/_entangle/v1/receipt/bkt/k").query("versionId", &secret).send().await.expect_status(403);
    // Like HeadObject, the route tells only a key that may list the bucket that an object is missing.
    let blind = add_key(&admin, "bob", json!({ "policy": iam(&[("Allow", "s3:GetObject", "bkt/*")]) })).await;
    key.get("/_entangle/v1/receipt/bkt/none").send().await.expect_status(404);
    blind.get("/_entangle/v1/receipt/bkt/none").send().await.expect_status(403);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_cannot_bring_a_tag_that_the_policy_forbids() {
    let (server, client) = Server::with_bucket().await;
    put_tagged(&client, "secret", "secret").await;
    put_tagged(&client, "open", "open").await;
    let condition = json!({ "StringEquals": { "s3:RequestObjectTag/level": "open" } });
    let resource = "arn:aws:s3:::bkt/shared/*";
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectTagging", "Resource": resource, "Condition": condition });
    set_policy(&client, &deny).await;
    for (source, status) in [("bkt/secret", 200), ("bkt/open", 403)] {
        client.put("/bkt/shared/k").header("x-amz-copy-source", source).send().await.expect_status(status);
    }
    let copy = |from: &str, to: &str| json!({ "copy": { "source": { "bucket": "bkt", "key": from }, "bucket": "bkt", "key": to } });
    for (source, status) in [("secret", 200), ("open", 403)] {
        let in_two_steps = json!({ "operations": [copy(source, "between"), copy("between", "shared/k")] });
        native(&client, "POST", "txn", &in_two_steps).send().await.expect_status(status);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_shows_locks_and_the_tag_count_only_with_their_own_actions() {
    let server = Server::start().await;
    let admin = server.client();
    admin.put("/bkt").header("x-amz-bucket-object-lock-enabled", "true").send().await.expect_status(200);
    put_tagged(&admin, "k", "open").await;
    let retention =
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate></Retention>";
    admin.put("/bkt/k?retention").body(retention).send().await.expect_status(200);
    admin.put("/bkt/k?legal-hold").body("<LegalHold><Status>ON</Status></LegalHold>").send().await.expect_status(200);
    let headers = [
        ("x-amz-object-lock-mode", "s3:GetObjectRetention"),
        ("x-amz-object-lock-retain-until-date", "s3:GetObjectRetention"),
        ("x-amz-object-lock-legal-hold", "s3:GetObjectLegalHold"),
        ("x-amz-tagging-count", "s3:GetObjectTagging"),
    ];
    for allowed in ["s3:GetObject", "s3:GetObjectRetention", "s3:GetObjectLegalHold", "s3:GetObjectTagging"] {
        let policy = iam(&[("Allow", "s3:GetObject", "bkt/*"), ("Allow", allowed, "bkt/*")]);
        let key = add_key(&admin, "ada", json!({ "policy": policy })).await;
        for read in [key.get("/bkt/k"), key.head("/bkt/k")] {
            let answer = read.send().await.expect_status(200);
            for (header, action) in headers {
                assert_eq!(!answer.header(header).is_empty(), action == allowed, "{header} with {allowed}");
            }
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_policy_is_refused_before_it_is_parsed() {
    let (server, admin) = Server::with_bucket().await;
    let fields: Vec<_> = (0..20_000).map(|index| format!("\"{index:x}\":1")).collect();
    let policy = format!("{{{}}}", fields.join(","));
    let rights = json!({ "rights": { "policy": policy } });
    for request in [
        native(&admin, "POST", "keys", &rights),
        native(&admin, "PUT", "roles/wide", &rights),
        admin.put("/bkt?policy").body(policy.as_str()),
    ] {
        let refused = request.send().await.expect_error(400, "MalformedPolicy");
        assert!(refused.element("Message").contains("longer than"), "{}", refused.text());
    }
    server.stop().await;
}
