//! Receives link events, frames and requests from a transport, and passes them to the node with backpressure.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use parking_lot::Mutex;
use store::vault::Buffers;
use tokio::sync::Semaphore;
use types::journal::RecordKind;
use types::limits::{PEER_FRAMES_LEN_MAX, PEER_FRAMES_MAX};
use types::{CommandId, ReplicaId};

use super::requests;
use crate::export::Exports;
use crate::group::handle::Group;
use crate::group::inbox::{Event, Heard, Inbox};
use crate::host::lifetime::Stopping;
use crate::jobs::erase::Progress;
use crate::net::{Link, Links};
use crate::replica::{Prepared, sha256};
use driver::{Frame, FrameError};

/// The entry point for everything that a node's links receive. Cheap to clone, and it does not keep the node alive.
#[derive(Clone)]
pub struct Peers {
    inbox: Arc<Inbox>,
    links: Arc<Links>,
    permits: Arc<Mutex<BTreeMap<ReplicaId, Permits>>>,
    group: Weak<Group>,
    erasure: Arc<Mutex<Progress>>,
    pub(super) exports: Arc<Exports>,
    raft: RaftEngine,
}

/// The Raft engine, if the node runs it.
#[derive(Clone, Default)]
pub(super) struct RaftEngine {
    #[cfg(feature = "raft")]
    engine: Option<Weak<crate::group::raft::Engine>>,
}

impl RaftEngine {
    #[cfg(feature = "raft")]
    pub(super) fn of(engine: &Arc<crate::group::raft::Engine>) -> Self {
        Self { engine: Some(Arc::downgrade(engine)) }
    }

    /// The leader, as far as this node knows.
    pub(super) fn leader(&self) -> Option<ReplicaId> {
        #[cfg(feature = "raft")]
        return self.engine.as_ref()?.upgrade()?.leader();
        #[cfg(not(feature = "raft"))]
        None
    }
}

impl Peers {
    pub(super) fn new(group: &Arc<Group>, erasure: Arc<Mutex<Progress>>, raft: RaftEngine) -> Self {
        let (inbox, links) = (group.inbox.clone(), group.links.clone());
        Self {
            inbox,
            links,
            permits: Arc::default(),
            group: Arc::downgrade(group),
            erasure,
            exports: Arc::default(),
            raft,
        }
    }

    /// Only keeps the table of links: frames are dropped, and requests are refused.
    pub(super) fn without_node(links: Arc<Links>) -> Self {
        let inbox = Inbox::new(0);
        drop(inbox.close());
        let (permits, erasure, exports) = Default::default();
        Self { inbox, links, permits, group: Weak::new(), erasure, exports, raft: RaftEngine::default() }
    }

    pub(super) fn raft(&self) -> &RaftEngine {
        &self.raft
    }

    /// The permits for the queued frames of a peer. Links are authenticated, so there is one entry per node at most.
    fn permits(&self, peer: ReplicaId) -> Permits {
        self.permits.lock().entry(peer).or_insert_with(Permits::new).clone()
    }

    /// A link to a peer is up.
    pub fn up(&self, peer: ReplicaId, link: Arc<dyn Link>) {
        self.links.insert(peer, link.clone());
        self.tell(peer, Heard::Up(link));
    }

    /// The link to a peer is down.
    pub fn down(&self, peer: ReplicaId) {
        self.links.remove(peer);
        self.tell(peer, Heard::Down);
    }

    /// A frame came on the ordered lane. Waits while the node is behind; who brings it reads no further meanwhile. On an
    /// error the link is to be closed.
    pub async fn frame(&self, peer: ReplicaId, bytes: &[u8]) -> Result<(), FrameError> {
        #[cfg(feature = "raft")]
        if bytes.first() == Some(&crate::group::raft::VERSION) {
            let Some(engine) = &self.raft.engine else {
                return Err(FrameError::Malformed(
                    "it runs the raft engine, and this node dace; all need the same".to_owned(),
                ));
            };
            return if let Some(engine) = engine.upgrade() { engine.hear(peer, bytes).await } else { Ok(()) };
        }
        let frame = self.frame_of(peer, bytes)?;
        // Never closed.
        if let Ok(permit) = self.permits(peer).ordered.acquire_many_owned(places(bytes)).await {
            let prepared = prepare(&frame);
            self.tell(peer, Heard::Frame(Box::new(frame), prepared, permit));
        }
        Ok(())
    }

