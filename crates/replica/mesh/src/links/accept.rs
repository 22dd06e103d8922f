//! Whoever comes to the socket: members that greet, newcomers that join, and strangers, who may take little.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls_pki_types::CertificateDer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use types::limits::{
    MESH_HANDSHAKES_FREE, MESH_HANDSHAKES_MAX, MESH_PEER_HANDSHAKES_MAX, MESH_STREAM_WINDOW_LEN, MESH_WELCOME_LEN_MAX,
};
use types::{GroupId, ReplicaId};

use super::config::{Admitted, Config, Newcomer};
use super::conflict;
use super::conflict_report::Conflict;
use super::event::Event;
use super::frame::Kind;
use super::greeting::{Hello, Welcome};
use super::identity::{self, Authority, JOIN_PROTOCOL, JoinAnswer, JoinRequest, MESH_PROTOCOL};
use super::keying::{Session, Terms};
use super::link::Link;
use super::link_state::LinkState;
use super::peers::NoLink;
use super::refusal::{Refusal, RefusalKind, truncate_reason};
use super::registry::Greeting;
use super::relay;
use super::run::Beginning;
use super::shared::Shared;
use super::stream::{Outgoing, StreamError, frames};
use super::tunnel::is_tunnel;
use super::version::Versions;
use super::{gateway, group, transport};

/// Room for handshakes. Those with addresses at which peers are expected have room of their own, which strangers cannot
/// take: above a few at once, an address must have shown that it receives before it gets any.
struct Gate {
    strangers: Arc<Semaphore>,
    expected: Arc<Semaphore>,
}

impl Gate {
    fn new() -> Self {
        Self {
            strangers: Arc::new(Semaphore::new(MESH_HANDSHAKES_MAX)),
            expected: Arc::new(Semaphore::new(MESH_PEER_HANDSHAKES_MAX)),
        }
    }

    /// What to do with a connection that begins.
    fn admit(&self, is_expected: bool, is_validated: bool) -> Admission {
        let (room, max) = if is_expected {
            (&self.expected, MESH_PEER_HANDSHAKES_MAX)
        } else {
            (&self.strangers, MESH_HANDSHAKES_MAX)
        };
        if !is_validated && max - room.available_permits() >= MESH_HANDSHAKES_FREE {
            return Admission::Prove;
        }
        room.clone().try_acquire_owned().map_or(Admission::Ignore, Admission::Enter)
    }
}

/// See [`Gate::admit`].
enum Admission {
    Enter(OwnedSemaphorePermit),
    Prove,
    Ignore,
}

/// Takes connections until the endpoint closes.
pub(super) async fn run(shared: Arc<Shared>) {
    let gate = Gate::new();
    while let Some(incoming) = shared.connector.quinn.accept().await {
        let address = shared.connector.socket.tunnels.remote(incoming.remote_address());
        // TCP's own handshake has shown that the client receives at its address.
        let is_validated = incoming.remote_address_validated() || is_tunnel(incoming.remote_address());
        match gate.admit(is_expected(&shared, address), is_validated) {
            Admission::Enter(room) => {
                shared.tasks.spawn(receive(shared.clone(), incoming, address, room));
            }
            Admission::Prove => {
                // one that may not be asked has been asked before
                if let Err(cannot) = incoming.retry() {
                    cannot.into_incoming().ignore();
                }
            }
            Admission::Ignore => incoming.ignore(),
        }
    }
}

fn is_expected(shared: &Shared, address: SocketAddr) -> bool {
    relay::peer_at(address).is_some() || shared.peers.is_expected(address.ip())
}

/// How long the library remembers a connection that is closed: three probe time-outs of a path whose delay it does not know
/// (RFC 9000, section 10.2; RFC 9002, section 6.2.2).
const DRAIN: Duration = Duration::from_secs(3);

/// The round trips that a greeting or a join gets in addition to the handshake timeout.
const GREETING_ROUND_TRIPS: u32 = 3;

