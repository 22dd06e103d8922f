//! Decides whether a restore may write to a bucket, and creates the bucket.
//!
//! A bucket that the command has created carries a tag with its backup and source, by which a later run recognizes it.

use client::Error;
use http::{HeaderName, HeaderValue, Method};
use quick_xml::escape::escape;
use recovery::repository::BackupBucket;
use serde::Deserialize;
use serde::de::IgnoredAny;
use types::attributes::RetentionPeriod;
use types::command::Versioning;

use super::error::RestoreError;
use super::headers::Locks;
use super::plan::{Revive, SOURCE_PREFIX};
use super::target::{Target, parse};
use crate::cluster;

const TAG: &str = "entangle:restore";
/// Releases up to 0.5.0 wrote `running`, so every state but [`COMPLETE`] is that of an interrupted run.
const IMPORTING: &str = "importing";
const COMPLETE: &str = "complete";
const BUCKET_TAGS_MAX: usize = 50;
const NEEDS_ADMINISTRATOR: &str = "an administrator's access key, and a member or a gateway with --allow-admin";
const NEEDS_UPGRADE: &str = "a newer cluster version; see `entangle cluster upgrade`";

/// The flags of a restore.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The bucket may exist.
    pub merge: bool,
    /// Versions keep their retention and legal hold.
    pub with_locks: bool,
    /// Versions whose bytes cannot be read are skipped.
    pub without_bodies: bool,
    /// The location of a new bucket, instead of that in the backup.
    pub location: Option<String>,
}

/// The target bucket before the restore.
pub struct Found {
    exists: bool,
    tags: Vec<Tag>,
    imports_need: Option<&'static str>,
}

impl Found {
    /// Reads the target's tags. This is the first request, so a wrong endpoint or access key fails here, without retries.
    pub async fn inspect(target: &Target<'_>) -> Result<Self, RestoreError> {
        let (exists, tags) = match target.send_once(target.request(Method::GET, "").query("tagging", "")).await {
            Ok(document) => (true, parse::<Tagging>(&document)?.tag_set.tag),
            Err(Error::Refused(refused)) if ["NoSuchBucket", "NoSuchTagSet"].contains(&refused.code.as_str()) => {
                (refused.code == "NoSuchTagSet", Vec::new())
            }
            Err(error) => return Err(error.into()),
        };
        let imports_need = match cluster::probe(&target.cluster).await {
            Ok(()) => None,
            Err(Error::Refused(refused)) if refused.status == 403 => Some(NEEDS_ADMINISTRATOR),
            Err(Error::Refused(refused)) if [404, 501].contains(&refused.status) => Some(NEEDS_UPGRADE),
            Err(error) => return Err(error.into()),
        };
        Ok(Self { exists, tags, imports_need })
    }

    /// The backup of an interrupted restore of this source.
    #[must_use]
    pub fn unfinished_backup(&self, source: &str) -> Option<&str> {
        self.origin().filter(|(state, _, bucket)| *state != COMPLETE && *bucket == source).map(|(_, backup, _)| backup)
    }

    /// The state, the backup and the source bucket in the tag.
    fn origin(&self) -> Option<(&str, &str, &str)> {
        let (state, rest) = self.tags.iter().find(|tag| tag.key == TAG)?.value.split_once(' ')?;
        rest.split_once(' ').map(|(backup, bucket)| (state, backup, bucket))
    }
}

/// How a restore uses its target bucket.
pub struct Destination {
    /// This run creates it.
    pub is_new: bool,
    /// This run creates it, or continues the run that did. Only then does the run change its settings.
    pub is_configured: bool,
    /// The source has too many tags to add one.
    pub drops_tags: bool,
    /// It has lifecycle rules, which count from the dates that the versions keep.
    pub has_lifecycle: bool,
    /// What the run lacks to write imports, so that it makes plain writes. Final after [`Destination::prepare`].
    pub imports_need: Option<&'static str>,
    /// The bucket's groups can import to keys that clients have deleted.
    pub(super) allows_revivals: bool,
    pub(super) options: Options,
    /// The source has versions and delete markers.
    pub(super) is_versioned: bool,
    pub(super) locks: Locks,
    pub(super) revive: Revive,
    /// The key of the default encryption that this run sets.
    pub(super) default_kms_key: Option<String>,
    /// The location of a new bucket.
    location: Option<String>,
    /// The tags of a new bucket, without that of the restore.
    tags: Vec<Tag>,
    backup: String,
    source_bucket: String,
}

