//! Copies one version. A small object takes one GET and one PUT.
//!
//! The cluster refuses bytes that do not give the source's ETag and checksum. If neither can be computed, and the bytes come
//! over plain HTTP or have failed a check before, they are read twice and must be the same both times.

mod multipart;

use api::import::{Change, IMPORT_HEADER, NewVersion};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Error, Payload, Request};
use http::{HeaderMap, HeaderValue, Method};
use md5::{Digest as _, Md5};
use tokio::sync::SemaphorePermit;
use types::import::SOURCE_VERSION_LEN_MAX;
use types::limits::{
    ETAG_LEN_MAX, OBJECT_TAGS_MAX, PARTS_MAX, PUT_LEN_MAX, SYSTEM_METADATA_LEN_MAX, USER_METADATA_LEN_MAX,
};

use crate::details::{self, USER_METADATA, text};
use crate::job::{Job, PACED_LEN};
use crate::listing::Listed;
use crate::source::Response;
use crate::store::{Fault, retry};
use crate::{Severity, attributes, cluster};

/// The code of the finding for a version that must be restored before it can be read.
pub(crate) const ARCHIVED: &str = "archived";
/// Further attempts after bytes have failed their check. Damage in transit does not repeat itself.
const MISMATCHES_MAX: u8 = 2;

/// A body up to this length is read into memory, and sent on a pooled connection.
const BUFFERED_LEN_MAX: u64 = 512 << 10;
/// A node accepts 100 headers in a request, and the import adds up to 12 of its own.
const STORED_HEADERS_MAX: usize = 88;
const RESPONSE_LEN_MAX: usize = 64 << 10;
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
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
    check_names(listed)?;
    let parts = listed.etag.rsplit_once('-').and_then(|(_, parts)| parts.parse().ok());
    let parts = parts.filter(|parts| (1..=PARTS_MAX).contains(parts));
    let mut copy = Transfer { job, key, listed, follows, parts, mismatches: 0 };
    if listed.marker {
        return cluster::change(job, &Change::Marker { key: key.to_owned(), version: copy.origin() }).await;
    }
    if job.import.options.dry_run {
        return retry(|| copy.inspect()).await.map(|()| String::new());
    }
    loop {
        match copy.run().await {
            Err(Fault::Layout) if copy.parts.is_some() => copy.parts = None,
            Err(Fault::Damaged) if copy.mismatches < MISMATCHES_MAX => copy.mismatches += 1,
            result => return result,
        }
    }
}

/// Whether bytes that do not give the ETag count as damaged, unless a checksum proves them right.
pub(crate) fn is_etag_binding(job: &Job, listed: &Listed, headers: &HeaderMap) -> bool {
    // MinIO may derive this ETag from the encrypted parts.
    let is_sealed = job.survey.is_minio && listed.etag.contains('-') && headers.contains_key(ENCRYPTION);
    looks_like_md5(listed, headers) && !is_sealed && !job.import.options.accept_etag_mismatch
}

/// Whether two responses state the same checksum.
pub(crate) fn share_checksum(theirs: &HeaderMap, ours: &HeaderMap) -> bool {
    CHECKSUMS.iter().any(|(name, _)| text(theirs, name).is_some_and(|value| text(ours, name) == Some(value)))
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
    /// The number of parts in the source's ETag, if the copy keeps them.
    parts: Option<u16>,
    /// Earlier attempts whose bytes failed their check.
    mismatches: u8,
}

/// How the bytes of a transfer are checked.
struct Checks {
    etag: bool,
    checksum: Option<Checksum>,
    reads_twice: bool,
}

/// An additional checksum of the source.
struct Checksum {
    header: &'static str,
    algorithm: &'static str,
    value: HeaderValue,
    /// It is computed from the checksums of the parts.
    is_composite: bool,
}

