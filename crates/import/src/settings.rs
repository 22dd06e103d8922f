//! Creates a bucket and carries its settings over. A setting that the cluster's bucket already has is never replaced.

mod access;
mod document;
mod lifecycle;

use api::buckets::{Quota, SetQuota};
use client::{Error, Refused, Request};
use http::Method;
use serde_json::Value;

use crate::store::retry;
use crate::xml::Element;
use crate::{Findings, Severity, Source, Target};
use document::{branch, find, leaf, meaning};

/// The query parameter of a setting, and the root element of its document.
type Setting = (&'static str, &'static str);

const VERSIONING: Setting = ("versioning", "VersioningConfiguration");
const LOCK: Setting = ("object-lock", "ObjectLockConfiguration");
const ENCRYPTION: Setting = ("encryption", "ServerSideEncryptionConfiguration");
const LIFECYCLE: Setting = ("lifecycle", "LifecycleConfiguration");
const NOTIFICATION: Setting = ("notification", "NotificationConfiguration");
const COPIED: [Setting; 3] =
    [("tagging", "Tagging"), ("cors", "CORSConfiguration"), ("website", "WebsiteConfiguration")];

/// Settings that Entangle lacks: the query parameter, the element and text that show that it is in use, and the alternative.
const UNSUPPORTED: [(&str, &str, &str, &str); 8] = [
    ("replication", "Rule", "", "the members of a cluster replicate every bucket"),
    ("logging", "LoggingEnabled", "", "use the nodes' access log"),
    ("requestPayment", "Payer", "Requester", "there is no billing"),
    ("accelerate", "Status", "Enabled", "put members or gateways near the clients"),
    ("inventory", "InventoryConfiguration", "", "list the bucket"),
    ("metrics", "MetricsConfiguration", "", "use the Prometheus metrics"),
    ("analytics", "AnalyticsConfiguration", "", "use the Prometheus metrics"),
    ("intelligent-tiering", "IntelligentTieringConfiguration", "", "use `entangle bucket placement`"),
];

/// The owner of every bucket in every MinIO. It identifies a MinIO behind a proxy that replaces the header `Server`.
const MINIO_OWNER: &str = "02d6176db174dc93cb1b899f7c6078f08654445fe8cf1b6ce98d8855f66bdbf4";

/// A bucket of the source, and that of the same name in the cluster.
pub(crate) struct Bucket<'a> {
    pub(crate) source: &'a Source,
    pub(crate) target: &'a Target,
    pub(crate) name: &'a str,
    pub(crate) dry_run: bool,
    /// Also applies the settings that would disturb further runs: lifecycle rules, notifications and the quota.
    pub(crate) switch_over: bool,
    pub(crate) findings: &'a Findings,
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
    let versioning = bucket.if_readable(VERSIONING).await?;
    let lock = bucket.if_readable(LOCK).await?.filter(|lock| lock.value("ObjectLockEnabled") == Some("Enabled"));
    let encryption = bucket.if_readable(ENCRYPTION).await?;
    let exists = create(bucket, location).await?;
    let status = versioning.as_ref().and_then(|versioning| versioning.value("Status"));
    if let Some(status) = status {
        bucket.apply(VERSIONING, &branch(VERSIONING.1, vec![leaf("Status", status)])).await?;
    }
    for part in versioning.iter().flat_map(|versioning| &versioning.children) {
        if part.name != "Status" && (!part.children.is_empty() || matches!(part.text.as_str(), "Enabled" | "true")) {
            let message = format!("the versioning option {} is not supported, and is left out", part.name);
            bucket.note(Severity::Skipped, "setting_changed", message);
        }
    }
    if let Some(lock) = &lock {
        bucket.apply(LOCK, lock).await?;
    }
    if let Some(algorithm) = encryption.as_ref().and_then(|encryption| find(encryption, "SSEAlgorithm")) {
        if algorithm.text != "AES256" {
            let message = format!("the default encryption {} becomes AES256, with the cluster's key", algorithm.text);
            bucket.note(Severity::Note, "kms_default", message);
        }
        let default = branch("ApplyServerSideEncryptionByDefault", vec![leaf("SSEAlgorithm", "AES256")]);
        bucket.apply(ENCRYPTION, &branch(ENCRYPTION.1, vec![branch("Rule", vec![default])])).await?;
    }
    Ok(Prepared { exists: exists || !bucket.dry_run, versioned: status.is_some(), locked: lock.is_some() })
}

