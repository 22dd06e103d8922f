//! AWS Signature Version 4, in headers and in a presigned URL. Time is an argument.
//!
//! Source: "Authenticating Requests (AWS Signature Version 4)", Amazon S3 API Reference; its examples are the
//! tests here.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::{digest, hmac};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Method};
use time::UtcDateTime;
use zeroize::Zeroizing;

use crate::encoding::{encode_path, encode_query};
use crate::{Credentials, Payload};

/// A presigned URL may live this long: 7 days, the limit of S3.
pub const PRESIGN_EXPIRY_SECONDS_MAX: u32 = 7 * 24 * 60 * 60;

/// What stands in place of the payload's digest when it is not signed.
pub(crate) const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "s3";

/// The time of a signature, in whole seconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SignTime(u64);

impl SignTime {
    /// The moment so many seconds after the Unix epoch.
    #[must_use]
    pub fn from_unix_seconds(seconds: u64) -> Self {
        Self(seconds)
    }

    /// Now, by the system's clock.
    #[must_use]
    pub fn now() -> Self {
        Self(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
    }

    /// As SigV4 writes it: `20130524T000000Z`. Later times are written as the end of the calendar.
    fn stamp(&self) -> String {
        let time = i64::try_from(self.0).ok().and_then(|seconds| UtcDateTime::from_unix_timestamp(seconds).ok());
        let time = time.unwrap_or(UtcDateTime::MAX);
        let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
        let (hour, minute, second) = time.as_hms();
        format!("{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z")
    }
}

/// A request in its wire form, for [`Signer::write_head`].
#[derive(Clone, Copy, Debug)]
pub struct EncodedRequest<'a> {
    /// The method.
    pub method: &'a str,
    /// The path, percent-encoded.
    pub path: &'a str,
    /// The query without `?`, percent-encoded, with its parameters sorted.
    pub query: &'a str,
    /// Further headers, all of which are signed. Names are lower case, and values are trimmed and have no line breaks.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body.
    pub body: &'a [u8],
}

/// What a signature covers besides headers and payload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    pub(crate) method: &'a Method,
    /// Raw, not percent-encoded.
    pub(crate) path: &'a str,
    /// Raw, not percent-encoded.
    pub(crate) query: &'a [(String, String)],
}

/// Signs with one key for one region. It keeps the day's signing key and its buffers between requests.
#[derive(Clone)]
pub struct Signer {
    credentials: Credentials,
    region: String,
    scope: Scope,
    buffer: String,
}

/// What depends only on the credentials and the time.
#[derive(Clone)]
struct Scope {
    time: SignTime,
    stamp: String,
    /// `DATE/REGION/s3/aws4_request`
    name: String,
    key: hmac::Key,
}

/// The parts of a canonical request. The headers are sorted by name.
#[derive(Clone, Copy)]
struct Canonical<'a> {
    method: &'a str,
    path: &'a str,
    query: &'a str,
    headers: &'a [(&'a str, &'a str)],
    payload_hash: &'a str,
}

impl Signer {
    /// A signer for a region; Entangle accepts any.
    #[must_use]
    pub fn new(credentials: Credentials, region: impl Into<String>) -> Self {
        let region = region.into();
        let scope = Scope::new(&credentials, &region, &SignTime(0));
        Self { credentials, region, scope, buffer: String::new() }
    }

    /// Who signs.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Appends the signed HTTP/1.1 head of a request to `out`, for callers that manage their own connections. The
    /// signature covers the body unless `payload` is [`Payload::Unsigned`].
    pub fn write_head(
        &mut self,
        host: &str,
        request: &EncodedRequest<'_>,
        payload: Payload,
        time: &SignTime,
        out: &mut Vec<u8>,
    ) {
        self.set_time(time);
        let EncodedRequest { method, path, query, body, .. } = *request;
        let hash = (payload != Payload::Unsigned).then(|| Hex::sha256(body));
        let payload_hash = hash.as_ref().map_or(UNSIGNED_PAYLOAD, Hex::as_str);
        let mut headers = Vec::with_capacity(4 + request.headers.len());
        headers.extend([("host", host), ("x-amz-content-sha256", payload_hash), ("x-amz-date", &self.scope.stamp)]);
        headers.extend(self.credentials.session_token().map(|token| ("x-amz-security-token", token)));
        headers.extend_from_slice(request.headers);
        headers.sort_unstable();
        let canonical = Canonical { method, path, query, headers: &headers, payload_hash };
        let signature = self.scope.sign(canonical, &mut self.buffer);

        append(out, &[method, " ", path, if query.is_empty() { "" } else { "?" }, query, " HTTP/1.1\r\n"]);
        for (name, value) in &headers {
            append(out, &[name, ": ", value, "\r\n"]);
        }
        append(out, &["authorization: "]);
        self.write_authorization(&headers, &signature, out);
        append(out, &["\r\ncontent-length: ", &body.len().to_string(), "\r\n\r\n"]);
    }