impl Destination {
    /// Refuses a bucket that the restore may not use, or that cannot hold the source. Changes nothing.
    pub async fn choose(
        target: &Target<'_>,
        found: &Found,
        (source, bucket): (&BackupBucket, &str),
        options: Options,
    ) -> Result<Self, RestoreError> {
        let (name, id, row) = (target.bucket, source.backup.id.as_str(), &source.settings.row);
        let unsuitable = |sentence: String| Err(RestoreError::Unsuitable(sentence));
        let state =
            found.origin().filter(|(_, backup, from)| (*backup, *from) == (id, bucket)).map(|(state, ..)| state);
        if found.exists && !options.merge && state.is_none() {
            let what = found.origin().map_or_else(
                || "exists".to_owned(),
                |(_, backup, from)| format!("holds a restore of s3://{from} from the backup {backup}"),
            );
            return unsuitable(format!(
                "the bucket {name} {what}; name a new bucket with --into, or add the missing objects to it with --merge"
            ));
        }
        let is_configured = !found.exists || state.is_some_and(|state| state != COMPLETE);
        let is_versioned = row.versioning != Versioning::Off;
        if !is_configured && is_versioned && !is_versioning_enabled(target).await? {
            return unsuitable(format!(
                "s3://{bucket} has versions, so the bucket {name} needs versioning; enable it, or restore into a new bucket"
            ));
        }
        // An ordinary key may not be allowed to read the settings that only matter to imports.
        let imports_into_existing = found.exists && found.imports_need.is_none();
        let are_kept = options.with_locks && row.lock.is_some();
        let needs_lock = imports_into_existing || found.exists && are_kept;
        let lock = if needs_lock { target.setting::<ObjectLock>("object-lock").await? } else { None };
        if found.exists && are_kept && lock.is_none() {
            return unsuitable(format!(
                "--with-locks needs object lock in the bucket {name}; enable it, or restore into a new bucket"
            ));
        }
        let mut tags = match &source.settings.tagging {
            Some(document) if !found.exists => parse::<Tagging>(document)?.tag_set.tag,
            _ => Vec::new(),
        };
        tags.retain(|tag| tag.key != TAG);
        let drops_tags = tags.len() >= BUCKET_TAGS_MAX;
        if drops_tags {
            tags.clear();
        }
        // In the default location, the objects could leave the regions that they are held to.
        let location = options.location.clone().or_else(|| row.route()?.location().map(str::to_owned));
        if let Some(location) = location.as_deref().filter(|_| !found.exists) {
            refuse_ignored_location(target, location).await?;
        }
        let revive = match (options.merge, is_configured) {
            (true, _) => Revive::DeletedKeys,
            (false, false) => Revive::EmptyKeys,
            (false, true) => Revive::Nothing,
        };
        Ok(Self {
            is_new: !found.exists,
            is_configured,
            drops_tags,
            has_lifecycle: imports_into_existing && target.setting::<IgnoredAny>("lifecycle").await?.is_some(),
            imports_need: found.imports_need,
            allows_revivals: false,
            options,
            is_versioned,
            locks: Locks { are_kept, default: lock.and_then(ObjectLock::default_retention) },
            revive,
            default_kms_key: row.kms_key.clone().filter(|_| is_configured),
            location,
            tags,
            backup: id.to_owned(),
            source_bucket: bucket.to_owned(),
        })
    }

    /// Makes the bucket ready, and asks what its groups accept.
    pub async fn prepare(&mut self, target: &Target<'_>, source: &BackupBucket) -> Result<(), RestoreError> {
        self.configure(target, source).await?;
        if !self.is_plain() {
            let page = target.retry(|| cluster::features(&target.cluster, target.bucket)).await?;
            self.allows_revivals = page.allows_revivals == Some(true);
            // Plain writes can refill deleted keys at any cluster version.
            let is_enough =
                page.records_sources == Some(true) && (self.allows_revivals || self.revive == Revive::Nothing);
            self.imports_need = (!is_enough).then_some(NEEDS_UPGRADE);
        }
        if self.is_plain() {
            // The cluster applies the default retention to plain writes, and its lifecycle rules count from today.
            (self.locks.default, self.has_lifecycle) = (None, false);
        }
        Ok(())
    }

    /// Whether the run writes with ordinary S3 requests.
    pub(super) fn is_plain(&self) -> bool {
        self.imports_need.is_some()
    }

