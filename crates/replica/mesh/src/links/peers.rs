//! The peer table: each peer's addresses, its current link, and why the last attempt to connect failed.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use types::ReplicaId;
use types::limits::MESH_ADDRESSES_MAX;

use super::keying::KeyStatus;
use super::link::Link;
use super::link_state::{DownReason, LinkState};
use super::refusal::{Refusal, RefusalKind};
use super::registry::{Greeting, Pair, Verdict};
use super::router::Router;
use crate::routing::{Route, UdpFault};

/// The refused callers that are remembered. Those with the lowest replica numbers are dropped first.
const UNKNOWN_CALLERS_MAX: usize = 64;

/// The state of one peer of [`super::Endpoint::set_peers`].
#[derive(Debug, Clone)]
pub struct PeerStatus {
    /// The peer.
    pub peer: ReplicaId,
    /// The link, while there is one.
    pub link: Option<Link>,
    /// Why the last attempt to connect failed; `None` after one that succeeded.
    pub trouble: Option<String>,
    /// The path on which this node sends to the peer.
    pub route: Route,
    /// Why UDP does not reach the peer, if this node has found out.
    pub udp_fault: Option<UdpFault>,
    /// How often the route has changed while a link was up.
    pub route_changes: u64,
    /// How many links to the peer have timed out.
    pub links_lost: u64,
    /// The QKD state while there is a connection, also one that is not a link yet because it waits for a key.
    pub keys: Option<KeyStatus>,
}

/// Why a connection does not become a link.
pub(super) enum NoLink {
    NotAPeer,
    Duplicate,
}

/// Controls the task that dials one peer.
#[derive(Clone, Default)]
pub(super) struct DialSignals {
    /// Cancelled when the peer is removed.
    pub(super) removed: CancellationToken,
    /// Notified when the peer's addresses change.
    pub(super) wake: Arc<Notify>,
}

/// The peers of one endpoint. The table keeps the router informed of peers and links.
pub(super) struct PeerTable {
    own: ReplicaId,
    router: Arc<Router>,
    peers: Mutex<BTreeMap<ReplicaId, Peer>>,
    unknown_callers: Mutex<BTreeSet<ReplicaId>>,
}

struct Peer {
    addresses: Vec<String>,
    /// The resolved addresses. Handshakes from them have a limit of their own, which unknown clients cannot exhaust.
    expected: HashSet<IpAddr>,
    pair: Pair,
    link: Option<Link>,
    /// Cancelled when the last link's events have all been delivered.
    finished: Option<CancellationToken>,
    failure: Option<Failure>,
    links_lost: u64,
    signals: DialSignals,
}

/// Why the last attempt to connect failed.
struct Failure {
    text: String,
    /// The last refusal that was reported as an event, and whether the peer made it.
    reported: Option<(RefusalKind, bool)>,
}

impl PeerTable {
    pub(super) fn new(own: ReplicaId, router: Arc<Router>) -> Self {
        Self { own, router, unknown_callers: Mutex::default(), peers: Mutex::default() }
    }

    /// Replaces the set of peers, and closes the links of removed ones. Returns the new peers, which need a dial task.
    pub(super) fn set(&self, mut wanted: BTreeMap<ReplicaId, Vec<String>>) -> Vec<(ReplicaId, DialSignals)> {
        wanted.remove(&self.own);
        wanted.values_mut().for_each(|addresses| addresses.truncate(MESH_ADDRESSES_MAX));
        let mut peers = self.peers.lock();
        self.router.set_peers(&wanted.keys().copied().collect());
        peers.retain(|replica, peer| {
            let stays = wanted.contains_key(replica);
            if !stays {
                peer.close(DownReason::Removed);
            }
            stays
        });
        let mut added = Vec::new();
        for (replica, addresses) in wanted {
            match peers.get_mut(&replica) {
                Some(known) if known.addresses == addresses => {}
                Some(known) => {
                    known.addresses = addresses;
                    known.signals.wake.notify_one();
                }
                None => {
                    let peer = Peer::new(self.own, replica, addresses);
                    added.push((replica, peer.signals.clone()));
                    peers.insert(replica, peer);
                }
            }
        }
        added
    }

    /// Closes every link and stops all dialling.
    pub(super) fn close(&self) {
        self.peers.lock().values().for_each(|peer| peer.close(DownReason::Closed));
    }

    pub(super) fn statuses(&self) -> Vec<PeerStatus> {
        let status = |(replica, peer): (&ReplicaId, &Peer)| PeerStatus {
            peer: *replica,
            link: peer.link.clone().filter(Link::is_ready),
            trouble: match &peer.link {
                Some(link) if !link.is_ready() => Some("connected, but waiting for a QKD key".to_owned()),
                _ => peer.failure.as_ref().map(|failure| failure.text.clone()),
            },
            keys: peer.link.as_ref().map(|link| link.inner.keys.status()),
            route: self.router.route(*replica),
            udp_fault: self.router.udp_fault(*replica),
            route_changes: self.router.route_changes(*replica),
            links_lost: peer.links_lost,
        };
        self.peers.lock().iter().map(status).collect()
    }

    pub(super) fn link(&self, peer: ReplicaId) -> Option<Link> {
        self.peers.lock().get(&peer)?.link.clone()
    }

