//! The operations that are running on a disk. A histogram of durations never shows an operation that does not end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A set of running operations, at most one for each thread. Clones share the set.
#[derive(Clone, Default)]
pub struct Outstanding(Arc<Mutex<Running>>);

/// An operation, which runs until this value is dropped.
#[must_use]
pub struct Operation {
    set: Outstanding,
    id: u64,
}

#[derive(Default)]
struct Running {
    last_id: u64,
    /// When each operation began, or last made progress.
    since: Vec<(u64, Instant)>,
}

impl Outstanding {
    /// Adds an operation. Call it on the thread that does the work, so that time in a queue does not count.
    pub fn begin(&self) -> Operation {
        let mut running = self.0.lock();
        running.last_id += 1;
        let id = running.last_id;
        running.since.push((id, Instant::now()));
        Operation { set: self.clone(), id }
    }

    /// The age of the oldest operation, or zero if none is running. Does no IO.
    #[must_use]
    pub fn oldest(&self) -> Duration {
        self.0.lock().since.iter().map(|(_, since)| since).min().map_or(Duration::ZERO, Instant::elapsed)
    }
}

impl Operation {
    /// Resets the age, between the system calls of a long operation.
    pub fn progress(&self) {
        if let Some((_, since)) = self.set.0.lock().since.iter_mut().find(|(id, _)| *id == self.id) {
            *since = Instant::now();
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.set.0.lock().since.retain(|(id, _)| *id != self.id);
    }
}
