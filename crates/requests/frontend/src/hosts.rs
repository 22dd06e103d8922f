//! Virtual-hosted requests to a domain that is not configured.
//!
//! Such a request would be read as path-style: `PUT photos.example.com/2026/` would create the bucket `2026`. Any host name may be used
//! for path-style requests, so the name alone proves nothing. A request is refused only if its form shows what the client meant.

use access::reads;
use http::request::Parts;
use http::{HeaderMap, Method, header};
use node::Node;
use s3s::{S3Error, S3Result, s3_error};
use s3wire::alias::Alias;
use s3wire::host::Domains;
use s3wire::names::{BUCKET_NAME_LEN_MAX, is_bucket_name};
use s3wire::request::{Address, Query, Resource, host};

/// The parameters that select an operation on a bucket.
const BUCKET_PARAMETERS: [&str; 17] = [
    "acl",
    "cors",
    "delete",
    "encryption",
    "lifecycle",
    "list-type",
    "location",
    "notification",
    "object-lock",
    "ownershipControls",
    "policy",
    "publicAccessBlock",
    "tagging",
    "uploads",
    "versioning",
    "versions",
    "website",
];

/// Parameters of ListObjects. ListBuckets ignores them, so a client might send them by habit.
const LISTING_PARAMETERS: [&str; 4] = ["delimiter", "encoding-type", "marker", "max-keys"];

/// The values of `x-id`, with which several AWS SDKs name their operation, that would be mistaken for an operation on a bucket.
const OBJECT_OPERATIONS: [&str; 4] = ["CopyObject", "DeleteObject", "GetObject", "PutObject"];

/// Refuses a request for the service or for a bucket that was meant for a bucket in its host, or for an object in that bucket.
pub(crate) async fn refuse_misread(
    node: &Node,
    domains: &Domains,
    head: &Parts,
    address: &Address,
    query: &Query,
) -> S3Result<()> {
    let Some(name) = host(head).and_then(|host| domains.unconfigured(host)) else { return Ok(()) };
    let Some((first, parent)) = name.split_once('.').filter(|(first, _)| !first.is_empty()) else { return Ok(()) };
    let has_any = |names: &[&str]| query.pairs().any(|(parameter, _)| names.contains(&parameter));
    let is_root = address.resource == Resource::Service;
    let (is_certain, is_suspect) = if is_root {
        (
            matches!(head.method, Method::PUT | Method::DELETE) || has_any(&BUCKET_PARAMETERS),
            has_any(&LISTING_PARAMETERS),
        )
    } else {
        let is_for_object = query.get("x-id").is_some_and(|operation| OBJECT_OPERATIONS.contains(&operation));
        (is_for_object, head.method == Method::PUT && !has_any(&BUCKET_PARAMETERS))
    };
    if is_certain {
        let (bucket, domain) = existing_bucket(node, &name).unwrap_or((first, parent));
        return Err(refusal(bucket, domain));
    }
    if !is_suspect {
        return Ok(());
    }
    // Another node may have created the bucket in the host a moment ago.
    reads::catch_up_shared(node).await?;
    let Some((bucket, domain)) = existing_bucket(node, &name) else { return Ok(()) };
    // Several clients end the path of a CreateBucket with a slash too, so the slash counts only under a name that suggests an endpoint.
    let is_endpoint = domain == "localhost" || domain.starts_with("s3.") || domain.starts_with("s3-");
    if is_root || describes_object(&head.headers) || (is_endpoint && head.uri.path().ends_with('/')) {
        return Err(refusal(bucket, domain));
    }
    Ok(())
}

/// Advice for a request whose path names no bucket, if its host does.
pub(crate) fn advice(node: &Node, domains: &Domains, host: &str) -> Option<String> {
    let name = domains.unconfigured(host)?;
    existing_bucket(node, &name).map(|(bucket, domain)| explanation(bucket, domain))
}

/// The shortest start of a host name that is the name or an alias of a bucket, and the domain that follows it.
fn existing_bucket<'a>(node: &Node, name: &'a str) -> Option<(&'a str, &'a str)> {
    let exists = |bucket: &str| is_bucket_name(bucket) && node.bucket(bucket).is_ok_and(|row| row.is_some());
    let splits = name.match_indices('.').map(|(at, _)| (&name[..at], &name[at + 1..]));
    splits
        .take_while(|(bucket, _)| bucket.len() <= BUCKET_NAME_LEN_MAX)
        .find(|(name, _)| Alias::parse(name).map_or_else(|| exists(name), |alias| exists(&alias.bucket)))
}

/// Whether a PUT has a header that SDKs send with an object, and not with CreateBucket.
fn describes_object(headers: &HeaderMap) -> bool {
    let prefixes = ["x-amz-checksum-", "x-amz-copy-source", "x-amz-meta-", "x-amz-trailer"];
    let is_empty = headers.get(header::CONTENT_LENGTH).is_none_or(|len| len == "0");
    // curl and some SDKs give every request a default content type: that of a form, or of a stream of bytes.
    let defaults = ["xml", "x-www-form-urlencoded", "octet-stream"];
    let has_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let has_type = has_type.is_some_and(|value| !defaults.iter().any(|default| value.contains(*default)));
    headers.keys().any(|name| prefixes.iter().any(|prefix| name.as_str().starts_with(prefix)))
        || (is_empty && (has_type || headers.contains_key(header::EXPECT)))
}

fn refusal(bucket: &str, domain: &str) -> S3Error {
    s3_error!(InvalidRequest, "{}", explanation(bucket, domain))
}

fn explanation(bucket: &str, domain: &str) -> String {
    format!(
        "The host seems to name the bucket {bucket}, but this server has no virtual-hosted buckets under {domain}. Use path-style \
         addressing, or start the members with --s3-domain {domain}. If {bucket}.{domain} is the server's own name, use that as the domain."
    )
}
