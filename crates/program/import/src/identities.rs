//! MinIO's users and service accounts become access keys with the same secrets.

mod differences;
mod existing;
mod export;
mod keys;
#[cfg(test)]
mod tests;

use std::fmt;

use api::identity::ACCESS_KEY_EXISTS;
use client::Error;
use serde::Serialize;
use types::identity::{KEY_ID_RULE, SECRET_RULE};

use crate::fact::Fact;
use crate::minio_policy::excluded_buckets;
use crate::store::retry;
use crate::{Import, Severity};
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

/// Adds the keys that the cluster lacks, and compares the others with the export.
pub(crate) async fn import(import: &Import, export: &Export) -> Summary {
    let (mut summary, mut outage, findings) = (Summary::default(), false, &import.findings);
    let excluded = match local_buckets(import).await {
        Ok(names) => names,
        Err(error) => {
            let message =
                format!("no key is imported, because the buckets of the two stores cannot be compared: {error}");
            findings.add(Severity::Failed, "user_failed", "users", message);
            return Summary { skipped: (export.users.len() + export.service_accounts.len()) as u64, ..summary };
        }
    };
    differences::report(export, findings);
    for mut key in keys::plan(export) {
        let subject = format!("user {}", key.id);
        if !key.is_valid() {
            summary.skipped += 1;
            let message = format!(
                "an access key ID has {KEY_ID_RULE}; a secret has {SECRET_RULE}; add another key for this user"
            );
            findings.add(Severity::Skipped, "invalid_key", subject, message);
            continue;
        }
        if outage {
            summary.skipped += 1;
            findings.add(Severity::Failed, "user_failed", subject, "the cluster is unavailable");
            continue;
        }
        match Box::pin(add(import, &mut key, &excluded)).await {
            Ok(true) => {
                summary.added += 1;
                summary.without_rights += u64::from(key.policy.is_none());
                summary.disabled += u64::from(key.disabled);
                key.report(findings);
            }
            Ok(false) => summary.existing += 1,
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
    if let Err(error) = existing::report_removed(import, export).await {
        findings.add(Severity::Failed, "user_failed", "users", format!("the cluster's keys cannot be listed: {error}"));
    }
    summary
}

/// The cluster's buckets that the source does not show. A policy for all of MinIO's buckets was not meant for them.
async fn local_buckets(import: &Import) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for bucket in retry(|| import.target.client().api().usage()).await?.into_inner().buckets {
        let listing = import.source.document(&format!("/{}", bucket.name), &[("max-keys", "1")]).await;
        let refusals = ["NoSuchBucket", "InvalidBucketName", "AllAccessDisabled", "AccessDenied"];
        if Fact::of(listing, &refusals).known()?.is_none() {
            names.push(bucket.name);
        }
    }
    Ok(names)
}

/// Returns false if the ID is taken.
async fn add(import: &Import, key: &mut Planned, excluded: &[String]) -> Result<bool, Error> {
    let api = import.target.client().api();
    let existing = match retry(|| api.key(&key.id)).await {
        Err(Error::Refused(refused)) if refused.status == 404 => {
            key.write_policy(excluded);
            if import.options.dry_run {
                return Ok(true);
            }
            let request = key.request();
            match retry(|| api.add_key(&request)).await {
                Err(Error::Refused(refused)) if refused.code == ACCESS_KEY_EXISTS => retry(|| api.key(&key.id)).await?,
                added => return added.map(|_| true),
            }
        }
        found => found?,
    };
    let existing = existing.into_inner();
    let stored = existing.rights.as_ref().and_then(|rights| rights.policy.clone());
    // A bucket that was created after the key is no difference.
    let mut earlier = stored.as_deref().map(excluded_buckets).unwrap_or_default();
    earlier.retain(|name| excluded.contains(name));
    key.write_policy(&earlier);
    if key.policy != stored {
        key.write_policy(excluded);
    }
    existing::compare(import, key, &existing).await.map(|()| false)
}
