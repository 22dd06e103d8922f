//! Point reads and range scans of catalog rows.

use core::ops::ControlFlow;

use types::state::{ReadError, StateRead, Table};

use crate::rows::{Row, key};

/// A row of the catalog, decoded.
pub(crate) fn row<R: Row>(state: &dyn StateRead, place: &[u8]) -> Result<Option<R>, ReadError> {
    state.get(Table::Catalog, place)?.map(|value| R::from_value(&value)).transpose()
}

pub(super) fn all<R: Row>(state: &dyn StateRead, prefix: &[u8]) -> Result<Vec<(String, R)>, ReadError> {
    let mut found = Vec::new();
    visit_prefix(state, prefix, |place, value| {
        found.push((key::read_named(place)?, R::from_value(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Visits the catalog rows under a prefix until `visit` breaks or fails.
pub(crate) fn visit_prefix(
    state: &dyn StateRead,
    prefix: &[u8],
    visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, ReadError>,
) -> Result<(), ReadError> {
    visit_range(state, (prefix, &key::successor(prefix)), visit)
}

/// The same from one key on, up to another.
pub(crate) fn visit_range(
    state: &dyn StateRead,
    (start, end): (&[u8], &[u8]),
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, ReadError>,
) -> Result<(), ReadError> {
    let mut failed = None;
    state.scan(Table::Catalog, start, end, &mut |place, value| {
        visit(place, value).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}
