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
        (client.put("/bkt?replication").body("<ReplicationConfiguration/>"), "mc mirror --watch"),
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
