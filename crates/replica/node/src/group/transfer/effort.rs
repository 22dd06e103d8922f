//! Counts the work of snapshot fetches that the fetched bytes do not show, so that a slow transfer can be told from a stalled one.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters since the start of the process.
#[derive(Default)]
pub(super) struct Effort {
    checked: AtomicU64,
    setbacks: AtomicU64,
}

impl Effort {
    /// Rises while rows are compared or verified, which takes minutes in a large state and fetches nothing.
    pub(super) fn checked(&self) -> u64 {
        self.checked.load(Ordering::Relaxed)
    }

    /// Failed attempts that did work and gained nothing.
    pub(super) fn setbacks(&self) -> u64 {
        self.setbacks.load(Ordering::Relaxed)
    }

    pub(super) fn note_checked(&self) {
        self.checked.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a failed attempt, given the fetched bytes and [`Effort::checked`] before it, the fetched bytes after it, and
    /// whether the partial snapshot is kept.
    pub(super) fn note_failure(&self, before: (u64, u64), fetched: u64, is_kept: bool) {
        let has_worked = (fetched, self.checked()) != before;
        let has_gained = is_kept && fetched > before.0;
        if has_worked && !has_gained {
            self.setbacks.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wasted_work_is_a_setback() {
        let effort = Effort::default();
        effort.note_failure((5, 0), 5, false);
        effort.note_failure((5, 0), 9, true);
        assert_eq!(effort.setbacks(), 0, "an unreachable member, and a transfer that resumes");
        effort.note_failure((9, 0), 20, false);
        effort.note_checked();
        effort.note_failure((20, 0), 20, true);
        assert_eq!(effort.setbacks(), 2, "a discarded snapshot, and a comparison after which nothing came");
    }
}
