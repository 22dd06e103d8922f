//! The targets of bucket notifications.

use access::RequestContext;
use api::targets::{TargetChange, TargetName, TargetRemoval, Targets};
use events::targets::{self, TargetError};
use http::StatusCode;
use s3s::{Body, S3Error, S3Response, S3Result};
use s3wire::error;

use super::{NativeRoutes, document, json, watch};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) fn list_targets(&self) -> S3Result<S3Response<Body>> {
        json(StatusCode::OK, &Targets { targets: targets::list(&self.node).map_err(|error| error::read(&error))? })
    }

    pub(super) async fn change_target(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let (node, principal) = (&self.node, context.caller.name());
        let changed = match document(context, ("change of a target", SMALL_DOCUMENT_LEN_MAX))? {
            TargetChange::Add(new) => targets::add(node, principal, *new).await,
            TargetChange::Test(TargetName { name }) => targets::test(node, &name).await,
            TargetChange::Skip(TargetName { name }) => targets::skip(node, principal, &name).await,
            TargetChange::Remove(TargetRemoval { name, force }) => targets::remove(node, principal, &name, force).await,
        };
        changed.map_err(|error| refused(&error))?;
        self.list_targets()
    }
}

fn refused(reason: &TargetError) -> S3Error {
    let custom = |code, status| error::custom(code, status, error::sentence(&reason.to_string()));
    match reason {
        TargetError::Unknown(_) => custom("NoSuchTarget", StatusCode::NOT_FOUND),
        TargetError::Settings(_) | TargetError::Refused(_) => custom("InvalidTarget", StatusCode::BAD_REQUEST),
        TargetError::InUse(_) => custom("TargetInUse", StatusCode::CONFLICT),
        TargetError::Unconfirmed(_) => custom("TargetUnusable", StatusCode::CONFLICT),
        TargetError::Watch(reason) => watch::refused(reason),
        TargetError::Write(reason) => error::write(reason),
        TargetError::Read(reason) => error::read(reason),
    }
}
