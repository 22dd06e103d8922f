//! Creates the state that a transfer fills. It begins with the rows of the present state and shares that state's files, so
//! the transfer needs bandwidth and disk space only for the difference.

use std::ops::ControlFlow;

use store::state::{FjallOptions, FjallState, State as _};
use types::state::{StateRead as _, Table, Write};

use super::source::{FetchError, apply, not_stored};
use crate::group::state::StateStore;
use crate::host::folder::StateFolder;

/// The rows that one batch removes.
const REMOVED_ROWS_MAX: usize = 4096;

/// Opens a new state in `folder`: with the present rows if `is_seeded` and they can be used, and otherwise empty. Blocks.
pub(super) fn open(
    present: &StateStore,
    folder: &StateFolder,
    options: FjallOptions,
    is_seeded: bool,
) -> Result<FjallState, FetchError> {
    let _directories = present.directories.lock();
    let stored = present.stored_owned();
    if is_seeded && stored.applied().is_ok_and(|marker| marker.is_some()) {
        match open_linked(&stored, folder, options) {
            Ok(state) => return Ok(state),
            Err(error) => {
                tracing::warn!(%error, "the state transfer cannot start from the local state; fetching all rows");
            }
        }
    }
    folder.clear().map_err(not_stored)?;
    FjallState::open(folder.path(), options).map_err(not_stored)
}

fn open_linked(stored: &FjallState, folder: &StateFolder, options: FjallOptions) -> Result<FjallState, FetchError> {
    folder.clear().map_err(not_stored)?;
    stored.link_into(&folder.path()).map_err(not_stored)?;
    let state = FjallState::open(folder.path(), options).map_err(not_stored)?;
    // The ledger's table is not compared. It holds local entries and the usage of buckets at the old cut.
    let mut start = Vec::new();
    loop {
        let mut writes = Vec::new();
        let scanned = state.scan(Table::Ledger, &start, b"", &mut |key, _| {
            writes.push(Write { table: Table::Ledger, key: key.to_vec().into(), value: None });
            if writes.len() < REMOVED_ROWS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        scanned.map_err(not_stored)?;
        let last = writes.last().map(|last| last.key.to_vec());
        // Even an empty batch is needed, because it removes the marker of the old cut.
        apply(&state, writes)?;
        let Some(last) = last else { return Ok(state) };
        start = last;
    }
}
