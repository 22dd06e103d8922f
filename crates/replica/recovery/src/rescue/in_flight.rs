//! Decides whether a command that was proposed beside its body takes effect in a rescue.
//!
//! A rescue may execute a command at another timestamp than the lost members did, so the deadline alone cannot say that.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ::bodies::chunk::WireChunk;
use store::vault::Vault;
use types::command::BodyInFlight;
use types::{ReplicaId, Timestamp};

use super::proposals::{Proposal, Proposals};
use crate::verify::Chunks;

/// What becomes of a command whose body was in flight.
#[derive(Clone, Copy)]
pub(super) struct Verdict {
    pub(super) is_in_time: bool,
    /// The survivor's records show what the group did with it.
    pub(super) is_certain: bool,
}

/// What the survivor has: its own number, and the vaults of all surviving members.
pub(super) struct Evidence {
    own: ReplicaId,
    vaults: Vec<Vault>,
    reader: Option<Chunks>,
    /// Why the bodies of writes that were left out could not be read.
    pub(super) unreadable: BTreeSet<String>,
}

impl Evidence {
    /// A vault that cannot be opened has no bodies here, and ends the rescue later, when the bodies are gathered.
    pub(super) fn new(own: ReplicaId, vaults: &[PathBuf]) -> Self {
        let vaults: Vec<Vault> = vaults.iter().filter_map(|path| Vault::existing(path).ok()).collect();
        let reader = vaults.first().and_then(|vault| Chunks::new(vault.clone()).ok());
        Self { own, vaults, reader, unreadable: BTreeSet::new() }
    }

    /// The verdict on a command that the survivor has attached at `attached`, without a recorded decision.
    pub(super) fn weigh(
        &mut self,
        proposals: &Proposals,
        (proposal, in_flight): (&Proposal, &BodyInFlight),
        attached: Timestamp,
    ) -> Verdict {
        if proposals.is_repeated(proposal) {
            return Verdict { is_in_time: false, is_certain: true };
        }
        // The holders are the command's quorum. A late ack of one of them makes it late, unless others have decided it.
        let is_holder = in_flight.holders.contains(&self.own);
        let is_late = is_holder && attached > in_flight.deadline;
        // Without its body, the write would replace an intact object with one that nobody can read.
        let is_in_time = !is_late && self.has_body(proposal);
        // The ack of any other member says nothing about the outcome.
        Verdict { is_in_time, is_certain: is_in_time && is_holder }
    }

    fn has_body(&mut self, proposal: &Proposal) -> bool {
        let Some(reader) = &self.reader else { return false };
        let mut chunks = proposal.bodies.iter().flat_map(WireChunk::all_of);
        let Some(chunk) = chunks.find(|chunk| reader.read_from(&self.vaults, *chunk).is_none()) else { return true };
        self.unreadable.extend(reader.read_failure(&self.vaults, chunk).map(|error| error.to_string()));
        self.unreadable.extend(self.vaults.iter().filter_map(Vault::outage));
        false
    }
}
