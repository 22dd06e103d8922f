//! A cache for the puts of a batch, which all read the same few rows: their bucket and their access key.

use core::cell::RefCell;

use bytes::Bytes;
use types::state::{ReadError, StateRead, Table, Visit};

/// Rows that are remembered.
const ROWS_MAX: usize = 8;

/// A state that does not change, and the first catalog rows that were found in it.
pub(crate) struct RecentRows<'a> {
    state: &'a dyn StateRead,
    rows: RefCell<Vec<(Vec<u8>, Bytes)>>,
}

impl<'a> RecentRows<'a> {
    pub(crate) fn new(state: &'a dyn StateRead) -> Self {
        Self { state, rows: RefCell::default() }
    }
}

impl StateRead for RecentRows<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if table != Table::Catalog {
            return self.state.get(table, key);
        }
        let mut rows = self.rows.borrow_mut();
        if let Some((_, value)) = rows.iter().find(|(known, _)| known == key) {
            return Ok(Some(value.clone()));
        }
        let value = self.state.get(table, key)?;
        if let Some(value) = value.as_ref().filter(|_| rows.len() < ROWS_MAX) {
            rows.push((key.to_vec(), value.clone()));
        }
        Ok(value)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        self.state.scan(table, start, end, visit)
    }
}
