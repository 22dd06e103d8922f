//! Strict mode, in which a new access key must state its rights instead of becoming an administrator.

use access::{RequestContext, reads};
use api::cluster::{SetStrict, Strict};
use http::StatusCode;
use s3s::{Body, S3Error, S3Response, S3Result};
use s3wire::error;

use super::operate::refused;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    /// Linearizable, because another member may have acknowledged a change a moment ago.
    async fn is_strict(&self) -> S3Result<bool> {
        reads::catch_up_shared(&self.node).await?;
        self.node.is_strict().map_err(|error| error::read(&error))
    }

    pub(super) async fn show_strict(&self) -> S3Result<S3Response<Body>> {
        respond(self.is_strict().await?)
    }

    pub(super) async fn set_strict(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let SetStrict { strict, .. } = document(context, ("setting of strict mode", SMALL_DOCUMENT_LEN_MAX))?;
        self.node.set_strict(context.caller.name(), strict).await.map_err(|error| refused(&error))?;
        respond(strict)
    }
}

pub(super) fn rights_required() -> S3Error {
    let message = "The cluster is in strict mode, so a new access key must state its rights. \
                   Give --allow, --policy, --monitor or --admin, or the field `rights` in the API.";
    error::custom("RightsRequired", StatusCode::BAD_REQUEST, message)
}

fn respond(is_on: bool) -> S3Result<S3Response<Body>> {
    let mut response = Strict::default();
    response.strict = is_on;
    json(StatusCode::OK, &response)
}
