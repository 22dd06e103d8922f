//! A body that travels beside its command (`docs/consensus.md`, "Bodies in flight").

use minicbor::{Decode, Encode};

use super::Command;
use crate::object::PlacementId;
use crate::{ReplicaId, Timestamp};

/// The first byte of an encoded command that has [`Command::in_flight`]: an array of eight fields. Absent fields at the end are
/// left out, so other commands are shorter.
const EIGHT_FIELDS: u8 = 0x88;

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
        if command.first() != Some(&EIGHT_FIELDS) {
            return None;
        }
        Command::from_bytes(command).ok()?.in_flight.map(|body| *body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Op;
    use crate::command::{ForwardId, PutObject};

    /// Fails when `Command` gains a field, which [`BodyInFlight::of`] must then allow for.
    #[test]
    fn it_is_found_in_an_encoded_command_whatever_the_other_fields_are() {
        let body = BodyInFlight { body: PlacementId([3; 16]), deadline: Timestamp(9), holders: vec![ReplicaId(1)] };
        for forwarded in [None, Some(ForwardId { sent: Timestamp(1), nonce: [2; 16] })] {
            for in_flight in [None, Some(body.clone())] {
                let command = Command {
                    salt: [0; 32],
                    principal: String::new(),
                    request: None,
                    op: Op::PutObject(PutObject::default()),
                    logic: 8,
                    judged: Vec::new(),
                    forwarded,
                    in_flight: in_flight.clone().map(Box::new),
                };
                assert_eq!(BodyInFlight::of(&command.to_bytes().unwrap()), in_flight);
            }
        }
    }
}
