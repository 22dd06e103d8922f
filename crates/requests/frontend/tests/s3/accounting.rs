//! The audit log, the access log, usage and quotas.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::wait::within;

use crate::client::{Client, send_raw};
use crate::principals::{add_key, allow, assume, native, parse, put_role, session};
use crate::server::Server;

const PATIENCE: Duration = Duration::from_secs(60);

async fn wait_for_usage(admin: &Client, objects: u64, bytes: u64) {
    let is_reached = async || {
        let bucket = &parse(&admin.get("/_entangle/v1/usage").send().await)["buckets"][0];
        (bucket["objects"] == objects && bucket["bytes"] == bytes).then_some(())
    };
    within(PATIENCE, is_reached).await;
}

async fn wait_for_uploads(admin: &Client, bytes: u64) {
    let is_reached = async || {
        let usage = parse(&admin.get("/_entangle/v1/usage").send().await);
        (usage["upload_bytes"]["bkt"].as_u64().unwrap_or(0) == bytes).then_some(())
    };
    within(PATIENCE, is_reached).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_counts_the_parts_of_unfinished_uploads() {
    let (server, admin) = Server::with_bucket().await;
    native(&admin, "PUT", "quotas/bkt", &json!({ "bytes": 100 })).send().await.expect_status(200);
    let begin = async || format!("/bkt/a?uploadId={}", admin.post("/bkt/a?uploads").send().await.element("UploadId"));
    let part = |upload: &str, number: &str| admin.put(upload).query("partNumber", number).body(vec![0; 60]).send();
    let upload = begin().await;
    let first = part(&upload, "1").await.expect_status(200);
    wait_for_uploads(&admin, 60).await;
    // A part that is sent again replaces itself.
    part(&upload, "1").await.expect_status(200);
    part(&upload, "2").await.expect_error(403, "QuotaExceeded");
    let refused = admin.put("/bkt/b").body(vec![0; 41]).send().await.expect_error(403, "QuotaExceeded");
    assert!(refused.element("Message").contains("60 in unfinished multipart uploads"), "{}", refused.text());

    // The parts do not count against their own completion.
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        first.header("etag")
    );
    admin.post(&upload).body(parts).send().await.expect_status(200);
    wait_for_usage(&admin, 1, 60).await;
    wait_for_uploads(&admin, 0).await;

    // The object that an upload would replace makes up for its size once.
    let upload = begin().await;
    part(&upload, "1").await.expect_status(200);
    wait_for_uploads(&admin, 60).await;
    part(&upload, "2").await.expect_error(403, "QuotaExceeded");
    admin.delete(&upload).send().await.expect_status(204);
    wait_for_uploads(&admin, 0).await;
    admin.put("/bkt/b").body(vec![0; 40]).send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_refuses_growth_and_nothing_else() {
    let (server, admin) = Server::with_bucket().await;
    let put = |key: &str, len| admin.put(&format!("/bkt/{key}")).body(vec![0; len]).send();
    let upload = format!("/bkt/parts?uploadId={}", admin.post("/bkt/parts?uploads").send().await.element("UploadId"));
    let part = admin.put(&upload).query("partNumber", "1").body(vec![0; 50]).send().await.expect_status(200);
    put("a", 60).await.expect_status(200);
    native(&admin, "PUT", "quotas/bkt", &json!({ "bytes": 100, "objects": 3 })).send().await.expect_status(200);
    wait_for_usage(&admin, 1, 60).await;
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag")
    );
    let copy = json!({ "copy": { "source": { "bucket": "bkt", "key": "a" }, "bucket": "bkt", "key": "b" } });
    admin.post(&upload).body(parts).send().await.expect_error(403, "QuotaExceeded");
    admin.delete(&upload).send().await.expect_status(204);
    wait_for_uploads(&admin, 0).await;
    for request in [
        admin.put("/bkt/b").body(vec![0; 41]),
        admin.put("/_entangle/v1/o/bkt/b").body(vec![0; 41]),
        admin.put("/bkt/b").header("x-amz-copy-source", "/bkt/a"),
        native(&admin, "POST", "txn", &json!({ "operations": [copy] })),
    ] {
        let refused = request.send().await.expect_error(403, "QuotaExceeded");
        assert!(refused.element("Message").contains("quota of 100 bytes; it stores 60"), "{}", refused.text());
    }
    let rename = json!({ "operations": [copy, { "delete": { "bucket": "bkt", "key": "a" } }] });
    native(&admin, "POST", "txn", &rename).send().await.expect_status(200);
    put("b", 90).await.expect_status(200);
    wait_for_usage(&admin, 1, 90).await;

    // Old versions count, and delete markers do not.
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    admin.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    put("b", 1).await.expect_status(200);
    let last = admin.put("/bkt/b").header("x-entangle-request-id", "once").body(vec![0; 2]);
    let first = last.clone().send().await.expect_status(200);
    admin.delete("/bkt/b").send().await.expect_status(204);
    wait_for_usage(&admin, 3, 93).await;
    put("c", 0).await.expect_error(403, "QuotaExceeded");
    assert_eq!(last.send().await.expect_status(200).header("x-entangle-order"), first.header("x-entangle-order"));
    admin.delete("/bkt/b?versionId=null").send().await.expect_status(204);
    wait_for_usage(&admin, 2, 3).await;
    let metrics =
        send_raw(server.admin, b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n", "GET").await.text();
    for line in [r#"entangle_bucket_bytes{bucket="bkt"} 3"#, r#"entangle_bucket_quota_objects{bucket="bkt"} 3"#] {
        assert!(metrics.lines().any(|found| found == line), "{line} in {metrics}");
    }
    put("c", 0).await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_of_the_ledger_finds_a_principal_that_was_shortened() {
    let (server, admin) = Server::with_bucket().await;
    let (key, role) = ("k".repeat(70), "r".repeat(64));
    let app = add_key(&admin, &key, allow("write:s3://bkt")).await;
    put_role(&admin, &role, json!({ "rights": allow("write:s3://bkt"), "trusted_keys": [key] })).await;
    let job = session(&admin, assume(&app, &role, &[]).send().await);
    job.put("/bkt/one").header("x-entangle-wait", "included").send().await.expect_status(200);
    for (principal, count) in
        [(key.clone(), 1), (format!("role/{role}"), 1), (format!("role/{role}/{key}/job"), 1), ("kkk".to_owned(), 0)]
    {
        let page = admin.get(&format!("/_entangle/v1/log?principal={principal}")).send().await.expect_status(200);
        assert_eq!(parse(&page)["entries"].as_array().unwrap().len(), count, "{principal}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ledger_names_who_wrote_and_the_access_log_who_read_or_was_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("access.log");
    let server = Server::start_with(|config| config.access_log = Some(path.clone())).await;
    let admin = server.client();
    admin.put("/bkt").send().await.expect_status(200);
    let app = add_key(&admin, "app", allow("write:s3://bkt")).await;
    put_role(&admin, "writer", json!({ "rights": allow("write:s3://bkt"), "trusted_keys": ["app"] })).await;
    let job = session(&admin, assume(&app, "writer", &[]).send().await);
    for (client, key) in [(&app, "/bkt/one"), (&job, "/bkt/two"), (&app, "/bkt/three")] {
        tokio::time::sleep(Duration::from_millis(3)).await;
        client.put(key).header("x-entangle-wait", "included").send().await.expect_status(200);
    }
    let log =
        async |query: &str| parse(&admin.get(&format!("/_entangle/v1/log?{query}")).send().await.expect_status(200));
    let column = |page: &Value, field: &str| -> Value {
        page["entries"].as_array().unwrap().iter().map(|entry| entry[field].clone()).collect()
    };
    let all = log("bucket=bkt").await;
    assert_eq!(column(&all, "principal"), json!(["AKTEST", "app", "role/writer/app/job", "app"]));
    let (two, three) = (&all["entries"][2]["time_ms"], &all["entries"][3]["time_ms"]);
    for (query, keys) in [
        ("principal=app".to_owned(), json!(["one", "two", "three"])),
        ("principal=ap".to_owned(), json!([])),
        ("principal=writer".to_owned(), json!([])),
        ("principal=role/writer".to_owned(), json!(["two"])),
        ("principal=role/write".to_owned(), json!([])),
        ("principal=AKTEST".to_owned(), json!(["", "app", "role/writer"])),
        (format!("since_ms={two}&until_ms={three}"), json!(["two"])),
        (format!("principal=app&from={}", log("principal=app&limit=1").await["next"]), json!(["two", "three"])),
    ] {
        assert_eq!(column(&log(&query).await, "key"), keys, "{query}");
    }

    job.get("/bkt/one").send_presigned(60, &[]).await.expect_status(200);
    app.get("/bkt?policy").send().await.expect_status(403);
    admin.with_credentials("gone", "x").get("/bkt/one").send().await.expect_status(403);
    server.stop().await;
    let text = std::fs::read_to_string(path).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for wanted in [
        json!({ "principal": "role/writer/app/job", "operation": "GetObject", "bucket": "bkt", "key": "one", "status": 200 }),
        json!({ "principal": "app", "operation": "GetBucketPolicy", "status": 403, "error": "AccessDenied" }),
        json!({ "principal": null, "access_key": "gone", "path": "/bkt/one", "error": "InvalidAccessKeyId" }),
        json!({ "principal": "app", "operation": "AssumeRole", "source": "127.0.0.1" }),
    ] {
        let has = |line: &Value| wanted.as_object().unwrap().iter().all(|(name, value)| line[name] == *value);
        assert!(lines.iter().any(has), "{wanted} in {text}");
    }
    assert!(!text.contains(job.credentials().2.unwrap()) && !text.contains("Signature"));
}
