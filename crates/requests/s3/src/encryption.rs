//! Encryption at rest (SSE-S3): request and response headers, and the default of a bucket. `node` does the encryption.

use access::{RequestContext, reads};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::dto::{
    DeleteBucketEncryptionInput, DeleteBucketEncryptionOutput, GetBucketEncryptionInput, GetBucketEncryptionOutput,
    PutBucketEncryptionInput, PutBucketEncryptionOutput, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error::{self, custom};
use s3wire::error_fields::ErrorFields as _;
use types::attributes::{BucketChange, InertSetting};

use crate::call::Call;
use crate::customer_keys::CustomerKey;
use crate::state::S3Api;

/// How a client asks for a body to be encrypted.
const HEADER: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");

/// Whether a write requests SSE-S3. Removes the header, because `headers::refuse_unapplied` refuses it on all other operations.
pub(crate) fn take_requested(headers: &mut HeaderMap) -> S3Result<bool> {
    headers.get_all(HEADER).iter().map(HeaderValue::as_bytes).try_for_each(check)?;
    Ok(headers.remove(HEADER).is_some())
}

/// How a write asks for its body to be encrypted: by the node (`true`), with the customer's key, or not at all.
pub(crate) fn take_choice<T>(request: &mut S3Request<T>) -> S3Result<(bool, Option<CustomerKey>)> {
    take_choice_from(&*RequestContext::of(request)?, &mut request.headers)
}

/// [`take_choice`] for a request that is not one of s3s.
pub(crate) fn take_choice_from(
    context: &RequestContext,
    headers: &mut HeaderMap,
) -> S3Result<(bool, Option<CustomerKey>)> {
    let requested = take_requested(headers)?;
    let key = CustomerKey::of_object(context)?;
    if requested && key.is_some() {
        return Err(s3_error!(
            InvalidArgument,
            "Server Side Encryption with Customer provided key is incompatible with the encryption method specified"
        ));
    }
    Ok((requested, key))
}

/// The `x-amz-server-side-encryption` value of a response.
pub(crate) fn shown(is_encrypted: bool) -> Option<ServerSideEncryption> {
    is_encrypted.then(|| ServerSideEncryption::from_static(ServerSideEncryption::AES256))
}

fn check(algorithm: &[u8]) -> S3Result<()> {
    match algorithm {
        b"AES256" => Ok(()),
        b"aws:kms" | b"aws:kms:dsse" | b"aws:fsx" => Err(no_other_keys()),
        _ => Err(custom(
            "InvalidEncryptionAlgorithmError",
            StatusCode::BAD_REQUEST,
            "The encryption request that you specified is not valid. The valid value is AES256.",
        )
        .argument(HEADER.as_str(), String::from_utf8_lossy(algorithm))),
    }
}

fn no_other_keys() -> S3Error {
    s3_error!(NotImplemented, "KMS keys are not implemented; request AES256, which uses the cluster's own key")
}

/// Accepts the only supported configuration: one rule with AES256.
fn check_rules(configuration: &ServerSideEncryptionConfiguration) -> S3Result<()> {
    let [rule] = configuration.rules.as_slice() else { return Err(s3_error!(MalformedXML)) };
    let Some(default) = &rule.apply_server_side_encryption_by_default else { return Err(s3_error!(MalformedXML)) };
    check(default.sse_algorithm.as_str().as_bytes())?;
    // `BucketKeyEnabled` only affects KMS.
    if default.kms_master_key_id.as_ref().is_some_and(|id| !id.is_empty()) {
        return Err(no_other_keys());
    }
    Ok(())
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
        let default = ServerSideEncryptionByDefault {
            kms_master_key_id: None,
            sse_algorithm: ServerSideEncryption::from_static(ServerSideEncryption::AES256),
        };
        let rule = ServerSideEncryptionRule {
            apply_server_side_encryption_by_default: Some(default),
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
        check_rules(&configuration)?;
        let headers = self.configure(&call, bucket.clone(), BucketChange::Encrypted(true)).await?;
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
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn requested(values: &[&'static str]) -> Result<bool, String> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(HEADER, HeaderValue::from_static(value));
        }
        let requested = take_requested(&mut headers).map_err(|error| error.code().as_str().to_owned())?;
        assert!(headers.is_empty());
        Ok(requested)
    }

    #[test]
    fn only_the_own_keys_are_there() {
        assert_eq!(requested(&[]), Ok(false));
        assert_eq!(requested(&["AES256"]), Ok(true));
        assert_eq!(requested(&["AES256", "aws:kms"]), Err("NotImplemented".to_owned()));
        assert_eq!(requested(&["aws:kms:dsse"]), Err("NotImplemented".to_owned()));
        for wrong in ["", "aes256", "AES128"] {
            assert_eq!(requested(&[wrong]), Err("InvalidEncryptionAlgorithmError".to_owned()), "{wrong}");
        }
    }

    #[test]
    fn a_bucket_has_one_rule_and_it_is_ours() {
        let rule = |algorithm: &'static str, key: Option<&str>, bucket_key| ServerSideEncryptionRule {
            apply_server_side_encryption_by_default: Some(ServerSideEncryptionByDefault {
                kms_master_key_id: key.map(str::to_owned),
                sse_algorithm: ServerSideEncryption::from_static(algorithm),
            }),
            bucket_key_enabled: bucket_key,
        };
        let code = |rules| {
            check_rules(&ServerSideEncryptionConfiguration { rules }).map_err(|error| error.code().as_str().to_owned())
        };
        assert_eq!(code(vec![rule("AES256", None, None)]), Ok(()));
        assert_eq!(code(vec![rule("AES256", Some(""), Some(true))]), Ok(()));
        for refused in [rule("aws:kms", None, None), rule("AES256", Some("key"), None)] {
            assert_eq!(code(vec![refused]), Err("NotImplemented".to_owned()));
        }
        let none = ServerSideEncryptionRule { apply_server_side_encryption_by_default: None, bucket_key_enabled: None };
        for malformed in [vec![], vec![none], vec![rule("AES256", None, None), rule("AES256", None, None)]] {
            assert_eq!(code(malformed), Err("MalformedXML".to_owned()));
        }
    }
}
