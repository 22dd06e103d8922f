//! Reads a version from the source, and parses its headers.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use api::import::Retention;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Error, Request};
use http::header::{ACCEPT_ENCODING, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use percent_encoding::percent_decode_str;

use crate::fact::Fact;
use crate::job::Job;
use crate::listing::{Listed, NULL};
use crate::source::Response;
use crate::store::{Fault, retry};

pub(crate) type Tags = BTreeMap<String, String>;

pub(crate) const USER_METADATA: &str = "x-amz-meta-";
const CONTENT_HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];

/// The retention and the legal hold of a version.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Locks {
    pub(crate) retention: Option<Retention>,
    pub(crate) legal_hold: Option<bool>,
}

impl Locks {
    /// Reads the values of the Object Lock headers. A lock that cannot be understood is an error, not an absent lock.
    pub(crate) fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Result<Self, Fault> {
        let is = |name: &str, yes: &str, no: &str| match value(name) {
            None => Ok(None),
            Some(text) if text.eq_ignore_ascii_case(yes) => Ok(Some(true)),
            Some(text) if text.eq_ignore_ascii_case(no) => Ok(Some(false)),
            Some(text) => Err(Fault::malformed(format!("{name} is {text:?}"))),
        };
        let compliance = is("x-amz-object-lock-mode", "COMPLIANCE", "GOVERNANCE")?;
        let retention = match (compliance, value("x-amz-object-lock-retain-until-date")) {
            (Some(compliance), Some(date)) => Some(Retention { compliance, until_ms: date_ms(date)? }),
            (Some(_), None) => return Err(Fault::malformed("a retention has no date")),
            (None, _) => None,
        };
        Ok(Self { retention, legal_hold: is("x-amz-object-lock-legal-hold", "ON", "OFF")? })
    }
}

/// A GET of a version in the source.
pub(crate) fn request(job: &Job, key: &str, id: &str) -> Request {
    let request = Request::new(Method::GET, job.path(key));
    if job.survey.versioned || id != NULL { request.query("versionId", id) } else { request }
}

/// Opens a version, or a part of it, as it is stored.
///
/// Google Cloud Storage and Cloudflare R2 unpack a gzip object unless the request accepts gzip. Only a second request does,
/// because a proxy would otherwise compress objects that are stored plain.
pub(crate) async fn open(job: &Job, request: Request, listed: &Listed) -> Result<Response, Error> {
    let request = with_checksum(request);
    let response = job.import.source.open(request.clone()).await?;
    if !is_unpacked(&response.headers, listed) {
        return Ok(response);
    }
    drop(response);
    job.import.source.open(request.header(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))).await
}

/// Whether a response may have the unpacked form of a gzip object.
pub(crate) fn is_unpacked(headers: &HeaderMap, listed: &Listed) -> bool {
    let has_other_len = text(headers, "content-length").is_some_and(|len| len.parse() != Ok(listed.size));
    !headers.contains_key("content-encoding")
        && (text(headers, "x-goog-stored-content-encoding") == Some("gzip")
            || text(headers, "etag").is_some_and(|etag| etag.starts_with("W/"))
            || has_other_len && !headers.contains_key("content-range"))
}

/// Whether the source has a version that its listing lacks. HEAD would not tell the store's 404 from a proxy's.
pub(crate) async fn existence(job: &Job, key: &str, id: &str) -> Fact<()> {
    // A delete marker, an empty object and an archived one.
    const EXISTING: [&str; 3] = ["MethodNotAllowed", "InvalidRange", "InvalidObjectState"];
    let request = first_byte(request(job, key, id));
    match retry(|| job.import.source.open(request.clone())).await {
        Err(Error::Refused(refused)) if EXISTING.contains(&refused.code.as_str()) => Fact::Present(()),
        response => Fact::of(response.map(drop), &["NoSuchKey", "NoSuchVersion"]),
    }
}

pub(crate) fn with_checksum(request: Request) -> Request {
    request.header(HeaderName::from_static("x-amz-checksum-mode"), HeaderValue::from_static("ENABLED"))
}

pub(crate) fn first_byte(request: Request) -> Request {
    request.header(RANGE, HeaderValue::from_static("bytes=0-0"))
}

/// The headers that are stored with an object, in UTF-8.
pub(crate) fn stored_headers(headers: &HeaderMap) -> HeaderMap {
    let is_stored =
        |name: &HeaderName| CONTENT_HEADERS.contains(&name.as_str()) || name.as_str().starts_with(USER_METADATA);
    let mut stored = HeaderMap::new();
    for (name, value) in headers.iter().filter(|(name, _)| is_stored(name)) {
        let mut text = utf8(value.as_bytes());
        // Entangle would refuse this as a malformed RFC 2047 word.
        if name.as_str().starts_with(USER_METADATA) && text.starts_with("=?") && decoded_words(&text).is_none() {
            text = format!("=?UTF-8?B?{}?=", BASE64.encode(&text));
        }
        stored.append(name, HeaderValue::from_bytes(text.as_bytes()).unwrap_or_else(|_| value.clone()));
    }
    stored
}

