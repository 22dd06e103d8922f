//! Lists a bucket of the source, page by page, as keys with their versions.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use api::import::KEY_VERSIONS_MAX;
use client::xml::Element;
use client::{Cursor, List, ListedObject, Request};
use http::Method;

use crate::Source;
use crate::details::{self, Locks, Tags};
use crate::source::DOCUMENT_LEN_MAX;
use crate::store::{Fault, retry};

/// The ID of a version that was written without versioning.
pub(crate) const NULL: &str = "null";
/// Bytes of a version ID or an ETag in a listing. It bounds the memory of a key with many versions.
const FIELD_LEN_MAX: usize = 1024;

/// A version or delete marker, as the source lists it.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Listed {
    pub(crate) id: String,
    pub(crate) marker: bool,
    pub(crate) is_latest: bool,
    pub(crate) modified_ms: u64,
    pub(crate) size: u64,
    /// Without quotes; empty for a delete marker.
    pub(crate) etag: String,
    /// `None` if the listing does not tell.
    pub(crate) tags: Option<Tags>,
    /// `None` if the listing does not tell. Only MinIO's does.
    pub(crate) locks: Option<Locks>,
}

/// A key of the source.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct SourceKey {
    pub(crate) key: String,
    /// Newest first. One more than [`KEY_VERSIONS_MAX`] at most.
    pub(crate) versions: Vec<Listed>,
    /// A page ended in this key. If the version at that end is deleted meanwhile, some stores skip the older ones.
    pub(crate) is_split: bool,
}

/// A listing in progress.
pub(crate) struct Listing<'a> {
    source: &'a Source,
    bucket: &'a str,
    versioned: bool,
    is_minio: bool,
    /// Ask for short pages.
    is_sample: bool,
    /// Only this key is wanted.
    only: Option<&'a str>,
    /// `None` after the last page.
    next: Option<Cursor>,
    /// The key in which the last page ended.
    open: Option<SourceKey>,
}

impl<'a> Listing<'a> {
    /// A bucket that never had versioning is listed with ListObjectsV2, which every store has.
    pub(crate) fn new(source: &'a Source, bucket: &'a str, versioned: bool, is_minio: bool) -> Self {
        Self {
            source,
            bucket,
            versioned,
            is_minio,
            is_sample: false,
            only: None,
            next: Some(Cursor::default()),
            open: None,
        }
    }

    /// The first few keys that have an object, each with its newest one.
    pub(crate) async fn sample(mut self) -> Result<Vec<(String, Listed)>, Fault> {
        self.is_sample = true;
        while let Some(keys) = self.page().await? {
            let object = |key: SourceKey| Some((key.key, key.versions.into_iter().find(|listed| !listed.marker)?));
            let objects: Vec<_> = keys.into_iter().chain(self.open.take()).filter_map(object).collect();
            if !objects.is_empty() {
                return Ok(objects);
            }
            self.is_sample = false;
        }
        Ok(Vec::new())
    }

    /// Lists one key anew. It has no versions if the source does not have it.
    pub(crate) async fn key(mut self, key: &'a str) -> Result<SourceKey, Fault> {
        self.only = Some(key);
        while let Some(keys) = self.page().await? {
            // A key sorts before all that it is a prefix of.
            let is_past = !keys.is_empty() || self.open.as_ref().is_some_and(|open| open.key != key);
            if let Some(mut found) = keys.into_iter().find(|found| found.key == key) {
                self.correct_null_etag(&mut found).await;
                return Ok(SourceKey { is_split: false, ..found });
            }
            if is_past {
                break;
            }
        }
        Ok(SourceKey { key: key.to_owned(), ..SourceKey::default() })
    }

