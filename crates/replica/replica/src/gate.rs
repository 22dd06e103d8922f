//! Generations per slot: what lets a cached read be trusted without the core's loop.
//!
//! A slot's generation is odd while an execution that touches the slot becomes visible, and has risen by two
//! once it is. A cached read is served only under the even generation that it was made under, so it is never
//! older than what any other reader has seen, let alone than an answered write.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;
use types::limits::NARROW_SLOTS;
use types::{Slot, SlotSet};

/// One counter per slot and one for `*` commands. Raised by one thread, read by all.
pub struct Gate {
    slots: Box<[AtomicU64]>,
    all: AtomicU64,
    all_changed: Notify,
}

/// A generation, as seen at one instant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Generation {
    slot: u64,
    all: u64,
}

/// The generation of the shared rows, which only `*` commands change, as seen at one instant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct SharedGeneration(u64);

impl SharedGeneration {
    /// Whether nothing was becoming visible at that instant.
    pub fn is_settled(self) -> bool {
        self.0.is_multiple_of(2)
    }

    /// For keeping it in an atomic.
    pub fn number(self) -> u64 {
        self.0
    }
}

impl Generation {
    /// Whether nothing was becoming visible at that instant.
    pub fn is_settled(self) -> bool {
        self.slot.is_multiple_of(2) && self.all.is_multiple_of(2)
    }
}

impl Default for Gate {
    fn default() -> Self {
        Self {
            slots: (0..NARROW_SLOTS).map(|_| AtomicU64::new(0)).collect(),
            all: AtomicU64::new(0),
            all_changed: Notify::new(),
        }
    }
}

impl Gate {
    /// The slot's generation. Read it before the rows.
    pub fn generation(&self, slot: Slot) -> Generation {
        Generation {
            slot: self.slots[usize::from(slot.narrow().0)].load(Ordering::SeqCst),
            all: self.all.load(Ordering::SeqCst),
        }
    }

    /// The generation of what `*` commands write alone. Read it before the rows.
    pub fn shared(&self) -> SharedGeneration {
        SharedGeneration(self.all.load(Ordering::SeqCst))
    }

    /// Waits until the generation of the shared rows is no longer `seen`.
    pub async fn shared_changed(&self, seen: SharedGeneration) {
        // It gets every notification from its creation on.
        let changed = self.all_changed.notified();
        if self.shared() == seen {
            changed.await;
        }
    }

    /// Runs what makes an execution visible.
    pub fn pass<T>(&self, slots: &SlotSet, show: impl FnOnce() -> T) -> T {
        self.raise(slots, 0);
        let shown = show();
        self.raise(slots, 1);
        if matches!(slots, SlotSet::All) {
            self.all_changed.notify_waiters();
        }
        shown
    }

    /// Raises the counters whose parity is `from`. Slots can share a counter, which must then rise only once.
    fn raise(&self, slots: &SlotSet, from: u64) {
        let raise = |counter: &AtomicU64| {
            let next = |count: u64| (count % 2 == from).then_some(count + 1);
            let _ = counter.try_update(Ordering::SeqCst, Ordering::SeqCst, next);
        };
        match slots {
            SlotSet::All => raise(&self.all),
            SlotSet::Some(slots) => slots.iter().for_each(|slot| raise(&self.slots[usize::from(slot.narrow().0)])),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_is_unsettled_while_something_becomes_visible_and_new_after() {
        let gate = Gate::default();
        let (mine, other) = (Slot(7), Slot(8));
        for slots in [SlotSet::of(vec![mine]), SlotSet::All] {
            let before = gate.generation(mine);
            let elsewhere = gate.generation(other);
            assert!(before.is_settled());
            gate.pass(&slots, || assert!(!gate.generation(mine).is_settled()));
            assert!(gate.generation(mine).is_settled());
            assert_ne!(gate.generation(mine), before);
            assert_eq!(gate.generation(other) == elsewhere, slots != SlotSet::All);
        }
    }
}