    /// A frame came on the urgent lane. Dropped when too many wait.
    pub fn urgent(&self, peer: ReplicaId, bytes: &[u8]) -> Result<(), FrameError> {
        let frame = self.frame_of(peer, bytes)?;
        if let Ok(permit) = self.permits(peer).urgent.try_acquire_many_owned(places(bytes)) {
            self.tell(peer, Heard::Frame(Box::new(frame), Vec::new(), permit));
        }
        Ok(())
    }

    /// The frame; what it says of signed heads of the log is taken up at once, beside the loop.
    fn frame_of(&self, peer: ReplicaId, bytes: &[u8]) -> Result<Frame, FrameError> {
        let frame = Frame::from_bytes_with(bytes, sha256::body_hash)?;
        if let Frame::Notice(_, signed) = &frame
            && !signed.is_empty()
            && let Some(group) = self.group.upgrade()
        {
            group.hear_heads(peer, signed);
        }
        Ok(frame)
    }

    /// Serves a peer's request. The error is the text to send back to the peer.
    #[boxed]
    pub async fn request(&self, peer: ReplicaId, bytes: Bytes) -> Result<Bytes, String> {
        let group = self.group.upgrade().ok_or_else(|| Stopping.to_string())?;
        requests::serve(&group, &self.erasure, &self.exports, peer, &bytes).await.map_err(|error| error.to_string())
    }

    /// The node's pool of large buffers. Without a node, one that keeps nothing.
    pub(super) fn buffers(&self) -> Buffers {
        self.group.upgrade().map(|group| group.blobs.vault.buffers().clone()).unwrap_or_default()
    }

    fn tell(&self, peer: ReplicaId, heard: Heard) {
        self.inbox.tell(Event::Peer(peer, heard));
    }
}

/// Decodes and checks the proposals in a frame, which the loop would otherwise do when it executes them.
fn prepare(frame: &Frame) -> Vec<(CommandId, Prepared)> {
    let Frame::Piece(piece) = frame else { return Vec::new() };
    let proposals = piece.records.iter().filter(|record| record.header.kind == RecordKind::Propose);
    proposals.filter_map(|record| Some((record.header.id, Prepared::of(&record.body)?))).collect()
}

/// For the frames of a peer that wait for the loop. Each lane has its own: a journal that is caught up with takes all that it gets.
#[derive(Clone)]
struct Permits {
    ordered: Arc<Semaphore>,
    urgent: Arc<Semaphore>,
}

impl Permits {
    fn new() -> Self {
        let lane = || Arc::new(Semaphore::new(PEER_FRAMES_MAX));
        Self { ordered: lane(), urgent: lane() }
    }
}

/// How many permits a frame takes.
fn places(frame: &[u8]) -> u32 {
    u32::try_from(frame.len().div_ceil(PEER_FRAMES_LEN_MAX / PEER_FRAMES_MAX))
        .expect("a frame that was read is bounded")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::{Epoch, SlotSet};

    use super::*;

    /// How many of so many urgent frames come to a loop that was busy meanwhile.
    fn heard(frame: &Frame, count: usize) -> usize {
        let inbox = Inbox::new(1);
        let peers = Peers {
            inbox: inbox.clone(),
            links: Arc::default(),
            permits: Arc::default(),
            group: Weak::new(),
            erasure: Arc::default(),
            exports: Arc::default(),
            raft: RaftEngine::default(),
        };
        let bytes = frame.to_bytes();
        (0..count).for_each(|_| peers.urgent(ReplicaId(2), &bytes).unwrap());
        let mut events = Vec::new();
        inbox.take(&mut Vec::new(), &mut events, None);
        events.len()
    }

    #[test]
    fn the_questions_of_many_readers_are_not_dropped_and_what_waits_is_bounded() {
        let question = Frame::Message(Epoch(1), dace::Message::Ask { read: 1, slots: SlotSet::All, keys: None });
        assert_eq!(heard(&question, 1000), 1000);
        assert_eq!(heard(&question, 2 * PEER_FRAMES_MAX), PEER_FRAMES_MAX);
        let long = Frame::Refused { session: 1, reason: "x".repeat(60_000) };
        assert!(heard(&long, 1000) <= PEER_FRAMES_LEN_MAX / 60_000);
    }
}
