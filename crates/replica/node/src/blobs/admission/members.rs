//! Limits the chunks on their way to another member to what the link delivers in about a second.

use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::admission::{LOCAL_ROUND_TRIP_NS, Sample, Window};
use parking_lot::Mutex;
use types::limits::CHUNK_LEN;

use super::{Gate, Limit, Stored};
use crate::host::clock;
use crate::net::Link;

const WINDOW_LEN_INITIAL: u64 = 2 * CHUNK_LEN as u64;
const WINDOW_LEN_MIN: u64 = 256 * 1024;
/// The queueing delay to aim for. It also covers the receiver's flush. Votes overtake this queue.
const TARGET_NS: u64 = 1_000_000_000;
/// A gate for each open link that chunks were pushed over.
#[derive(Default)]
pub(in crate::blobs) struct LinkGates(Mutex<Vec<LinkGate>>);

type LinkGate = (Weak<dyn Link>, Arc<Gate<LinkLimit>>);

pub(in crate::blobs) struct LinkLimit {
    window: Window,
    /// The round trip without queues.
    base_ns: u64,
}

impl LinkGates {
    pub(in crate::blobs) fn gate(&self, link: &Arc<dyn Link>) -> Option<Arc<Gate<LinkLimit>>> {
        let base_ns = u64::try_from(link.round_trips()?.shortest.as_nanos()).ok()?;
        if base_ns < LOCAL_ROUND_TRIP_NS {
            return None;
        }
        let (mut gates, link) = (self.0.lock(), Arc::downgrade(link));
        gates.retain(|(link, _)| link.strong_count() > 0);
        if let Some((_, gate)) = gates.iter().find(|(known, _)| known.ptr_eq(&link)) {
            // A longer round trip may be the queue of these chunks in a router.
            let mut state = gate.0.lock();
            state.limit.base_ns = if state.in_flight == 0 { base_ns } else { state.limit.base_ns.min(base_ns) };
            return Some(gate.clone());
        }
        let gate = Arc::new(Gate::new(LinkLimit::new(base_ns)));
        gates.push((link, gate.clone()));
        Some(gate)
    }
}

impl LinkLimit {
    pub(super) fn new(base_ns: u64) -> Self {
        Self { window: Window::new(WINDOW_LEN_INITIAL, WINDOW_LEN_MIN), base_ns }
    }
}

impl Limit for LinkLimit {
    /// The last chunk may exceed the window, so that the link is never idle between two chunks.
    fn admits(&self, _: u64, in_flight: u64, _: Duration) -> bool {
        in_flight < self.window.limit()
    }

    fn observe(&mut self, Stored { in_flight: (in_flight, _), took, .. }: Stored) {
        let delay_ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let sample = Sample { in_flight, delay_ns, base_ns: self.base_ns, target_ns: TARGET_NS };
        self.window.observe(clock::now().mono_ns, sample);
    }
}
