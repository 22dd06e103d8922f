//! Dialling one peer, again and again while there is no link: over UDP, then over TCP, then through a relay.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::Notify;
use types::ReplicaId;

use super::connect::ConnectError;
use super::frame::{FrameError, Kind};
use super::greeting::{Hello, Welcome};
use super::identity::{self, MESH_PROTOCOL, Member, random};
use super::keying::{Session, Terms};
use super::link::Link;
use super::link_state::{DownReason, LinkState};
use super::peers::{DialSignals, NoLink};
use super::refusal::{Refusal, RefusalKind, truncate_reason};
use super::relay;
use super::reroute::{better_connection, jittered};
use super::run::{Beginning, REASON_WAIT};
use super::shared::Shared;
use super::stream::{Outgoing, StreamError, frames};
use super::transport;
use crate::routing::UdpFault;

/// Why a dial came to nothing.
#[derive(Debug)]
enum DialError {
    /// There is a link by now, or the peer is none any more.
    Needless,
    Failed(ConnectError),
}

/// Keeps a link to `peer` until it is removed.
pub(super) async fn run(shared: Arc<Shared>, peer: ReplicaId, signals: DialSignals) {
    tokio::select! {
        biased;
        () = signals.removed.cancelled() => {}
        () = keep(&shared, peer, &signals.wake) => {}
    }
}

async fn keep(shared: &Arc<Shared>, peer: ReplicaId, wake: &Notify) {
    let config = &shared.config;
    let (mut pause, mut returned_at) = (config.redial_after, None);
    loop {
        if let Some(link) = shared.peers.link(peer) {
            let better = Box::pin(better_connection(shared, &link.inner, &mut returned_at));
            if let Some(connection) = link.inner.down.run_until_cancelled(better).await {
                link.inner.close(DownReason::Replaced);
                link.inner.down.cancelled().await;
                let address = shared.connector.socket.tunnels.remote(connection.remote_address());
                attempt(shared, peer, &address.to_string(), address, Ok(connection)).await;
                continue;
            }
            pause = config.redial_after;
            tokio::time::sleep(jittered(pause)).await;
            continue;
        }
        if dial_all(shared, peer).await {
            continue;
        }
        tokio::select! {
            () = wake.notified() => pause = config.redial_after,
            () = tokio::time::sleep(jittered(pause)) => pause = (pause * 2).min(config.redial_after_max),
        }
    }
}

/// Tries all addresses in turn, then the selected relay; whether there is a link now.
async fn dial_all(shared: &Arc<Shared>, peer: ReplicaId) -> bool {
    let addresses = shared.peers.addresses(peer);
    if addresses.is_empty() {
        shared.peers.record_failure(peer, "no address is known".to_owned());
    }
    for address in addresses {
        let resolved: Vec<SocketAddr> = match tokio::net::lookup_host(&address).await {
            Ok(resolved) => resolved.collect(),
            Err(error) => {
                shared.peers.record_failure(peer, format!("{address}: {error}"));
                continue;
            }
        };
        for resolved in resolved {
            shared.peers.expect_from(peer, resolved.ip());
            let connected = shared.connector.connect(&shared.target(peer, resolved)).await;
            if connected.is_err() && shared.peers.link(peer).is_none() {
                let is_small = matches!(connected, Err(ConnectError::SmallMtu(_)));
                shared.router.set_udp_fault(peer, is_small.then_some(UdpFault::SmallMtu));
            }
            if let Some(is_linked) = attempt(shared, peer, &address, resolved, connected).await {
                return is_linked;
            }
        }
    }
    let Some(relay) = shared.router.route(peer).relay().filter(|_| shared.peers.link(peer).is_none()) else {
        return false;
    };
    // The library maps the address if the socket is IPv6.
    let address = relay::virtual_address(peer, false);
    let connected = shared.connector.connect_udp(&shared.target(peer, address)).await;
    attempt(shared, peer, &format!("through relay {relay}"), address, connected).await.unwrap_or(false)
}

/// Greets the peer if the handshake has succeeded. Returns whether there is a link, or records the failure and returns `None`.
async fn attempt(
    shared: &Arc<Shared>,
    peer: ReplicaId,
    label: &str,
    address: SocketAddr,
    connected: Result<quinn::Connection, ConnectError>,
) -> Option<bool> {
    let opened = match connected {
        Ok(connection) => {
            // Before it responds, the peer may wait one more round trip to see whether this node's last process still runs.
            let limit = shared.config.dial_timeout + 3 * connection.rtt();
            let opened = tokio::time::timeout(limit, open(shared, peer, connection)).await;
            opened.unwrap_or_else(|_| Err(ConnectError::Unreachable("no response".to_owned()).into()))
        }
        Err(error) => Err(error.into()),
    };
    shared.peers.greeting_failed(peer);
    match opened {
        Ok(()) => return Some(true),
        Err(DialError::Needless) => return Some(shared.peers.link(peer).is_some()),
        Err(DialError::Failed(ConnectError::Refused(refusal))) => shared.refused(Some(peer), address, refusal),
        Err(DialError::Failed(error)) => shared.peers.record_failure(peer, format!("{label}: {error}")),
    }
    None
}