    /// In a listing of versions, SeaweedFS gives a large or multipart version `null` another ETag than it serves it with.
    async fn correct_null_etag(&self, SourceKey { key, versions, .. }: &mut SourceKey) {
        // Only MinIO lists locks, and its ETags are right.
        let is_doubtful = |listed: &Listed| listed.id == NULL && !listed.marker && listed.locks.is_none();
        let Some(null) = versions.iter_mut().find(|listed| self.versioned && is_doubtful(listed)) else { return };
        let request = Request::new(Method::HEAD, format!("/{}/{key}", self.bucket)).query("versionId", NULL);
        // If the version cannot be read, its copy reports why.
        let Ok(headers) = retry(|| self.source.head(request.clone())).await else { return };
        if let Some(etag) = details::text(&headers, "etag") {
            etag.trim_matches('"').clone_into(&mut null.etag);
        }
    }

    /// The complete keys of the next page, in byte order. `None` only once the source has said that the listing is complete.
    pub(crate) async fn page(&mut self) -> Result<Option<Vec<SourceKey>>, Fault> {
        let Some(cursor) = self.next.clone() else { return Ok(None) };
        let mut list =
            if self.versioned { List::versions(self.bucket) } else { List::objects(self.bucket) }.after(cursor);
        // MinIO's extension saves a request for each version. Cloudflare R2 refuses a listing that has it.
        if self.is_minio {
            list = list.query("metadata", "true");
        }
        if self.is_sample {
            list = list.page_len(20);
        }
        if let Some(key) = self.only {
            list = list.prefix(key).delimiter("/");
        }
        let body = self.source.read(list.request(), DOCUMENT_LEN_MAX).await.map_err(Fault::Source)?;
        let (keys, open, next) = read_page(&list, &body, self.versioned, self.open.take())?;
        (self.open, self.next) = (open, next);
        Ok(Some(keys))
    }
}

/// The complete keys of a page, the key that may continue on the next page, and where that page starts.
type Page = (Vec<SourceKey>, Option<SourceKey>, Option<Cursor>);

fn read_page(list: &List<ListedObject>, body: &[u8], versioned: bool, open: Option<SourceKey>) -> Result<Page, Fault> {
    let mut root = Element::parse(body).map_err(Fault::Source)?;
    // A store that ignores `?versions` returns `Contents`, which would pass for versions with the ID `null`.
    let is_generation = |entry: &Element| {
        (entry.name == "Contents" || entry.child("Generation").is_some()) && entry.child("VersionId").is_none()
    };
    if versioned && root.children.iter().any(is_generation) {
        let message = "the bucket has versioning but lists no S3 versions, so only its live objects are imported";
        return Err(Fault::Unsupported("generations", message.to_owned()));
    }
    // The prefixes belong to other keys, so one that cannot be decoded must not fail this listing.
    root.children.retain(|child| child.name != "CommonPrefixes");
    let client::Page { entries, next, .. } = list.read(root).map_err(Fault::Source)?;
    let mut keys: BTreeMap<String, SourceKey> = open.into_iter().map(|open| (open.key.clone(), open)).collect();
    for entry in &entries {
        let key = entry.key.clone();
        let versions = &mut keys.entry(key.clone()).or_insert(SourceKey { key, ..SourceKey::default() }).versions;
        if versions.len() <= KEY_VERSIONS_MAX {
            versions.push(read_entry(entry)?);
        }
    }
    let open = next.as_ref().filter(|_| versioned).and_then(|next| {
        // MinIO appends its own position to the key.
        let named = next.marker.rsplit_once("[minio_cache:").map_or(next.marker.as_str(), |(key, _)| key);
        keys.remove(named).or_else(|| keys.pop_last().map(|(_, last)| last))
    });
    let keys = keys.into_values().map(|key| SourceKey { versions: newest_first(key.versions), ..key }).collect();
    Ok((keys, open.map(|open| SourceKey { is_split: true, ..open }), next))
}

