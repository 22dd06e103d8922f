//! Documents of a bucket's configuration, and settings that cannot be changed here: reads return the AWS default, and only writes of
//! that default are accepted.

use access::{RequestContext, reads};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use s3s::dto::{
    BucketAccelerateStatus, GetBucketAccelerateConfigurationInput, GetBucketAccelerateConfigurationOutput,
    GetBucketAnalyticsConfigurationInput, GetBucketAnalyticsConfigurationOutput,
    GetBucketIntelligentTieringConfigurationInput, GetBucketIntelligentTieringConfigurationOutput,
    GetBucketInventoryConfigurationInput, GetBucketInventoryConfigurationOutput, GetBucketLoggingInput,
    GetBucketLoggingOutput, GetBucketMetricsConfigurationInput, GetBucketMetricsConfigurationOutput,
    GetBucketRequestPaymentInput, GetBucketRequestPaymentOutput, ListBucketAnalyticsConfigurationsInput,
    ListBucketAnalyticsConfigurationsOutput, ListBucketIntelligentTieringConfigurationsInput,
    ListBucketIntelligentTieringConfigurationsOutput, ListBucketInventoryConfigurationsInput,
    ListBucketInventoryConfigurationsOutput, ListBucketMetricsConfigurationsInput,
    ListBucketMetricsConfigurationsOutput, Payer, PutBucketAccelerateConfigurationInput,
    PutBucketAccelerateConfigurationOutput, PutBucketLoggingInput, PutBucketLoggingOutput,
    PutBucketRequestPaymentInput, PutBucketRequestPaymentOutput,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error::{self, custom};
use types::Op;
use types::attributes::{BucketChange, ConfigureBucket, DocumentKind, InertSetting};

use crate::call::Call;
use crate::state::S3Api;
use crate::unimplemented;

fn no_such_configuration() -> S3Error {
    custom("NoSuchConfiguration", StatusCode::NOT_FOUND, "The specified configuration does not exist.")
}

/// Implements reads of settings that cannot be changed. They return an error or an empty document.
macro_rules! unset {
    ($($method:ident($input:ident) -> $output:ident = $response:expr;)*) => {
        impl S3Api {
            $(pub(crate) async fn $method(&self, request: S3Request<$input>) -> S3Result<S3Response<$output>> {
                reads::read_bucket(&self.node, &request.input.bucket).await?;
                let response: S3Result<$output> = $response;
                response.map(S3Response::new)
            })*
        }

        #[cfg(test)]
        pub(crate) const UNSET: &[&str] = &[$(stringify!($method)),*];
    };
}

unset! {
    get_bucket_analytics_configuration(GetBucketAnalyticsConfigurationInput) -> GetBucketAnalyticsConfigurationOutput = Err(no_such_configuration());
    get_bucket_intelligent_tiering_configuration(GetBucketIntelligentTieringConfigurationInput) -> GetBucketIntelligentTieringConfigurationOutput = Err(no_such_configuration());
    get_bucket_inventory_configuration(GetBucketInventoryConfigurationInput) -> GetBucketInventoryConfigurationOutput = Err(no_such_configuration());
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput = Ok(Default::default());
    get_bucket_metrics_configuration(GetBucketMetricsConfigurationInput) -> GetBucketMetricsConfigurationOutput = Err(no_such_configuration());
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput = Ok(GetBucketRequestPaymentOutput { payer: Some(Payer::from_static(Payer::BUCKET_OWNER)) });
    list_bucket_analytics_configurations(ListBucketAnalyticsConfigurationsInput) -> ListBucketAnalyticsConfigurationsOutput = Ok(ListBucketAnalyticsConfigurationsOutput { is_truncated: Some(false), ..Default::default() });
    list_bucket_intelligent_tiering_configurations(ListBucketIntelligentTieringConfigurationsInput) -> ListBucketIntelligentTieringConfigurationsOutput = Ok(ListBucketIntelligentTieringConfigurationsOutput { is_truncated: Some(false), ..Default::default() });
    list_bucket_inventory_configurations(ListBucketInventoryConfigurationsInput) -> ListBucketInventoryConfigurationsOutput = Ok(ListBucketInventoryConfigurationsOutput { is_truncated: Some(false), ..Default::default() });
    list_bucket_metrics_configurations(ListBucketMetricsConfigurationsInput) -> ListBucketMetricsConfigurationsOutput = Ok(ListBucketMetricsConfigurationsOutput { is_truncated: Some(false), ..Default::default() });
}

/// Writes that are accepted if they ask for the default, which tools such as Terraform do.
macro_rules! defaults {
    ($($method:ident($name:ident: $input:ident) -> $output:ident if $is_default:expr;)*) => {
        impl S3Api {
            $(pub(crate) async fn $method(&self, request: S3Request<$input>) -> S3Result<S3Response<$output>> {
                let operation = RequestContext::of(&request)?.operation();
                let $name = request.input;
                reads::read_bucket(&self.node, &$name.bucket).await?;
                if $is_default {
                    Ok(S3Response::new($output::default()))
                } else {
                    Err(unimplemented::feature(operation))
                }
            })*
        }
    };
}

defaults! {
    put_bucket_logging(input: PutBucketLoggingInput) -> PutBucketLoggingOutput if input.bucket_logging_status.logging_enabled.is_none();
    put_bucket_request_payment(input: PutBucketRequestPaymentInput) -> PutBucketRequestPaymentOutput if input.request_payment_configuration.payer.as_str() == Payer::BUCKET_OWNER;
}

impl S3Api {
    pub(crate) async fn get_bucket_accelerate_configuration(
        &self,
        request: S3Request<GetBucketAccelerateConfigurationInput>,
    ) -> S3Result<S3Response<GetBucketAccelerateConfigurationOutput>> {
        let row = reads::read_bucket(&self.node, &request.input.bucket).await?;
        let suspended = BucketAccelerateStatus::from_static(BucketAccelerateStatus::SUSPENDED);
        let status = row.has(InertSetting::AccelerationSuspended).then_some(suspended);
        Ok(S3Response::new(GetBucketAccelerateConfigurationOutput { status, ..Default::default() }))
    }

    pub(crate) async fn put_bucket_accelerate_configuration(
        &self,
        mut request: S3Request<PutBucketAccelerateConfigurationInput>,
    ) -> S3Result<S3Response<PutBucketAccelerateConfigurationOutput>> {
        let mut call = Call::of(&mut request)?;
        let (bucket, status) = (request.input.bucket, request.input.accelerate_configuration.status);
        if status.as_ref().is_some_and(|status| status.as_str() != BucketAccelerateStatus::SUSPENDED) {
            reads::read_bucket(&self.node, &bucket).await?;
            return Err(s3_error!(
                NotImplemented,
                "Transfer acceleration is not implemented; connect to the nearest member or gateway."
            ));
        }
        self.set_inert(&mut call, bucket, InertSetting::AccelerationSuspended, status.is_some()).await?;
        Ok(S3Response::new(PutBucketAccelerateConfigurationOutput::default()))
    }

    /// Stores a setting that has no effect, if it differs from the stored one. This is a write of its own, after the request's main write.
    /// A cluster that has not been upgraded accepts the setting without storing it, as its release did.
    pub(crate) async fn set_inert(
        &self,
        call: &mut Call,
        bucket: String,
        setting: InertSetting,
        is_on: bool,
    ) -> S3Result<()> {
        let row = reads::read_bucket(&self.node, &bucket).await?;
        if row.has(setting) != is_on && self.expect_cluster_version(catalog::LOGIC_WITH_MORE_CHECKSUMS).is_ok() {
            call.is_follow_up = true;
            self.configure(call, bucket, BucketChange::Inert(setting, is_on)).await?;
        }
        Ok(())
    }

    /// Changes a part of a bucket's configuration.
    pub(crate) async fn configure(&self, call: &Call, bucket: String, change: BucketChange) -> S3Result<HeaderMap> {
        let (_, headers) = self.write(call, Op::ConfigureBucket(ConfigureBucket { bucket, change })).await?;
        Ok(headers)
    }

    /// A document of a bucket's configuration, if it was set.
    pub(crate) async fn document(&self, bucket: &str, kind: DocumentKind) -> S3Result<Option<Bytes>> {
        reads::read_bucket(&self.node, bucket).await?;
        let row = self.node.document(bucket, kind).map_err(|error| error::read(&error))?;
        Ok(row.map(|row| row.document.0))
    }
}