/// Creates the bucket unless it exists, and returns whether it did exist. Objects must not go to another location than was asked for.
async fn create(bucket: &Bucket<'_>, location: Option<&str>) -> Result<bool, Error> {
    let exists = match bucket.target.document(&bucket.path(), &[("location", "")]).await {
        Err(Error::Refused(refused)) if refused.code == "NoSuchBucket" => false,
        found => found.map(|_| true)?,
    };
    if !exists && bucket.dry_run {
        return Ok(false);
    }
    let client = bucket.target.client();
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
        return Err(Error::Refused(Refused {
            status: 409,
            code: "OtherLocation".to_owned(),
            message: format!("the bucket exists outside the location {wanted}; delete it, or leave out --location"),
            request_id: String::new(),
        }));
    }
    Ok(exists)
}

/// Carries the other settings over, and reports those that cannot be.
pub(crate) async fn finish(bucket: &Bucket<'_>) {
    for setting in COPIED {
        bucket.check(setting.0, bucket.copy(setting).await);
    }
    bucket.check("lifecycle", carry_lifecycle(bucket).await);
    bucket.check("notification", carry_notifications(bucket).await);
    for (query, element, text, alternative) in UNSUPPORTED {
        let is_used = |root: Element| root.child(element).is_some_and(|found| text.is_empty() || found.text == text);
        match parse(bucket.source.document(&bucket.path(), &[(query, "")]).await) {
            Ok(root) => {
                if root.is_some_and(is_used) {
                    let message = format!("the setting {query} is not supported; {alternative}");
                    bucket.note(Severity::Skipped, "setting_unsupported", message);
                }
            }
            Err(error) => bucket.report(query, &error),
        }
    }
    match is_minio(bucket).await {
        Ok(is_minio) => {
            if is_minio {
                bucket.check("quota", carry_quota(bucket).await);
            }
            // Last, because the policy may deny the changes above.
            Box::pin(access::carry(bucket, is_minio)).await;
        }
        Err(error) => bucket.report("policy", &error),
    }
}

async fn carry_lifecycle(bucket: &Bucket<'_>) -> Result<(), Error> {
    let Some(given) = bucket.of_source(LIFECYCLE).await? else { return Ok(()) };
    let (mut rules, losses) = lifecycle::translate(given);
    for loss in losses {
        bucket.note(Severity::Skipped, "setting_changed", loss);
    }
    let existing = bucket.of_target(LIFECYCLE).await?.map(|existing| meaning(&existing));
    if rules.children.is_empty() || existing == Some(meaning(&rules)) {
        return Ok(());
    }
    let enabled = document::write(&rules);
    lifecycle::disable(&mut rules);
    if existing.as_ref().is_some_and(|existing| *existing != meaning(&rules)) {
        bucket.differs("lifecycle");
    } else if bucket.switch_over {
        bucket.put("lifecycle", enabled).await?;
    } else {
        bucket.note(
            Severity::Note,
            "awaits_switch_over",
            "the lifecycle rules stay disabled until a run with --switch-over",
        );
        if existing.is_none() {
            bucket.put("lifecycle", document::write(&rules)).await?;
        }
    }
    Ok(())
}

/// Before the switch-over, receivers would get each event twice: from the source, and from the import of the write.
async fn carry_notifications(bucket: &Bucket<'_>) -> Result<(), Error> {
    let Some(rules) = bucket.of_source(NOTIFICATION).await? else { return Ok(()) };
    let targets = retry(|| bucket.target.client().api().targets()).await?.into_inner().targets;
    let mut is_complete = true;
    for rule in &rules.children {
        let arn =
            ["Queue", "Topic", "CloudFunction"].into_iter().find_map(|name| rule.value(name)).unwrap_or(&rule.name);
        let name = arn.rsplit(':').nth(usize::from(arn.starts_with("arn:minio:"))).unwrap_or(arn);
        if !targets.iter().any(|target| target.name == name) {
            is_complete = false;
            let message =
                format!("the notification rules need a target for {arn}; run `entangle target add {name} URL`");
            bucket.note(Severity::Skipped, "target_missing", message);
        }
    }
    if is_complete && bucket.switch_over {
        bucket.apply(NOTIFICATION, &rules).await?;
    } else if is_complete && bucket.of_target(NOTIFICATION).await?.is_none() {
        bucket.note(Severity::Note, "awaits_switch_over", "a run with --switch-over sets the notification rules");
    }
    Ok(())
}

/// A MinIO bucket can hold more than its quota, so an early quota could refuse the copy.
async fn carry_quota(bucket: &Bucket<'_>) -> Result<(), Error> {
    let body = match bucket.source.document("/minio/admin/v3/get-bucket-quota", &[("bucket", bucket.name)]).await {
        Err(error) if is_unset(&error) => return Ok(()),
        body => body?,
    };
    let quota: Value = serde_json::from_slice(&body).map_err(|error| Error::Unexpected(error.to_string()))?;
    let bytes = ["size", "quota"].into_iter().filter_map(|name| quota[name].as_u64()).find(|bytes| *bytes > 0);
    if bytes.is_none() {
        return Ok(());
    }
    let api = bucket.target.client().api();
    let usage = retry(|| api.usage()).await?.into_inner().buckets;
    let existing =
        usage.into_iter().find(|found| found.name == bucket.name).map(|found| found.quota).unwrap_or_default();
    if existing.bytes == bytes {
        return Ok(());
    }
    if existing != Quota::default() {
        bucket.differs("quota");
    } else if !bucket.switch_over {
        bucket.note(Severity::Note, "awaits_switch_over", "a run with --switch-over sets the quota");
    } else if !bucket.dry_run {
        let request = SetQuota { bytes, objects: None };
        retry(|| api.set_quota(bucket.name, &request)).await?;
    }
    Ok(())
}

