//! The normal form of a request head. It is built after the signature has been verified, and before anything parses the head.

use std::borrow::Cow;

use http::header::{AUTHORIZATION, COOKIE, Entry, IF_MODIFIED_SINCE, RANGE, USER_AGENT};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use s3s::dto::{ETagCondition, Range};
use s3s::{S3Result, s3_error};
use smallvec::SmallVec;

use super::{QUERY_ESCAPES, Query, dates, grants};
use crate::signature::{Location, Signer, Version};

const SECURITY_TOKEN: HeaderName = HeaderName::from_static("x-amz-security-token");

/// Headers that are stored with an object as they were sent.
const STORED: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];

/// Optional query parameters for which an empty value means nothing. `prefix` and `delimiter` are not among them: policies tell an
/// empty one from none.
const OPTIONAL_PARAMETERS: [&str; 14] = [
    "bucket-region",
    "continuation-token",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
];

/// Headers that [`normalize`] takes out of the head, because s3s would refuse, rewrite or log them.
#[derive(Debug, Default)]
pub struct RemovedHeaders {
    /// The headers that are stored with an object: any text, in UTF-8. No name occurs twice.
    pub stored: SmallVec<(HeaderName, HeaderValue), 2>,
    /// The SSE-C headers, marked as sensitive.
    pub customer_keys: HeaderMap,
    /// The `x-amz-grant-*` headers that `x-amz-acl` has replaced.
    pub grants: Vec<(HeaderName, HeaderValue)>,
    /// The `response-expires` parameter: any text.
    pub response_expires: Option<HeaderValue>,
}

/// Rewrites a head into its normal form, without its signature. `owner` is the canonical ID of the owner of all buckets.
pub fn normalize(head: &mut Parts, query: &Query, signer: Option<&Signer>, owner: &str) -> S3Result<RemovedHeaders> {
    let mut removed_headers = RemovedHeaders::default();
    head.headers.remove(AUTHORIZATION);
    head.headers.remove(SECURITY_TOKEN);
    // Browsers send the console's cookie to every port of its host, and s3s can log headers.
    head.headers.remove(COOKIE);
    normalize_uri(head, query, signer, &mut removed_headers)?;
    let is_read = head.method.is_safe();
    let headers = &mut head.headers;
    let rewritten = headers.iter().filter(|(name, value)| is_rewritten(name, value));
    let mut names: SmallVec<HeaderName, 4> = rewritten.map(|(name, _)| name.clone()).collect();
    // The values of one header follow each other.
    names.dedup();
    for name in names {
        let Entry::Occupied(entry) = headers.entry(&name) else { continue };
        let mut lines: SmallVec<HeaderValue, 1> = entry.remove_entry_mult().1.collect();
        let text = name.as_str();
        if is_write_condition(text, is_read) {
            // An empty or invalid condition stays, and is refused: ignoring it could overwrite another client's data.
            headers.extend(lines.into_iter().map(|line| (name.clone(), http_date(&line).unwrap_or(line))));
            continue;
        }
        lines.retain(|line| !line.is_empty() || keeps_empty(text));
        if lines.is_empty() || (name == IF_MODIFIED_SINCE && !is_read) {
            continue;
        }
        if STORED.contains(&text) {
            removed_headers.stored.push((name, joined(&lines)?));
        } else if text.contains("server-side-encryption-customer-") && text.starts_with("x-amz-") {
            lines.iter_mut().for_each(|line| line.set_sensitive(true));
            removed_headers.customer_keys.extend(lines.into_iter().map(|line| (name.clone(), line)));
        } else if text.starts_with("x-amz-meta-") {
            headers.insert(name, joined(&lines)?);
        } else if is_date_condition(text) {
            // RFC 9110, 13.1.3: a value that is not exactly one valid date is ignored.
            headers.extend(http_date(&lines[0]).filter(|_| lines.len() == 1).map(|date| (name, date)));
        } else if is_tag_condition(text) {
            headers.insert(name, entity_tags(joined(&lines)?));
        } else if name == RANGE {
            // Clients ask for `bytes=0--1` of an empty object, and for several ranges at once. AWS returns the whole object.
            let is_valid = lines.len() == 1 && lines[0].to_str().is_ok_and(|range| Range::parse(range).is_ok());
            headers.extend(lines.pop().filter(|_| is_valid).map(|range| (name, range)));
        } else if text == "x-amz-copy-source" {
            let plus = plus_in_copy_source(headers, signer);
            for line in lines {
                headers.append(&name, copy_source(&line, plus)?);
            }
        } else {
            headers.extend(lines.into_iter().map(|line| (name.clone(), line)));
        }
    }
    removed_headers.grants = grants::grants_to_canned(headers, owner);
    Ok(removed_headers)
}

