//! The bodies that downloads, copies and backups on this node are reading. Garbage collection on any member asks before it removes one.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use store::state::Snapshot;
use types::object::PlacementId;
use types::state::StateRead;

#[derive(Default)]
pub(crate) struct Pins {
    /// The readers of each body; bounded by the limit on requests.
    readers: Mutex<HashMap<PlacementId, usize>>,
    /// The states that backups read; bounded by the limit on their sessions.
    snapshots: Mutex<Vec<Weak<dyn StateRead + Send + Sync>>>,
}

/// Keeps a body until it is dropped.
pub(crate) struct Pin(Arc<Pins>, PlacementId);

impl Pins {
    pub(crate) fn pin(self: &Arc<Self>, body: PlacementId) -> Pin {
        *self.readers.lock().entry(body).or_default() += 1;
        Pin(self.clone(), body)
    }

    /// Keeps every body that a snapshot refers to, until the snapshot is dropped.
    pub(crate) fn pin_snapshot(&self, snapshot: &Snapshot) {
        let mut snapshots = self.snapshots.lock();
        snapshots.retain(|held| held.strong_count() > 0);
        snapshots.push(Arc::downgrade(snapshot));
    }

    /// Also true if a snapshot cannot be read.
    pub(crate) fn has(&self, body: PlacementId) -> bool {
        let snapshots: Vec<Snapshot> = self.snapshots.lock().iter().filter_map(Weak::upgrade).collect();
        snapshots.iter().any(|rows| catalog::query::body_referenced(rows.as_ref(), body).unwrap_or(true))
            || self.readers.lock().contains_key(&body)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        if let Entry::Occupied(mut readers) = self.0.readers.lock().entry(self.1) {
            *readers.get_mut() -= 1;
            if *readers.get() == 0 {
                readers.remove();
            }
        }
    }
}
