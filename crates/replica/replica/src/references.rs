//! The large bodies that have gained or lost a reference. Repair and garbage collection of external vaults work from
//! these, because listing a whole vault costs money.

use bodies::upkeep::listings::BodySet;
use parking_lot::Mutex;
use types::state::{Table, Write};

/// The changes since each set was last taken.
#[derive(Default)]
pub struct ReferenceChanges {
    added: Mutex<BodySet>,
    removed: Mutex<BodySet>,
    /// The same as `removed`, for the garbage collection of this node's disks.
    released: Mutex<BodySet>,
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

    /// Records that a snapshot has replaced the state, so that any body may have changed.
    pub(super) fn record_unknown(&self) {
        for changed in [&self.added, &self.removed] {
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

    /// Takes the bodies that have lost a reference since the last call.
    pub fn take_removed(&self) -> BodySet {
        std::mem::take(&mut self.removed.lock())
    }
}
