//! Signature Version 4, in the `Authorization` header and in presigned URLs.

use std::borrow::Cow;
use std::sync::Arc;

use hmac::Mac as _;
use http::HeaderValue;
use http::request::Parts;
use percent_encoding::{percent_decode_str, percent_encode};
use s3s::auth::Credentials;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use s3wire::error_fields::ErrorFields as _;
use s3wire::request::{PATH_ESCAPES, QUERY_ESCAPES, Query, dates, host};
use s3wire::signature::HeadScope;
use sha2::{Digest as _, Sha256};
use smallvec::SmallVec;

use super::signing_keys;
use super::{Location, Signer, Version, expired, mismatch, signatures_match, signed_at, skewed};
use crate::limits::{CLOCK_SKEW_SECONDS_MAX, PRESIGNED_SECONDS_MAX};

pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";

type HeaderNames<'a> = SmallVec<&'a str, 16>;

/// A signature as the request states it: well formed and in time, but not verified yet.
pub(super) struct Claimed<'a> {
    pub(super) access_key: &'a str,
    /// `date/region/s3/aws4_request`.
    scope: &'a str,
    /// Names of the signed headers, sorted.
    headers: HeaderNames<'a>,
    signature: &'a str,
    /// `YYYYMMDDTHHMMSSZ`.
    date: Cow<'a, str>,
    /// The same in Unix seconds.
    pub(super) signed_at: i64,
    payload: &'a [u8],
    location: Location,
}

impl<'a> Claimed<'a> {
    /// Reads `AWS4-HMAC-SHA256 Credential=KEY/SCOPE, SignedHeaders=a;b, Signature=HEX`.
    pub(super) fn of_header(head: &'a Parts, value: &'a str, now: i64) -> S3Result<Self> {
        let claimed = Self::parse_header(head, value, now, "s3")?;
        let payload =
            header(head, "x-amz-content-sha256").next().filter(|value| !value.is_empty()).ok_or_else(|| {
                s3_error!(InvalidRequest, "Missing required header for this request: x-amz-content-sha256")
            })?;
        Ok(Self { payload: payload.as_bytes(), ..claimed })
    }

    /// The same for STS, whose clients sign the hash of the body without sending it in a header.
    pub(super) fn of_sts_header(head: &'a Parts, value: &'a str, now: i64, body_hash: &'a str) -> S3Result<Self> {
        Ok(Self { payload: body_hash.as_bytes(), ..Self::parse_header(head, value, now, "sts")? })
    }

    fn parse_header(head: &'a Parts, value: &'a str, now: i64, service: &str) -> S3Result<Self> {
        let malformed =
            || s3_error!(AuthorizationHeaderMalformed, "The authorization header that you provided is not valid.");
        let (mut credential, mut headers, mut signature) = ("", "", "");
        for part in value.strip_prefix(ALGORITHM).ok_or_else(malformed)?.split(',') {
            match part.trim().split_once('=') {
                Some(("Credential", value)) => credential = value,
                Some(("SignedHeaders", value)) => headers = value,
                Some(("Signature", value)) => signature = value,
                _ => return Err(malformed()),
            }
        }
        if headers.is_empty() || signature.is_empty() {
            return Err(malformed());
        }
        let (access_key, scope) = split_credential(credential).ok_or_else(malformed)?;
        let headers = signed_headers(head, (scope, service), headers)?;
        let at = signed_at(head, now)?;
        // Nearly every client sends the basic form, the only valid one without a colon. Formatting it again is slow.
        let sent = header(head, "x-amz-date").next().and_then(|date| date.to_str().ok());
        let date = sent
            .filter(|date| !date.is_empty() && !date.contains(':'))
            .map_or_else(|| Cow::Owned(dates::format_basic(at)), Cow::Borrowed);
        Ok(Self {
            access_key,
            scope,
            headers,
            signature,
            date,
            signed_at: at,
            payload: b"",
            location: Location::Header,
        })
    }

