//! A cluster on loopback, for tests.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use mesh::links::emulate::{Path, Sea};
use mesh::links::identity::{Authority, Identity};
use mesh::links::{
    Admitted, Clock, Config, DownReason, Endpoint, Event, Events, Link, Porter, Refusal, RefusalKind, Routing,
};
use mesh::routing::{Route, Timing};
use testkit::wait::until;
use types::{ClusterId, ReplicaId};

/// When the tests begin, by the clocks of certificates.
pub(crate) const START_S: u64 = 1_800_000_000;
/// Ends a test that hangs. It is far above what anything takes on a loaded machine, and asserts nothing about speed.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// A day, in seconds.
pub(crate) const DAY_S: u64 = 24 * 60 * 60;

/// A clock that a test sets.
#[derive(Clone, Default)]
pub(crate) struct Hands(Arc<AtomicU64>);

impl Hands {
    pub(crate) fn new() -> Self {
        Self(Arc::new(AtomicU64::new(START_S)))
    }

    pub(crate) fn clock(&self) -> Clock {
        let hands = self.0.clone();
        Clock::from_fn(move || hands.load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, now_s: u64) {
        self.0.store(now_s, Ordering::Relaxed);
    }

    pub(crate) fn forward(&self, seconds: u64) {
        self.0.fetch_add(seconds, Ordering::Relaxed);
    }
}

/// The authority of a cluster, and the folder that it lives in.
pub(crate) struct Cluster {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) authority: Arc<Authority>,
    pub(crate) hands: Hands,
}

impl Cluster {
    pub(crate) fn new(id: u8) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let hands = Hands::new();
        let authority = Authority::init(folder.path(), ClusterId([id; 16]), &hands.clock()).unwrap();
        Self { folder, authority: Arc::new(authority), hands }
    }

    pub(crate) fn identity(&self, replica: u32) -> Identity {
        self.authority.issue_identity(ReplicaId(replica), &format!("node-{replica}"), &self.hands.clock()).unwrap()
    }

    pub(crate) fn config(&self) -> Config {
        Config { clock: self.hands.clock(), ..quick() }
    }

    pub(crate) fn node(&self, replica: u32) -> Node {
        Node::bind(self.config(), self.identity(replica))
    }
}

/// A configuration for loopback: what regions need seconds for happens in a fraction.
pub(crate) fn quick() -> Config {
    Config {
        // On a loaded machine a link could start on TCP and then be replaced, which only the tests of TCP expect.
        routing: Routing { uses_tcp: false, ..Routing::default() },
        idle_timeout: Duration::from_secs(10),
        probe_interval: Duration::from_millis(20),
        redial_after: Duration::from_millis(20),
        redial_after_max: Duration::from_millis(200),
        certificate_check_interval: Duration::from_millis(50),
        ..Config::new((Ipv4Addr::LOCALHOST, 0).into())
    }
}

/// Lets each in whose token was not used by another before, with numbers from 9 on, and says so; what nodes of a cluster
/// share.
pub(crate) fn porter() -> Porter {
    let used = Mutex::new(BTreeMap::<[u8; 32], ([u8; 32], u32)>::new());
    Porter::from_fn(move |newcomer| {
        let mut used = used.lock().unwrap();
        let next = 9 + u32::try_from(used.len()).unwrap();
        let (key, replica) = *used.entry(newcomer.token).or_insert((newcomer.key, next));
        if key != newcomer.key {
            return Err((RefusalKind::TokenUsed, RefusalKind::TokenUsed.to_string()));
        }
        Ok(Admitted { replica: ReplicaId(replica), welcome: Bytes::from_static(b"welcome aboard") })
    })
}

/// An endpoint and what it tells.
pub(crate) struct Node {
    pub(crate) endpoint: Endpoint,
    pub(crate) events: Events,
}

impl Node {
    pub(crate) fn bind(config: Config, identity: Identity) -> Self {
        let (endpoint, events) = Endpoint::bind(config, identity).unwrap();
        Self { endpoint, events }
    }

    pub(crate) fn replica(&self) -> ReplicaId {
        self.endpoint.identity().replica()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.endpoint.local_address()
    }

    /// Sets the peers and their addresses.
    pub(crate) fn dial(&self, peers: &[(u32, SocketAddr)]) {
        let peers: BTreeMap<_, _> =
            peers.iter().map(|(replica, address)| (ReplicaId(*replica), vec![address.to_string()])).collect();
        self.endpoint.set_peers(peers);
    }

    /// Lets a peer in, without dialling it.
    pub(crate) fn expect(&self, peers: &[u32]) {
        self.endpoint.set_peers(peers.iter().map(|replica| (ReplicaId(*replica), Vec::new())).collect());
    }

    /// The next event.
    pub(crate) async fn next(&mut self) -> Event {
        within(self.events.next()).await.expect("the endpoint is open")
    }

    /// The first event that `wanted` takes; others are dropped.
    pub(crate) async fn until<T>(&mut self, wanted: impl Fn(Event) -> Option<T>) -> T {
        within(async {
            loop {
                let event = self.events.next().await.expect("the endpoint is open");
                if let Some(found) = wanted(event) {
                    return found;
                }
            }
        })
        .await
    }

