//! Signature Version 2, the `Date` header in Version 4, and `+` in signed paths.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::client::{Answer, Client, Request, http_date, send_raw, unix_now};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

pub(crate) fn sign_v2(text: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET_KEY.as_bytes());
    BASE64.encode(hmac::sign(&key, text.as_bytes()))
}

/// A request without other signed headers than `Date`.
fn with_header(client: &Client, method: &str, resource: &str, skew_secs: i64) -> Request {
    let date = http_date(unix_now() + skew_secs);
    let signature = sign_v2(&format!("{method}\n\n\n{date}\n{resource}"));
    client
        .request(method, resource)
        .anonymous()
        .header("date", date)
        .header("authorization", format!("AWS {ACCESS_KEY}:{signature}"))
}

/// `signed` is the string to sign after the date.
fn presigned(request: Request, method: &str, signed: &str, lifetime: i64) -> Request {
    let expires = (unix_now() + lifetime).to_string();
    let signature = sign_v2(&format!("{method}\n\n\n{expires}\n{signed}"));
    request.anonymous().query("AWSAccessKeyId", ACCESS_KEY).query("Expires", &expires).query("Signature", &signature)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_2_is_verified_in_headers_and_urls() {
    let (server, client) = Server::with_bucket().await;
    with_header(&client, "PUT", "/bkt/k", 0).body("hello").send().await.expect_status(200);
    with_header(&client, "GET", "/bkt/k?acl", 0).send().await.expect_status(200);
    with_header(&client, "GET", "/bkt/k", -1000).send().await.expect_error(403, "RequestTimeTooSkewed");
    assert_eq!(presigned(client.get("/bkt/k"), "GET", "/bkt/k", 600).send().await.text(), "hello");
    presigned(client.get("/bkt"), "GET", "/bkt/", 600).send().await.expect_status(200);
    presigned(client.get("/bkt/k"), "GET", "/bkt/k", -5).send().await.expect_error(403, "AccessDenied");
    let put = client.put("/bkt/meta").query("x-amz-meta-a", "1");
    presigned(put, "PUT", "x-amz-meta-a:1\n/bkt/meta", 600).send().await.expect_status(200);
    assert_eq!(client.head("/bkt/meta").send().await.header("x-amz-meta-a"), "1");
    for changed in [
        client.put("/bkt/other"),
        client.put("/bkt/k?legal-hold"),
        client.put("/bkt/k").query("x-amz-acl", "public-read"),
        client.put("/bkt/k").header("x-amz-copy-source", "/bkt/meta"),
        client.put("/bkt/k").query("content-type", "text/html"),
    ] {
        presigned(changed, "PUT", "/bkt/k", 600).send().await.expect_error(403, "SignatureDoesNotMatch");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_signed_parameter_of_version_2_can_be_removed_or_ignored() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("hello").send().await.expect_status(200);
    let disposition = |value: &str| {
        let request = client.get("/bkt/k").query("response-content-disposition", value);
        presigned(request, "GET", &format!("/bkt/k?response-content-disposition={value}"), 600)
    };
    disposition("attachment; filename=R&D.txt").send().await.expect_status(200);
    disposition("attachment&versionId=older").send().await.expect_error(400, "InvalidArgument");
    let with_checksum = |value: &str, body: &'static str| {
        let request = client.put("/bkt/new").query("x-amz-checksum-crc32", value).body(body);
        presigned(request, "PUT", &format!("x-amz-checksum-crc32:{value}\n/bkt/new"), 600)
    };
    with_checksum("NhCmhg==\nx-amz-tagging:a=b", "hello").send().await.expect_error(400, "InvalidArgument");
    with_checksum("NhCmhg==", "other").send().await.expect_error(400, "BadDigest");
    client.head("/bkt/new").send().await.expect_status(404);
    with_checksum("NhCmhg==", "hello").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_2_opens_neither_native_routes_nor_stale_reads() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").send().await.expect_status(200);
    for route in ["/_entangle/v1/keys", "/_entangle/v1/o/bkt/k"] {
        with_header(&client, "GET", route, 0).send().await.expect_error(400, "InvalidRequest");
    }
    let stale = with_header(&client, "GET", "/bkt/k", 0).header("x-entangle-read", "stale");
    stale.send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_2_can_be_turned_off() {
    let server = Server::start_with(|config| config.signature_v2 = false).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    with_header(&client, "GET", "/bkt", 0).send().await.expect_error(400, "InvalidRequest");
    presigned(client.get("/bkt"), "GET", "/bkt", 600).send().await.expect_error(400, "InvalidRequest");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_4_takes_its_time_from_date_too() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").dated().body("x").send().await.expect_status(200);
    client.get("/bkt/k").dated().skewed(1000).send().await.expect_error(403, "RequestTimeTooSkewed");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plus_in_a_path_means_what_was_signed() {
    let (server, client) = Server::with_bucket().await;
    for key in ["a b", "a+b"] {
        client.put(&format!("/bkt/{key}")).header("x-amz-acl", "public-read").body(key).send().await.expect_status(200);
    }
    let with_plus = async |wire: Vec<u8>| -> Answer {
        let wire = String::from_utf8(wire).unwrap().replacen("/a%20b", "/a+b", 1).replacen("/a%2Bb", "/a+b", 1);
        send_raw(server.address, wire.as_bytes(), "GET").await
    };
    for key in ["a b", "a+b"] {
        let get = client.get(&format!("/bkt/{key}"));
        assert_eq!(with_plus(get.clone().into_wire()).await.text(), key);
        assert_eq!(with_plus(get.clone().into_presigned_wire(600, &[])).await.text(), key);
        assert_eq!(with_plus(get.anonymous().into_wire()).await.text(), "a+b");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_2_admits_only_the_unsigned_parameters_of_its_operation() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").send().await.expect_status(200);
    let upload = format!("/bkt/k?uploadId={}", client.post("/bkt/k?uploads").send().await.element("UploadId"));
    for (signed, own, foreign) in [
        ("/", "max-buckets=1&prefix=b", "delimiter=/"),
        ("/bkt", "list-type=2&prefix=k&start-after=a&encoding-type=url", "key-marker=a"),
        ("/bkt?versions", "key-marker=a&max-keys=1", "list-type=2"),
        ("/bkt?uploads", "max-uploads=1", "max-keys=1"),
        ("/bkt?location", "", "prefix=a"),
        ("/bkt/k", "", "max-keys=1"),
        (&upload, "max-parts=1", "prefix=a"),
    ] {
        let link = |added: &str| {
            let separator = if signed.contains('?') { '&' } else { '?' };
            presigned(client.get(&format!("{signed}{separator}{added}")), "GET", signed, 600)
        };
        link(own).send().await.expect_status(200);
        for added in [foreign, "events=s3:ObjectCreated:*", "metadata=true", "of-the-future=1"] {
            let refused = link(added).send().await.expect_error(403, "AccessDenied");
            assert!(refused.element("Message").contains(added.split('=').next().unwrap()), "{signed} {added}");
        }
    }
    with_header(&client, "GET", "/bkt", 0).query("metadata", "true").send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_headers_of_cdns_break_no_signature_and_are_not_stored() {
    let (server, client) = Server::with_bucket().await;
    let added =
        ["x-amz-cf-id", "x-amz-cf-pop", "x-amzn-trace-id", "cf-ray", "cdn-loop", "fastly-ff", "akamai-origin-hop"];
    let behind_cdn =
        |request| added.iter().fold(request, |request: Request, name| request.unsigned_header(name, "edge"));
    for (method, target) in [("PUT", "/bkt/k"), ("GET", "/bkt/k"), ("GET", "/bkt?location")] {
        let request = behind_cdn(client.request(method, target));
        request.clone().send().await.expect_status(200);
        request.clone().send_presigned(600, &[]).await.expect_status(200);
        presigned(request.clone(), method, target, 600).send().await.expect_status(200);
        let signed = format!("x-amz-cf-id:edge\nx-amz-cf-pop:edge\n{target}");
        presigned(request.clone(), method, &signed, 600).send().await.expect_status(200);
        request.send_presigned(600, &[("x-amz-acl", "public-read")]).await.expect_error(403, "AccessDenied");
    }
    assert!(client.head("/bkt/k").send().await.headers.values().all(|value| value != "edge"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_2_admits_and_ignores_what_sdks_add() {
    let (server, client) = Server::with_bucket().await;
    let put = client.put("/bkt/k?Cache-Control=no-store&Content-Disposition=inline").body("whole");
    presigned(put, "PUT", "/bkt/k", 600).send().await.expect_status(200);
    let read = presigned(client.get("/bkt/k").query("Range", "bytes=0-0"), "GET", "/bkt/k", 600).send().await;
    assert_eq!(read.expect_status(200).text(), "whole");
    let read = with_header(&client, "GET", "/bkt/k", 0).query("x-id", "GetObject").send().await.expect_status(200);
    assert_eq!(read.header("cache-control"), "");
    with_header(&client, "GET", "/", 0).query("x-id", "ListBuckets").send().await.expect_status(200);
    server.stop().await;
}
