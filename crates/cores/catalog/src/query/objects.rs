//! The versions of one key, stored or inherited from the base of its bucket.

use core::ops::ControlFlow;

use types::OrderKey;
use types::command::{VersionSelector, Versioning};
use types::state::{ReadError, StateRead};

use super::buckets;
use super::past::{self, row_at};
use super::rewrite::Rewrite;
use super::scan::{row, visit_range};
use crate::check;
use crate::draft::Draft;
use crate::rows::{BucketRow, History, ObjectRow, Row, key};

/// A version of an object; without `version` the current one. It may be a delete marker
/// ([`ObjectRow::marker`]); `None` when there is no such key or version. It reads through the base of a fork or a rollback.
pub fn object(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    version: Option<VersionSelector>,
) -> Result<Option<ObjectRow>, ReadError> {
    let Some(row) = buckets::bucket(state, bucket)? else { return Ok(None) };
    live_object(state, bucket, &row, key, version)
}

/// Like [`object`], for a caller that has the row of the bucket.
pub fn live_object(
    state: &dyn StateRead,
    bucket: &str,
    row: &BucketRow,
    key: &str,
    version: Option<VersionSelector>,
) -> Result<Option<ObjectRow>, ReadError> {
    let stored = || stored_object(state, bucket, key, version);
    let Some(base) = row.base().filter(|_| possible(bucket, key)) else { return stored() };
    if past::is_marked(state, bucket, key, base)? {
        return stored();
    }
    let (current, old) = (stored_object(state, bucket, key, None)?, row_at(state, &base.source, key, base.position)?);
    let from_base = Rewrite::of_base(bucket, row.versioning, base)
        .preview(base, current, old)
        .filter(|shown| version.is_none_or(|version| version == shown.selector()));
    // A rollback leaves the stored versions of a versioned bucket below the restored one.
    Ok(match version.filter(|_| row.versioning != Versioning::Off) {
        None => from_base,
        Some(VersionSelector::Null) => from_base.or(stored()?),
        Some(VersionSelector::Id(_)) => stored()?.or(from_base),
    })
}

/// Like [`object`], for a bucket that has no base. The current version takes one point read.
pub fn stored_object(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    version: Option<VersionSelector>,
) -> Result<Option<ObjectRow>, ReadError> {
    if !possible(bucket, key) {
        return Ok(None);
    }
    let current = row(state, &key::object(bucket, key))?;
    match version {
        None => Ok(current),
        Some(version) => named_version(&Draft::new(state), Name::stored(bucket, key), current.as_ref(), version),
    }
}

/// Visits the stored versions and delete markers of a key, newest first.
pub fn visit_versions(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    mut visit: impl FnMut(&ObjectRow) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    if stored_object(state, bucket, key, None)?.is_none_or(|current| visit(&current).is_break()) {
        return Ok(());
    }
    let start = key::versions_of(bucket, key);
    visit_range(state, (&start, &key::successor(&start)), |_, value| Ok(visit(&ObjectRow::from_value(value)?)))
}

/// Whether a version of the key, or a delete marker, is left that was written before an order key.
pub fn has_version_before(state: &dyn StateRead, bucket: &str, key: &str, before: OrderKey) -> Result<bool, ReadError> {
    if !possible(bucket, key) {
        return Ok(false);
    }
    let current: Option<ObjectRow> = row(state, &key::object(bucket, key))?;
    let mut has_one = current.is_some_and(|current| current.order < before);
    // The newest come first.
    let older = (&key::version(bucket, key, before)[..], &key::successor(&key::versions_of(bucket, key))[..]);
    visit_range(state, older, |_, _| {
        has_one = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(has_one)
}

/// Whether a row could be named so at all; what could not is not there.
pub(crate) fn possible(bucket: &str, object: &str) -> bool {
    check::is_bucket_name(bucket) && check::key(object).is_ok()
}

/// A key of a bucket.
#[derive(Clone, Copy)]
pub(crate) struct Name<'a> {
    pub(crate) bucket: &'a str,
    pub(crate) key: &'a str,
    /// The history of the bucket, if it has one, and the order key under which a change of the key is recorded there.
    pub(crate) history: Option<(&'a History, OrderKey)>,
}

impl<'a> Name<'a> {
    /// A key as the write `order` reads and changes it.
    pub(crate) fn of(row: &'a BucketRow, bucket: &'a str, key: &'a str, order: OrderKey) -> Self {
        Self { bucket, key, history: row.history.as_deref().map(|history| (history, order)) }
    }

    /// The stored versions of a key, without regard to a base. Changes are not recorded.
    pub(crate) fn stored(bucket: &'a str, key: &'a str) -> Self {
        Self { bucket, key, history: None }
    }
}

/// The version that a client names, given the current row.
pub(crate) fn named_version(
    draft: &Draft<'_>,
    name: Name<'_>,
    current: Option<&ObjectRow>,
    version: VersionSelector,
) -> Result<Option<ObjectRow>, ReadError> {
    let Some(current) = current else { return Ok(None) };
    if current.selector() == version {
        return Ok(Some(current.clone()));
    }
    let order = match version {
        VersionSelector::Id(order) => order,
        VersionSelector::Null => match current.null_below {
            Some(order) => order,
            None => return Ok(None),
        },
    };
    let row: Option<ObjectRow> = draft.row(&key::version(name.bucket, name.key, order))?;
    Ok(row.filter(|row| row.selector() == version))
}
