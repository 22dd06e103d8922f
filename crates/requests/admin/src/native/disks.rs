//! The disks of this node.

use access::RequestContext;
use api::disks::{DiskChange, DiskPath, DiskRemoval, Disks};
use http::StatusCode;
use node::{DiskAction, DiskChangeError, DiskError};
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;

use super::{NativeRoutes, document, json};
use crate::documents;
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) fn list_disks(&self) -> S3Result<S3Response<Body>> {
        let disks = self.node.disks().into_iter().map(documents::disk).collect();
        json(StatusCode::OK, &Disks { replica: self.node.replica().0, disks })
    }

    pub(super) async fn change_disk(
        &self,
        context: &RequestContext,
        is_for_any_member: bool,
        force: bool,
    ) -> S3Result<S3Response<Body>> {
        let (path, action) = match document(context, ("change of a disk", SMALL_DOCUMENT_LEN_MAX))? {
            DiskChange::Add(DiskPath { path }) => (path, DiskAction::Add),
            DiskChange::Drain(DiskPath { path }) if force => (path, DiskAction::ForceDrain),
            DiskChange::Drain(DiskPath { path }) => (path, DiskAction::Drain),
            DiskChange::Replace(DiskPath { path }) => (path, DiskAction::Replace),
            DiskChange::Remove(DiskRemoval { path, force }) => {
                (path, DiskAction::Remove { force: force == Some(true) })
            }
        };
        if is_for_any_member {
            return Err(s3_error!(
                InvalidRequest,
                "A gateway may choose any member. Name the disk's node with --node."
            ));
        }
        if !path.starts_with('/') {
            return Err(s3_error!(InvalidArgument, "The path of a disk must be absolute."));
        }
        self.node.change_disk(context.caller.name(), path.into(), action).await.map_err(|error| refused(&error))?;
        self.list_disks()
    }
}

fn refused(reason: &DiskChangeError) -> S3Error {
    let custom = |code, status| error::custom(code, status, error::sentence(&reason.to_string()));
    match reason {
        DiskChangeError::Write(reason) => error::write(reason),
        DiskChangeError::Disk(DiskError::Unknown(_)) => custom("NoSuchDisk", StatusCode::NOT_FOUND),
        DiskChangeError::Disk(DiskError::Unusable { .. }) => custom("DiskUnusable", StatusCode::CONFLICT),
        DiskChangeError::Disk(DiskError::NotDrained(_) | DiskError::InService(_)) | DiskChangeError::Redundancy(_) => {
            custom("DiskInUse", StatusCode::CONFLICT)
        }
        DiskChangeError::Disk(DiskError::Vault(_)) => custom("InternalError", StatusCode::INTERNAL_SERVER_ERROR),
    }
}
