//! Browser form uploads (POST Object).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::client::{Client, Request};
use crate::server::{ACCESS_KEY, Server};
use crate::signatures::sign_v2;

pub(crate) fn form(client: &Client, fields: &[(&str, &str)], file: &[u8]) -> Request {
    let part = |(name, value): &(&str, &str)| {
        format!("--edge\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    let head: String = fields.iter().map(part).collect();
    let file_head = "--edge\r\nContent-Disposition: form-data; name=\"file\"; filename=\"dir/ü 1.txt\"\r\n\r\n";
    let body = [head.as_bytes(), file_head.as_bytes(), file, b"\r\n--edge--\r\n"].concat();
    client.post("/bkt").anonymous().header("content-type", "multipart/form-data; boundary=edge").body(body)
}

/// A form with a signed policy of these conditions, beside the one on the bucket. The boto3 checks cover SigV4 forms.
fn signed(client: &Client, conditions: &str, fields: &[(&str, &str)], file: &[u8]) -> Request {
    let policy = BASE64
        .encode(format!(r#"{{"expiration":"2999-01-01T00:00:00Z","conditions":[{{"bucket":"bkt"}},{conditions}]}}"#));
    let signature = sign_v2(&policy);
    form(
        client,
        &[&[("AWSAccessKeyId", ACCESS_KEY), ("Policy", &*policy), ("Signature", &*signature)], fields].concat(),
        file,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_form_stores_its_file_and_its_fields() {
    let (server, client) = Server::with_bucket().await;
    let conditions = r#"["starts-with","$key","up/"],["starts-with","$Content-Type","text/"],{"x-amz-meta-by":"ada"},
        ["starts-with","$tagging",""],{"acl":"public-read"},{"success_action_status":"201"}"#;
    let tagging = "<Tagging><TagSet><Tag><Key>a</Key><Value>b c</Value></Tag></TagSet></Tagging>";
    let fields = [
        ("key", "up/${filename}"),
        ("Content-Type", "text/plain"),
        ("x-amz-meta-by", "ada"),
        ("tagging", tagging),
        ("acl", "public-read"),
        ("success_action_status", "201"),
    ];
    for file in [Vec::new(), b"\r\n--edg\r\n--edges".repeat(300_000)] {
        let posted = signed(&client, conditions, &fields, &file).send().await.expect_status(201);
        assert_eq!(posted.element("Key"), "up/ü 1.txt");
        assert!(
            posted.header("location").ends_with("/bkt/up/%C3%BC%201.txt")
                && !posted.header("x-entangle-receipt").is_empty()
        );
        let got = client.get("/bkt/up/ü 1.txt").anonymous().send().await.expect_status(200);
        assert!(got.body == file && got.header("etag") == posted.element("ETag"));
        assert_eq!((got.header("content-type"), got.header("x-amz-meta-by")), ("text/plain", "ada"));
    }
    assert_eq!(client.get("/bkt/up/ü 1.txt?tagging").send().await.element("Value"), "b c");
    let fields = [("key", "a b"), ("success_action_redirect", "https://example.com/done?x=1")];
    let conditions = r#"{"key":"a b"},["starts-with","$success_action_redirect",""]"#;
    let redirected = signed(&client, conditions, &fields, b"").send().await.expect_status(303);
    let expected = "https://example.com/done?x=1&bucket=bkt&key=a%20b&etag=%22d41d8cd98f00b204e9800998ecf8427e%22";
    assert_eq!(redirected.header("location"), expected);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_form_stores_nothing() {
    let (server, client) = Server::with_bucket().await;
    let conditions = r#"{"key":"k"},["content-length-range",2,4]"#;
    let key = [("key", "k")];
    let forged = [key[0], ("AWSAccessKeyId", ACCESS_KEY), ("policy", "e30="), ("signature", "AAAA")];
    let cut_off = "--edge\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nk";
    for (request, status, code) in [
        (signed(&client, conditions, &key, b"x"), 400, "EntityTooSmall"),
        (signed(&client, conditions, &key, b"12345"), 400, "EntityTooLarge"),
        (signed(&client, conditions, &[("key", "other")], b"xx"), 403, "AccessDenied"),
        (signed(&client, conditions, &[key[0], ("acl", "public-read")], b"xx"), 403, "AccessDenied"),
        (signed(&client, conditions, &[key[0], ("bucket", "other")], b"xx"), 403, "AccessDenied"),
        (signed(&client, conditions, &[], b"xx"), 400, "InvalidArgument"),
        (signed(&client, "[]", &key, b"xx"), 400, "InvalidPolicyDocument"),
        (form(&client, &forged, b"xx"), 403, "SignatureDoesNotMatch"),
        (form(&client, &key, b"xx"), 403, "AccessDenied"),
        (form(&client, &[("key", &"k".repeat(40_000))], b"xx"), 400, "MaxPostPreDataLengthExceededError"),
        (form(&client, &key, b"").body(cut_off), 400, "MalformedPOSTRequest"),
    ] {
        request.send().await.expect_error(status, code);
    }
    assert!(client.get("/bkt").send().await.elements("Key").is_empty());
    // The policy does not cover the headers of the request, so they have no effect.
    signed(&client, conditions, &key, b"xx").header("x-amz-acl", "public-read").send().await.expect_status(204);
    client.get("/bkt/k").anonymous().send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_form_keeps_its_write_conditions() {
    let (server, client) = Server::with_bucket().await;
    let (conditions, fields) = (r#"{"key":"k"},{"If-None-Match":"*"}"#, [("key", "k"), ("If-None-Match", "*")]);
    signed(&client, conditions, &fields, b"first").send().await.expect_status(204);
    let by_header = signed(&client, r#"{"key":"k"}"#, &fields[..1], b"third").header("if-none-match", "*");
    for request in [signed(&client, conditions, &fields, b"second"), by_header] {
        request.send().await.expect_error(412, "PreconditionFailed");
    }
    let by_date = signed(&client, r#"{"key":"k"}"#, &fields[..1], b"x")
        .header("if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT");
    by_date.send().await.expect_error(501, "NotImplemented");
    let owner = [("key", "k"), ("x-amz-expected-bucket-owner", "other")];
    let by_owner = signed(&client, r#"{"key":"k"},{"x-amz-expected-bucket-owner":"other"}"#, &owner, b"x");
    by_owner.send().await.expect_error(403, "AccessDenied");
    assert_eq!(client.get("/bkt/k").send().await.text(), "first");
    server.stop().await;
}
