//! Headers and parameters that are not understood are refused, and those of proxies and applications pass.

use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_header_that_is_not_understood_is_refused_by_every_operation() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("kept").send().await.expect_status(200);
    for (name, value) in [
        ("x-amz-object-lock-event-hold", "ON"),
        ("x-amz-of-the-future", "1"),
        ("x-amz-bucket-namespace", "account-regional"),
        ("x-amz-server-side-encryption-of-the-future", "k"),
        ("x-amz-grant-read", "id=x"),
        ("x-amz-write-offset-bytes", "1"),
        ("x-amz-checksum-md4", "XUFAKrxLKna5cZ2REBfFkg=="),
        ("x-amz-copy-source-range", "bytes=0-1"),
        ("x-amz-meta-snowball-auto-extract", "true"),
        ("x-minio-extract", "true"),
        ("x-minio-source-mtime", "2020-01-01T00:00:00Z"),
    ] {
        for request in [
            client.put("/bkt/k").body("new"),
            client.put("/_entangle/v1/o/bkt/k").body("new"),
            client.put("/bkt/copy").header("x-amz-copy-source", "bkt/k"),
            client.post("/bkt/k?uploads"),
            client.delete("/bkt/k"),
            client.get("/bkt/k"),
            client.get("/bkt"),
        ] {
            let refused = request.header(name, value).send().await.expect_error(501, "NotImplemented");
            assert_eq!(refused.element("Header"), name);
        }
    }
    let presigned = client.put("/bkt/k").query("x-amz-object-lock-event-hold", "ON").send_presigned(60, &[]);
    presigned.await.expect_error(501, "NotImplemented");
    client.delete("/bkt/k").header("x-amz-version-id", "null").send().await.expect_error(501, "NotImplemented");
    let encrypted = client.delete("/bkt/k").header("x-amz-server-side-encryption", "AES256");
    encrypted.send().await.expect_error(400, "InvalidArgument");
    assert_eq!(client.get("/bkt/k").send().await.text(), "kept");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fragment_does_not_replace_the_object() {
    let (server, client) = Server::with_bucket().await;
    let put = |range: &str, body: &'static str| client.put("/bkt/k").header("content-range", range).body(body).send();
    put("bytes 0-4/5", "whole").await.expect_status(200);
    for range in ["bytes 3-4/5", "bytes 0-1/5", "bytes 0-1/*", "bytes 0-4/5", "bytes */5"] {
        put(range, "le").await.expect_error(400, "InvalidRequest");
    }
    assert_eq!(client.get("/bkt/k").send().await.text(), "whole");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_subresource_is_not_taken_for_another_operation() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").send().await.expect_status(200);
    for target in ["/?future", "/bkt?future", "/bkt?versions&future", "/bkt/k?future", "/bkt/k?lambdaArn=a"] {
        client.get(target).send().await.expect_error(501, "NotImplemented");
    }
    for target in ["/bkt/k?futureV2", "/bkt/k?tagging&future", "/bkt/k?legal-hold=1", "/bkt/k?uploadId=a&partNumber=1"]
    {
        client.delete(target).send().await.expect_error(405, "MethodNotAllowed");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_sdks_proxies_and_applications_add_is_accepted() {
    let (server, client) = Server::with_bucket().await;
    for (name, value) in [
        ("traceparent", "00-1-2-01"),
        ("x-amzn-trace-id", "Root=1-2-3"),
        ("x-amz-cf-id", "a"),
        ("x-amz-te", "append-md5"),
        ("x-amz-mfa", "1 2"),
        ("x-amz-meta-server-side-encryption", "AES256"),
        ("x-minio-source-proxy-request", "false"),
    ] {
        for request in [client.put("/bkt/k"), client.get("/bkt/k"), client.get("/bkt"), client.delete("/bkt/k")] {
            let response = request.header(name, value).query("job", "7").query("x-user", "").send().await;
            assert!(response.status < 300, "{name}: {}", response.text());
        }
    }
    client.put("/bkt/k").header("x-amz-acl", "public-read").send().await.expect_status(200);
    for target in ["/bkt/k?1700000000", "/bkt/k?v2", "/bkt/k?utm_source=", "/bkt/k?session=a&location=home"] {
        client.get(target).send().await.expect_status(200);
    }
    client.get("/bkt/k?X-Trace=").send().await.expect_status(200);
    client.delete("/bkt/k?tagging&user_id=").send().await.expect_status(204);
    client.get("/bkt/k?download").anonymous().send().await.expect_status(200);
    server.stop().await;
}