    /// Reads the parameters of a presigned URL.
    pub(super) fn of_query(head: &Parts, query: &'a Query, now: i64) -> S3Result<Self> {
        let wrong =
            |message: &'static str| S3Error::with_message(S3ErrorCode::AuthorizationQueryParametersError, message);
        let get = |name| {
            query.get(name).ok_or_else(|| {
                wrong("Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.")
            })
        };
        if get("X-Amz-Algorithm")? != ALGORITHM {
            return Err(wrong("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\"."));
        }
        let date = get("X-Amz-Date")?;
        let at = dates::parse_basic(date)
            .ok_or_else(|| wrong("X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\""))?;
        let lifetime = match get("X-Amz-Expires")?.parse::<i64>() {
            Err(_) => return Err(wrong("X-Amz-Expires should be a number")),
            Ok(seconds) if seconds < 0 => return Err(wrong("X-Amz-Expires must be non-negative")),
            Ok(seconds) if seconds.unsigned_abs() > PRESIGNED_SECONDS_MAX => {
                return Err(wrong(
                    "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less than 604800 seconds",
                ));
            }
            Ok(seconds) => seconds,
        };
        let (access_key, scope) = split_credential(get("X-Amz-Credential")?).ok_or_else(|| {
            wrong("Error parsing the X-Amz-Credential parameter; the Credential is mal-formed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\".")
        })?;
        let signature = get("X-Amz-Signature")?;
        let headers = signed_headers(head, (scope, "s3"), get("X-Amz-SignedHeaders")?)?;
        if at - now > i64::from(CLOCK_SKEW_SECONDS_MAX) {
            return Err(skewed(at, now));
        }
        if now >= at + lifetime {
            return Err(expired(at + lifetime, now).field("X-Amz-Expires", lifetime));
        }
        let (date, payload) = (Cow::Borrowed(date), b"UNSIGNED-PAYLOAD");
        Ok(Self { access_key, scope, headers, signature, date, signed_at: at, payload, location: Location::Query })
    }

    pub(super) fn verify(&self, head: &Parts, query: &Query, credentials: Arc<Credentials>) -> S3Result<Signer> {
        if self.date.get(..8) != self.scope.split('/').next() {
            return Err(s3_error!(
                SignatureDoesNotMatch,
                "The date in the credential scope is not that of the request."
            ));
        }
        let key = signing_keys::cached(&credentials, self.scope);
        let matches = |path: &str, query: &str, whitespace| {
            let mut request = Sha256::new();
            self.write_canonical_request(head, (path, query), whitespace, |bytes| request.update(bytes));
            let mut signature = key.clone();
            for line in [ALGORITHM, &*self.date, self.scope] {
                signature.update(line.as_bytes());
                signature.update(b"\n");
            }
            signature.update(&sha256_hex(&request.finalize()));
            let expected = sha256_hex(&signature.finalize().into_bytes());
            core::str::from_utf8(&expected).is_ok_and(|expected| signatures_match(expected, self.signature))
        };
        let sorted = canonical_query(query, Repeats::Sorted);
        let is_ascii = || head.headers.values().all(|value| value.as_bytes().is_ascii());
        let covers = |path: &str| {
            matches(path, &sorted, Whitespace::Ascii)
                || (!is_ascii() && matches(path, &sorted, Whitespace::Unicode))
                || Some(canonical_query(query, Repeats::AsSent))
                    .is_some_and(|as_sent| as_sent != sorted && matches(path, &as_sent, Whitespace::Ascii))
        };
        let sent = head.uri.path();
        let canonical = canonical_path(sent);
        // Some clients sign the path as they send it, without escaping every reserved character.
        let plus_is_space = if covers(&canonical) || (canonical != sent && covers(sent)) {
            false
        } else if sent.contains('+') && covers(&canonical_path(&sent.replace('+', "%20"))) {
            true
        } else {
            let mut request = Vec::<u8>::new();
            let write = |bytes: &[u8]| request.extend_from_slice(bytes);
            self.write_canonical_request(head, (&*canonical, sorted.as_str()), Whitespace::Ascii, write);
            return Err(mismatch::error(
                self.access_key,
                self.signature,
                &self.string_to_sign(&request),
                Some(&request),
            ));
        };
        let scope = HeadScope::new(&self.date, self.scope, self.signature);
        Ok(Signer { credentials, version: Version::V4, location: self.location, scope: Some(scope), plus_is_space })
    }

