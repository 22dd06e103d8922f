//! Connects the mesh to a node. Each peer's events are delivered in order, and no peer's events wait for another's.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use mesh::links::{Allocator, Event, Events, Refusal, RefusalKind};
use parking_lot::Mutex;
use store::vault::Buffers;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use types::ReplicaId;
use types::limits::MESH_URGENT_LEN_MAX;

use super::peers::Peers;
use crate::net::load::{Load, Totals};
use crate::net::payload::payload_offset;
use crate::net::requests::Request;
use crate::net::round_trip::ShortestRoundTrip;
use crate::net::{Link, LinkClosed, RequestFailed, RoundTrips};

/// Brings the node what the endpoint of these events hears, until the endpoint is closed. The caller names the peers to
/// the endpoint ([`mesh::links::Endpoint::set_peers`]).
///
/// The future belongs on the runtime of the endpoint. Requests of peers are served on the runtime in which this is called.
pub fn carry(events: Events, peers: Peers) -> impl Future<Output = ()> {
    deliver(events, peers, Handle::current())
}

#[boxed]
async fn deliver(mut events: Events, peers: Peers, serving: Handle) {
    // Bounded by what the mesh lets a peer have unread: a frame counts until it is handed over.
    let mut lanes: BTreeMap<ReplicaId, UnboundedSender<Event>> = BTreeMap::new();
    let mut told = Told::default();
    while let Some(event) = events.next().await {
        let Some(peer) = peer_of(&event) else {
            note(&event, &mut told);
            continue;
        };
        let lane = lanes.entry(peer).or_insert_with(|| {
            let (lane, mut waiting) = unbounded_channel();
            let (peers, serving) = (peers.clone(), serving.clone());
            tokio::spawn(async move {
                while let Some(event) = waiting.recv().await {
                    hand_over(&peers, &serving, event).await;
                }
            });
            lane
        });
        // The task lives as long as its lane.
        let _ = lane.send(event);
    }
}

fn peer_of(event: &Event) -> Option<ReplicaId> {
    match event {
        Event::Up { peer, .. }
        | Event::Down { peer, .. }
        | Event::Urgent { peer, .. }
        | Event::Journal { peer, .. }
        | Event::Request { peer, .. } => Some(*peer),
        _ => None,
    }
}

async fn hand_over(peers: &Peers, serving: &Handle, event: Event) {
    match event {
        Event::Up { peer, link } => {
            let buffers = peers.buffers();
            link.set_allocator(Arc::new(AlignedBuffers(buffers.clone())));
            let offered = Arc::new(Semaphore::new(OFFERED_LEN_MAX as usize));
            peers.up(peer, Arc::new(MeshLink(link, Handle::current(), Mutex::default(), buffers, offered)));
        }
        Event::Down { peer, reason } => {
            tracing::info!(%peer, %reason, "the link to a peer is down");
            peers.down(peer);
        }
        Event::Urgent { peer, bytes } => {
            if let Err(error) = peers.urgent(peer, &bytes) {
                tracing::warn!(%peer, %error, "a peer sent an invalid message");
            }
        }
        Event::Journal { peer, bytes } => {
            if let Err(error) = peers.frame(peer, &bytes).await {
                tracing::warn!(%peer, %error, "a peer sent an invalid message");
            }
        }
        Event::Request { peer, bytes, mut responder } => {
            let peers = peers.clone();
            if Request::is_urgent_encoding(&bytes) {
                responder.make_urgent();
            }
            serving.spawn(async move {
                // Who asked may be gone: then nobody misses the answer.
                let _ = match peers.request(peer, bytes).await {
                    Ok(answer) if answer.is_empty() => responder.finish().await,
                    Ok(answer) => match responder.send(answer).await {
                        Ok(()) => responder.finish().await,
                        Err(error) => Err(error),
                    },
                    Err(reason) => responder.fail(&reason).await,
                };
            });
        }
        _ => {}
    }
}

/// How long nothing more is said of who knocks again and is refused for the same reason: some do so several times a second, for
/// as long as they run.
const QUIET: Duration = Duration::from_secs(600);
/// Refusals that are remembered. Of those beyond nothing is said until some are forgotten: nobody fills the log by coming from
/// ever new addresses.
const TOLD_MAX: usize = 1024;

/// Refusals that were said a while ago: by whom, why, and whose: a replica if it is one of this cluster, else an address.
#[derive(Default)]
struct Told(HashMap<(bool, RefusalKind, Result<ReplicaId, IpAddr>), Instant>);

