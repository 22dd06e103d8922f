//! The table of open links, ordered by distance, and the engine's view of each peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use driver::Measure;
use parking_lot::Mutex;
use types::ReplicaId;

use super::Link;

/// A request is given up when its peer has been down or suspected for this long.
const LOST_AFTER: Duration = Duration::from_secs(2);
/// A busy member is often suspected for a shorter time than this, and then responds again.
const BRIEF_SUSPICION: Duration = Duration::from_secs(1);
/// From this round trip on, a peer counts as being in another region.
const DISTANT: Duration = Duration::from_millis(5);

/// What the node thinks of a peer: part of its status (`docs/health.md#monitoring`).
#[derive(Clone, PartialEq, Debug, serde::Serialize)]
pub struct PeerAccount {
    /// The peer.
    pub replica: u32,
    /// Whether it is taken for failed: its link is down, it has not started, or it is silent for too long. New commands are
    /// then decided by others.
    pub suspected: bool,
    /// φ of its silence, counted in what it says of its journal.
    pub suspicion: f64,
    /// The silence after which it is suspected, in milliseconds.
    pub suspected_after_ms: u64,
    /// How often it was suspected for its silence and heard again on the same link.
    pub false_suspicions: u64,
}

/// The links that are up, and the engine's view of each peer.
#[derive(Default)]
pub(crate) struct Links {
    links: Mutex<BTreeMap<ReplicaId, Arc<dyn Link>>>,
    accounts: Mutex<Vec<PeerAccount>>,
    suspected_since: Mutex<BTreeMap<ReplicaId, Instant>>,
    /// The peers whose journals this node cannot read.
    unreadable: Mutex<Vec<ReplicaId>>,
    /// The measure of this node, followed by those of its peers.
    measures: Mutex<Vec<(ReplicaId, Measure)>>,
    /// The round trip to the nearest majority, in microseconds.
    nearest_us: AtomicU64,
    is_declared_stalled: AtomicBool,
}

impl Links {
    /// Adds or replaces the link to a peer.
    pub(crate) fn insert(&self, peer: ReplicaId, link: Arc<dyn Link>) {
        self.links.lock().insert(peer, link);
    }

    pub(crate) fn remove(&self, peer: ReplicaId) {
        self.links.lock().remove(&peer);
    }

    /// The link to a node, if it is up.
    pub(crate) fn link_to(&self, node: ReplicaId) -> Option<Arc<dyn Link>> {
        self.links.lock().get(&node).cloned()
    }

    /// Whether a peer has a link and is not suspected.
    pub(crate) fn is_up(&self, peer: ReplicaId) -> bool {
        self.link_to(peer).is_some() && !self.is_suspected(peer)
    }

    /// Whether a peer has a link, and has not been suspected for long enough to give up redundancy or to start a repair.
    pub(crate) fn may_be_up(&self, peer: ReplicaId) -> bool {
        self.link_to(peer).is_some()
            && self.suspected_since.lock().get(&peer).is_none_or(|since| since.elapsed() < BRIEF_SUSPICION)
    }

    /// For how long a peer has been down or suspected, if it is.
    pub(crate) fn suspected_for(&self, peer: ReplicaId) -> Option<Duration> {
        self.suspected_since.lock().get(&peer).map(Instant::elapsed)
    }

    /// Returns once a peer has been down or suspected for a while.
    pub(crate) async fn lost(&self, peer: ReplicaId) {
        let mut since = Instant::now();
        while since.elapsed() < LOST_AFTER {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if self.is_up(peer) {
                since = Instant::now();
            }
        }
    }

    /// The nodes to which a link is up.
    pub(crate) fn peers(&self) -> Vec<ReplicaId> {
        self.links.lock().keys().copied().collect()
    }

    /// The links that are up, those to the quickest nodes first, and those to slow and suspected ones last.
    pub(crate) fn nearest_first(&self) -> Vec<Arc<dyn Link>> {
        self.links_where(|_| true)
    }