    /// Adds `x-amz-date`, `x-amz-content-sha256` and `authorization`. Every header in `headers` is signed, so
    /// what a proxy may change goes in afterwards. `host` must be among them.
    pub(crate) fn sign_headers(
        &mut self,
        target: Target<'_>,
        headers: &mut HeaderMap,
        payload_hash: &str,
        time: &SignTime,
    ) -> Result<(), http::header::InvalidHeaderValue> {
        self.set_time(time);
        headers.insert("x-amz-date", HeaderValue::from_str(&self.scope.stamp)?);
        headers.insert("x-amz-content-sha256", HeaderValue::from_str(payload_hash)?);
        let signed = canonical_headers(headers);
        let signed: Vec<(&str, &str)> = signed.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let (method, path, query) = (target.method.as_str(), &encode_path(target.path), &encode_query(target.query));
        let canonical = Canonical { method, path, query, headers: &signed, payload_hash };
        let signature = self.scope.sign(canonical, &mut self.buffer);
        let mut authorization = Vec::new();
        self.write_authorization(&signed, &signature, &mut authorization);
        let mut value = HeaderValue::from_bytes(&authorization)?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
        Ok(())
    }

    /// The query of a presigned URL, encoded: its own pairs and the signature. Only `host` is signed.
    pub(crate) fn presign_query(
        &mut self,
        target: Target<'_>,
        host: &str,
        expiry_seconds: u32,
        time: &SignTime,
    ) -> String {
        self.set_time(time);
        let expiry = expiry_seconds.clamp(1, PRESIGN_EXPIRY_SECONDS_MAX);
        let mut pairs = target.query.to_vec();
        pairs.push(("X-Amz-Algorithm".into(), ALGORITHM.into()));
        pairs.push(("X-Amz-Credential".into(), format!("{}/{}", self.credentials.access_key(), self.scope.name)));
        pairs.push(("X-Amz-Date".into(), self.scope.stamp.clone()));
        pairs.push(("X-Amz-Expires".into(), expiry.to_string()));
        pairs.push(("X-Amz-SignedHeaders".into(), "host".into()));
        let (method, path, query) = (target.method.as_str(), &encode_path(target.path), &encode_query(&pairs));
        let canonical = Canonical { method, path, query, headers: &[("host", host)], payload_hash: UNSIGNED_PAYLOAD };
        format!("{query}&X-Amz-Signature={}", self.scope.sign(canonical, &mut self.buffer).as_str())
    }

    /// Formats the time once a second, and derives the key once a day.
    fn set_time(&mut self, time: &SignTime) {
        const DAY_S: u64 = 24 * 60 * 60;
        if time.0 / DAY_S != self.scope.time.0 / DAY_S {
            self.scope = Scope::new(&self.credentials, &self.region, time);
        } else if *time != self.scope.time {
            (self.scope.time, self.scope.stamp) = (time.clone(), time.stamp());
        }
    }

    fn write_authorization(&self, headers: &[(&str, &str)], signature: &Hex, out: &mut Vec<u8>) {
        append(out, &[ALGORITHM, " Credential=", self.credentials.access_key(), "/", &self.scope.name]);
        for (at, (name, _)) in headers.iter().enumerate() {
            append(out, &[if at == 0 { ",SignedHeaders=" } else { ";" }, name]);
        }
        append(out, &[",Signature=", signature.as_str()]);
    }
}

