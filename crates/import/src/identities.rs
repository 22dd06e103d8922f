//! MinIO's users and service accounts become access keys with the same secrets. An existing key is never changed.

mod export;
mod keys;
#[cfg(test)]
mod tests;

use std::fmt;

use api::identity::{ACCESS_KEY_EXISTS, Key};
use client::Error;
use serde::Serialize;

use crate::store::retry;
use crate::{Findings, Severity, Target};
pub use export::{Export, ExportError};
use keys::Planned;

/// What became of the users and service accounts.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    /// Keys that were added, or that a dry run would add.
    pub added: u64,
    /// Those of them that have no rights.
    pub without_rights: u64,
    /// Those of them that are disabled.
    pub disabled: u64,
    /// Keys that existed already.
    pub existing: u64,
    /// Keys that could not be added.
    pub skipped: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { added, without_rights, disabled, existing, skipped } = self;
        write!(
            f,
            "{added} new ({without_rights} without rights, {disabled} disabled), {existing} existing, {skipped} skipped"
        )
    }
}

/// Adds the keys that the cluster lacks.
pub async fn import(export: &Export, target: &Target, dry_run: bool, findings: &Findings) -> Summary {
    let mut summary = Summary::default();
    let mut outage = false;
    let planned: Vec<_> = keys::plan(export).collect();
    for mut key in planned {
        let subject = format!("user {}", key.id);
        if !key.is_valid() {
            summary.skipped += 1;
            let message = "an access key ID has 3 to 128 letters, digits, '.', '_' and '-', and a secret has 8 to 128 printable ASCII characters without spaces; add another key for this user";
            findings.add(Severity::Skipped, "invalid_key", subject, message);
            continue;
        }
        if outage {
            summary.skipped += 1;
            findings.add(Severity::Failed, "user_failed", subject, "the cluster is unavailable");
            continue;
        }
        match add(&mut key, target, dry_run).await {
            Ok(None) => {
                summary.added += 1;
                summary.without_rights += u64::from(key.policy.is_none());
                summary.disabled += u64::from(key.disabled);
                for (code, message) in key.losses {
                    findings.add(Severity::Skipped, code, &subject, message);
                }
            }
            Ok(Some(existing)) => {
                summary.existing += 1;
                report_existing(key, &existing, &subject, findings);
            }
            Err(error) => {
                summary.skipped += 1;
                outage = error.is_retryable();
                findings.add(Severity::Failed, "user_failed", subject, error.to_string());
            }
        }
    }
    let unknown_groups = export.group_policies.keys().filter(|name| !export.groups.contains_key(*name));
    for name in export.external_policies.keys().chain(unknown_groups) {
        let message = "identities from LDAP are not carried over; use a role that trusts an OpenID Connect issuer";
        findings.add(Severity::Skipped, "external_identity", format!("user {name}"), message);
    }
    summary
}

/// Returns the existing key if the ID is taken.
async fn add(key: &mut Planned, target: &Target, dry_run: bool) -> Result<Option<Key>, Error> {
    let api = target.client().api();
    match retry(|| api.key(&key.id)).await {
        Err(Error::Refused(refused)) if refused.status == 404 => {}
        found => return found.map(|found| Some(found.into_inner())),
    }
    if dry_run {
        return Ok(None);
    }
    loop {
        let request = key.request();
        match retry(|| api.add_key(&request)).await {
            Err(Error::Refused(refused)) if refused.code == "MalformedPolicy" && key.policy.is_some() => {
                key.withdraw_rights(&format_args!("Entangle refuses its policy ({})", refused.message));
            }
            Err(Error::Refused(refused)) if refused.code == ACCESS_KEY_EXISTS => {
                return retry(|| api.key(&key.id)).await.map(|found| Some(found.into_inner()));
            }
            added => return added.map(|_| None),
        }
    }
}

fn report_existing(key: Planned, existing: &Key, subject: &str, findings: &Findings) {
    let remedy = "it is not changed; to import the user, remove the key and run again";
    let has_same_rights = existing.rights.as_ref().is_some_and(|rights| {
        !rights.admin && !rights.monitor && rights.allow.is_empty() && rights.policy == key.policy
    });
    let has_same_state =
        (existing.summary.disabled, existing.summary.expires_ms) == (Some(key.disabled), key.expires_ms);
    if !key.is_described_as(&existing.summary.description) {
        findings.add(Severity::Skipped, "key_exists", subject, format!("another key has this ID, and {remedy}"));
    } else if has_same_rights && has_same_state {
        // The run that added the key may have been killed before its report.
        for (code, message) in key.losses {
            findings.add(Severity::Skipped, code, subject, message);
        }
    } else if has_same_state && !key.losses.is_empty() {
        findings.add(Severity::Note, "key_changed", subject, "the imported key has other rights than its translation");
    } else {
        let message = format!("the rights, status or expiry of the imported key differ from the export, and {remedy}");
        findings.add(Severity::Skipped, "key_differs", subject, message);
    }
}
