//! The newer checksum algorithms, in every operation that takes or returns a checksum.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::client::{Payload, Request};
use crate::encryption::md5;
use crate::server::Server;

const BODY: &str = "123456789";

/// The algorithm, its checksum of [`BODY`], and its checksum of that checksum. The AWS Common Runtime computed the xxHash values.
const KNOWN: [(&str, &str, &str); 5] = [
    (
        "SHA512",
        "2eZ2LdHI6vbWGzxhkvxAjU1tXxF20MKRabwk5xw/J0rSf81YEbMT1oH35V7ALXPUmclUVba1u1A6z1dPuo/+hQ==",
        "BAhVESR8pFuv/S2pHMrDSxjHVgcYCwozEda98ahLvKJ8ll4B1SyOb7caBgdNEU6tpyb0mS26scvZwucvSD0i8A==",
    ),
    ("MD5", "JfnnlDI7RTiF9RgfG2JNCw==", "WSfF1k2UpXhvkAA6om0BWQ=="),
    ("XXHASH64", "jLhB20DmroM=", "aIYCMYPSWcc="),
    ("XXHASH3", "ctyxi2ehff8=", "ksPmtVIgSbU="),
    ("XXHASH128", "MxGUd+3l3NXpcWQnaB1YYA==", "qhtapxAN/tUuBHXli2H9nQ=="),
];

fn header(algorithm: &str) -> String {
    format!("x-amz-checksum-{}", algorithm.to_lowercase())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_and_copies_keep_their_checksum() {
    let server = Server::start_secure().await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let keyed = |request: Request| {
        request
            .header("x-amz-server-side-encryption-customer-algorithm", "AES256")
            .header("x-amz-server-side-encryption-customer-key", BASE64.encode([7; 32]))
            .header("x-amz-server-side-encryption-customer-key-md5", BASE64.encode(md5(&[7; 32])))
    };
    let get = |target| client.get(target).header("x-amz-checksum-mode", "ENABLED");
    for (algorithm, value, _) in KNOWN {
        let (name, element) = (header(algorithm), format!("Checksum{algorithm}"));
        let put = |target| client.put(target).header(&name, value).body(BODY);
        put("/bkt/k").body("other").send().await.expect_error(400, "BadDigest");
        assert_eq!(put("/bkt/k").send().await.expect_status(200).header(&name), value);
        assert_eq!(get("/bkt/k").send().await.header(&name), value);
        assert_eq!(
            client
                .get("/bkt/k?attributes")
                .header("x-amz-object-attributes", "Checksum")
                .send()
                .await
                .element(&element),
            value
        );
        assert_eq!(client.get("/bkt?prefix=k").send().await.element("ChecksumAlgorithm"), algorithm);

        keyed(put("/bkt/secret")).send().await.expect_status(200);
        assert_eq!(keyed(get("/bkt/secret")).send().await.header(&name), value);

        client.put("/bkt/source").body(BODY).send().await.expect_status(200);
        let copy = client.put("/bkt/copy").header("x-amz-copy-source", "bkt/source");
        assert_eq!(copy.header("x-amz-checksum-algorithm", algorithm).send().await.element(&element), value);
    }
    let trailer = Payload::UnsignedTrailer("x-amz-checksum-xxhash3", KNOWN[3].1.to_owned());
    let trailed = client.put("/bkt/k").body(BODY).payload(trailer).send().await.expect_status(200);
    assert_eq!(trailed.header("x-amz-checksum-xxhash3"), KNOWN[3].1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multipart_uploads_get_a_composite_checksum() {
    let (server, client) = Server::with_bucket().await;
    for (algorithm, value, composite) in KNOWN {
        let (name, element) = (header(algorithm), format!("Checksum{algorithm}"));
        let create = client.post("/bkt/k?uploads").header("x-amz-checksum-algorithm", algorithm);
        create.clone().header("x-amz-checksum-type", "FULL_OBJECT").send().await.expect_error(400, "InvalidRequest");
        let upload = format!("/bkt/k?uploadId={}", create.send().await.expect_status(200).element("UploadId"));
        let part = client.put(&upload).query("partNumber", "1").body(BODY).send().await.expect_status(200);
        assert_eq!(part.header(&name), value);
        assert_eq!(client.get(&upload).send().await.element(&element), value);
        let complete = |claimed: &str, whole: &str| {
            let document = format!(
                "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag><{element}>{claimed}</{element}></Part>\
                 </CompleteMultipartUpload>",
                part.header("etag")
            );
            client.post(&upload).header(&name, format!("{whole}-1")).body(document).send()
        };
        complete(composite, composite).await.expect_error(400, "InvalidPart");
        complete(value, value).await.expect_error(400, "BadDigest");
        assert_eq!(complete(value, composite).await.expect_status(200).element(&element), format!("{composite}-1"));
        let attributes = client.get("/bkt/k?attributes").header("x-amz-object-attributes", "Checksum,ObjectParts");
        let attributes = attributes.send().await.expect_status(200);
        assert!(attributes.element("Checksum").contains(composite) && attributes.element("Part").contains(value));
    }
    server.stop().await;
}
