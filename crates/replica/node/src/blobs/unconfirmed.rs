//! Remembers the writes to a vault that were cancelled or have failed. The vault may still carry them out, because their bytes can
//! be in socket buffers, in a proxy or in a system call. An erasure waits for them.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use types::object::PlacementId;

/// A write is assumed to take effect within this time after it was given up, or never.
const LANDING_TIME_MAX: Duration = Duration::from_secs(120);

pub(super) struct UnconfirmedWrites {
    landing_time: Duration,
    /// When this node started, if it had used the vault before. Until then, it may have begun a write of any body.
    restarted_at: Option<Instant>,
    /// When each was given up, oldest first. A new entry evicts those that are older than `landing_time`.
    writes: Mutex<VecDeque<(Instant, PlacementId)>>,
}

/// A running write. If it is dropped, it is unconfirmed.
pub(super) struct Attempt<'a>(&'a UnconfirmedWrites, Option<PlacementId>);

impl UnconfirmedWrites {
    /// Repair already relies on requests to vaults ending within `grace`.
    pub(super) fn new(grace: Duration, restarted_at: Option<Instant>) -> Self {
        Self { landing_time: LANDING_TIME_MAX.min(grace), restarted_at, writes: Mutex::default() }
    }

    pub(super) fn begin(&self, body: PlacementId) -> Attempt<'_> {
        Attempt(self, Some(body))
    }

    pub(super) fn note(&self, body: PlacementId) {
        let mut writes = self.writes.lock();
        let expired = writes.partition_point(|(at, _)| at.elapsed() >= self.landing_time);
        writes.drain(..expired);
        writes.push_back((Instant::now(), body));
    }

    /// For how much longer a piece of one of these bodies may appear.
    pub(super) fn time_left(&self, bodies: &BTreeSet<PlacementId>) -> Option<Duration> {
        let newest = self.writes.lock().iter().rfind(|(_, body)| bodies.contains(body)).map(|(at, _)| *at);
        self.landing_time.checked_sub(newest.or(self.restarted_at)?.elapsed())
    }
}

impl Attempt<'_> {
    pub(super) fn confirm(&mut self) {
        self.1 = None;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(body) = self.1 {
            self.0.note(body);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unconfirmed_writes_are_awaited_and_old_ones_are_forgotten() {
        let (writes, body) = (UnconfirmedWrites::new(Duration::MAX, None), PlacementId([1; 16]));
        writes.begin(body).confirm();
        writes.note(PlacementId([2; 16]));
        assert!(writes.time_left(&[body].into()).is_none());
        drop(writes.begin(body));
        assert!(writes.time_left(&[body].into()).is_some());

        let writes = UnconfirmedWrites::new(Duration::ZERO, None);
        (0..3).for_each(|_| writes.note(body));
        assert_eq!(writes.writes.lock().len(), 1);
    }
}
