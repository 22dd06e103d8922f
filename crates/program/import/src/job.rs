//! What the tasks of an import share: options, rate limits and counters.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::kms::KmsKey;
use node::pacing::RateLimit;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::listing::Listing;
use crate::provenance::Provenance;
use crate::settings::{Choices, Prepared};
use crate::survey::Survey;
use crate::{Findings, Severity, Source, Target};

/// A transfer waits for this many bytes of the rate limit at a time, so that no other transfer stalls for long.
pub(crate) const PACED_LEN: usize = 64 << 10;

/// What to import, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// The buckets; empty for all.
    pub buckets: Vec<String>,
    /// The location of the buckets that the import creates.
    pub location: Option<String>,
    /// Write nothing, and report what would be done.
    pub dry_run: bool,
    /// Remove imported versions that the source no longer has.
    pub delete: bool,
    /// This is the last run: apply the settings that would disturb later ones.
    pub switch_over: bool,
    /// How bucket settings and keys are treated.
    pub settings: Choices,
    /// What the final comparison reads.
    pub comparison: Comparison,
    /// Do not request the tags and locks of versions that the listing shows as unchanged.
    pub skip_unchanged: bool,
    /// Leave out archived versions, and copy the newer versions of their keys.
    pub skip_archived: bool,
    /// Copy a version whose ETag looks like an MD5 sum, but is not that of its bytes.
    pub accept_etag_mismatch: bool,
    /// Other names under which earlier runs recorded this source.
    pub same_source: Vec<String>,
    /// Keys in progress at once. A quarter as many large objects or parts are transferred at once.
    pub parallel: usize,
    /// The limit on bytes read from the source.
    pub bytes_per_second: Option<NonZeroU64>,
    /// The limit on versions that are read or written one by one.
    pub versions_per_second: Option<NonZeroU64>,
}

/// What the final comparison reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// Versions, their order, dates, sizes and ETags; also tags and locks if the source lists them.
    Listing,
    /// Also headers, tags, locks and every byte.
    Bytes,
}

/// An imported version with its two IDs.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Mapping<'a> {
    /// The bucket.
    pub bucket: &'a str,
    /// The key.
    pub key: &'a str,
    /// Its ID in the source.
    pub source_version_id: &'a str,
    /// Its ID in Entangle.
    pub version_id: &'a str,
}

/// Receives every imported version during the comparison.
pub type MappingObserver = Box<dyn Fn(&Mapping<'_>) + Send + Sync>;

/// What was done to a bucket; in a dry run, what would be done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Counts {
    /// Versions and delete markers in the source.
    pub versions: u64,
    /// Those that were copied.
    pub copied: u64,
    /// Their bytes.
    pub copied_bytes: u64,
    /// Those whose tags or locks were updated.
    pub updated: u64,
    /// Those that needed nothing.
    pub unchanged: u64,
    /// Imported versions that were removed.
    pub deleted: u64,
    /// Versions that were compared.
    pub compared: u64,
    /// Versions whose tags and locks were not read, because of [`Options::skip_unchanged`].
    pub not_compared: u64,
    /// Differences that the comparison found.
    pub differences: u64,
}

/// The pass over a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// New versions are copied.
    #[default]
    Copy,
    /// Both sides are compared, and versions are deleted if that was asked for.
    Compare,
}

/// How far an import is.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The bucket in progress; empty before the first.
    pub bucket: String,
    /// Its position among the buckets, from 1, and their number.
    pub position: (usize, usize),
    /// The pass.
    pub phase: Phase,
    /// The bucket's counts so far.
    pub counts: Counts,
    /// Bytes of objects read from the source in the whole run.
    pub read_bytes: u64,
}