    /// The next link to this peer.
    pub(crate) async fn up(&mut self, of: u32) -> Link {
        self.until(|event| match event {
            Event::Up { peer, link } if peer == ReplicaId(of) => Some(link),
            _ => None,
        })
        .await
    }

    /// Why the link to this peer went down.
    pub(crate) async fn down(&mut self, of: u32) -> DownReason {
        self.until(|event| match event {
            Event::Down { peer, reason } if peer == ReplicaId(of) => Some(reason),
            _ => None,
        })
        .await
    }

    /// The next refusal.
    pub(crate) async fn refusal(&mut self) -> Refusal {
        self.until(|event| match event {
            Event::Refused { refusal, .. } => Some(refusal),
            _ => None,
        })
        .await
    }

    /// The next urgent message.
    pub(crate) async fn urgent(&mut self) -> Bytes {
        self.until(|event| match event {
            Event::Urgent { bytes, .. } => Some(bytes.into_bytes()),
            _ => None,
        })
        .await
    }

    /// The next journal frame.
    pub(crate) async fn journal(&mut self) -> Bytes {
        self.until(|event| match event {
            Event::Journal { bytes, .. } => Some(bytes.into_bytes()),
            _ => None,
        })
        .await
    }
}

/// Two nodes of one cluster that are linked; the first dialled.
pub(crate) async fn pair(cluster: &Cluster) -> ((Node, Link), (Node, Link)) {
    let (mut one, mut two) = (cluster.node(1), cluster.node(2));
    two.expect(&[1]);
    one.dial(&[(2, two.address())]);
    let (to_two, to_one) = (one.up(2).await, two.up(1).await);
    ((one, to_two), (two, to_one))
}

/// Nodes numbered from 1, with an emulated path between each pair and short routing timers.
pub(crate) struct Mesh {
    pub(crate) sea: Sea,
    nodes: Vec<Node>,
}

impl Mesh {
    /// Binds the nodes; they do not know each other yet.
    pub(crate) fn new(count: u32, configure: impl Fn(u32, &mut Config)) -> Self {
        let cluster = Cluster::new(1);
        let ms = Duration::from_millis;
        let node = |replica| {
            let mut config = Config { idle_timeout: LIMIT, ..cluster.config() };
            config.routing.timing =
                Timing { failure_timeout: ms(300), takeover: ms(100), settle: ms(200), hold: ms(400) };
            configure(replica, &mut config);
            Node::bind(config, cluster.identity(replica))
        };
        Self { sea: Sea::new(1), nodes: (1..=count).map(node).collect() }
    }

    pub(crate) async fn linked(count: u32, configure: impl Fn(u32, &mut Config)) -> Self {
        let mesh = Self::new(count, configure);
        mesh.connect().await;
        mesh
    }

    /// Has each node dial those with higher numbers, so that no two dials race.
    pub(crate) async fn introduce(&self) {
        for (from, node) in (1..).zip(&self.nodes) {
            let mut peers = BTreeMap::new();
            for (to, other) in (1..).zip(&self.nodes) {
                let address = self.sea.route(from, to, other.address()).await.unwrap();
                peers.insert(ReplicaId(to), (from < to).then(|| address.to_string()).into_iter().collect());
            }
            node.endpoint.set_peers(peers);
        }
    }

    /// Introduces the nodes and waits for all links.
    pub(crate) async fn connect(&self) {
        self.introduce().await;
        let is_linked = |node: &Node| node.endpoint.peers().iter().all(|peer| peer.link.is_some());
        until(async || self.nodes.iter().all(is_linked)).await;
    }

    pub(crate) fn node(&self, replica: u32) -> &Node {
        &self.nodes[replica as usize - 1]
    }

    /// Removes the node with the highest number.
    pub(crate) fn take(&mut self, replica: u32) -> Node {
        assert_eq!(replica as usize, self.nodes.len());
        self.nodes.pop().unwrap()
    }

    pub(crate) fn node_mut(&mut self, replica: u32) -> &mut Node {
        &mut self.nodes[replica as usize - 1]
    }

    pub(crate) fn link(&self, from: u32, to: u32) -> Link {
        self.node(from).endpoint.link(ReplicaId(to)).unwrap()
    }

    /// Sets the path between two nodes, in both directions.
    pub(crate) fn set(&self, one: u32, other: u32, path: Path) {
        self.sea.set(one, other, path);
        self.sea.set(other, one, path);
    }

    pub(crate) fn cut(&self, one: u32, other: u32) {
        self.set(one, other, Path { cut: true, ..Path::default() });
    }

    pub(crate) fn route(&self, from: u32, to: u32) -> Route {
        self.node(from).endpoint.peers().iter().find(|peer| peer.peer == ReplicaId(to)).unwrap().route
    }

    /// Waits for a route.
    pub(crate) async fn routed(&self, from: u32, to: u32, route: Route) {
        until(async || self.route(from, to) == route).await;
    }
}

/// Waits for it, but not for ever.
pub(crate) async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, work).await.expect("it happens in time")
}
