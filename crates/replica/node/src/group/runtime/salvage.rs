//! Removes damage from the state before a start, because a node that has stopped at it would stop again. Replaying the journal
//! reads the index of the pack files, and fjall repeats a compaction that has failed at a damaged row.

use std::ops::ControlFlow;

use bytes::Bytes;
use catalog::query;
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

/// If the index of the packs is damaged, replaces the state by a copy with a new one, and returns true. The start removes the old
/// state. A single node cannot fetch a state, so it does the same for damaged rows of bodies, which the copy then lacks.
pub(super) fn rebuild(folder: &DataFolder, state: &FjallState, is_single: bool) -> Result<bool, StartError> {
    let is_damaged = state.has_damaged_index() || (is_single && state.has_damaged_body_rows());
    if !is_damaged {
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
    let lost = match copy.copy_bodies_from(state, &named_bodies(view.as_ref()), &|| true)? {
        Ok(lost) => lost,
        // The new index may be incomplete, and the packs of the bodies that it lacks would be removed.
        Err(error) if state.has_damaged_index() => return Err(damaged(Table::Bodies, &error)),
        Err(_) => copy_remaining_bodies(view.as_ref(), state, copy)?,
    };
    if lost > 0 {
        tracing::error!(lost, "some small objects are damaged; run `entangle scrub --from`");
    }
    copy.apply(StateBatch { writes: Vec::new(), applied: applied.unwrap_or_default() })?;
    copy.sync()
}

fn copy_table(view: &dyn StateRead, table: Table, copy: &FjallState) -> Result<(), StateError> {
    let (mut batch, mut pushed) = (Batch::new(copy), Ok(()));
    let scanned = view.scan(table, b"", b"", &mut |key, value| {
        pushed = batch.push(table, key, value);
        if pushed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    scanned.map_err(|error| damaged(table, &error))?;
    pushed.and_then(|()| batch.flush())
}

/// Looks up the bodies that the copy lacks, because a scan of their table ends at the first damaged block. Returns how many
/// are damaged.
fn copy_remaining_bodies(view: &dyn StateRead, state: &FjallState, copy: &FjallState) -> Result<usize, StateError> {
    let (mut batch, mut pushed, mut lost) = (Batch::new(copy), Ok(()), 0);
    let listed = query::each_inline_body(view, |_, body| {
        let has = |table| matches!(copy.get(table, &body.key), Ok(Some(_)));
        // The link comes first, so that no pack is read.
        if has(Table::Links) || has(Table::Bodies) {
            return ControlFlow::Continue(());
        }
        match view.get(Table::Bodies, &body.key) {
            Ok(Some(value)) => pushed = batch.push(Table::Bodies, &body.key, &value),
            Ok(None) => {}
            Err(_) if state.is_damaged_body_row(&body.key) => lost += 1,
            // Bytes that the operating system refuses to read may be intact.
            Err(error) => pushed = Err(damaged(Table::Bodies, &error)),
        }
        if pushed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    listed.map_err(|error| damaged(Table::Catalog, &error))?;
    pushed.and_then(|()| batch.flush()).map(|()| lost)
}

/// Writes rows to the copy, about [`BATCH_LEN`] bytes at a time.
struct Batch<'a> {
    copy: &'a FjallState,
    writes: Vec<Write>,
    len: usize,
}

impl<'a> Batch<'a> {
    fn new(copy: &'a FjallState) -> Self {
        Self { copy, writes: Vec::new(), len: 0 }
    }

    fn push(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.writes.push(Write { table, key: Bytes::copy_from_slice(key), value: Some(Bytes::copy_from_slice(value)) });
        self.len += key.len() + value.len();
        if self.len >= BATCH_LEN { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), StateError> {
        self.len = 0;
        self.copy.apply(StateBatch { writes: std::mem::take(&mut self.writes), applied: Vec::new() })
    }
}

fn damaged(table: Table, error: &ReadError) -> StateError {
    StateError::Damaged { folder: format!("the table {}", table.name()), reason: error.to_string() }
}
