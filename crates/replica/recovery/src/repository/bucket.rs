//! Reads one bucket out of a backup: its settings, the versions of its objects, and their plain bytes.

use std::fs::File;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bodies::chunk::content_digest;
use bodies::keys::{BodyKey, ClusterKey};
use bodies::task::blocking;
use bytes::{Bytes, BytesMut};
use catalog::groups::moves;
use catalog::query::{self, ListUploads, ListVersions, VersionEntry, VersionMarker};
use catalog::rows::{BodyAt, BucketRow, ObjectRow, PartRow, body_key};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use node::export::snapshot::{Kind, Reference};
use node::keys::RotatedKeys;
use types::GroupId;
use types::attributes::{CannedAcl, DocumentKind, Ownership, Quota};
use types::command::Versioning;
use types::groups::Route;
use types::limits::{CHUNK_LEN, LIST_PAGE_MAX};
use types::object::Chunk;
use types::state::{ReadError, StateRead};

use super::blobs::Repository;
use super::manifest::Summary;
use super::table::{SegmentCache, SegmentTable};
use super::take::BLOBS_AT_ONCE;
use super::{RepositoryError, unverified};

/// Chunks of one body that are downloaded ahead of their reader.
const READ_AHEAD: usize = 3;

/// The objects under one prefix of a bucket, as a backup holds them. Those of a bucket in other groups than the root are in the
/// backups of these groups.
pub struct BackupBucket {
    /// The backup.
    pub backup: Summary,
    /// The bucket's configuration.
    pub settings: BucketSettings,
    bucket: String,
    prefix: String,
    shards: Vec<Shard>,
}

/// The configuration of a bucket in a backup.
pub struct BucketSettings {
    /// Its row.
    pub row: BucketRow,
    /// Its tags, as a `Tagging` document.
    pub tagging: Option<Bytes>,
    /// What else is configured, apart from versioning, encryption and object lock.
    pub others: Vec<&'static str>,
    /// Whether there are unfinished multipart uploads under the prefix.
    pub has_uploads: bool,
}

/// All versions and delete markers of one key.
pub struct History {
    /// The key.
    pub key: String,
    /// Oldest first.
    pub versions: Vec<ObjectRow>,
}

/// A part of a multipart object, or with the number 0 the whole body of any other object.
pub struct Part {
    /// Its number.
    pub number: u16,
    /// Its length, MD5, checksum and location.
    pub row: PartRow,
    /// The index of the shard that has it.
    shard: usize,
}

impl BackupBucket {
    /// Finds a bucket in a backup; `None` stands for the newest. `spool` is an empty temporary file.
    #[boxed]
    pub async fn open(
        repository: &Repository,
        backup: Option<&str>,
        (bucket, prefix): (&str, &str),
        spool: File,
    ) -> Result<Self, RepositoryError> {
        let (shard, backup, settings) = Shard::open(repository, backup, (bucket, prefix), spool).await?;
        let settings = settings.ok_or_else(|| RepositoryError::NoSuchBucket(backup.id.clone(), bucket.to_owned()))?;
        if settings.row.gate().is_some_and(|gate| !gate.missing.is_empty()) {
            return Err(unverified(format_args!("the backup {} lacks objects that had moved to its group", backup.id)));
        }
        let mut opened =
            Self { backup, settings, bucket: bucket.to_owned(), prefix: prefix.to_owned(), shards: Vec::new() };
        if opened.absent_groups().contains(&shard.group) {
            opened.shards.push(shard);
        }
        Ok(opened)
    }

    /// Like [`BackupBucket::open`], for the orphan or the spare copy that the backup's own group keeps of the bucket.
    #[boxed]
    pub async fn open_orphan(
        repository: &Repository,
        backup: Option<&str>,
        (bucket, prefix): (&str, &str),
        spool: File,
    ) -> Result<Self, RepositoryError> {
        let (shard, backup, settings) = Shard::open(repository, backup, (bucket, prefix), spool).await?;
        let mut settings =
            settings.ok_or_else(|| RepositoryError::NoSuchBucket(backup.id.clone(), bucket.to_owned()))?;
        let name = bucket.to_owned();
        let route = shard.catalog.query(move |rows| moves::route_of_copy(rows, &name)).await?;
        match (&mut settings.row.hosting, route) {
            (Some(hosting), Some(route)) => hosting.route = route,
            (Some(hosting), None) if hosting.state != catalog::rows::ShardState::Open => {}
            _ => {
                return Err(unverified(format_args!(
                    "group {} has no orphan of {bucket} in the backup {}",
                    shard.group, backup.id
                )));
            }
        }
        Ok(Self { backup, settings, bucket: bucket.to_owned(), prefix: prefix.to_owned(), shards: vec![shard] })
    }

