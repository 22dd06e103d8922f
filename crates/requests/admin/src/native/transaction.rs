//! The JSON form of transactions: compares and operations on several keys, applied atomically. `docs/native.md` describes the fields.

use access::RequestContext;
use api::transaction::{self as wire, Committed, ObjectVersion, OperationResult, Transaction};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::{Body as HttpBody, S3Request, S3Response, S3Result, s3_error};
use s3wire::limits::DOCUMENT_LEN_MAX;
use s3wire::outcome::{version_selector, version_text};
use types::OrderKey;
use types::command::{Condition, CopyObject, DeleteItem, EtagMatch, PutObject, Source};
use types::limits::{TRANSACTION_COMPARES_MAX, TRANSACTION_OPERATIONS_MAX, USER_METADATA_LEN_MAX};
use types::object::{Body, Metadata};
use types::outcome::{Changed, DeleteResult, Written};
use types::transaction::{Compare, Operation, Transact};

use super::{NativeRoutes, document, json};

// `api` depends on no other crate of the workspace, so it repeats these limits.
const _: () = assert!(
    wire::COMPARES_MAX == TRANSACTION_COMPARES_MAX
        && wire::OPERATIONS_MAX == TRANSACTION_OPERATIONS_MAX
        && wire::METADATA_LEN_MAX == USER_METADATA_LEN_MAX
);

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
        let parsed: Transaction = document(context, ("transaction", DOCUMENT_LEN_MAX))?;
        let op = Transact {
            compares: parsed.compare.into_iter().map(compare).collect::<S3Result<_>>()?,
            operations: parsed.operations.into_iter().map(operation).collect::<S3Result<_>>()?,
        };
        // `Transactions::transact` derives the permission for each key from this base.
        context.set_permission(context.native_permission());

        let (changes, headers) = self.transactions.transact(request, op).await?;
        let mut response =
            json(StatusCode::OK, &Committed { results: changes.into_iter().map(operation_result).collect() })?;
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

fn compare(parsed: wire::Compare) -> S3Result<Compare> {
    let wire::Compare { bucket, key, exists, etag, order } = parsed;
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

fn operation(parsed: wire::Operation) -> S3Result<Operation> {
    Ok(match parsed {
        wire::Operation::Put(parsed) => Operation::Put(put(parsed)?),
        wire::Operation::Delete(ObjectVersion { bucket, key, version_id }) => {
            let version = version_selector(version_id.as_deref())?;
            Operation::Delete { bucket, item: DeleteItem { key, version, ..DeleteItem::default() } }
        }
        wire::Operation::Copy(wire::CopyObject { source, bucket, key }) => {
            let version = version_selector(source.version_id.as_deref())?;
            let source = Source { bucket: source.bucket, key: source.key, version, condition: Condition::default() };
            Operation::Copy(CopyObject { source, bucket, key, ..CopyObject::default() })
        }
    })
}

fn put(parsed: wire::PutObject) -> S3Result<PutObject> {
    let bytes = match (parsed.text, parsed.base64) {
        (Some(_), Some(_)) => return Err(s3_error!(InvalidArgument, "A put has either `text` or `base64`.")),
        (text, None) => Bytes::from(text.unwrap_or_default()),
        (None, Some(base64)) => {
            Bytes::from(BASE64.decode(base64).map_err(|_| s3_error!(InvalidArgument, "`base64` is not valid Base64."))?)
        }
    };
    let (content_type, metadata) = (parsed.content_type, parsed.metadata);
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

pub(super) fn operation_result(changed: Changed) -> OperationResult {
    match changed {
        Changed::Written(Written { order, version, null_version, etag, .. }) => OperationResult {
            order: order.to_hex(),
            etag: Some(etag),
            version_id: version_text(version, null_version),
            delete_marker: false,
        },
        Changed::Deleted(DeleteResult { order, marker, removed, removed_marker, null_version, .. }) => {
            OperationResult {
                order: order.to_hex(),
                etag: None,
                version_id: version_text(marker.or(removed).filter(|_| !null_version), null_version),
                delete_marker: marker.is_some() || removed_marker,
            }
        }
    }
}
