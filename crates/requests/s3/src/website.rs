//! Stores the website configuration of buckets. The crate `frontend` serves the sites.

use std::sync::Arc;

use access::documents;
use catalog::query;
use s3s::dto::{
    DeleteBucketWebsiteInput, DeleteBucketWebsiteOutput, GetBucketWebsiteInput, GetBucketWebsiteOutput,
    PutBucketWebsiteInput, PutBucketWebsiteOutput, WebsiteConfiguration,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use types::attributes::{BucketChange, DocumentKind};
use types::state::{ReadError, StateRead};

use crate::call::Call;
use crate::limits::WEBSITE_LEN_MAX;
use crate::site::{self, CachedSite, Site};
use crate::state::S3Api;

impl S3Api {
    /// The website of a bucket in the local state; `None` if the bucket does not exist or has none.
    pub fn website(&self, bucket: &str) -> S3Result<Option<Arc<Site>>> {
        let read = |rows: &dyn StateRead| {
            let Some(row) = query::document(rows, bucket, DocumentKind::Website)? else {
                return Ok(query::bucket(rows, bucket)?.map(|_| CachedSite(None)));
            };
            let unreadable = |error| ReadError(format!("the website configuration of {bucket}: {error}"));
            let site = Site(documents::read(&row.document.0).map_err(unreadable)?);
            Ok(Some(CachedSite(Some((Arc::new(site), row.document.0.len())))))
        };
        let cached = self.node.of_bucket(&self.website_cache, bucket, read).map_err(|error| error::read(&error))?;
        Ok(cached.and_then(|cached| cached.0.as_ref().map(|(site, _)| Arc::clone(site))))
    }

    pub(crate) async fn put_bucket_website(
        &self,
        mut request: S3Request<PutBucketWebsiteInput>,
    ) -> S3Result<S3Response<PutBucketWebsiteOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        site::check(&input.website_configuration).map_err(|reason| s3_error!(InvalidArgument, "{reason}"))?;
        let document = documents::write(&input.website_configuration)?;
        if document.0.len() > WEBSITE_LEN_MAX {
            return Err(s3_error!(InvalidRequest, "The website configuration is longer than {WEBSITE_LEN_MAX} bytes."));
        }
        let change = BucketChange::Document(DocumentKind::Website, Some(document));
        let headers = self.configure(&call, input.bucket, change).await?;
        Ok(S3Response::with_headers(PutBucketWebsiteOutput {}, headers))
    }

    pub(crate) async fn get_bucket_website(
        &self,
        request: S3Request<GetBucketWebsiteInput>,
    ) -> S3Result<S3Response<GetBucketWebsiteOutput>> {
        let text = self.document(&request.input.bucket, DocumentKind::Website).await?;
        let text = text.ok_or_else(|| s3_error!(NoSuchWebsiteConfiguration))?;
        let WebsiteConfiguration { error_document, index_document, redirect_all_requests_to, routing_rules } =
            documents::read(&text).map_err(|error| s3_error!(error, InternalError))?;
        let output = GetBucketWebsiteOutput { error_document, index_document, redirect_all_requests_to, routing_rules };
        Ok(S3Response::new(output))
    }

    pub(crate) async fn delete_bucket_website(
        &self,
        mut request: S3Request<DeleteBucketWebsiteInput>,
    ) -> S3Result<S3Response<DeleteBucketWebsiteOutput>> {
        let call = Call::of(&mut request)?;
        let bucket = request.input.bucket;
        // Without a write, the request also succeeds in a cluster that has not been upgraded. With groups, an earlier attempt may
        // not have reached them all, and only a write waits for them.
        if !self.node.has_groups() && self.document(&bucket, DocumentKind::Website).await?.is_none() {
            return Ok(S3Response::new(DeleteBucketWebsiteOutput {}));
        }
        let headers = self.configure(&call, bucket, BucketChange::Document(DocumentKind::Website, None)).await?;
        Ok(S3Response::with_headers(DeleteBucketWebsiteOutput {}, headers))
    }
}
