//! The first pass for one key: adds its new versions, oldest first, and updates the tags and locks of the others.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::import::{KEY_VERSIONS_MAX, KeyState, Version};
use types::limits::KEY_LEN_MAX;

use crate::job::Job;
use crate::listing::Listed;
use crate::plan::{PLACEHOLDER, Plan};
use crate::store::Fault;
use crate::walk::Pair;
use crate::{Comparison, Severity, attributes, cluster, copy, provenance};

/// How often a key is read again after it has changed under the import.
const ROUNDS_MAX: usize = 4;

/// Brings a key up to date.
pub(crate) async fn key(job: Arc<Job>, mut pair: Pair) -> Result<(), Fault> {
    let may_be_cut = pair.source.is_split && Plan::of(&pair.source.versions, &pair.state).missing().next().is_some();
    if may_be_cut || pair.has_doubtful_etag() {
        pair.refresh(&job).await?;
    }
    let (key, listed) = (pair.source.key.clone(), pair.source.versions.len());
    job.count(|counts| counts.versions += listed as u64);
    if let Some(message) = exceeded_limit(&pair) {
        job.mark_incomplete();
        job.report(Severity::Skipped, "over_limit", &key, message);
        return Ok(());
    }
    let mut round = Round { job: &job, key: &key, done: BTreeSet::new() };
    for _ in 0..ROUNDS_MAX {
        match round.run(&pair).await {
            Err(Fault::Changed) => pair.refresh(&job).await?,
            result => return result,
        }
    }
    job.report(Severity::Failed, "changing", &key, "it kept changing while it was read; run the import again");
    Ok(())
}

/// Why a key cannot be imported at all.
pub(crate) fn exceeded_limit(Pair { source, state }: &Pair) -> Option<String> {
    if source.key.len() > KEY_LEN_MAX {
        return Some(format!("the key is longer than {KEY_LEN_MAX} bytes"));
    }
    let has_too_many = source.versions.len() > KEY_VERSIONS_MAX || state.truncated;
    has_too_many.then(|| format!("it has more than {KEY_VERSIONS_MAX} versions; expire old versions in the source"))
}

struct Round<'a> {
    job: &'a Job,
    key: &'a str,
    /// The versions that an earlier round has counted or reported, by ID and date.
    done: BTreeSet<(String, u64)>,
}

impl Round<'_> {
    async fn run(&mut self, Pair { source, state }: &Pair) -> Result<(), Fault> {
        let plan = Plan::of(&source.versions, state);
        // The comparison reports the keys that are left alone.
        if !plan.is_local && provenance::foreign(self.job, &plan.surplus()).await?.is_none() {
            self.add(&plan, state).await?;
        }
        for (listed, version) in plan.matched {
            if !self.is_done(listed) {
                let result = self.update(listed, version).await;
                self.finish(listed, result)?;
            }
        }
        Ok(())
    }

    /// A failure ends the key, because a version that is left out cannot be added later.
    async fn add(&mut self, plan: &Plan<'_>, state: &KeyState) -> Result<(), Fault> {
        for &listed in &plan.passed {
            if !self.is_done(listed) {
                let message = "it is older than a version that is already imported, and cannot be inserted below it";
                self.finish(listed, Err(Fault::Unsupported("out_of_order", message.to_owned())))?;
            }
        }
        let job = self.job;
        let mut current = state.versions.first().map(|version| (version.order.clone(), version.marker));
        let mut has_newest = true;
        for &listed in &plan.new {
            has_newest = false;
            if self.is_done(listed) {
                continue;
            }
            job.import.pace_version().await;
            let follows = current.as_ref().map(|(order, _)| order.as_str());
            match copy::version(job, self.key, listed, follows).await {
                Ok(order) => {
                    (current, has_newest) = (Some((order, listed.marker)), true);
                    job.count(|counts| {
                        counts.copied += 1;
                        counts.copied_bytes += listed.size;
                    });
                    self.finish(listed, Ok(()))?;
                }
                Err(Fault::Unsupported(copy::ARCHIVED, reason)) if !job.import.options.skip_archived => {
                    let message = format!(
                        "version {}: {reason}, and any newer versions wait for it; restore it in the source, or leave it out with --skip-archived",
                        listed.id
                    );
                    job.report(Severity::Skipped, copy::ARCHIVED, self.key, message);
                    break;
                }
                Err(fault) => self.finish(listed, Err(fault))?,
            }
        }
        match (plan.new.last(), current) {
            (Some(newest), Some((order, false))) if !has_newest => self.hide_superseded(newest, &order).await,
            _ => Ok(()),
        }
    }

    /// Keeps clients from reading an old version as the current one.
    async fn hide_superseded(&self, newest: &Listed, current: &str) -> Result<(), Fault> {
        let message = if self.job.survey.versioned {
            let (id, modified_ms) = (PLACEHOLDER.to_owned(), newest.modified_ms);
            let marker = Listed { id, marker: true, modified_ms, ..Listed::default() };
            copy::version(self.job, self.key, &marker, Some(current)).await?;
            "its current version is not imported, so a delete marker hides the older ones"
        } else {
            "the object that replaced it in the source is not imported, so Entangle still serves the earlier copy"
        };
        self.job.report(Severity::Skipped, "superseded", self.key, message);
        Ok(())
    }

    async fn update(&self, listed: &Listed, version: &Version) -> Result<(), Fault> {
        let (job, options) = (self.job, &self.job.import.options);
        let wanted = if listed.marker {
            version.attributes.clone()
        } else if options.skip_unchanged && !attributes::are_listed(job, listed) {
            job.count(|counts| counts.not_compared += 1);
            version.attributes.clone()
        } else {
            // What the comparison of bytes would find, this pass must be able to correct.
            let trusts_listing = options.comparison == Comparison::Listing;
            attributes::of_imported(job, self.key, listed, &version.attributes, trusts_listing).await?
        };
        if wanted == version.attributes {
            job.count(|counts| counts.unchanged += 1);
            return Ok(());
        }
        if version.changed {
            let message = "its tags or locks were changed in Entangle, and are kept";
            return Err(Fault::Unsupported("kept_local", message.to_owned()));
        }
        if let Some(message) = provenance::foreign(job, &[version]).await? {
            return Err(Fault::Unsupported("other_source", message));
        }
        job.import.pace_version().await;
        cluster::amend(job, self.key, version, Some(wanted)).await?;
        job.count(|counts| counts.updated += 1);
        Ok(())
    }

    fn is_done(&self, listed: &Listed) -> bool {
        self.done.contains(&(listed.id.clone(), listed.modified_ms))
    }

    /// Reports a version that can never be imported, and passes other faults on.
    fn finish(&mut self, listed: &Listed, result: Result<(), Fault>) -> Result<(), Fault> {
        match result {
            Err(Fault::Unsupported(code, message)) => {
                self.job.report(Severity::Skipped, code, self.key, format!("version {}: {message}", listed.id));
            }
            result => result?,
        }
        self.done.insert((listed.id.clone(), listed.modified_ms));
        Ok(())
    }
}
