//! Requests under a host name that is not a configured domain.

use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn virtual_hosted_requests_are_refused_with_advice() {
    let (server, client) = Server::with_bucket().await;
    for (domain, request) in [
        ("localhost", client.put("/folder/")),
        ("s3.example.com", client.put("/folder/")),
        ("example.com", client.put("/folder/").header("content-type", "application/x-directory")),
        ("example.com", client.put("/folder/").header("x-amz-checksum-crc32", "AAAAAA==")),
        ("example.com", client.put("/empty?x-id=PutObject")),
        ("example.com", client.delete("/bkt?x-id=DeleteObject")),
        ("example.com", client.get("/?list-type=2")),
        ("example.com", client.get("/?delimiter=/")),
        ("example.com", client.put("/")),
    ] {
        let answer =
            request.header("host", format!("bkt.{domain}:9000")).send().await.expect_error(400, "InvalidRequest");
        assert!(answer.element("Message").contains(&format!("--s3-domain {domain}.")), "{}", answer.text());
    }
    let nested = client.put("/dir/file").header("host", "bkt.example.com").body("x").send().await;
    let nested = nested.expect_error(404, "NoSuchBucket");
    assert!(nested.element("Message").contains("--s3-domain example.com."), "{}", nested.text());
    assert_eq!(nested.element("BucketName"), "dir");
    assert_eq!(client.get("/").send().await.elements("Name"), ["bkt"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn path_style_requests_work_under_any_name() {
    let server = Server::start_with(|config| config.domains = vec!["bkt.localhost".to_owned()]).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    // The first label of the last two names is a bucket's name too.
    for host in ["storage", "s3.example.com", "other.localhost", "[::1]:9000", "bkt.example.com", "bkt.localhost"] {
        for (method, target, status) in [
            ("PUT", "/new/", 200),
            ("PUT", "/new/dir/", 200),
            ("GET", "/new?list-type=2", 200),
            ("GET", "/?x-id=ListBuckets", 200),
            ("DELETE", "/new/dir/", 204),
            ("DELETE", "/new/", 204),
        ] {
            assert_eq!(
                client.request(method, target).header("host", host).send().await.status,
                status,
                "{method} {host}{target}"
            );
        }
    }
    let typed = client.put("/typed/").header("content-type", "application/octet-stream");
    typed.header("host", "bkt.example.com").send().await.expect_status(200);
    server.stop().await;
}
