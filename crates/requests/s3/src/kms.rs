//! SSE-KMS: its headers, the choice of a write's key, and the unlocking of objects. A body is encrypted as with SSE-S3, and its
//! sealed key is then locked with a data key that only the key service can unwrap (`docs/internals/formats/keys.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use access::reads;
use async_recursion::async_recursion as boxed;
use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use node::{CachedObject, DataKey};
use s3s::header::X_AMZ_SERVER_SIDE_ENCRYPTION;
use s3s::{S3Result, s3_error};
use s3wire::error::{self, custom};
use s3wire::groups;
use types::attributes::{Attributes, InertSetting};
use types::kms::{CONTEXT_LEN_MAX, DEFAULT_KEY, Envelope, KEY_NAME_RULE, KmsKey, covers, is_key_name};

use crate::call::Call;
use crate::state::S3Api;

pub(crate) const ALGORITHM: &str = "aws:kms";
pub(crate) const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const KEY_ID_HEADER: HeaderName = HeaderName::from_static(KEY_ID);
const CONTEXT: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-context");
const BUCKET_KEY: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-bucket-key-enabled");

/// How a write asks to be encrypted.
pub(crate) enum Requested {
    /// As the bucket's default says.
    Default,
    /// SSE-C.
    Customer,
    /// SSE-S3.
    Cluster,
    Kms(Box<KmsRequest>),
}

/// The headers that accompany `aws:kms`.
pub(crate) struct KmsRequest {
    key: Option<String>,
    context: Vec<(String, String)>,
}

impl Requested {
    /// Removes the headers of SSE-KMS from a request that has `aws:kms`.
    pub(crate) fn take_kms(headers: &mut HeaderMap) -> S3Result<Self> {
        let mut take = |name| take_single(headers, &name).map(|value| value.filter(|value| !value.is_empty()));
        let key = take(KEY_ID_HEADER)?.map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned());
        let context = take(CONTEXT)?.as_ref().map(parse_context).transpose()?.unwrap_or_default();
        Ok(Self::Kms(Box::new(KmsRequest { key, context })))
    }

    /// Whether the request has `x-amz-server-side-encryption`.
    pub(crate) fn is_by_node(&self) -> bool {
        matches!(self, Self::Cluster | Self::Kms(_))
    }
}

/// Removes a header. Different values are refused, because a policy may have seen only one of them.
pub(crate) fn take_single(headers: &mut HeaderMap, name: &HeaderName) -> S3Result<Option<HeaderValue>> {
    let mut values = headers.get_all(name).iter();
    let Some(first) = values.next() else { return Ok(None) };
    if values.any(|value| value != first) {
        return Err(s3_error!(InvalidArgument, "The header {name} has several values."));
    }
    Ok(headers.remove(name))
}

/// Adds the response headers that name the KMS key of an object. They replace those of SSE-S3.
pub(crate) fn describe(headers: &mut HeaderMap, envelope: Option<&Envelope>) {
    let Some(envelope) = envelope else { return };
    headers.insert(X_AMZ_SERVER_SIDE_ENCRYPTION, HeaderValue::from_static(ALGORITHM));
    if let Ok(name) = HeaderValue::from_str(&envelope.scope.name) {
        headers.insert(KEY_ID_HEADER, name);
    }
    if envelope.bucket_key {
        headers.insert(BUCKET_KEY, HeaderValue::from_static("true"));
    }
}

/// As [`describe`], with the context: for the request that has chosen the key.
pub(crate) fn confirm(headers: &mut HeaderMap, envelope: Option<&Envelope>) {
    describe(headers, envelope);
    if let Some(envelope) = envelope.filter(|envelope| !envelope.scope.context.is_empty()) {
        let json: serde_json::Value = envelope.scope.context.iter().cloned().collect();
        headers.extend(HeaderValue::try_from(BASE64.encode(json.to_string())).map(|value| (CONTEXT, value)));
    }
}

impl S3Api {
    /// Gives a new object or upload its KMS key, if the request or the bucket names one. Returns the data key for its bodies.
    #[boxed]
    pub(crate) async fn choose_kms_key(
        &self,
        call: &mut Call,
        bucket: &str,
        requested: &Requested,
        attributes: &mut Attributes,
    ) -> S3Result<Option<DataKey>> {
        let request = match requested {
            Requested::Customer | Requested::Cluster => return Ok(None),
            Requested::Default => None,
            Requested::Kms(request) => Some(&**request),
        };
        if let Some(KmsRequest { key, context }) = request.filter(|_| call.context.summary.invocation.is_some()) {
            call.fingerprint =
                digest::digest(&digest::SHA256, &groups::encode(&(key, context))).as_ref().try_into().ok();
        }
        if let Ok(data_key) = self.choose_locally(call, bucket, request, attributes).await {
            return Ok(data_key);
        }
        // The key may have been registered, or the default changed, at another member a moment ago.
        Box::pin(reads::read_bucket(&self.node, bucket)).await?;
        self.choose_locally(call, bucket, request, attributes).await
    }