async fn is_minio(bucket: &Bucket<'_>) -> Result<bool, Error> {
    let headers = retry(|| bucket.source.head(Request::new(Method::HEAD, bucket.path()))).await?;
    if headers.get("server").is_some_and(|server| server.as_bytes().starts_with(b"MinIO")) {
        return Ok(true);
    }
    let listing = parse(bucket.source.document(&bucket.path(), &[("max-keys", "1")]).await)?;
    Ok(listing.as_ref().and_then(|listing| find(listing, "ID")).is_some_and(|owner| owner.text == MINIO_OWNER))
}

impl Bucket<'_> {
    fn path(&self) -> String {
        format!("/{}", self.name)
    }

    async fn of_source(&self, (query, root): Setting) -> Result<Option<Element>, Error> {
        // Some stores answer an unknown parameter with a listing.
        Ok(parse(self.source.document(&self.path(), &[(query, "")]).await)?.filter(|found| found.name == root))
    }

    async fn of_target(&self, (query, _): Setting) -> Result<Option<Element>, Error> {
        parse(self.target.document(&self.path(), &[(query, "")]).await)
    }

    /// Reports a setting that the source's key may not read, so that the objects of a public bucket can still be imported.
    /// It is an error if the cluster's bucket has versioning or object lock, because the import would then take the versions
    /// and locks that it cannot see for removed.
    async fn if_readable(&self, setting: Setting) -> Result<Option<Element>, Error> {
        match self.of_source(setting).await {
            Err(error) if matches!(&error, Error::Refused(refused) if refused.code == "AccessDenied") => {
                self.report(setting.0, &error);
                let is_needed = setting != ENCRYPTION && self.of_target(setting).await?.is_some();
                if is_needed { Err(error) } else { Ok(None) }
            }
            found => found,
        }
    }

    async fn copy(&self, setting: Setting) -> Result<(), Error> {
        match self.of_source(setting).await? {
            Some(wanted) => self.apply(setting, &wanted).await,
            None => Ok(()),
        }
    }

    async fn apply(&self, setting: Setting, wanted: &Element) -> Result<(), Error> {
        match self.of_target(setting).await? {
            None => self.put(setting.0, document::write(wanted)).await?,
            Some(existing) if meaning(&existing) != meaning(wanted) => self.differs(setting.0),
            Some(_) => {}
        }
        Ok(())
    }

    async fn put(&self, query: &str, document: String) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, self.path()).query(query, "").body(document)).await
    }

    async fn send(&self, request: Request) -> Result<(), Error> {
        if self.dry_run { Ok(()) } else { self.target.send(request).await.map(drop) }
    }

    fn check(&self, setting: &str, result: Result<(), Error>) {
        if let Err(error) = result {
            self.report(setting, &error);
        }
    }

    fn report(&self, setting: &str, error: &Error) {
        let (severity, code) = if error.is_retryable() {
            (Severity::Failed, "setting_failed")
        } else {
            (Severity::Skipped, "setting_refused")
        };
        self.note(severity, code, format!("the setting {setting} is not carried over: {error}"));
    }

    fn differs(&self, setting: &str) {
        let message = format!(
            "the setting {setting} differs from the source's, and is kept; change it, or delete it and run again"
        );
        self.note(Severity::Skipped, "setting_differs", message);
    }

    fn note(&self, severity: Severity, code: &'static str, message: impl Into<String>) {
        self.findings.add(severity, code, self.name, message);
    }
}

/// `None` if the setting is absent or empty.
fn parse(response: Result<bytes::Bytes, Error>) -> Result<Option<Element>, Error> {
    match response {
        Err(error) if is_unset(&error) => Ok(None),
        Ok(body) if body.trim_ascii().is_empty() => Ok(None),
        body => {
            let root = Element::parse(&body?).map_err(|_| Error::Unexpected("the setting is not XML".to_owned()))?;
            Ok(Some(root).filter(|root| !meaning(root).is_empty()))
        }
    }
}

/// Whether the bucket lacks the setting, or the store lacks the feature.
fn is_unset(error: &Error) -> bool {
    matches!(error, Error::Refused(refused) if matches!(refused.status, 404 | 405 | 501) || refused.code == "NotImplemented")
}
