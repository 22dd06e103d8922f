//! GetObject, HeadObject, GetObjectAttributes.

use std::ops::Range as Bytes;
use std::sync::Arc;

use access::{Action, Permission, RequestContext, reads};
use bytes::Buf as _;
use catalog::rows::{IndexedPart, ObjectRow};
use futures::{StreamExt as _, TryFutureExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use node::memory::{Transfer, holding};
use node::{CachedObject, Detail, Needs};
use s3s::dto::{
    Checksum as ChecksumDto, GetObjectAttributesInput, GetObjectAttributesOutput, GetObjectAttributesParts,
    GetObjectInput, GetObjectOutput, HeadObjectInput, HeadObjectOutput, ObjectPart, Range, TimestampFormat,
};
use s3s::{Body, S3Error, S3ErrorCode, S3Request, S3Response, S3Result, header as amz, s3_error};
use s3wire::elements::ExtraElements;
use s3wire::error;
use s3wire::error_fields::ErrorFields as _;
use s3wire::limits::UNRESERVED_LEN_MAX;
use s3wire::outcome::{ORDER_HEADER, version_selector};
use s3wire::request::dates;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use types::command::{VersionSelector, Versioning};
use types::limits::{LIST_PAGE_MAX, PARTS_MAX};
use types::object::Checksum;

use crate::attributes::{hold_status, mode_text};
use crate::checksums;
use crate::conditions::{ReadCondition, Verdict, is_range_wanted};
use crate::convert::{etag, len_i64, timestamp};
use crate::customer_keys::CustomerKey;
use crate::limits::{SEND_MEMORY_TIMEOUT, SENT_HELD_LEN};
use crate::object_headers::ObjectHeaders;
use crate::state::S3Api;
use crate::{headers, kms, storage_class};

/// The bytes of an object that a request selects.
struct Selection {
    bytes: Bytes<u64>,
    /// The response has status 206.
    partial: bool,
    /// The object's number of parts, if the request names a part.
    parts: Option<i32>,
    /// The checksum of that part.
    part_checksum: Option<Checksum>,
}

/// The inputs that GetObject and HeadObject share.
#[derive(Default)]
pub(crate) struct Read<'a> {
    pub(crate) key: &'a str,
    pub(crate) version: Option<&'a str>,
    pub(crate) condition: ReadCondition<'a>,
    pub(crate) range: Option<&'a Range>,
    pub(crate) part: Option<i32>,
    /// The `response-*` parameters for [`OVERRIDDEN`].
    pub(crate) overrides: [Option<&'a str>; 5],
    pub(crate) wants_checksum: bool,
    pub(crate) wants_body: bool,
}

impl Read<'_> {
    /// How much of a version the response takes. Only a response with bytes needs the body.
    fn needs(&self, row: &ObjectRow, headers: &HeaderMap) -> Detail {
        let modified_secs = row.modified_ms() / 1000;
        let is_stopped =
            !self.condition.is_empty() && self.condition.evaluate(&row.etag(), modified_secs) != Verdict::Proceed;
        let is_unsatisfiable = self.range.is_some_and(|range| range.check(row.len).is_err())
            && is_range_wanted(headers, &row.etag(), modified_secs);
        match (self.wants_body, self.part) {
            _ if is_stopped || is_unsatisfiable => Detail::Row,
            (true, _) => Detail::Bytes,
            (false, Some(_)) => Detail::Parts,
            (false, None) => Detail::Row,
        }
    }
}

const SOURCE_VERSION: HeaderName = HeaderName::from_static(s3wire::import::SOURCE_VERSION_HEADER);

/// The stored headers that a request can replace in its response, besides `Expires`.
const OVERRIDDEN: [HeaderName; 5] = [
    header::CONTENT_TYPE,
    header::CONTENT_ENCODING,
    header::CONTENT_DISPOSITION,
    header::CONTENT_LANGUAGE,
    header::CACHE_CONTROL,
];

