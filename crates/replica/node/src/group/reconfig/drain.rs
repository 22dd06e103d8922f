//! Has a member finish its clients' requests before its removal is proposed (see `host::departure`).

use std::time::Duration;

use tokio::time::Instant;
use types::ReplicaId;

use crate::group::handle::Group;
use crate::host::clock;
use crate::net::requests::Request;

/// As long as requests get at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A member that takes longer to respond is removed without a drain.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns when `member` has drained, is unreachable, or has run out of time.
pub(super) async fn wait(group: &Group, member: ReplicaId) {
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while ask(group, member, true).await == Some(false) {
        if Instant::now() >= deadline {
            tracing::warn!(%member, "a member is removed although it still has requests in flight");
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Makes `member` ready again, because it stays. If this request is lost, the drain expires.
pub(super) async fn cancel(group: &Group, member: ReplicaId) {
    ask(group, member, false).await;
}

/// Serves [`Request::Drain`]. Watches never end by themselves, so they are exempt like `exempt` further requests.
pub(crate) fn serve(group: &Group, is_leaving: bool, exempt: usize) -> bool {
    if !is_leaving {
        group.host.departure.cancel();
        return true;
    }
    group.host.departure.drain(clock::now().mono_ns, group.watchers.count() + exempt)
}

async fn ask(group: &Group, member: ReplicaId, is_leaving: bool) -> Option<bool> {
    if member == group.identity.replica {
        // The request for this change is in flight here.
        return Some(serve(group, is_leaving, 1));
    }
    let link = group.links.link_to(member)?;
    Request::drain(is_leaving).send(link.as_ref(), RESPONSE_TIMEOUT).await.ok()
}