    /// The round trip to the nearest majority, if that spans regions. It is that of the last [`Links::measure`].
    pub(crate) fn distance(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.nearest_us.load(Relaxed))).filter(|round_trip| *round_trip >= DISTANT)
    }

    /// Updates [`Links::distance`], which reads ask for too often to look at every link.
    pub(crate) fn measure(&self) {
        let links = self.nearest_first();
        let nearest = links
            .get(links.len().saturating_sub(1) / 2)
            .and_then(|link| link.round_trips())
            .map(|trips| trips.shortest);
        self.nearest_us.store(nearest.map_or(0, |trip| trip.as_micros().try_into().unwrap_or(u64::MAX)), Relaxed);
    }

    /// Those of them that lead to these nodes.
    pub(crate) fn links_to(&self, nodes: &[ReplicaId]) -> Vec<Arc<dyn Link>> {
        self.links_where(|node| nodes.contains(&node))
    }

    fn links_where(&self, is_meant: impl Fn(ReplicaId) -> bool) -> Vec<Arc<dyn Link>> {
        let links = self.links.lock();
        let meant = links.iter().filter(|(node, _)| is_meant(**node));
        let mut links: Vec<_> = meant
            .map(|(node, link)| {
                let measure = self.measure_of(*node);
                let delay = measure.rank_ns.map(Duration::from_nanos).or_else(|| link.round_trip());
                ((self.is_suspected(*node), measure.condition, delay.is_none(), delay), link.clone())
            })
            .collect();
        links.sort_by_key(|(rank, _)| *rank);
        links.into_iter().map(|(_, link)| link).collect()
    }

    /// Publishes the measures, that of this node first.
    pub(crate) fn set_measures(&self, measures: Vec<(ReplicaId, Measure)>) {
        *self.measures.lock() = measures;
    }

    /// How long a member, which may be this node, takes to respond durably.
    pub(crate) fn measure_of(&self, member: ReplicaId) -> Measure {
        self.measures.lock().iter().find(|(id, _)| *id == member).map(|(_, measure)| *measure).unwrap_or_default()
    }

    /// Tells the loop, and through it the peers, of a stall that the journal may not show, or of its end.
    pub(crate) fn declare_stalled(&self, is_stalled: bool) {
        self.is_declared_stalled.store(is_stalled, Relaxed);
    }

    pub(crate) fn is_declared_stalled(&self) -> bool {
        self.is_declared_stalled.load(Relaxed)
    }

    pub(crate) fn set_unreadable(&self, peers: Vec<ReplicaId>) {
        *self.unreadable.lock() = peers;
    }

    pub(crate) fn unreadable(&self) -> Vec<ReplicaId> {
        self.unreadable.lock().clone()
    }

    pub(crate) fn own_measure(&self) -> Measure {
        self.measures.lock().first().map(|(_, measure)| *measure).unwrap_or_default()
    }

    /// How long a peer takes to respond durably, or else the round trip of its link.
    pub(crate) fn response_time(&self, peer: ReplicaId) -> Option<Duration> {
        self.measure_of(peer).response_ns.map(Duration::from_nanos).or_else(|| self.link_to(peer)?.round_trip())
    }

    /// What the loop thinks of the peers.
    pub(crate) fn note(&self, accounts: Vec<PeerAccount>) {
        let suspects = accounts.iter().filter(|account| account.suspected).map(|account| ReplicaId(account.replica));
        let mut since = self.suspected_since.lock();
        *since = suspects.map(|peer| (peer, since.get(&peer).copied().unwrap_or_else(Instant::now))).collect();
        *self.accounts.lock() = accounts;
    }

    /// What the node thinks of its peers, as of the last 100 ms.
    pub(crate) fn accounts(&self) -> Vec<PeerAccount> {
        self.accounts.lock().clone()
    }

    fn is_suspected(&self, peer: ReplicaId) -> bool {
        self.suspected_since.lock().contains_key(&peer)
    }
}
