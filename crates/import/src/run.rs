//! The steps of an import: users, and then for each bucket its creation, the copy, the comparison and its settings.

use std::sync::Arc;

use client::{Error, Request};
use http::Method;
use serde::Serialize;

use crate::identities::{self, Export};
use crate::job::Job;
use crate::store::{Fault, Transient as _, retry};
use crate::walk::{Keys, walk};
use crate::xml::Element;
use crate::{Counts, Import, Phase, Severity, Source, Summary, cluster, compare, settings, sync};

/// Buckets that a source may list.
const BUCKETS_MAX: usize = 100_000;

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
pub async fn run(import: &Arc<Import>, users: Option<&Export>) -> Result<Report, ImportError> {
    let dry_run = import.options.dry_run;
    cluster::probe(&import.target).await.map_err(ImportError::Target)?;
    let names = bucket_names(&import.source, &import.options.buckets).await?;
    // Bucket policies may name the users' keys.
    let users = match users {
        Some(export) => Some(Box::pin(identities::import(export, &import.target, dry_run, &import.findings)).await),
        None => None,
    };
    let (mut buckets, total) = (Vec::new(), names.len());
    for name in names {
        {
            let mut progress = import.progress.lock();
            progress.bucket.clone_from(&name);
            (progress.position, progress.phase) = ((buckets.len() + 1, total), Phase::Copy);
            progress.counts = Counts::default();
        }
        match Box::pin(bucket(import, &name)).await {
            Ok(()) => {}
            Err(Fault::Source(error)) if is_outage(&error) => return Err(ImportError::Source(error)),
            Err(Fault::Target(error)) if is_outage(&error) => return Err(ImportError::Target(error)),
            Err(fault) => import.findings.add(Severity::Failed, "bucket_failed", &name, format!("incomplete: {fault}")),
        }
        buckets.push(BucketReport { name, counts: import.progress().counts });
    }
    Ok(Report { dry_run, buckets, users, findings: import.findings.summary() })
}

/// A store that still responds may fail for one bucket only.
fn is_outage(error: &Error) -> bool {
    error.is_transient() && !matches!(error, Error::Refused(refused) if refused.status == 500)
}

async fn bucket(import: &Arc<Import>, name: &str) -> Result<(), Fault> {
    let Import { source, target, options, findings, .. } = &**import;
    let mut settings =
        settings::Bucket { source, target, name, dry_run: options.dry_run, switch_over: false, findings };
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
    let job = Arc::new(Job { import: Arc::clone(import), bucket: name.to_owned(), prepared });
    if !options.dry_run {
        cluster::abort_leftovers(&job).await?;
    }
    // Nothing is deleted unless this pass has listed the source to its end.
    let copied = walk(&job, Keys::Listed, sync::key).await?;
    import.progress.lock().phase = Phase::Compare;
    let compared = if prepared.exists { walk(&job, Keys::ListedAndImported, compare::key).await?.failed } else { 0 };
    if copied.may_have_acls {
        let message =
            "ACLs of single objects are not read, so the copies are private; grant access with a bucket policy";
        findings.add(Severity::Note, "object_acls", name, message);
    }
    report_uploads(&job).await;
    let is_complete = copied.failed + compared + import.progress().counts.differences == 0;
    settings.switch_over = options.switch_over && is_complete;
    if options.switch_over && !is_complete {
        let message =
            "the bucket is not switched over, because its copy is incomplete; resolve the findings and run again";
        findings.add(Severity::Skipped, "not_switched_over", name, message);
    }
    settings::finish(&settings).await;
    Ok(())
}

/// S3 offers no way to read the parts of an unfinished upload. A store that cannot list uploads has none to report.
async fn report_uploads(job: &Job) {
    let listed =
        job.import.source.document(&format!("/{}", job.bucket), &[("uploads", ""), ("max-uploads", "1")]).await;
    if listed.is_ok_and(|body| Element::parse(&body).is_ok_and(|root| root.child("Upload").is_some())) {
        let message = "it has unfinished multipart uploads, which cannot be copied; finish them and run again";
        job.import.findings.add(Severity::Note, "unfinished_uploads", &job.bucket, message);
    }
}

async fn bucket_names(source: &Source, named: &[String]) -> Result<Vec<String>, ImportError> {
    if named.is_empty() {
        return all_buckets(source).await.map_err(|fault| match fault {
            Fault::Source(error) => ImportError::Source(error),
            other => ImportError::Source(Error::Unexpected(other.to_string())),
        });
    }
    let mut names: Vec<String> = Vec::new();
    for name in named {
        match retry(|| source.head(Request::new(Method::HEAD, format!("/{name}")))).await {
            Err(Error::Refused(refused)) if refused.status == 404 => {
                return Err(ImportError::NoSuchBucket(name.clone()));
            }
            Err(error) => return Err(ImportError::Source(error)),
            Ok(_) if names.contains(name) => {}
            Ok(_) => names.push(name.clone()),
        }
    }
    Ok(names)
}

async fn all_buckets(source: &Source) -> Result<Vec<String>, Fault> {
    let (mut names, mut token) = (Vec::new(), None::<String>);
    loop {
        let query: Vec<(&str, &str)> = token.iter().map(|token| ("continuation-token", token.as_str())).collect();
        let root = Element::parse(&source.document("/", &query).await.map_err(Fault::Source)?)?;
        if root.name != "ListAllMyBucketsResult" {
            return Err(Fault::malformed("it is not a list of buckets; name the S3 port of the source"));
        }
        for bucket in root.items("Buckets") {
            names.push(bucket.required("Name")?.to_owned());
        }
        match root.value("ContinuationToken") {
            None => return Ok(names),
            Some(next) if token.as_deref() == Some(next) || names.len() > BUCKETS_MAX => {
                return Err(Fault::malformed("the list of buckets does not end"));
            }
            Some(next) => token = Some(next.to_owned()),
        }
    }
}
