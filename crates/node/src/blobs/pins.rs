//! The bodies that downloads and copies on this node are reading. Garbage collection on any member asks before it removes one.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use types::object::PlacementId;

/// The readers of each body; bounded by the limit on requests.
#[derive(Default)]
pub(crate) struct Pins(Mutex<HashMap<PlacementId, usize>>);

/// Keeps a body until it is dropped.
pub(crate) struct Pin(Arc<Pins>, PlacementId);

impl Pins {
    pub(crate) fn pin(self: &Arc<Self>, body: PlacementId) -> Pin {
        *self.0.lock().entry(body).or_default() += 1;
        Pin(self.clone(), body)
    }

    pub(crate) fn has(&self, body: PlacementId) -> bool {
        self.0.lock().contains_key(&body)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        if let Entry::Occupied(mut readers) = self.0.0.lock().entry(self.1) {
            *readers.get_mut() -= 1;
            if *readers.get() == 0 {
                readers.remove();
            }
        }
    }
}
