//! The fields that error documents have besides their code and message.

use aws_lc_rs::digest;

use crate::client::{Answer, hex};
use crate::server::{ACCESS_KEY, Server};

#[track_caller]
fn expect_fields(answer: Answer, (status, code): (u16, &str), fields: &[(&str, &str)]) {
    let answer = answer.expect_error(status, code);
    for (name, value) in fields {
        assert_eq!(answer.elements(name), [*value], "{name} in {}", answer.text());
    }
    assert!(!answer.element("HostId").is_empty());
    assert!(!answer.headers.keys().any(|name| name.starts_with("entangle-")), "{:?}", answer.headers);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_what_they_are_about() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/empty").send().await.expect_status(200);
    let (long, zeros) = (format!("/bkt/{}", "k".repeat(1025)), "AAAAAAAAAAAAAAAAAAAAAA==");
    let put = || client.put("/bkt/k").body("x");
    for (request, error, fields) in [
        (
            client.get("/bkt/empty").header("range", "bytes=0-99"),
            (416, "InvalidRange"),
            &[("ActualObjectSize", "0"), ("RangeRequested", "bytes=0-99")][..],
        ),
        (
            client.get("/bkt/empty?partNumber=2"),
            (416, "InvalidPartNumber"),
            &[("PartNumberRequested", "2"), ("ActualPartCount", "1")],
        ),
        (client.get("/bkt/a<&\u{1}"), (404, "NoSuchKey"), &[("Key", "a<&\u{fffd}")]),
        (put().header("if-match", "\"a\""), (404, "NoSuchKey"), &[("Key", "k")]),
        (client.put("/bkt/k").header("x-amz-copy-source", "bkt/source"), (404, "NoSuchKey"), &[("Key", "source")]),
        (
            client.put("/bkt/k").header("x-amz-copy-source", "other/source"),
            (404, "NoSuchBucket"),
            &[("BucketName", "other")],
        ),
        (client.get("/bkt/k?versionId=null"), (404, "NoSuchVersion"), &[("Key", "k"), ("VersionId", "null")]),
        (client.get("/missing/k").anonymous(), (404, "NoSuchBucket"), &[("BucketName", "missing")]),
        (client.put("/UPPER"), (400, "InvalidBucketName"), &[("BucketName", "UPPER")]),
        (client.delete("/bkt"), (409, "BucketNotEmpty"), &[("BucketName", "bkt")]),
        (client.get("/bkt?policy"), (404, "NoSuchBucketPolicy"), &[("BucketName", "bkt")]),
        (client.get("/bkt/k?uploadId=gone"), (404, "NoSuchUpload"), &[("UploadId", "gone")]),
        (client.put(&long), (400, "KeyTooLongError"), &[("Size", "1025"), ("MaxSizeAllowed", "1024")]),
        (client.delete("/bkt/k?acl"), (405, "MethodNotAllowed"), &[("Method", "DELETE"), ("ResourceType", "OBJECT")]),
        (
            client.get("/bkt?max-keys=-1"),
            (400, "InvalidArgument"),
            &[("ArgumentName", "max-keys"), ("ArgumentValue", "-1")],
        ),
        (
            put().header("content-md5", zeros),
            (400, "BadDigest"),
            &[("ExpectedDigest", zeros), ("CalculatedDigest", "ndTkYSaMgDT1yFZOFVxnpg==")],
        ),
        (
            put().header("x-amz-storage-class", "COLD"),
            (400, "InvalidStorageClass"),
            &[("StorageClassRequested", "COLD")],
        ),
        (put().unsigned_header("x-amz-acl", "private"), (403, "AccessDenied"), &[("HeadersNotSigned", "x-amz-acl")]),
        (put().skewed(3600), (403, "RequestTimeTooSkewed"), &[("MaxAllowedSkewMilliseconds", "900000")]),
        (client.with_credentials("NOBODY", "x").get("/"), (403, "InvalidAccessKeyId"), &[("AWSAccessKeyId", "NOBODY")]),
    ] {
        expect_fields(request.send().await, error, fields);
    }
    let expired = client.get("/bkt/empty").skewed(-120).send_presigned(60, &[]).await;
    assert!(expired.element("Expires") < expired.element("ServerTime"), "{}", expired.text());
    expect_fields(expired, (403, "AccessDenied"), &[("X-Amz-Expires", "60")]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_completion_names_its_part() {
    let (server, client) = Server::with_bucket().await;
    let upload = client.post("/bkt/k?uploads").send().await.expect_status(200).element("UploadId");
    let mut tag = String::new();
    for number in 1..=2 {
        let part = client.put(&format!("/bkt/k?partNumber={number}&uploadId={upload}")).body("small");
        tag = part.send().await.expect_status(200).header("etag").replace('"', "");
    }
    let complete = |first: &str| {
        let part = |number, tag: &str| format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
        let parts = format!("<CompleteMultipartUpload>{}{}</CompleteMultipartUpload>", part(1, first), part(2, &tag));
        client.post(&format!("/bkt/k?uploadId={upload}")).body(parts).send()
    };
    let too_small = [("PartNumber", "1"), ("ETag", &tag), ("ProposedSize", "5"), ("MinSizeAllowed", "5242880")];
    expect_fields(complete(&tag).await, (400, "EntityTooSmall"), &too_small);
    let invalid = [("PartNumber", "1"), ("ETag", "other"), ("UploadId", &upload)];
    expect_fields(complete("other").await, (400, "InvalidPart"), &invalid);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_error_shows_what_was_signed_without_secrets() {
    let (server, client) = Server::with_bucket().await;
    let changed =
        client.get("/bkt?list-type=2").header("accept-encoding", "identity").unsigned_header("accept-encoding", "gzip");
    let answer = changed.send().await.expect_error(403, "SignatureDoesNotMatch");
    let canonical = answer.element("CanonicalRequest");
    assert!(canonical.starts_with("GET\n/bkt\nlist-type=2\naccept-encoding:identity,gzip\nhost:"), "{canonical}");
    let hash = hex(digest::digest(&digest::SHA256, canonical.as_bytes()).as_ref());
    assert_eq!(answer.element("StringToSign").lines().last(), Some(hash.as_str()));
    assert!(answer.element("CanonicalRequestBytes").starts_with("47 45 54 0a"));
    assert_eq!(
        (answer.element("AWSAccessKeyId").as_str(), answer.element("SignatureProvided").len()),
        (ACCESS_KEY, 64)
    );

    let wrong = client.with_credentials(ACCESS_KEY, "wrong").get("/bkt/k").header("cookie", "session=hunter2");
    let wrong = wrong.header("x-origin-secret", "hunter2").header("x-amzn-oidc-accesstoken", "hunter2");
    let answer = wrong.header("x-amz-server-side-encryption-customer-key", "hunter2").send().await;
    let answer = answer.expect_error(403, "SignatureDoesNotMatch");
    assert!(answer.element("CanonicalRequest").contains("\ncookie:REDACTED\n"));
    assert!(!answer.text().contains("hunter2") && !answer.text().contains("68 75 6e 74"), "{}", answer.text());
    server.stop().await;
}
