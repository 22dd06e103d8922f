//! Makes the chunk of an upload wait for the link to its farthest holder.

use std::time::Duration;

use bodies::hedge::Availability;
use driver::admission::Flow;
use types::object::PlacementId;

use super::admission::{Admitted, LinkLimit};
use super::handle::Blobs;
use crate::error::WriteError;

/// How long the first chunk of a body waits. An SDK sends about ten parts at once and retries only a few times, so a
/// short limit would fail uploads that a narrow link can carry. SDKs time out after 60 s.
const WAIT_MAX: Duration = Duration::from_secs(30);

impl Blobs {
    /// Waits until a chunk may be pushed. Returns `None` if no wide-area link is involved.
    pub(super) async fn admit_chunk(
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
