//! Decides whether a command that was proposed beside its body takes effect in a rescue.
//!
//! A rescue may execute a command at another timestamp than the lost members did, so the deadline alone cannot say that.

use std::collections::HashSet;
use std::path::PathBuf;

use store::vault::Vault;
use types::Timestamp;
use types::command::BodyInFlight;
use types::object::PlacementId;

use crate::verify::Chunks;

/// The copies in the vaults of the survivors, which are listed at the first need.
pub(super) struct Copies {
    vaults: Vec<PathBuf>,
    listed: Option<HashSet<PlacementId>>,
}

impl Copies {
    pub(super) fn new(vaults: Vec<PathBuf>) -> Self {
        Self { vaults, listed: None }
    }

    /// A recorded decision holds. Without one the write may have been acknowledged, so it takes effect if a survivor has its body.
    /// Otherwise it would replace an intact object with one that nobody can read.
    pub(super) fn is_in_time(&mut self, in_flight: &BodyInFlight, decided: Option<Timestamp>) -> bool {
        if let Some(decided) = decided {
            return decided <= in_flight.deadline;
        }
        // A vault that cannot be listed ends the rescue later, when the bodies are gathered.
        let list = |path: &PathBuf| Chunks::new(Vault::existing(path).ok()?).ok()?.list().ok();
        let all = || self.vaults.iter().filter_map(list).flatten().map(|name| name.placement).collect();
        self.listed.get_or_insert_with(all).contains(&in_flight.body)
    }
}
