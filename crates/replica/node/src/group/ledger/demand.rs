//! Counts who waits for the ledger. While nobody does, the members seal and sign a few times a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub(crate) struct Demand {
    waiting: Arc<AtomicUsize>,
    /// Makes the loop look at the count.
    wake: Box<dyn Fn() + Send + Sync>,
}

/// While it exists, the members seal and sign each block at once.
pub(crate) struct Hurry(Arc<AtomicUsize>);

impl Demand {
    pub(crate) fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self { waiting: Arc::default(), wake: Box::new(wake) }
    }

    #[must_use]
    pub(crate) fn hurry(&self) -> Hurry {
        if self.waiting.fetch_add(1, Ordering::SeqCst) == 0 {
            (self.wake)();
        }
        Hurry(self.waiting.clone())
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
    }
}

impl Drop for Hurry {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
