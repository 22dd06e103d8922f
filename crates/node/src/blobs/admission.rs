//! Admission for the chunks that uploads push to other members (`docs/limits.md`, "Overload").
//!
//! Without it, all uploads would share a narrow link at once, and all would time out together.

use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::admission::{FairQueue, Flow, LOCAL_ROUND_TRIP_NS, Sample, Window};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use types::limits::CHUNK_LEN;

use super::Blobs;
use super::topology::copies;
use crate::error::WriteError;
use crate::host::clock;
use crate::net::Link;

const WINDOW_LEN_INITIAL: u64 = 2 * CHUNK_LEN as u64;
const WINDOW_LEN_MIN: u64 = 256 * 1024;
/// The queueing delay to aim for. It also covers the receiver's flush. Votes overtake this queue.
const TARGET_NS: u64 = 1_000_000_000;
/// How long the first chunk of a body waits. An SDK sends about ten parts at once and retries only a few times, so a
/// short limit would fail uploads that a narrow link can carry. SDKs time out after 60 s.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A gate for each open link that chunks were pushed over.
#[derive(Default)]
pub(super) struct Admission {
    gates: Mutex<Vec<LinkGate>>,
}

type LinkGate = (Weak<dyn Link>, Arc<Gate>);

/// A chunk's part of the window. Dropping it admits the next chunks.
pub(super) struct Admitted {
    gate: Arc<Gate>,
    len: u64,
    /// The bytes in flight when it was admitted, including its own.
    in_flight: u64,
    since_ns: u64,
}

struct Gate(Mutex<State>);

struct State {
    window: Window,
    base_ns: u64,
    in_flight: u64,
    /// One entry per body, so [`types::limits::BODIES_MAX`] bounds it.
    waiting: FairQueue<(u64, oneshot::Sender<Admitted>)>,
}

impl Blobs {
    /// Waits until a chunk may be pushed. The later chunks of a body use the express flow and are never rejected,
    /// since that would waste the earlier ones. Returns `None` if no wide-area link is involved.
    pub(super) async fn admit_chunk(&self, flow: Flow, len: usize) -> Result<Option<Admitted>, WriteError> {
        let membership = self.membership();
        let others = copies(membership.f, membership.members.len()).saturating_sub(1);
        let farthest = self.links.links_to(&membership.members).into_iter().take(others).next_back();
        let Some(gate) = farthest.and_then(|link| self.admission.gate(&link)) else { return Ok(None) };
        let admitted = gate.enter(flow, len as u64).await;
        admitted.map(Some).ok_or_else(|| {
            self.host.metrics.shed();
            WriteError::SlowDown("large objects arrive faster than they can be sent to the other members")
        })
    }
}

impl Admission {
    fn gate(&self, link: &Arc<dyn Link>) -> Option<Arc<Gate>> {
        let base_ns = u64::try_from(link.round_trips()?.shortest.as_nanos()).ok()?;
        if base_ns < LOCAL_ROUND_TRIP_NS {
            return None;
        }
        let (mut gates, link) = (self.gates.lock(), Arc::downgrade(link));
        gates.retain(|(link, _)| link.strong_count() > 0);
        if let Some((_, gate)) = gates.iter().find(|(known, _)| known.ptr_eq(&link)) {
            // A longer round trip may be the queue of these chunks in a router.
            let mut state = gate.0.lock();
            state.base_ns = if state.in_flight == 0 { base_ns } else { state.base_ns.min(base_ns) };
            return Some(gate.clone());
        }
        let gate = Gate::new(base_ns);
        gates.push((link, gate.clone()));
        Some(gate)
    }
}

impl Gate {
    fn new(base_ns: u64) -> Arc<Self> {
        let window = Window::new(WINDOW_LEN_INITIAL, WINDOW_LEN_MIN);
        Arc::new(Self(Mutex::new(State { window, base_ns, in_flight: 0, waiting: FairQueue::default() })))
    }

    async fn enter(self: &Arc<Self>, flow: Flow, len: u64) -> Option<Admitted> {
        let (sender, admitted) = oneshot::channel();
        self.0.lock().waiting.push(flow, len, 0, (len, sender));
        self.admit_waiting();
        if flow.is_express { admitted.await.ok() } else { tokio::time::timeout(WAIT_MAX, admitted).await.ok()?.ok() }
    }

    fn admit_waiting(self: &Arc<Self>) {
        let (mut state, mut admitted) = (self.0.lock(), Vec::new());
        state.waiting.retain(|(_, sender)| !sender.is_closed());
        while state.in_flight < state.window.limit()
            && let Some((len, sender)) = state.waiting.pop()
        {
            state.in_flight += len;
            let since_ns = clock::now().mono_ns;
            admitted.push((sender, Admitted { gate: self.clone(), len, in_flight: state.in_flight, since_ns }));
        }
        // If a receiver is gone by now, its permit is dropped here, which takes the lock.
        drop(state);
        admitted.into_iter().for_each(|(sender, admitted)| drop(sender.send(admitted)));
    }
}

impl Admitted {
    /// The push has ended. Only one that succeeded says anything about the link.
    pub(super) fn finish(self, is_stored: bool) {
        if is_stored {
            let (now_ns, mut state) = (clock::now().mono_ns, self.gate.0.lock());
            let (delay_ns, base_ns) = (now_ns.saturating_sub(self.since_ns), state.base_ns);
            state.window.observe(now_ns, Sample { in_flight: self.in_flight, delay_ns, base_ns, target_ns: TARGET_NS });
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.gate.0.lock().in_flight -= self.len;
        self.gate.admit_waiting();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const CHUNK: u64 = CHUNK_LEN as u64;

    #[tokio::test]
    async fn a_full_window_admits_other_keys_first_and_forgets_uploads_that_left() {
        let (gate, flood, other) = (Gate::new(100_000_000), Flow::new("a", false), Flow::new("b", false));
        let (first, second) = (gate.enter(flood, CHUNK).await, gate.enter(flood, CHUNK).await);
        let mut waiting =
            [(flood, CHUNK), (flood, CHUNK), (other, CHUNK / 4)].map(|(flow, len)| Box::pin(gate.enter(flow, len)));
        assert!(waiting.iter_mut().all(|entry| entry.now_or_never().is_none()));
        let [left, last, small] = waiting;
        drop(left);
        drop(first);
        let admitted = [small.await, last.await].map(|admitted| admitted.expect("the window is free"));
        assert_eq!(admitted.each_ref().map(|admitted| admitted.in_flight), [CHUNK * 5 / 4, CHUNK * 9 / 4]);
        drop((second, admitted));
        assert_eq!(gate.0.lock().in_flight, 0);
    }
}
