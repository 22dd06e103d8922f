//! Bucket policies, public access blocks and ownership controls.

use access::{Block, Policy, documents, reads};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use s3s::dto::{
    DeleteBucketOwnershipControlsInput, DeleteBucketOwnershipControlsOutput, DeleteBucketPolicyInput,
    DeleteBucketPolicyOutput, DeletePublicAccessBlockInput, DeletePublicAccessBlockOutput,
    GetBucketOwnershipControlsInput, GetBucketOwnershipControlsOutput, GetBucketPolicyInput, GetBucketPolicyOutput,
    GetBucketPolicyStatusInput, GetBucketPolicyStatusOutput, GetPublicAccessBlockInput, GetPublicAccessBlockOutput,
    ObjectOwnership, OwnershipControls, OwnershipControlsRule, PolicyStatus, PublicAccessBlockConfiguration,
    PutBucketOwnershipControlsInput, PutBucketOwnershipControlsOutput, PutBucketPolicyInput, PutBucketPolicyOutput,
    PutPublicAccessBlockInput, PutPublicAccessBlockOutput,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error::{self, custom};
use types::attributes::{BucketChange, Document, DocumentKind, Ownership};

use crate::call::{Call, Publishes};
use crate::headers::ownership;
use crate::limits::WARNING_HEADERS_MAX;
use crate::state::S3Api;

impl S3Api {
    pub(crate) async fn put_bucket_policy(
        &self,
        mut request: S3Request<PutBucketPolicyInput>,
    ) -> S3Result<S3Response<PutBucketPolicyOutput>> {
        let mut call = Call::of(&mut request)?;
        let PutBucketPolicyInput { bucket, policy: text, .. } = request.input;
        let policy = Policy::accept(&text, &bucket, &self.node)?;
        self.expect_keys(&policy).await?;
        if policy.is_public() {
            call.publishes = Publishes::Policy;
        }
        let document = Some(Document(text.into()));
        let mut headers = self.configure(&call, bucket, BucketChange::Document(DocumentKind::Policy, document)).await?;
        for warning in policy.warnings().iter().take(WARNING_HEADERS_MAX) {
            let printable = warning.replace(|c: char| c != ' ' && !c.is_ascii_graphic(), "?");
            if let Ok(value) = HeaderValue::try_from(printable) {
                headers.append("x-entangle-policy-warning", value);
            }
        }
        Ok(S3Response::with_headers(PutBucketPolicyOutput {}, headers))
    }

    /// Refuses a policy that names an unknown access key or role. A denial for a mistyped name would restrict nobody.
    async fn expect_keys(&self, policy: &Policy) -> S3Result<()> {
        if policy.keys().next().is_none() {
            return Ok(());
        }
        reads::catch_up_shared(&self.node).await?;
        for name in policy.keys() {
            let (what, exists) = match name.strip_prefix(types::identity::ROLE_PREFIX) {
                Some(role) => (format!("role {role}"), self.node.role(role).map(|row| row.is_some())),
                None => (format!("access key {name}"), self.node.access_key(name).map(|row| row.is_some())),
            };
            if !exists.map_err(|error| error::read(&error))? {
                return Err(s3_error!(MalformedPolicy, "Principal: there is no {what} in this cluster"));
            }
        }
        Ok(())
    }

    pub(crate) async fn get_bucket_policy(
        &self,
        request: S3Request<GetBucketPolicyInput>,
    ) -> S3Result<S3Response<GetBucketPolicyOutput>> {
        let text = self.document(&request.input.bucket, DocumentKind::Policy).await?;
        let text = text.ok_or_else(|| s3_error!(NoSuchBucketPolicy))?;
        let policy = String::from_utf8(text.to_vec()).map_err(|_| s3_error!(InternalError))?;
        let json = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        Ok(S3Response::with_headers(GetBucketPolicyOutput { policy: Some(policy) }, json))
    }

    pub(crate) async fn get_bucket_policy_status(
        &self,
        request: S3Request<GetBucketPolicyStatusInput>,
    ) -> S3Result<S3Response<GetBucketPolicyStatusOutput>> {
        let bucket = request.input.bucket;
        reads::read_bucket(&self.node, &bucket).await?;
        let rules = self.authorizer.rules(&bucket)?.ok_or_else(|| s3_error!(NoSuchBucket))?;
        let policy = rules.policy.as_ref().ok_or_else(|| s3_error!(NoSuchBucketPolicy))?;
        let policy_status = Some(PolicyStatus { is_public: Some(policy.is_public()) });
        Ok(S3Response::new(GetBucketPolicyStatusOutput { policy_status }))
    }

    pub(crate) async fn delete_bucket_policy(
        &self,
        mut request: S3Request<DeleteBucketPolicyInput>,
    ) -> S3Result<S3Response<DeleteBucketPolicyOutput>> {
        let call = Call::of(&mut request)?;
        let change = BucketChange::Document(DocumentKind::Policy, None);
        let headers = self.configure(&call, request.input.bucket, change).await?;
        Ok(S3Response::with_headers(DeleteBucketPolicyOutput {}, headers))
    }

    pub(crate) async fn put_public_access_block(
        &self,
        mut request: S3Request<PutPublicAccessBlockInput>,
    ) -> S3Result<S3Response<PutPublicAccessBlockOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let given = input.public_access_block_configuration;
        if given == PublicAccessBlockConfiguration::default() {
            return Err(s3_error!(MalformedXML, "The configuration names none of the four settings"));
        }
        // Settings that are left out are stored, and later returned, as false.
        let whole = Block::of(&given).configuration();
        let document = Some(documents::write(&whole)?);
        let change = BucketChange::Document(DocumentKind::PublicAccessBlock, document);
        let headers = self.configure(&call, input.bucket, change).await?;
        Ok(S3Response::with_headers(PutPublicAccessBlockOutput {}, headers))
    }

    pub(crate) async fn get_public_access_block(
        &self,
        request: S3Request<GetPublicAccessBlockInput>,
    ) -> S3Result<S3Response<GetPublicAccessBlockOutput>> {
        let text = self.document(&request.input.bucket, DocumentKind::PublicAccessBlock).await?;
        let text = text.ok_or_else(|| {
            let code = "NoSuchPublicAccessBlockConfiguration";
            custom(code, StatusCode::NOT_FOUND, "The public access block configuration was not found")
        })?;
        let configuration = documents::read(&text).map_err(|error| s3_error!(error, InternalError))?;
        let public_access_block_configuration = Some(configuration);
        Ok(S3Response::new(GetPublicAccessBlockOutput { public_access_block_configuration }))
    }

    pub(crate) async fn delete_public_access_block(
        &self,
        mut request: S3Request<DeletePublicAccessBlockInput>,
    ) -> S3Result<S3Response<DeletePublicAccessBlockOutput>> {
        let call = Call::of(&mut request)?;
        let change = BucketChange::Document(DocumentKind::PublicAccessBlock, None);
        let headers = self.configure(&call, request.input.bucket, change).await?;
        Ok(S3Response::with_headers(DeletePublicAccessBlockOutput {}, headers))
    }

    pub(crate) async fn put_bucket_ownership_controls(
        &self,
        mut request: S3Request<PutBucketOwnershipControlsInput>,
    ) -> S3Result<S3Response<PutBucketOwnershipControlsOutput>> {
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let [rule] = input.ownership_controls.rules.as_slice() else { return Err(s3_error!(MalformedXML)) };
        let ownership = ownership(rule.object_ownership.as_str()).ok_or_else(|| s3_error!(MalformedXML))?;
        if ownership == Ownership::Enforced {
            call.publishes = Publishes::NoAcls;
        }
        let headers = self.configure(&call, input.bucket, BucketChange::Ownership(ownership)).await?;
        Ok(S3Response::with_headers(PutBucketOwnershipControlsOutput {}, headers))
    }

    pub(crate) async fn get_bucket_ownership_controls(
        &self,
        request: S3Request<GetBucketOwnershipControlsInput>,
    ) -> S3Result<S3Response<GetBucketOwnershipControlsOutput>> {
        let name = match reads::read_bucket(&self.node, &request.input.bucket).await?.ownership {
            Ownership::Unsaid => return Err(s3_error!(OwnershipControlsNotFoundError)),
            Ownership::Enforced => ObjectOwnership::BUCKET_OWNER_ENFORCED,
            Ownership::Preferred => ObjectOwnership::BUCKET_OWNER_PREFERRED,
            Ownership::Writer => ObjectOwnership::OBJECT_WRITER,
        };
        let rules = vec![OwnershipControlsRule { object_ownership: ObjectOwnership::from_static(name) }];
        Ok(S3Response::new(GetBucketOwnershipControlsOutput { ownership_controls: Some(OwnershipControls { rules }) }))
    }

    pub(crate) async fn delete_bucket_ownership_controls(
        &self,
        mut request: S3Request<DeleteBucketOwnershipControlsInput>,
    ) -> S3Result<S3Response<DeleteBucketOwnershipControlsOutput>> {
        let call = Call::of(&mut request)?;
        let change = BucketChange::Ownership(Ownership::Unsaid);
        let headers = self.configure(&call, request.input.bucket, change).await?;
        Ok(S3Response::with_headers(DeleteBucketOwnershipControlsOutput {}, headers))
    }
}
