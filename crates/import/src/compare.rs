//! The second pass for one key: removes stale versions if that was asked for, and compares the two sides.

use std::sync::Arc;

use api::import::{Change, Version};
use client::{Request, Response};
use http::Method;

use crate::job::Job;
use crate::listing::Listed;
use crate::plan::{self, Plan};
use crate::store::{Fault, retry};
use crate::walk::Pair;
use crate::{Comparison, Mapping, Severity, cluster, copy, details, sync};

/// Compares a key. A dry run only looks for stale versions.
pub(crate) async fn key(job: Arc<Job>, mut pair: Pair) -> Result<(), Fault> {
    if sync::exceeded_limit(&pair).is_some() {
        return Ok(());
    }
    // No version counts as gone before the source has confirmed that in a listing of this key alone.
    if has_stale(&pair) || pair.has_doubtful_etag() {
        let was_listed = !pair.source.versions.is_empty();
        job.import.pace_version().await;
        pair.refresh(&job).await?;
        if !was_listed && !pair.source.versions.is_empty() || sync::exceeded_limit(&pair).is_some() {
            return Ok(());
        }
        if handle_stale(&job, &pair).await? {
            pair.state = cluster::state(&job, &pair.source.key).await?;
        }
    }
    if job.import.options.dry_run {
        return Ok(());
    }
    let (key, plan) = (pair.source.key.as_str(), Plan::of(&pair.source.versions, &pair.state));
    record_mapping(&job, &pair);
    // The first pass has reported what a local write keeps out.
    if !plan.is_local {
        compare_order(&job, &pair, &plan);
    }
    for (listed, version) in plan.matched {
        match compare_version(&job, key, listed, version).await {
            Ok(None) => {}
            Ok(Some(what)) => {
                job.report(
                    Severity::Different,
                    "different",
                    key,
                    format!("version {} differs in its {what}", listed.id),
                );
            }
            Err(Fault::Changed) => {
                job.report(Severity::Different, "different", key, format!("version {} has just changed", listed.id));
            }
            Err(fault) => return Err(fault),
        }
        job.count(|counts| counts.compared += 1);
    }
    Ok(())
}

fn has_stale(pair: &Pair) -> bool {
    let plan = Plan::of(&pair.source.versions, &pair.state);
    !plan.stale.is_empty() && !plan.is_local
}

/// Removes or reports the stale versions. Returns whether it tried to remove one.
async fn handle_stale(job: &Job, Pair { source, state }: &Pair) -> Result<bool, Fault> {
    let (options, plan) = (&job.import.options, Plan::of(&source.versions, state));
    let (key, mut has_written) = (source.key.as_str(), false);
    if plan.is_local {
        return Ok(false);
    }
    for version in plan.stale {
        let id = version.source_version_id.as_deref().unwrap_or_default();
        let report =
            |severity, code, message: &str| job.report(severity, code, key, format!("version {id}: {message}"));
        if version.changed {
            report(Severity::Note, "kept_local", "the source no longer has it, but it was changed in Entangle");
        } else if !options.delete {
            report(Severity::Note, "not_in_source", "the source no longer has it; --delete removes it");
        } else if options.dry_run {
            job.count(|counts| counts.deleted += 1);
        } else {
            has_written = true;
            match cluster::change(job, &Change::Remove { key: key.to_owned(), order: version.order.clone() }).await {
                Ok(_) => job.count(|counts| counts.deleted += 1),
                Err(Fault::Unsupported(code, message)) => report(Severity::Skipped, code, &message),
                Err(Fault::Changed) => report(Severity::Note, "kept_local", "the key has just changed in Entangle"),
                Err(fault) => return Err(fault),
            }
        }
    }
    Ok(has_written)
}

fn record_mapping(job: &Job, Pair { state, .. }: &Pair) {
    let Some(observer) = &job.import.mapping else { return };
    for version in &state.versions {
        if let Some(source_version_id) = &version.source_version_id {
            observer(&Mapping {
                bucket: &job.bucket,
                key: &state.key,
                source_version_id,
                version_id: &version.version_id,
            });
        }
    }
}

fn compare_order(job: &Job, Pair { source, state }: &Pair, plan: &Plan<'_>) {
    let report = |code, message: String| job.report(Severity::Different, code, &source.key, message);
    for listed in plan.missing() {
        report("missing", format!("version {} is not in Entangle; if the source is in use, run again", listed.id));
    }
    if plan.is_reordered {
        report("different", "its versions have another order".to_owned());
    }
    let current = state.versions.first();
    let is_stale = current.is_some_and(|current| plan.stale.last().is_some_and(|stale| stale.order == current.order));
    if is_stale && plan.new.is_empty() && source.versions.first().is_some_and(|latest| !latest.marker) {
        report("different", "a version that the source no longer has hides the current one".to_owned());
    }
}

/// The first property in which a version differs.
async fn compare_version(job: &Job, key: &str, listed: &Listed, version: &Version) -> Result<Option<String>, Fault> {
    if let Some(what) = plan::difference(listed, version) {
        return Ok(Some(what.to_owned()));
    }
    if listed.marker {
        return Ok(None);
    }
    let reads_all = job.import.options.comparison == Comparison::Bytes;
    if version.etag_unverified && !reads_all {
        let message = format!(
            "version {}: its ETag is kept, but could not be computed from the bytes and parts; --compare bytes checks them",
            listed.id
        );
        job.report(Severity::Note, "etag_unverified", key, message);
    }
    let is_listed = listed.tags.is_some() && (listed.locks.is_some() || !job.prepared.locked);
    let compares_attributes = !version.changed && (is_listed || reads_all);
    if compares_attributes && details::attributes(job, key, listed, None).await? != version.attributes {
        return Ok(Some("tags or locks".to_owned()));
    }
    if !reads_all {
        return Ok(None);
    }
    job.import.pace_version().await;
    let _stream = copy::stream_permit(job, listed.size).await;
    retry(|| compare_content(job, key, listed, version)).await
}

async fn compare_content(job: &Job, key: &str, listed: &Listed, version: &Version) -> Result<Option<String>, Fault> {
    let mut theirs = job.import.source.open(details::request(job, key, listed)).await.map_err(Fault::of_read)?;
    let request = Request::new(Method::GET, job.path(key)).query("versionId", &version.version_id);
    let mut ours = job.import.target.client().send_ok(request).await.map_err(Fault::Target)?;
    let [expected, found] = [&theirs, &ours].map(|response: &Response| details::comparable_headers(&response.headers));
    if let Some(name) = expected.keys().chain(found.keys()).find(|name| expected.get(*name) != found.get(*name)) {
        return Ok(Some(format!("header {name}")));
    }
    // Both bodies are read in step, so that neither connection is idle for long.
    let mut pending = bytes::Bytes::new();
    while let Some(mut piece) = theirs.chunk().await.map_err(Fault::Source)? {
        job.import.pace_bytes(piece.len()).await;
        while !piece.is_empty() {
            if pending.is_empty() {
                let Some(next) = ours.chunk().await.map_err(Fault::Target)? else {
                    return Ok(Some("bytes".to_owned()));
                };
                pending = next;
            }
            let len = piece.len().min(pending.len());
            if piece.split_to(len) != pending.split_to(len) {
                return Ok(Some("bytes".to_owned()));
            }
        }
    }
    let is_longer = !pending.is_empty() || ours.chunk().await.map_err(Fault::Target)?.is_some();
    Ok(is_longer.then(|| "bytes".to_owned()))
}
