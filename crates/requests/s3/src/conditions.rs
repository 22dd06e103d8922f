//! Conditional requests. The state machine evaluates the conditions of writes; those of reads are evaluated here.

use http::HeaderMap;
use s3s::dto::{ETagCondition, Timestamp, TimestampFormat};
use s3s::{S3Error, S3Result, s3_error};
use s3wire::error;
use s3wire::request::dates;
use types::Refusal;
use types::command::{Condition, EtagMatch};

use crate::unimplemented;

/// Converts an ETag condition for the state machine. The weak prefix `W/` is ignored, because S3 has no weak ETags.
pub(crate) fn etag_match(condition: &ETagCondition) -> EtagMatch {
    match condition {
        ETagCondition::Any => EtagMatch::Any,
        // No object has the ETag `*`, so a client that quotes it means the wildcard.
        ETagCondition::ETag(etag) if etag.value() == "*" => EtagMatch::Any,
        // s3s reads a list `"a", "b"` as one tag with quotes and commas in it.
        ETagCondition::ETag(etag) => EtagMatch::OneOf(tags(etag.value())),
    }
}

fn tags(list: &str) -> Vec<String> {
    let one = |tag: &str| {
        let tag = tag.trim();
        tag.strip_prefix("W/").unwrap_or(tag).trim_matches('"').to_owned()
    };
    list.split(',').map(one).filter(|tag| !tag.is_empty()).collect()
}

/// Conditions on the destination of a write, from what s3s parsed.
pub(crate) fn destination(if_match: Option<&ETagCondition>, if_none_match: Option<&ETagCondition>) -> Condition {
    Condition {
        if_match: if_match.map(etag_match),
        if_none_match: if_none_match.map(etag_match),
        ..Condition::default()
    }
}

/// Conditions on the destination of a copy: s3s does not parse them.
pub(crate) fn raw_destination(headers: &HeaderMap) -> S3Result<Condition> {
    let parse = |name: &'static str| -> S3Result<Option<ETagCondition>> {
        let Some(value) = headers.get(name) else { return Ok(None) };
        ETagCondition::parse_http_header(value.as_bytes())
            .map(Some)
            .map_err(|_| s3_error!(InvalidArgument, "invalid header: {name}"))
    };
    Ok(destination(parse("if-match")?.as_ref(), parse("if-none-match")?.as_ref()))
}

/// Refuses a condition that the operation would ignore, or that is empty (s3s treats an empty header as absent). Otherwise a client
/// that relies on the condition could overwrite another client's data.
pub(crate) fn refuse_ignored(operation: &str, headers: &HeaderMap) -> S3Result<()> {
    let supported: &[&str] = match operation {
        "PutObject" | "CopyObject" | "CompleteMultipartUpload" => &["if-match", "if-none-match"],
        "DeleteObject" => &["if-match", "x-amz-if-match-last-modified-time", "x-amz-if-match-size"],
        "AbortMultipartUpload" => &["x-amz-if-match-initiated-time"],
        _ => &[],
    };
    for name in headers.keys().map(http::HeaderName::as_str) {
        let of_source = name.starts_with("x-amz-copy-source-if-");
        let is_condition =
            of_source || name.starts_with("x-amz-if-") || (name.starts_with("if-") && name != "if-range");
        if !is_condition {
            continue;
        }
        if !of_source && !supported.contains(&name) {
            return Err(unimplemented::header(name));
        }
        let mut values = headers.get_all(name).iter();
        if values.next().is_none_or(|value| value.as_bytes().trim_ascii().is_empty()) || values.next().is_some() {
            return Err(s3_error!(InvalidArgument, "The condition {name} needs one value."));
        }
    }
    Ok(())
}

/// Conditions on the destination of a write, as error documents name them.
const ON_DESTINATION: [&str; 4] =
    ["If-Match", "If-None-Match", "x-amz-if-match-last-modified-time", "x-amz-if-match-size"];
/// Conditions on the source of a copy.
const ON_SOURCE: [&str; 4] = [
    "x-amz-copy-source-If-Match",
    "x-amz-copy-source-If-None-Match",
    "x-amz-copy-source-If-Unmodified-Since",
    "x-amz-copy-source-If-Modified-Since",
];