impl Told {
    fn is_news(&mut self, refusal: &Refusal, whose: Result<ReplicaId, IpAddr>, now: Instant) -> bool {
        let key = (refusal.by_peer, refusal.kind, whose);
        if self.0.get(&key).is_some_and(|told| now.duration_since(*told) < QUIET) {
            return false;
        }
        if self.0.len() >= TOLD_MAX {
            self.0.retain(|_, told| now.duration_since(*told) < QUIET);
        }
        let has_room = self.0.len() < TOLD_MAX;
        if has_room {
            self.0.insert(key, now);
        }
        has_room
    }
}

/// What is about no peer of the group.
fn note(event: &Event, told: &mut Told) {
    match event {
        // A node that has joined knocks before all others have heard of it, and hears of all others before they do.
        Event::Refused { peer: Some(peer), address, refusal } if refusal.kind == RefusalKind::NotAPeer => {
            match refusal.by_peer {
                _ if !told.is_news(refusal, Ok(*peer), Instant::now()) => {}
                true => tracing::info!(%peer, %address, "a peer does not know this node yet; trying again"),
                false => {
                    tracing::info!(
                        %peer,
                        %address,
                        "refused a link from a node of this cluster that is not known here yet"
                    );
                }
            }
        }
        // Ordinary steps of a join or a restore that involves another group.
        Event::Refused { address, refusal, .. }
            if matches!(refusal.kind, RefusalKind::Elsewhere | RefusalKind::NumberUsed) =>
        {
            tracing::debug!(%address, %refusal, "told a joining node of another group how to continue");
        }
        Event::Refused { peer, address, refusal }
            if told.is_news(refusal, peer.ok_or(address.ip()), Instant::now()) =>
        {
            let advice = advice(refusal.kind);
            let peer = peer.map(tracing::field::display);
            tracing::warn!(peer, %address, %refusal, "a link between two nodes was refused: {advice}");
        }
        Event::Joined { replica, name, address, .. } => tracing::info!(%replica, name, %address, "a node has joined"),
        Event::Renewed { expires_s } => tracing::info!(expires_s, "the certificate of this node was renewed"),
        _ => {}
    }
}

/// What to do about it.
fn advice(kind: RefusalKind) -> &'static str {
    match kind {
        RefusalKind::Expired => {
            "correct the clocks of both machines; if they are correct, restart the node that owns the certificate, \
             which renews it"
        }
        RefusalKind::ForeignCluster => {
            "the peer belongs to another cluster or is not an Entangle node; identify it, and if it should be in \
             this cluster, give it an empty directory and a join token"
        }
        RefusalKind::Certificate => {
            "the peer is not the node that is known under that number or address: identify it, or find the node that \
             advertises the address of another (`entangle cluster nodes` lists addresses, `--mesh-advertise` sets \
             them)"
        }
        RefusalKind::AlreadyRunning => {
            "two processes were started from copies of one node's directories; stop the copy"
        }
        RefusalKind::Version => "run the newer build of `entangle` on both nodes",
        RefusalKind::Garbage => "identify the peer: it does not speak the mesh protocol, or its packets were altered",
        _ => "the node will try again; `entangle status` shows the link",
    }
}

/// Receives a chunk or shard into a pooled buffer, at an address from which it can be written to a disk without a copy.
struct AlignedBuffers(Buffers);

impl Allocator for AlignedBuffers {
    fn take(&self, head: &[u8], len: usize) -> Vec<u8> {
        self.0.take_aligned(len, payload_offset(head).unwrap_or(0))
    }

    fn freeze(&self, buffer: Vec<u8>) -> Bytes {
        self.0.freeze(buffer)
    }
}

/// The bytes of offered frames that may wait for the ordered lane of a link. A longer frame waits alone.
const OFFERED_LEN_MAX: u32 = 4 << 20;

/// A link, the runtime that drives it, its recent round trips and traffic, the buffers for what it fetches, and what is left of
/// [`OFFERED_LEN_MAX`].
struct MeshLink(mesh::links::Link, Handle, Mutex<(ShortestRoundTrip, Load)>, Buffers, Arc<Semaphore>);

