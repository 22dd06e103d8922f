//! Reading the history of a bucket: snapshots, past objects, inherited objects, differences, and the work that is left for
//! background jobs. `docs/internals/formats/history.md` describes the rows and the rules.
//!
//! A *position* is an order key. A bucket at a position holds the writes that are ordered before it. Resolve a position and read at
//! it from the same view of the state, because the history rows may be pruned in between otherwise.

mod diff;
mod pending;
mod points;
mod remote;
mod settings;

pub use crate::query::objects::live_object;
pub use diff::{Diff, DiffEntry, DiffPage, diff};
pub use pending::{
    KeysPage, PruneCursor, PrunePage, is_tick_due, name_sources, pending_seals, prune_candidates, removals_free_space,
    settle_candidates, settle_lens, settles_for,
};
pub(crate) use pending::{Needs, deletes_unsettled, is_blind_overwrite};
pub(crate) use points::is_undo;
pub use points::{erasure_spans_forks, forks, resolve, snapshot, snapshots};
pub use remote::{RemoteRollback, remote_rollback};
pub(crate) use settings::{NO_SETTINGS_AT_A_TIME, lifecycle_to_undo};
pub use settings::{current_settings, snapshot_settings};

use core::ops::ControlFlow;

use types::OrderKey;
use types::attributes::CannedAcl;
use types::state::{ReadError, StateRead};

use crate::check::is_bucket_name;
use crate::query::view::{self, View};
use crate::query::{self, ListObjects, ListVersions, Listed, ObjectsPage, VersionsPage, inherited, row_at};
use crate::rows::{ObjectRow, Row, key};

/// The object that a key had at a position, without its ACL and locks. It is never a delete marker.
pub fn object_at(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    position: OrderKey,
) -> Result<Option<ObjectRow>, ReadError> {
    if !query::possible(bucket, key) {
        return Ok(None);
    }
    Ok(row_at(state, bucket, key, position)?.map(without_access))
}

/// Like [`query::visit_objects`], at a position. The rows are as they were stored: their ACLs and locks must not be used.
pub fn visit_objects_at(
    state: &dyn StateRead,
    list: &ListObjects<'_>,
    position: OrderKey,
    visit: &mut dyn FnMut(Listed<'_>),
) -> Result<Option<String>, ReadError> {
    query::visit_stored_objects(&View::at(state, list.bucket, position), list, visit)
}

/// Like [`query::list_objects`], at a position.
pub fn list_objects_at(
    state: &dyn StateRead,
    list: &ListObjects<'_>,
    position: OrderKey,
) -> Result<ObjectsPage, ReadError> {
    let mut page = ObjectsPage::default();
    page.next = visit_objects_at(state, list, position, &mut |entry| match entry {
        Listed::Object(key, row) => page.objects.push((key.to_owned(), without_access(row.clone()))),
        Listed::Prefix(prefix) => page.prefixes.push(prefix.to_owned()),
    })?;
    Ok(page)
}

/// Like [`query::list_versions`], at a position. Each key has one version: the one that was current.
pub fn list_versions_at(
    state: &dyn StateRead,
    list: &ListVersions<'_>,
    position: OrderKey,
) -> Result<VersionsPage, ReadError> {
    Ok(list_objects_at(state, &list.of_objects(), position)?.into())
}

/// Visits the objects of a bucket at a position whose keys are above `after`, in key order, until `visit` breaks.
pub fn each_object_at(
    state: &dyn StateRead,
    bucket: &str,
    position: OrderKey,
    after: Option<&str>,
    mut visit: impl FnMut(&str, ObjectRow) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    if !is_bucket_name(bucket) {
        return Ok(());
    }
    let (start, end) = view::bounds(bucket, "", after);
    query::visit_range(&View::at(state, bucket, position), (&start, &end), |place, value| {
        let row = ObjectRow::from_value(value)?;
        Ok(if row.marker { ControlFlow::Continue(()) } else { visit(&key::read_object(place)?.1, without_access(row)) })
    })
}

fn without_access(row: ObjectRow) -> ObjectRow {
    let mut row = inherited(row, false);
    row.attributes.acl = CannedAcl::Private;
    row
}
