//! Creates a bucket and carries its settings over. A setting that ends up different from the source's is a finding.

mod bucket;
mod document;
mod lifecycle;
mod local;
mod minio;
mod notifications;
mod permissions;

use client::xml::Element;
use client::{Error, Refused};

use crate::Severity;
use crate::fact::Fact;
use crate::store::retry;
pub(crate) use bucket::Bucket;
use bucket::{is_denied, parse};
use document::{branch, find, leaf, meaning};

/// The query parameter of a setting, and the root element of its document.
type Setting = (&'static str, &'static str);

const VERSIONING: Setting = ("versioning", "VersioningConfiguration");
const LOCK: Setting = ("object-lock", "ObjectLockConfiguration");
const ENCRYPTION: Setting = ("encryption", "ServerSideEncryptionConfiguration");
const LIFECYCLE: Setting = ("lifecycle", "LifecycleConfiguration");
const TAGGING: Setting = ("tagging", "Tagging");
const CORS: Setting = ("cors", "CORSConfiguration");
const WEBSITE: Setting = ("website", "WebsiteConfiguration");

/// Settings that Entangle lacks: the query parameter, the element and text that show that it is in use, and the alternative.
const UNSUPPORTED: [(&str, &str, &str, &str); 8] = [
    ("replication", "Rule", "", "set up a copy in another store with `entangle replication add`"),
    ("logging", "LoggingEnabled", "", "use the nodes' access log"),
    ("requestPayment", "Payer", "Requester", "there is no billing"),
    ("accelerate", "Status", "Enabled", "put members or gateways near the clients"),
    ("inventory", "InventoryConfiguration", "", "list the bucket"),
    ("metrics", "MetricsConfiguration", "", "use the Prometheus metrics"),
    ("analytics", "AnalyticsConfiguration", "", "use the Prometheus metrics"),
    ("intelligent-tiering", "IntelligentTieringConfiguration", "", "use `entangle bucket placement`"),
];

/// The operator's choices about bucket settings and keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choices {
    /// Replace or remove settings, and update imported keys, that differ from the source's.
    pub replace: bool,
    /// Allow CORS requests from every origin if MinIO does.
    pub minio_cors: bool,
    /// Ignore a leading slash in keys, as MinIO does.
    pub minio_leading_slash: bool,
}

/// What the copy of the objects needs to know.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Prepared {
    /// The cluster has the bucket; false only in a dry run.
    pub(crate) exists: bool,
    /// The source's bucket has or had versioning.
    pub(crate) versioned: bool,
    /// The source's bucket has object lock.
    pub(crate) locked: bool,
}

