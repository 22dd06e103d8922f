//! Decides whether a restore may write to a bucket, and creates the bucket.
//!
//! A bucket that the command has created carries a tag with its backup and source, by which a later run recognizes it.

use http::{HeaderName, HeaderValue, Method};
use quick_xml::escape::escape;
use recovery::repository::BackupBucket;
use serde::Deserialize;
use types::command::Versioning;

use super::target::{Target, parse};
use crate::cli::BucketRestoreArgs;
use crate::exit::Failure;

const TAG: &str = "entangle:restore";
const RUNNING: &str = "running";
const COMPLETE: &str = "complete";
const BUCKET_TAGS_MAX: usize = 50;

/// The target bucket before the restore.
pub(super) struct Found {
    exists: bool,
    tags: Vec<Tag>,
}

impl Found {
    /// The backup of an interrupted restore of this source.
    pub(super) fn unfinished_backup(&self, source: &str) -> Option<&str> {
        self.origin().filter(|(state, _, bucket)| *state == RUNNING && *bucket == source).map(|(_, backup, _)| backup)
    }

    /// The state, the backup and the source bucket in the tag.
    fn origin(&self) -> Option<(&str, &str, &str)> {
        let (state, rest) = self.tags.iter().find(|tag| tag.key == TAG)?.value.split_once(' ')?;
        rest.split_once(' ').map(|(backup, bucket)| (state, backup, bucket))
    }
}

/// Reads the target's tags. This is the first request, so a wrong endpoint or access key fails here, without retries.
pub(super) async fn inspect(target: &Target<'_>) -> Result<Found, Failure> {
    match target.send_once(target.request(Method::GET, "").query("tagging", "")).await {
        Ok(document) => Ok(Found { exists: true, tags: tags_in(&document)? }),
        Err(client::Error::Refused(refused)) if ["NoSuchBucket", "NoSuchTagSet"].contains(&refused.code.as_str()) => {
            Ok(Found { exists: refused.code == "NoSuchTagSet", tags: Vec::new() })
        }
        Err(error) => Err(target.remote.failure(&error)),
    }
}

/// How a restore uses its target bucket.
pub(super) struct Destination {
    /// This run creates it.
    pub(super) is_new: bool,
    /// This or an earlier run of the same restore creates it.
    pub(super) is_own: bool,
    /// Clients may have changed it: it is not the restore's own, or an earlier run has completed it.
    pub(super) is_in_use: bool,
    /// The source has versions and delete markers.
    pub(super) is_versioned: bool,
    pub(super) keeps_locks: bool,
    /// The source has too many tags to add one.
    pub(super) drops_tags: bool,
    /// The location of a new bucket.
    location: Option<String>,
    /// The bucket's tags, without that of the restore.
    tags: Vec<Tag>,
    /// The backup and the source bucket.
    origin: String,
}

impl Destination {
    /// Refuses a bucket that the restore may not use, or that cannot hold the source. Changes nothing.
    pub(super) async fn choose(
        target: &Target<'_>,
        found: Found,
        (source, bucket): (&BackupBucket, &str),
        args: &BucketRestoreArgs,
    ) -> Result<Self, Failure> {
        let (name, id, row) = (target.bucket, source.backup.id.as_str(), &source.settings.row);
        // The bucket of a complete restore may be in use, so a merge treats it like any other.
        let is_continued = |(state, backup, from)| (backup, from) == (id, bucket) && (state == RUNNING || !args.merge);
        let is_own = !found.exists || found.origin().is_some_and(is_continued);
        if !is_own && !args.merge {
            let what = found.origin().map_or_else(
                || "exists".to_owned(),
                |(_, backup, from)| format!("holds a restore of s3://{from} from the backup {backup}"),
            );
            return Err(Failure::failed(format!(
                "the bucket {name} {what}; name a new bucket with --into, or add the missing objects to it with --merge"
            )));
        }
        let (is_versioned, keeps_locks) = (row.versioning != Versioning::Off, args.with_locks && row.lock.is_some());
        let is_in_use = !is_own || found.origin().is_some_and(|(state, ..)| state != RUNNING);
        if is_in_use && is_versioned && !is_versioning_enabled(target).await? {
            return Err(Failure::failed(format!(
                "s3://{bucket} has versions, so the bucket {name} needs versioning; enable it, or restore into a new bucket"
            )));
        }
        if found.exists && keeps_locks {
            match target.send(target.request(Method::GET, "").query("object-lock", "")).await {
                Err(client::Error::Refused(refused)) if refused.status == 404 => {
                    return Err(Failure::failed(format!(
                        "--with-locks needs object lock in the bucket {name}; enable it, or restore into a new bucket"
                    )));
                }
                read => drop(read.map_err(|error| target.remote.failure(&error))?),
            }
        }
        let mut tags = match &source.settings.tagging {
            Some(document) if !found.exists => tags_in(document)?,
            _ => found.tags,
        };
        tags.retain(|tag| tag.key != TAG);
        let drops_tags = is_own && tags.len() >= BUCKET_TAGS_MAX;
        if drops_tags {
            tags.clear();
        }
        let origin = format!("{id} {bucket}");
        // In the default location, the objects could leave the regions that they are held to.
        let location = args.location.clone().or_else(|| row.route()?.location().map(str::to_owned));
        if let Some(location) = location.as_deref().filter(|_| !found.exists) {
            refuse_ignored_location(target, location).await?;
        }
        Ok(Self {
            is_new: !found.exists,
            is_own,
            is_in_use,
            is_versioned,
            keeps_locks,
            drops_tags,
            location,
            tags,
            origin,
        })
    }