/// Handshake and greeting, or join; within the time-out, and within the room that was given.
async fn receive(shared: Arc<Shared>, incoming: quinn::Incoming, address: SocketAddr, room: OwnedSemaphorePermit) {
    let (tunnels, source) = (&shared.connector.socket.tunnels, incoming.remote_address());
    let deadline = Instant::now() + shared.config.handshake_timeout;
    let settled = async {
        // what is dropped at the time-out closes its connection
        let is_link = match timeout_at(deadline, handshake(&shared, incoming, address)).await {
            Ok(Some(connection)) => serve(&shared, &connection, address, deadline).await,
            Ok(None) | Err(_) => false,
        };
        if is_link {
            tunnels.trust(source);
        } else {
            // it goes on to take memory for a while, so it goes on to take room
            tokio::time::sleep(DRAIN).await;
        }
    };
    tokio::select! {
        biased;
        () = shared.closing.cancelled() => {}
        () = settled => {}
    }
    drop(room);
}

async fn handshake(shared: &Shared, incoming: quinn::Incoming, address: SocketAddr) -> Option<quinn::Connection> {
    let connected = async {
        let is_member = is_expected(shared, address);
        let mut connecting = if is_tunnel(incoming.remote_address()) {
            let window_len = if is_member { transport::MEMBER_STREAM_WINDOW_LEN } else { MESH_STREAM_WINDOW_LEN };
            let mut config = shared.credentials.server_config();
            config.transport_config(transport::in_tunnel(shared.config.idle_timeout, window_len));
            incoming.accept_with(Arc::new(config))?
        } else if is_member {
            incoming.accept_with(shared.credentials.server_config_for_members())?
        } else {
            incoming.accept()?
        };
        let cluster = shared.credentials.identity().cluster();
        if let Some(call) = conflict::foreign_call(&mut connecting, address, cluster).await {
            shared.report(Conflict::OtherCluster(call));
        }
        connecting.await
    };
    let connected = connected.await;
    if let Some(refusal) = connected.as_ref().err().and_then(Refusal::from_connection) {
        shared.refused(None, address, refusal);
    }
    connected.ok()
}

/// Hears the first request of a member, a gateway or a joining node. Returns whether it was accepted in time.
async fn serve(shared: &Arc<Shared>, connection: &quinn::Connection, address: SocketAddr, deadline: Instant) -> bool {
    let deadline = deadline + GREETING_ROUND_TRIPS * connection.rtt().min(shared.config.dial_timeout);
    let served = match transport::protocol(connection).as_deref() {
        Some(MESH_PROTOCOL) => timeout_at(deadline, meet(shared, connection, address)).await.ok(),
        Some(identity::GATEWAY_PROTOCOL) => {
            let accepted = gateway::accept(&shared.credentials, shared.config.gateways.as_ref(), connection, address);
            timeout_at(deadline, accepted).await.ok().map(|accepted| accepted.map_err(|refusal| (None, refusal)))
        }
        Some(identity::GROUP_PROTOCOL) => {
            let accepted = timeout_at(deadline, group::accept(shared, connection, address)).await;
            accepted.ok().map(|accepted| accepted.map_err(|refusal| (None, refusal)))
        }
        Some(JOIN_PROTOCOL) => match timeout_at(deadline, hear_newcomer(shared, connection)).await {
            Ok(Ok(join)) => take_in(shared, connection, join, address, deadline).await,
            Ok(Err(sent_away)) => Some(Err(sent_away)),
            Err(_) => None,
        },
        _ => Some(Err((None, Refusal::ours(RefusalKind::Version, "no protocol was agreed on")))),
    };
    let Some(Err((peer, refusal))) = served else { return served.is_some() };
    if !refusal.by_peer {
        connection.close(refusal.kind.wire_code(), truncate_reason(&refusal.reason).as_bytes());
    }
    shared.refused(peer, address, refusal);
    false
}

/// Why someone is sent away, and who it was, where that is known.
type SentAway = (Option<ReplicaId>, Refusal);