    /// The link to a peer, if it goes to another process than `instance`.
    pub(super) fn link_to_other(&self, peer: ReplicaId, instance: u64) -> Option<Link> {
        self.peers.lock().get(&peer).filter(|peer| peer.pair.is_linked_to_other(instance))?.link.clone()
    }

    pub(super) fn links(&self) -> Vec<Link> {
        self.peers.lock().values().filter_map(|peer| peer.link.clone()).collect()
    }

    pub(super) fn addresses(&self, peer: ReplicaId) -> Vec<String> {
        self.peers.lock().get(&peer).map(|peer| peer.addresses.clone()).unwrap_or_default()
    }

    /// Records an IP address from which a peer may connect.
    pub(super) fn expect_from(&self, peer: ReplicaId, from: IpAddr) {
        if let Some(peer) = self.peers.lock().get_mut(&peer) {
            if peer.expected.len() >= MESH_ADDRESSES_MAX {
                peer.expected.clear();
            }
            peer.expected.insert(from.to_canonical());
        }
    }

    pub(super) fn is_expected(&self, from: IpAddr) -> bool {
        self.peers.lock().values().any(|peer| peer.expected.contains(&from.to_canonical()))
    }

    /// Called before this node greets a peer. Returns the ID of the last link that ended.
    pub(super) fn begin_greeting(&self, peer: ReplicaId) -> Result<u64, NoLink> {
        self.peers.lock().get_mut(&peer).ok_or(NoLink::NotAPeer)?.pair.greet().ok_or(NoLink::Duplicate)
    }

    pub(super) fn greeting_failed(&self, peer: ReplicaId) {
        if let Some(peer) = self.peers.lock().get_mut(&peer) {
            peer.pair.greeting_failed();
        }
    }

    /// Installs a link that this node dialled. Returns the `finished` token of the previous link.
    pub(super) fn greeting_accepted(&self, link: &Link, instance: u64) -> Result<Option<CancellationToken>, NoLink> {
        self.install(link, |pair| pair.greeting_answered(link.inner.id, instance))
    }

    /// Installs a link that the peer dialled. Returns the `finished` token of the previous link.
    pub(super) fn greeted(&self, link: &Link, greeting: Greeting) -> Result<Option<CancellationToken>, NoLink> {
        let installed = self.install(link, |pair| pair.greeted(greeting));
        if matches!(installed, Err(NoLink::NotAPeer)) {
            let mut callers = self.unknown_callers.lock();
            callers.insert(link.peer());
            if callers.len() > UNKNOWN_CALLERS_MAX {
                callers.pop_first();
            }
        }
        installed
    }

    pub(super) fn unknown_callers(&self) -> BTreeSet<ReplicaId> {
        self.unknown_callers.lock().clone()
    }

    fn install(
        &self,
        link: &Link,
        decide: impl FnOnce(&mut Pair) -> Verdict,
    ) -> Result<Option<CancellationToken>, NoLink> {
        let mut peers = self.peers.lock();
        let peer = peers.get_mut(&link.peer()).ok_or(NoLink::NotAPeer)?;
        if decide(&mut peer.pair) == Verdict::Close {
            return Err(NoLink::Duplicate);
        }
        if let Some(previous) = peer.link.replace(link.clone()) {
            previous.inner.close(DownReason::Replaced);
        }
        self.router.attach(link);
        peer.failure = None;
        Ok(peer.finished.replace(link.inner.finished.clone()))
    }

    /// Removes a link that is down, unless another has replaced it.
    pub(super) fn link_ended(&self, link: &LinkState, reason: &DownReason) {
        let mut peers = self.peers.lock();
        self.router.detach(link);
        if let Some(peer) = peers.get_mut(&link.peer)
            && peer.pair.down(link.id)
        {
            peer.link = None;
            peer.links_lost += u64::from(matches!(reason, DownReason::Lost(_)));
            peer.failure = Some(Failure { text: reason.to_string(), reported: None });
        }
        link.down.cancel();
    }

    /// Records why a peer without a link cannot be reached.
    pub(super) fn record_failure(&self, peer: ReplicaId, text: String) {
        if let Some(peer) = self.peers.lock().get_mut(&peer)
            && peer.link.is_none()
        {
            let reported = peer.failure.as_ref().and_then(|failure| failure.reported);
            peer.failure = Some(Failure { text, reported });
        }
    }

    /// Records a refusal. Returns `false` if it repeats the last one of this peer.
    pub(super) fn record_refusal(&self, peer: ReplicaId, refusal: &Refusal) -> bool {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(&peer) else { return true };
        let reported = Some((refusal.kind, refusal.by_peer));
        let is_new = peer.failure.as_ref().and_then(|failure| failure.reported) != reported;
        if peer.link.is_none() {
            peer.failure = Some(Failure { text: refusal.to_string(), reported });
        }
        is_new
    }
}

impl Peer {
    fn new(own: ReplicaId, peer: ReplicaId, addresses: Vec<String>) -> Self {
        Self {
            addresses,
            expected: HashSet::new(),
            pair: Pair::new(own, peer),
            link: None,
            finished: None,
            failure: None,
            links_lost: 0,
            signals: DialSignals::default(),
        }
    }

    fn close(&self, reason: DownReason) {
        self.signals.removed.cancel();
        if let Some(link) = &self.link {
            link.inner.close(reason);
        }
    }
}
