//! What keeps this member from removing a piece: the fence of a change of members, and the marks of removals in progress.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use types::Epoch;
use types::object::PlacementId;

/// A fence lasts this long unless it is renewed or the epoch ends. A change is proposed well within this time.
pub(super) const FENCE_FOR: Duration = Duration::from_secs(180);

/// Until when no copy is removed, and in which epoch; `None` stands for every epoch. Locked during a removal.
pub(super) struct Fence(pub(super) Mutex<(Option<Epoch>, Instant)>);

impl Fence {
    /// A restart forgets a fence, so a node starts fenced.
    pub(super) fn new(grace: Duration) -> Self {
        Self(Mutex::new((None, Instant::now() + FENCE_FOR.min(grace))))
    }
}

/// The chunks whose local copies are being removed.
#[derive(Clone, Default)]
pub(super) struct Releasing(Arc<parking_lot::Mutex<BTreeSet<(PlacementId, u32)>>>);

pub(super) struct Mark(Releasing, (PlacementId, u32));

impl Releasing {
    /// `None` if the chunk is marked already.
    pub(super) fn mark(&self, chunk: (PlacementId, u32)) -> Option<Mark> {
        let is_new = self.0.lock().insert(chunk);
        is_new.then(|| Mark(self.clone(), chunk))
    }

    pub(super) fn has(&self, chunk: (PlacementId, u32)) -> bool {
        self.0.lock().contains(&chunk)
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