fn read_entry(object: &ListedObject) -> Result<Listed, Fault> {
    let entry = &object.xml;
    if ["VersionId", "ETag"].into_iter().filter_map(|name| entry.value(name)).any(|text| text.len() > FIELD_LEN_MAX) {
        return Err(Fault::malformed(format!("a version ID or an ETag is longer than {FIELD_LEN_MAX} bytes")));
    }
    let mut listed = Listed {
        id: object.version_id.as_deref().unwrap_or(NULL).to_owned(),
        marker: object.is_delete_marker,
        is_latest: object.is_latest,
        modified_ms: details::date_ms(&object.last_modified)?,
        size: object.size,
        etag: object.etag.as_deref().unwrap_or_default().trim_matches('"').to_owned(),
        ..Listed::default()
    };
    if listed.marker {
        return Ok(listed);
    }
    let metadata = |name: &str| entry.child("UserMetadata")?.value(name);
    let is_minio = entry.child("Internal").is_some();
    if is_minio || metadata("content-type").is_some() {
        listed.tags = Some(details::tags_of_query(entry.value("UserTags").unwrap_or_default())?);
    }
    if is_minio {
        listed.locks = Some(Locks::read(metadata)?);
    }
    Ok(listed)
}

/// SeaweedFS lists the version `null` last and as the latest, whenever it was written. It is current only if no other version
/// claims that too. Otherwise its date gives its place below the current version.
fn newest_first(mut listed: Vec<Listed>) -> Vec<Listed> {
    let null = listed.iter().position(|entry| entry.id == NULL && entry.is_latest).map(|at| listed.remove(at));
    let mut ordered = merge_markers(listed);
    if let Some(null) = null {
        let is_newer = |entry: &&Listed| entry.is_latest || entry.modified_ms >= null.modified_ms;
        let is_current = !ordered.iter().any(|entry| entry.is_latest);
        let at = if is_current { 0 } else { ordered.iter().take_while(is_newer).count() };
        ordered.insert(at, Listed { is_latest: is_current, ..null });
    }
    ordered
}

/// Some stores list a page's versions and its delete markers apart. Each kind is in order, so the two are merged.
fn merge_markers(listed: Vec<Listed>) -> Vec<Listed> {
    let mut merged = Vec::with_capacity(listed.len());
    let (markers, objects): (Vec<_>, Vec<_>) = listed.into_iter().enumerate().partition(|(_, entry)| entry.marker);
    let (mut markers, mut objects) = (markers.into_iter().peekable(), objects.into_iter().peekable());
    loop {
        let takes_marker = match (markers.peek(), objects.peek()) {
            (Some((at, marker)), Some((other, object))) => age(marker, object).then(at.cmp(other)).is_lt(),
            (marker, _) => marker.is_some(),
        };
        let Some((_, entry)) = (if takes_marker { markers.next() } else { objects.next() }) else { return merged };
        merged.push(entry);
    }
}

/// `Less` if `a` is newer. Dates may have whole seconds only, but the IDs of some stores begin with nanoseconds.
fn age(a: &Listed, b: &Listed) -> Ordering {
    let by_id = id_time(&a.id).zip(id_time(&b.id)).map_or(Ordering::Equal, |(a, b)| b.cmp(&a));
    b.is_latest.cmp(&a.is_latest).then(b.modified_ms.cmp(&a.modified_ms)).then(by_id)
}

