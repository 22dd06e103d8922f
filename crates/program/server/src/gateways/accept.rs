//! The member's side: serves the streams of connected gateways and of nodes of other groups, and sends them heartbeats.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::mesh::ConnectedGateway;
use api::tokens::{Gateway, Gateways};
use frontend::ForwardedRequests;
use mesh::links::RefusalKind;
use mesh::links::gateway::{Accepted, Pass, Stream};
use node::Node;
use node::groups::REQUEST_LEN_MAX;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use types::groups::GROUPS_MAX;
use types::limits::MEMBERS_MAX;
use types::{GroupId, ReplicaId};

use super::{Heartbeat, call, groups};

/// Gateways that have proved their token and wait to be served.
pub const ACCEPT_QUEUE_MAX: usize = 64;
/// Gateways that are connected to one member.
const GATEWAYS_MAX: usize = 1024;
/// Nodes of other groups that are connected to one member. They have their own limit, so that gateways cannot keep them out.
const NODES_MAX: usize = 2 * GROUPS_MAX * MEMBERS_MAX;
/// How long the first byte of a stream may take.
const MARK_TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Time that a drained member waits for its gateways to confirm that they know. Gateways before 0.3.0 never confirm, and use the
/// time to turn to other members.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// A member is busy if writes wait this long for the consensus loop, or tasks for a thread. Neither depends on the network.
const BUSY_DELAY: Duration = Duration::from_millis(50);

/// Serves the connections that the mesh endpoint accepts, for a node that its caller has linked.
pub async fn serve_accepted(node: Node, requests: ForwardedRequests, accepted: mpsc::Receiver<Accepted>) {
    Box::pin(Acceptor { node, requests, connected: Connected::default() }.run(accepted)).await;
}

/// The connected gateways, with the IDs of their tokens. Nothing else is kept of a gateway.
#[derive(Clone, Default)]
pub(crate) struct Connected {
    tokens: Arc<Mutex<BTreeMap<SocketAddr, Gateway>>>,
    /// Has one receiver for each gateway that has not confirmed that this member is drained.
    unconfirmed: Arc<watch::Sender<()>>,
}

impl Connected {
    pub(crate) fn report(&self) -> Gateways {
        let mut report = Gateways::default();
        report.gateways.extend(self.tokens.lock().values().cloned());
        report
    }

    /// Waits until the gateways know that this member is drained. They then resend the writes that the closing connections cut off.
    pub(crate) async fn confirmed(&self) {
        let _ = tokio::time::timeout(CONFIRM_TIMEOUT, self.unconfirmed.closed()).await;
    }
}

/// Finds the silences of a link. The other end acknowledges every heartbeat, so a working link has none.
struct Reception {
    received_len: u64,
    checked: Instant,
    /// A packet has arrived after this time.
    heard_after: Instant,
}

impl Reception {
    fn new(received_len: u64) -> Self {
        let now = Instant::now();
        Self { received_len, checked: now, heard_after: now }
    }

    /// Call this before each heartbeat. If nothing has arrived since the last one, it returns the earliest start of that silence.
    fn silent_since(&mut self, received_len: u64) -> Option<Instant> {
        let checked = std::mem::replace(&mut self.checked, Instant::now());
        if received_len == self.received_len {
            return Some(self.heard_after).filter(|since| since.elapsed() > HEARTBEAT_INTERVAL);
        }
        (self.received_len, self.heard_after) = (received_len, checked);
        None
    }
}

#[derive(Clone)]
pub(crate) struct Acceptor {
    pub(crate) node: Node,
    pub(crate) requests: ForwardedRequests,
    pub(crate) connected: Connected,
}

impl Acceptor {
    /// Runs until the mesh endpoint closes.
    pub(crate) async fn run(self, mut accepted: mpsc::Receiver<Accepted>) {
        self.node.expect_forwarded_writes();
        let heartbeat = watch::Sender::new(Heartbeat::default());
        let (mut gateways, mut nodes) = (JoinSet::new(), JoinSet::new());
        let accept = async {
            while let Some(gateway) = accepted.recv().await {
                let (served, max, kind) = match gateway.pass.node() {
                    Some(_) => (&mut nodes, NODES_MAX, "nodes of other groups"),
                    None => (&mut gateways, GATEWAYS_MAX, "gateways"),
                };
                while served.try_join_next().is_some() {}
                if served.len() >= max {
                    gateway.link.close(RefusalKind::Busy, &format!("this member has reached its limit of {kind}"));
                } else {
                    served.spawn(self.clone().serve(gateway, heartbeat.subscribe()));
                }
            }
        };
        tokio::select! {
            () = accept => {}
            () = self.publish(&heartbeat) => {}
        }
    }

    /// Measures how busy this member is, while there are gateways to tell.
    async fn publish(&self, heartbeat: &watch::Sender<Heartbeat>) {
        let (mut before, mut changed) = (None, self.requests.changed());
        loop {
            let began = Instant::now();
            tokio::select! {
                () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
                () = changed => {}
            }
            changed = self.requests.changed();
            if heartbeat.is_closed() {
                before = None;
                continue;
            }
            let lateness = began.elapsed().saturating_sub(HEARTBEAT_INTERVAL);
            let writes = self.node.status().counters.writes;
            let now = (writes.count, writes.propose_us);
            let (count, propose_us) = before.replace(now).unwrap_or(now);
            let queued = Duration::from_micros(now.1.saturating_sub(propose_us) / now.0.saturating_sub(count).max(1));
            heartbeat.send_replace(self.heartbeat(lateness.max(queued) >= BUSY_DELAY));
        }
    }

