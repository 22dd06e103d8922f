//! Commands that set the autopilot's mode and record its decisions.

use minicbor::{Decode, Encode};

use crate::{ReplicaId, Slot};

/// See [`Op::Autopilot`](super::Op::Autopilot).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Autopilot {
    /// Sets the mode of the cluster.
    #[n(0)]
    SetMode(#[n(0)] AutopilotMode),
    /// Records decisions, before they take effect.
    #[n(1)]
    Record(#[n(0)] Vec<Decision>),
}

impl Autopilot {
    /// The key whose slot orders these commands. Its bucket is empty, so no object has it.
    pub const KEY: &'static str = "autopilot";
    /// Decisions in one command.
    pub const DECISIONS_MAX: usize = 16;

    /// The only slot that these commands touch, so that they delay neither other writes nor leased reads.
    #[must_use]
    pub fn slot() -> Slot {
        Slot::of("", Self::KEY)
    }
}

/// Which policy chooses lease holders and homes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum AutopilotMode {
    /// None. This is the mode of a cluster that has never set one.
    #[default]
    #[n(0)]
    Off,
    /// The same as `Learned`. Up to release 0.3.0, a fixed rule decided.
    #[n(1)]
    Optimizer,
    /// The same as `Learned`. Up to release 0.3.0, the learned policy was only compared with that rule.
    #[n(2)]
    Shadow,
    /// The learned policy.
    #[n(3)]
    Learned,
}

impl AutopilotMode {
    /// Every mode.
    pub const ALL: [Self; 4] = [Self::Off, Self::Optimizer, Self::Shadow, Self::Learned];

    /// The name in commands, JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Optimizer => "optimizer",
            Self::Shadow => "shadow",
            Self::Learned => "learned",
        }
    }

    /// The inverse of [`AutopilotMode::name`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }
}

/// New lease holders and a new home for one key range. It names no prefix, which could be part of an erased key.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Decision {
    /// The bucket of the range. Empty for the range of all buckets that are not decided separately.
    #[n(0)]
    pub bucket: String,
    /// The ID of the range. It is not derived from the prefix.
    #[n(1)]
    pub range: u64,
    /// The lease holders, in rising order.
    #[n(2)]
    pub holders: Vec<ReplicaId>,
    /// The member that coordinates the range's writes.
    #[n(3)]
    pub home: Option<ReplicaId>,
    /// Why the previous choice was left.
    #[n(4)]
    pub reason: DecisionReason,
    /// The predicted mean latency of the previous choice, in microseconds.
    #[n(5)]
    pub before_us: u32,
    /// The predicted mean latency of this choice, in microseconds.
    #[n(6)]
    pub after_us: u32,
    /// The hash that identifies the learned policy, if that policy decided.
    #[cbor(n(7), with = "minicbor::bytes")]
    pub model: Option<[u8; 32]>,
}

/// Why the autopilot changed a key range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum DecisionReason {
    /// Another choice suits the load better.
    #[n(0)]
    Load,
    /// A holder no longer reads the range, or nobody writes it any more.
    #[n(1)]
    Idle,
    /// A holder or the home does not respond, is stopping, or may not hold leases.
    #[n(2)]
    Unavailable,
    /// The range was split into smaller ones, or merged into a larger one.
    #[n(3)]
    Regrouped,
    /// An operator has set a zone that overlaps the range.
    #[n(4)]
    Manual,
    /// A key in the range was erased.
    #[n(5)]
    Erased,
}

impl DecisionReason {
    /// The name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Idle => "idle",
            Self::Unavailable => "unavailable",
            Self::Regrouped => "regrouped",
            Self::Manual => "manual",
            Self::Erased => "erased",
        }
    }
}
