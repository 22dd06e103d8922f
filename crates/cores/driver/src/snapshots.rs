//! Decides when to fetch the state of another member, and whether to install the state that arrives.

use std::collections::BTreeSet;

use types::Timestamp;

use crate::context::Context;
use crate::effect::{Effect, Observation};
use crate::frame::Frame;
use crate::mutant::CatchUpMutant;
use crate::peers::Peers;
use crate::replay::Transfer;

/// The cuts that are remembered. Beyond that, the lowest ones and the highest one are kept.
const WANTED_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Snapshots {
    /// The cuts at or above which a state is needed. The core of an old epoch may need less than that of the next one,
    /// and the latter asks only once.
    wanted: BTreeSet<Timestamp>,
    is_fetching: bool,
    due_ns: u64,
    /// Since when a state is wanted.
    wanted_ns: u64,
    /// Whether the running fetch has made progress that the other members have not been told of, and when to tell them.
    pub(crate) has_progressed: bool,
    report_due_ns: u64,
}

impl Snapshots {
    pub(crate) fn is_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    pub(crate) fn transfer(&self) -> Transfer {
        match (self.is_fetching, self.is_wanted()) {
            (true, _) => Transfer::Running,
            (false, true) => Transfer::Wanted,
            (false, false) => Transfer::Unneeded,
        }
    }

    /// The core needs a state at `cut` or later.
    pub(crate) fn want<W, R>(&mut self, context: &mut Context<W, R>, cut: Timestamp) {
        if !self.is_wanted() {
            self.wanted_ns = context.now.mono_ns;
            context.observe(Observation::SnapshotNeeded { cut });
        }
        self.wanted.insert(cut);
        if let Some(surplus) = self.wanted.iter().rev().nth(1).copied().filter(|_| self.wanted.len() > WANTED_MAX) {
            self.wanted.remove(&surplus);
        }
    }

    /// Starts a fetch if the state at `local` is too old, and a fetch is due and not running.
    pub(crate) fn fetch<W, R>(
        &mut self,
        context: &mut Context<W, R>,
        peers: &Peers,
        local: Timestamp,
        is_replaying: bool,
    ) {
        self.wanted.retain(|cut| *cut > local);
        if !self.is_wanted() || self.awaits_replay(context, peers, is_replaying) {
            return;
        }
        // A core that has not started ignores a snapshot, and would later execute the commands in it a second time.
        let may_fetch = context.is_started && !self.is_fetching && context.now.mono_ns >= self.due_ns;
        let Some(&cut) = self.wanted.first().filter(|_| may_fetch) else { return };
        let peers = peers.linked();
        if !peers.is_empty() {
            self.is_fetching = true;
            context.emit(Effect::FetchSnapshot { cut, peers });
        }
    }

    /// Whether the journals may still bring the state that is wanted. A peer that has forgotten the votes on a command
    /// says so even if it has kept the records, and that response can arrive before the replay begins.
    fn awaits_replay<W, R>(&self, context: &Context<W, R>, peers: &Peers, is_replaying: bool) -> bool {
        let may_replay = context.resumes_journals(context.membership.epoch)
            && context.consensus.is_current()
            && !peers.is_any_trimmed()
            && !context.mutates(CatchUpMutant::FetchesDuringReplay);
        may_replay && (is_replaying || context.now.mono_ns < self.wanted_ns + context.timers.replay_stall_ns)
    }

    /// Tells the other members that this replica makes progress, so that they keep the records that it needs next.
    pub(crate) fn report<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers, is_replaying: bool) {
        let has_progressed = self.has_progressed || is_replaying;
        let may_report = has_progressed && context.resumes_journals(context.membership.epoch);
        if may_report && context.is_due(&mut self.report_due_ns, context.timers.notice_ns) {
            self.has_progressed = false;
            for member in context.membership.members.clone() {
                peers.send(context, member, Frame::CatchingUp);
            }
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