/// The time in a version ID of Entangle (56 hex digits) or SeaweedFS (32), whose newer IDs count down.
fn id_time(id: &str) -> Option<i64> {
    let is_known = matches!(id.len(), 32 | 56) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let time = i64::from_str_radix(id.get(..16).filter(|_| is_known)?, 16).ok()?;
    Some(time.min(i64::MAX - time))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn entry(kind: &str, key: &str, id: &str, second: u8) -> String {
        format!(
            "<{kind}><Key>{key}</Key><VersionId>{id}</VersionId><IsLatest>false</IsLatest><Size>1</Size>\
             <ETag>&quot;e&#34;</ETag><LastModified>2020-01-01T00:00:0{second}Z</LastModified></{kind}>"
        )
    }

    fn page(head: &str, entries: &[String], open: Option<SourceKey>) -> Result<Page, Fault> {
        let body = format!("<ListVersionsResult>{head}{}</ListVersionsResult>", entries.concat());
        read_page(&List::versions("b"), body.as_bytes(), true, open)
    }

    fn ids(key: &SourceKey) -> Vec<&str> {
        key.versions.iter().map(|version| version.id.as_str()).collect()
    }

    #[test]
    fn a_key_continues_on_the_next_page_with_its_markers_in_place() {
        let head = "<IsTruncated>true</IsTruncated><EncodingType>url</EncodingType>\
                    <NextKeyMarker>b+%2B%5Bminio_cache%3Av2%5D</NextKeyMarker>";
        let first = [entry("Version", "a", "a1", 1), entry("Version", "b+%2B", "b4", 4)];
        let (keys, open, next) = page(head, &first, None).unwrap();
        assert_eq!((keys.len(), keys[0].versions[0].etag.as_str()), (1, "e"));
        assert_eq!(next.unwrap().marker, "b +[minio_cache:v2]");
        let second =
            [entry("Version", "b +", "b3", 3), entry("Version", "b +", "b1", 1), entry("DeleteMarker", "b +", "b2", 2)];
        let (keys, open, next) = page("<IsTruncated>false</IsTruncated>", &second, open).unwrap();
        assert_eq!((ids(&keys[0]), keys[0].is_split), (vec!["b4", "b3", "b2", "b1"], true));
        assert_eq!((open, next), (None, None));
    }

    #[test]
    fn equal_dates_are_ordered_by_id_or_else_by_the_document() {
        let id = |time: i64| format!("{:016x}{}", i64::MAX - time, "0".repeat(16));
        let (old, new) = (id(1), id(2));
        let complete = "<IsTruncated>false</IsTruncated>";
        let (keys, ..) =
            page(complete, &[entry("Version", "k", &old, 1), entry("DeleteMarker", "k", &new, 1)], None).unwrap();
        assert_eq!(ids(&keys[0]), [new.as_str(), old.as_str()]);
        let (keys, ..) =
            page(complete, &[entry("Version", "k", "v", 1), entry("DeleteMarker", "k", "m", 1)], None).unwrap();
        assert_eq!(ids(&keys[0]), ["v", "m"]);
    }

    #[test]
    fn a_null_version_that_is_listed_last_and_as_the_latest_gets_its_place() {
        let version = |id, second| entry("Version", "k", id, second);
        let marker = |id, second| entry("DeleteMarker", "k", id, second);
        let latest = |entry: String| entry.replace("false", "true");
        for (entries, expected) in [
            ([version("b", 1), version("a", 1), latest(version(NULL, 1))], [NULL, "b", "a"]),
            ([marker("b", 1), version("a", 1), latest(version(NULL, 1))], [NULL, "b", "a"]),
            ([latest(version("b", 1)), version("a", 1), latest(version(NULL, 1))], ["b", "a", NULL]),
            ([latest(version("b", 3)), version("a", 1), latest(version(NULL, 2))], ["b", NULL, "a"]),
            ([version("a", 1), latest(version(NULL, 1)), latest(marker("b", 1))], ["b", "a", NULL]),
        ] {
            let (keys, ..) = page("<IsTruncated>false</IsTruncated>", &entries, None).unwrap();
            assert_eq!(ids(&keys[0]), expected, "{entries:?}");
        }
    }

    #[test]
    fn a_listing_that_is_not_plainly_complete_is_an_error() {
        assert!(page("", &[], None).is_err());
        assert!(page("<IsTruncated>true</IsTruncated>", &[], None).is_err());
        assert!(
            read_page(&List::versions("b"), b"<ListVersionsResult><IsTruncated>false</IsTruncated>", true, None)
                .is_err()
        );
        assert!(read_page(&List::objects("b"), b"<html><body>Welcome</body></html>", false, None).is_err());
    }
}
