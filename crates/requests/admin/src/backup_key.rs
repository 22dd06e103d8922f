//! Whether the credentials that took the last backup still work, so that a rotation does not stop a backup job unnoticed.

use access::RequestContext;
use api::health::BackupKey;
use bytes::Bytes;
use catalog::groups::backups;
use catalog::rows::CompleteBackup;
use node::{Node, Secret};
use s3wire::request::dates;
use types::state::ReadError;

/// The secret that signed a request, for the backup's record. The time of a backup would not be enough: during a grace
/// period, a job with the old secret still succeeds. Empty for a session, which no later backup uses.
pub(crate) fn sealed_secret(node: &Node, context: &RequestContext) -> Bytes {
    let key = context.caller.credentials().filter(|key| key.access_key == context.caller.name());
    key.map(|key| node.seal_secret(&key.access_key, &Secret::new(key.secret_key.expose().to_owned())))
        .unwrap_or_default()
}

/// Reads the local state. Only the root group has the record.
pub(crate) fn check(node: &Node) -> Result<BackupKey, ReadError> {
    let (last, mut key) = (backups::last(&node.read())?, BackupKey::default());
    if let Some(backup) = last.filter(|backup| !backup.sealed_secret.is_empty()) {
        key.warning = change(node, &backup)?.map(|change| {
            format!(
                "the last backup used the access key {}, which {change} (update the backup job's credentials, and run \
                 the job); see docs/backup.md#change-the-jobs-access-key",
                backup.access_key
            )
        });
        key.access_key = Some(backup.access_key);
    }
    Ok(key)
}

fn change(node: &Node, backup: &CompleteBackup) -> Result<Option<&'static str>, ReadError> {
    let id = &backup.access_key;
    let Some(row) = node.access_key(id)? else { return Ok(Some("was removed")) };
    let (used, current) = (node.open_secret(id, &backup.sealed_secret)?, node.open_secret(id, &row.sealed)?);
    let changes = [
        (row.disabled, "is disabled"),
        (row.expires_ms.is_some_and(|ms| ms <= dates::now_ms()), "has expired"),
        (row.limits.is_some(), "is no longer an administrator's"),
        (used.expose() != current.expose(), "has a new secret"),
    ];
    Ok(changes.into_iter().find_map(|(applies, change)| applies.then_some(change)))
}
