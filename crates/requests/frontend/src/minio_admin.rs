//! Refuses the calls of `mc admin`, which would otherwise be read as requests to a bucket named `minio`.

use access::reads;
use http::header::USER_AGENT;
use http::request::Parts;
use node::Node;
use s3s::{S3ErrorCode, S3Result, s3_error};

/// The start of the paths of MinIO's admin API. Its version follows.
pub(crate) const PREFIX: &str = "/minio/admin/v";

/// A part of the name of a call, and what replaces the call. The first match counts.
const REPLACEMENTS: [(&str, &str); 11] = [
    ("user", "`entangle keys`"),
    ("account", "`entangle keys`"),
    ("access-key", "`entangle keys`"),
    ("polic", "`entangle keys`, which gives each key its own policy"),
    ("group", "`entangle keys`, which gives each key its own policy"),
    ("import-iam", "`entangle import --users`"),
    ("quota", "`entangle bucket quota`"),
    ("usage", "`entangle bucket list`"),
    ("info", "`entangle status`"),
    ("trace", "`entangle serve --s3-access-log`"),
    ("config", "the settings of `entangle serve`, or `entangle target` for notifications"),
];

/// Fails for a request under [`PREFIX`], unless an S3 client sends it and a bucket named `minio` exists.
pub(crate) async fn refuse(node: &Node, head: &Parts) -> S3Result<()> {
    let agent = head.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    if !agent.is_some_and(|agent| agent.contains("madmin")) {
        match reads::expect_bucket(node, "minio").await {
            Err(error) if *error.code() == S3ErrorCode::NoSuchBucket => {}
            found => return found.map(drop),
        }
    }
    let replacement = REPLACEMENTS.iter().find(|(part, _)| head.uri.path().contains(part));
    let replacement =
        replacement.map_or("the `entangle` command; see `entangle --help`", |(_, replacement)| replacement);
    Err(s3_error!(NotImplemented, "This server is Entangle, which does not have MinIO's admin API. Use {replacement}."))
}
