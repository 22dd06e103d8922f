//! Copies one version. A small object takes one GET and one PUT.
//!
//! The cluster computes the ETag of the bytes that it receives, and refuses them unless it is the source's. If that fails, or the
//! source's ETag is no MD5, the version is copied without that check and keeps the source's ETag.

mod multipart;

use api::import::{Change, IMPORT_HEADER, NewVersion};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Error, Payload, Request, Response};
use http::{HeaderMap, HeaderValue, Method};
use tokio::sync::SemaphorePermit;
use types::limits::{OBJECT_TAGS_MAX, PUT_LEN_MAX, SYSTEM_METADATA_LEN_MAX, USER_METADATA_LEN_MAX};

use crate::details::{self, USER_METADATA, text};
use crate::job::{Job, PACED_LEN};
use crate::listing::Listed;
use crate::store::{Fault, retry};
use crate::{Severity, cluster};

/// A body up to this length is read into memory, and sent on a pooled connection.
const BUFFERED_LEN_MAX: u64 = 512 << 10;
const RESPONSE_LEN_MAX: usize = 64 << 10;
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const STORAGE_CLASS: &str = "x-amz-storage-class";
const STORAGE_CLASSES: [&str; 6] =
    ["STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"];
const CHECKSUMS: [(&str, &str); 5] = [
    ("x-amz-checksum-crc32", "CRC32"),
    ("x-amz-checksum-crc32c", "CRC32C"),
    ("x-amz-checksum-crc64nvme", "CRC64NVME"),
    ("x-amz-checksum-sha1", "SHA1"),
    ("x-amz-checksum-sha256", "SHA256"),
];

/// Adds a version above `follows`, and returns the order key of the write. A dry run only checks that this is possible.
pub(crate) async fn version(job: &Job, key: &str, listed: &Listed, follows: Option<&str>) -> Result<String, Fault> {
    let copy = Transfer { job, key, listed, follows, verifies: true };
    match (listed.marker, job.import.options.dry_run) {
        (true, true) => Ok(String::new()),
        (true, false) => cluster::change(job, &Change::Marker { key: key.to_owned(), version: copy.origin() }).await,
        (false, true) => retry(|| copy.inspect()).await.map(|()| String::new()),
        (false, false) => match copy.run().await {
            Err(Fault::Unverified) => Transfer { verifies: false, ..copy }.run().await,
            result => result,
        },
    }
}

/// Waits for a turn to stream a body of this length. A small body needs none.
pub(crate) async fn stream_permit(job: &Job, len: u64) -> Option<SemaphorePermit<'_>> {
    if len <= BUFFERED_LEN_MAX { None } else { job.import.streams.acquire().await.ok() }
}

/// One way to copy a version.
#[derive(Clone, Copy)]
struct Transfer<'a> {
    job: &'a Job,
    key: &'a str,
    listed: &'a Listed,
    follows: Option<&'a str>,
    /// Have the cluster check the ETag and the checksum, as far as they can be computed.
    verifies: bool,
}

