//! What background repair has to list in the external vaults. It takes every other body to be where its placement says.
//!
//! That holds for a new body unless its writer says otherwise ([`Survey::distrust`]), and stays so unless the vault loses
//! a piece. Each pass samples a piece, and the scrub lists and reads all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use types::Epoch;
use types::object::PlacementId;

use crate::upkeep::listings::BodySet;

/// The listings that one member owes.
pub struct Survey {
    /// Bodies that are, or may be, elsewhere than their placement says.
    pub unsettled: BodySet,
    /// By vault, the first bytes of IDs whose listing failed. They are listed when the vault works again.
    missed: BTreeMap<String, BTreeSet<u8>>,
    /// When the last pass took the new bodies, and under which epoch and generation of the rules.
    pub last: Option<(Instant, Epoch, u64)>,
    /// When the vaults were last sampled.
    sampled_at: Option<Instant>,
    /// Until then, commands of this member may name bodies that are not where their placement says.
    distrusted_until: Instant,
}

impl Default for Survey {
    /// A member that has just started does not know what it wrote before.
    fn default() -> Self {
        Self {
            unsettled: BodySet::default(),
            missed: BTreeMap::new(),
            last: None,
            sampled_at: None,
            distrusted_until: Instant::now(),
        }
    }
}

impl Survey {
    /// Makes repair list the bodies that gain a reference within this time.
    pub fn distrust(&mut self, within: Duration) {
        self.distrusted_until = self.distrusted_until.max(Instant::now() + within);
    }

    /// For how long every body that this member's commands named has been where its placement says.
    pub fn trusted_for(&self) -> Duration {
        self.distrusted_until.elapsed()
    }

    /// Whether a pass should sample the vaults. A link that flaps causes many passes, and those must not each cost requests.
    pub fn begin_sample(&mut self, interval: Duration) -> bool {
        let is_due = self.sampled_at.is_none_or(|at| at.elapsed() >= interval / 2);
        if is_due {
            self.sampled_at = Some(Instant::now());
        }
        is_due
    }

    /// Records listings that have failed.
    pub fn note_missed(&mut self, vault: &str, prefixes: impl IntoIterator<Item = u8>) {
        self.missed.entry(vault.to_owned()).or_default().extend(prefixes);
    }

    /// The first bytes under which [`Survey::take`] would return something.
    pub fn pending(&self, works: impl Fn(&str) -> bool) -> BTreeSet<u8> {
        let missed = self.missed.iter().filter(|(vault, _)| works(vault)).flat_map(|(_, prefixes)| prefixes);
        self.unsettled
            .bodies
            .iter()
            .map(|body| body.0[0])
            .chain(self.unsettled.prefixes.iter().chain(missed).copied())
            .collect()
    }

    /// Removes and returns what has to be listed in a range of first bytes. `works` is `None` for a vault that is gone.
    pub fn take(&mut self, range: &RangeInclusive<u8>, works: impl Fn(&str) -> Option<bool>) -> BodySet {
        self.missed.retain(|vault, prefixes| {
            if works(vault) == Some(true) {
                self.unsettled.prefixes.append(prefixes);
            }
            works(vault) == Some(false)
        });
        let ids = PlacementId(id_bytes(*range.start(), 0))..=PlacementId(id_bytes(*range.end(), u8::MAX));
        BodySet {
            bodies: self.unsettled.bodies.extract_if(ids, |_| true).collect(),
            prefixes: self.unsettled.prefixes.extract_if(range.clone(), |_| true).collect(),
        }
    }
}

fn id_bytes(prefix: u8, rest: u8) -> [u8; 16] {
    std::array::from_fn(|at| if at == 0 { prefix } else { rest })
}