    async fn choose_locally(
        &self,
        call: &mut Call,
        bucket: &str,
        request: Option<&KmsRequest>,
        attributes: &mut Attributes,
    ) -> S3Result<Option<DataKey>> {
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        let default = row.as_ref().and_then(|row| row.kms_key.as_deref());
        let named = request.and_then(|request| request.key.as_deref());
        let mut data_key = None;
        if let Some(name) = named.or(default).or(request.and(Some(DEFAULT_KEY))) {
            let key = self.registered_key(name, bucket)?;
            let scope = key.scope(bucket, request.map(|request| request.context.clone()).unwrap_or_default());
            let bucket_key = match call.headers.get(BUCKET_KEY) {
                Some(value) => value.as_bytes().eq_ignore_ascii_case(b"true"),
                None => row.as_ref().is_some_and(|row| row.encrypted && row.has(InertSetting::BucketKey)),
            };
            let made = self.node.new_data_key(&key, scope, bucket_key).await.map_err(|error| error::kms(&error))?;
            (attributes.kms, data_key) = (Some(Box::new(made.0)), Some(made.1));
        }
        if named.is_none() {
            call.default_keys.push((bucket.to_owned(), default.map(str::to_owned)));
        }
        Ok(data_key)
    }

    /// Fails if a bucket's default key is no longer the one that a write was prepared with. Call it after the write is authorized:
    /// a later change makes execution refuse the write.
    pub(crate) fn expect_default_keys(&self, call: &Call) -> S3Result<()> {
        for (bucket, assumed) in &call.default_keys {
            let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
            if row.is_some_and(|row| row.kms_key != *assumed) {
                return Err(s3_error!(
                    ServiceUnavailable,
                    "The bucket's default KMS key changed during this request; send it again."
                ));
            }
        }
        Ok(())
    }

    /// A key that new objects of a bucket may use. The node's own rights in the key service would also cover other tenants' keys.
    pub(crate) fn registered_key(&self, name: &str, bucket: &str) -> S3Result<KmsKey> {
        let unknown = |message| custom("KMS.NotFoundException", StatusCode::BAD_REQUEST, message);
        match self.node.kms_key(name).map_err(|error| error::read(&error))? {
            Some(key) if covers(&key.buckets, bucket) => Ok(key),
            Some(_) => Err(s3_error!(AccessDenied, "The KMS key {name} is not registered for the bucket {bucket}.")),
            None if self.node.key_service_kind().is_none() => Err(s3_error!(
                NotImplemented,
                "SSE-KMS needs a key service, and this node has none. Request AES256, or set kms.service."
            )),
            None if !is_key_name(name) => Err(unknown(error::sentence(KEY_NAME_RULE))),
            None => Err(unknown(format!(
                "The KMS key {name} is not registered. Name another key, or have an administrator run `entangle kms add`."
            ))),
        }
    }

    /// The data key of an object or an upload, if it has one.
    pub(crate) async fn data_key(&self, attributes: &Attributes) -> S3Result<Option<DataKey>> {
        let Some(envelope) = &attributes.kms else { return Ok(None) };
        self.node.data_key(envelope).await.map(Some).map_err(|error| error::kms(&error))
    }

    /// An object in the form whose body can be read. Every read of a body passes here, also of a cached one.
    pub(crate) async fn unlock(&self, object: Arc<CachedObject>) -> S3Result<Arc<CachedObject>> {
        let Some(key) = self.data_key(&object.row.attributes).await? else { return Ok(object) };
        self.node.unlock(&object, &key).map_err(|error| error::read(&error))
    }
}

fn parse_context(value: &HeaderValue) -> S3Result<Vec<(String, String)>> {
    let json = BASE64.decode(value).ok().filter(|json| json.len() <= CONTEXT_LEN_MAX);
    let Some(pairs) = json.and_then(|json| serde_json::from_slice::<BTreeMap<String, String>>(&json).ok()) else {
        return Err(s3_error!(
            InvalidArgument,
            "The encryption context must be Base64 of a JSON object with string values, of at most {CONTEXT_LEN_MAX} bytes."
        ));
    };
    // AWS KMS compares these names in policies without regard to case.
    if pairs.keys().any(|name| name.is_empty() || name.to_ascii_lowercase().starts_with("entangle:")) {
        return Err(s3_error!(InvalidArgument, "A name in the encryption context is empty or begins with entangle:."));
    }
    Ok(pairs.into_iter().collect())
}
