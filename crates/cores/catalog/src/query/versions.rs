//! The listing of versions: current and noncurrent rows, merged by key, newest first.

use types::OrderKey;
use types::command::{VersionSelector, Versioning};
use types::groups::Route;
use types::limits::{LIST_PAGE_MAX, LIST_VISITS_MAX};
use types::state::{ReadError, StateRead};

use super::cursor::Cursor;
use super::list::{self, ListObjects, ObjectsPage, common_prefix};
use super::served::Served;
use super::view::{self, View};
use super::{buckets, objects};
use crate::check;
use crate::rows::{BucketRow, Gate, ObjectRow, Row, key};

/// What to list.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListVersions<'a> {
    /// The bucket.
    pub bucket: &'a str,
    /// Only keys that start with this.
    pub prefix: &'a str,
    /// Rolls up keys that share what comes before it (and it), after the prefix. Empty: none.
    pub delimiter: &'a str,
    /// Only keys above this, or, with `version_after`, also older versions of this key.
    pub key_after: Option<&'a str>,
    /// Only versions of `key_after` older than this.
    pub version_after: Option<VersionSelector>,
    /// Entries wanted; never more than [`LIST_PAGE_MAX`].
    pub max: usize,
}

/// A version or delete marker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionEntry {
    /// Its key.
    pub key: String,
    /// The version; [`ObjectRow::marker`] tells a delete marker.
    pub row: ObjectRow,
    /// It is the current one.
    pub is_latest: bool,
}

/// Where a page ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionMarker {
    /// The key, or the common prefix.
    pub key: String,
    /// The version; `None` after a common prefix.
    pub version: Option<VersionSelector>,
}

/// A page of versions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionsPage {
    /// By key, and for one key newest first.
    pub versions: Vec<VersionEntry>,
    /// Common prefixes.
    pub prefixes: Vec<String>,
    /// When there are more: what to go on after.
    pub next: Option<VersionMarker>,
}

/// Current and noncurrent rows side by side.
struct Merge<'a> {
    bucket: &'a str,
    current: Cursor<'a>,
    below: Cursor<'a>,
    state: &'a dyn StateRead,
    rollback: Option<Unfinished<'a>>,
    /// The stored current version of the key at hand, if it follows a version that the rollback has yet to write.
    demoted: Option<VersionEntry>,
    /// The stored version of the key at hand whose ID that version has taken.
    hidden: Option<VersionSelector>,
}

/// A rollback of a versioned bucket that has not settled all keys.
#[derive(Clone, Copy)]
struct Unfinished<'a> {
    row: &'a BucketRow,
    /// The ID of the base. It is newer than every stored version of an unsettled key.
    id: OrderKey,
    /// Whether a restored version is also listed in its old place, under the same ID.
    repeats_ids: bool,
}

