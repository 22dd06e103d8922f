//! Undocumented behaviour of AWS that clients rely on. Each test names the client.

use crate::server::Server;

/// Browsers and wget resume a download if the object is unchanged. Otherwise they expect the whole new object.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_goes_on_only_if_nothing_has_changed() {
    let (server, client) = Server::with_bucket().await;
    let tag = client.put("/bkt/k").body("hello").send().await.expect_status(200).header("etag").to_owned();
    let modified = client.head("/bkt/k").send().await.header("last-modified").to_owned();
    let rest = |since: &str| client.get("/bkt/k").header("range", "bytes=3-").header("if-range", since).send();
    for same in [&tag, &modified] {
        assert_eq!(rest(same).await.expect_status(206).text(), "lo");
    }
    client.put("/bkt/k").body("world").send().await.expect_status(200);
    for before in [tag.as_str(), "Wed, 21 Oct 2015 07:28:00 GMT"] {
        assert_eq!(rest(before).await.expect_status(200).text(), "world", "{before}");
    }
    server.stop().await;
}

/// Clients that compute the last byte ask for `bytes=0--1` of an empty object. PDF viewers ask for several ranges at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_that_is_none_is_ignored() {
    let server = Server::start_with(|config| config.domains = vec!["s3.example.com".to_owned()]).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    client.put("/bkt/a&b c").header("x-amz-acl", "public-read").body("hello").send().await.expect_status(200);
    for range in ["bytes=0--1", "bytes=4-2", "bytes=0-0,2-3", "lines=0-1", "bytes=x"] {
        for path in ["/bkt/a&b c", "/_entangle/v1/o/bkt/a&b c"] {
            let got = client.get(path).header("range", range).send().await.expect_status(200);
            assert_eq!((got.text().as_str(), got.header("content-range")), ("hello", ""), "{range}");
        }
        let of_host = client.get("/a&b c").header("host", "bkt.s3.example.com").header("range", range);
        assert_eq!(of_host.send().await.expect_status(200).text(), "hello");
        let strange = client.get("/bkt/a&b c").anonymous().header("range", range);
        assert_eq!(strange.send().await.expect_status(200).text(), "hello");
        let signed = client.get("/bkt/a&b c").query("response-content-type", "text/x");
        let signed = signed.send_presigned(60, &[("range", range)]).await.expect_status(200);
        assert_eq!((signed.text().as_str(), signed.header("content-type")), ("hello", "text/x"));
        client.head("/bkt/a&b c").header("range", range).send().await.expect_status(200);
        client.get("/bkt/none").header("range", range).send().await.expect_error(404, "NoSuchKey");
        client.get("/bkt/none").anonymous().header("range", range).send().await.expect_error(403, "AccessDenied");
        let other = client.with_credentials("AKTEST", "wrong-secret").get("/bkt/a&b c").header("range", range);
        other.send().await.expect_error(403, "SignatureDoesNotMatch");
    }
    server.stop().await;
}

/// The AWS SDKs for JavaScript, Go and Ruby put `x-amz-` headers into the query of the URLs that they sign.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_in_a_signed_url_count() {
    let (server, client) = Server::with_bucket().await;
    let put = |name: &str, value: &str| client.put("/bkt/k").query(name, value).body("hello").send_presigned(60, &[]);
    let put_so = put("x-amz-server-side-encryption", "AES256").await.expect_status(200);
    assert_eq!(put_so.header("x-amz-server-side-encryption"), "AES256");
    put("X-Amz-Meta-Color", "blue").await.expect_status(200);
    assert_eq!(client.head("/bkt/k").send().await.header("x-amz-meta-color"), "blue");
    put("x-amz-tagging", "a=1&b=2").await.expect_status(200);
    assert_eq!(client.get("/bkt/k").send().await.header("x-amz-tagging-count"), "2");
    put("x-amz-storage-class", "GLACIER").await.expect_error(501, "NotImplemented");
    put("x-amz-meta-a", "two\nlines").await.expect_error(400, "InvalidArgument");
    let copy = client.put("/bkt/copy").query("x-amz-copy-source", "/bkt/k").send_presigned(60, &[]).await;
    copy.expect_status(200);
    assert_eq!(client.get("/bkt/copy").send().await.text(), "hello");
    // The JavaScript SDK presigns the checksum of an empty body, and AWS ignores it.
    put("x-amz-checksum-crc32", "AAAAAA==").await.expect_status(200);
    let both =
        client.put("/bkt/k").query("x-amz-sdk-checksum-algorithm", "CRC32").query("x-amz-checksum-crc32", "AAAAAA==");
    both.body("hello").send_presigned(60, &[]).await.expect_status(200);
    server.stop().await;
}

/// Clients that quote every ETag also quote the wildcard.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_star_in_quotes_is_a_star() {
    let (server, client) = Server::with_bucket().await;
    let put = |condition: &str| client.put("/bkt/k").header(condition, "\"*\"").body("x").send();
    put("if-match").await.expect_error(404, "NoSuchKey");
    put("if-none-match").await.expect_status(200);
    put("if-none-match").await.expect_error(412, "PreconditionFailed");
    put("if-match").await.expect_status(200);
    server.stop().await;
}