    fn string_to_sign(&self, canonical_request: &[u8]) -> Vec<u8> {
        let hash = sha256_hex(&Sha256::digest(canonical_request));
        [ALGORITHM.as_bytes(), self.date.as_bytes(), self.scope.as_bytes(), &hash].join(&b'\n')
    }

    /// Passes the canonical request to `write` in pieces, so that hashing it needs no buffer.
    fn write_canonical_request(
        &self,
        head: &Parts,
        (path, query): (&str, &str),
        whitespace: Whitespace,
        mut write: impl FnMut(&[u8]),
    ) {
        for line in [head.method.as_str(), path, query] {
            write(line.as_bytes());
            write(b"\n");
        }
        for &name in &self.headers {
            write(name.as_bytes());
            write(b":");
            if name == "host" && !head.headers.contains_key(http::header::HOST) {
                write(host(head).unwrap_or_default().as_bytes());
            }
            // The header belongs to one hop. HTTP/2 has none, and a proxy that has the whole body may state its length instead.
            if name == "transfer-encoding" && !head.headers.contains_key(http::header::TRANSFER_ENCODING) {
                write(b"chunked");
            }
            for (index, value) in header(head, name).enumerate() {
                if index > 0 {
                    write(b",");
                }
                whitespace.collapse(value.as_bytes(), &mut write);
            }
            write(b"\n");
        }
        for (index, name) in self.headers.iter().enumerate() {
            write(if index == 0 { b"\n" } else { b";" });
            write(name.as_bytes());
        }
        write(b"\n");
        write(self.payload);
    }
}

/// The values of a header. A request has few headers, so comparing their names is faster than parsing and hashing `name`.
fn header<'h>(head: &'h Parts, name: &str) -> impl Iterator<Item = &'h HeaderValue> {
    head.headers.iter().filter(move |(sent, _)| sent.as_str() == name).map(|(_, value)| value)
}

fn sha256_hex(hash: &[u8]) -> [u8; 64] {
    let mut text = [0; 64];
    hex::encode_to_slice(hash, &mut text).expect("SHA-256 has 32 bytes");
    text
}

/// Which characters a client collapses in header values. botocore and minio-go also collapse no-break and ideographic spaces.
#[derive(Clone, Copy)]
enum Whitespace {
    Ascii,
    Unicode,
}

impl Whitespace {
    fn collapse(self, value: &[u8], write: &mut impl FnMut(&[u8])) {
        if value.iter().fold(true, |is_one_word, byte| is_one_word & byte.is_ascii_graphic()) {
            return write(value);
        }
        let append = |(index, word): (usize, &[u8])| {
            if index > 0 {
                write(b" ");
            }
            write(word);
        };
        match (self, core::str::from_utf8(value)) {
            (Self::Unicode, Ok(value)) => value.split_whitespace().map(str::as_bytes).enumerate().for_each(append),
            _ => value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).enumerate().for_each(append),
        }
    }
}

/// Splits `KEY/date/region/service/aws4_request` into the access key and the scope.
pub(super) fn split_credential(credential: &str) -> Option<(&str, &str)> {
    let (access_key, scope) = credential.split_once('/')?;
    (scope.bytes().filter(|byte| *byte == b'/').count() == 3 && scope.ends_with("/aws4_request"))
        .then_some((access_key, scope))
}

pub(super) fn is_for(scope: &str, service: &str) -> bool {
    scope.as_bytes().split(|byte| *byte == b'/').nth(2) == Some(service.as_bytes())
}

