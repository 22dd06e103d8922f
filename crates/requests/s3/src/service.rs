//! Connects the operations to s3s, behind the access check. An operation that `operations!` does not list gets `NotImplemented`.

use std::sync::Arc;

use access::auth::Unsigned;
use access::{Permission, RequestContext, RoutedHead, denied};
use http::{HeaderMap, Method};
use s3s::access::{S3Access, S3AccessContext};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::S3ServiceBuilder;
use s3s::{S3, S3Request, S3Response, S3Result, dto, s3_error};
use s3wire::alias::SNAPSHOT_HEADER;
use s3wire::elements::Verbatim;
use s3wire::forwarded::Forwarded;
use s3wire::names::BucketNames;
use s3wire::response::printable;

use crate::history::{addressed, expect_read};
use crate::quota::Growth;
use crate::state::S3Api;
use crate::{accepted, unimplemented};

impl S3Api {
    /// A builder for the s3s service that runs these operations, with the access check that every request passes first.
    #[must_use]
    pub fn service_builder(&self) -> S3ServiceBuilder {
        let mut builder = S3ServiceBuilder::new(self.clone());
        builder.set_auth(Unsigned);
        builder.set_access(AccessCheck(self.clone()));
        builder.set_validation(BucketNames);
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(parser_config()))));
        builder
    }
}

/// Turns off what s3s would decide by itself. The pipeline limits bodies, and s3s sees an empty one in place of an object.
fn parser_config() -> S3Config {
    let mut config = S3Config::default();
    config.put_object_max_size = None;
    config.custom_route_max_body_size = None;
    config.normalize_content_length = false;
    // Earlier stages classify a request by its method and subresource. `x-id` must not select another operation.
    config.operation_id_routing = false;
    config
}

/// Authorizes every S3 request from its head, before s3s parses the input or a body is received.
struct AccessCheck(S3Api);

#[async_trait::async_trait]
impl S3Access for AccessCheck {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let context = request.extensions_mut().get::<Arc<RequestContext>>().cloned();
        let context = context.ok_or_else(|| s3_error!(InternalError, "request without context"))?;
        let checked = self.check_head(request, &context).await;
        // The code is usually read from the error's document, which s3s leaves out for HEAD.
        if let Err(error) = &checked
            && request.method() == Method::HEAD
        {
            context.set_error_code(error.code().as_str());
        }
        checked.map_err(printable)
    }
}

impl AccessCheck {
    async fn check_head(&self, request: &mut S3AccessContext<'_>, context: &RequestContext) -> S3Result<()> {
        let forwarded = request.extensions_mut().get::<Forwarded>().copied();
        s3wire::import::refuse_through_gateway(request.headers(), forwarded.as_ref())?;
        let (operation, path) = (request.s3_op().name(), request.s3_path());
        // So that metrics and the access log name the operation of a refused request too.
        let implemented = OPERATIONS.iter().find(|name| **name == operation);
        if let Some(name) = implemented {
            accepted::parameters::check(operation, request.method(), request.uri(), context.caller.is_anonymous())?;
            context.set_operation(name);
        }
        let (bucket, key) = (path.get_bucket_name(), path.get_object_key());
        let (method, uri, headers) = (request.method(), request.uri(), request.headers());
        self.0.check_access(&RoutedHead { operation, method, bucket, key, uri, headers }, context).await?;
        implemented.ok_or_else(|| unimplemented::feature(operation))?;
        accepted::headers::check(operation, headers, context)
    }
}

impl S3Api {
    /// The access check of every S3 request. Notes the granted permission in `context`.
    pub(crate) async fn check_access(&self, request: &RoutedHead<'_>, context: &RequestContext) -> S3Result<()> {
        if let Some(bucket) = request.bucket {
            context.set_target(bucket, request.key);
        }
        let is_upload = matches!(request.operation, "PutObject" | "UploadPart");
        let mut permission =
            Permission::of(request, context.caller.clone(), context.condition_values.clone()).ok_or_else(denied)?;
        if let Some(name) = request.bucket
            && let Some(alias) = addressed(context, name, request.headers, SNAPSHOT_HEADER)?
        {
            expect_read(request.operation, &alias)?;
            (permission.bucket, permission.point) = (alias.bucket, Some(alias.point));
        }
        expect_owner(request.headers, self.owner_id())?;
        self.describe(&mut permission, request, context).await?;
        if !permission.actions.is_empty() {
            self.authorize(&permission).await?;
        }
        // Checks the quota before the body is received. A form upload is skipped, because its length is that of the whole form.
        if is_upload
            && !context.has_form_file()
            && let (Some(key), Some(len)) = (&permission.object, context.payload_len())
            && self.has_quota(&permission.bucket)?
            && let Err(refusal) = self
                .check_growth(&permission.bucket, &Growth::upload(key, len, request.uri.query().unwrap_or_default()))
            && self.earlier_attempts(context, &permission.bucket, key).await?.is_empty()
        {
            return Err(refusal);
        }
        context.set_permission(permission);
        Ok(())
    }
}