/// A member: hears its greeting, and makes the connection a link.
async fn meet(shared: &Arc<Shared>, connection: &quinn::Connection, address: SocketAddr) -> Result<(), SentAway> {
    let own = shared.credentials.identity();
    let shown = transport::peer_certificate(connection)
        .ok_or_else(|| (None, Refusal::ours(RefusalKind::Certificate, "no certificate was presented")))?;
    let member = identity::member(&own, &shown, &shared.config.clock)
        .map_err(|fault| (None, Refusal::ours(RefusalKind::Certificate, fault.to_string())))?;
    let peer = member.replica;
    let refuse = |kind, reason: String| (Some(peer), Refusal::ours(kind, reason));
    // A link can fetch the whole state, which must stay in its group. This holds whatever peers the user has named.
    if GroupId::of(peer) != GroupId::of(own.replica()) {
        let reason = format!("replica {peer} belongs to group {}, and links stay within a group", GroupId::of(peer));
        return Err((None, Refusal::ours(RefusalKind::NotAPeer, reason)));
    }
    let broken = |error: &StreamError| match error {
        StreamError::Connection(error) => (
            Some(peer),
            Refusal::from_connection(error).unwrap_or_else(|| Refusal::ours(RefusalKind::Closing, error.to_string())),
        ),
        other => refuse(RefusalKind::Garbage, other.to_string()),
    };
    let (send, receive) = connection.accept_bi().await.map_err(|error| broken(&error.into()))?;
    let (_, bytes) = frames(receive).expect(&[Kind::Hello]).await.map_err(|error| broken(&error))?;
    let hello =
        Hello::decode(&bytes).ok_or_else(|| refuse(RefusalKind::Garbage, "the greeting is too short".to_owned()))?;
    let terms = shared.config.qkd.terms(shared.qkd_policy(peer, &member.name));
    let version =
        check(&hello, terms.versions(shared.config.versions)).map_err(|reason| refuse(RefusalKind::Version, reason))?;
    if (hello.cluster, hello.from, hello.to) != (own.cluster(), peer, own.replica()) {
        return Err(refuse(RefusalKind::Garbage, "the greeting does not match the certificates".to_owned()));
    }
    if relay::peer_at(address).is_some_and(|origin| origin != peer) {
        return Err(refuse(RefusalKind::Garbage, "the relay names another origin than the certificate".to_owned()));
    }
    let theirs = Terms::decode(version, &bytes[Hello::LEN..])
        .ok_or_else(|| refuse(RefusalKind::Garbage, "a greeting with invalid QKD terms".to_owned()))?;
    // A restarted peer replaces its old link. A clone of a running peer must not.
    if let Some(current) = shared.peers.link_to_other(peer, hello.instance) {
        let is_running = conflict::is_peer_running(&current.inner).await;
        if is_running != Some(false) {
            let kind = if is_running.is_some() { RefusalKind::AlreadyRunning } else { RefusalKind::Duplicate };
            return Err(refuse(kind, kind.to_string()));
        }
    }
    let keys = Session::new(peer, &terms, theirs);
    let own_key = shared.credentials.identity().member().key;
    let (state, queue) =
        LinkState::new(connection.clone(), member, own_key, (hello.link, version), keys, &shared.config);
    let link = Link::new(state);
    let greeting = Greeting { instance: hello.instance, link: hello.link, ended: hello.ended };
    let before = shared.peers.greeted(&link, greeting).map_err(|no_link| match no_link {
        NoLink::Duplicate => refuse(RefusalKind::Duplicate, RefusalKind::Duplicate.to_string()),
        NoLink::NotAPeer => {
            let reason = format!("replica {peer} is not among the peers of replica {}", own.replica());
            refuse(RefusalKind::NotAPeer, reason)
        }
    })?;
    tracing::info!(%peer, %address, version, "link up, accepted");
    let answer = Welcome { version, from: own.replica(), instance: shared.instance }.encode();
    let welcome = Some((Outgoing::new(send), terms.append_to(&answer)));
    shared.tasks.spawn(Beginning { shared: shared.clone(), link, queue, welcome, before }.run());
    Ok(())
}

fn check(hello: &Hello, ours: Versions) -> Result<u16, String> {
    ours.common(hello.versions).ok_or_else(|| {
        let theirs = hello.versions;
        format!(
            "replica {} speaks version {ours} of the mesh protocol, replica {} version {theirs}",
            hello.to, hello.from
        )
    })
}

/// Checks the token of a joining node and issues its certificate. Blocks.
fn admit(
    config: &Config,
    authority: &Authority,
    request: &JoinRequest,
    key: identity::PublicKey,
    address: SocketAddr,
) -> Result<(CertificateDer<'static>, Admitted), (RefusalKind, String)> {
    let now_s = config.clock.now_s();
    let group = authority.know(&request.ticket, key, &request.name, now_s)?;
    let Some(porter) = &config.porter else {
        return Err((RefusalKind::NoAuthority, "this node does not admit new nodes".to_owned()));
    };
    let newcomer = Newcomer {
        token: request.ticket.name(),
        expires_s: request.ticket.expires_s(),
        group,
        key: key.0,
        authority: authority.pin(),
        name: request.name.clone(),
        address,
        introduction: request.introduction.clone(),
    };
    let admitted = porter.judge(&newcomer)?;
    if admitted.welcome.len() > MESH_WELCOME_LEN_MAX {
        tracing::error!(len = admitted.welcome.len(), "the response to a joining node is too long");
        return Err((RefusalKind::Other, "an internal failure".to_owned()));
    }
    let certificate = authority.admit(key, admitted.replica, &request.name, now_s)?;
    Ok((certificate, admitted))
}

