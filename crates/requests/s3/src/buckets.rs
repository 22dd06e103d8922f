//! Creates, deletes and lists buckets, and sets their versioning.

use access::{RequestContext, reads};
use catalog::query;
use catalog::rows::BucketRow;
use s3s::dto::{
    Bucket, BucketLocationConstraint, BucketVersioningStatus, CreateBucketInput, CreateBucketOutput, DeleteBucketInput,
    DeleteBucketOutput, GetBucketLocationInput, GetBucketLocationOutput, GetBucketVersioningInput,
    GetBucketVersioningOutput, HeadBucketInput, HeadBucketOutput, ListBucketsInput, ListBucketsOutput, MFADeleteStatus,
    PutBucketVersioningInput, PutBucketVersioningOutput,
};
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, s3_error};
use s3wire::names::is_bucket_name;
use types::Op;
use types::attributes::{BucketChange, CannedAcl, DocumentKind, InertSetting, Ownership};
use types::command::{CreateBucket, DeleteBucket, SetVersioning, Versioning};
use types::limits::BUCKETS_MAX;

use crate::call::Call;
use crate::convert::timestamp;
use crate::headers::ownership;
use crate::list::{of_view, read_token, write_token};
use crate::state::S3Api;
use crate::tags;

/// The region whose location is the empty string.
const NAMELESS_REGION: &str = "us-east-1";

impl S3Api {
    pub(crate) async fn create_bucket(
        &self,
        mut request: S3Request<CreateBucketInput>,
    ) -> S3Result<S3Response<CreateBucketOutput>> {
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        if !is_bucket_name(&input.bucket) {
            return Err(s3_error!(InvalidBucketName));
        }
        let configuration = input.create_bucket_configuration.unwrap_or_default();
        if configuration.bucket.is_some() || configuration.location.is_some() {
            return Err(s3_error!(NotImplemented, "Directory buckets are not implemented; create an ordinary bucket."));
        }
        let region = configuration.location_constraint.map(|region| region.as_str().to_owned());
        let location = format!("/{}", input.bucket);
        let requested = input.object_ownership.as_ref().and_then(|requested| ownership(requested.as_str()));
        let (acl, ownership) = (call.take_acl(), requested.unwrap_or_default());
        if ownership == Ownership::Enforced && acl != CannedAcl::Private {
            return Err(s3_error!(
                InvalidBucketAclWithObjectOwnership,
                "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
            ));
        }
        let lock = input.object_lock_enabled_for_bucket.unwrap_or(false);
        let tags = tags::bucket_document(tags::of_bucket_configuration(&call.context.document())?)?;
        let unreachable = Box::pin(self.unreachable_groups(&call.context, &input.bucket, region.as_deref())).await?;
        let create = CreateBucket { bucket: input.bucket, region, lock, acl, ownership, unreachable };
        let headers = match self.write(&call, Op::CreateBucket(create.clone())).await {
            Ok((_, headers)) => headers,
            Err(error) if tags.is_none() && self.is_same_bucket_again(&call, &create, &error).await? => {
                error.headers().cloned().unwrap_or_default()
            }
            Err(error) => return Err(self.explain_location(error, &create)),
        };
        if tags.is_some() {
            call.is_follow_up = true;
            self.configure(&call, create.bucket, BucketChange::Document(DocumentKind::Tagging, tags)).await?;
        }
        Ok(S3Response::with_headers(CreateBucketOutput { bucket_arn: None, location: Some(location) }, headers))
    }

