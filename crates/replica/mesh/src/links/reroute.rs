//! Finds a better connection for a link that is up: a direct one instead of a relayed one, UDP instead of TCP, or TCP
//! instead of a UDP path that has failed.

use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use types::ReplicaId;

use super::link_state::LinkState;
use super::refusal::RefusalKind;
use super::shared::Shared;
use crate::routing::{Transport, UdpFault};

/// Returns a connection that has completed its handshake and is to replace `link`. `returned_at` is when a link to this peer
/// last returned from TCP to UDP.
pub(super) async fn better_connection(
    shared: &Shared,
    link: &LinkState,
    returned_at: &mut Option<Instant>,
) -> quinn::Connection {
    if link.is_virtual {
        return leave_relay(shared, link.peer).await;
    }
    let Ok(connection) = link.connection() else { return pending().await };
    let change_transport = async {
        match link.transport {
            Transport::Tcp => return_to_udp(shared, link.peer, &connection, returned_at).await,
            Transport::Udp => leave_small_mtu(shared, link.peer, &connection).await,
        }
    };
    tokio::select! {
        found = Box::pin(change_transport) => found,
        found = Box::pin(replace_silent_path(shared, link.peer)) => found,
    }
}

/// A random time between half of `pause` and all of it, so that nodes which dial each other do not stay in step.
pub(super) fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(0.5 + rand::random::<f64>() / 2.0)
}

/// For a link that was dialled through a relay, and therefore has no direct path to return to.
async fn leave_relay(shared: &Shared, peer: ReplicaId) -> quinn::Connection {
    loop {
        sleep(shared.config.routing.timing.settle + jittered(shared.config.redial_after_max)).await;
        if shared.router.may_switch(peer)
            && let Some(connection) = connect_directly(shared, peer).await
        {
            return connection;
        }
    }
}

/// A direct path stays silent for ever if a NAT has forgotten its mapping, its TCP connection was reset, or UDP is now
/// blocked. A relay would keep the link up on its detour, although a new connection could be direct.
async fn replace_silent_path(shared: &Shared, peer: ReplicaId) -> quinn::Connection {
    let (router, timing) = (&shared.router, shared.config.routing.timing);
    loop {
        sleep(jittered(shared.config.redial_after_max)).await;
        let Some(since) = router.silent_since(peer) else { continue };
        let is_still_silent = || router.silent_since(peer) == Some(since);
        if router.route(peer).relay().is_some() {
            sleep(timing.settle).await;
            if !is_still_silent() || !router.may_switch(peer) {
                continue;
            }
        }
        // A handshake also succeeds when an ordinary outage ends, and then the link must stay. It is replaced only if its
        // path remains silent between two successful handshakes.
        let Some(trial) = connect_directly(shared, peer).await else { continue };
        discard(&trial);
        sleep(timing.failure_timeout + trial.rtt()).await;
        if is_still_silent()
            && let Some(connection) = connect_directly(shared, peer).await
        {
            if is_still_silent() {
                tracing::info!(%peer, "the direct path of a link is silent, but a new connection works; replacing the link");
                return connection;
            }
            discard(&connection);
        }
    }
}

/// Returns a UDP connection once two checks in a row have passed, and at most once in the hold time.
async fn return_to_udp(
    shared: &Shared,
    peer: ReplicaId,
    current: &quinn::Connection,
    returned_at: &mut Option<Instant>,
) -> quinn::Connection {
    let timing = shared.config.routing.timing;
    let mut passed_before = false;
    loop {
        let checked = check_addresses(shared, peer, current).await;
        match checked {
            Some(Ok(address)) if passed_before && returned_at.is_none_or(|at| at.elapsed() >= timing.hold) => {
                if let Ok(connection) = shared.connector.connect_udp(&shared.target(peer, address)).await {
                    tracing::info!(%peer, "UDP to a peer works again; leaving TCP");
                    *returned_at = Some(Instant::now());
                    return connection;
                }
                // Some firewalls pass UDP, but recognise and drop QUIC.
                shared.router.set_udp_fault(peer, Some(UdpFault::Blocked));
            }
            Some(Err(fault)) => shared.router.set_udp_fault(peer, Some(fault)),
            Some(Ok(_)) | None => {}
        }
        passed_before = matches!(checked, Some(Ok(_)));
        sleep(timing.settle).await;
    }
}

async fn leave_small_mtu(shared: &Shared, peer: ReplicaId, current: &quinn::Connection) -> quinn::Connection {
    loop {
        shared.connector.mtu_too_small(current, shared.config.redial_after_max).await;
        shared.router.set_udp_fault(peer, Some(UdpFault::SmallMtu));
        // If TCP fails too, the link stays and reports the fault for as long as it lasts.
        loop {
            for address in resolve(shared, peer).await {
                if let Ok(connection) = shared.connector.connect_tcp(&shared.target(peer, address)).await {
                    return connection;
                }
            }
            sleep(shared.config.routing.timing.settle).await;
            if shared.connector.check_udp(current.remote_address(), current).await != Some(UdpFault::SmallMtu) {
                break;
            }
        }
        shared.router.set_udp_fault(peer, None);
    }
}

/// The first address of the peer that UDP reaches, or else the fault. `None` if no address is known.
async fn check_addresses(
    shared: &Shared,
    peer: ReplicaId,
    current: &quinn::Connection,
) -> Option<Result<SocketAddr, UdpFault>> {
    let mut found = None;
    for address in resolve(shared, peer).await {
        match shared.connector.check_udp(address, current).await {
            None => return Some(Ok(address)),
            fault => found = found.max(fault),
        }
    }
    found.map(Err)
}

async fn connect_directly(shared: &Shared, peer: ReplicaId) -> Option<quinn::Connection> {
    for address in resolve(shared, peer).await {
        if let Ok(connection) = shared.connector.connect(&shared.target(peer, address)).await {
            return Some(connection);
        }
    }
    None
}

async fn resolve(shared: &Shared, peer: ReplicaId) -> Vec<SocketAddr> {
    let mut resolved = Vec::new();
    for address in shared.peers.addresses(peer) {
        resolved.extend(tokio::net::lookup_host(&address).await.into_iter().flatten());
    }
    resolved.iter().for_each(|address| shared.peers.expect_from(peer, address.ip()));
    resolved
}

/// Closes an unused connection with the code that the peer does not report as a refusal.
fn discard(connection: &quinn::Connection) {
    connection.close(RefusalKind::Duplicate.wire_code(), b"");
}
