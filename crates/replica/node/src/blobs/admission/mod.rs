//! Admission for the chunks of uploads (`docs/limits.md`, "Overload").
//!
//! Without it, all uploads would share a narrow link at once, and all would time out together. A [`Gate`] queues chunks
//! fairly between access keys. Its [`Limit`] says how many may be in flight: `members.rs` has the one for a link to
//! another member, and `vaults.rs` the one for the vaults of a placement.

mod members;
mod vaults;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driver::admission::{FairQueue, Flow};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(super) use members::{LinkGates, LinkLimit};
pub(crate) use vaults::VaultLimit;

/// How many bytes may be in flight to one destination.
pub(crate) trait Limit {
    /// Whether a chunk of `len` bytes may join `in_flight` bytes, the oldest of which began `age` ago.
    fn admits(&self, len: u64, in_flight: u64, age: Duration) -> bool;

    /// Learns from a chunk that was stored.
    fn observe(&mut self, stored: Stored);
}

/// A chunk that was stored.
#[derive(Clone, Copy)]
pub(crate) struct Stored {
    len: u64,
    /// The bytes in flight when it was admitted and when it was stored, including its own.
    in_flight: (u64, u64),
    took: Duration,
}

/// The chunks that are in flight to one destination, and those that wait.
pub(crate) struct Gate<L: Limit>(Mutex<State<L>>);

struct State<L: Limit> {
    limit: L,
    in_flight: u64,
    /// When each chunk in flight was admitted, oldest first.
    began: BTreeMap<u64, Instant>,
    next_number: u64,
    /// One entry per body, so [`types::limits::BODIES_MAX`] bounds it.
    waiting: FairQueue<(u64, oneshot::Sender<Admitted<L>>)>,
}

/// A chunk's part of the limit. Dropping it admits the next chunks.
pub(super) struct Admitted<L: Limit> {
    gate: Arc<Gate<L>>,
    number: u64,
    len: u64,
    /// The bytes in flight when it was admitted, including its own.
    in_flight: u64,
}

impl<L: Limit + Default> Default for Gate<L> {
    fn default() -> Self {
        Self::new(L::default())
    }
}

impl<L: Limit> Gate<L> {
    fn new(limit: L) -> Self {
        Self(Mutex::new(State {
            limit,
            in_flight: 0,
            began: BTreeMap::new(),
            next_number: 0,
            waiting: FairQueue::default(),
        }))
    }

    /// Waits until a chunk may be sent, or returns `None` after `wait_max`. The later chunks of a body use the express
    /// flow and are never rejected, since that would waste the earlier ones.
    pub(super) async fn enter(self: &Arc<Self>, flow: Flow, len: u64, wait_max: Duration) -> Option<Admitted<L>> {
        let (sender, admitted) = oneshot::channel();
        self.0.lock().waiting.push(flow, len, 0, (len, sender));
        self.admit_waiting();
        if flow.is_express { admitted.await.ok() } else { tokio::time::timeout(wait_max, admitted).await.ok()?.ok() }
    }

    fn admit_waiting(self: &Arc<Self>) {
        let (mut state, mut admitted) = (self.0.lock(), Vec::new());
        state.waiting.retain(|(_, sender)| !sender.is_closed());
        while state.admits_next()
            && let Some((len, sender)) = state.waiting.pop()
        {
            let number = state.next_number;
            state.next_number += 1;
            state.in_flight += len;
            state.began.insert(number, Instant::now());
            admitted.push((sender, Admitted { gate: self.clone(), number, len, in_flight: state.in_flight }));
        }
        // If a receiver is gone by now, its permit is dropped here, which takes the lock.
        drop(state);
        admitted.into_iter().for_each(|(sender, admitted)| drop(sender.send(admitted)));
    }
}

impl<L: Limit> State<L> {
    /// A chunk of any size may be in flight alone.
    fn admits_next(&self) -> bool {
        let Some((len, _)) = self.waiting.peek() else { return false };
        self.began.values().next().is_none_or(|oldest| self.limit.admits(*len, self.in_flight, oldest.elapsed()))
    }
}

impl<L: Limit> Admitted<L> {
    /// The transfer has ended. Only one that succeeded says anything about the link.
    pub(super) fn finish(self, is_stored: bool) {
        let mut state = self.gate.0.lock();
        if let Some(took) = state.began.get(&self.number).filter(|_| is_stored).map(Instant::elapsed) {
            let in_flight = (self.in_flight, state.in_flight);
            state.limit.observe(Stored { len: self.len, in_flight, took });
        }
    }
}

impl<L: Limit> Drop for Admitted<L> {
    fn drop(&mut self) {
        let mut state = self.gate.0.lock();
        state.in_flight -= self.len;
        state.began.remove(&self.number);
        drop(state);
        self.gate.admit_waiting();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use types::limits::CHUNK_LEN;

    use super::*;

    const CHUNK: u64 = CHUNK_LEN as u64;
    const LONG: Duration = Duration::from_secs(600);

    #[tokio::test]
    async fn a_full_gate_admits_other_keys_first_and_forgets_uploads_that_left() {
        let gate = Arc::new(Gate::new(LinkLimit::new(100_000_000)));
        let (flood, other) = (Flow::new("a", false), Flow::new("b", false));
        let (first, second) = (gate.enter(flood, CHUNK, LONG).await, gate.enter(flood, CHUNK, LONG).await);
        let mut waiting = [(flood, CHUNK), (flood, CHUNK), (other, CHUNK / 4)]
            .map(|(flow, len)| Box::pin(gate.enter(flow, len, LONG)));
        assert!(waiting.iter_mut().all(|entry| entry.now_or_never().is_none()));
        let [left, last, small] = waiting;
        drop(left);
        drop(first);
        let admitted = [small.await, last.await].map(|admitted| admitted.expect("the window is free"));
        assert_eq!(admitted.each_ref().map(|admitted| admitted.in_flight), [CHUNK * 5 / 4, CHUNK * 9 / 4]);
        drop((second, admitted));
        assert_eq!(gate.0.lock().in_flight, 0);
    }

    #[tokio::test]
    async fn a_full_gate_refuses_new_bodies_and_lets_begun_ones_finish() {
        let (gate, brief) = (Arc::new(Gate::<VaultLimit>::default()), Duration::from_millis(10));
        let (new, begun) = (Flow::new("a", false), Flow::new("a", true));
        let admitted = [gate.enter(new, CHUNK, LONG).await, gate.enter(new, CHUNK, LONG).await];
        let mut later = Box::pin(gate.enter(begun, CHUNK, brief));
        assert!(later.as_mut().now_or_never().is_none());
        assert!(gate.enter(new, 1, brief).await.is_none());
        assert!(later.as_mut().now_or_never().is_none());
        drop(admitted);
        assert!(later.await.is_some());
    }
}
