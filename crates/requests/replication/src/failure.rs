//! Why a key was not copied, and whose fault that is.

use client::{Error, Refused};
use node::{BodyError, WriteError};
use types::state::ReadError;

/// Bytes of a reason. The progress keeps one for each problem.
const TEXT_LEN_MAX: usize = 300;
/// Errors of S3, R2 and MinIO that concern every key, whatever their status.
const OF_THE_TARGET: [&str; 14] = [
    "AccountProblem",
    "AllAccessDisabled",
    "AuthorizationHeaderMalformed",
    "ExpiredRequest",
    "ExpiredToken",
    "IllegalLocationConstraintException",
    "InvalidAccessKeyId",
    "InvalidBucketName",
    "InvalidRegion",
    "InvalidToken",
    "NoSuchBucket",
    "NotEntitled",
    // The words of the status: a 404 without an error document is from a proxy.
    "NotFound",
    "RequestTimeTooSkewed",
];
/// Errors below the status 500 that another attempt may not get.
const PASSING: [&str; 7] = [
    "BadDigest",
    "ClientDisconnect",
    "ConditionalRequestConflict",
    "IncompleteBody",
    "NoSuchUpload",
    "OperationAborted",
    "RequestTimeout",
];
/// Errors which say that the store cannot have an object with this key.
const IMPOSSIBLE_KEY: [&str; 4] =
    ["InvalidObjectName", "KeyTooLongError", "XMinioInvalidObjectName", "XMinioInvalidResourceName"];

#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Failure {
    pub(crate) kind: Kind,
    text: String,
    /// The status and the code, if the store has responded.
    response: Option<(u16, String)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// No key can be copied now.
    Unavailable,
    /// The store asks for fewer requests.
    Throttled,
    /// Another attempt may succeed. A write may have taken effect, or may still do so.
    Passing,
    /// Another attempt would fail too.
    Refused,
    /// The key has changed since it was looked at.
    Superseded,
}

impl Failure {
    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Self {
        let mut text = text.into();
        text.truncate(text.floor_char_boundary(TEXT_LEN_MAX));
        Self { kind, text, response: None }
    }

    /// Names the request that the store has refused, which says which right is missing.
    pub(crate) fn of_request(self, name: &str) -> Self {
        if self.kind != Kind::Refused {
            return self;
        }
        Self { text: Self::new(self.kind, format!("{name}: {}", self.text)).text, ..self }
    }

    pub(crate) fn status(&self) -> Option<u16> {
        self.response.as_ref().map(|(status, _)| *status)
    }

    /// Whether the store has no object under the key. A missing bucket is another matter.
    pub(crate) fn is_absent(&self) -> bool {
        let says_so = |(status, code): &(u16, String)| *status == 404 || IMPOSSIBLE_KEY.contains(&code.as_str());
        self.kind == Kind::Refused && self.response.as_ref().is_some_and(says_so)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Refused(Refused { status, code, message, .. }) => {
                let text = format!("the store returned {status} {code}: {message}");
                return Self { response: Some((*status, code.clone())), ..Self::new(kind_of(*status, code), text) };
            }
            Error::Connect { .. } | Error::Tls { .. } | Error::Endpoint(_) | Error::Certificates { .. } => {
                Kind::Unavailable
            }
            Error::TimedOut { .. } | Error::Http { .. } | Error::TooLong { .. } | Error::Unexpected(_) => Kind::Passing,
            Error::Malformed(_) => Kind::Refused,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::new(Kind::Passing, format!("the source cannot be read: {error}"))
    }
}

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        Self::new(Kind::Passing, format!("the object's bytes cannot be read: {error}"))
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        Self::new(Kind::Unavailable, error.to_string())
    }
}

/// An error in the body of a completion has the status 200.
fn kind_of(status: u16, code: &str) -> Kind {
    match status {
        _ if OF_THE_TARGET.contains(&code) => Kind::Unavailable,
        // A wrong secret gets this for every key, and a header that the store reads differently for one.
        _ if code == "SignatureDoesNotMatch" || PASSING.contains(&code) => Kind::Passing,
        429 | 503 => Kind::Throttled,
        200 if matches!(code, "SlowDown" | "ServiceUnavailable") => Kind::Throttled,
        300..=399 | 401 | 507 => Kind::Unavailable,
        501 => Kind::Refused,
        200 | 408 | 500.. => Kind::Passing,
        _ => Kind::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_told_apart_as_the_stores_document_them() {
        for (status, code, kind, is_absent) in [
            (503, "SlowDown", Kind::Throttled, false),
            (429, "TooManyRequests", Kind::Throttled, false),
            (200, "InternalError", Kind::Passing, false),
            (400, "RequestTimeout", Kind::Passing, false),
            (404, "NoSuchUpload", Kind::Passing, false),
            (404, "NoSuchBucket", Kind::Unavailable, false),
            (404, "NotFound", Kind::Unavailable, false),
            (301, "PermanentRedirect", Kind::Unavailable, false),
            (403, "InvalidAccessKeyId", Kind::Unavailable, false),
            (403, "AccessDenied", Kind::Refused, false),
            (501, "NotImplemented", Kind::Refused, false),
            (404, "NoSuchKey", Kind::Refused, true),
            (400, "XMinioInvalidObjectName", Kind::Refused, true),
        ] {
            let refused = Refused { status, code: code.into(), message: String::new(), request_id: String::new() };
            let failure = Failure::from(Error::Refused(refused));
            assert_eq!((failure.kind, failure.is_absent()), (kind, is_absent), "{code}");
        }
    }
}
