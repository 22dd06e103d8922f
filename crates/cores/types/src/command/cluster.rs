//! What commands say of the cluster itself: its members, nodes, zones and access keys.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::object::cbor_bytes;
use crate::{ClusterId, ReplicaId};

/// The first configuration.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Genesis {
    /// The cluster's id.
    #[n(0)]
    pub cluster: ClusterId,
    /// The permanent origin of the group's log (first line of its checkpoints).
    #[n(1)]
    pub origin: String,
    /// The members of the first epoch and their Ed25519 public keys, in rising replica order.
    #[n(2)]
    pub members: Vec<Member>,
    /// How many of them must sign a head.
    #[n(3)]
    pub quorum: u32,
}

/// A replica and its key.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Member {
    /// The replica.
    #[n(0)]
    pub replica: ReplicaId,
    /// Its name in signed notes.
    #[n(1)]
    pub name: String,
    /// Its Ed25519 public key.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub key: [u8; 32],
}

impl Member {
    /// What a replica is called in signed notes.
    #[must_use]
    pub fn name_of(cluster: ClusterId, replica: ReplicaId) -> String {
        format!("{cluster}.entangle/replica/{replica}")
    }
}

/// See [`Op::PutAccessKey`](super::Op::PutAccessKey).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PutAccessKey {
    /// The access key id.
    #[n(0)]
    pub access_key: String,
    /// Its secret, sealed under the cluster key (`docs/internals/formats/keys.md`).
    #[cbor(n(1), with = "cbor_bytes")]
    pub sealed: Bytes,
    /// A note for people.
    #[n(2)]
    pub description: String,
}

/// See [`Op::DeleteAccessKey`](super::Op::DeleteAccessKey).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct DeleteAccessKey {
    /// The access key id.
    #[n(0)]
    pub access_key: String,
}

/// See [`Op::PutNode`](super::Op::PutNode).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PutNode {
    /// Its replica, name and key.
    #[n(0)]
    pub member: Member,
    /// The region that it says it is in.
    #[n(1)]
    pub region: String,
    /// Where other nodes reach it: `host:port`; empty: it dials them.
    #[n(2)]
    pub mesh: String,
    /// What people call it.
    #[n(3)]
    pub label: String,
}

/// See [`Op::AdmitNode`](super::Op::AdmitNode).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct AdmitNode {
    /// The name of its token (`docs/internals/formats/mesh.md`): a hash, which opens nothing.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub token: [u8; 32],
    /// When the token expires, in seconds since the Unix epoch.
    #[n(1)]
    pub expires_s: u64,
    /// Its Ed25519 public key for the mesh: whoever comes again with the token has to have it.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub identity: [u8; 32],
    /// The Ed25519 public key with which it signs.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub key: [u8; 32],
    /// The region that it says it is in.
    #[n(4)]
    pub region: String,
    /// Where other nodes reach it: `host:port`; empty: it dials them.
    #[n(5)]
    pub mesh: String,
    /// What people call it.
    #[n(6)]
    pub label: String,
    /// The node whose name it takes over, which must be the newest node of that name. From cluster version 6.
    #[n(7)]
    pub succeeds: Option<ReplicaId>,
}

/// See [`Op::BeginEpoch`](super::Op::BeginEpoch).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct BeginEpoch {
    /// The epoch that begins, as the consensus core encodes it (`docs/internals/formats/consensus.md`).
    #[cbor(n(0), with = "minicbor::bytes")]
    pub membership: Vec<u8>,
    /// Its members.
    #[n(1)]
    pub members: Vec<ReplicaId>,
}

/// See [`Op::PutZone`](super::Op::PutZone). Policy alone: it moves where reads and writes of a zone are cheap, and never what they give.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct PutZone {
    /// The zone: a literal prefix of `bucket/key`; empty: everything.
    #[n(0)]
    pub zone: String,
    /// Who is to hold its lease.
    #[n(1)]
    pub holders: Holders,
    /// Who coordinates its writes, as long as it can be reached; `None`: whoever is asked.
    #[n(2)]
    pub home: Option<ReplicaId>,
}

impl PutZone {
    /// Whether it says no more than what holds of every zone of which nothing is said.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.holders == Holders::Nobody && self.home.is_none()
    }
}

/// Who is to hold the lease of a zone.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub enum Holders {
    /// Nobody: reads ask a quorum, and writes wait for nobody's lease.
    #[default]
    #[n(0)]
    Nobody,
    /// Every member of the group.
    #[n(1)]
    Everyone,
    /// Those of these that are members, in rising order.
    #[n(2)]
    These(#[n(0)] Vec<ReplicaId>),
}

impl Holders {
    /// Whether a member is to hold it.
    #[must_use]
    pub fn has(&self, replica: ReplicaId) -> bool {
        match self {
            Self::Nobody => false,
            Self::Everyone => true,
            Self::These(these) => these.binary_search(&replica).is_ok(),
        }
    }
}
