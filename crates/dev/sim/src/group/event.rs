//! The events of a simulation.

use std::sync::Arc;

use driver::Frame;
use types::object::PlacementId;
use types::{ReplicaId, Timestamp};

use super::state::Image;

/// What arrives over a link.
#[derive(Clone)]
pub(crate) enum Arrival {
    /// The connection with this number is established.
    Up(u64),
    /// A frame of the connection with this number, in order.
    InOrder(u64, Box<Frame>),
    /// A frame that may be late, and may outlive the connection with this number.
    Stray(u64, Box<Frame>),
}

/// A timer of a process, or the end of something that it waits for.
#[derive(Clone)]
pub(crate) enum Turn {
    /// The flush in progress ends.
    Flushed,
    /// The driver's deadline.
    Tick,
    /// The mesh replaces broken connections, or gives up on them.
    Dial,
    /// A periodic checkpoint is due.
    Checkpoint,
    /// A checkpoint is durable.
    Stored { image: Arc<Image> },
    /// The request for a snapshot reaches the last of these peers.
    Fetch { cut: Timestamp, peers: Vec<ReplicaId> },
    /// A snapshot has arrived.
    Fetched { image: Arc<Image> },
    /// A lock-free reader takes its next step.
    Look { number: u64 },
    /// The autopilot's plan arrives.
    Plan(Option<autopilot::Plan>),
}

/// Something that happens.
#[derive(Clone)]
pub(crate) enum Event {
    /// Something arrives over a link.
    Arrival { from: usize, to: usize, arrival: Arrival },
    /// A process has a turn.
    Turn { at: usize, life: u64, turn: Turn },
    /// A copy of a body in flight reaches a machine.
    Body { at: usize, body: PlacementId },
    /// A processor is free for the events that wait for it.
    Work { at: usize },
    /// A client has a turn.
    Client { client: usize, turn: u64 },
    /// A paused process goes on.
    Resume { at: usize, life: u64 },
    /// A machine starts its process.
    Restart { at: usize, lives: u64 },
    /// Something breaks.
    Fault,
    /// Whoever says who wants which lease says something else.
    Leases,
    /// A holder is besieged.
    Siege,
    /// The autopilot has a round.
    Autopilot,
    /// Whoever runs the group changes its members.
    Reconfig,
    /// A process ends in the midst of a change of members.
    Trap { at: usize, life: u64 },
}

impl Event {
    /// The machine whose process takes it.
    pub(crate) fn machine(&self) -> Option<usize> {
        match self {
            Self::Arrival { to, .. } => Some(*to),
            Self::Turn { at, .. } | Self::Body { at, .. } => Some(*at),
            Self::Client { .. }
            | Self::Work { .. }
            | Self::Resume { .. }
            | Self::Restart { .. }
            | Self::Fault
            | Self::Leases
            | Self::Siege
            | Self::Autopilot
            | Self::Reconfig
            | Self::Trap { .. } => None,
        }
    }
}
