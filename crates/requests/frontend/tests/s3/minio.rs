//! MinIO's extensions of S3 are served or refused, never ignored.

use serde_json::json;

use crate::principals::{add_key, iam};
use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archives_and_unknown_subresources_are_refused() {
    let (server, client) = Server::with_bucket().await;
    let archive = client.put("/bkt/batch.tar").header("x-amz-meta-snowball-auto-extract", "true").body("tar");
    archive.send().await.expect_error(501, "NotImplemented");
    client.get("/bkt/batch.tar").send().await.expect_error(404, "NoSuchKey");
    for target in ["/bkt?abac", "/bkt/k?annotation"] {
        client.get(target).send().await.expect_error(501, "NotImplemented");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_shows_the_metadata_that_its_caller_may_read() {
    let (server, admin) = Server::with_bucket().await;
    for key in ["closed", "open"] {
        let put = admin.put(&format!("/bkt/{key}")).header("x-amz-meta-my-name", format!("<{key}>"));
        put.header("x-amz-tagging", "a=b%20c").send().await.expect_status(200);
    }
    let rights = iam(&[
        ("Allow", "s3:ListBucket*", "bkt"),
        ("Allow", "s3:GetObject", "bkt/open"),
        ("Allow", "s3:GetObjectVersion", "bkt/open"),
    ]);
    let reader = add_key(&admin, "reader", json!({ "policy": rights })).await;
    for (listing, entry) in [("/bkt?list-type=2", "Contents"), ("/bkt?versions", "Version")] {
        assert!(!admin.get(listing).send().await.expect_status(200).text().contains("<User"));
        let all = admin.get(listing).query("metadata", "true").send().await.expect_status(200);
        assert_eq!(all.elements("X-Amz-Meta-My-Name"), ["<closed>", "<open>"]);
        assert_eq!(all.elements("UserTags"), ["a=b%20c"; 2]);
        let entries = reader.get(listing).query("metadata", "true").send().await.expect_status(200).elements(entry);
        let shown: Vec<_> =
            entries.iter().map(|entry| (entry.contains("My-Name><open>"), entry.contains("<UserTags"))).collect();
        assert_eq!(shown, [(false, false), (true, false)], "{entries:?}");
        assert!(!entries[0].contains("<UserMetadata"));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_feature_names_its_replacement() {
    let (server, client) = Server::with_bucket().await;
    let logging = "<BucketLoggingStatus><LoggingEnabled><TargetBucket>bkt</TargetBucket><TargetPrefix>a</TargetPrefix>\
        </LoggingEnabled></BucketLoggingStatus>";
    for (request, advice) in [
        (client.put("/bkt?logging").body(logging), "--s3-access-log"),
        (client.post("/bkt/k?select&select-type=2").body("<SelectObjectContentRequest/>"), "DuckDB"),
        (client.get("/bkt/k?annotation"), "object tags"),
        (client.put("/bkt/k").header("x-amz-write-offset-bytes", "0"), "UploadPartCopy"),
    ] {
        let message = request.send().await.expect_error(501, "NotImplemented").element("Message");
        assert!(message.contains(advice), "{message}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_deletion_never_succeeds_while_data_stays() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/a/k").send().await.expect_status(200);
    let delete = |target: &str, force: &str| client.delete(target).header("x-minio-force-delete", force).send();
    delete("/bkt/a/", "true").await.expect_error(501, "NotImplemented");
    assert!(delete("/bkt", "true").await.expect_error(409, "BucketNotEmpty").text().contains("x-minio-force-delete"));
    delete("/bkt/a/k", "false").await.expect_status(204);
    delete("/bkt", "true").await.expect_status(204);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_api_is_refused_and_a_bucket_named_minio_works() {
    let (server, client) = Server::with_bucket().await;
    let add_user = || client.put("/minio/admin/v3/add-user");
    assert!(add_user().send().await.expect_error(501, "NotImplemented").text().contains("entangle keys"));
    client.put("/minio").send().await.expect_status(200);
    add_user().header("user-agent", "MinIO madmin-go/3.0.70").send().await.expect_error(501, "NotImplemented");
    add_user().send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acl_in_a_presigned_url_counts_only_for_writes_that_take_one() {
    let (server, client) = Server::with_bucket().await;
    for (method, status, anonymous_status) in [("PUT", 200, 200), ("GET", 200, 200), ("DELETE", 204, 403)] {
        client.request(method, "/bkt/k?X-Amz-Acl=public-read").send_presigned(60, &[]).await.expect_status(status);
        client.get("/bkt/k").anonymous().send().await.expect_status(anonymous_status);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lifecycle_rule_without_days_is_told_what_it_lacks() {
    let (server, client) = Server::with_bucket().await;
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><NoncurrentVersionExpiration>\
        <NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    let refused = client.put("/bkt?lifecycle").body(rules).send().await.expect_error(400, "MalformedXML");
    assert!(refused.element("Message").contains("NoncurrentDays"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plus_in_a_copy_source_of_the_javascript_sdk_is_a_plus() {
    let (server, client) = Server::with_bucket().await;
    for (agent, key) in [("MinIO (linux; x64) minio-js/8.0.7", "a+b"), ("other", "a b")] {
        client.put(&format!("/bkt/{key}")).body(key).send().await.expect_status(200);
        let copy = client.put("/bkt/copy").header("x-amz-copy-source", "bkt/a+b");
        copy.header("user-agent", agent).send().await.expect_status(200);
        assert_eq!(client.get("/bkt/copy").send().await.text(), key);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_have_the_form_that_the_sdks_need() {
    let (server, client) = Server::with_bucket().await;
    let put = client.put("/bkt/k").send().await.expect_status(200);
    assert_eq!(
        client.put("/bkt/copy").header("x-amz-copy-source", "bkt/k").send().await.header("etag"),
        put.header("etag")
    );
    let upload = client.post("/bkt/k?uploads").send().await.element("UploadId");
    client.put("/bkt/k?partNumber=7").query("uploadId", &upload).send().await.expect_status(200);
    assert_eq!(client.get("/bkt/k").query("uploadId", &upload).send().await.element("NextPartNumberMarker"), "7");
    let encryption = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
        <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    client.put("/bkt?encryption").body(encryption).send().await.expect_status(200);
    let unfiltered = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration><Days>9</Days></Expiration>\
        </Rule></LifecycleConfiguration>";
    for (agent, bucket_keys, status) in [("MinIO (Linux; amd64) minio-java/8.5.17", 0, 200), ("other", 1, 400)] {
        let read = client.get("/bkt?encryption").header("user-agent", agent).send().await.expect_status(200);
        assert_eq!(read.elements("BucketKeyEnabled").len(), bucket_keys);
        client.put("/bkt?lifecycle").header("user-agent", agent).body(unfiltered).send().await.expect_status(status);
    }
    server.stop().await;
}
