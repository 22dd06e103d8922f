//! Authorization of anonymous clients and denied access keys, and attempts to get around it.

use node::Secret;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::client::{Client, Request, read_answer, send_raw};
use crate::server::Server;

/// A statement for every principal, on the bucket and its objects. `more` adds fields.
pub(crate) fn statement(effect: &str, actions: &str, more: &str) -> String {
    format!(
        r#"{{"Effect":"{effect}","Principal":"*","Action":[{actions}],"Resource":["arn:aws:s3:::bkt","arn:aws:s3:::bkt/*"]{more}}}"#
    )
}

pub(crate) fn policy(statements: &[String]) -> String {
    format!(r#"{{"Version":"2012-10-17","Statement":[{}]}}"#, statements.join(","))
}

fn block(switch: &str) -> String {
    format!("<PublicAccessBlockConfiguration><{switch}>true</{switch}></PublicAccessBlockConfiguration>")
}

/// A bucket with one public object and one private object.
async fn furnish(client: &Client) {
    client.put("/bkt/open").header("x-amz-acl", "public-read").body("open").send().await.expect_status(200);
    client.put("/bkt/shut").body("shut").send().await.expect_status(200);
}

async fn second_key(server: &Server) -> Client {
    let secret = "another-secret-of-the-tests";
    server.node.put_access_key("", "AKOTHER", &Secret::new(secret.to_owned()), "tests").await.unwrap();
    server.client().with_credentials("AKOTHER", secret)
}

/// The requests to try, in the order of the columns below.
fn attempts(client: &Client) -> [Request; 9] {
    [
        client.get("/bkt/open"),
        client.get("/bkt/shut"),
        client.get("/bkt/none"),
        client.get("/bkt?list-type=2"),
        client.get("/bkt?versions"),
        client.put("/bkt/new").body("x"),
        client.delete("/bkt/gone"),
        client.get("/bkt/open?acl"),
        client.get("/bkt?policy"),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_clients_may_do_what_is_allowed_to_everyone() {
    let (server, client) = Server::with_bucket().await;
    furnish(&client).await;
    let read = statement("Allow", r#""s3:GetObject""#, "").replace(r#""arn:aws:s3:::bkt","#, "");
    let list = statement("Allow", r#""s3:ListBucket""#, "").replace(r#","arn:aws:s3:::bkt/*""#, "");
    let all = statement("Allow", r#""s3:*""#, "");
    let no_reads = statement("Deny", r#""s3:GetObject""#, "");
    let (allow_read, allow_list) = (policy(std::slice::from_ref(&read)), policy(&[read.clone(), list]));
    let (allow_all, but_reads) = (policy(std::slice::from_ref(&all)), policy(&[all, no_reads]));
    // Columns: open, shut, none, list, versions, put, delete, ?acl, ?policy.
    for (acl, policy, switch, expected) in [
        ("private", "", "", [200, 403, 403, 403, 403, 403, 403, 403, 403]),
        ("public-read", "", "", [200, 403, 404, 200, 200, 403, 403, 403, 403]),
        ("public-read-write", "", "", [200, 403, 404, 200, 200, 200, 403, 403, 403]),
        ("public-read-write", "", "IgnorePublicAcls", [403; 9]),
        ("public-read-write", "", "RestrictPublicBuckets", [200, 403, 404, 200, 200, 200, 403, 403, 403]),
        ("private", &allow_read, "", [200, 200, 403, 403, 403, 403, 403, 403, 403]),
        ("private", &allow_list, "", [200, 200, 404, 200, 403, 403, 403, 403, 403]),
        ("private", &allow_all, "", [200, 200, 404, 200, 200, 200, 204, 200, 403]),
        ("private", &allow_all, "IgnorePublicAcls", [200, 200, 404, 200, 200, 200, 204, 200, 403]),
        ("private", &allow_all, "RestrictPublicBuckets", [200, 403, 403, 403, 403, 403, 403, 403, 403]),
        ("public-read", &but_reads, "", [403, 403, 403, 200, 200, 200, 204, 200, 403]),
    ] {
        client.put("/bkt?acl").header("x-amz-acl", acl).send().await.expect_status(200);
        match policy {
            "" => client.delete("/bkt?policy").send().await.expect_status(204),
            text => client.put("/bkt?policy").body(text).send().await.expect_status(204),
        };
        match switch {
            "" => client.delete("/bkt?publicAccessBlock").send().await.expect_status(204),
            switch => client.put("/bkt?publicAccessBlock").body(block(switch)).send().await.expect_status(200),
        };
        let mut got = [0; 9];
        for (status, attempt) in got.iter_mut().zip(attempts(&client)) {
            *status = attempt.anonymous().send().await.status;
        }
        assert_eq!(got, expected, "ACL {acl}, policy {policy}, block {switch}");
        // An access key may do all of it, except what is denied to everyone.
        let denied = policy.contains("Deny");
        for (attempt, reads) in attempts(&client).into_iter().zip([true, true, true].into_iter().chain([false; 6])) {
            let answer = attempt.send().await;
            assert_eq!(answer.status == 403, denied && reads, "{}", answer.text());
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_reads_are_reads_like_others() {
    let (server, client) = Server::with_bucket().await;
    furnish(&client).await;
    let get = || client.get("/bkt/open").anonymous();
    let whole = get().send().await.expect_status(200);
    assert_eq!((whole.text().as_str(), whole.header("content-length")), ("open", "4"));
    let tag = whole.header("etag").to_owned();
    assert_eq!(get().header("range", "bytes=1-2").send().await.expect_status(206).text(), "pe");
    get().header("range", "bytes=9-").send().await.expect_error(416, "InvalidRange");
    get().header("if-none-match", tag.as_str()).send().await.expect_status(304);
    get().header("if-match", "\"x\"").send().await.expect_error(412, "PreconditionFailed");
    assert_eq!(client.head("/bkt/open").anonymous().send().await.expect_status(200).header("etag"), tag);
    // Conditions and ranges reveal nothing about a private object.
    let shut = || client.get("/bkt/shut").anonymous();
    shut().header("if-match", "\"x\"").send().await.expect_error(403, "AccessDenied");
    shut().header("range", "bytes=9-").send().await.expect_error(403, "AccessDenied");
    client.head("/bkt/shut").anonymous().send().await.expect_status(403);
    client.head("/bkt").anonymous().send().await.expect_status(403);
    client.head("/none").anonymous().send().await.expect_status(404);
    client.get("/none/k").anonymous().send().await.expect_error(404, "NoSuchBucket");
    // An anonymous listing does not reveal the access keys of writers.
    client.post("/bkt/up?uploads").send().await.expect_status(200);
    client.put("/bkt?acl").header("x-amz-acl", "public-read").send().await.expect_status(200);
    let uploads = client.get("/bkt?uploads").anonymous().send().await.expect_status(200);
    assert!(uploads.elements("Key") == ["up"] && !uploads.text().contains("AKTEST"), "{}", uploads.text());
    client.put("/bkt?acl").header("x-amz-acl", "private").send().await.expect_status(200);
    // An overwritten object is private again, and so is a deleted one.
    client.put("/bkt/open").body("new").send().await.expect_status(200);
    get().send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_writes_are_writes_like_others() {
    let server = Server::start().await;
    let client = server.client();
    client.put("/bkt").header("x-amz-acl", "public-read-write").send().await.expect_status(200);
    let put = |key: &str| client.put(&format!("/bkt/{key}")).anonymous();
    let written = put("a").header("content-type", "text/x").body("hello").send().await.expect_status(200);
    assert!(!written.header("x-entangle-receipt").is_empty());
    assert_eq!(client.get("/bkt/a").send().await.expect_status(200).text(), "hello");
    put("a").header("if-none-match", "*").body("x").send().await.expect_error(412, "PreconditionFailed");
    put("b").header("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==").body("x").send().await.expect_error(400, "BadDigest");
    // The bucket lets everyone write, and nothing more.
    client.get("/bkt/a").anonymous().send().await.expect_error(403, "AccessDenied");
    client.put("/bkt/a?acl").anonymous().header("x-amz-acl", "public-read").send().await.expect_status(403);
    put("b").header("x-amz-copy-source", "/bkt/a").send().await.expect_error(403, "AccessDenied");
    client.post("/bkt/b?uploads").anonymous().send().await.expect_error(403, "AccessDenied");
    client.post("/bkt?delete").anonymous().body("<Delete/>").send().await.expect_error(403, "AccessDenied");
    client.put("/bkt?versioning").anonymous().body("<x/>").send().await.expect_error(403, "AccessDenied");
    client.put("/other").anonymous().send().await.expect_error(403, "AccessDenied");
    client.get("/").anonymous().send().await.expect_error(403, "AccessDenied");
    client.delete("/bkt").anonymous().send().await.expect_error(403, "AccessDenied");
    client.get("/bkt/b").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_trick_opens_what_is_shut() {
    let server = Server::start_with(|config| config.domains = vec!["s3.test".to_owned()]).await;
    let client = server.client();
    client.put("/bkt").header("x-amz-acl", "public-read-write").send().await.expect_status(200);
    client.put("/vault").send().await.expect_status(200);
    furnish(&client).await;
    client.put("/vault/shut").body("shut").send().await.expect_status(200);
    for (method, target, host, headers) in [
        ("GET", "/bkt/../vault/shut", "x", ""),
        ("GET", "/bkt/%2e%2e/vault/shut", "x", ""),
        ("GET", "/bkt/..%2fvault%2fshut", "x", ""),
        ("GET", "/bkt%2f..%2fvault/shut", "x", ""),
        ("GET", "//vault/shut", "x", ""),
        ("GET", "/vault%2fshut", "x", ""),
        ("GET", "/bkt/open/../shut", "x", ""),
        ("GET", "/bkt/./shut", "x", ""),
        ("GET", "/vault/shut", "bkt.s3.test", ""),
        ("GET", "/../vault/shut", "bkt.s3.test", ""),
        ("GET", "/shut", "vault.s3.test", ""),
        ("GET", "/bkt/shut?versionId=null", "x", ""),
        ("GET", "/bkt/shut?partNumber=1", "x", ""),
        ("GET", "/bkt/shut?attributes", "x", "x-amz-object-attributes: ETag\r\n"),
        ("GET", "/bkt/open?attributes", "x", "x-amz-object-attributes: ETag\r\n"),
        ("GET", "/bkt/shut?X-Amz-Signature=", "x", ""),
        ("GET", "/bkt/shut", "x", "authorization: \r\n"),
        ("GET", "/bkt/shut", "x", "x-http-method-override: HEAD\r\n"),
        ("GET", "/bkt/open?tagging", "x", ""),
        ("GET", "/bkt?policy", "x", ""),
        ("GET", "/vault?list-type=2", "x", "x-forwarded-for: 127.0.0.1\r\n"),
        ("GET", "/vault?list-type=2", "bkt.s3.test", ""),
        ("PUT", "/bkt/copy", "x", "x-amz-copy-source: /vault/shut\r\n"),
        ("PUT", "/bkt/copy?partNumber=1&uploadId=1", "x", "x-amz-copy-source: /vault/shut\r\n"),
        ("PUT", "/bkt?acl", "x", "x-amz-acl: public-read\r\n"),
        ("PUT", "/bkt/shut?acl", "x", "x-amz-acl: public-read\r\n"),
        ("PUT", "/bkt/shut?acl&x-amz-acl=public-read", "x", ""),
        ("PUT", "/vault/new", "x", ""),
        ("DELETE", "/bkt/open", "x", ""),
        ("GET", "/_entangle/v1/status", "x", ""),
        ("GET", "/_entangle/v1/keys", "x", ""),
        ("POST", "/_entangle/v1/keys", "x", ""),
        ("GET", "/%5fentangle/v1/keys", "x", ""),
        ("GET", "/bkt/../_entangle/v1/keys", "x", ""),
        ("GET", "/_entangle/v1/receipt/bkt/open", "x", ""),
    ] {
        let wire = format!(
            "{method} {target} HTTP/1.1\r\nhost: {host}\r\n{headers}content-length: 0\r\nconnection: close\r\n\r\n"
        );
        let answer = send_raw(server.address, wire.as_bytes(), method).await;
        let text = answer.text();
        // The rest of the document only repeats the client's request.
        let told = text.split("<Resource>").next().unwrap_or_default();
        let is_told = ["shut", "AKTEST", "<ETag>"].iter().any(|secret| told.contains(secret));
        assert!([400, 403, 404, 501].contains(&answer.status) && !is_told, "{wire}{} {text}", answer.status);
    }
    assert_eq!(client.get("/bkt/shut").send().await.expect_status(200).text(), "shut");
    client.get("/bkt/copy").send().await.expect_error(404, "NoSuchKey");
    client.get("/bkt/shut").anonymous().send().await.expect_error(403, "AccessDenied");
    // Within a bucket, that path is an ordinary key.
    client.put("/bkt/../vault/shut").header("x-amz-acl", "public-read").body("other").send().await.expect_status(200);
    assert_eq!(client.get("/bkt/../vault/shut").anonymous().send().await.expect_status(200).text(), "other");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_that_is_wrong_is_not_taken_for_none() {
    let (server, client) = Server::with_bucket().await;
    furnish(&client).await;
    client.get("/bkt/open").anonymous().send().await.expect_status(200);
    let wrong = client.with_credentials("AKTEST", "wrong-secret");
    wrong.get("/bkt/open").send().await.expect_error(403, "SignatureDoesNotMatch");
    let unknown = client.with_credentials("AKNOBODY", "wrong-secret");
    unknown.get("/bkt/open").send().await.expect_error(403, "InvalidAccessKeyId");
    unknown.get("/bkt/open").send_presigned(60, &[]).await.expect_error(403, "InvalidAccessKeyId");
    let late = client.get("/bkt/open").skewed(-120);
    late.send_presigned(60, &[]).await.expect_error(403, "AccessDenied");
    let header = client.get("/bkt/open").unsigned_header("x-amz-acl", "public-read");
    header.send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_denied_to_an_access_key_binds_it_and_no_other() {
    let (server, client) = Server::with_bucket().await;
    furnish(&client).await;
    client.put("/free").send().await.expect_status(200);
    let other = second_key(&server).await;
    let upload = other.post("/free/up?uploads").send().await.expect_status(200).element("UploadId");
    let deny = |actions: &str| policy(&[statement("Deny", actions, "").replace(r#""*""#, r#"{"AWS":"AKOTHER"}"#)]);
    let copy = |client: &Client| client.put("/free/copy").header("x-amz-copy-source", "/bkt/shut");
    let copy_part = |client: &Client| {
        let put = client.put("/free/up?partNumber=1").query("uploadId", &upload);
        put.header("x-amz-copy-source", "/bkt/shut")
    };
    for (actions, attempt, status) in [
        (r#""s3:GetObject""#, other.get("/bkt/shut"), 403),
        (r#""s3:GetObject""#, other.get("/bkt/open"), 403),
        (r#""s3:GetObject""#, other.head("/bkt/shut"), 403),
        (r#""s3:GetObject""#, other.put("/bkt/shut").body("shut"), 200),
        // Guessing at an ETag needs the read permission. A writer may learn that the key exists.
        (r#""s3:GetObject""#, other.put("/bkt/shut").header("if-match", "\"x\"").body("x"), 403),
        (r#""s3:GetObject""#, client.put("/bkt/shut").header("if-match", "\"x\"").body("x"), 412),
        (r#""s3:GetObject""#, other.put("/bkt/shut").header("if-none-match", "*").body("x"), 412),
        (r#""s3:GetObject""#, other.delete("/bkt/shut").header("x-amz-if-match-size", "1"), 403),
        (r#""s3:GetObjectVersion""#, other.delete("/bkt/a?versionId=null").header("if-match", "\"x\""), 403),
        (r#""s3:GetObject""#, client.get("/bkt/shut"), 200),
        (r#""s3:GetObject""#, copy(&other), 403),
        (r#""s3:GetObject""#, copy(&client), 200),
        (r#""s3:GetObject""#, copy_part(&other), 403),
        (r#""s3:GetObject""#, copy_part(&client), 200),
        (r#""s3:GetObject""#, other.get("/bkt/shut?attributes").header("x-amz-object-attributes", "ETag"), 403),
        (r#""s3:GetObject""#, other.get("/_entangle/v1/receipt/bkt/shut"), 403),
        (r#""s3:GetObject""#, client.get("/_entangle/v1/receipt/bkt/shut"), 200),
        (r#""s3:GetObjectVersion""#, other.get("/bkt/shut?versionId=null"), 403),
        (r#""s3:GetObjectVersion""#, other.get("/bkt/shut"), 200),
        (r#""s3:PutObject""#, other.put("/bkt/new").body("x"), 403),
        (r#""s3:PutObject""#, other.put("/bkt/new").header("x-amz-copy-source", "/bkt/shut"), 403),
        (r#""s3:PutObject""#, other.post("/bkt/new?uploads"), 403),
        (r#""s3:PutObjectAcl""#, other.put("/bkt/new").header("x-amz-acl", "public-read").body("x"), 403),
        (r#""s3:PutObjectAcl""#, other.put("/bkt/new").body("x"), 200),
        (r#""s3:DeleteObject""#, other.delete("/bkt/new"), 403),
        (r#""s3:ListBucket""#, other.get("/bkt?list-type=2"), 403),
        (r#""s3:ListBucket""#, other.get("/bkt"), 403),
        (r#""s3:ListBucket""#, other.head("/bkt"), 403),
        (r#""s3:ListBucket""#, other.get("/bkt/none"), 403),
        (r#""s3:ListBucket""#, client.get("/bkt/none"), 404),
        (r#""s3:PutBucket*""#, other.put("/bkt?acl").header("x-amz-acl", "private"), 403),
        (r#""s3:DeleteBucket""#, other.delete("/bkt"), 403),
        (r#""s3:*""#, other.get("/"), 200),
        (r#""s3:*""#, other.get("/bkt?policy"), 200),
        (r#""s3:*""#, other.get("/bkt?cors"), 403),
    ] {
        client.put("/bkt?policy").body(deny(actions)).send().await.expect_status(204);
        let answer = attempt.send().await;
        assert_eq!(answer.status, status, "{actions}: {}", answer.text());
    }
    // DeleteObjects authorizes each key separately.
    let some = deny(r#""s3:DeleteObject""#).replace("bkt/*", "bkt/shut").replace(r#""arn:aws:s3:::bkt","#, "");
    client.put("/bkt?policy").body(some).send().await.expect_status(204);
    let keys = "<Delete><Object><Key>shut</Key></Object><Object><Key>open</Key></Object></Delete>";
    let answer = other.post("/bkt?delete").body(keys).send().await.expect_status(200);
    assert_eq!(
        (answer.elements("Code"), answer.elements("Key")),
        (vec!["AccessDenied".to_owned()], vec!["open".to_owned(), "shut".to_owned()])
    );
    client.get("/bkt/shut").send().await.expect_status(200);
    client.get("/bkt/open").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_can_lock_everybody_out() {
    let (server, client) = Server::with_bucket().await;
    let other = second_key(&server).await;
    let closed = policy(&[statement("Deny", r#""s3:*""#, "")]);
    client.put("/bkt?policy").body(closed.as_str()).send().await.expect_status(204);
    for attempt in [client.get("/bkt?acl"), client.put("/bkt/k").body("x"), client.delete("/bkt"), client.get("/bkt")] {
        attempt.send().await.expect_error(403, "AccessDenied");
    }
    assert_eq!(other.get("/bkt?policy").send().await.expect_status(200).text(), closed);
    client.delete("/bkt?policy").anonymous().send().await.expect_error(403, "AccessDenied");
    other.delete("/bkt?policy").send().await.expect_status(204);
    client.put("/bkt/k").body("x").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_are_about_this_request() {
    let (server, client) = Server::with_bucket().await;
    furnish(&client).await;
    let get = || client.get("/bkt/shut");
    let list = |query: &str| client.get(&format!("/bkt?list-type=2{query}"));
    for (condition, attempt, holds) in [
        (r#""IpAddress":{"aws:SourceIp":"127.0.0.0/8"}"#, get(), true),
        (r#""IpAddress":{"aws:SourceIp":"192.0.2.0/24"}"#, get().header("x-forwarded-for", "192.0.2.1"), false),
        (r#""Bool":{"aws:SecureTransport":"false"}"#, get(), true),
        (r#""Bool":{"aws:SecureTransport":"true"}"#, get(), false),
        (
            r#""StringLike":{"aws:Referer":"https://example.com/*"}"#,
            get().header("referer", "https://example.com/a"),
            true,
        ),
        (r#""StringLike":{"aws:Referer":"https://example.com/*"}"#, get(), false),
        (r#""StringEquals":{"s3:prefix":"op"}"#, list("&prefix=op"), true),
        (r#""StringEquals":{"s3:prefix":"op"}"#, list("&prefix=o"), false),
        (r#""StringEquals":{"s3:prefix":"op"}"#, list(""), false),
    ] {
        let when = format!(r#","Condition":{{{condition}}}"#);
        let both = r#""s3:GetObject","s3:ListBucket""#;
        let allow = policy(&[statement("Allow", both, &when)]);
        client.put("/bkt?policy").body(allow).send().await.expect_status(204);
        let answer = attempt.clone().anonymous().send().await;
        assert_eq!(answer.status == 200, holds, "allowed if {condition}: {}", answer.text());
        let deny = policy(&[statement("Deny", both, &when)]);
        client.put("/bkt?policy").body(deny).send().await.expect_status(204);
        let answer = attempt.send().await;
        assert_eq!(answer.status == 403, holds, "denied if {condition}: {}", answer.text());
    }
    // A listing with conflicting parameters is refused.
    let near = r#","Condition":{"StringEquals":{"s3:prefix":"op"}}"#;
    client.put("/bkt?policy").body(policy(&[statement("Allow", r#""s3:ListBucket""#, near)])).send().await;
    for query in ["&prefix=op&prefix=", "&prefix=op&prefix=sh", "&prefix=a&prefix=op"] {
        let status = list(query).anonymous().send().await.status;
        assert!([400, 403].contains(&status), "{query}: {status}");
    }
    server.stop().await;
}

/// An upload can take hours. The rules at its commit apply, not those at its start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_began_before_a_bucket_was_closed_does_not_end_after_it() {
    let server = Server::start().await;
    let client = server.client();
    client.put("/bkt").header("x-amz-acl", "public-read-write").send().await.expect_status(200);
    let body = vec![b'x'; 300_000];
    let put = client.put("/bkt/late").anonymous().header("expect", "100-continue").body(body.as_slice());
    let (mut stream, method) = put.wire_body("").open().await;
    let mut go = [0; 25];
    stream.read_exact(&mut go).await.unwrap();
    assert_eq!(&go, b"HTTP/1.1 100 Continue\r\n\r\n", "it was let in");
    client.put("/bkt?acl").header("x-amz-acl", "public-read").send().await.expect_status(200);
    stream.write_all(&body).await.unwrap();
    read_answer(&mut stream, &method).await.expect_error(403, "AccessDenied");
    client.get("/bkt/late").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

/// Otherwise a link could serve a public text as HTML with scripts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_do_not_choose_the_headers_of_answers() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").header("x-amz-acl", "public-read").body("<script>").send().await.expect_status(200);
    let as_page = || client.get("/bkt/k").query("response-content-type", "text/html");
    as_page().anonymous().send().await.expect_error(400, "InvalidRequest");
    assert_eq!(as_page().send_presigned(60, &[]).await.expect_status(200).header("content-type"), "text/html");
    server.stop().await;
}
