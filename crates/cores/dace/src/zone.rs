//! The keys that a lease or a listing covers, and the commands that touch them.

use std::sync::Arc;

use bytes::Bytes;
use types::command::BodyInFlight;
use types::journal::{RANGE_SET, RENEWAL, body_hash};
use types::{CommandId, SlotSet};

use crate::command::Known;
use crate::core::Core;
use crate::mutant::Mutant;
use crate::reconfig::is_reconfig;

/// The keys that a lease covers: one key range or a set of them, as the driver writes it. The core compares zones only
/// through [`Zones`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Zone(pub Bytes);

impl Zone {
    /// The short body that renews the lease of a set of key ranges. `None` for a single range, which older cluster versions
    /// must be able to read.
    pub(crate) fn renewal(&self) -> Option<Bytes> {
        self.0.starts_with(&[RANGE_SET]).then(|| [&[RENEWAL][..], &body_hash(&[0; 32], &self.0)].concat().into())
    }
}

/// Says which zones a command touches. Equal at all replicas.
pub trait Zones: Send + Sync {
    /// The part of a payload (behind its slots) that [`Zones::touches`] needs. The core asks once per command, however
    /// many leases and listings it compares the command with.
    fn summarize(&self, payload: &[u8]) -> Vec<u8> {
        payload.to_vec()
    }

    /// Whether the command with this summary writes in `zone`. Every command is in the empty zone.
    fn touches(&self, summary: &[u8], zone: &Zone) -> bool;

    /// Whether the `*` command with this payload changes nothing, so that no read has to wait for it.
    fn is_barrier(&self, _payload: &[u8]) -> bool {
        false
    }

    /// The body in flight that the command with this payload names.
    fn body_in_flight(&self, payload: &[u8]) -> Option<BodyInFlight> {
        BodyInFlight::of(payload)
    }
}

/// Every command is in every zone: right, and slow.
struct Everywhere;

impl Zones for Everywhere {
    fn touches(&self, _: &[u8], _: &Zone) -> bool {
        true
    }
}

pub(crate) fn everywhere() -> Arc<dyn Zones> {
    Arc::new(Everywhere)
}

impl Core {
    /// The [summary](Zones::summarize) of a command; `None` if it touches all slots, or if its keys are not known.
    #[must_use]
    pub fn summary_of(&self, id: CommandId) -> Option<&[u8]> {
        self.summary(self.commands.at(id)?)
    }

    fn summary<'a>(&self, known: &'a Known) -> Option<&'a [u8]> {
        let payload = known.payload.as_ref().filter(|payload| *payload.slots != SlotSet::All)?;
        let at = slots_len(&payload.body)?;
        Some(&known.summary.get_or_init(|| self.zones.summarize(&payload.body[at..]).into())[..])
    }

    /// Whether a known command touches a zone. One whose keys are not known may touch any.
    pub(crate) fn touches(&self, known: &Known, zone: &Zone) -> bool {
        let Some(payload) = &known.payload else { return true };
        if self.mutates(Mutant::ReconfigInNoZone) && is_reconfig(&payload.body) {
            return false;
        }
        zone.0.is_empty() || self.summary(known).is_none_or(|summary| self.zones.touches(summary, zone))
    }

    /// Whether a command may change a key with the prefix `keys`. A barrier does not: if barriers spoiled other
    /// listings, those would become barriers in turn.
    pub(crate) fn may_change(&self, id: CommandId, keys: &Zone) -> bool {
        let Some(known) = self.commands.at(id) else { return true };
        let is_barrier = known.payload.as_ref().is_some_and(|payload| {
            let command = slots_len(&payload.body).map(|at| &payload.body[at..]);
            *payload.slots == SlotSet::All && command.is_some_and(|command| self.zones.is_barrier(command))
        });
        !is_barrier && self.touches(known, keys)
    }
}

/// Bytes of the slots at the head of a proposal body.
pub(crate) fn slots_len(body: &[u8]) -> Option<usize> {
    let count = u16::from_be_bytes(*body.first_chunk::<2>()?);
    let len = if count >= u16::MAX - 1 { 2 } else { 2 + 2 * usize::from(count) };
    (len <= body.len()).then_some(len)
}
