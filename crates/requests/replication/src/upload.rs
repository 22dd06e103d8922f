//! Sends one object to the copy, whole or in parts, without holding more of it in memory than a download does.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use client::{MultipartUpload, Part, Request};
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Method};
use node::CachedObject;
use node::pacing::Backoff;

use crate::failure::{Failure, Kind};
use crate::headers;
use crate::parts::{Piece, Plan};
use crate::source::{Source, len_of, superseded};
use crate::store::{Remote, text, with_md5};

/// Up to this length, a body is sent from memory on a pooled connection. The time-out then covers all of it.
const BUFFERED_LEN_MAX: u64 = 1 << 20;
/// The rate is kept for pieces of this length, so that no connection is idle for long.
const PACED_LEN: usize = 64 << 10;
const PARTS_IN_FLIGHT: usize = 4;
/// The requests of a multipart upload are repeated for about a minute, so that one failure does not waste the other parts.
const PART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
const PART_ATTEMPTS_MAX: u32 = 10;

/// Sends the version that was `seen`, or a later one. Returns its length.
pub(crate) async fn send(source: &Source, remote: &Remote, seen: &CachedObject) -> Result<u64, Failure> {
    if seen.row.len <= BUFFERED_LEN_MAX && seen.row.parts == 0 {
        return send_buffered(source, remote, seen).await;
    }
    let object = source.load(seen).await?;
    let headers = headers_of(remote, &object)?;
    match source.plan(&object.row)? {
        Plan::Whole(piece) => {
            let request = Request { headers, ..remote.request(Method::PUT, &object.key) };
            stream(source, remote, &object, &piece, request).await?;
        }
        Plan::Parts(pieces) => Box::pin(send_parts(source, remote, &object, &pieces, headers)).await?,
    }
    Ok(object.row.len)
}

/// Aborts an unfinished upload when it is dropped, also with the sender's task.
pub(crate) struct Unfinished<'a> {
    remote: &'a Remote,
    upload: MultipartUpload,
    is_over: bool,
}

impl<'a> Unfinished<'a> {
    pub(crate) async fn begin(remote: &'a Remote, key: &str, headers: HeaderMap) -> Result<Self, Failure> {
        let (_, body) =
            remote.call(Request { headers, ..MultipartUpload::create_request(&remote.bucket, key) }).await?;
        Ok(Self { remote, upload: MultipartUpload::parse_created(&remote.bucket, key, &body)?, is_over: false })
    }

    pub(crate) async fn abort(mut self) -> Result<(), Failure> {
        self.is_over = true;
        self.remote.call(self.upload.abort_request()).await.map(drop)
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let (false, Ok(runtime)) = (self.is_over, tokio::runtime::Handle::try_current()) {
            let (client, upload) = (self.remote.store.client.clone(), self.upload.clone());
            runtime.spawn(async move { client.abort_multipart_upload(&upload).await });
        }
    }
}

/// The bytes are read only once the request has its turn, so a key that waits holds no memory.
async fn send_buffered(source: &Source, remote: &Remote, seen: &CachedObject) -> Result<u64, Failure> {
    let pass = remote.enter().await;
    let _memory = source.reserve(seen.row.len).await?;
    let object = source.load(seen).await?;
    let len = object.row.len;
    if len > BUFFERED_LEN_MAX || object.row.parts > 0 {
        return Err(superseded());
    }
    let body = match object.inline() {
        Some(bytes) => bytes,
        None => {
            let (mut pieces, mut body) = (source.node.body(&object, 0..len), BytesMut::new());
            while let Some(piece) = pieces.try_next().await? {
                body.extend_from_slice(&piece);
            }
            body.freeze()
        }
    };
    for piece in body.chunks(PACED_LEN) {
        remote.store.rate.prepay(piece.len() as u64).await;
    }
    let request = Request { headers: headers_of(remote, &object)?, ..remote.request(Method::PUT, &object.key) };
    confirmed(pass.call(with_md5(request, object.row.md5).body(body)).await?.0).map(|_| len)
}

