//! Listings of current objects and of uploads. Keys stand in UTF-8 byte order; a common prefix counts towards
//! the page as one entry, and what it holds is skipped by seeking past it.

use core::ops::ControlFlow;

use types::OrderKey;
use types::limits::{LIST_PAGE_MAX, LIST_VISITS_MAX};
use types::state::{ReadError, StateRead, Table};

use super::buckets;
use super::cursor::Cursor;
use super::served::Served;
use super::view::View;
use crate::check;
use crate::rows::{ObjectRow, Row, UploadRow, key};

/// What to list.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListObjects<'a> {
    /// The bucket; one that does not exist has no objects.
    pub bucket: &'a str,
    /// Only keys that start with this.
    pub prefix: &'a str,
    /// Rolls up keys that share what comes before it (and it), after the prefix. Empty: none.
    pub delimiter: &'a str,
    /// Only keys and common prefixes above this: a marker, or [`ObjectsPage::next`].
    pub after: Option<&'a str>,
    /// Entries wanted; never more than [`LIST_PAGE_MAX`].
    pub max: usize,
}

/// A page of a listing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ObjectsPage {
    /// Current objects; delete markers are not among them.
    pub objects: Vec<(String, ObjectRow)>,
    /// Common prefixes.
    pub prefixes: Vec<String>,
    /// When there may be more: what to go on after. A page may end early, even empty, if it visited
    /// [`LIST_VISITS_MAX`] rows (delete markers, above all).
    pub next: Option<String>,
}

/// The common prefix of a key, if it has one.
pub(super) fn common_prefix<'k>(object: &'k str, prefix: &str, delimiter: &str) -> Option<&'k str> {
    if delimiter.is_empty() {
        return None;
    }
    let rest = object.get(prefix.len()..)?;
    let at = rest.find(delimiter)?;
    Some(&object[..prefix.len() + at + delimiter.len()])
}

/// One entry of a listing.
#[derive(Debug)]
pub enum Listed<'a> {
    /// A current object.
    Object(&'a str, &'a ObjectRow),
    /// A common prefix.
    Prefix(&'a str),
}

/// Lists current objects.
pub fn list_objects(state: &dyn StateRead, list: &ListObjects<'_>) -> Result<ObjectsPage, ReadError> {
    let mut page = ObjectsPage::default();
    page.next = visit_objects(state, list, &mut |entry| match entry {
        Listed::Object(key, row) => page.objects.push((key.to_owned(), row.clone())),
        Listed::Prefix(prefix) => page.prefixes.push(prefix.to_owned()),
    })?;
    Ok(page)
}

