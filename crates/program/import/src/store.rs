//! Requests to the cluster, the faults of both stores, and retries.

use std::time::Duration;

use bytes::Bytes;
use client::{Client, Error, Request};
use http::Method;
use node::pacing::Backoff;

/// The longest XML or JSON document that is read.
const DOCUMENT_LEN_MAX: usize = 64 << 20;
/// Attempts of a request that fails for a transient reason. The pauses between them add up to 12.7 s.
const ATTEMPTS_MAX: u32 = 8;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(6400));

/// The Entangle cluster.
#[derive(Clone)]
pub struct Target(Client);

impl Target {
    /// Wraps a client that signs with an administrator's key.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self(client)
    }

    /// The client, for the native API.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.0
    }

    /// Reads a document.
    pub async fn document(&self, path: &str, query: &[(&str, &str)]) -> Result<Bytes, Error> {
        document(&self.0, get(path, query)).await
    }

    /// Sends a request that is safe to repeat, and returns the body of the response.
    pub async fn send(&self, request: Request) -> Result<Bytes, Error> {
        document(&self.0, request).await
    }
}

/// Why a step of an import did not succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// A request to the source failed.
    #[error("the source: {0}")]
    Source(Error),
    /// A request to Entangle failed.
    #[error("Entangle: {0}")]
    Target(Error),
    /// The key has changed on one side since it was listed.
    #[error("the key changed while it was read")]
    Changed,
    /// The bytes do not give the source's ETag or checksum, or two reads of them differ.
    #[error(
        "the source's bytes contradict its ETag or checksum; repair or delete the version there, or use \
         --accept-etag-mismatch if the store's ETags are not MD5 sums"
    )]
    Damaged,
    /// The source does not serve the version in the parts that its ETag counts.
    #[error("the source's parts do not add up to the object")]
    Layout,
    /// The version can never be imported. The fields are the code and the message of the finding.
    #[error("{1}")]
    Unsupported(&'static str, String),
}

impl Fault {
    /// A response of the source that cannot be understood.
    pub(crate) fn malformed(what: impl Into<String>) -> Self {
        Self::Source(Error::Unexpected(what.into()))
    }

    /// A removal or a change that a lock in the cluster forbids.
    pub(crate) fn locked() -> Self {
        let message =
            "the source has removed the version or shortened its retention, but it is still locked in Entangle";
        Self::Unsupported("locked", message.to_owned())
    }

    /// Classifies the error of reading a version that the source has listed.
    pub(crate) fn of_read(error: Error) -> Self {
        match &error {
            Error::Refused(refused) if matches!(refused.status, 404 | 405 | 412) => Self::Changed,
            _ => Self::Source(error),
        }
    }

    /// Classifies the error of writing a version.
    pub(crate) fn of_write(error: Error) -> Self {
        let Error::Refused(refused) = &error else { return Self::Target(error) };
        match refused.code.as_str() {
            "PreconditionFailed" | "NoSuchUpload" => Self::Changed,
            "BadDigest" => Self::Damaged,
            "EntityTooSmall" => Self::Layout,
            "ObjectLocked" => Self::locked(),
            "MetadataTooLarge" | "KeyTooLongError" | "InvalidArgument" | "NotImplemented" => {
                Self::Unsupported("refused", format!("Entangle cannot store it: {refused}"))
            }
            _ => Self::Target(error),
        }
    }
}

/// Whether temporary credentials have run out, so that every further request would fail too.
pub(crate) fn is_expired(error: &Error) -> bool {
    matches!(error, Error::Refused(refused) if matches!(&*refused.code, "ExpiredToken" | "InvalidTokenId"))
}

/// An error that may pass by itself.
pub(crate) trait Transient {
    fn is_transient(&self) -> bool;
}

impl Transient for Error {
    fn is_transient(&self) -> bool {
        self.is_retryable() || matches!(self, Self::Refused(refused) if refused.code == "RequestTimeout")
    }
}

impl Transient for Fault {
    fn is_transient(&self) -> bool {
        matches!(self, Self::Source(error) | Self::Target(error) if error.is_transient())
    }
}

/// Repeats `attempt` with growing pauses while it fails for a transient reason.
pub(crate) async fn retry<T, E: Transient, F: Future<Output = Result<T, E>>>(
    attempt: impl FnMut() -> F,
) -> Result<T, E> {
    BACKOFF.retry(ATTEMPTS_MAX, E::is_transient, attempt).await
}

pub(crate) fn get(path: &str, query: &[(&str, &str)]) -> Request {
    query.iter().fold(Request::new(Method::GET, path), |request, (name, value)| request.query(*name, *value))
}

async fn document(client: &Client, request: Request) -> Result<Bytes, Error> {
    retry(|| async { client.send_ok(request.clone()).await?.bytes(DOCUMENT_LEN_MAX).await }).await
}