impl Merge<'_> {
    /// Takes the next version in the order of the listing, and the marker with which a page continues after it.
    fn pop(&mut self) -> Result<Option<(VersionEntry, VersionSelector)>, ReadError> {
        while let Some(entry) = self.pop_row()? {
            let selector = entry.row.selector();
            if entry.is_latest {
                let marker = self.begin_key(&entry.key, &entry.row)?.unwrap_or(selector);
                return Ok(Some((entry, marker)));
            }
            if self.hidden != Some(selector) {
                return Ok(Some((entry, selector)));
            }
        }
        Ok(None)
    }

    /// Prepares to list what is below the latest version of a key. If the rollback has yet to write that version, returns its marker.
    /// Its own ID is an old one, with which the next page would skip the newer versions once the key is settled.
    fn begin_key(&mut self, object: &str, latest: &ObjectRow) -> Result<Option<VersionSelector>, ReadError> {
        self.hidden = None;
        let Some(rollback) = self.rollback.filter(|_| !view::is_absent(latest)) else { return Ok(None) };
        let stored = objects::stored_object(self.state, self.bucket, object, None)?;
        if stored.as_ref() == Some(latest) {
            return Ok(None);
        }
        self.demoted = stored.map(|row| VersionEntry { key: object.to_owned(), row, is_latest: false });
        self.hidden = (latest.null || !rollback.repeats_ids).then(|| latest.selector());
        Ok(Some(VersionSelector::Id(rollback.id)))
    }

    /// Continues after a version of a key that the rollback has yet to rewrite. Returns false for any other key.
    fn resume_unsettled(&mut self, object: &str, after: VersionSelector) -> Result<bool, ReadError> {
        let Some(rollback) = self.rollback else { return Ok(false) };
        let Some(latest) = objects::live_object(self.state, self.bucket, rollback.row, object, None)? else {
            return Ok(false);
        };
        if self.begin_key(object, &latest)?.is_none() {
            return Ok(false);
        }
        let order = match after {
            _ if self.hidden == Some(after) => rollback.id,
            VersionSelector::Id(order) => order,
            VersionSelector::Null => objects::stored_object(self.state, self.bucket, object, Some(after))?
                .map_or(rollback.id, |row| row.order),
        };
        self.demoted.take_if(|entry| entry.row.order >= order);
        self.seek_past_current(object);
        self.seek_past_version(object, order);
        Ok(true)
    }

    fn pop_row(&mut self) -> Result<Option<VersionEntry>, ReadError> {
        if self.demoted.is_some() {
            return Ok(self.demoted.take());
        }
        let current = self.current.peek()?.map(|(place, _)| key::read_object(place)).transpose()?;
        let below = self.below.peek()?.map(|(place, _)| key::read_version(place)).transpose()?;
        let is_latest = match (&current, &below) {
            (None, None) => return Ok(None),
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (Some((_, current)), Some((_, below, _))) => current <= below,
        };
        let (cursor, object) = if is_latest {
            (&mut self.current, current.map(|(_, object)| object))
        } else {
            (&mut self.below, below.map(|(_, object, _)| object))
        };
        let (Some(object), Some((_, value))) = (object, cursor.pop()?) else { return Ok(None) };
        Ok(Some(VersionEntry { key: object, row: ObjectRow::from_value(&value)?, is_latest }))
    }

    fn seek_past_prefix(&mut self, prefix: &str) {
        self.demoted = None;
        self.current.seek(&key::successor(&key::objects(self.bucket, prefix)));
        self.below.seek(&key::successor(&key::versions(self.bucket, prefix)));
    }

    fn seek_past_key(&mut self, object: &str) {
        self.seek_past_current(object);
        self.below.seek(&key::successor(&key::versions_of(self.bucket, object)));
    }

    fn seek_past_current(&mut self, object: &str) {
        let mut next = key::object(self.bucket, object);
        next.push(0);
        self.current.seek(&next);
    }

    fn seek_past_version(&mut self, object: &str, order: OrderKey) {
        let mut next = key::version(self.bucket, object, order);
        next.push(0);
        self.below.seek(&next);
    }

    /// Where the versions of a key below the current one start.
    fn seek_below(&mut self, object: &str) {
        self.below.seek(&key::versions_of(self.bucket, object));
    }

    fn seek_key(&mut self, object: &str) {
        self.current.seek(&key::object(self.bucket, object));
        self.seek_below(object);
    }
}

/// Lists versions and delete markers. Until a rollback has settled a key, the restored version is listed only as the latest, under
/// its old ID. A page of a bucket with a base may be empty although more follow.
pub fn list_versions(state: &dyn StateRead, list: &ListVersions<'_>) -> Result<VersionsPage, ReadError> {
    list_live(state, list, false)
}

/// Like [`list_versions`], with every version that the bucket will have after its rollback. Two versions of a key may share an ID.
pub fn list_settled_versions(state: &dyn StateRead, list: &ListVersions<'_>) -> Result<VersionsPage, ReadError> {
    list_live(state, list, true)
}

/// Like [`list_settled_versions`], for the keys that `route` gives to this group. Its own route may be older.
pub fn list_routed_versions(
    state: &dyn StateRead,
    list: &ListVersions<'_>,
    route: Option<&Route>,
) -> Result<VersionsPage, ReadError> {
    let mut row = buckets::bucket(state, list.bucket)?.filter(|row| row.base().is_none());
    let hosting = row.as_mut().and_then(|row| row.hosting.as_mut());
    let Some((hosting, route)) = hosting.zip(route.filter(|route| route.has_moved())) else {
        return list_settled_versions(state, list);
    };
    (hosting.route, hosting.gate) = (route.clone(), Some(Gate { hides: true, ..Gate::default() }));
    list_merged(&Served::new(state, row.as_ref()), list, None)
}

impl<'a> ListVersions<'a> {
    /// The same listing, where each key has one version.
    pub(crate) fn of_objects(&self) -> ListObjects<'a> {
        let Self { bucket, prefix, delimiter, key_after: after, max, .. } = *self;
        ListObjects { bucket, prefix, delimiter, after, max }
    }
}