    /// In `us-east-1` alone, AWS lets the owner create a bucket again, and scripts rely on that. Here the existing bucket must also
    /// have the requested settings.
    async fn is_same_bucket_again(
        &self,
        call: &Call,
        requested: &CreateBucket,
        error: &s3s::S3Error,
    ) -> S3Result<bool> {
        let signed_for = call.context.signer.as_ref().and_then(|signer| signer.region());
        let s3_region = self.s3_region()?;
        let regions = [Some(&*s3_region), signed_for, requested.region.as_deref().filter(|region| !region.is_empty())];
        if *error.code() != S3ErrorCode::BucketAlreadyOwnedByYou
            || regions.into_iter().flatten().any(|region| region != NAMELESS_REGION)
        {
            return Ok(false);
        }
        let row = reads::read_bucket(&self.node, &requested.bucket).await?;
        let same_ownership = requested.ownership == Ownership::Unsaid || requested.ownership == row.ownership;
        Ok(row.acl == requested.acl && same_ownership && (row.lock.is_some() || !requested.lock))
    }

    pub(crate) async fn delete_bucket(
        &self,
        mut request: S3Request<DeleteBucketInput>,
    ) -> S3Result<S3Response<DeleteBucketOutput>> {
        let call = Call::of(&mut request)?;
        let op = Op::DeleteBucket(DeleteBucket { bucket: request.input.bucket });
        let (_, headers) = self.write(&call, op).await.map_err(|mut error| {
            if error.code().as_str() == "BucketNotEmpty" && crate::delete::is_forced(&call.headers) {
                error.set_message(
                    "The bucket is not empty, and x-minio-force-delete is not implemented. Empty it first.",
                );
            }
            error
        })?;
        Ok(S3Response::with_headers(DeleteBucketOutput {}, headers))
    }

    pub(crate) async fn head_bucket(
        &self,
        request: S3Request<HeadBucketInput>,
    ) -> S3Result<S3Response<HeadBucketOutput>> {
        let row = self.addressed_bucket(&*RequestContext::of(&request)?).await?;
        let output = HeadBucketOutput {
            bucket_region: Some(region_of(&row, &self.s3_region()?).to_owned()),
            ..HeadBucketOutput::default()
        };
        Ok(S3Response::new(output))
    }

    pub(crate) async fn get_bucket_location(
        &self,
        request: S3Request<GetBucketLocationInput>,
    ) -> S3Result<S3Response<GetBucketLocationOutput>> {
        let row = self.addressed_bucket(&*RequestContext::of(&request)?).await?;
        let s3_region = self.s3_region()?;
        let region = Some(region_of(&row, &s3_region)).filter(|region| *region != NAMELESS_REGION);
        let region = region.map(|region| BucketLocationConstraint::from(region.to_owned()));
        Ok(S3Response::new(GetBucketLocationOutput { location_constraint: region }))
    }

    pub(crate) async fn list_buckets(
        &self,
        request: S3Request<ListBucketsInput>,
    ) -> S3Result<S3Response<ListBucketsOutput>> {
        let context = RequestContext::of(&request)?;
        let input = request.input;
        let max = match input.max_buckets {
            None => BUCKETS_MAX,
            Some(max) => usize::try_from(max)
                .ok()
                .filter(|max| (1..=BUCKETS_MAX).contains(max))
                .ok_or_else(|| s3_error!(InvalidArgument, "max-buckets must be between 1 and {BUCKETS_MAX}"))?,
        };
        let after = input.continuation_token.as_deref().map(read_token).transpose()?;
        // Only commands on every slot change buckets, so one slot is enough to be current.
        reads::catch_up_shared(&self.node).await?;
        let all = of_view(self.node.read(), |view| query::buckets(view)).await?;
        let (principal, permission) = (self.authorizer.identities.principal(&context.caller)?, context.permission()?);
        let prefix = input.prefix.as_deref().unwrap_or_default();
        let s3_region = self.s3_region()?;
        let mut found: Vec<Bucket> = all
            .into_iter()
            .filter(|(name, _)| name.starts_with(prefix) && after.as_ref().is_none_or(|after| name > after))
            .filter(|(_, row)| input.bucket_region.as_deref().is_none_or(|region| region == region_of(row, &s3_region)))
            .filter(|(name, _)| self.authorizer.may_use(&principal, permission, name))
            .take(max + 1)
            .map(|(name, row)| Bucket {
                bucket_arn: None,
                creation_date: Some(timestamp(row.created_ms())),
                bucket_region: input.max_buckets.is_some().then(|| region_of(&row, &s3_region).to_owned()),
                name: Some(name),
            })
            .collect();
        let more = found.len() > max;
        found.truncate(max);
        let token = found.last().filter(|_| more).and_then(|bucket| bucket.name.as_deref()).map(write_token);
        Ok(S3Response::new(ListBucketsOutput {
            buckets: Some(found),
            continuation_token: token,
            owner: Some(self.owner()),
            prefix: input.prefix,
        }))
    }

