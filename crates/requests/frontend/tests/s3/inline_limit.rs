//! A bucket with a lower inline limit stores small bodies as chunks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use catalog::rows::BodyAt;
use serde_json::json;

use crate::principals::{native, parse};
use crate::server::Server;

fn is_chunked(server: &Server, key: &str) -> bool {
    matches!(server.node.object("bkt", key, None).unwrap().unwrap().row.body, BodyAt::Placed(_))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_over_the_limit_become_chunks_and_read_back() {
    let (server, admin) = Server::with_bucket().await;
    let text = |len: usize| "0123456789".repeat(20)[..len].to_owned();
    for (limit, len, is_encrypted, expected) in [
        (Some(100), 100, false, false),
        (Some(100), 101, false, true),
        (Some(100), 101, true, true),
        (Some(0), 0, false, false),
        (Some(0), 1, false, true),
        (None, 101, false, false),
    ] {
        let set =
            native(&admin, "PUT", "inline-limits/bkt", &json!({ "bytes": limit })).send().await.expect_status(200);
        assert_eq!(parse(&set)["inline_limit"], json!(limit));
        let put = admin.put("/bkt/key").body(text(len));
        let put = if is_encrypted { put.header("x-amz-server-side-encryption", "AES256") } else { put };
        put.send().await.expect_status(200);
        assert_eq!(admin.get("/bkt/key").send().await.expect_status(200).text(), text(len));
        assert_eq!(is_chunked(&server, "key"), expected, "{len} bytes under the limit {limit:?}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_follows_the_limit() {
    let (server, admin) = Server::with_bucket().await;
    native(&admin, "PUT", "inline-limits/bkt", &json!({ "bytes": 2 })).send().await.expect_status(200);
    // The MD5 of "abc".
    let version = json!({ "modified_ms": 1_000, "etag": "900150983cd24fb0d6963f7d28e17f72", "verify_etag": true });
    let header = BASE64.encode(version.to_string());
    admin
        .put("/bkt/key")
        .header("x-amz-entangle-import", header.as_str())
        .body("abc".to_owned())
        .send()
        .await
        .expect_status(200);
    assert!(is_chunked(&server, "key"));
    assert_eq!(admin.get("/bkt/key").send().await.expect_status(200).text(), "abc");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_limit_is_refused_and_changes_nothing() {
    let (server, admin) = Server::with_bucket().await;
    native(&admin, "PUT", "inline-limits/bkt", &json!({ "bytes": 4096 })).send().await.expect_status(200);
    for bytes in [128 * 1024 + 1, 1_u64 << 32] {
        let refused = native(&admin, "PUT", "inline-limits/bkt", &json!({ "bytes": bytes })).send().await;
        refused.expect_error(400, "InvalidArgument");
    }
    native(&admin, "PUT", "inline-limits/missing", &json!({ "bytes": 1 }))
        .send()
        .await
        .expect_error(404, "NoSuchBucket");
    assert_eq!(parse(&admin.get("/_entangle/v1/usage").send().await)["buckets"][0]["inline_limit"], 4096);
    server.stop().await;
}