impl Transfer<'_> {
    async fn run(self) -> Result<String, Fault> {
        if self.parts.is_some() || self.listed.size > PUT_LEN_MAX {
            return Box::pin(multipart::copy(self)).await;
        }
        let _stream = stream_permit(self.job, self.listed.size).await;
        retry(|| self.whole()).await
    }

    async fn whole(self) -> Result<String, Fault> {
        let mut body = self.open(self.read()).await?;
        let (checks, source_headers) = (self.checks(&body.headers), body.headers.clone());
        let mut request = self.write(self.put(), &source_headers, checks.etag).await?;
        if let Some(checksum) = checks.checksum {
            request.headers.insert(checksum.header, checksum.value);
        }
        if checks.reads_twice {
            request.headers.insert("content-md5", self.md5_of(body, self.listed.size).await?);
            body = self.open(self.read()).await?;
        }
        let written = self.relay(body, self.listed.size, request).await?;
        self.report_changes(&source_headers);
        order_of(&written)
    }

    async fn inspect(self) -> Result<(), Fault> {
        let headers = self.head(self.read()).await?;
        self.write(self.put(), &headers, false).await?;
        self.report_changes(&headers);
        Ok(())
    }

    fn read(self) -> Request {
        details::request(self.job, self.key, &self.listed.id)
    }

    fn put(self) -> Request {
        Request::new(Method::PUT, self.job.path(self.key))
    }

    async fn open(self, request: Request) -> Result<Response, Fault> {
        let response = details::open(self.job, request, self.listed).await.map_err(read_fault)?;
        self.expect_listed(&response.headers)?;
        Ok(response)
    }

    async fn head(self, request: Request) -> Result<HeaderMap, Fault> {
        let headers = match self.job.import.source.head(details::with_checksum(request.clone())).await {
            // A response to HEAD does not give its reason.
            Err(Error::Refused(refused)) if refused.status == 400 => self.open(request).await?.headers,
            // Only GET tells whether an archived version is restored, and has the headers of a gzip object.
            Ok(headers) if may_be_archived(&headers) || details::is_unpacked(&headers, self.listed) => {
                self.open(request).await?.headers
            }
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
            source: self.job.provenance.recorded_name(),
            ..NewVersion::default()
        }
    }

    /// Completes the request that writes the version or starts its upload. `headers` are those of the source's response.
    async fn write(self, mut request: Request, headers: &HeaderMap, verify_etag: bool) -> Result<Request, Fault> {
        request.headers = details::stored_headers(headers);
        let attributes = attributes::of_new(self.job, self.key, self.listed, headers).await?;
        check_limits(&request.headers, attributes.tags.len())?;
        if let Some(key) = self.kms_key(headers) {
            request.headers.insert(ENCRYPTION, HeaderValue::from_static("aws:kms"));
            request.headers.insert(KMS_KEY, key);
        } else if text(headers, ENCRYPTION).is_some() {
            request.headers.insert(ENCRYPTION, HeaderValue::from_static("AES256"));
        }
        if let Some(class) = STORAGE_CLASSES.into_iter().find(|class| text(headers, STORAGE_CLASS) == Some(*class)) {
            request.headers.insert(STORAGE_CLASS, HeaderValue::from_static(class));
        }
        let version = NewVersion { verify_etag, attributes, ..self.origin() };
        if version.verify_etag {
            request.payload = Payload::Unsigned;
        }
        request.headers.insert(IMPORT_HEADER, cluster::import_header(&version).map_err(Fault::Target)?);
        Ok(request)
    }

    /// The version's KMS key, if it has one that the cluster has registered.
    fn kms_key(self, headers: &HeaderMap) -> Option<HeaderValue> {
        text(headers, ENCRYPTION).filter(|kind| kind.starts_with("aws:kms"))?;
        self.job.import.kms_key(&self.job.bucket, text(headers, KMS_KEY))?.try_into().ok()
    }

    fn checks(self, headers: &HeaderMap) -> Checks {
        let (checksum, is_first) = (self.checksum(headers), self.mismatches == 0);
        let has_layout = self.parts.is_some() || !self.listed.etag.contains('-') && self.listed.size <= PUT_LEN_MAX;
        let is_binding = checksum.is_none() && is_etag_binding(self.job, self.listed, headers);
        let etag = has_layout && looks_like_md5(self.listed, headers) && (is_first || is_binding);
        let is_suspect = !is_first || !self.job.import.source.endpoint().is_https();
        Checks { etag, reads_twice: !etag && checksum.is_none() && is_suspect, checksum }
    }

    /// The source's checksum, if the cluster can compute it from this transfer.
    fn checksum(self, headers: &HeaderMap) -> Option<Checksum> {
        let (header, algorithm) = CHECKSUMS.into_iter().find(|(name, _)| text(headers, name).is_some())?;
        let (value, is_sha) = (headers.get(header)?.clone(), algorithm.starts_with("SHA"));
        let is_composite = match text(headers, "x-amz-checksum-type") {
            _ if algorithm == "CRC64NVME" || !self.listed.etag.contains('-') => false,
            Some(kind) => kind == "COMPOSITE",
            None => value.as_bytes().contains(&b'-') || is_sha,
        };
        let is_computable = if is_composite {
            // Like the ETag, it depends on how the store combines the parts.
            self.parts.is_some() && (self.mismatches == 0 || !self.job.import.options.accept_etag_mismatch)
        } else {
            !value.as_bytes().contains(&b'-') && (!is_sha || self.listed.size <= PUT_LEN_MAX)
        };
        is_computable.then_some(Checksum { header, algorithm, value, is_composite })
    }

    /// Reads a body of `len` bytes, and returns the `Content-MD5` that a second read must match.
    async fn md5_of(self, mut body: Response, mut len: u64) -> Result<HeaderValue, Fault> {
        let mut hasher = Md5::new();
        while let Some(chunk) = body.chunk().await.map_err(Fault::Source)? {
            len = len.checked_sub(chunk.len() as u64).ok_or(Fault::Changed)?;
            self.job.import.pace_bytes(chunk.len()).await;
            hasher.update(&chunk);
        }
        Ok(HeaderValue::try_from(BASE64.encode(hasher.finalize())).expect("base64 is valid in a header"))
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
        if text(headers, ENCRYPTION).is_some_and(|kind| kind != "AES256") && self.kms_key(headers).is_none() {
            let key = text(headers, KMS_KEY).unwrap_or_default();
            report(
                Severity::Note,
                "kms_key",
                &format!("it is encrypted with the cluster's key, because its KMS key {key:?} is not registered"),
            );
        }
        if let Some(class) = text(headers, STORAGE_CLASS).filter(|class| !STORAGE_CLASSES.contains(class)) {
            report(Severity::Note, "storage_class", &format!("its storage class {class} becomes STANDARD"));
        }
        if text(headers, "x-amz-missing-meta").is_some() {
            report(Severity::Skipped, "missing_metadata", "the source has metadata that it cannot return in headers");
        }
        if self.checksum(headers).is_none() && CHECKSUMS.iter().any(|(name, _)| headers.contains_key(*name)) {
            report(Severity::Note, "checksum", "its additional checksum could not be reproduced, and is not kept");
        }
    }
}