/// The cluster owns every bucket. It has no AWS account ID, so any well-formed one is accepted, as is the canonical ID of the owner.
fn expect_owner(headers: &HeaderMap, owner: &str) -> S3Result<()> {
    let is_owner = |id: &[u8]| id == owner.as_bytes() || (id.len() == 12 && id.iter().all(u8::is_ascii_digit));
    let is_expectation =
        |name: &str| matches!(name, "x-amz-expected-bucket-owner" | "x-amz-source-expected-bucket-owner");
    let mut expected = headers.iter().filter(|(name, _)| is_expectation(name.as_str()));
    if expected.all(|(_, id)| is_owner(id.as_bytes())) { Ok(()) } else { Err(denied()) }
}

/// Implements [`S3`] with the inherent methods of the same names on [`S3Api`]. [`AccessCheck`] has authorized the request; a read is
/// authorized again before its response is released. `verbatim` marks a document that has keys or prefixes, and names the fields that
/// are headers.
macro_rules! operations {
    ($($method:ident($input:ident) -> $output:ident as $name:literal $(, verbatim($($header:ident),*))?;)*) => {
        #[async_trait::async_trait]
        impl S3 for S3Api {
            $(async fn $method(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                let context = RequestContext::of(&request)?;
                context.set_operation($name);
                let response = Self::$method(self, request).await;
                let response = self.release(&context, response).map_err(printable);
                $(let response = Verbatim::attach(response?, |_output| dto::$output {
                    $($header: _output.$header,)*
                    ..Default::default()
                });)?
                response
            })*
        }

        const OPERATIONS: &[&str] = &[$($name),*];
    };
}