/// The [`Read`] of a GetObject or HeadObject input. Both use the same field names.
macro_rules! read_of {
    ($input:ident, $wants_body:literal) => {
        Read {
            key: &$input.key,
            version: $input.version_id.as_deref(),
            condition: ReadCondition {
                if_match: $input.if_match.as_ref(),
                if_none_match: $input.if_none_match.as_ref(),
                if_modified_since: $input.if_modified_since.as_ref(),
                if_unmodified_since: $input.if_unmodified_since.as_ref(),
            },
            range: $input.range.as_ref(),
            part: $input.part_number,
            overrides: [
                $input.response_content_type.as_deref(),
                $input.response_content_encoding.as_deref(),
                $input.response_content_disposition.as_deref(),
                $input.response_content_language.as_deref(),
                $input.response_cache_control.as_deref(),
            ],
            wants_checksum: $input.checksum_mode.as_ref().is_some_and(|mode| mode.as_str() == "ENABLED"),
            wants_body: $wants_body,
        }
    };
}

/// An object version that has passed the checks of a read.
struct Opened {
    object: Arc<CachedObject>,
    selection: Selection,
    customer_key: Option<CustomerKey>,
}

impl S3Api {
    pub(crate) async fn get_object(&self, request: S3Request<GetObjectInput>) -> S3Result<S3Response<GetObjectOutput>> {
        let (context, input) = (RequestContext::of(&request)?, &request.input);
        let (headers, body) = self.read_object(&context, request.headers, &request.uri, read_of!(input, true)).await?;
        // s3s takes the status from this field.
        let content_range = headers.get(header::CONTENT_RANGE).and_then(|range| range.to_str().ok()).map(str::to_owned);
        let output = GetObjectOutput { body: Some(body.into()), content_range, ..GetObjectOutput::default() };
        Ok(S3Response::with_headers(output, headers))
    }

    pub(crate) async fn head_object(
        &self,
        request: S3Request<HeadObjectInput>,
    ) -> S3Result<S3Response<HeadObjectOutput>> {
        let (context, input) = (RequestContext::of(&request)?, &request.input);
        let (headers, _) = self.read_object(&context, request.headers, &request.uri, read_of!(input, false)).await?;
        Ok(S3Response::with_headers(HeadObjectOutput::default(), headers))
    }

    /// Runs a GetObject or HeadObject. The map of the request's `headers` is reused for those of the response.
    pub(crate) async fn read_object(
        &self,
        context: &RequestContext,
        mut headers: HeaderMap,
        uri: &Uri,
        read: Read<'_>,
    ) -> S3Result<(HeaderMap, Body)> {
        headers::refuse_unapplied(&headers)?;
        let Permission { bucket, point, .. } = context.permission()?;
        let mut prefetch = None;
        // `rewrite_version` may have found the version already, after the same barrier.
        let shown = read.version.and_then(|_| context.take_shown());
        if shown.is_none() {
            if read.wants_body && point.is_none() && self.node.has_distant_peers() {
                prefetch = Box::pin(self.refresh_and_prefetch(context, &headers, bucket, &read)).await?;
            } else {
                self.refresh(context, &headers, bucket, read.key).await?;
            }
        }
        let needs = |row: &ObjectRow| read.needs(row, &headers);
        let object = match (shown.filter(|object| object.meets(&needs)), point) {
            (Some(object), _) => object,
            (None, None) => self.find_local(bucket, read.key, read.version, &needs).await?,
            (None, Some(point)) => Box::pin(self.find_at((bucket, point), read.key, read.version, &needs)).await?,
        };
        let mut opened = open(context, object, &headers, uri, &read)?;
        // As in AWS, a HEAD needs the key only for the checksum.
        if opened.object.row.attributes.kms.is_some() && (read.wants_body || read.wants_checksum) {
            opened.object = self.unlock(opened.object).await?;
        }
        headers.clear();
        let headers = self.describe_object(context, &opened, &read, ObjectHeaders::new(headers))?;
        if !read.wants_body {
            return Ok((headers, Body::empty()));
        }
        let Opened { object, selection, mut customer_key } = opened;
        if let Some(body) = self.delegate_download(context, &object, &selection.bytes, &mut customer_key) {
            return Ok((headers, body));
        }
        if let Some(prefetch) = prefetch.filter(|it| customer_key.is_none() && it.is_of(&object, &selection.bytes)) {
            return Ok((headers, prefetch.into_body().await?));
        }
        let body = match inline_bytes(&object, &selection.bytes).filter(|_| customer_key.is_none()) {
            Some(bytes) if object.row.len <= UNRESERVED_LEN_MAX => Body::from(bytes),
            _ => Box::pin(self.body(&object, selection.bytes, customer_key, context.summary.is_signed_by_key)).await?,
        };
        Ok((headers, body))
    }

