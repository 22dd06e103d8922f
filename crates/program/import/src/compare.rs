//! The second pass for one key: removes stale versions if that was asked for, and compares the two sides.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::import::{KeyState, Version};
use client::Request;
use client::xml::Element;
use http::Method;

use crate::job::Job;
use crate::listing::{Listed, NULL};
use crate::plan::{self, Plan};
use crate::store::{Fault, retry};
use crate::walk::Pair;
use crate::{Comparison, Mapping, Severity, attributes, cluster, copy, details, provenance, sync};

/// Compares a key. A dry run reports the differences that the run would leave.
pub(crate) async fn key(job: Arc<Job>, mut pair: Pair) -> Result<(), Fault> {
    let is_listed = !pair.source.versions.is_empty();
    let is_doubtful = !is_listed || !Plan::of(&pair.source.versions, &pair.state).stale.is_empty();
    if (is_doubtful || pair.has_doubtful_etag()) && sync::exceeded_limit(&pair).is_none() {
        job.import.pace_version().await;
        pair.refresh(&job).await?;
    }
    if let Some(message) = sync::exceeded_limit(&pair) {
        // The first pass has reported the keys of the listing.
        if !is_listed {
            job.report(Severity::Skipped, "over_limit", &pair.source.key, message);
        }
        return Ok(());
    }
    let (key, plan) = (pair.source.key.as_str(), Plan::of(&pair.source.versions, &pair.state));
    let surplus = plan.surplus();
    // A store that does not list in byte order has this key elsewhere in its listing.
    if !is_listed && surplus.is_empty() && plan.missing().next().is_none() {
        return Ok(());
    }
    let mut removed = BTreeSet::new();
    if plan.is_local {
        report_local(&job, &plan, &pair.state);
    } else if let Some(message) = provenance::foreign(&job, &surplus).await? {
        if plan.missing().next().is_some() {
            job.mark_incomplete();
        }
        job.report(Severity::Skipped, "other_source", key, message);
    } else {
        removed = remove_surplus(&job, &plan, &pair.state).await?;
        compare_order(&job, &pair, &plan, &removed);
    }
    record_mapping(&job, &pair.state, &removed);
    for (listed, version) in plan.matched {
        if version.changed && !version.marker {
            Box::pin(report_acl(&job, key, listed, version)).await?;
        }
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
        job.count(|counts| counts.compared += u64::from(!job.import.options.dry_run));
    }
    Ok(())
}

/// Reports how a key that clients have changed in Entangle differs from the source.
fn report_local(job: &Job, plan: &Plan<'_>, state: &KeyState) {
    let report = |code, message: &str| job.report(Severity::Skipped, code, &state.key, message);
    let never_imported =
        plan.missing().filter(|listed| state.removed_until_ms.is_none_or(|until| listed.modified_ms > until)).count();
    let is_overwritten = state.versions.first().is_some_and(|current| current.source_version_id.is_none());
    if never_imported > 0 {
        let message = format!(
            "it was written, changed or deleted in Entangle, so {never_imported} version(s) of the source are not copied"
        );
        job.mark_incomplete();
        report("conflict", &message);
    } else if plan.missing().next().is_some() || is_overwritten {
        report(
            "kept_local",
            "it was replaced, deleted or rolled back in Entangle after its import, and stays so; to start again, delete the bucket in Entangle",
        );
    } else if !plan.surplus().is_empty() {
        report("kept_local", "it was changed in Entangle, so it keeps versions that the source does not list");
    }
}

/// Copies are private, so only a version that a client has changed can have an ACL.
async fn report_acl(job: &Job, key: &str, listed: &Listed, version: &Version) -> Result<(), Fault> {
    let query = [("acl", ""), ("versionId", version.version_id.as_str())];
    let acl = job.import.target.document(&job.path(key), &query).await.map_err(Fault::Target)?;
    if attributes::grants_to_others(&Element::parse(&acl).map_err(Fault::Target)?) {
        let message = format!("version {}: it has an ACL from Entangle that grants access to others", listed.id);
        job.report(Severity::Skipped, "kept_local", key, message);
    }
    Ok(())
}

