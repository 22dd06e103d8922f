//! Copies and multipart uploads whose source is in another group.

use client::Client;
use serde_json::json;

use super::{
    GROUPS, Reply, call, call_with, cluster, elements, enable_versioning, key_in, limited, pattern, put_policy,
    request, send,
};

async fn copy(client: &Client, source: &str, destination: &str, headers: &[(&'static str, &str)]) -> Reply {
    let headers = [&[("x-amz-copy-source", source)], headers].concat();
    send(client, request(&format!("PUT /{destination}"), &headers)).await
}

#[tokio::test]
async fn a_copy_takes_bytes_metadata_and_tags_to_another_group() {
    let cluster = cluster().await;
    let client = cluster.client("root-1");
    enable_versioning(&client, "paris").await;
    let described = [("content-type", "image/png"), ("x-amz-meta-colour", "teal"), ("x-amz-tagging", "kind=cat")];
    let mut versions = Vec::new();
    for len in [0, 100, 300_000] {
        let written = send(&client, request("PUT /paris/a b&c", &described).body(pattern(len))).await.ok();
        versions.push(written.header("x-amz-version-id").to_owned());
        // Each copy is the source of the next one.
        let mut source = "paris/a%20b%26c".to_owned();
        let [first, second] = ["eu", "us"].map(|group| format!("wide/{}", key_in(group, "copy")));
        for (destination, group) in [("texas/copy", "us"), ("plain/copy", "root"), (&first, "eu"), (&second, "us")] {
            assert_eq!(copy(&client, &source, destination, &[]).await.ok().group(), cluster.id(group));
            let read = call(&client, &format!("GET /{destination}")).await.ok();
            assert!(read.body == pattern(len), "{destination}: {len}");
            assert_eq!([read.header("content-type"), read.header("x-amz-meta-colour")], ["image/png", "teal"]);
            assert_eq!(read.header("etag"), written.header("etag"));
            assert_eq!(call(&client, &format!("GET /{destination}?tagging")).await.ok().element("Value"), "cat");
            destination.clone_into(&mut source);
        }
    }

    let old = format!("paris/a%20b%26c?versionId={}", versions[1]);
    let replaced = [("x-amz-metadata-directive", "REPLACE"), ("x-amz-tagging-directive", "REPLACE")];
    let copied = copy(&client, &old, "texas/old", &replaced).await.ok();
    assert_eq!(copied.header("x-amz-copy-source-version-id"), versions[1]);
    let read = call(&client, "GET /texas/old").await.ok();
    assert_eq!((read.body.len(), read.header("x-amz-meta-colour"), read.header("x-amz-tagging-count")), (100, "", ""));

    // An encrypted source arrives as plain text, and is encrypted again.
    let encrypted = request("PUT /paris/sealed", &[("x-amz-server-side-encryption", "AES256")]);
    send(&client, encrypted.body(pattern(200_000))).await.ok();
    copy(&client, "paris/sealed", "texas/sealed", &[]).await.ok();
    let read = call(&client, "GET /texas/sealed").await.ok();
    assert!(read.body == pattern(200_000) && read.header("x-amz-server-side-encryption") == "AES256");

    let other_etag = [("x-amz-copy-source-if-match", "\"0\"")];
    copy(&client, "paris/sealed", "texas/never", &other_etag).await.fails(412, "PreconditionFailed");
    copy(&client, "paris/sealed", "texas/old", &[("if-none-match", "*")]).await.fails(412, "PreconditionFailed");
    copy(&client, "paris/missing", "texas/never", &[]).await.fails(404, "NoSuchKey");
    let missing = copy(&client, "missing/key", "texas/never", &[]).await;
    missing.fails(404, "NoSuchBucket");
    assert_eq!(missing.element("BucketName"), "missing");
    call(&client, "GET /texas/never").await.fails(404, "NoSuchKey");
}

#[tokio::test]
async fn the_group_of_the_source_authorizes_a_copy() {
    let cluster = cluster().await;
    let admin = cluster.client("root-1");
    for (key, tags) in [("open/a", "kind=cat"), ("open/b", "kind=secret"), ("closed/a", "kind=cat")] {
        send(&admin, request(&format!("PUT /paris/{key}"), &[("x-amz-tagging", tags)]).body("x")).await.ok();
    }
    let app = limited(&cluster, "root-1", "app", &["read:s3://paris/open/", "write:s3://texas/in/"]);
    copy(&app, "paris/open/b", "texas/in/allowed", &[]).await.ok();
    copy(&app, "paris/open/a", "texas/never", &[]).await.fails(403, "AccessDenied");
    for source in ["paris/closed/a", "paris/closed/missing"] {
        copy(&app, source, "texas/in/never", &[]).await.fails(403, "AccessDenied");
    }
    let upload = call_with(&app, "POST /texas/in/parts?uploads", "").await.ok();
    let part = format!("texas/in/parts?partNumber=1&uploadId={}", upload.element("UploadId"));
    copy(&app, "paris/closed/a", &part, &[]).await.fails(403, "AccessDenied");

    // Only the source's group has this policy. Its conditions see the client's request, and the tags of the source.
    let deny = |action: &str, condition: serde_json::Value| {
        let resource = "arn:aws:s3:::paris/*";
        json!({ "Effect": "Deny", "Principal": "*", "Action": action, "Resource": resource, "Condition": condition })
    };
    let statements = json!([
        deny("s3:GetObject", json!({ "StringEquals": { "s3:ExistingObjectTag/kind": "secret" } })),
        deny("s3:GetObject", json!({ "StringEquals": { "aws:Referer": "banned" } })),
        deny("s3:GetObject", json!({ "NotIpAddress": { "aws:SourceIp": "127.0.0.0/8" } })),
        deny("s3:GetObjectTagging", json!({ "StringEquals": { "aws:Referer": "no-tags" } })),
    ]);
    put_policy(&admin, "paris", statements).await;
    copy(&app, "paris/open/a", "texas/in/allowed", &[]).await.ok();
    copy(&app, "paris/open/b", "texas/in/never", &[]).await.fails(403, "AccessDenied");
    for referer in ["banned", "no-tags"] {
        copy(&app, "paris/open/a", "texas/in/never", &[("referer", referer)]).await.fails(403, "AccessDenied");
    }
    let without_tags = [("referer", "no-tags"), ("x-amz-tagging-directive", "REPLACE")];
    copy(&app, "paris/open/a", "texas/in/allowed", &without_tags).await.ok();

    cluster.json("us-1", &["keys", "update", "app", "--allow", "write:s3://texas/in/"]);
    copy(&app, "paris/open/a", "texas/in/never", &[]).await.fails(403, "AccessDenied");
    assert_eq!(elements(call(&admin, "GET /texas").await.ok().text(), "Key"), ["in/allowed"]);
}

#[tokio::test]
async fn a_multipart_upload_takes_its_parts_through_any_node_and_from_any_group() {
    const PART_LEN: usize = 5 << 20;
    let cluster = cluster().await;
    let [root, eu, us] = GROUPS.map(|group| cluster.client(&format!("{group}-1")));
    let (key, body) = (key_in("us", "movie"), pattern(PART_LEN + 200_000));
    root.put_object("paris", "source", body.slice(PART_LEN - 1000..)).await.unwrap();
    let started = call_with(&root, &format!("POST /wide/{key}?uploads"), "").await.ok();
    let upload = format!("wide/{key}?uploadId={}", started.element("UploadId"));

    let first = call_with(&eu, &format!("PUT /{upload}&partNumber=1"), body.slice(..PART_LEN)).await.ok();
    let second = format!("{upload}&partNumber=2");
    let beyond = [("x-amz-copy-source-range", "bytes=1000-201000")];
    copy(&root, "paris/source", &second, &beyond).await.fails(400, "InvalidArgument");
    let second = copy(&root, "paris/source", &second, &[("x-amz-copy-source-range", "bytes=1000-200999")]).await.ok();
    assert_eq!(elements(call(&eu, &format!("GET /{upload}")).await.ok().text(), "Size"), ["5242880", "200000"]);

    let part = |number: u32, etag: &str| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    let parts = part(1, first.header("etag")) + &part(2, second.element("ETag"));
    let completion = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    let completed = call_with(&root, &format!("POST /{upload}"), completion).await.ok();
    assert_eq!(completed.element("Key"), key, "{completed:?}");
    for client in [&eu, &us] {
        assert!(call(client, &format!("GET /wide/{key}")).await.ok().body == body);
    }

    let started = call_with(&us, "POST /paris/abandoned?uploads", "").await.ok();
    let upload = format!("paris/abandoned?uploadId={}", started.element("UploadId"));
    assert_eq!(call(&root, "GET /paris?uploads").await.ok().element("Key"), "abandoned");
    call(&root, &format!("DELETE /{upload}")).await.ok();
    call(&us, &format!("GET /{upload}")).await.fails(404, "NoSuchUpload");
}
