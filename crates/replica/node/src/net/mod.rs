//! Communication with peers, independent of the transport.
//!
//! A [`Link`] to a peer has two lanes. The ordered lane is reliable and applies backpressure; it carries journals.
//! Frames on the urgent lane may be lost. A link also carries requests.
//!
//! | file | purpose |
//! | --- | --- |
//! | `links.rs` | the table of open links |
//! | `requests.rs`, `responses.rs` | the types and format of requests and responses |
//! | `payload.rs` | requests whose chunk or shard is not copied |
//! | `groups.rs` | calls between nodes of different groups |
//! | `repair.rs` | listings and reports of repair passes |
//! | `feed.rs` | streams the local journal to one peer |
//! | `round_trip.rs` | the round trip of a link without its queues |
//! | `load.rs` | whether a link is full |
//! | `seals.rs` | signed batches of the peers' journals, for receipts |

pub(crate) mod feed;
pub(crate) mod groups;
pub(crate) mod health;
mod links;
pub(crate) mod load;
pub(crate) mod payload;
pub(crate) mod repair;
pub(crate) mod requests;
pub(crate) mod responses;
pub(crate) mod round_trip;
pub(crate) mod seals;
pub(crate) mod spares;
pub(crate) mod survey;

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use types::ReplicaId;

pub(crate) use links::Links;
pub use links::PeerAccount;

/// The link is closed: the peer is not there, or the node ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the link is closed")]
pub struct LinkClosed;

/// Why a request got no answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a request to another member failed: {0}")]
pub struct RequestFailed(pub String);

/// The recent round trips of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RoundTrips {
    /// Their median.
    pub median: Duration,
    /// The shortest, which probably met no queue.
    pub shortest: Duration,
    /// Whether the link's own traffic may be filling it.
    pub is_full: bool,
}

/// A connection to a peer.
pub trait Link: Send + Sync {
    /// Sends on the ordered lane; waits while it is full.
    fn send(&self, frame: Bytes) -> BoxFuture<'_, Result<(), LinkClosed>>;

    /// Sends on the urgent lane, or loses it.
    fn send_urgent(&self, frame: Bytes);

    /// Sends on the ordered lane without waiting, or loses it.
    fn offer(&self, frame: Bytes) {
        self.send_urgent(frame);
    }

    /// Asks for something and takes the whole answer, of up to `len_max` bytes.
    fn request(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Bytes, RequestFailed>>;

    /// The same for what is not to wait behind other requests. `None`: there is no room for it now, and nothing was sent.
    fn request_briefly(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Option<Bytes>, RequestFailed>> {
        Box::pin(async move { self.request(request, len_max).await.map(Some) })
    }

    /// The same for a rare, short question that must not wait behind the backlog of the ordered lane.
    fn request_urgently(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Bytes, RequestFailed>> {
        self.request(request, len_max)
    }

    /// Pushes or fetches a body. The request comes in consecutive parts. Transfers are limited by their bytes, so `len_max`
    /// should be the length that the response is expected to have.
    fn transfer(&self, parts: Vec<Bytes>, len_max: usize) -> BoxFuture<'_, Result<Bytes, RequestFailed>> {
        self.request(parts.concat().into(), len_max)
    }

    /// The runtime that drives the link, if it has one. A task that sends on it all the time should run on it.
    fn runtime(&self) -> Option<&tokio::runtime::Handle> {
        None
    }

    /// If the direct path is down and a relay carries the link: that relay, and for how long the link has needed one.
    fn detour(&self) -> Option<(ReplicaId, Duration)> {
        None
    }

    /// How long a message takes to the peer and back, if it was measured.
    fn round_trip(&self) -> Option<Duration>;

    /// The same, together with the shortest round trip.
    fn round_trips(&self) -> Option<RoundTrips> {
        self.round_trip().map(|median| RoundTrips { median, shortest: median, is_full: false })
    }
}
