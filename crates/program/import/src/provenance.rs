//! Decides whether an imported version came from the source of this run. Only then may the run replace, change or remove it.
//!
//! A source's name is its address. For MinIO, `@` and the creation time of the bucket follow, which identify the bucket behind
//! any proxy or forwarded port. Amazon S3 may change that time when a bucket's settings change.

use std::collections::BTreeSet;

use api::import::{LOOKUP_KEYS_MAX, Version};
use client::xml::Element;
use tokio::sync::OnceCell;

use crate::job::Job;
use crate::plan::{self, Plan};
use crate::store::Fault;
use crate::{Import, Severity, cluster};

/// The name of the source of versions that were imported before cluster version 7.
const UNRECORDED: &str = "unrecorded";
/// Pages of a bucket that are searched for an imported version, if the source has no such bucket.
const SEARCHED_PAGES_MAX: usize = 10;

/// The source of one bucket.
pub(crate) struct Provenance {
    name: String,
    is_recorded: bool,
    /// Whether the versions without a name came from this source.
    owns_unrecorded: OnceCell<bool>,
}

impl Provenance {
    pub(crate) fn new(name: String, is_recorded: bool) -> Self {
        Self { name, is_recorded, owns_unrecorded: OnceCell::new() }
    }

    /// The name that new versions get.
    pub(crate) fn recorded_name(&self) -> Option<String> {
        self.is_recorded.then(|| self.name.clone())
    }
}

pub(crate) fn name(address: &str, created_ms: Option<u64>) -> String {
    created_ms.map_or_else(|| address.to_owned(), |created_ms| format!("{address}@{created_ms}"))
}

/// Refuses a second source for a bucket that cannot record names, because no later run could tell the two apart.
pub(crate) async fn admit(job: &Job) -> Result<(), Fault> {
    if job.provenance.is_recorded {
        return Ok(());
    }
    let keys = cluster::first_imported(&job.import.target, &job.bucket, usize::MAX).await?;
    let first = keys.iter().flat_map(|key| &key.versions).find(|version| version.source_version_id.is_some());
    foreign(job, first.as_slice()).await?.map_or(Ok(()), |message| Err(Fault::Unsupported("other_source", message)))
}

/// The message of a finding, if one of the versions may have come from another source.
pub(crate) async fn foreign(job: &Job, versions: &[&Version]) -> Result<Option<String>, Fault> {
    let Provenance { name: ours, owns_unrecorded, .. } = &job.provenance;
    for version in versions {
        let theirs = version.source.as_deref().unwrap_or(UNRECORDED);
        let is_ours = is_known_as(&job.import, ours, theirs)
            || version.source.is_none() && *owns_unrecorded.get_or_try_init(|| Box::pin(has_unrecorded(job))).await?;
        if !is_ours {
            return Ok(Some(format!(
                "it was imported from another source, and is kept; if that is the same store, add --same-source {theirs}"
            )));
        }
    }
    Ok(None)
}

/// Reports the imported buckets that the source does not list any more. The import never deletes a bucket.
pub(crate) async fn report_removed_buckets(import: &Import, listed: &BTreeSet<&str>) -> Result<(), Fault> {
    let ours = import.source.address();
    let buckets =
        import.target.document("/", &[]).await.and_then(|body| Element::parse(&body)).map_err(Fault::Target)?;
    for bucket in buckets.items("Buckets") {
        let name = bucket.required("Name").map_err(Fault::Target)?;
        if listed.contains(name) {
            continue;
        }
        let keys = cluster::first_imported(&import.target, name, SEARCHED_PAGES_MAX).await?;
        let imported = keys.iter().flat_map(|key| &key.versions).filter(|version| version.source_version_id.is_some());
        let mut sources = imported.map(|version| version.source.as_deref());
        if sources.any(|theirs| theirs.is_none_or(|theirs| is_known_as(import, &ours, theirs))) {
            let message = "it was imported, but the source does not list it; delete it in Entangle, or select buckets with --bucket";
            import.findings.add(Severity::Skipped, "bucket_not_in_source", name, message);
        }
    }
    Ok(())
}

/// Whether a version with the source `theirs` came from the source `ours`.
pub(crate) fn is_known_as(import: &Import, ours: &str, theirs: &str) -> bool {
    is_same(ours, theirs) || import.options.same_source.iter().any(|alias| is_same(alias, theirs))
}

fn is_same(a: &str, b: &str) -> bool {
    match (a.split_once('@'), b.split_once('@')) {
        (Some((_, a_created)), Some((_, b_created))) => a_created == b_created,
        _ => a.split('@').next() == b.split('@').next(),
    }
}

/// Whether the source still has one of the versions without a name, with the same key, ID, date, size and ETag.
async fn has_unrecorded(job: &Job) -> Result<bool, Fault> {
    let mut listing = job.listing();
    while let Some(mut page) = listing.page().await? {
        while !page.is_empty() {
            let names = page.iter().take(LOOKUP_KEYS_MAX).map(|listed| listed.key.clone()).collect();
            let states = cluster::look_up(job, names).await?;
            for (source, state) in page.drain(..states.len()).zip(&states) {
                let mut matched = Plan::of(&source.versions, state).matched.into_iter();
                if matched.any(|(listed, copy)| copy.source.is_none() && plan::difference(listed, copy).is_none()) {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::is_same;

    #[test]
    fn the_creation_time_decides_where_both_names_have_one() {
        assert!(is_same("a:1", "a:1") && is_same("a:1@5", "proxy@5") && is_same("a:1@5", "a:1"));
        assert!(!is_same("a:1", "a:2") && !is_same("a:1@5", "a:1@6") && !is_same("a:1@5", "b:1"));
    }
}
