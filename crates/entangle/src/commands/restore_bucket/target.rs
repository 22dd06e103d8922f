//! Requests to the target bucket, retried while the cluster is unavailable.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{Error, List, MultipartUpload, Page, Refused, Request};
use http::{HeaderName, HeaderValue, Method};
use node::pacing::Backoff;
use serde::de::DeserializeOwned;

use crate::console::Console;
use crate::exit::Failure;
use crate::remote::Remote;

/// How long a request is repeated. The cluster remembers its outcome for 15 minutes.
const RETRY_FOR: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Requests that keep failing are reported at most so often.
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);
/// A page of 1,000 keys of 1 KiB, percent-encoded.
const DOCUMENT_LEN_MAX: usize = 8 << 20;

pub(super) struct Target<'a> {
    pub(super) remote: &'a Remote,
    pub(super) bucket: &'a str,
    console: Console,
    noticed: Cell<Option<Instant>>,
}

impl<'a> Target<'a> {
    pub(super) fn new(remote: &'a Remote, bucket: &'a str, console: Console) -> Self {
        Self { remote, bucket, console, noticed: Cell::new(None) }
    }

    /// A request for a key, or for the bucket if the key is empty. A write gets an ID.
    pub(super) fn request(&self, method: Method, key: &str) -> Request {
        let path = if key.is_empty() { format!("/{}", self.bucket) } else { format!("/{}/{key}", self.bucket) };
        let request = Request::new(method, path);
        if request.method == Method::GET { request } else { with_id(request) }
    }

    /// Reads a page of a listing.
    pub(super) async fn list<T>(&self, list: &List<T>) -> Result<Page<T>, Failure> {
        list.parse(&self.call(list.request()).await?).map_err(malformed)
    }

    /// [`Target::send`], for requests whose refusal ends the command.
    pub(super) async fn call(&self, request: Request) -> Result<Bytes, Failure> {
        self.send(request).await.map_err(|error| self.remote.failure(&error))
    }

    /// Sends a request with retries, and returns the body of the response.
    pub(super) async fn send(&self, request: Request) -> Result<Bytes, Error> {
        let mut retries = Retries::default();
        loop {
            match self.send_once(request.clone()).await {
                Err(error) => retries.pause(self, error).await?,
                body => return body,
            }
        }
    }

    pub(super) async fn send_once(&self, request: Request) -> Result<Bytes, Error> {
        let is_long = request.method == Method::POST;
        let body = self.remote.client.send_ok(request).await?.bytes(DOCUMENT_LEN_MAX).await?;
        // A slow CompleteMultipartUpload sends status 200 first, and may then fail.
        if is_long && let Err(Error::Refused(late)) = MultipartUpload::parse_completed(&body) {
            let status = if late.code == "PreconditionFailed" { 412 } else { 503 };
            return Err(Refused { status, ..late }.into());
        }
        Ok(body)
    }
}

/// The retries of one request.
#[derive(Default)]
pub(super) struct Retries {
    first_failure: Option<Instant>,
    failures: u32,
}

impl Retries {
    /// Waits before the next attempt, or returns the error if there is to be none.
    pub(super) async fn pause(&mut self, target: &Target<'_>, error: Error) -> Result<(), Error> {
        self.failures += 1;
        let (since, backoff) = (*self.first_failure.get_or_insert_with(Instant::now), BACKOFF.pause(self.failures));
        // The node abandons an upload while the repository keeps its next chunk back.
        let is_abandoned = matches!(&error, Error::Refused(refused) if refused.code == "RequestTimeout");
        if !(error.is_retryable() || is_abandoned) || since.elapsed() >= RETRY_FOR {
            return Err(error);
        }
        if backoff == BACKOFF.max && target.noticed.get().is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            target.noticed.set(Some(Instant::now()));
            target.console.remark(&format!("retrying a request to the cluster: {error}"));
        }
        tokio::time::sleep(backoff).await;
        Ok(())
    }
}

/// Gives a write an ID, so that a retry adds no second version.
pub(super) fn with_id(request: Request) -> Request {
    let id = format!("restore-{:032x}", u128::from_be_bytes(node::keys::random()));
    let id = HeaderValue::try_from(id).expect("hex digits are valid in a header");
    request.header(HeaderName::from_static("x-entangle-request-id"), id)
}

/// Reads an XML document of S3.
pub(super) fn parse<T: DeserializeOwned>(document: &[u8]) -> Result<T, Failure> {
    quick_xml::de::from_reader(document).map_err(malformed)
}

pub(super) fn malformed(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("the node's response is malformed ({error}); use the same release of entangle as the node"))
}
