//! Encryption at rest: request and response headers, and the default of a bucket. `node` does the encryption.

use access::{RequestContext, reads};
use http::{HeaderMap, HeaderName, StatusCode};
use node::DataKey;
use s3s::dto::{
    DeleteBucketEncryptionInput, DeleteBucketEncryptionOutput, GetBucketEncryptionInput, GetBucketEncryptionOutput,
    PutBucketEncryptionInput, PutBucketEncryptionOutput, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error::{self, custom};
use s3wire::error_fields::ErrorFields as _;
use types::attributes::{BucketChange, InertSetting};
use types::kms::DEFAULT_KEY;

use crate::call::Call;
use crate::customer_keys::CustomerKey;
use crate::kms::{self, Requested};
use crate::sink::Stored;
use crate::state::S3Api;

/// How a client asks for a body to be encrypted.
const HEADER: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");

/// Removes the headers of SSE-S3 and SSE-KMS, because `headers::refuse_unapplied` refuses them on all other operations.
fn take_requested(headers: &mut HeaderMap) -> S3Result<Requested> {
    match kms::take_single(headers, &HEADER)? {
        None => Ok(Requested::Default),
        Some(algorithm) if is_kms(algorithm.as_bytes())? => Requested::take_kms(headers),
        Some(_) => Ok(Requested::Cluster),
    }
}

/// How a write asks for its body to be encrypted, and the customer's key if it has one.
pub(crate) fn take_choice<T>(request: &mut S3Request<T>) -> S3Result<(Requested, Option<CustomerKey>)> {
    take_choice_from(&*RequestContext::of(request)?, &mut request.headers)
}

/// [`take_choice`] for a request that is not one of s3s.
pub(crate) fn take_choice_from(
    context: &RequestContext,
    headers: &mut HeaderMap,
) -> S3Result<(Requested, Option<CustomerKey>)> {
    let requested = take_requested(headers)?;
    let key = CustomerKey::of_object(context)?;
    if requested.is_by_node() && key.is_some() {
        return Err(s3_error!(
            InvalidArgument,
            "Server Side Encryption with Customer provided key is incompatible with the encryption method specified"
        ));
    }
    Ok((if key.is_some() { Requested::Customer } else { requested }, key))
}

/// The `x-amz-server-side-encryption` value of a response. The headers of SSE-KMS replace it.
pub(crate) fn shown(is_encrypted: bool) -> Option<ServerSideEncryption> {
    is_encrypted.then(|| ServerSideEncryption::from_static(ServerSideEncryption::AES256))
}

fn is_kms(algorithm: &[u8]) -> S3Result<bool> {
    match algorithm {
        b"AES256" => Ok(false),
        b"aws:kms" => Ok(true),
        b"aws:kms:dsse" | b"aws:fsx" => {
            Err(s3_error!(NotImplemented, "This kind of encryption is not implemented; request AES256 or aws:kms."))
        }
        _ => {
            Err(s3_error!(InvalidArgument, "The encryption method specified is not supported. Use AES256 or aws:kms.")
                .argument(HEADER.as_str(), String::from_utf8_lossy(algorithm)))
        }
    }
}

/// The default KMS key of a configuration, which must have one rule. `None` stands for SSE-S3.
fn default_key(configuration: &ServerSideEncryptionConfiguration) -> S3Result<Option<&str>> {
    let [rule] = configuration.rules.as_slice() else { return Err(s3_error!(MalformedXML)) };
    let Some(default) = &rule.apply_server_side_encryption_by_default else { return Err(s3_error!(MalformedXML)) };
    let key = default.kms_master_key_id.as_deref().filter(|id| !id.is_empty());
    match (is_kms(default.sse_algorithm.as_str().as_bytes())?, key) {
        (true, key) => Ok(key.or(Some(DEFAULT_KEY))),
        (false, None) => Ok(None),
        (false, Some(_)) => Err(s3_error!(InvalidArgument, "A KMSMasterKeyID needs the SSEAlgorithm aws:kms.")),
    }
}

impl S3Api {
    /// Whether the bucket requires encryption in the local state. Execution checks this again.
    pub(crate) fn demands_encryption(&self, bucket: &str) -> S3Result<bool> {
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        Ok(row.is_some_and(|row| row.encrypted))
    }

    pub(crate) async fn get_bucket_encryption(
        &self,
        request: S3Request<GetBucketEncryptionInput>,
    ) -> S3Result<S3Response<GetBucketEncryptionOutput>> {
        let row = reads::read_bucket(&self.node, &request.input.bucket).await?;
        if !row.encrypted {
            let code = "ServerSideEncryptionConfigurationNotFoundError";
            return Err(custom(code, StatusCode::NOT_FOUND, "The server side encryption configuration was not found"));
        }
        let algorithm = if row.kms_key.is_some() { kms::ALGORITHM } else { ServerSideEncryption::AES256 };
        let default = ServerSideEncryptionByDefault {
            kms_master_key_id: row.kms_key.clone().filter(|key| key != DEFAULT_KEY),
            sse_algorithm: ServerSideEncryption::from_static(algorithm),
        };
        let rule = ServerSideEncryptionRule {
            apply_server_side_encryption_by_default: Some(default),
            blocked_encryption_types: None,
            // MinIO's SDK for Java fails on this element.
            bucket_key_enabled: (!crate::headers::is_from_minio_sdk(&request.headers))
                .then(|| row.has(InertSetting::BucketKey)),
        };
        let configuration = ServerSideEncryptionConfiguration { rules: vec![rule] };
        let output = GetBucketEncryptionOutput { server_side_encryption_configuration: Some(configuration) };
        Ok(S3Response::new(output))
    }

    pub(crate) async fn put_bucket_encryption(
        &self,
        mut request: S3Request<PutBucketEncryptionInput>,
    ) -> S3Result<S3Response<PutBucketEncryptionOutput>> {
        let mut call = Call::of(&mut request)?;
        let (bucket, configuration) = (request.input.bucket, request.input.server_side_encryption_configuration);
        let change = match default_key(&configuration)? {
            None => BucketChange::Encrypted(true),
            Some(name) => {
                reads::read_bucket(&self.node, &bucket).await?;
                BucketChange::KmsKey(self.registered_key(name, &bucket)?.name)
            }
        };
        let headers = self.configure(&call, bucket.clone(), change).await?;
        let has_bucket_key = configuration.rules.iter().any(|rule| rule.bucket_key_enabled == Some(true));
        self.set_inert(&mut call, bucket, InertSetting::BucketKey, has_bucket_key).await?;
        Ok(S3Response::with_headers(PutBucketEncryptionOutput {}, headers))
    }

    pub(crate) async fn delete_bucket_encryption(
        &self,
        mut request: S3Request<DeleteBucketEncryptionInput>,
    ) -> S3Result<S3Response<DeleteBucketEncryptionOutput>> {
        let call = Call::of(&mut request)?;
        let headers = self.configure(&call, request.input.bucket, BucketChange::Encrypted(false)).await?;
        Ok(S3Response::with_headers(DeleteBucketEncryptionOutput {}, headers))
    }
}

/// How a new body is encrypted. Both layers apply if the bucket requires encryption and the client sends an SSE-C key.
#[derive(Clone, Copy)]
pub(crate) struct Encryption<'a> {
    pub(crate) by_node: bool,
    pub(crate) customer_key: Option<&'a CustomerKey>,
    /// Present with SSE-KMS, which implies `by_node`.
    pub(crate) data_key: Option<&'a DataKey>,
}

