//! The source of a copy whose bytes are read: in this group, or in another one, which then authorizes the read and sends the bytes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use access::{Action, ObjectTags, RequestContext, reads};
use bytes::{Buf as _, Bytes, BytesMut};
use catalog::rows::{BodyAt, ObjectRow};
use futures::stream::{self, StreamExt as _};
use http::{HeaderMap, Method, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use minicbor::{Decode, Encode};
use node::memory::Transfer;
use node::{BodyError, BodyStream, CachedObject};
use s3s::{Body, S3Error, S3ErrorCode, S3Result, s3_error};
use s3wire::error_fields::ErrorFields as _;
use s3wire::{error, groups};
use tokio::time::timeout;
use types::command::Source;
use types::history::Point;
use types::limits::PUT_LEN_MAX;

use crate::call::Call;
use crate::convert::selector_text;
use crate::customer_keys::CustomerKey;
use crate::limits::SOURCE_ROW_LEN_MAX;
use crate::state::S3Api;

/// Where the source of a copy is.
#[derive(Clone, Default)]
pub(crate) struct SourcePlace {
    /// The snapshot or the time, unless the source is live.
    pub(crate) point: Option<Point>,
    /// Another group may own the source. It has not been authorized yet.
    pub(crate) is_foreign: bool,
}

/// The part of a source that a copy takes.
#[derive(Clone, Default, Encode, Decode)]
pub(crate) struct Extent {
    /// `x-amz-copy-source-range`.
    #[n(0)]
    pub(crate) range: Option<String>,
    #[n(1)]
    pub(crate) has_tags: bool,
}

/// The request to the group that owns a source.
#[derive(Encode, Decode)]
pub(crate) struct SourceQuery {
    #[n(0)]
    source: Source,
    #[n(1)]
    point: Option<Point>,
    #[n(2)]
    extent: Extent,
}

/// A source whose customer key has been verified. None of its bytes has been read.
pub(crate) enum OpenSource {
    Local(Arc<CachedObject>, Option<CustomerKey>),
    /// The stream has the range that was asked for.
    Foreign(Box<ObjectRow>, BodyStream),
}

impl OpenSource {
    pub(crate) fn row(&self) -> &ObjectRow {
        match self {
            Self::Local(object, _) => &object.row,
            Self::Foreign(row, _) => row,
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.row().encrypted || self.row().attributes.customer_key.is_some()
    }
}

impl S3Api {
    /// Whether this group is not known to own a source, or must not serve it to this request.
    pub(crate) fn is_foreign(&self, context: &RequestContext, source: &Source) -> S3Result<bool> {
        let Some(groups) = &context.groups else { return Ok(false) };
        let row = self.node.bucket(&source.bucket).map_err(|error| error::read(&error))?;
        let is_local = row.is_some_and(|row| {
            row.admits(Some(&source.key)).is_ok() && row.route().is_none_or(|route| groups.admits(route))
        });
        Ok(!is_local)
    }

    /// Finds the source of a copy with a linearizable read.
    pub(crate) async fn open_source(
        &self,
        call: &mut Call,
        (source, place): (&Source, &SourcePlace),
        extent: Extent,
    ) -> S3Result<OpenSource> {
        if place.is_foreign {
            let query = SourceQuery { source: source.clone(), point: place.point.clone(), extent };
            return Box::pin(fetch(&call.context, query, self.body_idle)).await;
        }
        let object = self.find_source(call, source, place.point.as_ref()).await?;
        let key = CustomerKey::verify(CustomerKey::of_source(&call.context)?, &object.row.attributes)?;
        Ok(OpenSource::Local(object, key))
    }

    /// The plain bytes of a source. `range` is that of the extent with which it was opened.
    pub(crate) async fn source_body(&self, source: OpenSource, range: Range<u64>) -> S3Result<BodyStream> {
        Ok(match source {
            OpenSource::Local(object, key) => self.plain_body(&self.unlock(object).await?, range, key),
            OpenSource::Foreign(_, pieces) => pieces,
        })
    }

    /// Authorizes a read for a copy in another group. The response has the length of the row, the row, and the bytes.
    pub(crate) async fn serve_source(&self, context: &RequestContext, query: SourceQuery) -> S3Result<Response<Body>> {
        let SourceQuery { source: Source { bucket, key, version, .. }, point, extent } = query;
        context.set_target(&bucket, Some(&key));
        let version = access::old_versions::resolve(&self.node, (&bucket, &key), point.as_ref(), version).await?;
        let base = context.permission()?;
        let to = |action| base.to(action, &bucket, &key).of_version(version).at(point.clone());
        let (read, read_tags) = match version {
            Some(_) => (Action::GetObjectVersion, Action::GetObjectVersionTagging),
            None => (Action::GetObject, Action::GetObjectTagging),
        };
        // Unlike a copy within a group, no command checks these rules again. So they must be current.
        reads::catch_up(&self.node, &bucket, &key).await?;
        self.authorizer.authorize(&to(read)).await?;
        let version_text = version.map(selector_text);
        let object = match &point {
            None => self.find_local(&bucket, &key, version_text.as_deref(), &|_| node::Detail::Bytes).await?,
            Some(point) => {
                self.find_at((&bucket, point), &key, version_text.as_deref(), &|_| node::Detail::Bytes).await?
            }
        };
        let takes_tags = extent.has_tags && !object.row.attributes.tags.is_empty();
        for action in [read].into_iter().chain(takes_tags.then_some(read_tags)) {
            let mut permission = to(action);
            permission.object_tags = ObjectTags::Of(Arc::clone(&object));
            self.authorizer.authorize(&permission).await?;
        }
        let customer_key = CustomerKey::verify(CustomerKey::of_source(context)?, &object.row.attributes)?;
        let object = self.unlock(object).await?;
        let range = sent_range(&extent, &object.row);
        let len = range.end - range.start;
        let memory =
            self.node.reserve(&bucket, Transfer::CopySource(len)).await.map_err(|error| error::write(&error))?;
        let row = groups::encode(&ObjectRow { body: BodyAt::Nothing, sealed_key: None, ..object.row.clone() });
        let start = Bytes::from([&(row.len() as u32).to_be_bytes()[..], &row].concat());
        let total_len = start.len() as u64 + len;
        let pieces = stream::iter([Ok(start)]).chain(self.plain_body(&object, range, customer_key));
        let frames = pieces.map(move |piece| {
            let _reserved = &memory;
            piece.map(Frame::data)
        });
        let mut response = Response::new(Body::http_body_unsync(StreamBody::new(frames)));
        response.headers_mut().insert(header::CONTENT_LENGTH, total_len.into());
        Ok(response)
    }
}

async fn fetch(context: &RequestContext, query: SourceQuery, idle: Duration) -> S3Result<OpenSource> {
    let target = form_urlencoded::Serializer::for_suffix("source?".to_owned(), "source?".len())
        .extend_pairs([("bucket", &query.source.bucket), ("key", &query.source.key)])
        .finish();
    let keys = context.removed_headers.customer_keys.iter();
    let keys = keys.filter(|(name, _)| name.as_str().starts_with("x-amz-copy-source-"));
    let keys: HeaderMap = keys.map(|(name, value)| (name.clone(), value.clone())).collect();
    let response = context.call_owner(groups::internal_request(Method::GET, &target, &keys, &query)?).await?;
    let response = groups::expect_success(response).await.map_err(|error| match error.code().as_str() {
        "NoSuchBucket" => error.field("BucketName", &query.source.bucket),
        _ => error,
    })?;
    let (mut body, mut start) = (response.into_body(), BytesMut::new());
    read_at_least(&mut body, &mut start, size_of::<u32>(), idle).await?;
    let row_len = Some(start.get_u32() as usize).filter(|len| *len <= SOURCE_ROW_LEN_MAX);
    let row_len = row_len.ok_or_else(groups::interrupted)?;
    read_at_least(&mut body, &mut start, row_len, idle).await?;
    let row: ObjectRow = groups::decode(&start.split_to(row_len))?;
    let range = sent_range(&query.extent, &row);
    let body = stream::iter([Ok(start.freeze())]).chain(body).boxed();
    Ok(OpenSource::Foreign(Box::new(row), exactly(body, range.end - range.start, idle)))
}

/// Nothing is sent for a range that is not valid. The copy refuses it later, because a failed condition comes first.
fn sent_range(extent: &Extent, row: &ObjectRow) -> Range<u64> {
    copy_range(extent.range.as_deref(), row.len).unwrap_or_default()
}

async fn read_at_least(body: &mut Body, buffer: &mut BytesMut, len: usize, idle: Duration) -> S3Result<()> {
    while buffer.len() < len {
        let Ok(Some(Ok(piece))) = timeout(idle, body.next()).await else { return Err(groups::interrupted()) };
        buffer.extend_from_slice(&piece);
    }
    Ok(())
}

/// Fails unless `body` has `len` bytes, so that a broken connection never makes a short copy.
fn exactly(body: stream::BoxStream<'static, Result<Bytes, s3s::StdError>>, len: u64, idle: Duration) -> BodyStream {
    let broken = || BodyError::Unavailable("the transfer from the source's group was interrupted".to_owned());
    Box::pin(stream::try_unfold((body, len), move |(mut body, left)| async move {
        match timeout(idle, body.next()).await {
            Ok(None) if left == 0 => Ok(None),
            Ok(Some(Ok(piece))) if piece.len() as u64 <= left => {
                let left = left - piece.len() as u64;
                Ok(Some((piece, (body, left))))
            }
            _ => Err(broken()),
        }
    }))
}

/// Adds the fields that name the source to an error that says that it is missing.
pub(crate) fn about_source(error: S3Error, source: &Source) -> S3Error {
    match error.code() {
        S3ErrorCode::NoSuchBucket => error.field("BucketName", &source.bucket),
        S3ErrorCode::NoSuchKey => error.field("Key", &source.key),
        S3ErrorCode::NoSuchVersion => {
            error.field("Key", &source.key).field("VersionId", source.version.map(selector_text).unwrap_or_default())
        }
        _ => error,
    }
}

pub(crate) fn expect_copyable(len: u64) -> S3Result<()> {
    if len > PUT_LEN_MAX {
        return Err(s3_error!(
            InvalidRequest,
            "The specified copy source is larger than the maximum allowable size for a copy source: {PUT_LEN_MAX}"
        ));
    }
    Ok(())
}

/// `x-amz-copy-source-range`: `bytes=first-last`, both given, within the source.
pub(crate) fn copy_range(text: Option<&str>, len: u64) -> S3Result<Range<u64>> {
    let range = match text {
        None => 0..len,
        Some(text) => {
            let ends = text.strip_prefix("bytes=").and_then(|range| range.split_once('-'));
            let ends = ends.and_then(|(first, last)| Some((first.parse::<u64>().ok()?, last.parse::<u64>().ok()?)));
            let Some((first, last)) = ends.filter(|(first, last)| first <= last) else {
                return Err(s3_error!(
                    InvalidArgument,
                    "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the zero-based offsets of the first and last bytes to copy"
                ).argument("x-amz-copy-source-range", text));
            };
            if last >= len {
                return Err(s3_error!(
                    InvalidArgument,
                    "Range specified is not valid for source object of size: {len}"
                )
                .argument("x-amz-copy-source-range", text));
            }
            first..last + 1
        }
    };
    expect_copyable(range.end - range.start)?;
    Ok(range)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::TryStreamExt as _;
    use types::limits::PART_LEN_MIN;

    use super::*;

    #[test]
    fn copy_ranges() {
        let len = PART_LEN_MIN * 2;
        assert_eq!(copy_range(None, 3).unwrap(), 0..3);
        assert_eq!(copy_range(Some("bytes=1-2"), len).unwrap(), 1..3);
        assert_eq!(copy_range(Some(&format!("bytes=0-{}", len - 1)), len).unwrap(), 0..len);
        for bad in ["1-2", "bytes=2-1", "bytes=1-", "bytes=-5", "bytes=a-b", &format!("bytes=0-{len}")] {
            assert!(copy_range(Some(bad), len).is_err(), "{bad}");
        }
        assert_eq!(copy_range(Some("bytes=0-1"), 5).unwrap(), 0..2);
        assert!(copy_range(None, PUT_LEN_MAX + 1).is_err());
    }

    #[tokio::test]
    async fn a_source_of_another_length_fails() {
        for (len, is_whole) in [(3, false), (4, true), (5, false)] {
            let body = stream::iter(["ab", "", "cd"].map(|piece| Ok(Bytes::from(piece)))).boxed();
            let read: Result<Vec<Bytes>, _> = exactly(body, len, Duration::from_secs(60)).try_collect().await;
            assert_eq!(read.is_ok(), is_whole, "{len}");
        }
    }
}
