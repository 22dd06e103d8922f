//! Hides the rows that a move has brought or left, whose keys another group serves.

use core::ops::ControlFlow;

use bytes::Bytes;
use types::state::{ReadError, StateRead, Table, Visit};

use crate::rows::{BucketRow, key};

/// A state whose scans skip such rows of one bucket. They must stay among its objects, versions or uploads.
pub(super) struct Served<'a> {
    state: &'a dyn StateRead,
    /// `None` if there is nothing to hide.
    row: Option<&'a BucketRow>,
}

impl<'a> Served<'a> {
    pub(super) fn new(state: &'a dyn StateRead, row: Option<&'a BucketRow>) -> Self {
        // A bucket with a base does not move, and its scans include other rows.
        Self { state, row: row.filter(|row| row.hides_rows() && row.base().is_none()) }
    }
}

impl StateRead for Served<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.state.get(table, key)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        let Some(row) = self.row else { return self.state.scan(table, start, end, visit) };
        let mut failed = None;
        self.state.scan(table, start, end, &mut |place, value| {
            let is_current = place.starts_with(&key::all_objects());
            let object = if is_current {
                key::read_object(place).map(|it| it.1)
            } else {
                key::read_upload(place).map(|it| it.1)
            };
            match object {
                Ok(object) if row.is_elsewhere(&object) => ControlFlow::Continue(()),
                Ok(_) => visit(place, value),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        failed.map_or(Ok(()), Err)
    }
}
