//! A body that travels beside its command (`docs/internals/consensus.md`, "Bodies in flight").

use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode};

use super::Command;
use crate::object::PlacementId;
use crate::{ReplicaId, Timestamp};

/// The number of the field [`Command::in_flight`]. Absent fields at the end of a command are left out, and others are null.
const FIELD: u64 = 8;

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
        let mut decoder = Decoder::new(command);
        // The error for another type would allocate.
        if decoder.datatype().ok()? != Type::Array || decoder.array().ok()?? <= FIELD {
            return None;
        }
        for _ in 0..FIELD {
            decoder.skip().ok()?;
        }
        if decoder.datatype().ok()? == Type::Null {
            return None;
        }
        Command::from_bytes(command).ok()?.in_flight.map(|body| *body)
    }
}
