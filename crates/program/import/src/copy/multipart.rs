//! Copies a version in parts: those that it has in the source, or ranges if it is too large for one PUT.

use std::ops::Range;

use client::{Error, MultipartUpload, Part, Request};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::header::RANGE;
use http::{HeaderMap, HeaderValue};
use types::limits::PARTS_MAX;

use super::{Checks, RESPONSE_LEN_MAX, Transfer, order_of};
use crate::cluster;
use crate::details::text;
use crate::source::Response;
use crate::store::{Fault, retry};

/// The least length of a part that the import chooses itself.
const RANGE_LEN_MIN: u64 = 64 << 20;

/// Where the parts come from.
#[derive(Clone, Copy)]
enum Layout {
    /// The source's parts, by their numbers.
    Numbered(u16),
    /// Ranges of this length.
    Ranges(u64),
}

pub(super) async fn copy(copy: Transfer<'_>) -> Result<String, Fault> {
    let size = copy.listed.size;
    let headers = retry(|| copy.head(copy.read())).await?;
    let layout = match copy.parts {
        Some(1) => Layout::Ranges(size.max(1)),
        Some(parts) => Layout::Numbered(parts),
        None => Layout::Ranges(size.div_ceil(u64::from(PARTS_MAX)).max(RANGE_LEN_MIN)),
    };
    let checks = copy.checks(&headers);
    let mut start =
        copy.write(MultipartUpload::create_request(&copy.job.bucket, copy.key), &headers, checks.etag).await?;
    if let Some(checksum) = &checks.checksum {
        // Only a single PUT can check the SHA of a whole object.
        if !checksum.is_composite && checksum.algorithm.starts_with("SHA") {
            return Err(Fault::Layout);
        }
        let kind = if checksum.is_composite { "COMPOSITE" } else { "FULL_OBJECT" };
        start.headers.insert("x-amz-checksum-algorithm", HeaderValue::from_static(checksum.algorithm));
        start.headers.insert("x-amz-checksum-type", HeaderValue::from_static(kind));
    }
    let started = copy.job.import.target.send(start).await.map_err(Fault::of_write)?;
    let target = MultipartUpload::parse_created(&copy.job.bucket, copy.key, &started).map_err(Fault::Target)?;
    let result = Upload { copy, target: &target, layout, checks: &checks }.run().await;
    if result.is_ok() {
        copy.report_changes(&headers);
    } else {
        // If this fails too, the next run aborts the upload.
        let _ = cluster::abort(&copy.job.import.target, &target).await;
    }
    result
}

#[derive(Clone, Copy)]
struct Upload<'a> {
    copy: Transfer<'a>,
    target: &'a MultipartUpload,
    layout: Layout,
    checks: &'a Checks,
}

impl Upload<'_> {
    async fn run(self) -> Result<String, Fault> {
        let (size, import) = (self.copy.listed.size, &self.copy.job.import);
        let count = match self.layout {
            Layout::Numbered(parts) => parts,
            Layout::Ranges(len) => u16::try_from(size.div_ceil(len).max(1)).map_err(|_| Fault::Layout)?,
        };
        let parts = stream::iter(1..=count)
            .map(|number| self.part(number))
            .buffer_unordered(import.options.parallel.div_ceil(4));
        let mut parts: Vec<(Part, Range<u64>)> = parts.try_collect().await?;
        parts.sort_unstable_by_key(|(part, _)| part.number);
        let (parts, ranges): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        let mut end = 0;
        for bytes in ranges {
            // An ETag that cannot be computed would not reveal a gap or an overlap.
            if bytes.start != end {
                return Err(Fault::Layout);
            }
            end = bytes.end;
        }
        if end != size {
            return Err(Fault::Layout);
        }
        let mut request = self.target.complete_request(&parts);
        if let Some(checksum) = &self.checks.checksum {
            request.headers.insert(checksum.header, checksum.value.clone());
        }
        retry(|| self.complete(request.clone())).await
    }

    /// Copies a part. Also returns its place in the object.
    async fn part(self, number: u16) -> Result<(Part, Range<u64>), Fault> {
        let _stream = self.copy.job.import.streams.acquire().await;
        retry(|| self.try_part(number)).await
    }

    async fn try_part(self, number: u16) -> Result<(Part, Range<u64>), Fault> {
        let mut request = self.target.part_request(number);
        if self.checks.reads_twice {
            let (body, bytes) = self.open_part(number).await?;
            request.headers.insert("content-md5", self.copy.md5_of(body, bytes.end - bytes.start).await?);
        }
        let (body, bytes) = self.open_part(number).await?;
        let written = self.copy.relay(body, bytes.end - bytes.start, request).await?;
        Ok((Part::new(number, text(&written, "etag").unwrap_or_default()), bytes))
    }

    async fn open_part(self, number: u16) -> Result<(Response, Range<u64>), Fault> {
        let (copy, size) = (self.copy, self.copy.listed.size);
        Ok(match self.layout {
            Layout::Numbered(_) => {
                let body =
                    copy.open(copy.read().query("partNumber", number.to_string())).await.map_err(no_such_part)?;
                let bytes = content_range(&body.headers).ok_or(Fault::Layout)?;
                (body, bytes)
            }
            Layout::Ranges(len) if len >= size => (copy.open(copy.read()).await?, 0..size),
            Layout::Ranges(len) => {
                let bytes = u64::from(number - 1) * len..(u64::from(number) * len).min(size);
                let range = HeaderValue::try_from(format!("bytes={}-{}", bytes.start, bytes.end - 1));
                let range = range.map_err(|error| Fault::Source(Error::Malformed(error.to_string())))?;
                let body = copy.open(copy.read().header(RANGE, range)).await?;
                if content_range(&body.headers).as_ref() != Some(&bytes) {
                    return Err(Fault::malformed("it returned another range than the requested one"));
                }
                (body, bytes)
            }
        })
    }

    async fn complete(self, request: Request) -> Result<String, Fault> {
        let response = self.copy.job.import.target.client().send_ok(request).await.map_err(Fault::of_write)?;
        let order = order_of(&response.headers);
        let body = response.bytes(RESPONSE_LEN_MAX).await.map_err(Fault::Target)?;
        // A slow completion sends its headers early and its result late. The key's state tells whether it succeeded.
        if matches!(MultipartUpload::parse_completed(&body), Err(Error::Refused(late)) if late.code == "BadDigest") {
            return Err(Fault::Damaged);
        }
        order.map_err(|_| Fault::Changed)
    }
}

/// A store may not serve parts at all, or the numbers of the parts may have gaps.
fn no_such_part(fault: Fault) -> Fault {
    match &fault {
        Fault::Source(Error::Refused(refused)) if matches!(refused.status, 400 | 416 | 501) => Fault::Layout,
        Fault::Unsupported(..) => Fault::Layout,
        _ => fault,
    }
}

fn content_range(headers: &HeaderMap) -> Option<Range<u64>> {
    let (first, rest) = text(headers, "content-range")?.strip_prefix("bytes ")?.split_once('-')?;
    let (first, last): (u64, u64) = (first.parse().ok()?, rest.split_once('/')?.0.parse().ok()?);
    (first <= last).then_some(first..last.checked_add(1)?)
}