/// Leaves out the signing key and the buffer.
impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").field("credentials", &self.credentials).field("region", &self.region).finish()
    }
}

impl Scope {
    fn new(credentials: &Credentials, region: &str, time: &SignTime) -> Self {
        let stamp = time.stamp();
        let parts = [&stamp[..8], region, SERVICE, "aws4_request"];
        let secret = Zeroizing::new(format!("AWS4{}", credentials.secret_key()));
        let key = parts.iter().fold(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), |key, part| {
            hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref())
        });
        Self { time: time.clone(), name: parts.join("/"), stamp, key }
    }

    fn sign(&self, request: Canonical<'_>, buffer: &mut String) -> Hex {
        buffer.clear();
        buffer.extend([request.method, "\n", request.path, "\n", request.query, "\n"]);
        for (name, value) in request.headers {
            buffer.extend([*name, ":", *value, "\n"]);
        }
        for (at, (name, _)) in request.headers.iter().enumerate() {
            buffer.extend([if at == 0 { "\n" } else { ";" }, *name]);
        }
        buffer.extend(["\n", request.payload_hash]);
        let hash = Hex::sha256(buffer.as_bytes());
        buffer.clear();
        buffer.extend([ALGORITHM, "\n", &self.stamp, "\n", &self.name, "\n", hash.as_str()]);
        Hex::of(hmac::sign(&self.key, buffer.as_bytes()).as_ref())
    }
}

/// The lower-case hex digits of 32 bytes, without an allocation.
struct Hex([u8; 64]);

impl Hex {
    fn sha256(bytes: &[u8]) -> Self {
        Self::of(digest::digest(&digest::SHA256, bytes).as_ref())
    }

    fn of(bytes: &[u8]) -> Self {
        let mut digits = [0; 64];
        hex::encode_to_slice(bytes, &mut digits).expect("SHA-256 has 32 bytes");
        Self(digits)
    }

    fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect("hex digits are ASCII")
    }
}

/// Lower-case hex SHA-256.
pub(crate) fn sha256_hex(bytes: &[u8]) -> String {
    Hex::sha256(bytes).as_str().to_owned()
}

fn append(out: &mut Vec<u8>, parts: &[&str]) {
    parts.iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
}

