//! Tells the cluster that a backup is complete, so that its status and metrics show the backup's age.

use api::health::CompletedBackup;
use recovery::repository::Summary;

use crate::exit::Failure;
use crate::remote::{Remote, is_unknown_route};

/// Does nothing at a node of a release that keeps no such record.
pub(super) async fn record(remote: &Remote, backup: &Summary) -> Result<(), Failure> {
    match remote.client.api().record_backup(&CompletedBackup { created_ms: backup.created_ms }).await {
        Err(error) if !is_unknown_route(&error) => Err(remote.failure(&error)),
        _ => Ok(()),
    }
}
