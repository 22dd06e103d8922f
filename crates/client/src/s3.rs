//! The S3 calls that the command line needs, path style.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use http::{HeaderMap, Method};

use crate::{Client, Error, Request, Response};

/// A page of 1,000 percent-encoded keys of 1 KiB fits, with their metadata.
const DOCUMENT_LEN_MAX: usize = 32 << 20;

/// Answer of a PUT.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Put {
    /// The ETag, with its quotes.
    pub etag: String,
    /// The version id; empty in an unversioned bucket.
    pub version_id: String,
    /// The commit receipt (`x-entangle-receipt`); empty if the node gives none.
    pub receipt: String,
}

impl Put {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
        Self { etag: text("etag"), version_id: text("x-amz-version-id"), receipt: text("x-entangle-receipt") }
    }
}

impl Client {
    /// Whether a bucket is there, and open to this access key.
    pub async fn has_bucket(&self, bucket: &str) -> Result<bool, Error> {
        let response = self.send(Request::new(Method::HEAD, format!("/{bucket}"))).await?;
        // An overloaded node or a proxy has not said that the bucket is absent.
        if response.status.is_server_error() || response.status == http::StatusCode::TOO_MANY_REQUESTS {
            return response.into_success().await.map(|_| false);
        }
        let is_there = response.status.is_success();
        response.bytes(1 << 16).await?;
        Ok(is_there)
    }

    /// Makes a bucket.
    pub async fn create_bucket(&self, bucket: &str) -> Result<(), Error> {
        self.send_ok(Request::new(Method::PUT, format!("/{bucket}"))).await?.bytes(1 << 16).await?;
        Ok(())
    }

    /// Writes an object in one request.
    pub async fn put_object(&self, bucket: &str, key: &str, body: impl Into<Bytes>) -> Result<Put, Error> {
        let request = Request::new(Method::PUT, format!("/{bucket}/{key}")).body(body);
        let response = self.send_ok(request).await?;
        let put = Put::from_headers(&response.headers);
        response.bytes(1 << 16).await?;
        Ok(put)
    }

    /// Reads an object; its body streams.
    pub async fn open_object(&self, bucket: &str, key: &str) -> Result<Response, Error> {
        self.send_ok(Request::new(Method::GET, format!("/{bucket}/{key}"))).await
    }

    /// Reads an object of at most `limit` bytes.
    pub async fn read_object(&self, bucket: &str, key: &str, limit: usize) -> Result<Bytes, Error> {
        self.open_object(bucket, key).await?.bytes(limit).await
    }

    /// Deletes an object.
    pub async fn delete_object(&self, bucket: &str, key: &str) -> Result<(), Error> {
        self.send_ok(Request::new(Method::DELETE, format!("/{bucket}/{key}"))).await?.bytes(1 << 16).await?;
        Ok(())
    }

    /// A URL with which anyone may read an object for a while; `None` without credentials.
    #[must_use]
    pub fn presign_read(&self, bucket: &str, key: &str, expiry_seconds: u32) -> Option<String> {
        self.presign(&Method::GET, &format!("/{bucket}/{key}"), &[], expiry_seconds)
    }

    /// The headers and the body of a successful response.
    #[boxed]
    pub(crate) async fn s3_document(&self, request: Request) -> Result<(HeaderMap, Bytes), Error> {
        let mut response = self.send_ok(request).await?;
        Ok((std::mem::take(&mut response.headers), response.bytes(DOCUMENT_LEN_MAX).await?))
    }
}
