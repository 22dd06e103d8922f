//! Which writes the free space of a volume allows.
//!
//! Every write has a [`Class`], and each class must leave more of a volume free than the one before it:
//!
//! | class | leaves free |
//! | --- | --- |
//! | [`Class::Freeing`] | nothing |
//! | [`Class::Client`] | the reserve |
//! | [`Class::Repair`] | the reserve and one step |
//! | [`Class::Move`] | the reserve and two steps |
//!
//! So background work never takes the space that clients need, and clients never take the space that deletions need.

pub mod floor;
pub mod outlook;
pub mod rebuild;

use minicbor::{Decode, Encode};
use types::limits::{CHUNK_LEN, RESERVE_LEN};

/// A member counts as full once it cannot store this much. It is the size of the parts that S3 clients upload by default.
pub const LARGE_WRITE_LEN: u64 = 2 * CHUNK_LEN as u64;

/// A step is this fraction of the volume above its reserve.
const STEP_DIVISOR: u64 = 200;
/// A step is at most this many reserves, so that a small reserve also suits a large volume that other programs share.
const STEP_RESERVES_MAX: u64 = 64;

/// Why space is needed. As a volume fills, each class stops earlier than the one before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Class {
    /// Deletions and compactions, which return space.
    #[n(0)]
    Freeing,
    /// The writes of clients.
    #[n(1)]
    Client,
    /// Copies and shards that restore redundancy.
    #[n(2)]
    Repair,
    /// Recoding, rebalancing, moves and rollbacks.
    #[n(3)]
    Move,
}

/// The space of one volume, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Account {
    /// The size of the file system; 0 if it is unknown, which gives the smallest step.
    pub total_len: u64,
    /// What was free at the last measurement.
    pub free_len: u64,
    /// The writes that were admitted, and that the measurement may not include.
    pub in_flight_len: u64,
    /// The setting `disk.reserve`.
    pub reserve_len: u64,
}

/// A write does not fit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{free_len} bytes are free and {kept_len} are kept {}", if *class > Class::Client { "for clients and in reserve" } else { "in reserve" })]
pub struct NoSpace {
    /// The class of the write.
    pub class: Class,
    /// The free bytes, less the writes in flight.
    pub free_len: u64,
    /// The bytes that the class must leave free.
    pub kept_len: u64,
}

impl Account {
    /// Fails unless a write of this class and length fits.
    pub fn admit(&self, class: Class, len: u64) -> Result<(), NoSpace> {
        let (free_len, kept_len) = (self.unclaimed_len(), self.kept_len(class));
        if free_len < kept_len.saturating_add(len) { Err(NoSpace { class, free_len, kept_len }) } else { Ok(()) }
    }

    /// Fails unless a copy fits that a deletion needs first. Such a copy may use the reserve, but only down to the floor.
    pub fn admit_before_freeing(&self, len: u64) -> Result<(), NoSpace> {
        Self { reserve_len: self.floor_len(), ..*self }.admit(Class::Client, len)
    }

    /// The bytes that writes of this class may still take.
    pub fn free_for(&self, class: Class) -> u64 {
        self.unclaimed_len().saturating_sub(self.kept_len(class))
    }

    /// The same for large bodies. A rest that is too small for a chunk does not count.
    pub fn free_for_bodies(&self, class: Class) -> u64 {
        Some(self.free_for(class)).filter(|len| *len >= CHUNK_LEN as u64).unwrap_or(0)
    }

    /// The bytes that a write of this class must leave free.
    pub fn kept_len(&self, class: Class) -> u64 {
        let steps = match class {
            Class::Freeing => return 0,
            Class::Client => 0,
            Class::Repair => 1,
            Class::Move => 2,
        };
        self.reserve_len.saturating_add(self.step_len().saturating_mul(steps))
    }

    /// The bytes that all files on the volume take.
    pub fn used_len(&self) -> u64 {
        self.total_len.saturating_sub(self.free_len)
    }

    /// The size of the volume without its reserve.
    pub fn capacity_len(&self) -> u64 {
        self.total_len.saturating_sub(self.reserve_len)
    }

    /// The free bytes below which a member also stops storing the writes of other members. The rest is for its next start.
    pub fn floor_len(&self) -> u64 {
        self.reserve_len.min(RESERVE_LEN) / 2
    }

    /// Whether less than the floor is free.
    pub fn is_used_up(&self) -> bool {
        self.free_len < self.floor_len()
    }

