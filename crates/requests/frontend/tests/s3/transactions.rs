//! Transactions on several keys: atomic, and only for callers who may perform every part.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use node::Secret;
use serde_json::{Value, json};

use crate::access::{policy, statement};
use crate::client::{Answer, Client, Payload};
use crate::encryption::{demand, md5};
use crate::group;
use crate::server::Server;
use crate::watch::watcher;

const TXN: &str = "/_entangle/v1/txn";
const MD5_HELLO: &str = "5d41402abc4b2a76b9719d911017c592";

async fn transact(client: &Client, wanted: &Value) -> Answer {
    client.post(TXN).body(wanted.to_string()).send().await
}

fn results(answer: &Answer) -> Vec<Value> {
    let done: Value = serde_json::from_slice(&answer.body).unwrap();
    done["results"].as_array().unwrap().clone()
}

fn put(bucket: &str, key: &str, text: &str) -> Value {
    json!({"put": {"bucket": bucket, "key": key, "text": text}})
}

async fn text(client: &Client, target: &str) -> String {
    client.get(target).send().await.expect_status(200).text()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_done_as_a_whole_or_not_at_all() {
    let (server, client) = Server::with_bucket().await;
    client.put("/other").send().await.expect_status(200);
    let old = client.put("/bkt/old").body("hello").send().await.expect_status(200);
    let order = old.header("x-entangle-order");
    let wanted = json!({
        "compare": [
            {"bucket": "bkt", "key": "old", "etag": MD5_HELLO, "order": order},
            {"bucket": "bkt", "key": "a", "exists": false},
        ],
        "operations": [
            {"put": {"bucket": "bkt", "key": "a", "text": "ä", "content_type": "text/plain", "metadata": {"Color": "blaü"}}},
            {"put": {"bucket": "other", "key": "b", "base64": "AAE="}},
            {"copy": {"source": {"bucket": "bkt", "key": "old"}, "bucket": "other", "key": "new"}},
            {"delete": {"bucket": "bkt", "key": "old"}},
        ],
    });
    let done = transact(&client, &wanted).await.expect_status(200);
    assert!(done.header("x-entangle-receipt").len() > 400);
    let changes = results(&done);
    assert_eq!((changes.len(), &changes[0]["order"]), (4, &json!(done.header("x-entangle-order"))));
    assert_eq!((&changes[2]["etag"], &changes[3]["etag"]), (&json!(MD5_HELLO), &Value::Null));
    let a = client.get("/bkt/a").send().await.expect_status(200);
    assert_eq!((a.text().as_str(), a.header("content-type")), ("ä", "text/plain"));
    assert!(!a.header("x-amz-meta-color").is_empty());
    assert_eq!(a.header("etag"), format!("\"{}\"", changes[0]["etag"].as_str().unwrap()));
    assert_eq!(client.get("/other/b").send().await.expect_status(200).body, [0, 1]);
    assert_eq!(text(&client, "/other/new").await, "hello");
    client.get("/bkt/old").send().await.expect_error(404, "NoSuchKey");
    // Every write has an entry of its own.
    client.get("/_entangle/v1/receipt/other/new").send().await.expect_status(200);

    let again = transact(&client, &wanted).await;
    assert!(again.header("x-entangle-receipt").len() > 400);
    assert_eq!(again.header("x-entangle-failed"), "compare 0");
    assert_eq!(again.expect_error(412, "PreconditionFailed").element("Condition"), "compare 0");
    let wanted = json!({
        "compare": [{"bucket": "bkt", "key": "a", "exists": true}, {"bucket": "bkt", "key": "a", "exists": false}],
        "operations": [{"delete": {"bucket": "bkt", "key": "a"}}],
    });
    assert_eq!(transact(&client, &wanted).await.expect_status(412).header("x-entangle-failed"), "compare 1");
    let wanted = json!({"operations": [
        {"delete": {"bucket": "bkt", "key": "a"}},
        {"copy": {"source": {"bucket": "bkt", "key": "a"}, "bucket": "bkt", "key": "b"}},
    ]});
    let failed = transact(&client, &wanted).await.expect_error(404, "NoSuchKey");
    assert_eq!(failed.header("x-entangle-failed"), "operation 1");
    assert_eq!(text(&client, "/bkt/a").await, "ä");
    let wanted = json!({"operations": [put("bkt", "c", "x"), put("nowhere", "c", "x")]});
    transact(&client, &wanted).await.expect_error(404, "NoSuchBucket");
    client.get("/bkt/c").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_first_answer() {
    let (server, client) = Server::with_bucket().await;
    demand(&client, "/bkt").await;
    let compare = json!([{"bucket": "bkt", "key": "a", "exists": false}]);
    let wanted = json!({"compare": compare, "operations": [put("bkt", "a", "1"), put("bkt", "b", "1")]});
    let send =
        |wanted: &Value| client.post(TXN).header("x-entangle-request-id", "once").body(wanted.to_string()).send();
    let first = send(&wanted).await.expect_status(200);
    client.put("/bkt/a").body("later").send().await.expect_status(200);
    // Its bodies are encrypted anew, with other keys.
    let again = send(&wanted).await.expect_status(200);
    assert_eq!((again.text(), again.header("x-entangle-order")), (first.text(), first.header("x-entangle-order")));
    assert_eq!(text(&client, "/bkt/a").await, "later");
    let with_client = watcher(&server).transact("once", &wanted).await.unwrap();
    assert_eq!(with_client["results"], json!(results(&again)));
    let other = json!({"compare": compare, "operations": [put("bkt", "a", "2"), put("bkt", "b", "1")]});
    send(&other).await.expect_error(400, "InvalidRequest");
    let outcome = client.get("/_entangle/v1/outcome?bucket=bkt&key=a&id=once").send().await.expect_status(200);
    let outcome: Value = serde_json::from_slice(&outcome.body).unwrap();
    assert_eq!((&outcome["state"], &outcome["status"]), (&json!("done"), &json!(200)));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_denied_bucket_refuses_all_of_it() {
    let (server, client) = Server::with_bucket().await;
    for key in ["/free", "/free/k", "/bkt/k"] {
        client.put(key).body("").send().await.expect_status(200);
    }
    let secret = "another-secret-of-the-tests";
    server.node.put_access_key("", "AKOTHER", &Secret::new(secret.to_owned()), "tests").await.unwrap();
    let other = client.with_credentials("AKOTHER", secret);
    let harmless = put("free", "new", "x");
    let parts = [
        ("s3:PutObject", json!([harmless, put("bkt", "new", "x")])),
        ("s3:DeleteObject", json!([harmless, {"delete": {"bucket": "bkt", "key": "k"}}])),
        ("s3:DeleteObjectVersion", json!([harmless, {"delete": {"bucket": "bkt", "key": "k", "version_id": "null"}}])),
        ("s3:GetObject", json!([{"copy": {"source": {"bucket": "bkt", "key": "k"}, "bucket": "free", "key": "new"}}])),
        (
            "s3:GetObjectVersion",
            json!([{"copy": {"source": {"bucket": "bkt", "key": "k", "version_id": "null"}, "bucket": "free", "key": "new"}}]),
        ),
    ];
    for (action, operations) in parts {
        let denied = statement("Deny", &format!("\"{action}\""), "").replace(r#""*""#, r#"{"AWS":"AKOTHER"}"#);
        client.put("/bkt?policy").body(policy(&[denied])).send().await.expect_status(204);
        let refused = transact(&other, &json!({ "operations": operations })).await;
        refused.expect_error(403, "AccessDenied");
        client.get("/free/new").send().await.expect_error(404, "NoSuchKey");
        client.get("/bkt/k").send().await.expect_status(200);
        if action == "s3:GetObject" {
            // A compare reveals information about an object, so it needs the read permission.
            let compare = json!([{"bucket": "bkt", "key": "k", "exists": true}]);
            let refused = transact(&other, &json!({"compare": compare, "operations": [harmless]})).await;
            refused.expect_error(403, "AccessDenied");
        }
        transact(&client, &json!({"operations": [harmless]})).await.expect_status(200);
        client.delete("/free/new").send().await.expect_status(204);
    }
    let by_nobody = || client.post(TXN).body(json!({"operations": [harmless]}).to_string());
    by_nobody().anonymous().send().await.expect_error(403, "AccessDenied");
    by_nobody().send_presigned(60, &[]).await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_are_encrypted_where_their_bucket_demands_it() {
    let (server, client) = Server::with_bucket().await;
    client.put("/safe").send().await.expect_status(200);
    client.put("/bkt/plain").body("from a plain bucket").send().await.expect_status(200);
    demand(&client, "/safe").await;
    let from = |bucket: &str, key: &str, to: &str| json!({"copy": {"source": {"bucket": bucket, "key": key}, "bucket": "safe", "key": to}});
    let wanted = json!({"operations": [
        put("safe", "put", "a secret text"),
        from("bkt", "plain", "copy"),
        from("safe", "put", "copy of put"),
        put("bkt", "open", "in the open"),
    ]});
    transact(&client, &wanted).await.expect_status(200);
    let view = server.node.read();
    for (target, content, is_encrypted) in [
        ("safe/put", "a secret text", true),
        ("safe/copy", "from a plain bucket", true),
        ("safe/copy of put", "a secret text", true),
        ("bkt/open", "in the open", false),
    ] {
        let (bucket, key) = target.split_once('/').unwrap();
        let row = catalog::query::object(&view, bucket, key, None).unwrap().unwrap();
        let stored = catalog::query::inline_body(&view, &row.body_key().unwrap()).unwrap();
        assert_eq!(stored != content.as_bytes(), is_encrypted, "{target}");
        let got = client.get(&format!("/{target}")).send().await.expect_status(200);
        let header = got.header("x-amz-server-side-encryption");
        assert_eq!((got.text().as_str(), header), (content, if is_encrypted { "AES256" } else { "" }));
    }
    let mixed = json!({"operations": [put("bkt", "new", "x"), from("bkt", "new", "new")]});
    transact(&client, &mixed).await.expect_error(400, "InvalidRequest");
    client.get("/bkt/new").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_locked_stays() {
    let server = Server::start().await;
    let client = server.client();
    client.put("/bkt").header("x-amz-bucket-object-lock-enabled", "true").send().await.expect_status(200);
    let held = client
        .put("/bkt/k")
        .header("x-amz-object-lock-legal-hold", "ON")
        .header("content-md5", "XUFAKrxLKna5cZ2REBfFkg==");
    let version = held.body("hello").send().await.expect_status(200).header("x-amz-version-id").to_owned();
    let wanted = json!({"operations": [
        put("bkt", "new", "x"),
        {"delete": {"bucket": "bkt", "key": "k", "version_id": version}},
    ]});
    let refused = transact(&client, &wanted).await.expect_error(403, "AccessDenied");
    assert_eq!(refused.header("x-entangle-failed"), "operation 1");
    client.get("/bkt/new").send().await.expect_error(404, "NoSuchKey");
    assert_eq!(text(&client, &format!("/bkt/k?versionId={version}")).await, "hello");
    // As with PutObject, an object that a default retention locks needs a checksum.
    let rule = "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
    let rule = format!(
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
    );
    client.put("/bkt?object-lock").body(rule).send().await.expect_status(200);
    let wanted = json!({"operations": [put("bkt", "new", "x")]});
    client
        .post(TXN)
        .payload(Payload::Unsigned)
        .body(wanted.to_string())
        .send()
        .await
        .expect_error(400, "InvalidRequest");
    let sum = STANDARD.encode(md5(wanted.to_string().as_bytes()));
    let checked = client.post(TXN).header("content-md5", sum).body(wanted.to_string());
    checked.send().await.expect_status(200);
    let head = client.head("/bkt/new").send().await.expect_status(200);
    assert_eq!(head.header("x-amz-object-lock-mode"), "GOVERNANCE");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_no_transaction_is_refused() {
    let (server, client) = Server::with_bucket().await;
    let with = |mut named: Value, more: Value| {
        named.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        named
    };
    let put = |more: Value| json!({"operations": [{"put": with(json!({"bucket": "bkt", "key": "k"}), more)}]});
    let delete = json!({"delete": {"bucket": "bkt", "key": "k"}});
    let compare =
        |more: Value| json!({"compare": [with(json!({"bucket": "bkt", "key": "k"}), more)], "operations": [delete]});
    let many_buckets: Vec<Value> =
        (0..129).map(|n| json!({"bucket": format!("bucket-{n}"), "key": "k", "exists": false})).collect();
    let large = "a".repeat(128 * 1024);
    let operation = |text: &str| json!({"put": {"bucket": "bkt", "key": "k", "text": text}});
    for (wanted, code) in [
        (json!(null), "InvalidArgument"),
        (json!({}), "InvalidArgument"),
        (json!({"operations": []}), "InvalidArgument"),
        (json!({"operations": [{"append": {}}]}), "InvalidArgument"),
        (json!({"operations": [delete], "more": 1}), "InvalidArgument"),
        (json!({"operations": vec![delete.clone(); 129]}), "InvalidArgument"),
        (json!({"compare": many_buckets, "operations": [delete]}), "InvalidArgument"),
        (json!({"compare": many_buckets[..128], "operations": [delete]}), "InvalidArgument"),
        (put(json!({"text": "a", "base64": "YQ=="})), "InvalidArgument"),
        (put(json!({"base64": "?"})), "InvalidArgument"),
        (put(json!({"body": "a"})), "InvalidArgument"),
        (put(json!({"content_type": "a\r\nb"})), "InvalidArgument"),
        (put(json!({"metadata": {"a b": "c"}})), "InvalidArgument"),
        (put(json!({"metadata": {"a": "c\n"}})), "InvalidArgument"),
        (put(json!({"metadata": {"a": "c", "A": "c"}})), "InvalidArgument"),
        (put(json!({"metadata": {"a": "c".repeat(2048)}})), "InvalidArgument"),
        (put(json!({"key": ""})), "InvalidArgument"),
        (put(json!({"key": "k".repeat(1025)})), "InvalidArgument"),
        (put(json!({"text": format!("{large}a")})), "EntityTooLarge"),
        (json!({"operations": vec![operation(&large); 9]}), "EntityTooLarge"),
        (compare(json!({})), "InvalidArgument"),
        (compare(json!({"exists": false, "etag": "x"})), "InvalidArgument"),
        (compare(json!({"order": "x"})), "InvalidArgument"),
    ] {
        let text = wanted.to_string();
        let answer = transact(&client, &wanted).await;
        assert_eq!((answer.status, answer.element("Code")), (400, code.to_owned()), "{}", &text[..text.len().min(200)]);
    }
    client.get(TXN).send().await.expect_error(405, "MethodNotAllowed");
    client.post(TXN).body("{").send().await.expect_error(400, "InvalidArgument");
    for header in ["if-match", "x-amz-tagging", "x-amz-object-lock-legal-hold"] {
        let request = client.post(TXN).header(header, "x").body(put(json!({})).to_string());
        request.send().await.expect_error(400, "InvalidArgument");
    }
    client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    transact(&client, &json!({"operations": vec![operation(&large); 8]})).await.expect_status(200);
    transact(&client, &put(json!({}))).await.expect_status(200);
    assert_eq!(text(&client, "/bkt/k").await, "");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_at_several_nodes_are_never_seen_half_done() {
    let (group, servers) = group::start().await;
    let clients: Vec<Client> = servers.iter().map(Server::client).collect();
    clients[0].put("/bkt").send().await.expect_status(200);
    let stop = Arc::new(AtomicBool::new(false));
    let writers = clients.iter().cloned().enumerate().map(|(writer, client)| {
        let stop = stop.clone();
        tokio::spawn(async move {
            let mut done = 0;
            while !stop.load(Ordering::Relaxed) {
                let content = format!("{writer} {done}");
                let wanted = json!({"operations": [put("bkt", "a", &content), put("bkt", "b", &content)]});
                transact(&client, &wanted).await.expect_status(200);
                done += 1;
            }
            done
        })
    });
    let writers: Vec<_> = writers.collect();
    for look in 0..20 {
        let listed = clients[look % 3].get("/bkt?list-type=2").send().await.expect_status(200);
        let etags = listed.elements("ETag");
        assert!(etags.is_empty() || etags.len() == 2 && etags[0] == etags[1], "look {look}: {etags:?}");
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await.unwrap() > 0);
    }
    assert_eq!(text(&clients[1], "/bkt/a").await, text(&clients[2], "/bkt/b").await);
    for server in servers {
        server.close().await;
    }
    group.stop().await;
}
