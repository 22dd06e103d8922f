//! Reads of a schedule, with leases and without.

use bytes::Bytes;
use dace::{Zone, Zones};
use types::SlotSet;
use types::command::BodyInFlight;

use super::world::{Applied, World};

/// What hides the zone in a request.
pub(super) const SALT: [u8; 32] = [9; 32];

/// The zone that is leased: everything.
pub(super) fn zone() -> Zone {
    Zone(Bytes::new())
}

/// Each slot holds one key. A payload begins with the mask of the keys that it writes, and a zone that is not empty is such a mask.
pub(super) struct OneKeyPerSlot;

impl Zones for OneKeyPerSlot {
    fn touches(&self, payload: &[u8], zone: &Zone) -> bool {
        payload.first().zip(zone.0.first()).is_none_or(|(written, keys)| written & keys != 0)
    }

    fn body_in_flight(&self, payload: &[u8]) -> Option<BodyInFlight> {
        super::bodies::in_flight(payload)
    }
}

/// The mask of the keys in some slots.
pub(super) fn keys_of(slots: &SlotSet) -> u8 {
    match slots {
        SlotSet::All => u8::MAX,
        SlotSet::Some(slots) => slots.iter().fold(0, |mask, slot| mask | 1 << slot.0),
    }
}

impl World {
    pub(super) fn list(&mut self, at: usize, slots: &SlotSet) -> Applied {
        let node = &mut self.nodes[at];
        let (now, keys) = (node.now, Zone(vec![keys_of(slots)].into()));
        let Ok(read) = node.core().handle_listing(now, &keys) else { return Ok(false) };
        node.reads.insert(read, slots.clone());
        self.judge.read_begun(at, read);
        self.drain(at)?;
        Ok(true)
    }

    pub(super) fn get(&mut self, at: usize, slots: &SlotSet) -> Applied {
        let node = &mut self.nodes[at];
        let now = node.now;
        let Ok(read) = node.core().handle_read(now, slots.clone()) else { return Ok(false) };
        node.reads.insert(read, slots.clone());
        self.judge.read_begun(at, read);
        self.drain(at)?;
        Ok(true)
    }

    pub(super) fn want(&mut self, at: usize) -> Applied {
        (self.has_leases, self.drifts) = (true, true);
        let node = &mut self.nodes[at];
        let now = node.now;
        node.core().want_lease(now, &zone(), SALT).expect("one zone is not too many");
        self.drain(at)?;
        Ok(true)
    }

    pub(super) fn unwant(&mut self, at: usize) -> Applied {
        let node = &mut self.nodes[at];
        let now = node.now;
        node.core().drop_lease(now, &zone());
        self.drain(at)?;
        Ok(true)
    }

    pub(super) fn leased(&mut self, at: usize, slots: &SlotSet) -> Applied {
        let node = &mut self.nodes[at];
        let now = node.now;
        let Ok(read) = node.core().handle_leased_read(now, &zone(), slots.clone()) else { return Ok(false) };
        node.reads.insert(read, slots.clone());
        self.judge.read_begun(at, read);
        self.drain(at)?;
        Ok(true)
    }
}