/// The error for a refused write. For a failed precondition, it names the first condition header in the request.
pub(crate) fn refusal(refusal: &Refusal, headers: &HeaderMap) -> S3Error {
    let names = match refusal {
        Refusal::PreconditionFailed => ON_DESTINATION.as_slice(),
        Refusal::SourcePreconditionFailed => ON_SOURCE.as_slice(),
        _ => &[],
    };
    let failed = names.iter().copied().find(|name| headers.contains_key(*name));
    failed.map_or_else(|| error::refusal(refusal), error::precondition)
}

/// Seconds since the Unix epoch; times before it count as the epoch.
pub(crate) fn unix_secs(timestamp: &Timestamp) -> u64 {
    let mut text = Vec::new();
    let formatted = timestamp.format(TimestampFormat::EpochSeconds, &mut text);
    let text = core::str::from_utf8(&text).ok().filter(|_| formatted.is_ok());
    text.and_then(|text| text.split('.').next()?.parse().ok()).unwrap_or(0)
}

/// Whether `If-Range` allows a partial response. If not, the whole object is sent, so that a resumed download never mixes two objects.
pub(crate) fn is_range_wanted(headers: &HeaderMap, etag: &str, modified_secs: u64) -> bool {
    let Some(value) = headers.get(http::header::IF_RANGE) else { return true };
    let text = value.to_str().unwrap_or_default().trim();
    match dates::parse_http(text) {
        Some(modified) => u64::try_from(modified) == Ok(modified_secs),
        None => text.trim_matches('"') == etag,
    }
}

/// Conditions of a GET or HEAD.
#[derive(Debug, Default)]
pub(crate) struct ReadCondition<'a> {
    /// `If-Match`.
    pub(crate) if_match: Option<&'a ETagCondition>,
    /// `If-None-Match`.
    pub(crate) if_none_match: Option<&'a ETagCondition>,
    /// `If-Modified-Since`.
    pub(crate) if_modified_since: Option<&'a Timestamp>,
    /// `If-Unmodified-Since`.
    pub(crate) if_unmodified_since: Option<&'a Timestamp>,
}

/// The result of evaluating a [`ReadCondition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Serve the object.
    Proceed,
    /// 304.
    NotModified,
    /// 412.
    Failed,
}