    /// The prefix of the keys that are read.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The groups that hold objects of the bucket, and whose backups have not been added.
    #[must_use]
    pub fn absent_groups(&self) -> Vec<GroupId> {
        let mut groups = self.settings.row.route().map_or_else(|| vec![GroupId::ROOT], Route::groups);
        groups.retain(|group| self.shards.iter().all(|shard| shard.group != *group));
        groups
    }

    /// Adds the objects in a backup of one of the absent groups. Returns that backup, unless it predates the bucket.
    #[boxed]
    pub async fn add_group(
        &mut self,
        expected: GroupId,
        repository: &Repository,
        backup: Option<&str>,
        spool: File,
    ) -> Result<Option<Summary>, RepositoryError> {
        let (shard, backup, settings) = Shard::open(repository, backup, (&self.bucket, &self.prefix), spool).await?;
        if backup.cluster != self.backup.cluster {
            return Err(unverified(format_args!("the repository of group {expected} is that of another cluster")));
        }
        if shard.group != expected {
            return Err(RepositoryError::OtherGroup { found: shard.group, expected });
        }
        // The group may still have had an earlier bucket of this name.
        let Some(settings) = settings.filter(|found| found.row.created == self.settings.row.created) else {
            return Ok(None);
        };
        let (bucket, route) = (self.bucket.clone(), self.settings.row.route().cloned().unwrap_or_else(Route::in_root));
        if !shard.catalog.query(move |rows| moves::has_keys(rows, &bucket, expected, &route)).await? {
            return Err(unverified(format_args!(
                "the bucket moved between the backups of the root and of group {expected}"
            )));
        }
        // A restored root may predate versioning or Object Lock, which the group has kept on.
        let row = &mut self.settings.row;
        if row.versioning == Versioning::Off || settings.row.lock.is_some() {
            row.versioning = settings.row.versioning;
        }
        row.lock = row.lock.or(settings.row.lock);
        self.settings.has_uploads |= settings.has_uploads;
        for setting in settings.others {
            if !self.settings.others.contains(&setting) {
                self.settings.others.push(setting);
            }
        }
        self.shards.push(shard);
        Ok(Some(backup))
    }

    /// Every key with its versions, in key order.
    pub fn histories(&self) -> Histories<'_> {
        let cursor = |shard| Cursor { shard, page: Vec::new().into_iter().peekable(), next: None, is_exhausted: false };
        Histories { source: self, cursors: self.shards.iter().map(cursor).collect() }
    }

    /// The parts of a version of a key, in order.
    #[boxed]
    pub async fn parts(&self, key: &str, object: &ObjectRow) -> Result<Vec<Part>, RepositoryError> {
        let owner = self.settings.row.route().map_or(GroupId::ROOT, |route| route.owner(key));
        let shard = self.shards.iter().position(|shard| shard.group == owner);
        let shard = shard.ok_or_else(|| unverified("an object is outside the group of its key"))?;
        let ObjectRow { order, len, digest, md5, checksum, body, sealed_key, .. } = object.clone();
        let BodyAt::Parts(holder) = body else {
            let row = PartRow { order, len, digest, md5, checksum, body, sealed_key, salt: None };
            return Ok(vec![Part { number: 0, row, shard }]);
        };
        let parts = self.shards[shard].catalog.query(move |rows| query::part_rows(rows, holder)).await?;
        Ok(parts.into_iter().map(|(number, row)| Part { number, row, shard }).collect())
    }

    /// The verified bytes of a part, decrypted unless a customer's key encrypts them.
    #[boxed]
    pub async fn read(
        &self,
        part: &Part,
    ) -> Result<BoxStream<'static, Result<Bytes, RepositoryError>>, RepositoryError> {
        self.shards[part.shard].read(part).await
    }
}

