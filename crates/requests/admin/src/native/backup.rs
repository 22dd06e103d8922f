//! The route from which `entangle backup` reads (`docs/internals/formats/repository.md`).

use access::RequestContext;
use http::StatusCode;
use node::export::ExportError;
use s3s::{Body, S3Error, S3Response, S3Result};
use s3wire::error;

use super::{NativeRoutes, set_type};

impl NativeRoutes {
    pub(super) async fn export(&self, context: &RequestContext, principal: &str) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let bytes = node.export(principal, &context.document()).await.map_err(|error| refused(&error))?;
        let bytes = node.memory().charge(bytes).map_err(|reason| error::write(&reason))?;
        let mut response = S3Response::new(Body::from(bytes));
        set_type(&mut response, "application/octet-stream");
        Ok(response)
    }
}

fn refused(reason: &ExportError) -> S3Error {
    let custom = |code, status| error::custom(code, status, error::sentence(&reason.to_string()));
    match reason {
        ExportError::Write(reason) => error::write(reason),
        ExportError::Read(reason) => error::read(reason),
        ExportError::Malformed | ExportError::Unsupported => custom("InvalidBackupRequest", StatusCode::BAD_REQUEST),
        ExportError::Expired => custom("BackupExpired", StatusCode::GONE),
        ExportError::Damaged(_) => custom("BackupSourceDamaged", StatusCode::INTERNAL_SERVER_ERROR),
        ExportError::Busy | ExportError::Unavailable(_) => custom("BackupUnavailable", StatusCode::SERVICE_UNAVAILABLE),
    }
}
