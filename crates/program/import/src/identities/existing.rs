//! Compares the cluster's keys with a later export.

use api::identity::{Key, KeyUpdate, NewSecret, SecretCheck};
use client::Error;

use super::Export;
use super::keys::{Planned, is_imported};
use crate::minio_policy::is_translation;
use crate::store::retry;
use crate::{Import, Severity};

/// Reports how a key differs from the export, or updates it if that was asked for.
pub(super) async fn compare(import: &Import, key: &Planned, existing: &Key) -> Result<(), Error> {
    let note = |severity, code, message: &str| import.findings.add(severity, code, format!("user {}", key.id), message);
    let Some(rights) = existing.rights.as_ref().filter(|_| is_imported(&existing.summary.description)) else {
        let message =
            "another key has this ID, and it is not changed; to import the user, remove the key and run again";
        note(Severity::Skipped, "key_exists", message);
        return Ok(());
    };
    let api = import.target.client().api();
    let check = SecretCheck { secret_key: key.secret.clone() };
    let has_same_secret = retry(|| api.check_secret(&key.id, &check)).await?.into_inner().matches;
    let has_other_rights = rights.admin || rights.monitor || !rights.allow.is_empty();
    let is_translated = rights.policy.as_deref().map(is_translation);
    let is_outdated = is_translated == Some(true) && rights.policy != key.policy;
    // The report of a loss asks the operator to set the rights.
    let is_repaired = !key.losses.is_empty() && !is_outdated && (has_other_rights || is_translated == Some(false));
    let differences = [
        ("secret", !has_same_secret),
        ("rights", !is_repaired && (has_other_rights || rights.policy != key.policy)),
        ("status", existing.summary.disabled != Some(key.disabled)),
        ("expiry", existing.summary.expires_ms != key.expires_ms),
    ];
    let differences = differences.iter().filter(|it| it.1).map(|it| it.0).collect::<Vec<_>>().join(", ");
    if is_repaired {
        note(Severity::Note, "key_changed", "the imported key keeps the rights that were set in Entangle");
    } else {
        key.report(&import.findings);
    }
    if differences.is_empty() {
        return Ok(());
    }
    if !import.options.settings.replace {
        let message =
            format!("the key differs from the export ({differences}), and is kept; run with --replace-settings");
        note(Severity::Skipped, "key_differs", &message);
        return Ok(());
    }
    if !import.options.dry_run {
        // The secret comes first, so that the holder of the old one never has the new rights.
        if !has_same_secret {
            let secret = NewSecret { secret_key: Some(key.secret.clone()), grace_s: 0 };
            retry(|| api.rotate_secret(&key.id, &secret)).await?;
        }
        let request = key.request();
        let update = KeyUpdate {
            description: Some(request.description),
            rights: request.rights.filter(|_| !is_repaired),
            expires_ms: Some(key.expires_ms),
            disabled: Some(key.disabled),
        };
        retry(|| api.update_key(&key.id, &update)).await?;
    }
    note(Severity::Note, "key_replaced", &format!("the key is updated from the export ({differences})"));
    Ok(())
}

/// Reports imported keys that the export lacks. They stay, because they may be from another MinIO.
pub(super) async fn report_removed(import: &Import, export: &Export) -> Result<(), Error> {
    for key in retry(|| import.target.client().api().keys()).await?.into_inner().keys {
        let id = &key.access_key;
        let is_exported = export.users.contains_key(id) || export.service_accounts.contains_key(id);
        if is_imported(&key.description) && !is_exported && key.disabled != Some(true) {
            let message = "an earlier import added this key, and the export lacks it; remove or disable it, or keep it with another description";
            import.findings.add(Severity::Skipped, "key_not_in_source", format!("user {id}"), message);
        }
    }
    Ok(())
}