impl Link for MeshLink {
    fn send(&self, frame: Bytes) -> BoxFuture<'_, Result<(), LinkClosed>> {
        async move { self.0.send_journal(frame).await.map_err(|_| LinkClosed) }.boxed()
    }

    fn send_urgent(&self, frame: Bytes) {
        if frame.len() <= MESH_URGENT_LEN_MAX {
            // A link that is down loses it, as it may.
            let _ = self.0.send_urgent(frame);
        } else {
            self.offer(frame);
        }
    }

    fn offer(&self, frame: Bytes) {
        let len = u32::try_from(frame.len()).unwrap_or(u32::MAX).min(OFFERED_LEN_MAX);
        let Ok(permit) = self.4.clone().try_acquire_many_owned(len) else { return };
        let link = self.0.clone();
        self.1.spawn(async move {
            // A link that is down loses it, as it may.
            let _ = link.send_journal(frame).await;
            drop(permit);
        });
    }

    fn request(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Bytes, RequestFailed>> {
        let failed = |error: mesh::links::RequestError| RequestFailed(error.to_string());
        async move { self.0.request(request).await.map_err(failed)?.collect(len_max).await.map_err(failed) }.boxed()
    }

    fn request_urgently(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Bytes, RequestFailed>> {
        let response = async move { self.0.request_urgently(request).await?.collect(len_max).await };
        async move { response.await.map_err(|error| RequestFailed(error.to_string())) }.boxed()
    }

    fn request_briefly(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Option<Bytes>, RequestFailed>> {
        async move { self.0.request_briefly(request, len_max).await.map_err(|error| RequestFailed(error.to_string())) }
            .boxed()
    }

    fn transfer(&self, parts: Vec<Bytes>, len_max: usize) -> BoxFuture<'_, Result<Bytes, RequestFailed>> {
        let (link, buffers) = (self.0.clone(), self.3.clone());
        let transfer = async move {
            let response = link.transfer(parts, len_max).await?;
            response.collect_into(buffers.take(len_max), len_max).await.map(|bytes| buffers.freeze(bytes))
        };
        async move {
            // A download whose client has stalled does not poll its fetches, which would then keep their share of the link.
            // Dropping the set cancels the task.
            let mut task = JoinSet::new();
            task.spawn(transfer);
            match task.join_next().await {
                Some(Ok(response)) => response.map_err(|error| RequestFailed(error.to_string())),
                _ => Err(RequestFailed(LinkClosed.to_string())),
            }
        }
        .boxed()
    }

    fn runtime(&self) -> Option<&Handle> {
        Some(&self.1)
    }

    fn detour(&self) -> Option<(ReplicaId, Duration)> {
        self.0.detour()
    }

    fn round_trip(&self) -> Option<Duration> {
        self.0.observation().round_trip.map(|measured| measured.p50)
    }

    fn round_trips(&self) -> Option<RoundTrips> {
        let (seen, now) = (self.0.observation(), Instant::now());
        let (measured, (shortest, load)) = (seen.round_trip?, &mut *self.2.lock());
        let shortest = shortest.update(now, measured.last, measured.min);
        let totals = Totals {
            bytes: [seen.bytes_sent, seen.bytes_received],
            packets_sent: seen.packets_sent,
            packets_lost: seen.packets_lost,
        };
        let is_full = load.is_full(now, totals, seen.packet_round_trip, shortest);
        Some(RoundTrips { median: measured.p50, shortest, is_full })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn who_knocks_again_and_again_does_not_fill_the_log() {
        let refusal = |kind| Refusal { kind, reason: String::new(), by_peer: false };
        let (foreign, garbage) = (refusal(RefusalKind::ForeignCluster), refusal(RefusalKind::Garbage));
        let at = |number: u32| Err(IpAddr::V4(Ipv4Addr::from_bits(number)));
        let (mut told, began) = (Told::default(), Instant::now());
        let said = |told: &mut Told, refusal: &Refusal, whose, after_s| {
            told.is_news(refusal, whose, began + Duration::from_secs(after_s))
        };
        assert!(said(&mut told, &foreign, at(1), 0));
        assert!(!said(&mut told, &foreign, at(1), 599));
        assert!(said(&mut told, &garbage, at(1), 1) && said(&mut told, &foreign, at(2), 1), "that is another matter");
        assert!(said(&mut told, &foreign, at(1), 600), "it goes on");
        let many = (0..5000).filter(|number| said(&mut told, &garbage, at(100 + number), 601)).count();
        assert!(many < TOLD_MAX && told.0.len() == TOLD_MAX, "{many}");
        assert!(said(&mut told, &garbage, at(9_999_999), 1300), "some are forgotten");
    }
}
