//! The error for a wrong signature. It shows what the server signed, so that a user can find what a proxy or a client changed.

use s3s::{S3Error, s3_error};
use s3wire::error_fields::ErrorFields as _;

/// Bytes of a signed text that an error repeats.
const SHOWN_LEN_MAX: usize = 16 * 1024;

const REDACTED: &str = "REDACTED";

/// How the headers begin whose values an error may show.
const CLIENT_HEADERS: &[&str] = &[
    "accept:",
    "accept-encoding:",
    "amz-sdk-",
    "cache-control:",
    "connection:",
    "content-",
    "date:",
    "expect:",
    "expires:",
    "host:",
    "if-",
    "range:",
    "transfer-encoding:",
    "user-agent:",
    "x-amz-",
    "x-entangle-",
];

/// `SignatureDoesNotMatch` with the fields of AWS. Only SigV4 has a canonical request.
pub(super) fn error(
    access_key: &str,
    provided: &str,
    string_to_sign: &[u8],
    canonical_request: Option<&[u8]>,
) -> S3Error {
    let error =
        s3_error!(SignatureDoesNotMatch).field("AWSAccessKeyId", access_key).field("SignatureProvided", provided);
    let error = with_text(error, "StringToSign", string_to_sign);
    match canonical_request {
        Some(text) => with_text(error, "CanonicalRequest", &without_unknown_headers(text)),
        None => error,
    }
}

fn with_text(error: S3Error, name: &str, text: &[u8]) -> S3Error {
    let mut text = text.split(|byte| *byte == b'\n').map(redacted).collect::<Vec<_>>().join(&b'\n');
    text.truncate(SHOWN_LEN_MAX);
    let bytes: Vec<String> = text.iter().map(|byte| format!("{byte:02x}")).collect();
    error.field(name, String::from_utf8_lossy(&text)).field(&format!("{name}Bytes"), bytes.join(" "))
}

/// Hides the values of headers that S3 clients do not send. A proxy may have added them, and anyone can name them as signed.
fn without_unknown_headers(canonical_request: &[u8]) -> Vec<u8> {
    let shown = |(number, line): (usize, &[u8])| {
        // The method, the path and the query come first.
        let colon = line.iter().position(|byte| *byte == b':').filter(|_| number >= 3);
        match colon.filter(|_| !CLIENT_HEADERS.iter().any(|start| line.starts_with(start.as_bytes()))) {
            Some(at) => [&line[..=at], REDACTED.as_bytes()].concat(),
            None => line.to_vec(),
        }
    };
    canonical_request.split(|byte| *byte == b'\n').enumerate().map(shown).collect::<Vec<_>>().join(&b'\n')
}

/// A line without its secrets. Clients log error documents, and a web page could read the console's cookie by naming it as a signed
/// header.
fn redacted(line: &[u8]) -> Vec<u8> {
    let is_secret = |name: &[u8]| {
        let name = name.to_ascii_lowercase();
        [&b"authorization"[..], b"cookie", b"x-amz-security-token", b"-customer-key"]
            .iter()
            .any(|end| name.ends_with(end))
    };
    let hide = |pair: &[u8], separator: u8| {
        let at = pair.iter().position(|byte| *byte == separator).filter(|at| is_secret(&pair[..*at]))?;
        Some([&pair[..=at], REDACTED.as_bytes()].concat())
    };
    // The line is a header, or else it may be the query.
    hide(line, b':').unwrap_or_else(|| {
        let parameters = line.split(|byte| *byte == b'&');
        parameters.map(|pair| hide(pair, b'=').unwrap_or_else(|| pair.to_vec())).collect::<Vec<_>>().join(&b'&')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_in_headers_and_parameters() {
        for (line, shown) in [
            ("cookie:session=1&a=2", "cookie:REDACTED"),
            (
                "x-amz-copy-source-server-side-encryption-customer-key:a2V5",
                "x-amz-copy-source-server-side-encryption-customer-key:REDACTED",
            ),
            ("X-Amz-Date=1&X-Amz-Security-Token=abc&z=", "X-Amz-Date=1&X-Amz-Security-Token=REDACTED&z="),
            ("host:example.com:9000", "host:example.com:9000"),
            ("cookie;host;x-amz-security-token", "cookie;host;x-amz-security-token"),
        ] {
            assert_eq!(redacted(line.as_bytes()), shown.as_bytes(), "{line}");
        }
    }
}
