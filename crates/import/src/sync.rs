//! The first pass for one key: adds its new versions, oldest first, and updates the tags and locks of the others.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::import::{Change, KEY_VERSIONS_MAX, KeyState, Version};
use types::limits::KEY_LEN_MAX;

use crate::job::Job;
use crate::listing::Listed;
use crate::plan::Plan;
use crate::store::Fault;
use crate::walk::Pair;
use crate::{Severity, cluster, copy, details};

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
        if plan.is_local {
            self.report_local(&plan, state);
        } else {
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
        let mut current = state.versions.first().map(|version| version.order.clone());
        for &listed in &plan.new {
            if self.is_done(listed) {
                continue;
            }
            self.job.import.pace_version().await;
            let result = copy::version(self.job, self.key, listed, current.as_deref()).await.map(|order| {
                current = Some(order);
                self.job.count(|counts| {
                    counts.copied += 1;
                    counts.copied_bytes += listed.size;
                });
            });
            self.finish(listed, result)?;
        }
        Ok(())
    }

    async fn update(&self, listed: &Listed, version: &Version) -> Result<(), Fault> {
        let job = self.job;
        let attributes = if listed.marker {
            version.attributes.clone()
        } else {
            details::attributes(job, self.key, listed, None).await?
        };
        if attributes == version.attributes {
            job.count(|counts| counts.unchanged += 1);
        } else if version.changed {
            let message = format!("version {}: its tags or locks were changed in Entangle, and are kept", listed.id);
            job.report(Severity::Note, "kept_local", self.key, message);
        } else {
            if !job.import.options.dry_run {
                job.import.pace_version().await;
                let change = Change::Update { key: self.key.to_owned(), order: version.order.clone(), attributes };
                cluster::change(job, &change).await?;
            }
            job.count(|counts| counts.updated += 1);
        }
        Ok(())
    }

    fn report_local(&self, plan: &Plan<'_>, state: &KeyState) {
        let never_imported = plan
            .missing()
            .filter(|listed| state.removed_until_ms.is_none_or(|until| listed.modified_ms > until))
            .count();
        if never_imported > 0 {
            let message = format!(
                "it was written, changed or deleted in Entangle, so {never_imported} version(s) of the source are not copied"
            );
            self.job.report(Severity::Skipped, "conflict", self.key, message);
        } else if plan.missing().next().is_some() {
            let message = "it was replaced or deleted in Entangle after its import, and stays so";
            self.job.report(Severity::Note, "kept_local", self.key, message);
        }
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