impl Transfer<'_> {
    async fn run(self) -> Result<String, Fault> {
        let parts = self.listed.etag.rsplit_once('-').and_then(|(_, parts)| parts.parse::<u16>().ok());
        let parts = parts.filter(|parts| *parts > 0 && self.verifies);
        if parts.is_some() || self.listed.size > PUT_LEN_MAX {
            return Box::pin(multipart::copy(self, parts)).await;
        }
        let _stream = stream_permit(self.job, self.listed.size).await;
        retry(|| self.whole()).await
    }

    async fn whole(self) -> Result<String, Fault> {
        let body = self.open(self.read()).await?;
        let mut request =
            self.write(Method::PUT, &body.headers, self.verifies && !self.listed.etag.contains('-')).await?;
        if let Some((name, _, value)) =
            self.checksum(&body.headers).filter(|(.., value)| !value.as_bytes().contains(&b'-'))
        {
            request.headers.insert(name, value);
        }
        let source_headers = body.headers.clone();
        let written = self.relay(body, self.listed.size, request).await?;
        self.report_changes(&source_headers);
        order_of(&written)
    }

    async fn inspect(self) -> Result<(), Fault> {
        let headers = self.head(self.read()).await?;
        self.write(Method::PUT, &headers, false).await?;
        self.report_changes(&headers);
        Ok(())
    }

    fn read(self) -> Request {
        let request = details::request(self.job, self.key, self.listed);
        request.header(http::HeaderName::from_static("x-amz-checksum-mode"), HeaderValue::from_static("ENABLED"))
    }

    async fn open(self, request: Request) -> Result<Response, Fault> {
        let response = self.job.import.source.open(request).await.map_err(read_fault)?;
        self.expect_listed(&response.headers)?;
        Ok(response)
    }

    async fn head(self, request: Request) -> Result<HeaderMap, Fault> {
        let headers = match self.job.import.source.head(request.clone()).await {
            // A response to HEAD does not give its reason.
            Err(Error::Refused(refused)) if refused.status == 400 => self.open(request).await?.headers,
            result => result.map_err(read_fault)?,
        };
        self.expect_listed(&headers)?;
        Ok(headers)
    }

    /// The version `null` may have been replaced since it was listed.
    fn expect_listed(self, headers: &HeaderMap) -> Result<(), Fault> {
        let etag = text(headers, "etag").map(|etag| etag.trim_matches('"'));
        let is_listed = self.listed.etag.is_empty() || etag.is_none_or(|etag| etag == self.listed.etag);
        if is_listed { Ok(()) } else { Err(Fault::Changed) }
    }

    fn origin(self) -> NewVersion {
        NewVersion {
            source_version_id: Some(self.listed.id.clone()),
            modified_ms: self.listed.modified_ms,
            etag: Some(self.listed.etag.clone()).filter(|etag| !etag.is_empty()),
            follows: self.follows.map(str::to_owned),
            ..NewVersion::default()
        }
    }

    /// The request that writes the version, or that starts its upload. `headers` are those of the source's response.
    async fn write(self, method: Method, headers: &HeaderMap, verifies: bool) -> Result<Request, Fault> {
        let mut request = Request::new(method, self.job.path(self.key));
        request.headers = details::stored_headers(headers);
        let attributes = details::attributes(self.job, self.key, self.listed, Some(headers)).await?;
        check_limits(&request.headers, attributes.tags.len())?;
        let encryption = text(headers, ENCRYPTION);
        if encryption.is_some() {
            request.headers.insert(ENCRYPTION, HeaderValue::from_static("AES256"));
        }
        if let Some(class) = STORAGE_CLASSES.into_iter().find(|class| text(headers, STORAGE_CLASS) == Some(*class)) {
            request.headers.insert(STORAGE_CLASS, HeaderValue::from_static(class));
        }
        let hash = self.listed.etag.split('-').next().unwrap_or_default();
        let is_md5 = hash.len() == 32 && encryption.is_none_or(|kind| kind == "AES256");
        let version = NewVersion { verify_etag: verifies && is_md5, attributes, ..self.origin() };
        if version.verify_etag {
            request.payload = Payload::Unsigned;
        }
        let malformed = |error: &dyn std::fmt::Display| Fault::Target(Error::Malformed(error.to_string()));
        let json = serde_json::to_vec(&version).map_err(|error| malformed(&error))?;
        let value = HeaderValue::try_from(BASE64.encode(json)).map_err(|error| malformed(&error))?;
        request.headers.insert(IMPORT_HEADER, value);
        Ok(request)
    }

    /// The header, the algorithm and the value of the source's checksum.
    fn checksum(self, headers: &HeaderMap) -> Option<(&'static str, &'static str, HeaderValue)> {
        let found =
            |(name, algorithm): (&'static str, &'static str)| Some((name, algorithm, headers.get(name)?.clone()));
        CHECKSUMS.into_iter().find_map(found).filter(|(.., value)| self.verifies && !value.is_empty())
    }

    /// Sends the `len` bytes of the source's response as the body of `request`. Returns the headers of the cluster's response.
    async fn relay(self, mut body: Response, len: u64, request: Request) -> Result<HeaderMap, Fault> {
        let (import, client) = (&self.job.import, self.job.import.target.client());
        if text(&body.headers, "content-length").is_some_and(|stated| stated.parse() != Ok(len)) {
            return Err(Fault::Changed);
        }
        let mut response = if len <= BUFFERED_LEN_MAX {
            let bytes = body.bytes(BUFFERED_LEN_MAX as usize).await.map_err(Fault::Source)?;
            if bytes.len() as u64 != len {
                return Err(Fault::Changed);
            }
            import.pace_bytes(bytes.len()).await;
            client.send_ok(request.body(bytes)).await.map_err(Fault::of_write)?
        } else {
            let mut upload = client.upload(request, len).await.map_err(Fault::Target)?;
            let mut left = len;
            'body: while let Some(mut chunk) = body.chunk().await.map_err(Fault::Source)? {
                left = left.checked_sub(chunk.len() as u64).ok_or(Fault::Changed)?;
                while !chunk.is_empty() {
                    let piece = chunk.split_to(chunk.len().min(PACED_LEN));
                    import.pace_bytes(piece.len()).await;
                    if !upload.write(piece).await.map_err(Fault::Target)? {
                        break 'body;
                    }
                }
            }
            upload.finish().await.map_err(Fault::of_write)?
        };
        let headers = std::mem::take(&mut response.headers);
        response.bytes(RESPONSE_LEN_MAX).await.map_err(Fault::Target)?;
        Ok(headers)
    }

    /// Reports what the copy has in another form than the source.
    fn report_changes(self, headers: &HeaderMap) {
        let report = |severity, code, message: &str| {
            self.job.report(severity, code, self.key, format!("version {}: {message}", self.listed.id));
        };
        if text(headers, ENCRYPTION).is_some_and(|kind| kind != "AES256") {
            report(Severity::Note, "kms_key", "it is encrypted with the cluster's key instead of a KMS key");
        }
        if let Some(class) = text(headers, STORAGE_CLASS).filter(|class| !STORAGE_CLASSES.contains(class)) {
            report(Severity::Note, "storage_class", &format!("its storage class {class} becomes STANDARD"));
        }
        if text(headers, "x-amz-missing-meta").is_some() {
            report(Severity::Skipped, "missing_metadata", "the source has metadata that it cannot return in headers");
        }
        if !self.verifies && CHECKSUMS.iter().any(|(name, _)| headers.contains_key(*name)) {
            report(Severity::Note, "checksum", "its additional checksum could not be reproduced, and is not kept");
        }
    }
}