impl ReadCondition<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.if_match.or(self.if_none_match).is_none() && self.if_modified_since.or(self.if_unmodified_since).is_none()
    }

    /// Follows RFC 9110, section 13.2.2, as S3 does: an ETag condition overrides the matching date condition.
    pub(crate) fn evaluate(&self, etag: &str, modified_secs: u64) -> Verdict {
        let matches = |condition: &ETagCondition| match etag_match(condition) {
            EtagMatch::Any => true,
            EtagMatch::OneOf(tags) => tags.iter().any(|tag| tag == etag),
        };
        let holds = match (self.if_match, self.if_unmodified_since) {
            (Some(condition), _) => matches(condition),
            (None, Some(since)) => modified_secs <= unix_secs(since),
            (None, None) => true,
        };
        if !holds {
            return Verdict::Failed;
        }
        let unchanged = match (self.if_none_match, self.if_modified_since) {
            (Some(condition), _) => matches(condition),
            (None, Some(since)) => modified_secs <= unix_secs(since),
            (None, None) => false,
        };
        if unchanged { Verdict::NotModified } else { Verdict::Proceed }
    }

    /// The header that caused a verdict other than `Proceed`.
    pub(crate) fn name(&self, verdict: Verdict) -> &'static str {
        match verdict {
            Verdict::NotModified if self.if_none_match.is_some() => "If-None-Match",
            Verdict::NotModified => "If-Modified-Since",
            _ if self.if_match.is_some() => "If-Match",
            _ => "If-Unmodified-Since",
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn tag(text: &str) -> ETagCondition {
        ETagCondition::parse_http_header(text.as_bytes()).unwrap()
    }

    fn at(secs: u64) -> Timestamp {
        Timestamp::parse(TimestampFormat::EpochSeconds, &secs.to_string()).unwrap()
    }

    #[test]
    fn tags_of_every_spelling() {
        for (text, expected) in [
            ("\"abc\"", vec!["abc"]),
            ("abc", vec!["abc"]),
            ("W/\"abc\"", vec!["abc"]),
            ("\"a\", \"b-2\",W/\"c\"", vec!["a", "b-2", "c"]),
        ] {
            assert_eq!(
                etag_match(&tag(text)),
                EtagMatch::OneOf(expected.iter().map(|&t| t.to_owned()).collect()),
                "{text}"
            );
        }
        for star in ["*", "\"*\""] {
            assert_eq!(etag_match(&tag(star)), EtagMatch::Any);
        }
    }

    #[test]
    fn a_range_is_given_only_of_what_the_client_knows() {
        let wanted = |value: &str| {
            let headers = HeaderMap::from_iter([(http::header::IF_RANGE, value.parse().unwrap())]);
            is_range_wanted(&headers, "abc-2", 1_445_412_480)
        };
        assert!(is_range_wanted(&HeaderMap::new(), "abc-2", 1));
        assert!(wanted("\"abc-2\"") && wanted("abc-2") && wanted("Wed, 21 Oct 2015 07:28:00 GMT"));
        for other in ["\"abc\"", "W/\"abc-2\"", "*", "", "Wed, 21 Oct 2015 07:28:01 GMT"] {
            assert!(!wanted(other), "{other}");
        }
    }

    #[test]
    fn read_conditions() {
        let (a, b, star) = (tag("\"a\""), tag("\"b\""), tag("*"));
        let (early, late, same) = (at(50), at(150), at(100));
        let evaluate = |if_match, if_none_match, since, unmodified| {
            ReadCondition { if_match, if_none_match, if_modified_since: since, if_unmodified_since: unmodified }
                .evaluate("a", 100)
        };
        assert_eq!(evaluate(None, None, None, None), Verdict::Proceed);
        assert_eq!(evaluate(Some(&a), None, None, None), Verdict::Proceed);
        assert_eq!(evaluate(Some(&b), None, None, None), Verdict::Failed);
        assert_eq!(evaluate(None, Some(&a), None, None), Verdict::NotModified);
        assert_eq!(evaluate(None, Some(&star), None, None), Verdict::NotModified);
        assert_eq!(evaluate(None, Some(&b), None, None), Verdict::Proceed);
        assert_eq!(evaluate(None, None, Some(&late), None), Verdict::NotModified);
        assert_eq!(evaluate(None, None, Some(&same), None), Verdict::NotModified);
        assert_eq!(evaluate(None, None, Some(&early), None), Verdict::Proceed);
        assert_eq!(evaluate(None, None, None, Some(&early)), Verdict::Failed);
        assert_eq!(evaluate(None, None, None, Some(&same)), Verdict::Proceed);
        // Tags override dates.
        assert_eq!(evaluate(Some(&a), None, None, Some(&early)), Verdict::Proceed);
        assert_eq!(evaluate(None, Some(&b), Some(&late), None), Verdict::Proceed);
    }

    #[test]
    fn no_condition_of_a_write_is_ignored() {
        let refused = |operation: &str, name: &'static str, value: &'static str| {
            let headers = HeaderMap::from_iter([(http::HeaderName::from_static(name), value.parse().unwrap())]);
            refuse_ignored(operation, &headers).err().map(|error| error.code().as_str().to_owned())
        };
        for (operation, name, value, code) in [
            ("PutObject", "if-match", "\"a\"", None),
            ("PutObject", "if-match", "", Some("InvalidArgument")),
            ("CopyObject", "x-amz-copy-source-if-match", " ", Some("InvalidArgument")),
            ("CopyObject", "x-amz-copy-source-if-match", "\"a\"", None),
            ("PutObject", "if-unmodified-since", "Fri, 18 Dec 2026 19:00:00 GMT", Some("NotImplemented")),
            ("PutObject", "x-amz-if-match-size", "5", Some("NotImplemented")),
            ("DeleteObject", "x-amz-if-match-size", "5", None),
            ("DeleteObject", "if-none-match", "*", Some("NotImplemented")),
            ("CreateMultipartUpload", "if-none-match", "*", Some("NotImplemented")),
            ("PutObject", "if-range", "\"a\"", None),
        ] {
            assert_eq!(refused(operation, name, value).as_deref(), code, "{operation} {name}: {value}");
        }
    }

    #[test]
    fn destinations_of_copies_come_from_raw_headers() {
        let mut headers = HeaderMap::new();
        headers.insert("if-none-match", "*".parse().unwrap());
        assert_eq!(raw_destination(&headers).unwrap().if_none_match, Some(EtagMatch::Any));
        headers.insert("if-match", "\"".parse().unwrap());
        assert!(raw_destination(&headers).is_err());
    }
}