/// Calls `visit` for each entry of a page, in key order, without copying it. Returns [`ObjectsPage::next`].
pub fn visit_objects(
    state: &dyn StateRead,
    list: &ListObjects<'_>,
    visit: &mut dyn FnMut(Listed<'_>),
) -> Result<Option<String>, ReadError> {
    let bucket = buckets::bucket(state, list.bucket)?;
    let served = Served::new(state, bucket.as_ref());
    visit_stored_objects(&View::live(&served, list.bucket, bucket.as_ref()), list, visit)
}

/// Like [`visit_objects`], over the current rows as `state` shows them.
pub(crate) fn visit_stored_objects(
    state: &dyn StateRead,
    list: &ListObjects<'_>,
    visit: &mut dyn FnMut(Listed<'_>),
) -> Result<Option<String>, ReadError> {
    let left = list.max.min(LIST_PAGE_MAX);
    if left == 0 || !check::is_bucket_name(list.bucket) {
        return Ok(None);
    }
    let first = key::objects(list.bucket, list.prefix);
    let (name_at, end) = (first.len() - list.prefix.len(), key::successor(&first));
    let mut start = list.after.map(|after| key_after(list, after)).unwrap_or_default().max(first);
    let mut scan =
        Scan { list, visit, name_at, left, visits: 0, last: String::new(), skips_left: None, is_ending: false };
    while start < end {
        let mut step = Ok(Step::Next);
        state.scan(Table::Catalog, &start, &end, &mut |place, value| {
            step = scan.read(place, value);
            if matches!(step, Ok(Step::Next)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        match step? {
            Step::Next => break,
            Step::Seek => start = key::successor(&key::objects(list.bucket, &scan.last)),
            Step::End => return Ok(Some(scan.last)),
        }
    }
    Ok(None)
}

/// Rows under a common prefix that are read and skipped before the scan seeks. A seek costs about as much as these rows.
const SKIPPED_ROWS_MAX: usize = 12;

/// The progress of one page of objects.
struct Scan<'a> {
    list: &'a ListObjects<'a>,
    visit: &'a mut dyn FnMut(Listed<'_>),
    /// Where the object key begins in the key of a row.
    name_at: usize,
    /// Entries that the page can still take.
    left: usize,
    visits: usize,
    /// The last entry, after which the next page begins.
    last: String,
    /// If the last entry is a common prefix: how many of its rows may still be skipped.
    skips_left: Option<usize>,
    /// The page ends at the first row that does not begin with `last`.
    is_ending: bool,
}

/// What a scan does after a row.
enum Step {
    Next,
    /// Seek past the last common prefix.
    Seek,
    /// The page is complete, and more rows follow.
    End,
}

impl Scan<'_> {
    fn read(&mut self, place: &[u8], value: &[u8]) -> Result<Step, ReadError> {
        self.visits += 1;
        let object = place.get(self.name_at..).and_then(|name| core::str::from_utf8(name).ok());
        let object = object.ok_or_else(|| key::foreign(place))?;
        if self.is_ending && !object.starts_with(&self.last) {
            return Ok(Step::End);
        }
        if let Some(skips_left) = self.skips_left.take().filter(|_| object.starts_with(&self.last)) {
            self.skips_left = skips_left.checked_sub(1);
            return Ok(if self.skips_left.is_some() { Step::Next } else { Step::Seek });
        }
        let row = ObjectRow::from_value(value)?;
        if row.marker {
            return Ok(if self.visits < LIST_VISITS_MAX { Step::Next } else { self.end_at_marker(object) });
        }
        let Some(left) = self.left.checked_sub(1) else { return Ok(Step::End) };
        self.left = left;
        let common = common_prefix(object, self.list.prefix, self.list.delimiter);
        common.unwrap_or(object).clone_into(&mut self.last);
        self.skips_left = common.map(|_| SKIPPED_ROWS_MAX);
        (self.visit)(common.map_or(Listed::Object(object, &row), Listed::Prefix));
        Ok(Step::Next)
    }

    /// Ends a page that has read too many rows. A page that begins after `dir/` skips that whole common prefix, so a delete marker
    /// with such a key ends the page only once the next row has shown whether the prefix must be listed.
    fn end_at_marker(&mut self, object: &str) -> Step {
        let is_prefix = common_prefix(object, self.list.prefix, self.list.delimiter) == Some(object);
        if is_prefix && self.left == 0 {
            return Step::End;
        }
        object.clone_into(&mut self.last);
        self.is_ending = true;
        if is_prefix { Step::Next } else { Step::End }
    }
}

/// The first row key above `after`: above the object key, or above all of the common prefix that it is.
fn key_after(list: &ListObjects<'_>, after: &str) -> Vec<u8> {
    let mut at = key::objects(list.bucket, after);
    if after.starts_with(list.prefix) && common_prefix(after, list.prefix, list.delimiter) == Some(after) {
        return key::successor(&at);
    }
    at.push(0);
    at
}

/// Which uploads to list.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListUploads<'a> {
    /// The bucket.
    pub bucket: &'a str,
    /// Only keys that start with this.
    pub prefix: &'a str,
    /// Rolls up keys that share what comes before it (and it), after the prefix. Empty: none.
    pub delimiter: &'a str,
    /// Only keys above this, or, with `upload_after`, also later uploads of this key.
    pub key_after: Option<&'a str>,
    /// Only uploads of `key_after` above this.
    pub upload_after: Option<OrderKey>,
    /// Entries wanted; never more than [`LIST_PAGE_MAX`].
    pub max: usize,
}

/// An upload in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UploadEntry {
    /// Its key.
    pub key: String,
    /// Its id; says when it was started, too.
    pub upload: OrderKey,
    /// What is known of it.
    pub row: UploadRow,
}