impl Encryption<'_> {
    /// The last step of SSE-KMS. The key of a body is written nowhere before it.
    pub(crate) fn lock(self, mut stored: Stored) -> Stored {
        if let Some((data_key, sealed)) = self.data_key.zip(stored.sealed_key.as_mut()) {
            *sealed = data_key.lock(sealed);
        }
        stored
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn requested(values: &[&'static str]) -> Result<bool, String> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(HEADER, HeaderValue::from_static(value));
        }
        let requested = take_requested(&mut headers).map_err(|error| error.code().as_str().to_owned())?;
        assert!(headers.is_empty());
        Ok(requested.is_by_node())
    }

    #[test]
    fn a_request_names_one_known_algorithm() {
        assert_eq!(requested(&[]), Ok(false));
        assert_eq!(requested(&["AES256"]), Ok(true));
        assert_eq!(requested(&["AES256", "aws:kms"]), Err("InvalidArgument".to_owned()));
        assert_eq!(requested(&["aws:kms:dsse"]), Err("NotImplemented".to_owned()));
        for wrong in ["", "aes256", "AES128"] {
            assert_eq!(requested(&[wrong]), Err("InvalidArgument".to_owned()), "{wrong}");
        }
    }

    #[test]
    fn a_bucket_has_one_rule() {
        let rule = |algorithm: &'static str, key: Option<&str>, bucket_key| ServerSideEncryptionRule {
            blocked_encryption_types: None,
            apply_server_side_encryption_by_default: Some(ServerSideEncryptionByDefault {
                kms_master_key_id: key.map(str::to_owned),
                sse_algorithm: ServerSideEncryption::from_static(algorithm),
            }),
            bucket_key_enabled: bucket_key,
        };
        let code = |rules| {
            default_key(&ServerSideEncryptionConfiguration { rules })
                .map(|key| key.map(str::to_owned))
                .map_err(|error| error.code().as_str().to_owned())
        };
        assert_eq!(code(vec![rule("AES256", None, None)]), Ok(None));
        assert_eq!(code(vec![rule("AES256", Some(""), Some(true))]), Ok(None));
        assert_eq!(code(vec![rule("aws:kms", None, None)]), Ok(Some(DEFAULT_KEY.to_owned())));
        assert_eq!(code(vec![rule("aws:kms", Some("key"), None)]), Ok(Some("key".to_owned())));
        assert_eq!(code(vec![rule("AES256", Some("key"), None)]), Err("InvalidArgument".to_owned()));
        let none = ServerSideEncryptionRule::default();
        for malformed in [vec![], vec![none], vec![rule("AES256", None, None), rule("AES256", None, None)]] {
            assert_eq!(code(malformed), Err("MalformedXML".to_owned()));
        }
    }
}