/// Whether the normal form of a header can differ from what was sent.
fn is_rewritten(name: &HeaderName, value: &HeaderValue) -> bool {
    let text = name.as_str();
    STORED.contains(&text)
        || ["if-", "x-amz-if-", "x-amz-copy-source", "x-amz-meta-", "x-amz-server-side-encryption-customer-", "range"]
            .iter()
            .any(|start| text.starts_with(start))
        || value.is_empty()
}

/// Empty user metadata is a value. An empty `Content-MD5` is an error, as in AWS. An empty copy source must not turn a copy into the
/// upload of an empty object.
fn keeps_empty(name: &str) -> bool {
    name.starts_with("x-amz-meta-") || name == "content-md5" || name == "x-amz-copy-source"
}

fn is_write_condition(name: &str, is_read: bool) -> bool {
    !is_read && (name.starts_with("x-amz-if-") || ["if-match", "if-none-match", "if-unmodified-since"].contains(&name))
}

fn is_date_condition(name: &str) -> bool {
    matches!(name.strip_prefix("x-amz-copy-source-").unwrap_or(name), "if-modified-since" | "if-unmodified-since")
}

fn is_tag_condition(name: &str) -> bool {
    matches!(name.strip_prefix("x-amz-copy-source-").unwrap_or(name), "if-match" | "if-none-match")
}

fn http_date(value: &HeaderValue) -> Option<HeaderValue> {
    HeaderValue::try_from(dates::format_http(dates::parse_http(value.to_str().ok()?)?)).ok()
}

/// A list that s3s cannot parse is quoted, so that it matches no object.
fn entity_tags(value: HeaderValue) -> HeaderValue {
    if ETagCondition::parse_http_header(value.as_bytes()).is_ok() {
        return value;
    }
    let quoted = format!("\"{}\"", value.to_str().unwrap_or("invalid").replace('\t', " "));
    HeaderValue::try_from(quoted).unwrap_or(value)
}

/// The lines of a header as one value in UTF-8. A line that is not UTF-8 is read as ISO-8859-1, the historical charset of HTTP.
fn joined(lines: &[HeaderValue]) -> S3Result<HeaderValue> {
    if let [line] = lines
        && core::str::from_utf8(line.as_bytes()).is_ok()
    {
        return Ok(line.clone());
    }
    let text = |line: &HeaderValue| match core::str::from_utf8(line.as_bytes()) {
        Ok(text) => text.to_owned(),
        Err(_) => line.as_bytes().iter().copied().map(char::from).collect(),
    };
    HeaderValue::try_from(lines.iter().map(text).collect::<Vec<_>>().join(",")).map_err(|_| s3_error!(InvalidArgument))
}

/// AWS reads `+` in a copy source as a space. s3s would read a plus, and so copy another object. MinIO's SDK for JavaScript
/// always escapes a space and never a plus. The holder of a presigned URL must not choose the object by its user agent.
fn plus_in_copy_source(headers: &HeaderMap, signer: Option<&Signer>) -> &'static str {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let has_key = signer.is_some_and(|signer| signer.location == Location::Header);
    if has_key && agent.contains("minio-js/") { "%2B" } else { "%20" }
}

fn copy_source(value: &HeaderValue, plus: &str) -> S3Result<HeaderValue> {
    const ESCAPES: &AsciiSet = &CONTROLS.add(b' ');
    let escaped = percent_encode(value.as_bytes(), ESCAPES).to_string().replace('+', plus);
    HeaderValue::try_from(escaped).map_err(|_| s3_error!(InvalidArgument, "invalid header: x-amz-copy-source"))
}

