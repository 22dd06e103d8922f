//! Tells the cluster that a backup is complete, which releases spare copies, and resets the backup's age in status and metrics.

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
