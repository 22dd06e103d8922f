//! Objects and bytes per bucket, in the stored state of this node.
//!
//! The sealer adds every change to the totals, and stores them with it (`stored.rs`). A state without stored totals is
//! counted once (`jobs/usage.rs`).

pub mod keys;
pub mod stored;
pub mod uploads;

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};

use self::keys::KeyMeter;
use self::uploads::UploadMeter;

/// What a bucket stores: all object versions, without delete markers and incomplete multipart uploads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// Object versions.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// Totals by bucket. Sums wrap, because a removal can be recorded before the count that includes the object.
/// The set names the buckets that have changed since the sealer's last batch.
#[derive(Default)]
pub struct Totals(BTreeMap<String, Usage>, BTreeSet<String>);

impl Totals {
    /// Adds to a bucket's total.
    pub fn add(&mut self, bucket: &str, Usage { objects, bytes }: Usage) {
        if !self.1.contains(bucket) {
            self.1.insert(bucket.to_owned());
        }
        let Some(total) = self.0.get_mut(bucket) else {
            self.0.insert(bucket.to_owned(), Usage { objects, bytes });
            return;
        };
        *total = Usage { objects: total.objects.wrapping_add(objects), bytes: total.bytes.wrapping_add(bytes) };
        if *total == Usage::default() {
            self.0.remove(bucket);
        }
    }
}

/// The usage of all buckets.
#[derive(Default)]
pub struct Meter {
    /// The KMS keys that the versions need.
    pub keys: KeyMeter,
    /// The parts of unfinished multipart uploads.
    pub uploads: UploadMeter,
    sealing: Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Rises whenever the totals are discarded, so that a count of an earlier state is not added to them.
    round: u64,
    is_counted: bool,
    /// The rows in the stored state are the totals as of the sealer's last batch.
    is_stored: bool,
    totals: Totals,
    /// The versions that only history holds.
    retained: Totals,
}

impl Meter {
    /// Held by the sealer from its first [`Meter::record`] of a batch until the batch is in the stored state.
    pub fn sealing(&self) -> MutexGuard<'_, ()> {
        self.sealing.lock()
    }

    /// Records that a catalog row changes.
    pub fn record(&self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        self.keys.record(key, old, new);
        self.uploads.record(key, old, new);
        if let Some((bucket, len)) = old.and_then(|value| catalog::usage::of_row(key, value)) {
            self.state.lock().totals.add(bucket, Usage { objects: 1_u64.wrapping_neg(), bytes: len.wrapping_neg() });
        }
        if let Some((bucket, bytes)) = new.and_then(|value| catalog::usage::of_row(key, value)) {
            self.state.lock().totals.add(bucket, Usage { objects: 1, bytes });
        }
        if let Some((bucket, len)) = old.and_then(|value| catalog::usage::retained_of_row(key, value)) {
            self.state.lock().retained.add(bucket, Usage { objects: 1_u64.wrapping_neg(), bytes: len.wrapping_neg() });
        }
        if let Some((bucket, bytes)) = new.and_then(|value| catalog::usage::retained_of_row(key, value)) {
            self.state.lock().retained.add(bucket, Usage { objects: 1, bytes });
        }
    }

    /// Discards the totals, because the stored state was replaced. Returns the new round.
    pub fn reset(&self) -> u64 {
        self.keys.reset();
        self.uploads.reset();
        let mut state = self.state.lock();
        *state = State { round: state.round + 1, ..State::default() };
        state.round
    }

    /// Takes the snapshot that is to be counted, between two batches of the sealer.
    pub fn begin_count<S>(&self, snapshot: impl FnOnce() -> S) -> (u64, S) {
        let _sealing = self.sealing();
        (self.reset(), snapshot())
    }

    /// Adds the count of that snapshot.
    pub fn finish_count(&self, round: u64, counted: &Totals, retained: &Totals) {
        let mut state = self.state.lock();
        if state.round == round {
            counted.0.iter().for_each(|(bucket, usage)| state.totals.add(bucket, *usage));
            retained.0.iter().for_each(|(bucket, usage)| state.retained.add(bucket, *usage));
            state.is_counted = true;
        }
    }

    /// Whether the totals are known.
    pub fn is_counted(&self) -> bool {
        self.state.lock().is_counted
    }

    /// The usage of a bucket; `None` until the state has been counted.
    pub fn of(&self, bucket: &str) -> Option<Usage> {
        let state = self.state.lock();
        state.is_counted.then(|| state.totals.0.get(bucket).copied().unwrap_or_default())
    }

    /// The same for the versions that only the bucket's history holds.
    pub fn retained(&self, bucket: &str) -> Option<Usage> {
        let state = self.state.lock();
        state.is_counted.then(|| state.retained.0.get(bucket).copied().unwrap_or_default())
    }
}