    /// The response headers of a read.
    fn describe_object(
        &self,
        context: &RequestContext,
        Opened { object, selection, customer_key }: &Opened,
        read: &Read<'_>,
        mut headers: ObjectHeaders,
    ) -> S3Result<HeaderMap> {
        let row = &object.row;
        let modified = i64::try_from(row.modified_ms() / 1000).unwrap_or(i64::MAX);
        headers.constant(header::ACCEPT_RANGES, "bytes");
        headers.display(header::CONTENT_LENGTH, selection.bytes.end - selection.bytes.start)?;
        headers.optional(header::CONTENT_RANGE, content_range(selection, row.len).as_deref())?;
        headers.etag(&row.etag())?;
        headers.set(header::LAST_MODIFIED, &[&dates::http_bytes(modified)])?;
        headers.set(ORDER_HEADER, &[row.order.to_hex().as_bytes()])?;
        headers.optional(SOURCE_VERSION, row.source_version())?;
        headers.stored(&row.metadata)?;
        for (name, value) in OVERRIDDEN.into_iter().zip(read.overrides) {
            let invalid = |_| s3_error!(InvalidRequest, "A response-* parameter is not a valid header value.");
            headers.optional(name, value).map_err(invalid)?;
        }
        if let Some(parts) = selection.parts {
            headers.display(amz::X_AMZ_MP_PARTS_COUNT, parts)?;
        }
        headers.optional(amz::X_AMZ_VERSION_ID, self.shown_version(object, read.version.is_some())?.as_deref())?;
        headers.optional(amz::X_AMZ_STORAGE_CLASS, storage_class::shown(row.attributes.storage_class))?;
        headers.encryption(row.encrypted && customer_key.is_none());
        if read.version.is_none() && context.permission()?.point.is_none() {
            headers.optional(amz::X_AMZ_EXPIRATION, self.expiration(object)?.as_deref())?;
        }
        if context.permission()?.point.is_none() {
            headers
                .optional(amz::X_AMZ_REPLICATION_STATUS, self.replication_status(object, read.version.is_some())?)?;
        }
        if read.wants_checksum
            && let Some((checksum, text)) = selection.checksum(row, customer_key.as_ref())
        {
            headers.checksum(&checksum, text)?;
        }
        self.describe_attributes(context, object, read.version.is_some(), &mut headers)?;
        let mut headers = headers.into_map();
        kms::describe(&mut headers, row.attributes.kms.as_deref());
        if customer_key.is_some() {
            headers.extend(CustomerKey::confirmation(customer_key.as_ref()));
        }
        if let Some(expires) = &context.removed_headers.response_expires {
            headers.insert(header::EXPIRES, expires.clone());
        }
        Ok(headers)
    }