operations! {
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput as "AbortMultipartUpload";
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput as "CompleteMultipartUpload", verbatim(version_id, server_side_encryption);
    copy_object(CopyObjectInput) -> CopyObjectOutput as "CopyObject";
    create_bucket(CreateBucketInput) -> CreateBucketOutput as "CreateBucket";
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput as "CreateMultipartUpload", verbatim(checksum_algorithm, checksum_type, server_side_encryption);
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput as "DeleteBucket";
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput as "DeleteBucketCors";
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput as "DeleteBucketEncryption";
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput as "DeleteBucketLifecycle";
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput as "DeleteBucketOwnershipControls";
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput as "DeleteBucketPolicy";
    delete_bucket_replication(DeleteBucketReplicationInput) -> DeleteBucketReplicationOutput as "DeleteBucketReplication";
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput as "DeleteBucketTagging";
    delete_bucket_website(DeleteBucketWebsiteInput) -> DeleteBucketWebsiteOutput as "DeleteBucketWebsite";
    delete_object(DeleteObjectInput) -> DeleteObjectOutput as "DeleteObject";
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput as "DeleteObjectTagging";
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput as "DeleteObjects", verbatim();
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput as "DeletePublicAccessBlock";
    get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput) -> GetBucketAccelerateConfigurationOutput as "GetBucketAccelerateConfiguration";
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput as "GetBucketAcl";
    get_bucket_analytics_configuration(GetBucketAnalyticsConfigurationInput) -> GetBucketAnalyticsConfigurationOutput as "GetBucketAnalyticsConfiguration";
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput as "GetBucketCors", verbatim();
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput as "GetBucketEncryption";
    get_bucket_intelligent_tiering_configuration(GetBucketIntelligentTieringConfigurationInput) -> GetBucketIntelligentTieringConfigurationOutput as "GetBucketIntelligentTieringConfiguration";
    get_bucket_inventory_configuration(GetBucketInventoryConfigurationInput) -> GetBucketInventoryConfigurationOutput as "GetBucketInventoryConfiguration";
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput as "GetBucketLifecycleConfiguration", verbatim(transition_default_minimum_object_size);
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput as "GetBucketLocation";
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput as "GetBucketLogging";
    get_bucket_metrics_configuration(GetBucketMetricsConfigurationInput) -> GetBucketMetricsConfigurationOutput as "GetBucketMetricsConfiguration";
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput) -> GetBucketNotificationConfigurationOutput as "GetBucketNotificationConfiguration", verbatim();
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput as "GetBucketOwnershipControls";
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput as "GetBucketPolicy";
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput as "GetBucketPolicyStatus";
    get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput as "GetBucketReplication";
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput as "GetBucketRequestPayment";
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput as "GetBucketTagging";
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput as "GetBucketVersioning";
    get_bucket_website(GetBucketWebsiteInput) -> GetBucketWebsiteOutput as "GetBucketWebsite", verbatim();
    get_object(GetObjectInput) -> GetObjectOutput as "GetObject";
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput as "GetObjectAcl";
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput as "GetObjectAttributes";
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput as "GetObjectLegalHold";
    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput as "GetObjectLockConfiguration";
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput as "GetObjectRetention";
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput as "GetObjectTagging";
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput as "GetPublicAccessBlock";
    head_bucket(HeadBucketInput) -> HeadBucketOutput as "HeadBucket";
    head_object(HeadObjectInput) -> HeadObjectOutput as "HeadObject";
    list_bucket_analytics_configurations(ListBucketAnalyticsConfigurationsInput) -> ListBucketAnalyticsConfigurationsOutput as "ListBucketAnalyticsConfigurations";
    list_bucket_intelligent_tiering_configurations(ListBucketIntelligentTieringConfigurationsInput) -> ListBucketIntelligentTieringConfigurationsOutput as "ListBucketIntelligentTieringConfigurations";
    list_bucket_inventory_configurations(ListBucketInventoryConfigurationsInput) -> ListBucketInventoryConfigurationsOutput as "ListBucketInventoryConfigurations";
    list_bucket_metrics_configurations(ListBucketMetricsConfigurationsInput) -> ListBucketMetricsConfigurationsOutput as "ListBucketMetricsConfigurations";
    list_buckets(ListBucketsInput) -> ListBucketsOutput as "ListBuckets", verbatim();
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput as "ListMultipartUploads", verbatim();
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput as "ListObjectVersions", verbatim();
    list_objects(ListObjectsInput) -> ListObjectsOutput as "ListObjects", verbatim();
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output as "ListObjectsV2", verbatim();
    list_parts(ListPartsInput) -> ListPartsOutput as "ListParts", verbatim();
    put_bucket_accelerate_configuration(PutBucketAccelerateConfigurationInput) -> PutBucketAccelerateConfigurationOutput as "PutBucketAccelerateConfiguration";
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput as "PutBucketAcl";
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput as "PutBucketCors";
    put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput as "PutBucketEncryption";
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput) -> PutBucketLifecycleConfigurationOutput as "PutBucketLifecycleConfiguration";
    put_bucket_logging(PutBucketLoggingInput) -> PutBucketLoggingOutput as "PutBucketLogging";
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput) -> PutBucketNotificationConfigurationOutput as "PutBucketNotificationConfiguration";
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput as "PutBucketOwnershipControls";
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput as "PutBucketPolicy";
    put_bucket_replication(PutBucketReplicationInput) -> PutBucketReplicationOutput as "PutBucketReplication";
    put_bucket_request_payment(PutBucketRequestPaymentInput) -> PutBucketRequestPaymentOutput as "PutBucketRequestPayment";
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput as "PutBucketTagging";
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput as "PutBucketVersioning";
    put_bucket_website(PutBucketWebsiteInput) -> PutBucketWebsiteOutput as "PutBucketWebsite";
    put_object(PutObjectInput) -> PutObjectOutput as "PutObject";
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput as "PutObjectAcl";
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput as "PutObjectLegalHold";
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput as "PutObjectLockConfiguration";
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput as "PutObjectRetention";
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput as "PutObjectTagging";
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput as "PutPublicAccessBlock";
    upload_part(UploadPartInput) -> UploadPartOutput as "UploadPart";
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput as "UploadPartCopy";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::OPERATIONS;
    use crate::configuration::UNSET;
    use access::has_policy_action;

    #[test]
    fn every_operation_on_a_bucket_has_a_policy_action() {
        let without_action: Vec<_> = OPERATIONS.iter().filter(|name| !has_policy_action(name)).collect();
        // Its keys are authorized one by one.
        assert_eq!(without_action, [&"DeleteObjects"]);
    }

    /// The reads of settings that cannot be changed have a table of their own.
    #[test]
    fn the_document_names_every_operation_and_no_other() {
        let document = include_str!("../../../../docs/s3.md");
        let (_, operations) =
            document.split_once("| operation | notes |\n| --- | --- |\n").expect("the table is there");
        let rows = operations.lines().take_while(|line| line.starts_with('|'));
        let names = rows.flat_map(|row| row.split('|').nth(1).unwrap_or_default().split(','));
        let named: BTreeSet<&str> = names.map(str::trim).filter(|name| !name.starts_with('`')).collect();
        let is_unset = |name: &&str| UNSET.iter().any(|method| method.replace('_', "").eq_ignore_ascii_case(name));
        let is_supported: BTreeSet<&str> = OPERATIONS.iter().copied().filter(|name| !is_unset(name)).collect();
        assert_eq!(named, is_supported);
    }
}