    /// Creates and configures a bucket of the restore's own. An interrupted run may have done part of that.
    async fn configure(&self, target: &Target<'_>, source: &BackupBucket) -> Result<(), RestoreError> {
        if self.is_new {
            let tags = self.tag_elements(&self.tags, IMPORTING);
            let constraint = |name: &String| format!("<LocationConstraint>{}</LocationConstraint>", escape(name));
            let location = self.location.as_ref().map(constraint).unwrap_or_default();
            let document =
                format!("<CreateBucketConfiguration>{location}<Tags>{tags}</Tags></CreateBucketConfiguration>");
            let mut create = target.request(Method::PUT, "").body(document);
            if self.locks.are_kept {
                let name = HeaderName::from_static("x-amz-bucket-object-lock-enabled");
                create = create.header(name, HeaderValue::from_static("true"));
            }
            target.send(create).await.map_err(|error| match &error {
                Error::Refused(refused) if refused.code == "InvalidLocationConstraint" => {
                    RestoreError::Location(format!(
                        "the cluster has no location {:?}; choose one with --location",
                        self.location.as_deref().unwrap_or_default()
                    ))
                }
                _ => error.into(),
            })?;
        } else if !self.is_configured {
            return Ok(());
        }
        // Also for a suspended source, whose older versions could not be written otherwise.
        if self.is_versioned {
            let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            target.send(target.request(Method::PUT, "").query("versioning", "").body(document)).await?;
        }
        if source.settings.row.encrypted {
            let default = match &source.settings.row.kms_key {
                Some(key) => format!("<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>{key}</KMSMasterKeyID>"),
                None => "<SSEAlgorithm>AES256</SSEAlgorithm>".to_owned(),
            };
            let document = format!(
                "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>{default}\
                 </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
            );
            target.send(target.request(Method::PUT, "").query("encryption", "").body(document)).await?;
        }
        Ok(())
    }

    /// The source bucket, and the ID of the backup.
    pub(super) fn origin(&self) -> (&str, &str) {
        (&self.source_bucket, &self.backup)
    }

    /// The source name of the versions that this restore writes.
    pub(super) fn source_name(&self) -> String {
        format!("{SOURCE_PREFIX}{}", self.backup)
    }

    /// Marks a bucket of the restore's own as complete. Clients may have changed its other tags meanwhile.
    pub(super) async fn complete(&self, target: &Target<'_>) -> Result<(), RestoreError> {
        if !self.is_configured {
            return Ok(());
        }
        let mut tags = target.setting::<Tagging>("tagging").await?.map_or_else(Vec::new, |tags| tags.tag_set.tag);
        tags.retain(|tag| tag.key != TAG);
        if tags.len() < BUCKET_TAGS_MAX {
            let document = format!("<Tagging><TagSet>{}</TagSet></Tagging>", self.tag_elements(&tags, COMPLETE));
            target.send(target.request(Method::PUT, "").query("tagging", "").body(document)).await?;
        }
        Ok(())
    }

    fn tag_elements(&self, others: &[Tag], state: &str) -> String {
        let own = Tag { key: TAG.to_owned(), value: format!("{state} {} {}", self.backup, self.source_bucket) };
        let element =
            |tag: &Tag| format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape(&tag.key), escape(&tag.value));
        others.iter().chain([&own]).map(element).collect()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tagging {
    tag_set: TagSet,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TagSet {
    #[serde(default)]
    tag: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    key: String,
    #[serde(default)]
    value: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectLock {
    rule: Option<LockRule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LockRule {
    default_retention: DefaultRetention,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DefaultRetention {
    mode: String,
    days: Option<u32>,
    years: Option<u32>,
}

impl ObjectLock {
    /// See [`Locks::default`].
    fn default_retention(self) -> Option<(bool, u64)> {
        let DefaultRetention { mode, days, years } = self.rule?.default_retention;
        let period = days.map(RetentionPeriod::Days).or(years.map(RetentionPeriod::Years))?;
        Some((mode == "COMPLIANCE", period.days()))
    }
}

async fn is_versioning_enabled(target: &Target<'_>) -> Result<bool, Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Configuration {
        status: Option<String>,
    }
    let status = target.setting::<Configuration>("versioning").await?.and_then(|configuration| configuration.status);
    Ok(status.as_deref() == Some("Enabled"))
}

/// A cluster without locations ignores every `LocationConstraint`. That includes a restored root that has adopted its groups.
async fn refuse_ignored_location(target: &Target<'_>, location: &str) -> Result<(), RestoreError> {
    let names = match target.cluster.client().api().group_names().await {
        // A release without groups.
        Err(Error::Refused(refused)) if refused.code == "NoSuchRoute" => return Ok(()),
        names => names?.into_inner(),
    };
    if names.groups.len() > 1 && names.locations.is_empty() {
        return Err(RestoreError::Location(format!(
            "the cluster has no location {location:?}, so the objects would go to the root group; add it with `entangle \
             location add`"
        )));
    }
    Ok(())
}