    /// Whether a volume that was used up has enough again: half as much again as the floor.
    pub fn has_recovered(&self) -> bool {
        self.free_len >= self.floor_len() + self.floor_len() / 2
    }

    /// Whether half of the floor is free, which a member may use while its group needs it for a quorum.
    pub fn has_half_floor(&self) -> bool {
        self.free_len >= self.floor_len() / 2
    }

    /// Whether the writes of other members have begun to use up the volume: less than twice the floor is free.
    pub fn is_near_floor(&self) -> bool {
        self.free_len < 2 * self.floor_len()
    }

    fn unclaimed_len(&self) -> u64 {
        self.free_len.saturating_sub(self.in_flight_len)
    }

    /// At least one large write, so that a member at which repair has stopped still takes writes.
    fn step_len(&self) -> u64 {
        let share = (self.capacity_len() / STEP_DIVISOR).min(self.reserve_len.saturating_mul(STEP_RESERVES_MAX));
        share.max(self.reserve_len / 4).max(LARGE_WRITE_LEN)
    }
}

/// Whether a class that may still take so many bytes can store a large write.
pub fn fits_large_write(free_len: u64) -> bool {
    free_len >= LARGE_WRITE_LEN
}

/// The bytes that moves may still store on each full member of a group. Takes the data directories of all members, and what
/// the volumes for bodies of each full member allow.
pub fn free_for_moves(mut directories: impl Iterator<Item = Account>, for_bodies: impl Iterator<Item = u64>) -> u64 {
    // Arbiters store the rows and the small bodies too.
    if directories.any(|directory| directory.free_for(Class::Move) == 0) { 0 } else { for_bodies.min().unwrap_or(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const CLASSES: [Class; 4] = [Class::Freeing, Class::Client, Class::Repair, Class::Move];

    fn volume(total_mib: u64, reserve_mib: u64) -> Account {
        let total_len = total_mib * MIB;
        Account { total_len, free_len: total_len, in_flight_len: 0, reserve_len: reserve_mib * MIB }
    }

    #[test]
    fn the_steps_grow_with_the_volume_and_the_reserve() {
        let kept = |total, reserve| CLASSES.map(|class| volume(total, reserve).kept_len(class) / MIB);
        assert_eq!(kept(100, 16), [0, 16, 24, 32]);
        assert_eq!(kept(0, 256), [0, 256, 320, 384]);
        assert_eq!(kept(700, 256), [0, 256, 320, 384]);
        assert_eq!(kept(200_256, 256), [0, 256, 1256, 2256]);
        assert_eq!(kept(20_000_000, 256), [0, 256, 16_640, 33_024]);
        assert_eq!(kept(20_000_000, 0), [0, 0, 8, 16]);
    }

    #[test]
    fn a_large_write_of_each_class_fits_when_the_next_class_has_taken_all_it_may() {
        for (total, reserve) in [(64, 0), (100, 16), (700, 256), (20_000_000, 256), (20_000_000, 4096)] {
            for (earlier, later) in [(Class::Client, Class::Repair), (Class::Repair, Class::Move)] {
                let mut account = volume(total, reserve);
                account.free_len -= account.free_for(later);
                assert!(account.admit(later, 1).is_err());
                assert_eq!(account.admit(earlier, LARGE_WRITE_LEN), Ok(()));
            }
        }
    }

    #[test]
    fn writes_in_flight_take_space() {
        let account = Account { free_len: 24 * MIB, in_flight_len: 5 * MIB, ..volume(100, 16) };
        assert_eq!((account.free_for(Class::Client), account.free_for_bodies(Class::Client)), (3 * MIB, 0));
        assert_eq!(account.admit(Class::Client, 3 * MIB), Ok(()));
        let refusal = NoSpace { class: Class::Client, free_len: 19 * MIB, kept_len: 16 * MIB };
        assert_eq!(account.admit(Class::Client, 4 * MIB), Err(refusal));
    }

    #[test]
    fn a_copy_for_a_deletion_stops_at_the_floor() {
        let account = Account { free_len: 200 * MIB, in_flight_len: 2 * MIB, ..volume(1000, 256) };
        assert_eq!([70, 71].map(|mib| account.admit_before_freeing(mib * MIB).is_ok()), [true, false]);
    }

    #[test]
    fn freeing_is_admitted_whatever_the_reserve() {
        let account = Account { reserve_len: u64::MAX, ..Account::default() };
        assert_eq!(CLASSES.map(|class| account.admit(class, 0).is_ok()), [true, false, false, false]);
    }
}