pub(super) fn sign(secret: &str, scope: &str, text: &str) -> String {
    hex::encode(signing_keys::derive(secret, scope).chain_update(text).finalize().into_bytes())
}

/// The sorted names of the signed headers. They must include `host`, every `x-amz-*` header and those that select a snapshot; otherwise
/// the holder of a presigned URL could turn it into another request. No client can sign what a CDN adds later.
fn signed_headers<'a>(head: &Parts, (scope, service): (&str, &str), list: &'a str) -> S3Result<HeaderNames<'a>> {
    if !is_for(scope, service) {
        return Err(s3_error!(
            AuthorizationHeaderMalformed,
            "The credential scope is wrong: this endpoint belongs to the service \"{service}\"."
        ));
    }
    if list.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Err(s3_error!(SignatureDoesNotMatch, "The names of signed headers must be in lower case."));
    }
    let mut names: HeaderNames<'a> = list.split(';').collect();
    names.sort_unstable();
    // A repeated name would let a small request build a large canonical request.
    names.dedup();
    if names.binary_search(&"host").is_err() {
        return Err(s3_error!(AccessDenied, "The header `host` must be signed"));
    }
    // `x-amz-content-sha256` is part of the canonical request, or is checked against the payload.
    let must_be_signed = |name: &&str| {
        (name.starts_with("x-amz-") && *name != "x-amz-content-sha256") || s3wire::alias::selects_history(name)
    };
    let mut sent = head.headers.keys().map(http::HeaderName::as_str).filter(must_be_signed);
    match sent.find(|name| names.binary_search(name).is_err() && !s3wire::request::is_added_by_cdn(name)) {
        Some(name) => {
            Err(s3_error!(AccessDenied, "There were headers present in the request which were not signed: {name}")
                .field("HeadersNotSigned", name))
        }
        None => Ok(names),
    }
}

fn canonical_path(path: &str) -> Cow<'_, str> {
    match Cow::<[u8]>::from(percent_decode_str(path)) {
        Cow::Borrowed(decoded) => percent_encode(decoded, PATH_ESCAPES).into(),
        Cow::Owned(decoded) => Cow::Owned(percent_encode(&decoded, PATH_ESCAPES).collect()),
    }
}

/// How a client orders the values of a parameter that is repeated. AWS sorts them; minio-go does not.
#[derive(Clone, Copy)]
enum Repeats {
    Sorted,
    AsSent,
}

