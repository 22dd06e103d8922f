//! Commands by which operators coordinate: the maintenance permit, and revoked gateway tokens.

use minicbor::{Decode, Encode};

use crate::ReplicaId;

/// Gateway tokens that can be revoked. Rotating the cluster's keys ends all tokens.
pub const REVOKED_TOKENS_MAX: usize = 4096;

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
}