/// The headers sorted by name, with whitespace collapsed and repeated headers joined.
fn canonical_headers(headers: &HeaderMap) -> Vec<(&str, String)> {
    let collapse = |value: &HeaderValue| {
        String::from_utf8_lossy(value.as_bytes()).split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let names = headers.keys().filter(|name| *name != AUTHORIZATION);
    let mut canonical: Vec<_> = names
        .map(|name| (name.as_str(), headers.get_all(name).iter().map(collapse).collect::<Vec<_>>().join(",")))
        .collect();
    canonical.sort_unstable();
    canonical
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use http::HeaderName;

    use super::*;

    const HOST: &str = "examplebucket.s3.amazonaws.com";

    fn signer() -> Signer {
        let credentials = Credentials::new("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY");
        Signer::new(credentials, "us-east-1")
    }

    fn time() -> SignTime {
        SignTime::from_unix_seconds(1_369_353_600)
    }

    fn pairs(query: &[(&str, &str)]) -> Vec<(String, String)> {
        query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn signature(method: &Method, path: &str, query: &[(&str, &str)], headers: &[(&str, &str)], body: &[u8]) -> String {
        let mut map = HeaderMap::new();
        map.insert("host", HeaderValue::from_static(HOST));
        for (name, value) in headers {
            map.insert(HeaderName::from_bytes(name.as_bytes()).unwrap(), HeaderValue::from_str(value).unwrap());
        }
        let query = pairs(query);
        let target = Target { method, path, query: &query };
        signer().sign_headers(target, &mut map, &sha256_hex(body), &time()).unwrap();
        let header = map["authorization"].to_str().unwrap().to_owned();
        header.rsplit_once("Signature=").unwrap().1.to_owned()
    }

    #[test]
    fn times_are_written_as_aws_writes_them() {
        assert_eq!(time().stamp(), "20130524T000000Z");
        assert_eq!(SignTime::from_unix_seconds(0).stamp(), "19700101T000000Z");
        assert_eq!(SignTime::from_unix_seconds(951_782_399).stamp(), "20000228T235959Z");
        assert_eq!(SignTime::from_unix_seconds(951_782_400).stamp(), "20000229T000000Z");
        assert_eq!(SignTime::from_unix_seconds(4_107_542_399).stamp(), "21000228T235959Z");
        assert_eq!(SignTime::from_unix_seconds(4_107_542_400).stamp(), "21000301T000000Z");
        assert_eq!(SignTime::from_unix_seconds(u64::MAX).stamp(), "99991231T235959Z");
    }

    #[test]
    fn example_get_object() {
        let got = signature(&Method::GET, "/test.txt", &[], &[("range", "bytes=0-9")], b"");
        assert_eq!(got, "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41");
    }

    #[test]
    fn example_put_object() {
        let headers = [("date", "Fri, 24 May 2013 00:00:00 GMT"), ("x-amz-storage-class", "REDUCED_REDUNDANCY")];
        let got = signature(&Method::PUT, "/test$file.text", &[], &headers, b"Welcome to Amazon S3.");
        assert_eq!(got, "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd");
    }

    #[test]
    fn example_get_lifecycle() {
        let got = signature(&Method::GET, "/", &[("lifecycle", "")], &[], b"");
        assert_eq!(got, "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543");
    }

    #[test]
    fn example_list_objects() {
        let got = signature(&Method::GET, "/", &[("prefix", "J"), ("max-keys", "2")], &[], b"");
        assert_eq!(got, "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
    }

    #[test]
    fn example_presigned_get() {
        let target = Target { method: &Method::GET, path: "/test.txt", query: &[] };
        let query = signer().presign_query(target, HOST, 86_400, &time());
        let (rest, signature) = query.rsplit_once("&X-Amz-Signature=").unwrap();
        assert_eq!(signature, "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404");
        assert!(rest.contains("X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request"));
    }

    fn head(signer: &mut Signer, request: &EncodedRequest<'_>, time: &SignTime) -> String {
        let mut out = Vec::new();
        signer.write_head(HOST, request, Payload::Signed, time, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_written_head_has_the_signature_of_the_example() {
        let put = EncodedRequest {
            method: "PUT",
            path: "/test%24file.text",
            query: "",
            headers: &[("x-amz-storage-class", "REDUCED_REDUNDANCY"), ("date", "Fri, 24 May 2013 00:00:00 GMT")],
            body: b"Welcome to Amazon S3.",
        };
        let head = head(&mut signer(), &put, &time());
        assert!(head.starts_with("PUT /test%24file.text HTTP/1.1\r\ndate: Fri"), "{head}");
        let end = "=98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd\r\ncontent-length: 21\r\n\r\n";
        assert!(head.ends_with(end), "{head}");
    }

    #[test]
    fn the_cached_key_and_time_follow_the_clock() {
        let get = EncodedRequest { method: "GET", path: "/", query: "a=1", headers: &[], body: b"" };
        let fresh = || Signer::new(Credentials::new("key", "secret").with_session_token("a-token"), "r");
        let mut kept = fresh();
        for time in [0, 0, 1, 86_399, 86_400, 86_401, 1].map(SignTime) {
            let head_kept = head(&mut kept, &get, &time);
            assert_eq!(head_kept, head(&mut fresh(), &get, &time));
            assert!(head_kept.contains(&format!("x-amz-date: {}\r\nx-amz-security-token: a-token\r\n", time.stamp())));
            assert!(head_kept.contains("SignedHeaders=host;x-amz-content-sha256;x-amz-date;x-amz-security-token,"));
        }
        let shown = format!("{kept:?}");
        assert!(!shown.contains("secret") && !shown.contains("a-token"), "{shown}");
    }

    #[test]
    fn a_presigned_url_lives_a_week_at_most() {
        let target = Target { method: &Method::GET, path: "/k", query: &[] };
        let query = signer().presign_query(target, HOST, u32::MAX, &time());
        assert!(query.contains("X-Amz-Expires=604800&"), "{query}");
    }
}