async fn send_parts(
    source: &Source,
    remote: &Remote,
    object: &Arc<CachedObject>,
    pieces: &[Piece],
    headers: HeaderMap,
) -> Result<(), Failure> {
    let mut unfinished = Unfinished::begin(remote, &object.key, headers).await?;
    let upload = &unfinished.upload;
    let send = |index: usize| send_part(source, remote, object, (upload, index), &pieces[index]);
    let parts: Vec<Part> =
        futures::stream::iter(0..pieces.len()).map(send).buffered(PARTS_IN_FLIGHT).try_collect().await?;
    let complete = || async {
        let (_, body) = remote.call(upload.complete_request(&parts)).await?;
        Ok(MultipartUpload::parse_completed(&body)?)
    };
    PART_BACKOFF.retry(PART_ATTEMPTS_MAX, may_pass, complete).await?;
    unfinished.is_over = true;
    Ok(())
}

async fn send_part(
    source: &Source,
    remote: &Remote,
    object: &Arc<CachedObject>,
    (upload, index): (&MultipartUpload, usize),
    piece: &Piece,
) -> Result<Part, Failure> {
    let number = u16::try_from(index + 1).expect("an object has at most 10,000 parts");
    let piece = Piece { md5: Some(source.md5(object, piece).await?), range: piece.range.clone() };
    let attempt = || stream(source, remote, object, &piece, upload.part_request(number));
    let headers = PART_BACKOFF.retry(PART_ATTEMPTS_MAX, may_pass, attempt).await?;
    Ok(Part::new(number, text(&headers, "etag")))
}

async fn stream(
    source: &Source,
    remote: &Remote,
    object: &Arc<CachedObject>,
    piece: &Piece,
    request: Request,
) -> Result<HeaderMap, Failure> {
    let (request, mut left) = (with_md5(request, source.md5(object, piece).await?), len_of(&piece.range));
    let pass = remote.enter().await;
    let _memory = source.reserve(left).await?;
    let mut body = source.node.body(object, piece.range.clone());
    // A body that cannot be read at all then costs no request.
    let mut bytes = body.try_next().await?.unwrap_or_default();
    let begun = remote.store.client.upload(pass.prepare(request).await?, left).await;
    let mut upload = begun.or_else(|error| pass.note(Err(error)))?;
    while left > 0 {
        if bytes.is_empty() {
            bytes = body.try_next().await?.ok_or_else(superseded)?;
        }
        let next: Bytes = bytes.split_to(bytes.len().min(PACED_LEN));
        remote.store.rate.prepay(next.len() as u64).await;
        left = left.saturating_sub(next.len() as u64);
        if left == 0 {
            // The last bytes commit the write, perhaps long after it began.
            pass.confirm().await?;
        }
        if !upload.write(next).await.or_else(|error| pass.note(Err(error)))? {
            break;
        }
    }
    confirmed(pass.note(upload.finish().await)?.headers)
}

/// The status 200 alone may be that of a proxy's maintenance page.
fn confirmed(headers: HeaderMap) -> Result<HeaderMap, Failure> {
    let is_page = text(&headers, "etag").is_empty() || text(&headers, "content-type").starts_with("text/html");
    let is_store = headers.contains_key("x-amz-request-id") || headers.contains_key("x-goog-generation");
    if is_page && !is_store {
        return Err(Failure::new(Kind::Unavailable, "the response to a write is not that of an S3 store"));
    }
    Ok(headers)
}

fn headers_of(remote: &Remote, object: &CachedObject) -> Result<HeaderMap, Failure> {
    headers::of_upload(&object.row.metadata, if remote.store.has_tags { &object.row.attributes.tags } else { &[] })
}

/// An upload that is gone does not come back. Its completion may have succeeded, which the next look at the key shows.
fn may_pass(failure: &Failure) -> bool {
    matches!(failure.kind, Kind::Unavailable | Kind::Throttled | Kind::Passing) && failure.status() != Some(404)
}