/// The backup of one group that holds objects of the bucket.
struct Shard {
    group: GroupId,
    repository: Repository,
    catalog: Arc<SegmentTable>,
    inline: SegmentTable,
    cluster_key: ClusterKey,
}

impl Shard {
    async fn open(
        repository: &Repository,
        backup: Option<&str>,
        (bucket, prefix): (&str, &str),
        spool: File,
    ) -> Result<(Self, Summary, Option<BucketSettings>), RepositoryError> {
        let manifest = repository.choose(backup).await?;
        manifest.snapshot.check(None)?;
        let (mut catalog, mut inline) = (Vec::new(), Vec::new());
        let indexes = stream::iter(Reference::parse_all(&manifest.indexes)?).map(|index| repository.index(index));
        let mut indexes = indexes.buffered(BLOBS_AT_ONCE);
        while let Some(blobs) = indexes.try_next().await? {
            catalog.extend(blobs.iter().filter(|blob| blob.kind == Kind::Catalog));
            inline.extend(blobs.iter().filter(|blob| blob.kind.has_inline_bodies()));
        }
        let cache = Arc::new(SegmentCache::new(repository.clone(), spool));
        let catalog = Arc::new(SegmentTable::new(cache.clone(), catalog));
        let (name, start) = (bucket.to_owned(), prefix.to_owned());
        let settings = catalog.query(move |rows| settings(rows, &name, &start)).await?;
        let rotated =
            RotatedKeys::parse(&manifest.keys.rotated).ok_or_else(|| unverified("its rotated keys are malformed"))?;
        let shard = Self {
            group: manifest.snapshot.group(),
            repository: repository.clone(),
            catalog,
            inline: SegmentTable::new(cache, inline),
            cluster_key: ClusterKey::with_rotated(&manifest.keys.first, rotated.cluster_keys()),
        };
        Ok((shard, manifest.summary(), settings))
    }

    async fn read(&self, part: &Part) -> Result<BoxStream<'static, Result<Bytes, RepositoryError>>, RepositoryError> {
        let placement = match &part.row.body {
            BodyAt::Nothing | BodyAt::Parts(_) => return Ok(stream::empty().boxed()),
            BodyAt::Inline => return Ok(stream::iter([Ok(self.read_inline(part).await?)]).boxed()),
            BodyAt::Placed(placement) => placement,
        };
        let open = |sealed| self.cluster_key.open_body_key(sealed, &content_digest(&placement.chunks));
        let key = part.row.sealed_key.as_ref().map(open).transpose().map_err(unverified)?.map(Arc::new);
        let repository = self.repository.clone();
        // Tasks, so that a download goes on while the reader is busy, and is not taken for stalled.
        let downloads = stream::iter(placement.chunks.clone()).enumerate().map(move |(index, chunk)| {
            tokio::spawn(read_chunk(repository.clone(), chunk, index as u64 * CHUNK_LEN as u64, key.clone()))
        });
        Ok(downloads.buffered(READ_AHEAD).map(|read| read.unwrap_or(Err(RepositoryError::Interrupted))).boxed())
    }

    async fn read_inline(&self, part: &Part) -> Result<Bytes, RepositoryError> {
        let bytes = self.inline.get(&body_key(part.row.order, part.number)).await?;
        let bytes = bytes.ok_or_else(|| unverified("a small body is missing"))?;
        match &part.row.sealed_key {
            Some(sealed) => self.cluster_key.decrypt(sealed, bytes).map_err(unverified),
            None => Ok(bytes),
        }
    }
}

/// A cursor over the keys of a [`BackupBucket`].
pub struct Histories<'a> {
    source: &'a BackupBucket,
    cursors: Vec<Cursor<'a>>,
}

