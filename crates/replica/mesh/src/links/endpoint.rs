//! The endpoint: one port, for UDP and TCP, and the links over it.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quinn::AsyncUdpSocket as _;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use types::ReplicaId;
use types::limits::MESH_EVENTS_MAX;

use super::config::Config;
use super::connect::Connector;
use super::credentials::Credentials;
use super::event::Events;
use super::group::GroupDialer;
use super::identity::{self, Authority, Identity, IdentityError, Trust};
use super::keying::ClusterPolicies;
use super::link::Link;
use super::peers::{PeerStatus, PeerTable};
use super::relay::{RelayCounters, RelaySocket};
use super::router::Router;
use super::shared::Shared;
use super::socket::Socket;
use super::tunnel::{Listener, TcpStatus};
use super::{accept, dial, renew, transport};
use crate::routing::Topology;

/// How long [`Endpoint::close`] waits for the peers to be told.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// With port 0, how many UDP ports are tried to find one that is also free for TCP.
const FREE_PORT_ATTEMPTS: u32 = 32;

/// One port, for UDP and TCP, and the links over it. Clones are the same endpoint; when the last is dropped, it closes.
#[derive(Clone)]
pub struct Endpoint {
    handle: Arc<Handle>,
}

/// What the clones of an endpoint share; its end is the endpoint's.
struct Handle {
    shared: Arc<Shared>,
    listener: Arc<Listener>,
    /// The runtime in which the endpoint was bound. All its tasks run there.
    runtime: tokio::runtime::Handle,
}

/// Why an endpoint cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address cannot be bound.
    #[error("cannot bind {address}: {source}")]
    Socket {
        /// The address.
        address: SocketAddr,
        /// What the system says.
        source: io::Error,
    },
    /// The identity cannot be used.
    #[error("cannot use the node's certificate: {0}")]
    Identity(String),
}

impl Endpoint {
    /// Binds the socket and begins to listen. Its links run on the tokio runtime in which this is called.
    ///
    /// # Errors
    /// When the address cannot be had, or the identity is no good.
    pub fn bind(config: Config, identity: Identity) -> Result<(Self, Events), BindError> {
        let unusable = |error: &dyn fmt::Display| BindError::Identity(error.to_string());
        if config.authority.as_ref().is_some_and(|authority| authority.cluster() != identity.cluster()) {
            return Err(unusable(&"the CA in the keys directory belongs to another cluster"));
        }
        let own = identity.replica();
        let credentials =
            Credentials::new(identity, config.authority.clone(), config.clock.clone(), config.idle_timeout)
                .map_err(|error| unusable(&error))?;
        let not_bound = |source| BindError::Socket { address: config.bind, source };
        let (socket, tcp) = bind_ports(&config).map_err(not_bound)?;
        let relaying = Arc::new(RelaySocket::new(socket.clone(), config.routing.relay_rate).map_err(not_bound)?);
        let quinn = transport::endpoint(relaying.clone(), Some(credentials.server_config())).map_err(not_bound)?;
        let router = Arc::new(Router::new(own, relaying, &config));
        // A tunnel waits for UDP's last chance before its handshake begins.
        let listener = Listener::new(socket.tunnels.clone(), 3 * config.handshake_timeout);
        let connector = Connector { quinn, socket, uses_tcp: config.routing.uses_tcp };
        let (events, receiver) = mpsc::channel(MESH_EVENTS_MAX);
        let shared = Arc::new(Shared {
            qkd_policies: RwLock::new(config.qkd.cluster_policies.clone()),
            config,
            instance: u64::from_be_bytes(identity::random()),
            connector,
            peers: PeerTable::new(own, router.clone()),
            router,
            closing: CancellationToken::new(),
            tasks: TaskTracker::new(),
            own,
            credentials: Arc::new(credentials),
            events: Mutex::new(Some(events)),
        });
        shared.tasks.spawn(accept::run(shared.clone()));
        shared.tasks.spawn(renew::run(shared.clone()));
        shared.tasks.spawn(shared.router.clone().run(shared.closing.clone()));
        if let Some(tcp) = tcp {
            let (endpoint, closing) = (shared.clone(), shared.closing.clone());
            let accepting = listener.clone().start(tcp, move |ip| endpoint.peers.is_expected(ip));
            shared.tasks.spawn(closing.run_until_cancelled_owned(accepting));
        }
        tokio::spawn(end_events(shared.clone()));
        Ok((
            Self { handle: Arc::new(Handle { shared, listener, runtime: tokio::runtime::Handle::current() }) },
            Events::new(receiver),
        ))
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    /// The socket's address.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.shared().connector.quinn.local_addr().unwrap_or(self.shared().config.bind)
    }

