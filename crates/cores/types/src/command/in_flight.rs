//! A body that travels beside its command (`docs/consensus.md`, "Bodies in flight").

use minicbor::{Decode, Encode};

use super::Command;
use crate::object::PlacementId;
use crate::{ReplicaId, Timestamp};

/// The first byte of an encoded command that has [`Command::in_flight`]: an array of nine fields. Absent fields at the end are
/// left out, so other commands are shorter.
const NINE_FIELDS: u8 = 0x89;

/// The body that a command names, if its copies were still being written when the command was proposed.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct BodyInFlight {
    /// The body. It has one chunk.
    #[n(0)]
    pub body: PlacementId,
    /// A member attaches the command at or below this timestamp only if it has stored the body. If the command is decided
    /// above it, it is refused.
    #[n(1)]
    pub deadline: Timestamp,
    /// The members that the body was sent to, including the coordinator. They form the command's quorum.
    #[n(2)]
    pub holders: Vec<ReplicaId>,
}

impl BodyInFlight {
    /// Reads it from an encoded command. Commands without one are not decoded.
    #[must_use]
    pub fn of(command: &[u8]) -> Option<Self> {
        if command.first() != Some(&NINE_FIELDS) {
            return None;
        }
        Command::from_bytes(command).ok()?.in_flight.map(|body| *body)
    }
}
