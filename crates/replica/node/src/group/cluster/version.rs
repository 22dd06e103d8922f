//! The cluster version by which a group executes.
//!
//! A single member executes whatever its build knows, with one exception. The root delivers nothing to a group with a lower
//! version, so a new build of its only member would cut off every group that is not upgraded yet.

use std::sync::atomic::Ordering;

use catalog::{LOGIC_VERSION, groups};

use super::Cluster;

impl Cluster {
    /// May read the state, so do not call it during another read.
    pub(crate) fn logic(&self) -> u32 {
        let membership = self.members.current();
        if membership.members != [self.replica] || membership.logic == LOGIC_VERSION {
            return membership.logic;
        }
        if !self.is_root() || !self.has_groups() || self.common_version.load(Ordering::Relaxed) == LOGIC_VERSION {
            return LOGIC_VERSION;
        }
        let common = self.version_of_groups();
        self.common_version.fetch_max(common, Ordering::Relaxed).max(common).max(membership.logic)
    }

    /// The lowest version that a group has reported. In doubt it is the newest, which only withholds deliveries.
    fn version_of_groups(&self) -> u32 {
        // A restore executes commands of its own build: it begins a quarantine, a generation, or both.
        if self.is_quarantined() {
            return LOGIC_VERSION;
        }
        let older = self.state.read_shared(|rows| groups::groups_below(rows, LOGIC_VERSION)).unwrap_or_default();
        let reported = older.iter().filter(|row| row.logic > 0 && row.outbox.term.generation.is_none());
        reported.map(|row| row.logic).min().unwrap_or(LOGIC_VERSION)
    }
}
