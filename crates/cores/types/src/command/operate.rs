//! Commands by which operators coordinate: the maintenance permit, revoked gateway tokens, and QKD policies.

use minicbor::{Decode, Encode};

use crate::ReplicaId;

/// Gateway tokens that can be revoked. Rotating the cluster's keys ends all tokens.
pub const REVOKED_TOKENS_MAX: usize = 4096;
/// QKD policies that a cluster stores.
pub const QKD_RULES_MAX: usize = 1024;

/// The two ends of a link, the lower one first. `None` stands for every link that has no policy of its own.
pub type QkdScope = Option<(ReplicaId, ReplicaId)>;

/// Whether a link uses keys from quantum key distribution (QKD). Later variants are stricter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Encode, Decode)]
#[cbor(index_only)]
#[repr(u8)]
pub enum QkdPolicy {
    /// The link uses only the keys of its post-quantum handshake.
    #[default]
    #[n(0)]
    Off = 0,
    /// The link uses QKD keys while they are available.
    #[n(1)]
    Prefer = 1,
    /// The link carries no payload without a current QKD key.
    #[n(2)]
    Require = 2,
}

impl QkdPolicy {
    /// Every policy.
    pub const ALL: [Self; 3] = [Self::Off, Self::Prefer, Self::Require];

    /// The name in settings and JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Prefer => "prefer",
            Self::Require => "require",
        }
    }

    /// The inverse of [`QkdPolicy::name`].
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name() == name)
    }
}

/// See [`Op::Operate`](super::Op::Operate).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Operate {
    /// Gives a member the maintenance permit, unless another member holds it.
    #[n(0)]
    BeginMaintenance {
        /// The member that is to be taken down.
        #[n(0)]
        member: ReplicaId,
        /// A holder that has left the cluster, and whose permit is therefore void.
        #[n(1)]
        departed: Option<ReplicaId>,
    },
    /// Takes the permit back, if this member holds it.
    #[n(1)]
    EndMaintenance(#[n(0)] ReplicaId),
    /// Revokes the gateway token with this ID.
    #[n(2)]
    RevokeGatewayToken(#[n(0)] u64),
    /// Sets a QKD policy, or removes it.
    #[n(10)]
    SetQkdPolicy(#[n(0)] QkdScope, #[n(1)] Option<QkdPolicy>),
    /// Sets whether a new access key must state its rights. Only the root group executes it.
    #[n(11)]
    SetStrict(#[n(0)] bool),
    /// Marks a node that has joined, and was never a member, as gone for good.
    #[n(12)]
    ForgetNode(#[n(0)] ReplicaId),
}