/// Greets the peer on a new connection, and makes that connection the link.
async fn open(shared: &Arc<Shared>, peer: ReplicaId, connection: quinn::Connection) -> Result<(), DialError> {
    let (own, address) =
        (shared.credentials.identity(), shared.connector.socket.tunnels.remote(connection.remote_address()));
    let member = judge(shared, &connection)?;
    let ended = shared.peers.begin_greeting(peer).map_err(|_| {
        connection.close(RefusalKind::Duplicate.wire_code(), b"");
        DialError::Needless
    })?;
    let terms = shared.config.qkd.terms(shared.qkd_policy(peer, &member.name));
    let hello = Hello {
        versions: terms.versions(shared.config.versions),
        cluster: own.cluster(),
        from: own.replica(),
        to: peer,
        instance: shared.instance,
        link: u64::from_be_bytes(random()).max(1),
        ended,
    };
    let (welcome, theirs) = match greet(&connection, &hello, &terms).await {
        Ok(welcome) => welcome,
        Err(error) => return Err(why(&connection, &error).await),
    };
    let agreed = welcome.from == peer && hello.versions.min <= welcome.version;
    if !agreed || welcome.version > shared.config.versions.max {
        let refusal = Refusal::ours(RefusalKind::Garbage, "the response does not match the greeting");
        connection.close(refusal.kind.wire_code(), refusal.reason.as_bytes());
        return Err(ConnectError::Refused(refusal).into());
    }
    let keys = Session::new(peer, &terms, theirs);
    let own_key = shared.credentials.identity().member().key;
    let (state, queue) =
        LinkState::new(connection.clone(), member, own_key, (hello.link, welcome.version), keys, &shared.config);
    let link = Link::new(state);
    match shared.peers.greeting_accepted(&link, welcome.instance) {
        Ok(before) => {
            tracing::info!(%peer, %address, version = welcome.version, "link up, dialled");
            let beginning = Beginning { shared: shared.clone(), link, queue, welcome: None, before };
            shared.tasks.spawn(beginning.run());
            Ok(())
        }
        Err(NoLink::Duplicate | NoLink::NotAPeer) => {
            connection.close(RefusalKind::Duplicate.wire_code(), b"");
            Err(DialError::Needless)
        }
    }
}

/// Who is at the other end: the handshake has verified it, this only reads it.
fn judge(shared: &Shared, connection: &quinn::Connection) -> Result<Member, DialError> {
    let refused = |kind, reason: String| {
        let refusal = Refusal::ours(kind, reason);
        connection.close(refusal.kind.wire_code(), truncate_reason(&refusal.reason).as_bytes());
        ConnectError::Refused(refusal).into()
    };
    if transport::protocol(connection).as_deref() != Some(MESH_PROTOCOL) {
        return Err(refused(RefusalKind::Version, "no protocol was agreed on".to_owned()));
    }
    let shown = transport::peer_certificate(connection)
        .ok_or_else(|| refused(RefusalKind::Certificate, "no certificate was presented".to_owned()))?;
    identity::member(&shared.credentials.identity(), &shown, &shared.config.clock)
        .map_err(|fault| refused(RefusalKind::Certificate, fault.to_string()))
}

async fn greet(connection: &quinn::Connection, hello: &Hello, terms: &Terms) -> Result<(Welcome, Terms), StreamError> {
    let (send, receive) = connection.open_bi().await?;
    let mut send = Outgoing::new(send);
    send.write(Kind::Hello, terms.append_to(&hello.encode())).await?;
    send.finish()?;
    let (_, answer) = frames(receive).expect(&[Kind::Welcome]).await?;
    let with_terms = |welcome: Welcome| Some((welcome, Terms::decode(welcome.version, &answer[Welcome::LEN..])?));
    Welcome::decode(&answer).and_then(with_terms).ok_or(StreamError::Frame(FrameError::Content(Kind::Welcome)))
}

/// Why a greeting failed: the reason that the peer closed with, if it comes.
async fn why(connection: &quinn::Connection, error: &StreamError) -> DialError {
    if let StreamError::Frame(garbage) = error
        && *garbage != FrameError::Torn
    {
        let refusal = Refusal::ours(RefusalKind::Garbage, garbage.to_string());
        connection.close(refusal.kind.wire_code(), refusal.reason.as_bytes());
        return ConnectError::Refused(refusal).into();
    }
    match tokio::time::timeout(REASON_WAIT, connection.closed()).await {
        Ok(closed) => ConnectError::from(&closed).into(),
        Err(_) => ConnectError::Unreachable(error.to_string()).into(),
    }
}

impl From<ConnectError> for DialError {
    fn from(error: ConnectError) -> Self {
        Self::Failed(error)
    }
}
