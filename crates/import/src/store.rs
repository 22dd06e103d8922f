//! The two ends of an import, with retries. The source's type has no method that writes.

use std::time::Duration;

use bytes::Bytes;
use client::{Client, Error, Request, Response};
use http::Method;

/// The longest XML or JSON document that is read.
const DOCUMENT_LEN_MAX: usize = 64 << 20;
/// Attempts of a request that fails for a transient reason. The pauses between them add up to 12.7 s.
const ATTEMPTS_MAX: u32 = 8;
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// The store that is imported.
#[derive(Clone)]
pub struct Source(Client);

impl Source {
    /// Wraps a client, which only sends GET and HEAD from now on.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self(client)
    }

    /// Reads a document, such as `("/photos", &[("lifecycle", "")])`.
    pub async fn document(&self, path: &str, query: &[(&str, &str)]) -> Result<Bytes, Error> {
        document(&self.0, get(path, query)).await
    }

    /// Sends a GET once, and leaves the body to the caller.
    pub(crate) async fn open(&self, request: Request) -> Result<Response, Error> {
        self.0.send_ok(Request { method: Method::GET, ..request }).await
    }

    /// Sends a HEAD once.
    pub(crate) async fn head(&self, request: Request) -> Result<http::HeaderMap, Error> {
        let mut response = self.0.send_ok(Request { method: Method::HEAD, ..request }).await?;
        // Reading to the end returns the connection to the pool.
        response.chunk().await?;
        Ok(response.headers)
    }
}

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
    /// The bytes, or the layout of the parts, do not give the source's ETag or checksum.
    #[error("the bytes do not match the source's ETag or checksum")]
    Unverified,
    /// The version can never be imported. The fields are the code and the message of the finding.
    #[error("{1}")]
    Unsupported(&'static str, String),
}

impl Fault {
    /// A response of the source that cannot be understood.
    pub(crate) fn malformed(what: impl Into<String>) -> Self {
        Self::Source(Error::Unexpected(what.into()))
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
            "BadDigest" | "EntityTooSmall" => Self::Unverified,
            "ObjectLocked" => Self::Unsupported(
                "locked",
                "the source has removed the version or shortened its retention, but it is still locked in Entangle"
                    .to_owned(),
            ),
            "MetadataTooLarge" | "KeyTooLongError" | "InvalidArgument" | "NotImplemented" => {
                Self::Unsupported("refused", format!("Entangle cannot store it: {refused}"))
            }
            _ => Self::Target(error),
        }
    }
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
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    let mut pause = FIRST_PAUSE;
    for _ in 1..ATTEMPTS_MAX {
        match attempt().await {
            Err(error) if error.is_transient() => {}
            result => return result,
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
    attempt().await
}

pub(crate) fn get(path: &str, query: &[(&str, &str)]) -> Request {
    query.iter().fold(Request::new(Method::GET, path), |request, (name, value)| request.query(*name, *value))
}

async fn document(client: &Client, request: Request) -> Result<Bytes, Error> {
    retry(|| async { client.send_ok(request.clone()).await?.bytes(DOCUMENT_LEN_MAX).await }).await
}