    /// Adds the lock and the number of tags. As in AWS, these headers need permissions of their own.
    fn describe_attributes(
        &self,
        context: &RequestContext,
        object: &Arc<CachedObject>,
        names_version: bool,
        headers: &mut ObjectHeaders,
    ) -> S3Result<()> {
        let attributes = &object.row.attributes;
        let may = |action| context.permission().is_ok_and(|read| self.authorizer.also_grants(read, action, object));
        if let Some(retention) = attributes.retention.filter(|_| may(Action::GetObjectRetention)) {
            headers.constant(amz::X_AMZ_OBJECT_LOCK_MODE, mode_text(retention.mode));
            headers.set(amz::X_AMZ_OBJECT_LOCK_RETAIN_UNTIL_DATE, &[&dates::iso_bytes(retention.until_ms)])?;
        }
        if let Some(is_held) = attributes.legal_hold.filter(|_| may(Action::GetObjectLegalHold)) {
            headers.optional(amz::X_AMZ_OBJECT_LOCK_LEGAL_HOLD, Some(hold_status(is_held).as_str()))?;
        }
        let tagging = if names_version { Action::GetObjectVersionTagging } else { Action::GetObjectTagging };
        if !attributes.tags.is_empty() && may(tagging) {
            headers.display(amz::X_AMZ_TAGGING_COUNT, attributes.tags.len())?;
        }
        Ok(())
    }

    pub(crate) async fn get_object_attributes(
        &self,
        request: S3Request<GetObjectAttributesInput>,
    ) -> S3Result<S3Response<GetObjectAttributesOutput>> {
        headers::refuse_unapplied(&request.headers)?;
        let context = RequestContext::of(&request)?;
        let input = request.input;
        let object = self.find_addressed(&context, &input.key, input.version_id.as_deref(), Detail::Parts).await?;
        let row = &object.row;
        let customer_key = CustomerKey::verify(CustomerKey::of_object(&context)?, &row.attributes)?;
        self.data_key(&row.attributes).await?;
        // s3s takes each header line for one attribute; clients send one line with commas.
        let wanted: Vec<String> = input
            .object_attributes
            .iter()
            .flat_map(|line| line.as_str().split(','))
            .map(|name| name.trim().to_owned())
            .collect();
        let known = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"];
        if wanted.is_empty() || wanted.iter().any(|name| !known.contains(&name.as_str())) {
            return Err(s3_error!(InvalidArgument, "Invalid attribute name specified."));
        }
        let wants = |name: &str| wanted.iter().any(|wanted| wanted == name);
        let mut output = GetObjectAttributesOutput {
            last_modified: Some(timestamp(row.modified_ms())),
            version_id: self.shown_version(&object, input.version_id.is_some())?,
            e_tag: wants("ETag").then(|| etag(row.etag())),
            object_size: wants("ObjectSize").then(|| len_i64(row.len)),
            storage_class: wants("StorageClass").then(|| storage_class::listed(row.attributes.storage_class)),
            ..GetObjectAttributesOutput::default()
        };
        let mut extra = ExtraElements::default();
        if wants("Checksum")
            && let Some(checksum) = &whole_checksum(row, customer_key.as_ref())
        {
            output.checksum =
                Some(ChecksumDto { checksum_type: Some(checksums::kind(checksum.kind)), ..ChecksumDto::default() });
            extra = extra.before("</Checksum>", [checksums::element(Some(checksum), row.parts)]);
        }
        if wants("ObjectParts") && row.parts > 0 {
            let (parts, part_checksums) = attribute_parts(&object, input.max_parts, input.part_number_marker)?;
            output.object_parts = Some(parts);
            extra = extra.before("</Part>", part_checksums);
        }
        Ok(extra.attach(S3Response::new(output)))
    }

    /// Looks up the row of an object version with a linearizable read. A delete marker is an error.
    pub(crate) async fn find(&self, bucket: &str, key: &str, version: Option<&str>) -> S3Result<Arc<CachedObject>> {
        reads::catch_up(&self.node, bucket, key).await?;
        self.find_local(bucket, key, version, &|_| Detail::Row).await
    }

