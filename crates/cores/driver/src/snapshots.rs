//! Decides when to fetch the state of another member, and whether to install the state that arrives.

use std::collections::BTreeSet;

use types::Timestamp;

use crate::context::Context;
use crate::effect::{Effect, Observation};
use crate::peers::Peers;

/// The cuts that are remembered. Beyond that, the lowest ones and the highest one are kept.
const WANTED_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Snapshots {
    /// The cuts at or above which a state is needed. The core of an old epoch may need less than that of the next one,
    /// and the latter asks only once.
    wanted: BTreeSet<Timestamp>,
    is_fetching: bool,
    due_ns: u64,
}

impl Snapshots {
    pub(crate) fn is_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// The core needs a state at `cut` or later.
    pub(crate) fn want<W, R>(&mut self, context: &mut Context<W, R>, cut: Timestamp) {
        if !self.is_wanted() {
            context.observe(Observation::SnapshotNeeded { cut });
        }
        self.wanted.insert(cut);
        if let Some(surplus) = self.wanted.iter().rev().nth(1).copied().filter(|_| self.wanted.len() > WANTED_MAX) {
            self.wanted.remove(&surplus);
        }
    }

    /// Starts a fetch if the state at `local` is too old, and a fetch is due and not running.
    pub(crate) fn fetch<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers, local: Timestamp) {
        self.wanted.retain(|cut| *cut > local);
        // A core that has not started ignores a snapshot, and would later execute the commands in it a second time.
        let may_fetch = context.is_started && !self.is_fetching && context.now.mono_ns >= self.due_ns;
        let Some(&cut) = self.wanted.first().filter(|_| may_fetch) else { return };
        let peers = peers.linked();
        if !peers.is_empty() {
            self.is_fetching = true;
            context.emit(Effect::FetchSnapshot { cut, peers });
        }
    }

    /// A fetch ended with a state at `fetched`, or with none. Returns whether to install it over the state at `local`.
    pub(crate) fn fetched<W, R>(
        &mut self,
        context: &Context<W, R>,
        fetched: Option<Timestamp>,
        local: Timestamp,
    ) -> bool {
        self.is_fetching = false;
        self.due_ns = context.now.mono_ns + context.timers.snapshot_ns;
        let Some(cut) = fetched else { return false };
        self.wanted.extract_if(..=cut, |_| true).count() > 0 && cut > local
    }
}