/// One run of an import.
pub struct Import {
    pub(crate) source: Source,
    pub(crate) target: Target,
    pub(crate) options: Options,
    pub(crate) findings: Findings,
    pub(crate) mapping: Option<MappingObserver>,
    pub(crate) progress: Mutex<Progress>,
    /// The keys that the cluster has registered for SSE-KMS.
    pub(crate) kms_keys: Mutex<Vec<KmsKey>>,
    /// One permit for each body that is streamed.
    pub(crate) streams: Semaphore,
    bytes: RateLimit,
    versions: RateLimit,
}

impl Import {
    /// Prepares a run. Nothing is sent before [`crate::run()`].
    #[must_use]
    pub fn new(
        source: Source,
        target: Target,
        options: Options,
        findings: Findings,
        mapping: Option<MappingObserver>,
    ) -> Arc<Self> {
        Arc::new(Self {
            streams: Semaphore::new(options.parallel.div_ceil(4).max(1)),
            bytes: RateLimit::new(options.bytes_per_second.map(NonZeroU64::get)),
            versions: RateLimit::new(options.versions_per_second.map(NonZeroU64::get)),
            kms_keys: Mutex::default(),
            progress: Mutex::default(),
            source,
            target,
            options,
            findings,
            mapping,
        })
    }

    /// How far the run is.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.progress.lock().clone()
    }

    /// The name under which a KMS key of the source is registered for a bucket. MinIO adds a prefix to the names of its keys.
    pub(crate) fn kms_key(&self, bucket: &str, id: Option<&str>) -> Option<String> {
        let (id, keys) = (id.filter(|id| !id.is_empty()).unwrap_or(types::kms::DEFAULT_KEY), self.kms_keys.lock());
        let is_registered =
            |name: &&str| keys.iter().any(|key| key.name == *name && types::kms::covers(&key.buckets, bucket));
        [id, id.trim_start_matches("arn:aws:kms:")].into_iter().find(is_registered).map(str::to_owned)
    }

    /// Waits until the rate limit allows `len` more bytes, and counts them.
    pub(crate) async fn pace_bytes(&self, len: usize) {
        for start in (0..len).step_by(PACED_LEN) {
            self.bytes.prepay((len - start).min(PACED_LEN) as u64).await;
        }
        self.progress.lock().read_bytes += len as u64;
    }

    /// Waits until the rate limit allows one more version.
    pub(crate) async fn pace_version(&self) {
        self.versions.prepay(1).await;
    }
}

/// The import of one bucket.
pub(crate) struct Job {
    pub(crate) import: Arc<Import>,
    pub(crate) bucket: String,
    pub(crate) prepared: Prepared,
    pub(crate) survey: Survey,
    pub(crate) provenance: Provenance,
    is_incomplete: AtomicBool,
}

impl Job {
    pub(crate) fn new(
        import: &Arc<Import>,
        bucket: &str,
        prepared: Prepared,
        survey: Survey,
        provenance: Provenance,
    ) -> Self {
        let (import, bucket) = (Arc::clone(import), bucket.to_owned());
        Self { import, bucket, prepared, survey, provenance, is_incomplete: AtomicBool::new(false) }
    }

    /// Records that a key is skipped although it lacks versions of the source. The comparison does not count those as differences.
    pub(crate) fn mark_incomplete(&self) {
        self.is_incomplete.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::Relaxed)
    }

    pub(crate) fn listing(&self) -> Listing<'_> {
        Listing::new(&self.import.source, &self.bucket, self.survey.versioned, self.survey.is_minio)
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.import.progress.lock().counts);
    }

    /// Records a finding about a key.
    pub(crate) fn report(&self, severity: Severity, code: &'static str, key: &str, message: impl Into<String>) {
        if severity == Severity::Different {
            self.count(|counts| counts.differences += 1);
        }
        self.import.findings.add(severity, code, format!("{}/{key}", self.bucket), message);
    }

    /// The path of a key, which is the same on both sides.
    pub(crate) fn path(&self, key: &str) -> String {
        format!("/{}/{key}", self.bucket)
    }
}