    /// Looks up an object version in the local state.
    pub(crate) async fn find_local(
        &self,
        bucket: &str,
        key: &str,
        version: Option<&str>,
        needs: &Needs<'_>,
    ) -> S3Result<Arc<CachedObject>> {
        let selector = version_selector(version)?;
        let found = self.node.object_with(bucket, key, selector, needs).map_err(|error| error::read(&error))?;
        let Some(object) = found else {
            Box::pin(reads::expect_bucket(&self.node, bucket)).await?;
            return Err(match version {
                None => s3_error!(NoSuchKey).field("Key", key),
                Some(version) => s3_error!(NoSuchVersion).field("Key", key).field("VersionId", version),
            });
        };
        if object.row.marker { Err(marker_error(&object.row, selector, key)) } else { Ok(object) }
    }

    /// The version ID for a response. A bucket that was never versioned returns one only if the request named one.
    pub(crate) fn shown_version(&self, object: &CachedObject, requested: bool) -> S3Result<Option<String>> {
        if !object.row.null || requested {
            return Ok(Some(object.row.version_text()));
        }
        let bucket = self.node.bucket(&object.bucket).map_err(|error| error::read(&error))?;
        let versioned = bucket.is_some_and(|bucket| bucket.versioning != Versioning::Off);
        Ok(versioned.then(|| object.row.version_text()))
    }

    /// A body that counts against the memory budget.
    pub(crate) async fn body(
        &self,
        object: &Arc<CachedObject>,
        bytes: Bytes<u64>,
        customer_key: Option<CustomerKey>,
        has_key: bool,
    ) -> S3Result<Body> {
        let transfer = Transfer::Download(object.row.len);
        let reserve = || self.node.reserve(&object.bucket, transfer).map_err(|error| error::write(&error));
        if let Some(inline) = inline_bytes(object, &bytes).filter(|_| customer_key.is_none()) {
            return Ok(Body::from(holding(inline, reserve().await?)));
        }
        let len = object.row.len;
        let share = if has_key { None } else { Some(reserve_for_sending(&self.untrusted_sending, len).await?) };
        let reserved = Arc::new((share, reserve_for_sending(&self.sending, len).await?, reserve().await?));
        let mut pieces = self.plain_body(object, bytes, customer_key);
        // The status goes out with the first bytes, so that an unreadable object is an error and not a broken 200.
        let first = pieces.next().await.transpose().map_err(|error| error::stored_body(&error))?;
        let pieces = futures::stream::iter(first.map(Ok))
            .chain(pieces)
            .map(move |piece| piece.map(|piece| http_body::Frame::data(holding(piece, Arc::clone(&reserved)))));
        Ok(Body::http_body_unsync(http_body_util::StreamBody::new(pieces)))
    }
}

impl Selection {
    /// The checksum of the object, and the text of the checksum of the selected bytes. A range has none.
    fn checksum(&self, row: &ObjectRow, customer_key: Option<&CustomerKey>) -> Option<(Checksum, String)> {
        let whole = whole_checksum(row, customer_key)?;
        let text = match &self.part_checksum {
            Some(part) if part.algorithm == whole.algorithm => checksums::text(part, 0),
            _ if !self.partial || (row.parts == 0 && self.bytes == (0..row.len)) => checksums::text(&whole, row.parts),
            _ => return None,
        };
        Some((whole, text))
    }
}

fn whole_checksum(row: &ObjectRow, customer_key: Option<&CustomerKey>) -> Option<Checksum> {
    row.checksum.clone().or_else(|| customer_key?.checksum(&row.attributes))
}

/// Checks the SSE-C key, the conditions and the range of a read.
fn open(
    context: &RequestContext,
    object: Arc<CachedObject>,
    headers: &HeaderMap,
    uri: &Uri,
    read: &Read<'_>,
) -> S3Result<Opened> {
    let row = &object.row;
    context.set_shown(&object);
    let customer_key = CustomerKey::verify(CustomerKey::of_object(context)?, &row.attributes)?;
    refuse_anonymous_overrides(context, uri)?;
    if !read.condition.is_empty() {
        evaluate(&read.condition, row)?;
    }
    let range = read.range.filter(|_| is_range_wanted(headers, &row.etag(), row.modified_ms() / 1000));
    let selection = select(&object, range, read.part)?;
    Ok(Opened { object, selection, customer_key })
}