impl Histories<'_> {
    /// The next key.
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<History>, RepositoryError> {
        for cursor in &mut self.cursors {
            cursor.fill(self.source).await?;
        }
        // All versions of a key are in one shard.
        let heads = self.cursors.iter_mut().enumerate().filter_map(|(at, cursor)| Some((&cursor.page.peek()?.key, at)));
        let Some(at) = heads.min().map(|(_, at)| at) else { return Ok(None) };
        let cursor = &mut self.cursors[at];
        let Some(VersionEntry { key, row, .. }) = cursor.page.next() else { return Ok(None) };
        let mut versions = vec![row];
        loop {
            cursor.fill(self.source).await?;
            let Some(older) = cursor.page.next_if(|entry| entry.key == key) else { break };
            versions.push(older.row);
        }
        versions.reverse();
        Ok(Some(History { key, versions }))
    }
}

/// A cursor over the versions in one shard.
struct Cursor<'a> {
    shard: &'a Shard,
    page: std::iter::Peekable<std::vec::IntoIter<VersionEntry>>,
    next: Option<VersionMarker>,
    is_exhausted: bool,
}

impl Cursor<'_> {
    async fn fill(&mut self, source: &BackupBucket) -> Result<(), RepositoryError> {
        // In a fork and during a rollback, an empty page need not be the last.
        while self.page.peek().is_none() && !self.is_exhausted {
            self.read_page(source).await?;
        }
        Ok(())
    }

    async fn read_page(&mut self, source: &BackupBucket) -> Result<(), RepositoryError> {
        let (bucket, prefix, after) = (source.bucket.clone(), source.prefix.clone(), self.next.clone());
        let route = source.settings.row.route().cloned();
        let page = self.shard.catalog.query(move |rows| {
            let list = ListVersions {
                bucket: &bucket,
                prefix: &prefix,
                delimiter: "",
                key_after: after.as_ref().map(|after| after.key.as_str()),
                version_after: after.as_ref().and_then(|after| after.version),
                max: LIST_PAGE_MAX,
            };
            query::list_routed_versions(rows, &list, route.as_ref())
        });
        let page = page.await?;
        (self.page, self.is_exhausted) = (page.versions.into_iter().peekable(), page.next.is_none());
        self.next = page.next;
        Ok(())
    }
}

async fn read_chunk(
    repository: Repository,
    chunk: Chunk,
    offset: u64,
    key: Option<Arc<BodyKey>>,
) -> Result<Bytes, RepositoryError> {
    let bytes = repository.get(Reference { kind: Kind::Chunk, len: chunk.len, digest: chunk.digest }).await?;
    let Some(key) = key else { return Ok(bytes.into()) };
    let decrypt = move || {
        let mut bytes = BytesMut::from(Bytes::from(bytes));
        key.apply(offset, &mut bytes);
        bytes.freeze()
    };
    Ok(blocking(decrypt).await?)
}

fn settings(rows: &dyn StateRead, bucket: &str, prefix: &str) -> Result<Option<BucketSettings>, ReadError> {
    let Some(row) = query::bucket(rows, bucket)? else { return Ok(None) };
    let document = |kind| query::document(rows, bucket, kind);
    let others = [
        ("policy", document(DocumentKind::Policy)?.is_some()),
        ("ACL", row.acl != CannedAcl::Private),
        ("public access block", document(DocumentKind::PublicAccessBlock)?.is_some()),
        ("ownership controls", row.ownership != Ownership::Unsaid),
        ("CORS rules", document(DocumentKind::Cors)?.is_some()),
        ("website configuration", document(DocumentKind::Website)?.is_some()),
        ("notification rules", !catalog::notify::rules(rows, bucket)?.current().is_empty()),
        ("replication rules", row.replication.is_some()),
        ("lifecycle rules", query::lifecycle(rows, bucket)?.is_some()),
        ("default retention", row.lock.is_some_and(|lock| lock.default.is_some())),
        ("quota", row.quota != Quota::default()),
        ("placement rule", query::rule(rows, bucket)?.is_some()),
        (
            "snapshots and history",
            row.history.as_ref().is_some_and(|kept| kept.newest.is_some() || kept.window.is_some()),
        ),
    ];
    let uploads = ListUploads { bucket, prefix, delimiter: "", key_after: None, upload_after: None, max: 1 };
    Ok(Some(BucketSettings {
        tagging: document(DocumentKind::Tagging)?.map(|row| row.document.0),
        others: others.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect(),
        has_uploads: !query::list_uploads(rows, &uploads)?.uploads.is_empty(),
        row,
    }))
}
