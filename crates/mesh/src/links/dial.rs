//! Dialling one peer, again and again while there is no link: directly first, then through a relay.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use types::ReplicaId;

use super::frame::{FrameError, Kind};
use super::greeting::{Hello, Welcome};
use super::identity::{self, MESH_PROTOCOL, Member, random, replica_name};
use super::keying::{Session, Terms};
use super::link::Link;
use super::link_state::{DownReason, LinkState};
use super::peers::{DialSignals, NoLink};
use super::refusal::{Refusal, RefusalKind, truncate_reason};
use super::relay;
use super::run::{Beginning, REASON_WAIT};
use super::shared::Shared;
use super::stream::{Outgoing, StreamError, frames};
use super::transport;

/// Why a dial came to nothing.
#[derive(Debug)]
enum DialError {
    /// There is a link by now, or the peer is none any more.
    Needless,
    /// One side will not have it.
    Refused(Refusal),
    /// The peer is not to be reached.
    Unreachable(String),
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
    let mut pause = config.redial_after;
    loop {
        if let Some(link) = shared.peers.link(peer) {
            let direct = link.inner.down.run_until_cancelled(reach_directly(shared, &link)).await;
            if let Some(connection) = direct {
                link.inner.close(DownReason::Replaced);
                link.inner.down.cancelled().await;
                let address = connection.remote_address();
                attempt(shared, peer, &address.to_string(), address, open(shared, peer, connection)).await;
                continue;
            }
            pause = config.redial_after;
            tokio::time::sleep(blurred(pause)).await;
            continue;
        }
        if dial_all(shared, peer).await {
            continue;
        }
        tokio::select! {
            () = wake.notified() => pause = config.redial_after,
            () = tokio::time::sleep(blurred(pause)) => pause = (pause * 2).min(config.redial_after_max),
        }
    }
}

/// Between one half and the whole of it: so that two that dial each other, or many that dial one, do not stay in step.
fn blurred(pause: Duration) -> Duration {
    let part = f64::from(u32::from_be_bytes(random())) / f64::from(u32::MAX);
    pause.mul_f64(0.5 + part / 2.0)
}

/// Returns a connection on the direct path that is to replace `link`. Never returns unless `link` was dialled through a relay.
async fn reach_directly(shared: &Shared, link: &Link) -> quinn::Connection {
    if !link.inner.is_virtual {
        return std::future::pending().await;
    }
    let (peer, config) = (link.peer(), &shared.config);
    loop {
        tokio::time::sleep(config.routing.timing.settle + blurred(config.redial_after_max)).await;
        if !shared.router.may_switch(peer) {
            continue;
        }
        for address in shared.peers.addresses(peer) {
            for resolved in tokio::net::lookup_host(&address).await.into_iter().flatten() {
                if let Ok(Ok(connection)) =
                    tokio::time::timeout(config.dial_timeout, connect(shared, peer, resolved)).await
                {
                    return connection;
                }
            }
        }
    }
}

/// Tries all addresses in turn, then the selected relay; whether there is a link now.
async fn dial_all(shared: &Arc<Shared>, peer: ReplicaId) -> bool {
    let dial = |address| async move { open(shared, peer, connect(shared, peer, address).await?).await };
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
            if let Some(is_linked) = attempt(shared, peer, &address, resolved, dial(resolved)).await {
                return is_linked;
            }
        }
    }
    let Some(relay) = shared.router.route(peer).relay().filter(|_| shared.peers.link(peer).is_none()) else {
        return false;
    };
    // The library maps the address if the socket is IPv6.
    let address = relay::virtual_address(peer, false);
    attempt(shared, peer, &format!("through relay {relay}"), address, dial(address)).await.unwrap_or(false)
}

/// Runs one dial within its timeout. Returns whether there is a link, or records the failure and returns `None`.
async fn attempt(
    shared: &Shared,
    peer: ReplicaId,
    label: &str,
    address: SocketAddr,
    dial: impl Future<Output = Result<(), DialError>>,
) -> Option<bool> {
    let dialled = tokio::time::timeout(shared.config.dial_timeout, dial).await;
    shared.peers.greeting_failed(peer);
    match dialled {
        Ok(Ok(())) => return Some(true),
        Ok(Err(DialError::Needless)) => return Some(shared.peers.link(peer).is_some()),
        Ok(Err(DialError::Refused(refusal))) => shared.refused(Some(peer), address, refusal),
        Ok(Err(DialError::Unreachable(reason))) => shared.peers.record_failure(peer, format!("{label}: {reason}")),
        Err(_) => shared.peers.record_failure(peer, format!("{label}: no response")),
    }
    None
}

/// The TLS handshake.
async fn connect(shared: &Shared, peer: ReplicaId, address: SocketAddr) -> Result<quinn::Connection, DialError> {
    let name = replica_name(shared.credentials.identity().cluster(), peer);
    shared
        .quinn
        .connect_with(shared.credentials.client_config(), address, &name)
        .map_err(|error| DialError::Unreachable(error.to_string()))?
        .await
        .map_err(|error| DialError::from(&error))
}

/// Greets the peer on a new connection, and makes that connection the link.
async fn open(shared: &Arc<Shared>, peer: ReplicaId, connection: quinn::Connection) -> Result<(), DialError> {
    let (own, address) = (shared.credentials.identity(), connection.remote_address());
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
        return Err(DialError::Refused(refusal));
    }
    let keys = Session::new(peer, &terms, theirs);
    let (state, queue) =
        LinkState::new(connection.clone(), member, (hello.link, welcome.version), keys, &shared.config);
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
        DialError::Refused(refusal)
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
        return DialError::Refused(refusal);
    }
    match tokio::time::timeout(REASON_WAIT, connection.closed()).await {
        Ok(closed) => DialError::from(&closed),
        Err(_) => DialError::Unreachable(error.to_string()),
    }
}

impl From<&quinn::ConnectionError> for DialError {
    fn from(error: &quinn::ConnectionError) -> Self {
        match Refusal::from_connection(error) {
            Some(refusal) => Self::Refused(refusal),
            None => Self::Unreachable(error.to_string()),
        }
    }
}