/// The bytes of an object that a read asks for, unless they are out of range.
pub(crate) fn selected_bytes(object: &CachedObject, read: &Read<'_>) -> Option<Bytes<u64>> {
    select(object, read.range, read.part).ok().map(|selection| selection.bytes)
}

/// A range of an object whose bytes are in memory.
fn inline_bytes(object: &CachedObject, range: &Bytes<u64>) -> Option<bytes::Bytes> {
    let (mut inline, start, end) =
        (object.inline()?, usize::try_from(range.start).ok()?, usize::try_from(range.end).ok()?);
    (end <= inline.len()).then(|| {
        inline.truncate(end);
        inline.advance(start);
        inline
    })
}

/// Reserves the memory that a response body holds until the client reads it. The shared budget bounds what slow clients can hold.
async fn reserve_for_sending(budget: &Arc<Semaphore>, len: u64) -> S3Result<OwnedSemaphorePermit> {
    let held = u32::try_from(len).unwrap_or(u32::MAX).min(SENT_HELD_LEN);
    let reserved = Arc::clone(budget).acquire_many_owned(held);
    match timeout(SEND_MEMORY_TIMEOUT, reserved).await {
        Ok(Ok(reserved)) => Ok(reserved),
        Ok(Err(_)) | Err(_) => Err(s3_error!(SlowDown, "Please reduce your request rate.")),
    }
}

/// As in AWS, anonymous requests may not override response headers. Otherwise a link could serve any public object as HTML.
fn refuse_anonymous_overrides(context: &RequestContext, uri: &Uri) -> S3Result<()> {
    let mut names = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).map(|(name, _)| name);
    let mut overrides =
        || context.removed_headers.response_expires.is_some() || names.any(|name| name.starts_with("response-"));
    if context.caller.is_anonymous() && overrides() {
        return Err(s3_error!(
            InvalidRequest,
            "Request specific response headers cannot be used for anonymous GET requests."
        ));
    }
    Ok(())
}

/// A page of an object's parts, and the checksum element of each.
fn attribute_parts(
    object: &CachedObject,
    max: Option<i32>,
    marker: Option<i32>,
) -> S3Result<(GetObjectAttributesParts, Vec<String>)> {
    let max = usize::try_from(max.unwrap_or(1000)).map_err(|_| s3_error!(InvalidArgument))?.min(LIST_PAGE_MAX);
    let marker = marker.unwrap_or(0);
    let mut page: Vec<&IndexedPart> = object.parts.iter().filter(|part| i32::from(part.number) > marker).collect();
    let truncated = page.len() > max;
    page.truncate(max);
    let dto = |part: &&IndexedPart| ObjectPart {
        part_number: Some(i32::from(part.number)),
        size: Some(len_i64(part.len)),
        ..ObjectPart::default()
    };
    // AWS lists the parts only if they have checksums, but always returns their number.
    let listed = object.parts.iter().any(|part| part.checksum.is_some());
    let parts = GetObjectAttributesParts {
        is_truncated: Some(truncated),
        max_parts: i32::try_from(max).ok(),
        next_part_number_marker: page.last().map(|part| i32::from(part.number)).or(Some(0)),
        part_number_marker: Some(marker),
        parts: listed.then(|| page.iter().map(dto).collect()),
        total_parts_count: Some(i32::from(object.row.parts)),
    };
    Ok((parts, page.iter().map(|part| checksums::element(part.checksum.as_ref(), 0)).collect()))
}

fn select(object: &CachedObject, range: Option<&Range>, part: Option<i32>) -> S3Result<Selection> {
    let row = &object.row;
    match (range, part) {
        (Some(_), Some(_)) => {
            Err(s3_error!(InvalidRequest, "Cannot specify both Range header and partNumber query parameter."))
        }
        (None, None) => Ok(Selection { bytes: 0..row.len, partial: false, parts: None, part_checksum: None }),
        (Some(range), None) => {
            let bytes = range.check(row.len).map_err(|_| invalid_range(range, row.len))?;
            Ok(Selection { bytes, partial: true, parts: None, part_checksum: None })
        }
        (None, Some(number)) => select_part(object, number),
    }
}