/// Removes or reports the versions that the source does not list. Returns the order keys of those that are removed.
async fn remove_surplus<'a>(job: &Job, plan: &Plan<'a>, state: &KeyState) -> Result<BTreeSet<&'a str>, Fault> {
    let (key, mut removed) = (state.key.as_str(), BTreeSet::new());
    let planned = if job.import.options.dry_run { plan.new.as_slice() } else { &[] };
    for &version in &plan.stale {
        let id = version.source_version_id.as_deref().unwrap_or_default();
        // The source would serve its other version `null`, which is reported as missing.
        if id == NULL && plan.passed.iter().any(|listed| listed.id == NULL) {
            continue;
        }
        let report = |code, message: &str| job.report(Severity::Skipped, code, key, format!("version {id}: {message}"));
        // A version that the source has changed in place still exists there. Its old copy may go once it has a new one.
        let mut copied = plan.matched.iter().map(|(listed, _)| listed).chain(planned);
        let is_outdated = copied.any(|listed| listed.id == id);
        if !is_outdated && details::existence(job, key, id).await.known().map_err(Fault::Source)?.is_some() {
            report("not_listed", "the source serves it but does not list it, so its copy is kept and not compared");
        } else if version.changed {
            report("kept_local", "the source no longer has it, but it was changed in Entangle");
        } else if !job.import.options.delete {
            let what = if is_outdated { "has changed it since this copy" } else { "no longer has it" };
            report("not_in_source", &format!("the source {what}; --delete removes the copy"));
        } else {
            match cluster::amend(job, key, version, None).await {
                Ok(()) => {
                    job.count(|counts| counts.deleted += 1);
                    removed.insert(version.order.as_str());
                }
                Err(Fault::Unsupported(code, message)) => report(code, &message),
                Err(Fault::Changed) => report("kept_local", "the key has just changed in Entangle"),
                Err(fault) => return Err(fault),
            }
        }
    }
    let is_up_to_date = plan.new.is_empty() && removed.len() == plan.stale.len();
    for &placeholder in &plan.placeholders {
        if is_up_to_date {
            cluster::amend(job, key, placeholder, None).await?;
            removed.insert(placeholder.order.as_str());
        }
    }
    Ok(removed)
}

fn record_mapping(job: &Job, state: &KeyState, removed: &BTreeSet<&str>) {
    let Some(observer) = &job.import.mapping else { return };
    for version in state.versions.iter().filter(|version| !removed.contains(version.order.as_str())) {
        if let Some(source_version_id) = version.source_version_id.as_deref().filter(|id| *id != plan::PLACEHOLDER) {
            observer(&Mapping {
                bucket: &job.bucket,
                key: &state.key,
                source_version_id,
                version_id: &version.version_id,
            });
        }
    }
}

fn compare_order(job: &Job, Pair { source, state }: &Pair, plan: &Plan<'_>, removed: &BTreeSet<&str>) {
    let report = |code, message: String| job.report(Severity::Different, code, &source.key, message);
    for listed in plan.missing().filter(|_| !job.import.options.dry_run) {
        report("missing", format!("version {} is not in Entangle; if the source is in use, run again", listed.id));
    }
    if plan.is_reordered {
        report("different", "its versions have another order".to_owned());
    }
    let current = state.versions.iter().find(|version| !removed.contains(version.order.as_str()));
    let is_stale = current.is_some_and(|current| plan.stale.iter().any(|stale| stale.order == current.order));
    if is_stale && plan.new.is_empty() && source.versions.first().is_some_and(|latest| !latest.marker) {
        report("different", "a version that the source no longer has hides the current one".to_owned());
    }
}

/// The first property in which a version differs.
async fn compare_version(job: &Job, key: &str, listed: &Listed, version: &Version) -> Result<Option<String>, Fault> {
    if let Some(what) = plan::difference(listed, version) {
        return Ok(Some(what.to_owned()));
    }
    if listed.marker || job.import.options.dry_run {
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
    let compares_attributes = !version.changed && (attributes::are_listed(job, listed) || reads_all);
    let ours = &version.attributes;
    if compares_attributes && attributes::of_imported(job, key, listed, ours, !reads_all).await? != *ours {
        return Ok(Some("tags or locks".to_owned()));
    }
    if !reads_all {
        return Ok(None);
    }
    job.import.pace_version().await;
    if job.survey.reads_acls
        && attributes::is_shared(&job.import.source, details::request(job, key, &listed.id)).await?
    {
        let message = format!("version {}: its ACL grants access to others, but the copy is private", listed.id);
        job.report(Severity::Skipped, "object_acl", key, message);
    }
    let _stream = copy::stream_permit(job, listed.size).await;
    retry(|| compare_content(job, key, listed, version)).await
}

async fn compare_content(job: &Job, key: &str, listed: &Listed, version: &Version) -> Result<Option<String>, Fault> {
    let mut theirs =
        details::open(job, details::request(job, key, &listed.id), listed).await.map_err(Fault::of_read)?;
    let request = Request::new(Method::GET, job.path(key)).query("versionId", &version.version_id);
    let mut ours = job.import.target.client().send_ok(details::with_checksum(request)).await.map_err(Fault::Target)?;
    // Release 0.3.0 stored damaged bytes, without their checksum. The source may still serve the same damage.
    let is_unproven = version.etag_unverified && !copy::share_checksum(&theirs.headers, &ours.headers);
    if is_unproven && !listed.etag.contains('-') && copy::is_etag_binding(job, listed, &theirs.headers) {
        return Ok(Some("bytes, which contradict its ETag".to_owned()));
    }
    let [expected, found] = [&theirs.headers, &ours.headers].map(details::comparable_headers);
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
