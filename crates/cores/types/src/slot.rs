//! Slots: the unit of order. Two commands that share a slot are ordered by consensus.

use crate::limits::NARROW_SLOTS;

/// One of the 65,536 slots of a group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Slot(pub u16);

impl Slot {
    /// The slot of a key: the first eight bytes (big endian) of
    /// `BLAKE3("entangle/slot/v1" || u32 len(bucket) || bucket || key)`, modulo 65,536.
    #[must_use]
    pub fn of(bucket: &str, key: &str) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"entangle/slot/v1");
        hasher.update(&u32::try_from(bucket.len()).unwrap_or(u32::MAX).to_be_bytes());
        hasher.update(bucket.as_bytes());
        hasher.update(key.as_bytes());
        let [_, _, _, _, _, _, high, low, ..] = *hasher.finalize().as_bytes();
        Self(u16::from_be_bytes([high, low]))
    }

    /// The slot that contains this one in an epoch with [`NARROW_SLOTS`]. Tables of that size use it as their index.
    #[must_use]
    pub fn narrow(self) -> Self {
        Self(self.0 % NARROW_SLOTS)
    }
}

/// The slots that a command touches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SlotSet {
    /// Every slot: a `*` command, which changes what keys share.
    All,
    /// Some slots, strictly rising, at least one.
    Some(Vec<Slot>),
}

impl SlotSet {
    /// Sorts and removes what is double. Panics on none: every command touches a slot.
    #[must_use]
    pub fn of(mut slots: Vec<Slot>) -> Self {
        assert!(!slots.is_empty(), "a command touches at least one slot");
        slots.sort_unstable();
        slots.dedup();
        Self::Some(slots)
    }

    /// The same slots in an epoch with [`NARROW_SLOTS`], or `None` if they are no different there.
    #[must_use]
    pub fn narrowed(&self) -> Option<Self> {
        let Self::Some(slots) = self else { return None };
        let is_wide = slots.last().is_some_and(|last| last.narrow() != *last);
        is_wide.then(|| Self::of(slots.iter().map(|slot| slot.narrow()).collect()))
    }

    /// Whether the two share a slot.
    #[must_use]
    pub fn meets(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::All, _) | (_, Self::All) => true,
            (Self::Some(a), Self::Some(b)) => a.iter().any(|slot| b.binary_search(slot).is_ok()),
        }
    }
}
