//! Buckets and their settings.

use core::ops::ControlFlow;

use types::OrderKey;
use types::attributes::{DocumentKind, Quota};
use types::state::{ReadError, StateRead};

use super::scan::{all, row, visit_prefix};
use crate::check;
use crate::rows::{BucketRow, DocumentRow, LifecycleRow, RetainedQuotaRow, Row, key};

/// A bucket.
pub fn bucket(state: &dyn StateRead, name: &str) -> Result<Option<BucketRow>, ReadError> {
    if check::is_bucket_name(name) { row(state, &key::bucket(name)) } else { Ok(None) }
}

/// A document of a bucket's configuration.
pub fn document(state: &dyn StateRead, bucket: &str, kind: DocumentKind) -> Result<Option<DocumentRow>, ReadError> {
    if check::is_bucket_name(bucket) { row(state, &key::document(bucket, kind)) } else { Ok(None) }
}

/// The lifecycle of a bucket, if it has one.
pub fn lifecycle(state: &dyn StateRead, bucket: &str) -> Result<Option<LifecycleRow>, ReadError> {
    if check::is_bucket_name(bucket) { row(state, &key::lifecycle(bucket)) } else { Ok(None) }
}

/// The buckets that have a lifecycle, in byte order, and the commands that set it.
pub fn lifecycles(state: &dyn StateRead) -> Result<Vec<(String, OrderKey)>, ReadError> {
    let mut found = Vec::new();
    visit_prefix(state, &key::all_lifecycles(), |place, value| {
        found.push((key::read_named(place)?, LifecycleRow::from_value(value)?.order));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// All buckets by name, in byte order. There are at most [`types::limits::BUCKETS_MAX`].
pub fn buckets(state: &dyn StateRead) -> Result<Vec<(String, BucketRow)>, ReadError> {
    all(state, &key::all_buckets())
}

/// The quota that a bucket of this name gets when it is created again.
pub fn retained_quota(state: &dyn StateRead, bucket: &str) -> Result<Option<Quota>, ReadError> {
    if !check::is_bucket_name(bucket) {
        return Ok(None);
    }
    Ok(row::<RetainedQuotaRow>(state, &key::retained_quota(bucket))?.map(|row| row.quota))
}

/// The quotas of deleted buckets, by name. There are at most [`types::limits::BUCKETS_MAX`].
pub fn retained_quotas(state: &dyn StateRead) -> Result<Vec<(String, Quota)>, ReadError> {
    let rows = all::<RetainedQuotaRow>(state, &key::all_retained_quotas())?;
    Ok(rows.into_iter().map(|(bucket, row)| (bucket, row.quota)).collect())
}