fn looks_like_md5(listed: &Listed, headers: &HeaderMap) -> bool {
    let hash = listed.etag.split('-').next().unwrap_or_default();
    let is_hex = hash.len() == 32 && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    is_hex && text(headers, ENCRYPTION).is_none_or(|kind| kind == "AES256")
}

fn may_be_archived(headers: &HeaderMap) -> bool {
    matches!(text(headers, STORAGE_CLASS), Some("GLACIER" | "DEEP_ARCHIVE"))
        || headers.contains_key("x-amz-archive-status")
}

fn read_fault(error: Error) -> Fault {
    match &error {
        Error::Refused(refused) if refused.code == "InvalidObjectState" => {
            Fault::Unsupported(ARCHIVED, "it is archived".to_owned())
        }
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
        (headers.len(), STORED_HEADERS_MAX, "headers"),
        (tags, OBJECT_TAGS_MAX, "tags"),
    ];
    match limits.into_iter().find(|(found, limit, _)| found > limit) {
        Some((found, limit, what)) => {
            Err(Fault::Unsupported("over_limit", format!("it has {found} {what}, and the limit is {limit}")))
        }
        None => Ok(()),
    }
}

fn check_names(listed: &Listed) -> Result<(), Fault> {
    for (what, name, len_max) in [("ID", &listed.id, SOURCE_VERSION_LEN_MAX), ("ETag", &listed.etag, ETAG_LEN_MAX)] {
        if name.len() > len_max || name.bytes().any(|byte| !byte.is_ascii_graphic() || b"\"<>&".contains(&byte)) {
            let message =
                format!("Entangle cannot store its {what}, which has special characters or over {len_max} bytes");
            return Err(Fault::Unsupported("refused", message));
        }
    }
    Ok(())
}

fn order_of(headers: &HeaderMap) -> Result<String, Fault> {
    cluster::order_in(headers)
        .ok_or_else(|| Fault::Target(Error::Unexpected("a write returned no order key".to_owned())))
}