fn canonical_query(query: &Query, repeats: Repeats) -> String {
    fn escape(text: &str) -> Cow<'_, str> {
        percent_encode(text.as_bytes(), QUERY_ESCAPES).into()
    }
    let signed = query.pairs().filter(|(name, _)| *name != "X-Amz-Signature");
    let mut pairs: SmallVec<(Cow<'_, str>, Cow<'_, str>), 2> =
        signed.map(|(name, value)| (escape(name), escape(value))).collect();
    match repeats {
        Repeats::Sorted => pairs.sort_unstable(),
        Repeats::AsSent => pairs.sort_by(|(one, _), (other, _)| one.cmp(other)),
    }
    let mut text = String::with_capacity(pairs.iter().map(|(name, value)| name.len() + value.len() + 2).sum());
    for (name, value) in &pairs {
        if !text.is_empty() {
            text.push('&');
        }
        text.push_str(name);
        text.push('=');
        text.push_str(value);
    }
    text
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const NOW: i64 = 1_767_225_600;
    const PRESIGNED: &str = "/b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=A%2F20260101%2Fr%2Fs3%2Faws4_request\
        &X-Amz-Date=20260101T000000Z&X-Amz-SignedHeaders=host&X-Amz-Signature=s&X-Amz-Expires=";

    fn head(uri: &str, headers: &[(&str, &str)]) -> Parts {
        let request =
            headers.iter().fold(http::Request::put(uri), |request, (name, value)| request.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    fn code<T>(result: S3Result<T>) -> Option<String> {
        result.err().map(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn host_and_amz_headers_must_be_signed() {
        let date = ("x-amz-date", "20260101T000000Z");
        let head = head("/b/k", &[("x-amz-copy-source", "/b/x"), ("x-amz-content-sha256", "UNSIGNED-PAYLOAD"), date]);
        for (service, signed, expected) in [
            ("s3", "host;x-amz-copy-source;x-amz-date", None),
            ("s3", "host;x-amz-date", Some("AccessDenied")),
            ("s3", "x-amz-copy-source;x-amz-date", Some("AccessDenied")),
            ("sts", "host;x-amz-copy-source;x-amz-date", Some("AuthorizationHeaderMalformed")),
        ] {
            let value = format!(
                "{ALGORITHM} Credential=A/20260101/r/{service}/aws4_request, SignedHeaders={signed}, Signature=s"
            );
            assert_eq!(code(Claimed::of_header(&head, &value, NOW)).as_deref(), expected, "{value}");
        }
    }

    #[test]
    fn presigned_urls_live_at_most_a_week() {
        let wrong = Some("AuthorizationQueryParametersError");
        for (expires, now, expected) in [
            ("604800", NOW + 604_799, None),
            ("60", NOW + 60, Some("AccessDenied")),
            ("60", NOW - 901, Some("RequestTimeTooSkewed")),
            ("604801", NOW, wrong),
            ("-1", NOW, wrong),
            ("soon", NOW, wrong),
            ("99999999999999999999", NOW, wrong),
        ] {
            let head = head(&format!("{PRESIGNED}{expires}"), &[]);
            let query = Query::of(&head.uri);
            assert_eq!(code(Claimed::of_query(&head, &query, now)).as_deref(), expected, "{expires}");
        }
    }

    #[test]
    fn repeated_parameters_are_ordered_in_both_ways() {
        let query = Query::of(&http::Uri::from_static("/b?prefix=&events=z&events=a"));
        assert_eq!(canonical_query(&query, Repeats::Sorted), "events=a&events=z&prefix=");
        assert_eq!(canonical_query(&query, Repeats::AsSent), "events=z&events=a&prefix=");
    }

    #[test]
    fn parameters_are_ordered_by_their_escaped_form() {
        let query = Query::of(&http::Uri::from_static("/b?a=1+2&%C3%BC&X-Amz-Signature=s&b=%2f&c=&d=~"));
        assert_eq!(canonical_query(&query, Repeats::Sorted), "%C3%BC=&a=1%202&b=%2F&c=&d=~");
    }

    #[test]
    fn the_canonical_request_joins_repeated_headers() {
        let headers = [
            ("x-amz-date", "20260101T000000Z"),
            ("x-amz-meta-a", "one  two"),
            ("x-amz-meta-a", "three"),
            ("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
        ];
        let head = head("http://example.com/b/k", &headers);
        let signed = "SignedHeaders=x-amz-meta-a;host;x-amz-date;host";
        let value = format!("{ALGORITHM} Credential=A/20260101/r/s3/aws4_request, {signed}, Signature=s");
        let mut text = Vec::<u8>::new();
        let claimed = Claimed::of_header(&head, &value, NOW).unwrap();
        claimed
            .write_canonical_request(&head, ("/b/k", "a="), Whitespace::Ascii, |bytes| text.extend_from_slice(bytes));
        let expected = "PUT\n/b/k\na=\nhost:example.com\nx-amz-date:20260101T000000Z\nx-amz-meta-a:one two,three\n\n\
            host;x-amz-date;x-amz-meta-a\nUNSIGNED-PAYLOAD";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }

    #[test]
    fn whitespace_is_collapsed_in_both_ways() {
        for (whitespace, expected) in [(Whitespace::Ascii, "a b\u{3000}c"), (Whitespace::Unicode, "a b c")] {
            let mut text = Vec::<u8>::new();
            whitespace.collapse(" a \t b\u{3000}c ".as_bytes(), &mut |bytes: &[u8]| text.extend_from_slice(bytes));
            assert_eq!(text, expected.as_bytes());
        }
    }
}
