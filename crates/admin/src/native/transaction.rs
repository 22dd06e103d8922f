//! The JSON form of transactions: compares and operations on several keys, applied atomically. `docs/native.md` describes the fields.

use std::collections::BTreeMap;
use std::fmt;

use access::RequestContext;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::{Body as HttpBody, S3Request, S3Response, S3Result, s3_error};
use s3wire::limits::DOCUMENT_LEN_MAX;
use s3wire::outcome::{version_selector, version_text};
use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use types::OrderKey;
use types::command::{Condition, CopyObject, DeleteItem, EtagMatch, PutObject, Source};
use types::limits::{TRANSACTION_COMPARES_MAX, TRANSACTION_OPERATIONS_MAX, USER_METADATA_LEN_MAX};
use types::object::{Body, Metadata};
use types::outcome::{Changed, DeleteResult, Written};
use types::transaction::{Compare, Operation, Transact};

use super::{NativeRoutes, document, json};

/// The request body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransactionRequest {
    #[serde(default)]
    compare: BoundedList<CompareRequest, TRANSACTION_COMPARES_MAX>,
    operations: BoundedList<OperationRequest, TRANSACTION_OPERATIONS_MAX>,
}

/// A list of at most `MAX` items. The limit applies while parsing, because many short items take far more memory than their JSON.
struct BoundedList<T, const MAX: usize>(Vec<T>);

impl<T, const MAX: usize> Default for BoundedList<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedList<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for BoundedList<T, MAX> {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "a list of at most {MAX}")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut sequence: A) -> Result<Self, A::Error> {
        while let Some(next) = sequence.next_element()? {
            if self.0.len() == MAX {
                return Err(de::Error::invalid_length(MAX + 1, &self));
            }
            self.0.push(next);
        }
        Ok(self)
    }
}

/// User metadata, limited while parsing for the same reason.
#[derive(Default)]
struct BoundedMetadata(BTreeMap<String, String>);

impl<'de> Deserialize<'de> for BoundedMetadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for BoundedMetadata {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "a map of names to strings, of at most {USER_METADATA_LEN_MAX} bytes")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((name, text)) = fields.next_entry()? {
            // Every name has at least one byte, so the limit in bytes also limits the number of entries.
            if self.0.len() == USER_METADATA_LEN_MAX {
                return Err(de::Error::invalid_length(USER_METADATA_LEN_MAX + 1, &self));
            }
            self.0.insert(name, text);
        }
        Ok(self)
    }
}

