//! Transactions in JSON: compares and operations over several keys, done together or not at all. `docs/native.md` says what each field
//! means.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::{Body as AnswerBody, S3Request, S3Response, S3Result, s3_error};
use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use types::OrderKey;
use types::command::{Condition, CopyObject, DeleteItem, EtagMatch, PutObject, Source};
use types::limits::{TRANSACTION_COMPARES_MAX, TRANSACTION_OPERATIONS_MAX, USER_METADATA_LEN_MAX};
use types::object::{Body, Metadata};
use types::outcome::{Changed, DeleteResult, Written};
use types::transaction::{Compare, Operation, Transact};

use super::{NativeRoutes, document, json};
use crate::access::Claim;
use crate::context::RequestContext;
use crate::limits::DOCUMENT_LEN_MAX;
use crate::s3::{Call, version_selector, version_text};

/// What is wanted.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    #[serde(default)]
    compare: Few<WantedCompare, TRANSACTION_COMPARES_MAX>,
    operations: Few<WantedOperation, TRANSACTION_OPERATIONS_MAX>,
}

/// A list of at most so many: a document full of short ones would take many times its length in memory.
struct Few<T, const MAX: usize>(Vec<T>);

impl<T, const MAX: usize> Default for Few<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for Few<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Few<T, MAX> {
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

/// Texts by name: no more than user metadata may have, for the same reason.
#[derive(Default)]
struct Texts(BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Texts {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "a map of names to strings, of at most {USER_METADATA_LEN_MAX} bytes")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((name, text)) = fields.next_entry()? {
            // Each name has a byte at least.
            if self.0.len() == USER_METADATA_LEN_MAX {
                return Err(de::Error::invalid_length(USER_METADATA_LEN_MAX + 1, &self));
            }
            self.0.insert(name, text);
        }
        Ok(self)
    }
}

/// What must hold of the current version of a key: all that is given.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedCompare {
    bucket: String,
    key: String,
    exists: Option<bool>,
    etag: Option<String>,
    order: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum WantedOperation {
    Put(WantedPut),
    Delete(Named),
    Copy(WantedCopy),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedPut {
    bucket: String,
    key: String,
    /// The bytes, as a text or in Base64; neither: none.
    text: Option<String>,
    base64: Option<String>,
    content_type: Option<String>,
    #[serde(default)]
    metadata: Texts,
}

/// An object, or a version of it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    bucket: String,
    key: String,
    version_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedCopy {
    source: Named,
    bucket: String,
    key: String,
}

#[derive(Serialize)]
struct Done {
    results: Vec<Change>,
}

/// What an operation did.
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
        mut request: S3Request<AnswerBody>,
    ) -> S3Result<S3Response<AnswerBody>> {
        if !context.preflight.is_signed_by_key {
            // Whoever was given such a URL could do anything.
            return Err(s3_error!(AccessDenied, "A transaction needs a signature in the Authorization header."));
        }
        refuse_headers_of_objects(&request.headers)?;
        let wanted: Wanted = document(context, ("transaction", DOCUMENT_LEN_MAX))?;
        let op = Transact {
            compares: wanted.compare.0.into_iter().map(compare).collect::<S3Result<_>>()?,
            operations: wanted.operations.0.into_iter().map(operation).collect::<S3Result<_>>()?,
        };
        // What it does to which bucket the operation claims by itself.
        context.set_claim(Claim::native(context));
        let call = Call::of(&mut request)?;
        let (changes, headers) = self.frontend.transact(call, op).await?;
        let mut answer = json(StatusCode::OK, &Done { results: changes.into_iter().map(Change::from).collect() })?;
        answer.headers.extend(headers);
        Ok(answer)
    }
}

/// What S3 says of one object in headers would be ignored here.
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

fn compare(wanted: WantedCompare) -> S3Result<Compare> {
    let WantedCompare { bucket, key, exists, etag, order } = wanted;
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

fn operation(wanted: WantedOperation) -> S3Result<Operation> {
    Ok(match wanted {
        WantedOperation::Put(wanted) => Operation::Put(put(wanted)?),
        WantedOperation::Delete(Named { bucket, key, version_id }) => {
            let version = version_selector(version_id.as_deref())?;
            Operation::Delete { bucket, item: DeleteItem { key, version, ..DeleteItem::default() } }
        }
        WantedOperation::Copy(WantedCopy { source, bucket, key }) => {
            let version = version_selector(source.version_id.as_deref())?;
            let source = Source { bucket: source.bucket, key: source.key, version, condition: Condition::default() };
            Operation::Copy(CopyObject { source, bucket, key, ..CopyObject::default() })
        }
    })
}

fn put(wanted: WantedPut) -> S3Result<PutObject> {
    let bytes = match (wanted.text, wanted.base64) {
        (Some(_), Some(_)) => return Err(s3_error!(InvalidArgument, "A put has either `text` or `base64`.")),
        (text, None) => Bytes::from(text.unwrap_or_default()),
        (None, Some(base64)) => {
            Bytes::from(BASE64.decode(base64).map_err(|_| s3_error!(InvalidArgument, "`base64` is not valid Base64."))?)
        }
    };
    let (content_type, metadata) = (wanted.content_type, wanted.metadata.0);
    // Both are given back in headers.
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
        bucket: wanted.bucket,
        key: wanted.key,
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
