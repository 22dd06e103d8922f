//! The large bodies that have gained or lost a reference. Repair and garbage collection of external vaults work from
//! these, because listing a whole vault costs money.

use std::collections::BTreeSet;

use bodies::upkeep::listings::BodySet;
use parking_lot::Mutex;
use types::object::Placement;
use types::state::{StateRead, Table, Write};

/// Chunks in the layouts that are remembered until they are taken; at most 30 MiB. Listings find the files of further bodies.
const CHUNKS_MAX: usize = 300_000;

/// The changes since each set was last taken.
#[derive(Default)]
pub struct ReferenceChanges {
    added: Mutex<BodySet>,
    removed: Mutex<BodySet>,
    /// The same as `removed`, for the garbage collection of this node's disks.
    released: Mutex<BodySet>,
    /// The layouts of those bodies, which give the names of their files, and the number of chunks in them.
    layouts: Mutex<(Vec<Placement>, usize)>,
}

/// The layouts of the bodies from which these writes remove a reference. `rows` is the state before them.
pub(super) fn released_layouts(rows: &dyn StateRead, writes: &[Write]) -> Vec<Placement> {
    let writes = writes.iter().filter(|write| write.table == Table::Catalog);
    let removals = writes.clone().filter(|write| write.value.is_none());
    let mut bodies: BTreeSet<_> = removals.filter_map(|write| catalog::query::body_of_reference(&write.key)).collect();
    if bodies.is_empty() {
        return Vec::new();
    }
    // A row that cannot be read only costs a listing.
    let layouts = writes.filter_map(|write| catalog::query::body_in_row(rows, &write.key).ok().flatten());
    layouts.filter(|layout| bodies.remove(&layout.id)).collect()
}

impl ReferenceChanges {
    /// Records the writes of a command, once readers can see them.
    pub(super) fn record(&self, writes: &[Write]) {
        for write in writes.iter().filter(|write| write.table == Table::Catalog) {
            if let Some(body) = catalog::query::body_of_reference(&write.key) {
                let changed = if write.value.is_some() { &self.added } else { &self.removed };
                changed.lock().insert(body);
                if write.value.is_none() {
                    self.released.lock().insert(body);
                }
            }
        }
    }

    /// Records the result of [`released_layouts`], after the writes themselves.
    pub(super) fn record_layouts(&self, layouts: Vec<Placement>) {
        for layout in layouts {
            let (known, chunks) = &mut *self.layouts.lock();
            if *chunks + layout.chunks.len() <= CHUNKS_MAX {
                *chunks += layout.chunks.len();
                known.push(layout);
            }
        }
    }

    /// Records that a snapshot has replaced the state, so that any body may have changed.
    pub(super) fn record_unknown(&self) {
        for changed in [&self.added, &self.removed, &self.released] {
            changed.lock().prefixes.extend(0..=u8::MAX);
        }
    }

    /// Takes the bodies that have gained a reference since the last call.
    pub fn take_added(&self) -> BodySet {
        std::mem::take(&mut self.added.lock())
    }

    /// Like [`Self::take_removed`], for the garbage collection of this node's disks.
    pub fn take_released(&self) -> BodySet {
        std::mem::take(&mut self.released.lock())
    }

    /// Takes the layouts of bodies that have lost a reference. A later [`Self::take_released`] lacks none of these bodies.
    pub fn take_layouts(&self) -> Vec<Placement> {
        std::mem::take(&mut *self.layouts.lock()).0
    }

    /// Takes the bodies that have lost a reference since the last call.
    pub fn take_removed(&self) -> BodySet {
        std::mem::take(&mut self.removed.lock())
    }
}