fn read_fault(error: Error) -> Fault {
    match &error {
        Error::Refused(refused) if refused.status == 400 && refused.code == "InvalidRequest" => Fault::Unsupported(
            "unreadable",
            format!("the source does not return it, as for an object with a customer's key (SSE-C): {refused}"),
        ),
        _ => Fault::of_read(error),
    }
}

/// The cluster would refuse these too, but a dry run must tell.
fn check_limits(headers: &HeaderMap, tags: usize) -> Result<(), Fault> {
    let (mut user, mut system) = (0, 0);
    for (name, value) in details::comparable_headers(headers) {
        match name.strip_prefix(USER_METADATA) {
            Some(name) => user += name.len() + value.len(),
            None => system += value.len(),
        }
    }
    let limits = [
        (user, USER_METADATA_LEN_MAX, "bytes of user metadata"),
        (system, SYSTEM_METADATA_LEN_MAX, "bytes of content headers"),
        (tags, OBJECT_TAGS_MAX, "tags"),
    ];
    match limits.into_iter().find(|(found, limit, _)| found > limit) {
        Some((found, limit, what)) => {
            Err(Fault::Unsupported("over_limit", format!("it has {found} {what}, and the limit is {limit}")))
        }
        None => Ok(()),
    }
}

fn order_of(headers: &HeaderMap) -> Result<String, Fault> {
    let order = text(headers, "x-entangle-order").map(str::to_owned);
    order.ok_or_else(|| Fault::Target(Error::Unexpected("a write returned no order key".to_owned())))
}