    /// Creates and configures a bucket of the restore's own. An interrupted run may have done part of that.
    pub(super) async fn prepare(&self, target: &Target<'_>, source: &BackupBucket) -> Result<(), Failure> {
        if self.is_new {
            let tags = self.tag_elements(RUNNING);
            let constraint = |name: &String| format!("<LocationConstraint>{}</LocationConstraint>", escape(name));
            let location = self.location.as_ref().map(constraint).unwrap_or_default();
            let document =
                format!("<CreateBucketConfiguration>{location}<Tags>{tags}</Tags></CreateBucketConfiguration>");
            let mut create = target.request(Method::PUT, "").body(document);
            if self.keeps_locks {
                let name = HeaderName::from_static("x-amz-bucket-object-lock-enabled");
                create = create.header(name, HeaderValue::from_static("true"));
            }
            target.send(create).await.map_err(|error| match &error {
                client::Error::Refused(refused) if refused.code == "InvalidLocationConstraint" => {
                    Failure::usage(format!(
                        "the cluster has no location {:?}; choose one with --location",
                        self.location.as_deref().unwrap_or_default()
                    ))
                }
                _ => target.remote.failure(&error),
            })?;
        } else if self.is_in_use {
            return Ok(());
        }
        // Also for a suspended source, whose older versions could not be written otherwise.
        if self.is_versioned {
            let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            target.call(target.request(Method::PUT, "").query("versioning", "").body(document)).await?;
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
            target.call(target.request(Method::PUT, "").query("encryption", "").body(document)).await?;
        }
        Ok(())
    }

    pub(super) async fn complete(&self, target: &Target<'_>) -> Result<(), Failure> {
        if self.is_in_use {
            return Ok(());
        }
        let document = format!("<Tagging><TagSet>{}</TagSet></Tagging>", self.tag_elements(COMPLETE));
        target.call(target.request(Method::PUT, "").query("tagging", "").body(document)).await.map(drop)
    }

    fn tag_elements(&self, state: &str) -> String {
        let own = Tag { key: TAG.to_owned(), value: format!("{state} {}", self.origin) };
        let element =
            |tag: &Tag| format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape(&tag.key), escape(&tag.value));
        self.tags.iter().chain([&own]).map(element).collect()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    key: String,
    #[serde(default)]
    value: String,
}

fn tags_in(document: &[u8]) -> Result<Vec<Tag>, Failure> {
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
    Ok(parse::<Tagging>(document)?.tag_set.tag)
}

async fn is_versioning_enabled(target: &Target<'_>) -> Result<bool, Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Configuration {
        status: Option<String>,
    }
    let document = target.call(target.request(Method::GET, "").query("versioning", "")).await?;
    Ok(parse::<Configuration>(&document)?.status.as_deref() == Some("Enabled"))
}

/// A cluster without locations ignores every `LocationConstraint`. That includes a restored root that has adopted its groups.
async fn refuse_ignored_location(target: &Target<'_>, location: &str) -> Result<(), Failure> {
    let remote = &target.remote;
    if remote.groups().await?.len() > 1 && remote.request(|api| api.group_names()).await?.locations.is_empty() {
        return Err(Failure::usage(format!(
            "the cluster has no location {location:?}, so the objects would go to the root group; add it with `entangle \
             location add`"
        )));
    }
    Ok(())
}
