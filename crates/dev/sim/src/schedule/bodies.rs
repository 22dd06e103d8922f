//! Bodies in flight in a schedule. Each slot has one body. The payload of a put is the mask of its key, its deadline, and
//! one byte for each holder.

use types::command::BodyInFlight;
use types::limits::BODY_WAIT_NS;
use types::object::PlacementId;
use types::{ReplicaId, Slot, SlotSet, Timestamp};

use super::check::Place;
use super::reads::keys_of;
use super::world::{Applied, World};
use crate::group::check::{Checked, ensure};

/// The body in flight that a payload names.
pub(super) fn in_flight(payload: &[u8]) -> Option<BodyInFlight> {
    let (key, rest) = payload.split_first()?;
    let (deadline, holders) = rest.split_first_chunk()?;
    Some(BodyInFlight {
        body: PlacementId([*key; 16]),
        deadline: Timestamp(u64::from_be_bytes(*deadline)),
        holders: holders.iter().map(|holder| ReplicaId(u32::from(*holder) + 1)).collect(),
    })
}

impl World {
    pub(super) fn put(&mut self, at: usize, slot: Slot, others: &[usize]) -> Applied {
        let slots = SlotSet::of(vec![slot]);
        let mut payload = vec![keys_of(&slots)];
        payload.extend((self.nodes[at].now.wall_ns + BODY_WAIT_NS).to_be_bytes());
        payload.extend(others.iter().chain([&at]).filter_map(|holder| u8::try_from(*holder).ok()));
        self.submit(at, &slots, &payload)
    }

    pub(super) fn store_body(&mut self, at: usize, slot: Slot) -> Applied {
        let body = PlacementId([keys_of(&SlotSet::of(vec![slot])); 16]);
        let node = &mut self.nodes[at];
        let now = node.now;
        node.bodies.insert(body);
        node.core().handle_body(now, body);
        self.drain(at)?;
        Ok(true)
    }

    /// A command that is executed within its deadline must have its body on a majority.
    pub(super) fn check_body(&mut self, (timestamp, id): Place, payload: &[u8]) -> Checked {
        let Some(BodyInFlight { body, deadline, .. }) = in_flight(payload) else { return Ok(()) };
        self.is_in_time.insert(id, timestamp <= deadline);
        let stored = self.nodes.iter().filter(|node| node.bodies.contains(&body)).count();
        ensure(timestamp > deadline || stored > self.nodes.len() / 2, "body", || {
            format!("{id} is executed within its deadline while {stored} replicas have its body")
        })
    }
}
