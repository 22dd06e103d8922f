//! Asks one member whether its group serves requests.

use std::net::SocketAddr;
use std::time::Duration;

use mesh::links::gateway::GatewayLink;
use mesh::links::identity::Token;
use mesh::links::{Clock, RefusalKind};
use tokio::time::{Instant, timeout};
use types::{GroupId, ReplicaId};

use super::Heartbeat;

/// For the connection, and for each heartbeat.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// A member needs a moment to notice that it has lost its quorum, so only a heartbeat after this time counts.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Whether a ready member of `group` responds at an address.
pub(crate) async fn is_serving(token: &Token, address: SocketAddr, group: GroupId) -> bool {
    let dialled = timeout(RESPONSE_TIMEOUT, Box::pin(GatewayLink::dial(token, address, &Clock::system()))).await;
    let Ok(Ok((link, mut control))) = dialled else { return false };
    let (began, mut is_ready) = (Instant::now(), false);
    while let Ok(Ok(heartbeat)) = timeout(RESPONSE_TIMEOUT, Heartbeat::read(&mut control)).await {
        if began.elapsed() >= SETTLE_TIME {
            is_ready = heartbeat.ready && GroupId::of(ReplicaId(heartbeat.replica)) == group;
            break;
        }
    }
    link.close(RefusalKind::Closing, "the check has ended");
    is_ready
}
