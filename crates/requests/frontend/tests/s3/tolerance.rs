//! Spellings that AWS and RFC 9110 accept, and requests that ask for nothing that the store fails to give.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::client::{Client, Payload, Request, send_raw};
use crate::server::Server;

const PAST: [&str; 3] = ["Sun, 06 Nov 1994 08:49:37 GMT", "Sunday, 06-Nov-94 08:49:37 GMT", "Sun Nov  6 08:49:37 1994"];

/// The same request with chunked transfer encoding, and so without a length.
fn chunked(request: Request, body: &str) -> Request {
    let chunks: String = body.chars().map(|c| format!("{:x}\r\n{c}\r\n", c.len_utf8())).collect();
    request.header("transfer-encoding", "chunked").body(body).wire_body(format!("{chunks}0\r\n\r\n"))
}

/// Starts an upload of `/bkt/k` with one part. Returns the completion, whose document has this root, and the checksum of the part.
async fn one_part(client: &Client, start: Request, root: &str) -> (Request, String) {
    let upload = start.send().await.expect_status(200).element("UploadId");
    let part =
        client.put("/bkt/k?partNumber=1").query("uploadId", &upload).body("part").send().await.expect_status(200);
    let document =
        format!("<{root}><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></{root}>", part.header("etag"));
    (client.post("/bkt/k").query("uploadId", &upload).body(document), part.header("x-amz-checksum-crc32").to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_headers_come_back_as_they_were_sent() {
    let (server, client) = Server::with_bucket().await;
    let sent = [
        ("content-disposition", "attachment; filename=\"Übung\u{3000}1.pdf\""),
        ("content-type", "multipart/form-data; boundary=ü"),
        ("expires", "0"),
        ("x-amz-website-redirect-location", "/ü"),
    ];
    let with_headers =
        |request: Request| sent.iter().fold(request, |request, (name, value)| request.header(name, *value));
    with_headers(client.put("/bkt/put")).body("x").send().await.expect_status(200);
    let copy =
        client.put("/bkt/copy").header("x-amz-copy-source", "bkt/put").header("x-amz-metadata-directive", "REPLACE");
    with_headers(copy).send().await.expect_status(200);
    let (complete, _) = one_part(&client, with_headers(client.post("/bkt/k?uploads")), "CompleteMultipartUpload").await;
    complete.send().await.expect_status(200);
    for request in [client.get("/bkt/put"), client.head("/bkt/copy"), client.get("/bkt/k")] {
        let response = request.clone().send().await.expect_status(200);
        for (name, value) in sent {
            assert_eq!(response.header(name), value);
        }
        assert_eq!(request.query("response-expires", "-1").send().await.header("expires"), "-1");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_options_count_as_absent_unless_data_could_be_lost() {
    let (server, client) = Server::with_bucket().await;
    let empty = [
        "x-amz-acl",
        "x-amz-storage-class",
        "x-amz-server-side-encryption",
        "x-amz-checksum-crc32",
        "x-amz-security-token",
    ];
    let put = empty.iter().fold(client.put("/bkt/k"), |put, name| put.header(name, ""));
    put.header("x-amz-meta-empty", "").body("kept").send().await.expect_status(200);
    let got = client.get("/bkt/k?versionId=&partNumber=&response-content-type=").header("if-match", "").send().await;
    assert_eq!(got.header("content-type"), "binary/octet-stream");
    assert!(got.expect_status(200).headers.contains_key("x-amz-meta-empty"));
    let listed = client.get("/bkt?list-type=2&continuation-token=&max-keys=&fetch-owner=").send().await;
    assert_eq!(listed.expect_status(200).elements("Key"), ["k"]);
    let copy = client.put("/bkt/copy").header("x-amz-copy-source", "bkt/k").header("x-amz-copy-source-if-match", "");
    copy.send().await.expect_status(200);
    for dangerous in [
        client.put("/bkt/k").header("if-match", ""),
        client.put("/bkt/k").header("x-amz-copy-source", ""),
        client.delete("/bkt/k?versionId="),
    ] {
        dangerous.send().await.expect_status(400);
    }
    assert_eq!(client.get("/bkt/k").send().await.text(), "kept");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_date_form_is_read_and_an_invalid_one_is_ignored() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").header("if-modified-since", PAST[0]).body("x").send().await.expect_status(200);
    for (date, status) in PAST.map(|date| (date, 412)).into_iter().chain([("yesterday", 200)]) {
        client.get("/bkt/k").header("if-unmodified-since", date).send().await.expect_status(status);
        let copy = client.put("/bkt/copy").header("x-amz-copy-source", "bkt/k");
        copy.header("x-amz-copy-source-if-unmodified-since", date).send().await.expect_status(status);
    }
    client.get("/bkt/k").header("if-none-match", "no tag!").send().await.expect_status(200);
    client.get("/bkt/k").header("if-match", "no tag!").send().await.expect_status(412);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_need_no_declared_length() {
    let (server, client) = Server::with_bucket().await;
    chunked(client.put("/other"), "").send().await.expect_status(200);
    chunked(client.put("/bkt/k"), "hello").send().await.expect_status(200);
    assert_eq!(chunked(client.get("/bkt/k"), "").send().await.text(), "hello");
    let tags =
        |value: &str| format!("<Tagging><TagSet><Tag><Key>a</Key><Value>{value}</Value></Tag></TagSet></Tagging>");
    for (request, value) in [
        (chunked(client.put("/bkt/k?tagging"), &tags("1")), "1"),
        (client.put("/bkt/k?tagging").body(tags("2")).payload(Payload::SignedChunks(None)), "2"),
    ] {
        request.send().await.expect_status(200);
        assert_eq!(client.get("/bkt/k?tagging").send().await.element("Value"), value);
    }
    let broken = chunked(client.put("/bkt/k").payload(Payload::Unsigned), "").wire_body("2\r\nha\r\nzz\r\n");
    broken.send().await.expect_error(400, "IncompleteBody");
    assert_eq!(client.get("/bkt/k").send().await.text(), "hello");
    server.stop().await;
}

/// minio-go sends the composite checksum with neither its type nor `-N`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_completion_takes_its_checksum_type_from_the_upload() {
    let (server, client) = Server::with_bucket().await;
    let start = client.post("/bkt/k?uploads").header("x-amz-checksum-algorithm", "CRC32");
    let (complete, part) = one_part(&client, start, "CompletedMultipartUpload").await;
    complete.clone().header("x-amz-checksum-crc32", &part).send().await.expect_error(400, "BadDigest");
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &BASE64.decode(&part).unwrap());
    let composite = BASE64.encode(&crc.to_be_bytes()[4..]);
    let complete = complete.header("x-amz-checksum-crc32", &composite).header("x-entangle-request-id", "once");
    for _ in 0..2 {
        assert_eq!(complete.clone().send().await.expect_status(200).element("ChecksumCRC32"), format!("{composite}-1"));
    }
    let attributes = client.get("/bkt/k?attributes").header("x-amz-object-attributes", "Checksum").send().await;
    assert_eq!(attributes.element("ChecksumCRC32"), format!("{composite}-1"));
    let first = client.get("/bkt/k?partNumber=1").header("x-amz-checksum-mode", "ENABLED").send().await;
    assert_eq!((first.header("x-amz-checksum-crc32"), first.header("x-amz-checksum-type")), (&*part, "COMPOSITE"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_classes_are_kept_as_labels() {
    const CLASS: &str = "x-amz-storage-class";
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/a").header(CLASS, "STANDARD_IA").body("x").send().await.expect_status(200);
    let copy = |to: &str| client.put(to).header("x-amz-copy-source", "bkt/a");
    copy("/bkt/b").header("x-amz-website-redirect-location", "/x").send().await.expect_error(501, "NotImplemented");
    copy("/bkt/b").send().await.expect_status(200);
    assert_eq!(client.get("/bkt/a").send().await.header(CLASS), "STANDARD_IA");
    assert_eq!(client.head("/bkt/b").send().await.header(CLASS), "", "a copy does not inherit the class");
    copy("/bkt/a").header(CLASS, "GLACIER_IR").send().await.expect_status(200);
    let start = client.post("/bkt/k?uploads").header(CLASS, "ONEZONE_IA");
    let (complete, _) = one_part(&client, start, "CompleteMultipartUpload").await;
    assert_eq!(client.get("/bkt?uploads").send().await.element("StorageClass"), "ONEZONE_IA");
    complete.send().await.expect_status(200);
    for listing in ["/bkt", "/bkt?list-type=2", "/bkt?versions"] {
        assert_eq!(client.get(listing).send().await.elements("StorageClass"), ["GLACIER_IR", "STANDARD", "ONEZONE_IA"]);
    }
    client.put("/bkt/c").header(CLASS, "GLACIER").send().await.expect_error(501, "NotImplemented");
    client.put("/bkt/c").header(CLASS, "COLD").send().await.expect_error(400, "InvalidStorageClass");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_change_nothing_are_accepted() {
    let (server, client) = Server::with_bucket().await;
    client
        .put("/bkt/k")
        .header("x-amz-server-side-encryption-bucket-key-enabled", "true")
        .send()
        .await
        .expect_status(200);
    client.delete("/bkt/k").header("x-amz-bypass-governance-retention", "true").send().await.expect_status(204);
    client.delete("/bkt?website").send().await.expect_status(204);
    let accelerate =
        |status: &str| format!("<AccelerateConfiguration><Status>{status}</Status></AccelerateConfiguration>");
    client.put("/bkt?accelerate").body(accelerate("Suspended")).send().await.expect_status(200);
    client.put("/bkt?accelerate").body(accelerate("Enabled")).send().await.expect_error(501, "NotImplemented");
    client.put("/bkt?logging").body("<BucketLoggingStatus/>").send().await.expect_status(200);
    client.put("/bkt?notification").body("<NotificationConfiguration/>").send().await.expect_status(200);
    client.put("/none?logging").body("<BucketLoggingStatus/>").send().await.expect_error(404, "NoSuchBucket");
    let everyone = "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"";
    client.put("/bkt/open").header("x-amz-grant-read", everyone).send().await.expect_status(200);
    client.get("/bkt/open").anonymous().send().await.expect_status(200);
    client.put("/bkt/shut").header("x-amz-acl", "authenticated-read").send().await.expect_status(200);
    assert!(client.get("/bkt/shut?acl").send().await.element("URI").ends_with("AuthenticatedUsers"));
    client.get("/bkt/shut").anonymous().send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_element_of_a_document_is_dropped() {
    let server = Server::start().await;
    let client = server.client();
    let create = |inner: &str| {
        client.put("/bkt").body(format!("<CreateBucketConfiguration>{inner}</CreateBucketConfiguration>"))
    };
    let tags = |key: &str| format!("<Tags><Tag><Key>{key}</Key><Value>blue</Value></Tag></Tags>");
    create(&tags("aws:x")).send().await.expect_error(400, "InvalidTag");
    create("<Quota>5</Quota>").send().await.expect_error(400, "MalformedXML");
    create(&tags("a").repeat(2)).send().await.expect_error(400, "MalformedXML");
    client.head("/bkt").send().await.expect_status(404);
    create(&tags("team")).header("x-entangle-request-id", "once").send().await.expect_status(200);
    assert_eq!(client.get("/bkt?tagging").send().await.element("Key"), "team");
    let versioning = "<VersioningConfiguration><Status>Enabled</Status><ExcludeFolders>true</ExcludeFolders></VersioningConfiguration>";
    let refused = client.put("/bkt?versioning").body(versioning).send().await.expect_error(400, "MalformedXML");
    assert!(refused.element("Message").contains("ExcludeFolders"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minio_health_probes_need_no_signature() {
    let server = Server::start().await;
    let probe = async |name: &str| {
        let request = format!("GET /minio/health/{name} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        send_raw(server.address, request.as_bytes(), "GET").await.status
    };
    assert_eq!([probe("live").await, probe("ready").await, probe("cluster").await], [200; 3]);
    server.client().get("/minio/health/live").send().await.expect_error(404, "NoSuchBucket");
    server.node.shutdown().await;
    assert_eq!([probe("live").await, probe("ready").await], [200, 503]);
    server.close().await;
}

/// The delay is zero here, so the status is sent as soon as the operation has to wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_operations_send_their_status_first() {
    let server = Server::start_with(|config| config.keep_alive_after = std::time::Duration::ZERO).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let put =
        client.put("/bkt/large").payload(Payload::Unsigned).body(vec![7; 24 << 20]).send().await.expect_status(200);
    assert!(!put.header("x-entangle-receipt").is_empty(), "other operations keep their headers");
    let copy =
        |to: &str| client.put(to).header("x-amz-copy-source", "bkt/large").header("x-amz-checksum-algorithm", "SHA256");
    let copied = copy("/bkt/copy").send().await.expect_status(200);
    assert_eq!((copied.header("transfer-encoding"), &*copied.element("ETag")), ("chunked", put.header("etag")));
    assert!(copied.text().starts_with("<?xml") && copied.text().matches("<?xml").count() == 1, "{}", copied.text());
    let failing = || copy("/bkt/copy").header("if-none-match", "*");
    for (name, value) in [("amz-sdk-invocation-id", "7f"), ("user-agent", "entangle/0.4.0")] {
        failing().header(name, value).send().await.expect_error(200, "PreconditionFailed");
    }
    // `mc mv` would take the error document for a success, and delete the source.
    let (mut stream, _) = failing().header("user-agent", "MinIO (linux; amd64) minio-go/v7.0.90").open().await;
    let mut wire = String::new();
    let _ = tokio::io::AsyncReadExt::read_to_string(&mut stream, &mut wire).await;
    assert!(!wire.contains("<Error>") && !wire.ends_with("\r\n0\r\n\r\n"), "{wire}");
    copy("/bkt/other").anonymous().send().await.expect_error(403, "AccessDenied");
    let native = copy("/_entangle/v1/o/bkt/copy").header("if-none-match", "*");
    native.send().await.expect_error(412, "PreconditionFailed");
    server.stop().await;
}