    pub(crate) async fn get_bucket_versioning(
        &self,
        request: S3Request<GetBucketVersioningInput>,
    ) -> S3Result<S3Response<GetBucketVersioningOutput>> {
        let row = reads::read_bucket(&self.node, &request.input.bucket).await?;
        let status = match row.versioning {
            Versioning::Off => None,
            Versioning::Enabled => Some(BucketVersioningStatus::ENABLED),
            Versioning::Suspended => Some(BucketVersioningStatus::SUSPENDED),
        };
        let status = status.map(BucketVersioningStatus::from_static);
        let disabled = MFADeleteStatus::from_static(MFADeleteStatus::DISABLED);
        let mfa_delete = row.has(InertSetting::MfaDeleteDisabled).then_some(disabled);
        Ok(S3Response::new(GetBucketVersioningOutput { status, mfa_delete }))
    }

    pub(crate) async fn put_bucket_versioning(
        &self,
        mut request: S3Request<PutBucketVersioningInput>,
    ) -> S3Result<S3Response<PutBucketVersioningOutput>> {
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let mfa_delete = input.versioning_configuration.mfa_delete;
        if mfa_delete.as_ref().is_some_and(|mfa| mfa.as_str() != "Disabled") {
            return Err(s3_error!(NotImplemented, "MFA delete is not implemented; protect versions with Object Lock."));
        }
        let versioning = match input.versioning_configuration.status.as_ref().map(BucketVersioningStatus::as_str) {
            Some(BucketVersioningStatus::ENABLED) => Versioning::Enabled,
            Some(BucketVersioningStatus::SUSPENDED) => Versioning::Suspended,
            Some(_) => return Err(s3_error!(MalformedXML)),
            None => {
                return Err(s3_error!(
                    IllegalVersioningConfigurationException,
                    "The Versioning element must be specified"
                ));
            }
        };
        let op = Op::SetVersioning(SetVersioning { bucket: input.bucket.clone(), versioning });
        let (_, headers) = self.write(&call, op).await.map_err(|mut error| {
            if *error.code() == S3ErrorCode::InvalidBucketState {
                // Terraform cannot destroy a bucket with object lock unless it finds these words of AWS.
                error.set_message("An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.");
            }
            error
        })?;
        if mfa_delete.is_some() {
            self.set_inert(&mut call, input.bucket, InertSetting::MfaDeleteDisabled, true).await?;
        }
        Ok(S3Response::with_headers(PutBucketVersioningOutput {}, headers))
    }
}

/// The location of a bucket, the constraint with which it was created, or else the S3 region. Clients sign for this region, so a
/// constraint that cannot be part of a credential scope does not count.
fn region_of<'a>(row: &'a BucketRow, s3_region: &'a str) -> &'a str {
    let is_name = |region: &&str| {
        !region.is_empty() && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let location = row.route().map(|route| route.location.as_str());
    location.filter(is_name).or_else(|| row.region.as_deref().filter(is_name)).unwrap_or(s3_region)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_opaque_and_checked() {
        for last in ["a", "", "ü/\u{1}", "1"] {
            assert_eq!(read_token(&write_token(last)).unwrap(), last);
        }
        for bad in ["a", "%%", "", "Mg"] {
            assert_eq!(read_token(bad).unwrap_err().code().as_str(), "InvalidArgument", "{bad}");
        }
    }
}
