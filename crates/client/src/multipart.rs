//! Multipart uploads.

use bytes::Bytes;
use http::{HeaderMap, Method};
use quick_xml::escape::partial_escape;

use crate::xml::Element;
use crate::{Client, Error, Put, Refused, Request};

impl Client {
    /// Starts an upload. `headers` are those of the object, such as `content-type`.
    pub async fn create_multipart_upload(
        &self,
        bucket: &str,
        key: &str,
        headers: HeaderMap,
    ) -> Result<MultipartUpload, Error> {
        let (_, body) = self.s3_document(Request { headers, ..MultipartUpload::create_request(bucket, key) }).await?;
        MultipartUpload::parse_created(bucket, key, &body)
    }

    /// Stores or replaces a part. Every part but the last needs at least 5 MiB.
    pub async fn upload_part(&self, upload: &MultipartUpload, number: u16, body: Bytes) -> Result<Part, Error> {
        let (headers, _) = self.s3_document(upload.part_request(number).body(body)).await?;
        let etag = headers.get("etag").and_then(|etag| etag.to_str().ok());
        Ok(Part::new(number, etag.ok_or_else(|| Error::Unexpected("a part has no ETag".to_owned()))?))
    }

    /// Creates the object from `parts`, whose numbers must ascend. `headers` may hold a condition or a checksum.
    ///
    /// A slow completion sends its headers before it has a result. The version ID and the receipt are then empty, and a
    /// failure is an [`Error::Refused`] with status 200.
    pub async fn complete_multipart_upload(
        &self,
        upload: &MultipartUpload,
        parts: &[Part],
        headers: HeaderMap,
    ) -> Result<Put, Error> {
        let (headers, body) = self.s3_document(Request { headers, ..upload.complete_request(parts) }).await?;
        Ok(Put { etag: MultipartUpload::parse_completed(&body)?, ..Put::from_headers(&headers) })
    }

    /// Discards an upload and its parts.
    pub async fn abort_multipart_upload(&self, upload: &MultipartUpload) -> Result<(), Error> {
        self.s3_document(upload.abort_request()).await.map(drop)
    }
}

/// Names a multipart upload. Dropping it does not abort the upload.
///
/// Its methods do no IO. They build the requests and read the responses for a caller that sends them itself.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MultipartUpload {
    /// The bucket.
    pub bucket: String,
    /// The key of the object.
    pub key: String,
    /// The upload ID.
    pub id: String,
}

impl MultipartUpload {
    /// An upload that already exists.
    #[must_use]
    pub fn new(bucket: &str, key: &str, id: &str) -> Self {
        Self { bucket: bucket.to_owned(), key: key.to_owned(), id: id.to_owned() }
    }

    /// CreateMultipartUpload.
    #[must_use]
    pub fn create_request(bucket: &str, key: &str) -> Request {
        Request::new(Method::POST, format!("/{bucket}/{key}")).query("uploads", "")
    }

    /// Reads the body of a successful response to [`Self::create_request`].
    pub fn parse_created(bucket: &str, key: &str, body: &[u8]) -> Result<Self, Error> {
        Ok(Self::new(bucket, key, Element::parse(body)?.required("UploadId")?))
    }

    /// UploadPart. Add a body, or stream one with [`Client::upload`]. The response has the header `etag`.
    #[must_use]
    pub fn part_request(&self, number: u16) -> Request {
        self.request(Method::PUT).query("partNumber", number.to_string())
    }

    /// CompleteMultipartUpload. Status 200 does not mean success: check the body with [`Self::parse_completed`].
    #[must_use]
    pub fn complete_request(&self, parts: &[Part]) -> Request {
        let element = |Part { number, etag }: &Part| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", partial_escape(etag))
        };
        let parts: String = parts.iter().map(element).collect();
        self.request(Method::POST).body(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"))
    }

    /// Reads the body of a completion with status 200: the object's ETag with its quotes, or [`Error::Refused`].
    /// After [`Error::Unexpected`] the outcome is unknown.
    pub fn parse_completed(body: &[u8]) -> Result<String, Error> {
        let root = Element::parse(body)?;
        if root.value("Code").is_none() {
            return root.required("ETag").map(str::to_owned);
        }
        let text = |name| root.value(name).unwrap_or_default().to_owned();
        Err(Refused { status: 200, code: text("Code"), message: text("Message"), request_id: text("RequestId") }.into())
    }

    /// AbortMultipartUpload.
    #[must_use]
    pub fn abort_request(&self) -> Request {
        self.request(Method::DELETE)
    }

    pub(crate) fn request(&self, method: Method) -> Request {
        Request::new(method, format!("/{}/{}", self.bucket, self.key)).query("uploadId", &self.id)
    }
}

/// A stored part, as a completion names it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Part {
    /// From 1 to 10,000.
    pub number: u16,
    /// With or without quotes.
    pub etag: String,
}

impl Part {
    /// The part that was stored under `number` and got this ETag.
    #[must_use]
    pub fn new(number: u16, etag: impl Into<String>) -> Self {
        Self { number, etag: etag.into() }
    }
}