/// Removes the signature and empty parameters from the query, and moves parameters that stand for headers into the headers.
fn normalize_uri(
    head: &mut Parts,
    query: &Query,
    signer: Option<&Signer>,
    removed_headers: &mut RemovedHeaders,
) -> S3Result<()> {
    let is_v2 = signer.is_some_and(|signer| signer.version == Version::V2);
    let mut kept: SmallVec<(&str, &str), 4> = SmallVec::new();
    for (name, value) in query.pairs() {
        let header_value = || {
            HeaderValue::from_bytes(value.as_bytes()).map_err(|_| s3_error!(InvalidArgument, "invalid query: {name}"))
        };
        let has_upper = name.bytes().any(|byte| byte.is_ascii_uppercase());
        let lower: Cow<'_, str> = if has_upper { name.to_ascii_lowercase().into() } else { name.into() };
        // On a write, an empty version or part number stays and is refused: without it, the write would hit the whole current object.
        let is_optional = OPTIONAL_PARAMETERS.contains(&name)
            || name.starts_with("response-")
            || (head.method.is_safe() && matches!(name, "versionId" | "partNumber"));
        if lower == "x-amz-acl" && !matches!(head.method, Method::PUT | Method::POST) {
            // Bun's client presigns every URL with its default ACL.
        } else if lower.starts_with("x-amz-") || (is_v2 && matches!(&*lower, "content-type" | "content-md5")) {
            // Only SigV4 signers presign a checksum that the caller did not ask for.
            if stands_for_header(&lower) || (is_v2 && lower.starts_with("x-amz-checksum-")) {
                let header =
                    HeaderName::try_from(&*lower).map_err(|_| s3_error!(InvalidArgument, "invalid query: {name}"))?;
                head.headers.entry(header).or_insert(header_value()?);
            }
        } else if (is_optional && value.is_empty())
            || (is_v2 && matches!(name, "AWSAccessKeyId" | "Expires" | "Signature"))
        {
            // Dropped.
        } else if name == "response-expires" {
            removed_headers.response_expires = Some(header_value()?);
        } else {
            kept.push((name, value));
        }
    }
    let plus_is_space = signer.is_some_and(|signer| signer.plus_is_space);
    if kept.len() == query.pairs().count() && !plus_is_space {
        return Ok(());
    }
    let mut target = if plus_is_space { head.uri.path().replace('+', "%20") } else { head.uri.path().to_owned() };
    for (index, (name, value)) in kept.into_iter().enumerate() {
        target.push(if index == 0 { '?' } else { '&' });
        target.extend(percent_encode(name.as_bytes(), QUERY_ESCAPES));
        target.push('=');
        target.extend(percent_encode(value.as_bytes(), QUERY_ESCAPES));
    }
    let mut uri = core::mem::take(&mut head.uri).into_parts();
    uri.path_and_query = Some(PathAndQuery::try_from(target).map_err(|_| s3_error!(InvalidURI))?);
    head.uri = Uri::from_parts(uri).map_err(|_| s3_error!(InvalidURI))?;
    Ok(())
}

/// SDKs move headers into the query of a URL that they presign, and the signer relies on the encryption, lock or ACL that they ask
/// for. Parameters about the payload do not count, as in AWS: the JavaScript SDK presigns the checksum of an empty body.
fn stands_for_header(name: &str) -> bool {
    const SIGNATURE: [&str; 8] = [
        "algorithm",
        "content-sha256",
        "credential",
        "date",
        "expires",
        "security-token",
        "signature",
        "signedheaders",
    ];
    const PAYLOAD: [&str; 3] = ["decoded-content-length", "sdk-checksum-algorithm", "trailer"];
    let rest = name.strip_prefix("x-amz-").unwrap_or(name);
    !SIGNATURE.contains(&rest) && !PAYLOAD.contains(&rest) && !rest.starts_with("checksum-")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn each_stored_header_is_removed_as_one_value() {
        let sent = [
            ("cache-control", "public"),
            ("content-type", "text/plain"),
            ("cache-control", ""),
            ("cache-control", "max-age=1"),
            ("content-language", ""),
            ("expires", "never"),
            ("x-amz-meta-empty", ""),
        ];
        let request = http::Request::put("/b/k?X-Amz-Acl=private&x-id=PutObject");
        let request = sent.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        let query = Query::of(&head.uri);
        let removed = normalize(&mut head, &query, None, "owner").unwrap();
        let stored: Vec<_> =
            removed.stored.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        assert_eq!(
            stored,
            [("cache-control", "public,max-age=1"), ("content-type", "text/plain"), ("expires", "never")]
        );
        assert_eq!(head.uri.query(), Some("x-id=PutObject"));
        assert_eq!(head.headers.len(), 2);
        assert_eq!(head.headers["x-amz-acl"], "private");
        assert_eq!(head.headers["x-amz-meta-empty"], "");
    }
}
