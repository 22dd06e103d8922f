//! Path selection: whether the packets for a peer take the direct path or one relay.
//!
//! Every node measures its direct paths and announces them to its peers. From its own measurements and those announcements,
//! a node computes the cost of each path to a peer and selects one, with hysteresis. The metric, the sequence numbers and
//! the path errors follow the ideas of IEEE 802.11s; the messages are Entangle's own.
//!
//! This module does no IO and reads no clock: time is an argument, measured from any fixed start.

mod announcement;
mod metric;
mod monitor;
mod selector;
mod table;

use std::collections::BTreeMap;

use types::ReplicaId;

pub use announcement::{Announcement, KeyFault, KeyState, LinkReport, Transport, UdpFault};
pub use metric::{Measurement, RELAY_COST_US};
pub use selector::{Reason, Timing};

pub(crate) use monitor::PathMonitor;
pub(crate) use table::{RouteChange, Table};

/// The path that packets for a peer take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Route {
    /// Straight to the peer's address.
    #[default]
    Direct,
    /// Through this node.
    Relay(ReplicaId),
}

impl Route {
    /// The relay, if there is one.
    #[must_use]
    pub fn relay(self) -> Option<ReplicaId> {
        match self {
            Self::Direct => None,
            Self::Relay(relay) => Some(relay),
        }
    }
}

/// The whole mesh as one node sees it: its own links, and the last announcement of each linked peer.
pub type Topology = BTreeMap<ReplicaId, Announcement>;