/// Creates the bucket, with the settings that must precede its objects.
pub(crate) async fn prepare(bucket: &Bucket<'_>, location: Option<&str>) -> Result<Prepared, Error> {
    let versioning = if_readable(bucket, VERSIONING).await?;
    let lock = if_readable(bucket, LOCK).await?;
    let encryption = if_readable(bucket, ENCRYPTION).await?;
    let status = versioning.as_ref().and_then(|versioning| versioning.value("Status"));
    let is_lock_known = lock.as_ref().is_none_or(|lock| lock.value("ObjectLockEnabled") == Some("Enabled"));
    if !is_lock_known || !matches!(status, None | Some("Enabled" | "Suspended")) {
        return Err(Error::Unexpected("the status of versioning or object lock is unknown".to_owned()));
    }
    let exists = create(bucket, location).await?;
    if exists {
        Box::pin(permissions::expect_private(bucket)).await?;
        Box::pin(permissions::expect_consent(bucket)).await?;
        if lock.is_some() && bucket.of_target(LOCK).await?.is_none() && !bucket.may_affect_objects(LOCK.0).await? {
            return Err(conflict("LocalObjects", "its objects need object lock, which cannot be turned off again"));
        }
        for (setting, is_in_source) in
            [(VERSIONING, status.is_some()), (LOCK, lock.is_some()), (ENCRYPTION, encryption.is_some())]
        {
            if !is_in_source && bucket.of_target(setting).await?.is_some() {
                let message = format!("the setting {} stays on, although the source does not show it", setting.0);
                bucket.note(Severity::Note, "setting_kept", message);
            }
        }
    }
    if let Some(status) = status {
        bucket.apply(VERSIONING, Some(&branch(VERSIONING.1, vec![leaf("Status", status)]))).await?;
    }
    for part in versioning.iter().flat_map(|versioning| &versioning.children) {
        if part.name != "Status" && (!part.children.is_empty() || matches!(part.text.as_str(), "Enabled" | "true")) {
            let message = format!("the versioning option {} is not supported, and is left out", part.name);
            bucket.note(Severity::Skipped, "setting_changed", message);
        }
    }
    if let Some(lock) = &lock {
        bucket.apply(LOCK, Some(lock)).await?;
    }
    if let Some(algorithm) = encryption.as_ref().and_then(|encryption| find(encryption, "SSEAlgorithm")) {
        let id =
            encryption.as_ref().and_then(|encryption| find(encryption, "KMSMasterKeyID")).map(|id| id.text.as_str());
        let key = bucket.import.kms_key(bucket.name, id).filter(|_| algorithm.text.starts_with("aws:kms"));
        let mut default = vec![leaf("SSEAlgorithm", if key.is_some() { "aws:kms" } else { "AES256" })];
        default.extend(
            key.as_deref().filter(|key| *key != types::kms::DEFAULT_KEY).map(|key| leaf("KMSMasterKeyID", key)),
        );
        if algorithm.text != "AES256" && key.is_none() {
            let message = format!(
                "the default encryption {} becomes AES256, because its KMS key is not registered",
                algorithm.text
            );
            bucket.note(Severity::Note, "kms_default", message);
        }
        let default = branch("ApplyServerSideEncryptionByDefault", default);
        bucket.apply(ENCRYPTION, Some(&branch(ENCRYPTION.1, vec![branch("Rule", vec![default])]))).await?;
    }
    Ok(Prepared {
        exists: exists || !bucket.import.options.dry_run,
        versioned: status.is_some(),
        locked: lock.is_some(),
    })
}

/// Creates the bucket unless it exists, and returns whether it did exist. Objects must not go to another location than was asked for.
async fn create(bucket: &Bucket<'_>, location: Option<&str>) -> Result<bool, Error> {
    let exists = match bucket.import.target.document(&bucket.path(), &[("location", "")]).await {
        Err(Error::Refused(refused)) if refused.code == "NoSuchBucket" => false,
        Err(Error::Refused(refused)) if refused.code == "InvalidBucketName" => {
            let message =
                "S3 reserves or forbids this name; copy the objects to another bucket in the source, and import that";
            return Err(conflict("InvalidBucketName", message));
        }
        found => found.map(|_| true)?,
    };
    if !exists && bucket.import.options.dry_run {
        return Ok(false);
    }
    let client = bucket.import.target.client();
    if !exists {
        let created = match location {
            Some(location) => retry(|| client.create_bucket_in(bucket.name, location)).await,
            None => retry(|| client.create_bucket(bucket.name)).await,
        };
        match created {
            Err(Error::Refused(refused)) if refused.code == "BucketAlreadyOwnedByYou" => {}
            created => created?,
        }
    }
    if let Some(wanted) = location
        && retry(|| client.api().bucket_groups(bucket.name)).await?.location.as_deref() != Some(wanted)
    {
        let message = format!("the bucket exists outside the location {wanted}; delete it, or leave out --location");
        return Err(conflict("OtherLocation", &message));
    }
    Ok(exists)
}

