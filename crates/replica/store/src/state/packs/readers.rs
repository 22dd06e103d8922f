//! Tells when the views that began before some change have ended, and with them the last use of the bytes that it freed.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Held by a view.
pub(super) type Pin = Arc<()>;

/// The views of one state.
#[derive(Default)]
pub(super) struct Readers {
    current: Mutex<Pin>,
    earlier: Mutex<Vec<Weak<()>>>,
}

/// The views that existed at some moment.
#[derive(Default)]
pub(super) struct Fence(Vec<Weak<()>>);

impl Readers {
    /// Must be called before the view of the rows is taken.
    pub(super) fn pin(&self) -> Pin {
        self.current.lock().clone()
    }

    pub(super) fn fence(&self) -> Fence {
        let mut earlier = self.earlier.lock();
        earlier.push(Arc::downgrade(&std::mem::take(&mut *self.current.lock())));
        earlier.retain(|pin| pin.strong_count() > 0);
        Fence(earlier.clone())
    }
}

impl Fence {
    /// Whether all of its views have ended.
    pub(super) fn has_passed(&self) -> bool {
        self.0.iter().all(|pin| pin.strong_count() == 0)
    }
}
