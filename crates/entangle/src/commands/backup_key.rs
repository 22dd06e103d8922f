//! The warnings of `status` and of the commands for keys about the access key that took the last backup.

use std::time::Duration;

use api::health::BackupKey;
use serde_json::json;

use crate::console::{Report, escaped};
use crate::remote::{Remote, is_unknown_route};

/// `status` must respond while the root group, which has the record, does not.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The warning in JSON output.
pub(super) const FIELD: &str = "backup_warning";

/// The access key that took the last backup, if one is known.
pub(super) struct LastBackup(Option<String>);

impl LastBackup {
    /// Call this before a change, which may lock the caller out. A failure must not prevent the revocation of a key, and
    /// the status and the alert still report the change.
    pub(super) async fn read(remote: &Remote) -> Self {
        Self(fetch(remote).await.and_then(|key| key.access_key))
    }

    /// Whether `entangle backup` took the last backup. The cluster's own schedule uses no access key.
    pub(super) fn is_unscheduled(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a warning to the report of a command that has changed the key `id`, if the backup used that key.
    pub(super) fn warn(&self, id: &str, mut report: Report) -> Report {
        if self.0.as_deref() == Some(id) {
            let warning = format!(
                "The last backup used the access key {}. Update the backup job's credentials and run the job, or later \
                 backups may fail; see docs/backup.md#change-the-jobs-access-key",
                escaped(id)
            );
            report.text = format!("{}\n\n{warning}", report.text.trim_end());
            report.json[FIELD] = json!(warning);
        }
        report
    }
}

pub(super) async fn status_warning(root: &Remote) -> Option<String> {
    match tokio::time::timeout(STATUS_TIMEOUT, fetch(root)).await {
        Ok(Some(key)) => key.warning,
        _ => Some("the access key of the last backup could not be checked; try again".to_owned()),
    }
}

/// `None` if the request fails.
async fn fetch(remote: &Remote) -> Option<BackupKey> {
    match remote.client.api().backup_key().await {
        Ok(key) => Some(key.into_inner()),
        // Release 0.4.0 has this route only for an administrator's POST.
        Err(client::Error::Refused(refused)) if matches!(refused.status, 403 | 405) => Some(BackupKey::default()),
        Err(error) => is_unknown_route(&error).then(BackupKey::default),
    }
}