/// Conditions on the current version of a key. All that are given must hold.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CompareRequest {
    bucket: String,
    key: String,
    exists: Option<bool>,
    etag: Option<String>,
    order: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum OperationRequest {
    Put(PutRequest),
    Delete(ObjectVersion),
    Copy(CopyRequest),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutRequest {
    bucket: String,
    key: String,
    /// The body, as text or in Base64. Without either, the object is empty.
    text: Option<String>,
    base64: Option<String>,
    content_type: Option<String>,
    #[serde(default)]
    metadata: BoundedMetadata,
}

/// An object, or a version of it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ObjectVersion {
    bucket: String,
    key: String,
    version_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CopyRequest {
    source: ObjectVersion,
    bucket: String,
    key: String,
}

#[derive(Serialize)]
struct TransactionResponse {
    results: Vec<Change>,
}

/// The result of one operation.
#[derive(Serialize)]
pub(super) struct Change {
    order: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version_id: Option<String>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    delete_marker: bool,
}

impl NativeRoutes {
    pub(super) async fn transact(
        &self,
        context: &RequestContext,
        request: S3Request<HttpBody>,
    ) -> S3Result<S3Response<HttpBody>> {
        if !context.summary.is_signed_by_key {
            // A presigned URL does not cover the body, so its holder could run any transaction.
            return Err(s3_error!(AccessDenied, "A transaction needs a signature in the Authorization header."));
        }
        refuse_headers_of_objects(&request.headers)?;
        let parsed: TransactionRequest = document(context, ("transaction", DOCUMENT_LEN_MAX))?;
        let op = Transact {
            compares: parsed.compare.0.into_iter().map(compare).collect::<S3Result<_>>()?,
            operations: parsed.operations.0.into_iter().map(operation).collect::<S3Result<_>>()?,
        };
        // `Transactions::transact` derives the permission for each key from this base.
        context.set_permission(context.native_permission());

        let (changes, headers) = self.transactions.transact(request, op).await?;
        let mut response =
            json(StatusCode::OK, &TransactionResponse { results: changes.into_iter().map(Change::from).collect() })?;
        response.headers.extend(headers);
        Ok(response)
    }
}

/// Refuses S3 headers that describe a single object, which a transaction would silently ignore.
fn refuse_headers_of_objects(headers: &HeaderMap) -> S3Result<()> {
    let is_of_object = |name: &str| {
        ["if-match", "if-none-match", "x-amz-tagging", "x-amz-copy-source"].contains(&name)
            || ["x-amz-meta-", "x-amz-object-lock-"].iter().any(|start| name.starts_with(start))
    };
    match headers.keys().find(|name| is_of_object(name.as_str())) {
        Some(name) => Err(s3_error!(
            InvalidArgument,
            "The header {name} applies to a single object, and cannot be used with a transaction."
        )),
        None => Ok(()),
    }
}

fn compare(parsed: CompareRequest) -> S3Result<Compare> {
    let CompareRequest { bucket, key, exists, etag, order } = parsed;
    let mut condition = Condition::default();
    match (exists, etag) {
        (None | Some(true), Some(etag)) => {
            condition.if_match = Some(EtagMatch::OneOf(vec![etag.trim_matches('"').to_owned()]));
        }
        (Some(true), None) => condition.if_match = Some(EtagMatch::Any),
        (Some(false), None) => condition.if_none_match = Some(EtagMatch::Any),
        (Some(false), Some(_)) => return Err(s3_error!(InvalidArgument, "An object that does not exist has no ETag.")),
        (None, None) if order.is_none() => {
            return Err(s3_error!(InvalidArgument, "A compare needs `exists`, `etag` or `order`."));
        }
        (None, None) => {}
    }
    if let Some(order) = order {
        let order = OrderKey::from_hex(&order);
        condition.if_version =
            Some(order.ok_or_else(|| s3_error!(InvalidArgument, "`order` is not the x-entangle-order of a write."))?);
    }
    Ok(Compare { bucket, key, condition })
}

fn operation(parsed: OperationRequest) -> S3Result<Operation> {
    Ok(match parsed {
        OperationRequest::Put(parsed) => Operation::Put(put(parsed)?),
        OperationRequest::Delete(ObjectVersion { bucket, key, version_id }) => {
            let version = version_selector(version_id.as_deref())?;
            Operation::Delete { bucket, item: DeleteItem { key, version, ..DeleteItem::default() } }
        }
        OperationRequest::Copy(CopyRequest { source, bucket, key }) => {
            let version = version_selector(source.version_id.as_deref())?;
            let source = Source { bucket: source.bucket, key: source.key, version, condition: Condition::default() };
            Operation::Copy(CopyObject { source, bucket, key, ..CopyObject::default() })
        }
    })
}

fn put(parsed: PutRequest) -> S3Result<PutObject> {
    let bytes = match (parsed.text, parsed.base64) {
        (Some(_), Some(_)) => return Err(s3_error!(InvalidArgument, "A put has either `text` or `base64`.")),
        (text, None) => Bytes::from(text.unwrap_or_default()),
        (None, Some(base64)) => {
            Bytes::from(BASE64.decode(base64).map_err(|_| s3_error!(InvalidArgument, "`base64` is not valid Base64."))?)
        }
    };
    let (content_type, metadata) = (parsed.content_type, parsed.metadata.0);
    // GetObject returns the content type and the metadata as headers.
    if content_type.as_ref().is_some_and(|text| text.is_empty() || HeaderValue::from_str(text).is_err()) {
        return Err(s3_error!(InvalidArgument, "`content_type` is not a valid header value."));
    }
    let mut user = Vec::with_capacity(metadata.len());
    for (name, value) in metadata {
        if HeaderName::try_from(format!("x-amz-meta-{name}")).is_err() || value.contains(char::is_control) {
            return Err(s3_error!(InvalidArgument, "`metadata` has a name or a value that is not valid in a header."));
        }
        user.push((name.to_ascii_lowercase(), value));
    }
    user.sort_unstable();
    if user.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(s3_error!(InvalidArgument, "`metadata` has a duplicate name; names are case-insensitive."));
    }
    Ok(PutObject {
        bucket: parsed.bucket,
        key: parsed.key,
        body: Body::Inline(bytes),
        metadata: Metadata { content_type, user, ..Metadata::default() },
        ..PutObject::default()
    })
}

impl From<Changed> for Change {
    fn from(changed: Changed) -> Self {
        match changed {
            Changed::Written(Written { order, version, null_version, etag, .. }) => Self {
                order: order.to_hex(),
                etag: Some(etag),
                version_id: version_text(version, null_version),
                delete_marker: false,
            },
            Changed::Deleted(DeleteResult { order, marker, removed, removed_marker, null_version, .. }) => Self {
                order: order.to_hex(),
                etag: None,
                version_id: version_text(marker.or(removed).filter(|_| !null_version), null_version),
                delete_marker: marker.is_some() || removed_marker,
            },
        }
    }
}