fn select_part(object: &CachedObject, number: i32) -> S3Result<Selection> {
    if !(1..=i32::from(PARTS_MAX)).contains(&number) {
        return Err(s3_error!(InvalidArgument, "Part number must be an integer between 1 and 10000, inclusive")
            .argument("partNumber", number));
    }
    let row = &object.row;
    if row.parts == 0 {
        // An object that was put whole is its own first part.
        let whole = Selection { bytes: 0..row.len, partial: row.len > 0, parts: None, part_checksum: None };
        return if number == 1 { Ok(whole) } else { Err(invalid_part_number(number, row.parts)) };
    }
    let mut offset = 0;
    for part in &object.parts {
        let end = offset + part.len;
        if i32::from(part.number) == number {
            return Ok(Selection {
                bytes: offset..end,
                partial: true,
                parts: Some(i32::from(row.parts)),
                part_checksum: part.checksum.clone(),
            });
        }
        offset = end;
    }
    Err(invalid_part_number(number, row.parts))
}

fn evaluate(condition: &ReadCondition<'_>, row: &ObjectRow) -> S3Result<()> {
    let tag = row.etag();
    let verdict = condition.evaluate(&tag, row.modified_ms() / 1000);
    let error = match verdict {
        Verdict::Proceed => return Ok(()),
        Verdict::Failed => return Err(error::precondition(condition.name(verdict))),
        Verdict::NotModified => {
            let mut headers = HeaderMap::new();
            if let Ok(tag) = HeaderValue::from_str(&format!("\"{tag}\"")) {
                headers.insert(header::ETAG, tag);
            }
            let mut modified = Vec::new();
            if timestamp(row.modified_ms()).format(TimestampFormat::HttpDate, &mut modified).is_ok()
                && let Ok(modified) = HeaderValue::from_bytes(&modified)
            {
                headers.insert(header::LAST_MODIFIED, modified);
            }
            let mut error = S3Error::new(S3ErrorCode::NotModified);
            error.set_headers(headers);
            error
        }
    };
    Err(error)
}

fn marker_error(row: &ObjectRow, selector: Option<VersionSelector>, key: &str) -> S3Error {
    let error = match selector {
        None => s3_error!(NoSuchKey).field("Key", key),
        Some(_) => s3_error!(MethodNotAllowed).field("ResourceType", "DeleteMarker"),
    };
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-delete-marker", HeaderValue::from_static("true"));
    if let Ok(version) = HeaderValue::from_str(&row.version_text()) {
        headers.insert("x-amz-version-id", version);
    }
    if selector.is_some() {
        headers.insert(header::ALLOW, HeaderValue::from_static("DELETE"));
    }
    error.headers_too(headers)
}

/// The AWS Common Runtime reads every object by ranges, and recognizes an empty one by `ActualObjectSize`.
fn invalid_range(range: &Range, len: u64) -> S3Error {
    let mut headers = HeaderMap::new();
    if let Ok(range) = HeaderValue::from_str(&format!("bytes */{len}")) {
        headers.insert(header::CONTENT_RANGE, range);
    }
    s3_error!(InvalidRange)
        .field("RangeRequested", range.to_header_string())
        .field("ActualObjectSize", len)
        .headers_too(headers)
}

fn invalid_part_number(number: i32, parts: u16) -> S3Error {
    let message = "The requested partnumber is not satisfiable";
    error::custom("InvalidPartNumber", http::StatusCode::RANGE_NOT_SATISFIABLE, message)
        .field("PartNumberRequested", number)
        .field("ActualPartCount", parts.max(1))
}

fn content_range(selection: &Selection, len: u64) -> Option<String> {
    let Bytes { start, end } = selection.bytes;
    (selection.partial && end > start).then(|| format!("bytes {start}-{}/{len}", end - 1))
}
