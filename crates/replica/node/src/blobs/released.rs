//! The bodies that have lost their last reference, and the bytes that wait for garbage collection on this node's disks.
//!
//! Only one command that takes effect names a placement, and a copy finds its source when it is executed. So a body that had a
//! reference and has none now never gets another, and need not wait the two hours that protect an upload.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use types::object::PlacementId;

/// Bodies that are remembered; about 10 MiB. Others are collected two hours after their upload.
const BODIES_MAX: usize = 200_000;

#[derive(Default)]
pub(crate) struct Released(Mutex<State>);

#[derive(Default)]
struct State {
    /// Since when each is known to be released; `None`: it is due.
    bodies: BTreeMap<PlacementId, Option<Instant>>,
    is_changed: bool,
    /// For each first byte of IDs, the bytes of the released bodies and of other unreferenced ones.
    waiting_len: BTreeMap<u8, (u64, u64)>,
}

impl Released {
    /// `since` is `None` for a body of an earlier process.
    pub(crate) fn insert(&self, body: PlacementId, since: Option<Instant>) {
        let mut state = self.0.lock();
        if state.bodies.len() < BODIES_MAX {
            state.bodies.entry(body).or_insert(since);
            state.is_changed = true;
        }
    }

    /// The released bodies whose IDs begin with a byte, and for how long each has been released.
    pub(crate) fn with_prefix(&self, prefix: u8) -> BTreeMap<PlacementId, Duration> {
        let (mut first, mut last) = (PlacementId([0; 16]), PlacementId([u8::MAX; 16]));
        (first.0[0], last.0[0]) = (prefix, prefix);
        let age = |since: &Option<Instant>| since.map_or(Duration::MAX, |since| since.elapsed());
        self.0.lock().bodies.range(first..=last).map(|(body, since)| (*body, age(since))).collect()
    }

    pub(crate) fn prefixes(&self) -> BTreeSet<u8> {
        self.0.lock().bodies.keys().map(|body| body.0[0]).collect()
    }

    /// Makes all due. Returns the age of the youngest that was not.
    pub(crate) fn expire(&self) -> Option<Duration> {
        self.0.lock().bodies.values_mut().filter_map(Option::take).max().map(|since| since.elapsed())
    }

    pub(crate) fn remove(&self, body: PlacementId) {
        let mut state = self.0.lock();
        state.is_changed |= state.bodies.remove(&body).is_some();
    }

    /// The concatenated IDs, if they have changed since the last call.
    pub(crate) fn take_changed(&self) -> Option<Vec<u8>> {
        let mut state = self.0.lock();
        core::mem::take(&mut state.is_changed).then(|| state.bodies.keys().flat_map(|body| body.0).collect())
    }

    /// Records what a sweep has left under a prefix. `others` is `None` if it looked only at released bodies.
    pub(crate) fn note_waiting(&self, prefix: u8, released: u64, others: Option<u64>) {
        let mut state = self.0.lock();
        let known = state.waiting_len.entry(prefix).or_default();
        *known = (released, others.unwrap_or(known.1));
    }

    pub(crate) fn waiting_len(&self) -> u64 {
        self.0.lock().waiting_len.values().map(|(released, others)| released + others).sum()
    }
}
