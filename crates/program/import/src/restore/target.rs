//! Requests to the target bucket, retried while the cluster is unavailable.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{Client, Error, Request};
use http::{HeaderName, HeaderValue, Method};
use node::pacing::Backoff;
use serde::de::DeserializeOwned;

use crate::store::Transient;

/// How long a request is repeated. The cluster remembers its outcome for 15 minutes.
const RETRY_FOR: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Requests that keep failing are reported at most so often.
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);
/// A page of 1,000 parts, or a bucket's setting.
pub(super) const DOCUMENT_LEN_MAX: usize = 8 << 20;

/// Shows the progress of a restore.
pub trait Observer {
    /// So many more bytes of the backup are written, found or skipped.
    fn advance(&self, len: u64);
    /// A version is skipped, or a request keeps failing.
    fn remark(&self, sentence: &str);
}

/// The bucket that a restore writes to.
pub struct Target<'a> {
    pub(super) cluster: crate::store::Target,
    pub(super) bucket: &'a str,
    pub(super) observer: &'a dyn Observer,
    noticed: Cell<Option<Instant>>,
}

impl<'a> Target<'a> {
    /// Versions keep their dates only if the client signs with an administrator's key.
    #[must_use]
    pub fn new(client: Client, bucket: &'a str, observer: &'a dyn Observer) -> Self {
        Self { cluster: crate::store::Target::new(client), bucket, observer, noticed: Cell::new(None) }
    }

    /// A request for a key, or for the bucket if the key is empty. A write gets an ID.
    pub(super) fn request(&self, method: Method, key: &str) -> Request {
        let path = if key.is_empty() { format!("/{}", self.bucket) } else { format!("/{}/{key}", self.bucket) };
        let request = Request::new(method, path);
        if request.method == Method::GET { request } else { with_id(request) }
    }

    /// Reads a setting of the bucket; `None` if it is not set.
    pub(super) async fn setting<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        match self.send(self.request(Method::GET, "").query(name, "")).await {
            Err(Error::Refused(refused)) if refused.status == 404 && refused.code != "NoSuchBucket" => Ok(None),
            read => parse(&read?).map(Some),
        }
    }

    /// Sends a request with retries, and returns the body of the response.
    pub(super) async fn send(&self, request: Request) -> Result<Bytes, Error> {
        self.retry(|| self.send_once(request.clone())).await
    }

    pub(super) async fn send_once(&self, request: Request) -> Result<Bytes, Error> {
        self.cluster.client().send_ok(request).await?.bytes(DOCUMENT_LEN_MAX).await
    }

    /// Repeats `attempt` while it fails for a transient reason. A restore may run for days, so it outlasts longer outages than
    /// an import does.
    pub(super) async fn retry<T, E: Transient + std::fmt::Display, F: Future<Output = Result<T, E>>>(
        &self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, E> {
        let (mut first_failure, mut failures) = (None, 0);
        loop {
            let error = match Box::pin(attempt()).await {
                Err(error) if error.is_transient() => error,
                result => return result,
            };
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= RETRY_FOR {
                return Err(error);
            }
            failures += 1;
            let pause = BACKOFF.pause(failures);
            if pause == BACKOFF.max && self.noticed.get().is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
                self.noticed.set(Some(Instant::now()));
                self.observer.remark(&format!("retrying a request to the cluster: {error}"));
            }
            tokio::time::sleep(pause).await;
        }
    }
}

/// Gives a write an ID, so that a retry returns the result of the first attempt.
pub(super) fn with_id(request: Request) -> Request {
    let id = format!("restore-{:032x}", u128::from_be_bytes(node::keys::random()));
    let id = HeaderValue::try_from(id).expect("hex digits are valid in a header");
    request.header(HeaderName::from_static("x-entangle-request-id"), id)
}

/// Reads an XML document of S3.
pub(super) fn parse<T: DeserializeOwned>(document: &[u8]) -> Result<T, Error> {
    quick_xml::de::from_reader(document).map_err(|error| Error::Unexpected(error.to_string()))
}