    /// Names the peers, with their addresses as `host:port` (names are looked up at each dial; of several addresses each is
    /// tried in turn). New ones are dialled; links to replicas that are not among them go down; no others are let in.
    /// Addresses beyond [`types::limits::MESH_ADDRESSES_MAX`] are ignored. The own replica is skipped.
    pub fn set_peers(&self, peers: BTreeMap<ReplicaId, Vec<String>>) {
        let shared = self.shared();
        if shared.closing.is_cancelled() {
            return;
        }
        for (peer, signals) in shared.peers.set(peers) {
            shared.tasks.spawn_on(dial::run(shared.clone(), peer, signals), &self.handle.runtime);
        }
    }

    /// The nodes of this group that have called with a valid certificate, and were refused because they were not peers.
    #[must_use]
    pub fn unknown_callers(&self) -> BTreeSet<ReplicaId> {
        self.shared().peers.unknown_callers()
    }

    /// Replaces the cluster's QKD policies. Links whose policy changes are closed and dialled again.
    pub fn set_qkd_policies(&self, policies: ClusterPolicies) {
        *self.shared().qkd_policies.write() = policies;
    }

    /// The link to a peer, while there is one.
    #[must_use]
    pub fn link(&self, peer: ReplicaId) -> Option<Link> {
        self.shared().peers.link(peer).filter(Link::is_ready)
    }

    /// Dials nodes of other groups from this endpoint's port.
    #[must_use]
    pub fn group_dialer(&self) -> GroupDialer {
        GroupDialer::new(self.shared())
    }

    /// Connections that are held in memory: links, and those of whom it is not known yet who they are.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared().connector.quinn.open_connections()
    }

    /// All peers and how things stand with them, by replica.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerStatus> {
        self.shared().peers.statuses()
    }

    /// The links of this node and of every linked peer that announces its own. The figures are up to a second old.
    #[must_use]
    pub fn topology(&self) -> Topology {
        self.shared().router.topology()
    }

    /// What this node has relayed for others, and what it has dropped.
    #[must_use]
    pub fn relay_counters(&self) -> RelayCounters {
        self.shared().router.counters()
    }

    /// The state of the TCP fallback.
    #[must_use]
    pub fn tcp_status(&self) -> TcpStatus {
        self.handle.listener.status()
    }

    /// The identity as it is now; renewals change it.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.shared().credentials.identity()
    }

    /// Applies a stage of a CA rotation to the keys directory and to this endpoint. Links stay up if their peers show a certificate
    /// of an accepted CA, and are closed otherwise. Blocks.
    ///
    /// # Errors
    /// When the directory cannot be read or written.
    pub fn rotate_authority(&self, folder: &Path, trust: Trust<'_>) -> Result<(), IdentityError> {
        let shared = self.shared();
        let _changing = shared.credentials.changing.lock();
        let mut identity = identity::rotate(folder, trust, &shared.config.clock)?;
        let authority = if trust.current.is_some() {
            Some(Arc::new(Authority::open(folder)?))
        } else {
            shared.credentials.authority()
        };
        if let Some(authority) = authority.as_ref().filter(|_| trust.accepts_previous) {
            let (before, now_s) = (shared.credentials.identity(), shared.config.clock.now_s());
            identity = identity.dialling_groups_as(&before, |member| authority.renew(member, now_s))?;
        }
        shared.replace_identity(identity, authority).map_err(|error| IdentityError::Unusable(error.to_string()))?;
        shared.credentials.trust_version.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Closes all links and the socket, and waits until the peers were told, at most for a second. The socket's address is
    /// free soon after the endpoint, its clones and what still waits of its answers were dropped.
    pub async fn close(&self) {
        let shared = self.shared();
        shared.close();
        let _ = tokio::time::timeout(CLOSE_WAIT, async {
            shared.connector.quinn.wait_idle().await;
            shared.tasks.wait().await;
        })
        .await;
    }
}

/// Binds the UDP socket, and the TCP port of the same number if TCP is used. Only a UDP failure is fatal.
fn bind_ports(config: &Config) -> io::Result<(Arc<Socket>, Option<io::Result<TcpListener>>)> {
    let mut attempts_left = if config.bind.port() == 0 { FREE_PORT_ATTEMPTS } else { 1 };
    loop {
        let socket = Socket::bind(config.bind, config.idle_timeout.max(config.handshake_timeout))?;
        let address = socket.local_addr()?;
        let tcp = config.routing.uses_tcp.then(|| Listener::bind(address));
        attempts_left -= 1;
        if attempts_left == 0 || !matches!(tcp, Some(Err(_))) {
            return Ok((socket, tcp));
        }
    }
}

/// Ends the events once the endpoint is closed and all of its tasks have told theirs.
async fn end_events(shared: Arc<Shared>) {
    shared.closing.cancelled().await;
    shared.tasks.wait().await;
    *shared.events.lock() = None;
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint(at {})", self.local_address())
    }
}
