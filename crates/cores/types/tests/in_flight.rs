//! The encoding of a body in flight.

use types::command::{BodyInFlight, ForwardId, PutObject};
use types::object::PlacementId;
use types::{Command, Op, ReplicaId, Timestamp};

/// Fails when `Command` gains a field, which `BodyInFlight::of` must then allow for.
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
                deadline: forwarded.map(|id| id.sent),
                accepted: forwarded.map(|id| id.sent),
                in_flight: in_flight.clone().map(Box::new),
            };
            assert_eq!(BodyInFlight::of(&command.to_bytes().unwrap()), in_flight);
        }
    }
}
