//! The receipt and the manifest of a sealed snapshot. The manifest names every key and holds the body keys of encrypted objects, so
//! both need the right to read the whole bucket.

use catalog::history;
use s3s::{Body, S3Response, S3Result};
use s3wire::error;
use types::history::HistoryRefusal;

use super::Call;
use crate::native::text;

impl Call<'_> {
    pub(super) async fn receipt(&self, name: &str) -> S3Result<S3Response<Body>> {
        let node = &self.routes.node;
        self.routes.authorizer.authorize_whole_bucket(self.context, self.bucket).await?;
        let row = history::snapshot(&node.read(), self.bucket, name).map_err(|error| error::read(&error))?;
        let row = row.ok_or_else(|| error::refusal(&HistoryRefusal::NoSuchSnapshot.into()))?;
        let sealed = row.seal.and_then(|seal| seal.proof);
        let order = sealed.ok_or_else(|| error::refusal(&HistoryRefusal::NoSuchSeal.into()))?.order;
        self.routes.receipt_file(order, None).await
    }

    pub(super) async fn manifest(&self, name: &str, after: String) -> S3Result<S3Response<Body>> {
        self.routes.authorizer.authorize_whole_bucket(self.context, self.bucket).await?;
        let page = self.routes.node.manifest_page(self.bucket, name, after).await;
        Ok(text(page.map_err(|error| error::history(&error))?.into_bytes()))
    }
}