impl From<ObjectsPage> for VersionsPage {
    fn from(page: ObjectsPage) -> Self {
        let entry = |(key, row)| VersionEntry { key, row, is_latest: true };
        let versions: Vec<VersionEntry> = page.objects.into_iter().map(entry).collect();
        let next = page.next.map(|key| {
            let version = versions.last().filter(|last| last.key == key).map(|last| last.row.selector());
            VersionMarker { key, version }
        });
        Self { versions, prefixes: page.prefixes, next }
    }
}

/// Lists the stored versions and delete markers, without regard to a base.
pub(crate) fn list_stored_versions(state: &dyn StateRead, list: &ListVersions<'_>) -> Result<VersionsPage, ReadError> {
    list_merged(state, list, None)
}

fn list_live(state: &dyn StateRead, list: &ListVersions<'_>, repeats_ids: bool) -> Result<VersionsPage, ReadError> {
    let bucket = buckets::bucket(state, list.bucket)?;
    let rollback = bucket.as_ref().and_then(|row| Some(Unfinished { row, id: row.base()?.id, repeats_ids }));
    if rollback.is_some_and(|rollback| rollback.row.versioning == Versioning::Off) {
        return Ok(list::list_objects(state, &list.of_objects())?.into());
    }
    list_merged(&Served::new(state, bucket.as_ref()), list, rollback)
}

fn list_merged(
    state: &dyn StateRead,
    list: &ListVersions<'_>,
    rollback: Option<Unfinished<'_>>,
) -> Result<VersionsPage, ReadError> {
    let mut page = VersionsPage::default();
    let max = list.max.min(LIST_PAGE_MAX);
    if max == 0 || !check::is_bucket_name(list.bucket) {
        return Ok(page);
    }
    let live = View::live(state, list.bucket, rollback.map(|rollback| rollback.row));
    let mut merge = Merge {
        bucket: list.bucket,
        current: Cursor::new(&live, &key::objects(list.bucket, list.prefix)),
        below: Cursor::new(state, &key::versions(list.bucket, list.prefix)),
        state,
        rollback,
        demoted: None,
        hidden: None,
    };
    if let Some(after) = list.key_after {
        start(&mut merge, state, list, after)?;
    }
    let (mut last, mut absent) = (None, 0);
    while let Some((entry, marker)) = merge.pop()? {
        if view::is_absent(&entry.row) {
            absent += 1;
            // A marker that is a common prefix would skip the keys below it.
            if absent >= LIST_VISITS_MAX && common_prefix(&entry.key, list.prefix, list.delimiter) != Some(&*entry.key)
            {
                page.next = Some(VersionMarker { key: entry.key, version: None });
                break;
            }
            continue;
        }
        if page.versions.len() + page.prefixes.len() == max {
            page.next = last;
            break;
        }
        match common_prefix(&entry.key, list.prefix, list.delimiter) {
            Some(common) => {
                merge.seek_past_prefix(common);
                page.prefixes.push(common.to_owned());
                last = Some(VersionMarker { key: common.to_owned(), version: None });
            }
            None => {
                last = Some(VersionMarker { key: entry.key.clone(), version: Some(marker) });
                page.versions.push(entry);
            }
        }
    }
    Ok(page)
}

/// Goes to where the page before ended.
fn start(merge: &mut Merge<'_>, state: &dyn StateRead, list: &ListVersions<'_>, after: &str) -> Result<(), ReadError> {
    let Some(version) = list.version_after else {
        if common_prefix(after, list.prefix, list.delimiter) == Some(after) {
            merge.seek_past_prefix(after);
        } else {
            merge.seek_past_key(after);
        }
        return Ok(());
    };
    if after.starts_with(list.prefix) && merge.resume_unsettled(after, version)? {
        return Ok(());
    }
    let order = match version {
        VersionSelector::Id(order) => Some(order),
        VersionSelector::Null => objects::stored_object(state, list.bucket, after, Some(version))?.map(|row| row.order),
    };
    let current = objects::stored_object(state, list.bucket, after, None)?;
    match (order, current) {
        // The version `null` has gone since: better to list the key again than to leave versions out.
        (None, _) => merge.seek_key(after),
        // The current version is older than the marker: what the marker named has gone, and was newer.
        (Some(order), Some(current)) if current.order < order => merge.seek_key(after),
        (Some(order), _) => {
            merge.seek_past_current(after);
            merge.seek_past_version(after, order);
        }
    }
    Ok(())
}
