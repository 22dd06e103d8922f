//! How many entries are on their way into the ledger: of commands that were taken, and of what was executed and is not sealed yet.
//!
//! A command may give a thousand of them, and each takes more memory than what asked for it; so neither the number of commands nor their bytes
//! says how much waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts entries; clones count the same ones.
#[derive(Clone, Default)]
pub struct Backlog {
    entries: Arc<AtomicUsize>,
}

/// Some entries, counted until this is dropped.
#[derive(Debug)]
pub struct Counted {
    all: Arc<AtomicUsize>,
    own: usize,
}

impl Backlog {
    /// Counts entries that nobody can refuse any more.
    pub fn add(&self, entries: usize) -> Counted {
        self.entries.fetch_add(entries, Ordering::Relaxed);
        Counted { all: self.entries.clone(), own: entries }
    }

    /// Counts entries unless there are more than `entries_max` then; some may always come where there are none.
    pub fn admit(&self, entries: usize, entries_max: usize) -> Option<Counted> {
        let before = self.entries.fetch_add(entries, Ordering::Relaxed);
        let counted = Counted { all: self.entries.clone(), own: entries };
        (before == 0 || before + entries <= entries_max).then_some(counted)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.all.fetch_sub(self.own, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_room_again_once_entries_are_gone() {
        let backlog = Backlog::default();
        let large = backlog.admit(10, 5);
        assert!(large.is_some(), "one command alone is always taken");
        assert!(backlog.admit(1, 5).is_none());
        drop(large);
        let executed = backlog.add(4);
        assert!(backlog.admit(2, 5).is_none(), "and what is refused counts no more");
        assert!(backlog.admit(1, 5).is_some());
        drop(executed);
        assert_eq!(backlog.entries.load(Ordering::Relaxed), 0);
    }
}
