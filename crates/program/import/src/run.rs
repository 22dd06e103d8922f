//! The steps of an import: the survey, users, and then for each bucket its creation, the copy, the comparison and its settings.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use client::Error;
use client::xml::Element;
use serde::Serialize;

use crate::fact::Fact;
use crate::identities::{self, Export};
use crate::job::Job;
use crate::provenance::{self, Provenance};
use crate::store::{Fault, Transient as _, is_expired};
use crate::survey::{self, Survey};
use crate::walk::{Keys, walk};
use crate::{Counts, Import, Phase, Severity, Summary, cluster, compare, settings, sync};

/// What a run did.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Nothing was written.
    pub dry_run: bool,
    /// The buckets, in the order of their import.
    pub buckets: Vec<BucketReport>,
    /// The users, if an export was given.
    pub users: Option<identities::Summary>,
    /// What could not be carried over.
    #[serde(flatten)]
    pub findings: Summary,
}

/// What a run did to a bucket.
#[derive(Debug, Serialize)]
pub struct BucketReport {
    /// The bucket.
    pub name: String,
    /// Its counts.
    #[serde(flatten)]
    pub counts: Counts,
}

/// Why a run stopped. What it has copied stays, and the next run continues from there.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The source is unavailable, or refuses the credentials.
    #[error("the source: {0}")]
    Source(Error),
    /// The cluster is unavailable, or does not allow the import.
    #[error("Entangle: {0}")]
    Target(Error),
    /// A bucket that was named does not exist.
    #[error("the source has no bucket {0:?}")]
    NoSuchBucket(String),
}

/// Runs an import to its end.
#[boxed]
pub async fn run(import: &Arc<Import>, users: Option<&Export>) -> Result<Report, ImportError> {
    let dry_run = import.options.dry_run;
    cluster::probe(&import.target).await.map_err(ImportError::Target)?;
    let kms_keys = cluster::kms_keys(&import.target).await.map_err(ImportError::Target)?;
    *import.kms_keys.lock() = kms_keys;
    let mut surveys = Vec::new();
    for bucket in survey::buckets(&import.source, &import.options.buckets).await? {
        let survey = Box::pin(survey::bucket(import, &bucket)).await;
        let survey = unless_failed(import, &bucket.name, "it is not imported", survey)?;
        surveys.push((bucket.name, survey));
    }
    let is_minio = surveys.iter().filter_map(|(_, survey)| survey.as_ref()).any(|survey| survey.is_minio);
    if is_minio && import.options.switch_over && users.is_none() {
        let message = "MinIO's users were neither imported nor compared; name its export with --users";
        import.findings.add(Severity::Note, "users_not_compared", "users", message);
    }
    // Bucket policies may name the users' keys.
    let users = match users {
        Some(export) => Some(Box::pin(identities::import(import, export)).await),
        None => None,
    };
    let (mut buckets, total) = (Vec::new(), surveys.len());
    for (name, survey) in surveys {
        {
            let mut progress = import.progress.lock();
            progress.bucket.clone_from(&name);
            (progress.position, progress.phase) = ((buckets.len() + 1, total), Phase::Copy);
            progress.counts = Counts::default();
        }
        if let Some(survey) = survey {
            let result = Box::pin(bucket(import, &name, survey)).await;
            unless_failed(import, &name, "incomplete", result)?;
        }
        buckets.push(BucketReport { name, counts: import.progress().counts });
    }
    if import.options.buckets.is_empty() {
        let listed = buckets.iter().map(|bucket| bucket.name.as_str()).collect();
        let result = provenance::report_removed_buckets(import, &listed).await;
        unless_failed(import, "*", "it is unknown whether the source has removed buckets", result)?;
    }
    Ok(Report { dry_run, buckets, users, findings: import.findings.summary() })
}

/// Turns the failure of a bucket into a finding, unless every other bucket would fail too.
fn unless_failed<T>(
    import: &Import,
    name: &str,
    effect: &str,
    result: Result<T, Fault>,
) -> Result<Option<T>, ImportError> {
    match result {
        Ok(done) => Ok(Some(done)),
        Err(Fault::Source(error)) if is_outage(&error) => Err(ImportError::Source(error)),
        Err(Fault::Target(error)) if is_outage(&error) => Err(ImportError::Target(error)),
        Err(fault) => {
            import.findings.add(Severity::Failed, "bucket_failed", name, format!("{effect}: {fault}"));
            Ok(None)
        }
    }
}

