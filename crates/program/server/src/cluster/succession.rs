//! Decides whether a joining node may take over a name that another node has or had.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh::links::Endpoint;
use node::Node;
use parking_lot::Mutex;
use types::ReplicaId;
use types::state::ReadError;

/// How long a node must have had no link before its name is free. A broken link is dialled again much sooner.
const DOWN_MIN: Duration = Duration::from_secs(5);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Who has a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Holder {
    /// No node has had it.
    Nobody,
    /// A node that responds.
    Running(ReplicaId),
    /// A node that does not respond, but has not been down for long enough.
    Silent(ReplicaId),
    /// Every node of that name is down or was removed. This is the newest.
    Gone(ReplicaId),
}

/// Since when each peer has had no link, or `None` while it has one.
#[derive(Default)]
pub(super) struct Downtime(Mutex<BTreeMap<ReplicaId, Option<Instant>>>);

impl Downtime {
    /// Samples the links for as long as the task runs.
    pub(super) async fn follow(self: Arc<Self>, endpoint: Endpoint) {
        loop {
            self.record(endpoint.peers().iter().map(|status| (status.peer, status.link.is_some())), Instant::now());
            node::clock::poll_pause(SAMPLE_INTERVAL).await;
        }
    }

    /// Looks up who has `name`.
    pub(super) async fn holder(&self, node: &Node, name: &str) -> Result<Holder, ReadError> {
        let (named, departed) = (node.nodes_named(name)?, node.departed()?);
        for holder in named.iter().copied().filter(|holder| !departed.contains(holder)) {
            if node.is_responding(holder).await {
                return Ok(Holder::Running(holder));
            }
            if !self.is_down(holder, Instant::now()) {
                return Ok(Holder::Silent(holder));
            }
        }
        Ok(named.last().map_or(Holder::Nobody, |newest| Holder::Gone(*newest)))
    }

    fn record(&self, links: impl Iterator<Item = (ReplicaId, bool)>, now: Instant) {
        let mut known = self.0.lock();
        let since = |peer| known.get(&peer).copied().flatten().unwrap_or(now);
        let updated = links.map(|(peer, is_up)| (peer, (!is_up).then(|| since(peer)))).collect();
        *known = updated;
    }

    fn is_down(&self, peer: ReplicaId, now: Instant) -> bool {
        self.0.lock().get(&peer).copied().flatten().is_some_and(|since| now.duration_since(since) >= DOWN_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_down_only_after_an_unbroken_absence() {
        let (downtime, peer, start) = (Downtime::default(), ReplicaId(2), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(!downtime.is_down(peer, at(100)), "nothing is known of it");
        for (seconds, is_up, is_down) in [
            (0, false, false),
            (4, false, false),
            (4, true, false),
            (6, false, false),
            (11, false, true),
            (12, true, false),
        ] {
            downtime.record([(peer, is_up)].into_iter(), at(seconds));
            assert_eq!(downtime.is_down(peer, at(seconds)), is_down, "at {seconds} s");
        }
    }
}