/// A page of uploads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UploadsPage {
    /// By key, and for one key oldest first.
    pub uploads: Vec<UploadEntry>,
    /// Common prefixes.
    pub prefixes: Vec<String>,
    /// When there are more: what to go on after. Without an upload it is a common prefix.
    pub next: Option<(String, Option<OrderKey>)>,
}

/// Lists uploads in progress.
pub fn list_uploads(state: &dyn StateRead, list: &ListUploads<'_>) -> Result<UploadsPage, ReadError> {
    let mut page = UploadsPage::default();
    let max = list.max.min(LIST_PAGE_MAX);
    if max == 0 || !check::is_bucket_name(list.bucket) {
        return Ok(page);
    }
    let bucket = buckets::bucket(state, list.bucket)?;
    let served = Served::new(state, bucket.as_ref());
    let mut cursor = Cursor::new(&served, &key::uploads(list.bucket, list.prefix));
    if let Some(after) = list.key_after {
        match list.upload_after {
            Some(upload) => {
                let mut next = key::upload(list.bucket, after, upload);
                next.push(0);
                cursor.seek(&next);
            }
            None if common_prefix(after, list.prefix, list.delimiter) == Some(after) => {
                cursor.seek(&key::successor(&key::uploads(list.bucket, after)));
            }
            None => cursor.seek(&key::successor(&key::uploads_of(list.bucket, after))),
        }
    }
    let mut last = None;
    while let Some((place, value)) = cursor.pop()? {
        if page.uploads.len() + page.prefixes.len() == max {
            page.next = last;
            break;
        }
        let (_, object, upload) = key::read_upload(&place)?;
        match common_prefix(&object, list.prefix, list.delimiter) {
            Some(common) => {
                cursor.seek(&key::successor(&key::uploads(list.bucket, common)));
                page.prefixes.push(common.to_owned());
                last = Some((common.to_owned(), None));
            }
            None => {
                last = Some((object.clone(), Some(upload)));
                page.uploads.push(UploadEntry { key: object, upload, row: UploadRow::from_value(&value)? });
            }
        }
    }
    Ok(page)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::attributes::Attributes;
    use types::object::Metadata;

    use super::*;
    use crate::rows::BodyAt;

    fn row(marker: bool) -> ObjectRow {
        ObjectRow {
            order: OrderKey::default(),
            null: false,
            marker,
            len: 0,
            digest: [0; 32],
            md5: [0; 16],
            parts: 0,
            checksum: None,
            metadata: Metadata::default(),
            body: BodyAt::Nothing,
            null_below: None,
            attributes: Attributes::default(),
            encrypted: false,
            sealed_key: None,
            restored: None,
        }
    }

    /// The entries and the end of a page that has used up its visits. A row is a key, and whether it is a delete marker.
    fn page(left: usize, rows: &[(&str, bool)]) -> (String, String) {
        let (list, mut entries) = (ListObjects { delimiter: "/", ..ListObjects::default() }, String::new());
        let mut visit = |entry: Listed<'_>| {
            let (Listed::Object(name, _) | Listed::Prefix(name)) = entry;
            entries.push_str(name);
        };
        let mut scan = Scan {
            list: &list,
            visit: &mut visit,
            name_at: 0,
            left,
            visits: LIST_VISITS_MAX,
            last: "a".to_owned(),
            skips_left: None,
            is_ending: false,
        };
        let has_ended = rows
            .iter()
            .any(|(key, marker)| matches!(scan.read(key.as_bytes(), &row(*marker).to_value()).unwrap(), Step::End));
        assert!(has_ended);
        let last = scan.last;
        (entries, last)
    }

    #[test]
    fn a_deleted_directory_marker_at_the_end_of_a_page_hides_no_prefix() {
        let live = [("d/", true), ("d/x", false), ("e", false)];
        for (left, rows, entries, next) in [
            (5, &live[..], "d/", "d/"),
            (0, &live[..], "", "a"),
            (5, &[("d/", true), ("d/x", true), ("d/y", false)][..], "", "d/x"),
            (5, &[("d/", true), ("e", false)][..], "", "d/"),
        ] {
            assert_eq!(page(left, rows), (entries.to_owned(), next.to_owned()), "{left} {rows:?}");
        }
    }
}
