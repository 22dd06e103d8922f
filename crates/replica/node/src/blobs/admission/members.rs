//! Limits the chunks on their way to another member to what the link delivers in about a second.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bodies::hedge::Availability;
use driver::admission::{Flow, LOCAL_ROUND_TRIP_NS, Sample, Window};
use parking_lot::Mutex;
use types::limits::CHUNK_LEN;
use types::object::PlacementId;

use super::{Admitted, Gate, Limit, Stored};
use crate::blobs::Blobs;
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
pub(in crate::blobs) struct LinkGates(Mutex<Vec<LinkGate>>);

type LinkGate = (Weak<dyn Link>, Arc<Gate<LinkLimit>>);

pub(in crate::blobs) struct LinkLimit {
    window: Window,
    /// The round trip without queues.
    base_ns: u64,
}

impl Blobs {
    /// Waits until a chunk may be pushed. Returns `None` if no wide-area link is involved.
    pub(in crate::blobs) async fn admit_chunk(
        &self,
        flow: Flow,
        len: usize,
        (bucket, body): (&str, PlacementId),
    ) -> Result<Option<Admitted<LinkLimit>>, WriteError> {
        if self.is_single_node() {
            return Ok(None);
        }
        let mut plan = self.member_plan((bucket, body), len, None)?;
        plan.candidates.retain(|one| one.availability != Availability::Down);
        plan.candidates.sort_by_key(|one| (one.availability, one.is_avoided));
        let (holders, len) = match self.layout(bucket) {
            // Any member may get a shard, so the farthest one that is in use sets the pace.
            Ok(Some(layout)) => {
                let used = plan.candidates.iter().filter(|one| one.availability == Availability::Up && !one.is_avoided);
                (used.count().max(plan.copies), len / usize::from(layout.code.0))
            }
            _ => (plan.copies, len),
        };
        let preferred: Vec<_> = plan.candidates.iter().map(|one| one.member).collect();
        let chosen = plan.sites.choose(&preferred, holders);
        let farthest = plan.candidates.iter().filter(|one| chosen.contains(&one.member)).max_by_key(|one| one.rank);
        let farthest = farthest.and_then(|one| self.links.link_to(one.member));
        let Some(gate) = farthest.and_then(|link| self.admission.gate(&link)) else { return Ok(None) };
        let admitted = gate.enter(flow, len as u64, WAIT_MAX).await;
        admitted.map(Some).ok_or_else(|| {
            self.host.metrics.shed();
            WriteError::SlowDown("large objects arrive faster than they can be sent to the other members")
        })
    }
}

impl LinkGates {
    fn gate(&self, link: &Arc<dyn Link>) -> Option<Arc<Gate<LinkLimit>>> {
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