/// A join request that has arrived.
struct Join {
    authority: Arc<Authority>,
    key: identity::PublicKey,
    request: JoinRequest,
    stream: Outgoing,
}

async fn hear_newcomer(shared: &Shared, connection: &quinn::Connection) -> Result<Join, SentAway> {
    let refuse = |kind, reason: String| (None, Refusal::ours(kind, reason));
    let broken = |error: StreamError| refuse(RefusalKind::Garbage, error.to_string());
    let authority = shared.credentials.authority();
    let authority = authority.ok_or_else(|| refuse(RefusalKind::NoAuthority, RefusalKind::NoAuthority.to_string()))?;
    let key = identity::newcomer_key(connection)
        .ok_or_else(|| refuse(RefusalKind::Certificate, "a joining node needs an Ed25519 key".to_owned()))?;
    let (send, receive) = connection.accept_bi().await.map_err(|error| broken(error.into()))?;
    let (_, bytes) = frames(receive).expect(&[Kind::Join]).await.map_err(broken)?;
    let request = JoinRequest::decode(bytes)
        .ok_or_else(|| refuse(RefusalKind::Garbage, "the join request is malformed".to_owned()))?;
    Ok(Join { authority, key, request, stream: Outgoing::new(send) })
}

/// A newcomer: its token, its certificate. Returns `None` if it does not take the response in time. The time that the
/// members need to agree, which the porter limits, does not count.
async fn take_in(
    shared: &Arc<Shared>,
    connection: &quinn::Connection,
    Join { authority, key, request, mut stream }: Join,
    address: SocketAddr,
    deadline: Instant,
) -> Option<Result<(), SentAway>> {
    let time_left = deadline.saturating_duration_since(Instant::now());
    let admitted = if shared.config.versions.common(request.versions).is_none() {
        let (ours, theirs) = (shared.config.versions, request.versions);
        let reason = format!("this cluster speaks version {ours} of the mesh protocol, the new node version {theirs}");
        Err((RefusalKind::Version, reason))
    } else {
        // the disk is asked: not on a thread that serves the network
        let (shared, request) = (shared.clone(), request.clone());
        tokio::task::spawn_blocking(move || admit(&shared.config, &authority, &request, key, address))
            .await
            .unwrap_or_else(|_| Err((RefusalKind::Other, "an internal failure".to_owned())))
    };
    let (answer, outcome) = match admitted {
        Ok((certificate, Admitted { replica, welcome })) => {
            let answer = JoinAnswer::Admitted {
                certificate: Bytes::copy_from_slice(&certificate),
                authority: Bytes::copy_from_slice(shared.credentials.identity().authority()),
                welcome,
            };
            (answer, Ok(replica))
        }
        Err((kind, reason)) => (JoinAnswer::Refused(kind, reason.clone()), Err((kind, reason))),
    };
    if let Ok(replica) = outcome {
        tracing::info!(%replica, name = request.name, %address, "admitted a joining node");
        let (name, introduction) = (request.name, request.introduction);
        // told apart from this connection, whose time is short, whatever the user is doing
        let event = Event::Joined { replica, name, address, introduction };
        let teller = shared.clone();
        shared.tasks.spawn(async move { teller.emit(event).await });
    }
    let responded = async {
        let sent = stream.write(Kind::Joined, answer.encode()).await.and_then(|()| stream.finish());
        sent.map_err(|error| (None, Refusal::ours(RefusalKind::Garbage, error.to_string())))?;
        // the newcomer closes when it has read the answer
        connection.closed().await;
        outcome.map(|_| ()).map_err(|(kind, reason)| (None, Refusal { kind, reason, by_peer: false }))
    };
    tokio::time::timeout(time_left, responded).await.ok()
}