/// XML writers may use character references and CDATA sections. An unreadable document is refused, so that a narrow rule never applies
/// to all objects.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_counts_or_is_refused() {
    let (server, client) = Server::with_bucket().await;
    for key in ["a&b", "ü", "kept"] {
        client.put(&format!("/bkt/{key}")).body("x").send().await.expect_status(200);
    }
    let delete = |name: &str| {
        client.post("/bkt?delete").body(format!("<Delete><Object><Key>{name}</Key></Object></Delete>")).send()
    };
    assert_eq!(delete("&#252;").await.expect_status(200).elements("Key"), ["ü"]);
    assert_eq!(delete("a&amp;b").await.expect_status(200).elements("Key"), ["a&b"]);
    assert_eq!(delete("<![CDATA[<x>]]>&#x1F600;").await.expect_status(200).elements("Key"), ["<x>\u{1f600}"]);
    let put_rule = |filter: &str| {
        let rule = format!(
            "<ID>logs</ID><Status>Enabled</Status><Filter>{filter}</Filter><Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>"
        );
        client
            .put("/bkt?lifecycle")
            .body(format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>"))
            .send()
    };
    put_rule("logs/").await.expect_error(400, "MalformedXML");
    put_rule("<Prefix><![CDATA[logs/]]></Prefix>").await.expect_status(200);
    assert_eq!(client.get("/bkt?lifecycle").send().await.element("Prefix"), "logs/");
    client.get("/bkt/kept").send().await.expect_status(200);
    server.stop().await;
}

/// s3fs raises `FileExistsError` for `If-None-Match`, and tells by the message that a file has changed while it was read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3fs_reads_which_condition_failed() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("hello").send().await.expect_status(200);
    let copy = || client.put("/bkt/to").header("x-amz-copy-source", "/bkt/k");
    let past = "Wed, 21 Oct 2015 07:28:00 GMT";
    for (request, condition) in [
        (client.put("/bkt/k").header("if-none-match", "*").body("x"), "If-None-Match"),
        (client.put("/bkt/k").header("if-match", "\"no\"").body("x"), "If-Match"),
        (client.delete("/bkt/k").header("if-match", "\"no\""), "If-Match"),
        (client.get("/bkt/k").header("if-match", "\"no\""), "If-Match"),
        (client.get("/bkt/k").header("if-unmodified-since", past), "If-Unmodified-Since"),
        (
            copy().header("x-amz-copy-source-if-match", "\"no\"").header("if-none-match", "*"),
            "x-amz-copy-source-If-Match",
        ),
    ] {
        let refused = request.send().await.expect_error(412, "PreconditionFailed");
        assert_eq!(refused.elements("Condition"), [condition]);
        assert_eq!(refused.element("Message"), "At least one of the pre-conditions you specified did not hold");
    }
    server.stop().await;
}

/// The AWS SDKs for Rust and Go send metadata as UTF-8. Responses encode it as in RFC 2047.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_need_not_be_ascii() {
    let (server, client) = Server::with_bucket().await;
    for (key, sent) in [("/bkt/a", "你好，世界"), ("/bkt/b", "=?UTF-8?B?5L2g5aW977yM5LiW55WM?=")] {
        client.put(key).header("x-amz-meta-greeting", sent).body("x").send().await.expect_status(200);
        let got = client.get(key).send().await.expect_status(200);
        assert_eq!(got.header("x-amz-meta-greeting"), "=?UTF-8?B?5L2g5aW977yM5LiW55WM?=");
    }
    server.stop().await;
}

/// The AWS Common Runtime, by which version 2 of the AWS CLI may send large files, gives all parts of an upload the id of one call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_common_runtime_gives_all_parts_one_id() {
    let (server, client) = Server::with_bucket().await;
    let id = "amz-sdk-invocation-id";
    let upload =
        client.post("/bkt/k?uploads").unsigned_header(id, "one").send().await.expect_status(200).element("UploadId");
    let part = |number: u8, body: &'static str| {
        client
            .put(&format!("/bkt/k?partNumber={number}&uploadId={upload}"))
            .unsigned_header(id, "one")
            .body(body)
            .send()
    };
    let first = part(1, "first").await.expect_status(200);
    let second = part(2, "second").await.expect_status(200);
    let again = part(2, "second").await.expect_status(200);
    assert_ne!(second.header("x-entangle-order"), first.header("x-entangle-order"));
    assert_eq!(
        again.header("x-entangle-order"),
        second.header("x-entangle-order"),
        "a part that is sent again is a retry"
    );
    server.stop().await;
}

/// s5cmd writes a space in `x-amz-copy-source` as `+`, and deletes the source after a move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plus_in_a_copy_source_is_a_space() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/a b").body("space").send().await.expect_status(200);
    client.put("/bkt/a+b").body("plus").send().await.expect_status(200);
    for (source, content) in [("bkt/a+b", "space"), ("/bkt/a%20b", "space"), ("bkt/a%2Bb", "plus")] {
        client.put("/bkt/copy").header("x-amz-copy-source", source).send().await.expect_status(200);
        assert_eq!(client.get("/bkt/copy").send().await.text(), content, "{source}");
        let upload = client.post("/bkt/parts?uploads").send().await.element("UploadId");
        let part = client.put("/bkt/parts?partNumber=1").query("uploadId", &upload);
        let etag = part.header("x-amz-copy-source", source).send().await.expect_status(200).element("ETag");
        assert_eq!(etag, client.head("/bkt/copy").send().await.header("etag"), "{source}");
    }
    server.stop().await;
}