    fn heartbeat(&self, busy: bool) -> Heartbeat {
        Heartbeat {
            replica: self.node.replica().0,
            ready: self.requests.is_ready(),
            busy,
            members: groups::member_addresses(&self.node),
            batches: gateway::BATCH_VERSION,
            drained: self.requests.is_drained(),
            rescued: self.node.config().data.join(node::stopped::RESCUED).exists(),
            slow: self.node.is_slow_member(),
            arbiter: self.node.membership().is_arbiter(self.node.replica()),
            clock_ms: Some(self.requests.clock_ms()),
        }
    }

    async fn serve(self, gateway: Accepted, mut heartbeats: watch::Receiver<Heartbeat>) {
        let Accepted { link, control, pass } = gateway;
        if let Err((kind, reason)) = self.check(&pass) {
            return link.close(kind, &reason);
        }
        // A member of this group only passes on the requests of clients, so it does not reach what groups exchange.
        let peer = pass.node().filter(|peer| GroupId::of(*peer) != self.node.group_id());
        if pass.node().is_none() {
            let connected =
                ConnectedGateway { address: link.address().to_string(), token: format!("{:016x}", pass.id()) };
            self.connected.tokens.lock().insert(link.address(), Gateway::new(connected, pass.is_data_only()));
        }
        let (mut confirmation, mut control) = tokio::io::split(control);
        let unconfirmed = self.connected.unconfirmed.subscribe();
        let confirm = async {
            // An error means that the gateway has gone.
            let _ = confirmation.read_u8().await;
            drop(unconfirmed);
            std::future::pending::<()>().await;
        };
        let forwarded = match (peer, pass.node()) {
            (Some(_), _) => self.requests.for_node_connection(),
            (None, Some(_)) => self.requests.for_member_connection(),
            (None, None) if pass.is_data_only() => self.requests.for_data_only_connection(),
            (None, None) => self.requests.for_connection(),
        };
        let inform = async {
            let (mut heartbeat, mut reception) = (self.heartbeat(false), Reception::new(link.received_len()));
            loop {
                // A gateway that has stopped listening may still finish its requests.
                let _ = tokio::time::timeout(HEARTBEAT_INTERVAL, heartbeat.write(&mut control)).await;
                if heartbeats.changed().await.is_err() {
                    return;
                }
                if let Err((kind, reason)) = self.check(&pass) {
                    return link.close(kind, &reason);
                }
                if let Some(since) = reception.silent_since(link.received_len()) {
                    forwarded.note_silence(since);
                }
                heartbeat = heartbeats.borrow_and_update().clone();
            }
        };
        let mut requests = JoinSet::new();
        let serve = async {
            while let Ok(stream) = link.accept().await {
                while requests.try_join_next().is_some() {}
                requests.spawn(serve_stream(stream, forwarded.clone(), self.node.clone(), peer));
            }
        };
        tokio::select! {
            () = confirm => {}
            () = inform => {}
            () = serve => {}
        }
        self.connected.tokens.lock().remove(&link.address());
    }

    fn check(&self, pass: &Pass) -> Result<(), (RefusalKind, String)> {
        pass.check().map_err(|kind| (kind, kind.to_string()))?;
        if self.node.is_cut_off() {
            return Err((RefusalKind::Busy, "this node is a rescued copy of a group that still runs".to_owned()));
        }
        if let Some(peer) = pass.node() {
            if GroupId::of(peer) == self.node.group_id() {
                let is_member = self.node.membership().has(peer);
                return is_member.then_some(()).ok_or((RefusalKind::NotAPeer, "the caller is not a member".to_owned()));
            }
            // The nodes of all other groups have higher numbers than any of the root.
            return match self.node.root_founder() {
                Ok(founder) if peer >= founder => Ok(()),
                Ok(_) => Err((RefusalKind::Other, "a restored root has replaced the caller's group".to_owned())),
                Err(error) => Err((RefusalKind::Busy, error.to_string())),
            };
        }
        match self.node.is_gateway_token_revoked(pass.id()) {
            Ok(false) => Ok(()),
            Ok(true) => Err((RefusalKind::TokenUnknown, "the token is revoked".to_owned())),
            Err(error) => Err((RefusalKind::Busy, error.to_string())),
        }
    }
}

/// Serves a call, or passes the stream on to the request pipeline. Only a node, `peer`, reaches what groups exchange.
async fn serve_stream(stream: Stream, forwarded: ForwardedRequests, node: Node, peer: Option<ReplicaId>) {
    // Reads after the first byte bypass this buffer.
    let mut stream = BufReader::with_capacity(1, stream);
    let Ok(Ok(&[mark])) = tokio::time::timeout(MARK_TIMEOUT, stream.fill_buf()).await else { return };
    if mark != call::MARK {
        return forwarded.serve(Box::new(stream)).await;
    }
    let respond = move |request: bytes::Bytes| async move {
        match peer {
            // In a task of its own, so that a change runs to its end when the connection breaks.
            Some(peer) => tokio::spawn(async move { node.serve_group(peer, &request).await }).await.unwrap_or_default(),
            None => groups::serve_addresses(&node, &request).await,
        }
    };
    // A gateway sends only the number of a group.
    let len_max = if peer.is_some() { REQUEST_LEN_MAX } else { size_of::<u32>() };
    if let Err(error) = Box::pin(call::serve(stream, len_max, respond)).await {
        tracing::debug!(%error, "a call from another group or a gateway broke");
    }
}