/// Carries the other settings over, and reports those that cannot be.
pub(crate) async fn finish(bucket: &Bucket<'_>) {
    // Clients may have written during the copy.
    bucket.local_key.lock().take();
    bucket.check(TAGGING.0, bucket.copy(TAGGING).await);
    bucket.check(LIFECYCLE.0, carry_lifecycle(bucket).await);
    bucket.check("notification", notifications::carry(bucket).await);
    for setting in UNSUPPORTED {
        bucket.check(setting.0, report_unsupported(bucket, setting).await);
    }
    let Some(is_minio) = bucket.check("policy", bucket.is_minio().await) else { return };
    if is_minio {
        bucket.check("quota", minio::quota(bucket).await);
        bucket.check(CORS.0, minio::cors(bucket).await);
        bucket.check("leading-slash", minio::leading_slash(bucket).await);
    } else {
        for setting in [CORS, WEBSITE] {
            bucket.check(setting.0, bucket.copy(setting).await);
        }
        let Choices { minio_cors, minio_leading_slash, .. } = bucket.import.options.settings;
        if minio_cors || minio_leading_slash {
            let message = "--minio-cors and --minio-leading-slash are not applied, because the source is not MinIO";
            bucket.note(Severity::Skipped, "setting_refused", message);
        }
    }
    // Last, because the policy may deny the changes above.
    Box::pin(permissions::carry(bucket, is_minio)).await;
}

async fn carry_lifecycle(bucket: &Bucket<'_>) -> Result<(), Error> {
    let mut given = bucket.of_source(LIFECYCLE).await?.unwrap_or_default();
    if lifecycle::remove_transitions(&mut given) {
        let message =
            "lifecycle transitions are left out; `entangle bucket placement` chooses where objects are stored";
        bucket.note(Severity::Note, "setting_changed", message);
    }
    let (mut rules, losses) = lifecycle::translate(given);
    for loss in losses {
        bucket.note(Severity::Skipped, "setting_changed", loss);
    }
    if bucket.of_target(LIFECYCLE).await?.as_ref().map(meaning).unwrap_or_default() == meaning(&rules) {
        return Ok(());
    }
    let enabled = document::write(&rules);
    lifecycle::disable(&mut rules);
    let is_stored = bucket.apply(LIFECYCLE, (!rules.children.is_empty()).then_some(&rules)).await?;
    if !is_stored || document::write(&rules) == enabled {
        return Ok(());
    }
    if !bucket.switch_over {
        let message = "the lifecycle rules stay disabled until a run with --switch-over";
        bucket.note(Severity::Note, "awaits_switch_over", message);
    } else if bucket.may_affect_objects(LIFECYCLE.0).await? {
        bucket.write(LIFECYCLE.0, Some(enabled)).await?;
    }
    Ok(())
}

async fn report_unsupported(
    bucket: &Bucket<'_>,
    (query, element, text, alternative): (&str, &str, &str, &str),
) -> Result<(), Error> {
    let body = Fact::of_setting(bucket.import.source.document(&bucket.path(), &[(query, "")]).await).known()?;
    let Some(body) = body.filter(|body| !body.trim_ascii().is_empty()) else { return Ok(()) };
    if parse(&body)?.child(element).is_some_and(|found| text.is_empty() || found.text == text) {
        let message = format!("the setting {query} is not supported; {alternative}");
        // Applications do not see replication, and the source needs it until the switch-over.
        let severity = if query == "replication" { Severity::Note } else { Severity::Skipped };
        bucket.note(severity, "setting_unsupported", message);
    }
    Ok(())
}

/// Reports a setting that the source's key may not read, so that the objects of a public bucket can still be imported.
/// It is an error if the cluster's bucket has versioning or object lock, because the import would then take the versions
/// and locks that it cannot see for removed.
async fn if_readable(bucket: &Bucket<'_>, setting: Setting) -> Result<Option<Element>, Error> {
    match bucket.of_source(setting).await.inspect_err(|error| bucket.report(setting.0, error)) {
        Err(error) if is_denied(&error) => {
            let is_needed = setting != ENCRYPTION && bucket.of_target(setting).await?.is_some();
            if is_needed { Err(error) } else { Ok(None) }
        }
        found => found,
    }
}

/// The error for a state of the cluster that rules a step out.
fn conflict(code: &str, message: &str) -> Error {
    Error::Refused(Refused {
        status: 409,
        code: code.to_owned(),
        message: message.to_owned(),
        request_id: String::new(),
    })
}