/// The stored headers in a form in which two stores agree on them.
pub(crate) fn comparable_headers(headers: &HeaderMap) -> BTreeMap<String, String> {
    let stored = stored_headers(headers);
    let value = |name: &HeaderName| {
        let lines = stored.get_all(name).iter().map(|line| utf8(line.as_bytes()));
        let text = lines.collect::<Vec<_>>().join(",");
        match name.as_str() {
            "content-encoding" => {
                text.split(',').map(str::trim).filter(|coding| *coding != "aws-chunked").collect::<Vec<_>>().join(",")
            }
            // What Entangle returns for an object without a type.
            "content-type" if text == "binary/octet-stream" => String::new(),
            _ => decoded_words(&text).unwrap_or(text),
        }
    };
    let all = stored.keys().map(|name| (name.as_str().to_owned(), value(name)));
    all.filter(|(name, value)| !value.is_empty() || name.starts_with(USER_METADATA)).collect()
}

/// The text of a header, unless it is empty.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}

/// Parses a date of a listing or of a lock. A date before 1970, which SeaweedFS gives when it has none, becomes 1970.
pub(crate) fn date_ms(text: &str) -> Result<u64, Fault> {
    if text.get(..4).and_then(|year| year.parse::<u16>().ok()).is_some_and(|year| year < 1970) {
        return Ok(0);
    }
    let invalid = || Fault::malformed(format!("{text:?} is not a date"));
    // Stores that are written in Go may use the offset of their machine's time zone.
    let offset = text.len().checked_sub(6).and_then(|at| text.split_at_checked(at));
    let (utc, ahead_ms) = match offset.filter(|(_, offset)| offset.starts_with(['+', '-'])) {
        None => (text.to_owned(), 0),
        Some((local, offset)) => {
            let (hours, minutes) = offset[1..].split_once(':').ok_or_else(invalid)?;
            let (hours, minutes) = hours.parse::<i64>().ok().zip(minutes.parse::<i64>().ok()).ok_or_else(invalid)?;
            (format!("{local}Z"), (hours * 60 + minutes) * if offset.starts_with('+') { 60_000 } else { -60_000 })
        }
    };
    let since = humantime::parse_rfc3339(&utc).ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let ms = since.and_then(|since| u64::try_from(since.as_millis()).ok()).ok_or_else(invalid)?;
    Ok(ms.saturating_add_signed(-ahead_ms))
}

/// Decodes a value of a query.
fn url_decoded(text: &str) -> Result<String, Fault> {
    let spaced = text.replace('+', " ");
    let decoded = percent_decode_str(&spaced).decode_utf8();
    Ok(decoded.map_err(|_| Fault::malformed(format!("{text} is not UTF-8")))?.into_owned())
}

/// Parses tags in the form `a=1&b=2`.
pub(crate) fn tags_of_query(query: &str) -> Result<Tags, Fault> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(key, value)| Ok((url_decoded(key)?, url_decoded(value)?))).collect()
}

/// Bytes that are not UTF-8 are read as ISO-8859-1, the historical charset of HTTP.
fn utf8(bytes: &[u8]) -> String {
    std::str::from_utf8(bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), str::to_owned)
}

/// Decodes a value that consists of RFC 2047 words, in which stores return metadata that is not ASCII.
fn decoded_words(text: &str) -> Option<String> {
    let mut bytes = Vec::new();
    for word in text.split(' ') {
        let mut fields = word.strip_prefix("=?")?.strip_suffix("?=")?.splitn(3, '?');
        match (fields.nth(1)?, fields.next()?) {
            ("B" | "b", encoded) => bytes.extend(BASE64.decode(encoded).ok()?),
            ("Q" | "q", encoded) => {
                bytes.extend(percent_decode_str(&encoded.replace('%', "%25").replace('=', "%").replace('_', " ")));
            }
            _ => return None,
        }
    }
    Some(utf8(&bytes))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn dates_with_fractions_and_offsets() {
        for text in ["2020-01-01T00:00:00.250Z", "2020-01-01T05:30:00.250999+05:30", "2019-12-31T23:00:00.25-01:00"] {
            assert_eq!(date_ms(text).unwrap(), 1_577_836_800_250, "{text}");
        }
        assert!(date_ms("yesterday").is_err());
    }

    #[test]
    fn metadata_compares_equal_in_every_encoding() {
        let encodings: [&[u8]; 4] =
            ["ü 5%".as_bytes(), b"\xfc 5%", b"=?UTF-8?B?w7wgNSU=?=", b"=?utf-8?q?=C3=BC?= =?utf-8?q?_5%?="];
        for value in encodings {
            let mut headers = HeaderMap::new();
            headers.insert("x-amz-meta-a", HeaderValue::from_bytes(value).unwrap());
            headers.insert("server", HeaderValue::from_static("any"));
            assert_eq!(comparable_headers(&headers), [("x-amz-meta-a".to_owned(), "ü 5%".to_owned())].into());
        }
    }

    #[test]
    fn metadata_that_only_looks_encoded_keeps_its_text() {
        for text in ["=?x?=", "=?a?x?c?=", "=?UTF-8?B?!?="] {
            let headers =
                HeaderMap::from_iter([(HeaderName::from_static("x-amz-meta-a"), HeaderValue::from_static(text))]);
            assert_eq!(decoded_words(stored_headers(&headers)["x-amz-meta-a"].to_str().unwrap()).unwrap(), text);
            assert_eq!(comparable_headers(&headers)["x-amz-meta-a"], text);
        }
    }

    #[test]
    fn an_unknown_lock_is_an_error() {
        assert!(Locks::read(|name| (name == "x-amz-object-lock-mode").then_some("FOREVER")).is_err());
        assert!(Locks::read(|name| (name == "x-amz-object-lock-mode").then_some("COMPLIANCE")).is_err());
        assert_eq!(Locks::read(|_| None).unwrap(), Locks::default());
    }
}
