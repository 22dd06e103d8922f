//! The differences between two states of a bucket.

use bytes::Bytes;
use types::OrderKey;
use types::limits::{LIST_PAGE_MAX, LIST_VISITS_MAX};
use types::state::{ReadError, StateRead};

use crate::query::view::{self, Pair, Pairs, View};
use crate::query::{self, is_same};
use crate::rows::{ObjectRow, Row, key};

/// What to compare.
#[derive(Clone, Copy, Debug, Default)]
pub struct Diff<'a> {
    /// The bucket.
    pub bucket: &'a str,
    /// One position; `None` for the present.
    pub from: Option<OrderKey>,
    /// The other position; `None` for the present.
    pub to: Option<OrderKey>,
    /// Only keys that start with this.
    pub prefix: &'a str,
    /// Only keys above this.
    pub after: Option<&'a str>,
    /// Entries wanted; at least 1, and never more than [`LIST_PAGE_MAX`].
    pub max: usize,
}

/// A key whose objects differ.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiffEntry {
    /// The key.
    pub key: String,
    /// Its object at [`Diff::from`].
    pub from: Option<ObjectRow>,
    /// Its object at [`Diff::to`].
    pub to: Option<ObjectRow>,
}

/// A page of differences.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiffPage {
    /// In key order.
    pub entries: Vec<DiffEntry>,
    /// When there may be more: the key to continue after. A page ends after [`LIST_VISITS_MAX`] keys, even if it is empty.
    pub next: Option<String>,
}

/// Lists the keys whose bytes, headers, tags, ACL or storage class differ. Version IDs, dates and locks do not count.
pub fn diff(state: &dyn StateRead, diff: &Diff<'_>) -> Result<DiffPage, ReadError> {
    let Some(bucket) = query::bucket(state, diff.bucket)? else { return Ok(DiffPage::default()) };
    let view = |position| match position {
        Some(position) => View::at(state, diff.bucket, position),
        None => View::live(state, diff.bucket, Some(&bucket)),
    };
    between(&view(diff.from), &view(diff.to), diff)
}

/// Like [`diff`], for two views. `from` must show [`Diff::bucket`].
pub(super) fn between(from: &View<'_>, to: &View<'_>, diff: &Diff<'_>) -> Result<DiffPage, ReadError> {
    let (start, end) = view::bounds(diff.bucket, diff.prefix, diff.after);
    let mut pairs = Pairs::new(from, to, (&start, &end));
    let text = |name: &Bytes| String::from_utf8(name.to_vec()).map_err(|_| key::foreign(name));
    let object = |value: Option<Bytes>| -> Result<Option<ObjectRow>, ReadError> {
        Ok(value.map(|value| ObjectRow::from_value(&value)).transpose()?.filter(|row| !row.marker))
    };
    let (mut page, mut visits) = (DiffPage::default(), 0);
    while let Some(Pair { name, left, right }) = pairs.pop()? {
        if left != right {
            let (from, to) = (object(left)?, object(right)?);
            if !is_same(from.as_ref(), to.as_ref()) {
                page.entries.push(DiffEntry { key: text(&name)?, from, to });
            }
        }
        visits += 1;
        if page.entries.len() == diff.max.clamp(1, LIST_PAGE_MAX) || visits == LIST_VISITS_MAX {
            page.next = Some(text(&name)?);
            break;
        }
    }
    Ok(page)
}
