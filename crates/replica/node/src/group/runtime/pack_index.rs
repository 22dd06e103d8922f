//! Repairs a damaged index of the pack files before a start. Sealing reads that index, so a node that has stopped at the damage
//! would stop again when it replays its journal.

use std::ops::ControlFlow;

use bytes::Bytes;
use store::state::{FjallOptions, FjallState, State as _, StateBatch, StateError};
use types::state::{ReadError, StateRead, Table, Write};

use crate::error::StartError;
use crate::host::folder::{DataFolder, SUSPECT, write_durably};
use crate::host::memory::{BUDGET_LEN_MIN, MemoryPlan};
use crate::replica::check::named_bodies;
use crate::replica::stagger::Stagger;

/// Bytes of rows that are written at a time, about.
const BATCH_LEN: usize = 4 << 20;

/// For a state that is opened only to be checked or copied. Two of them fit into the smallest memory budget.
pub(super) fn small_options() -> FjallOptions {
    Stagger::default().state_options(MemoryPlan::state_cache_len(BUDGET_LEN_MIN))
}

/// If the index is damaged, replaces the state by a copy with a new one, and returns true. The start removes the old state.
pub(super) fn rebuild(folder: &DataFolder, state: &FjallState) -> Result<bool, StartError> {
    if !state.has_damaged_index() {
        return Ok(false);
    }
    let next = folder.state_folder().next_copy();
    let failed = |source| StartError::Io { path: next.path(), source };
    next.clear().map_err(failed)?;
    if let Err(error) = FjallState::open(next.path(), small_options()).and_then(|copy| fill(&copy, state)) {
        let _ = std::fs::remove_dir_all(next.path());
        return Err(StartError::State(error.to_string()));
    }
    // Makes the node check all bodies once it runs.
    write_durably(&folder.root().join(SUSPECT), b"").map_err(failed)?;
    next.take_over().map(|()| true).map_err(failed)
}

fn fill(copy: &FjallState, state: &FjallState) -> Result<(), StateError> {
    let (view, applied) = state.frozen()?;
    for table in [Table::Catalog, Table::Retry, Table::Ledger] {
        copy_table(view.as_ref(), table, copy)?;
    }
    let copied = copy.copy_bodies_from(state, &named_bodies(view.as_ref()), &|| true)?;
    let lost = copied.map_err(|error| damaged(Table::Bodies, &error))?;
    if lost > 0 {
        tracing::error!(lost, "the damaged index hides some small objects; run `entangle scrub --from`");
    }
    copy.apply(StateBatch { writes: Vec::new(), applied: applied.unwrap_or_default() })?;
    copy.sync()
}

fn copy_table(view: &dyn StateRead, table: Table, copy: &FjallState) -> Result<(), StateError> {
    let (mut writes, mut len, mut applied) = (Vec::new(), 0, Ok(()));
    let apply = |writes| copy.apply(StateBatch { writes, applied: Vec::new() });
    let scanned = view.scan(table, b"", b"", &mut |key, value| {
        writes.push(Write { table, key: Bytes::copy_from_slice(key), value: Some(Bytes::copy_from_slice(value)) });
        len += key.len() + value.len();
        if len >= BATCH_LEN {
            (applied, len) = (apply(std::mem::take(&mut writes)), 0);
        }
        if applied.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    scanned.map_err(|error| damaged(table, &error))?;
    applied.and_then(|()| apply(writes))
}

fn damaged(table: Table, error: &ReadError) -> StateError {
    StateError::Damaged { folder: format!("the table {}", table.name()), reason: error.to_string() }
}