/// A store that still responds may fail for one bucket only.
fn is_outage(error: &Error) -> bool {
    is_expired(error) || error.is_transient() && !matches!(error, Error::Refused(refused) if refused.status == 500)
}

async fn bucket(import: &Arc<Import>, name: &str, survey: Survey) -> Result<(), Fault> {
    let Import { target, options, findings, .. } = &**import;
    let mut settings = settings::Bucket::new(import, name, &survey);
    let prepared = match settings::prepare(&settings, options.location.as_deref()).await {
        Ok(prepared) => prepared,
        Err(error) => {
            cluster::probe(target).await.map_err(Fault::Target)?;
            if is_outage(&error) {
                return Err(Fault::Source(error));
            }
            findings.add(Severity::Failed, "bucket_failed", name, format!("it is not imported: {error}"));
            return Ok(());
        }
    };
    if (prepared.versioned, prepared.locked) != survey.settings {
        return Err(Fault::malformed("the bucket's versioning or object lock differed between two reads; run again"));
    }
    let is_recorded = !prepared.exists || cluster::records_sources(target, name).await?;
    let provenance = Provenance::new(survey.source_name.clone(), is_recorded);
    let job = Arc::new(Job::new(import, name, prepared, survey, provenance));
    provenance::admit(&job).await?;
    settings.job = Some(Arc::clone(&job));
    let copied = match objects(&job).await {
        Err(fault) if matches!(&fault, Fault::Source(error) | Fault::Target(error) if is_outage(error)) => {
            return Err(fault);
        }
        copied => copied,
    };
    let is_complete = matches!(copied, Ok(true));
    settings.switch_over = options.switch_over && is_complete;
    if options.switch_over && !is_complete {
        let message =
            "the bucket is not switched over, because its copy is incomplete; resolve the findings and run again";
        findings.add(Severity::Skipped, "not_switched_over", name, message);
    }
    settings::finish(&settings).await;
    copied.map(drop)
}

/// Copies and compares the objects. Returns whether all versions were listed, and no key failed, differs or lacks versions.
async fn objects(job: &Arc<Job>) -> Result<bool, Fault> {
    let import = &job.import;
    if !import.options.dry_run {
        cluster::abort_leftovers(job).await?;
    }
    // Nothing is deleted unless this pass has listed the source to its end.
    let mut failed = walk(job, Keys::Listed, sync::key).await?;
    import.progress.lock().phase = Phase::Compare;
    if job.prepared.exists {
        failed += walk(job, Keys::ListedAndImported, compare::key).await?;
    }
    let Counts { not_compared, differences, .. } = import.progress().counts;
    if not_compared > 0 {
        let message = format!(
            "--skip-unchanged: the tags, retention and legal holds of {not_compared} unchanged version(s) were not compared"
        );
        import.findings.add(Severity::Note, "not_compared", &job.bucket, message);
    }
    report_uploads(job).await;
    Ok(failed + differences == 0 && !job.is_incomplete() && job.survey.versioned == job.prepared.versioned)
}

/// S3 offers no way to read the parts of an unfinished upload.
async fn report_uploads(job: &Job) {
    let listed =
        job.import.source.document(&format!("/{}", job.bucket), &[("uploads", ""), ("max-uploads", "1")]).await;
    let message = match Fact::of_setting(listed) {
        Fact::Present(body) if Element::parse(&body).is_ok_and(|root| root.child("Upload").is_some()) => {
            "it has unfinished multipart uploads, which cannot be copied; finish them and run again".to_owned()
        }
        Fact::Unknown(error) => format!("it may have unfinished multipart uploads, which cannot be copied: {error}"),
        Fact::Present(_) | Fact::Absent => return,
    };
    job.import.findings.add(Severity::Note, "unfinished_uploads", &job.bucket, message);
}
