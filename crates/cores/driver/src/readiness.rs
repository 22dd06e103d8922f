//! Whether this replica accepts requests. It does once it reaches a quorum and has executed every write that was
//! acknowledged while it was away. Before that, a request would wait here while another member could serve it at once.
//! For the same reason it stops accepting them while it lags, or needs a state transfer.

use types::Epoch;

use crate::context::Context;
use crate::effect::Effect;
use crate::health::Health;
use crate::lag::LagMutant;
use crate::peers::Peers;

/// Whether a replica accepts requests, and if not, why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Readiness {
    /// It is the only member and has the whole state, so reads need no quorum.
    Alone,
    /// It is not a member of the newest epoch.
    NotMember,
    /// It reaches too few members.
    NoQuorum {
        /// The members that it reaches, itself included.
        reachable: usize,
        /// All members.
        members: usize,
        /// The members that it must reach.
        needed: usize,
    },
    /// It has not passed the rollback check, or the first record of this process is not durable yet.
    Opening,
    /// It needs the state of another member, or is fetching it.
    NeedsState,
    /// It is too far behind in the journals of its peers to vote in time, or was so a moment ago.
    Lagging,
    /// Its state lacks acknowledged writes.
    CatchingUp,
    /// It accepts requests.
    Ready,
}

impl Readiness {
    /// Whether requests are accepted.
    #[must_use]
    pub fn is_ready(self) -> bool {
        matches!(self, Self::Alone | Self::Ready)
    }
}

/// What request handlers need to know to accept, delay or reject a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Availability {
    /// The current readiness.
    pub readiness: Readiness,
    /// When the quorum was last lost, on the monotonic clock.
    pub quorum_lost_ns: Option<u64>,
}

/// Derives the [`Readiness`].
pub(crate) struct Tracker {
    pub(crate) is_alone: bool,
    reachable: usize,
    quorum_lost_ns: Option<u64>,
    /// Whether the core has run in this process. Requests wait while a later epoch opens.
    has_opened: bool,
    is_caught_up: bool,
    /// Since when the core has waited for a state.
    state_wanted_ns: Option<u64>,
    needs_state: bool,
    is_lagging: bool,
    /// The quorum read whose completion proves that this replica has caught up.
    catch_up: Option<(Epoch, u64)>,
    published: Option<Availability>,
    pub(crate) mutant: Option<LagMutant>,
}

impl Tracker {
    pub(crate) fn new(is_alone: bool) -> Self {
        Self {
            is_alone,
            reachable: 1,
            quorum_lost_ns: None,
            has_opened: false,
            is_caught_up: false,
            state_wanted_ns: None,
            needs_state: false,
            is_lagging: false,
            catch_up: None,
            published: None,
            mutant: None,
        }
    }

    pub(crate) fn readiness<W, R>(&self, context: &Context<W, R>, is_founded: bool) -> Readiness {
        let (members, needed) = (context.membership.members.len(), context.membership.recovery_size());
        if self.is_alone {
            Readiness::Alone
        } else if !context.is_member() {
            Readiness::NotMember
        } else if self.reachable < needed {
            Readiness::NoQuorum { reachable: self.reachable, members, needed }
        } else if !self.has_opened {
            Readiness::Opening
        } else if self.needs_state {
            Readiness::NeedsState
        } else if self.is_lagging {
            Readiness::Lagging
        } else if !is_founded || !self.is_caught_up {
            Readiness::CatchingUp
        } else {
            Readiness::Ready
        }
    }

    /// Emits the availability if it has changed.
    pub(crate) fn publish<W, R>(&mut self, context: &mut Context<W, R>, is_founded: bool) {
        let current =
            Availability { readiness: self.readiness(context, is_founded), quorum_lost_ns: self.quorum_lost_ns };
        if self.published.replace(current) != Some(current) {
            context.emit(Effect::Availability(current));
        }
    }

    /// Counts the reachable members again, after a suspicion or the membership has changed.
    pub(crate) fn recount<W, R>(&mut self, context: &Context<W, R>, peers: &Peers) {
        let reachable = peers.count(context.replica, &context.membership, Health::is_reachable);
        let needed = context.membership.recovery_size();
        if reachable < needed && self.reachable >= needed {
            self.quorum_lost_ns = Some(context.now.mono_ns);
        }
        self.reachable = reachable;
        self.is_alone &= context.membership.members == [context.replica];
    }

    /// Notes whether the core waits for a state, and whether this replica lags.
    pub(crate) fn set_behind<W, R>(&mut self, context: &Context<W, R>, wants_state: bool, is_lagging: bool) {
        let now_ns = context.now.mono_ns;
        self.state_wanted_ns = wants_state.then(|| self.state_wanted_ns.unwrap_or(now_ns));
        // A replica that is only a moment behind a peer's checkpoint wants a state too, and then gets there by the journals.
        let grace_ns = if self.mutant == Some(LagMutant::NoTransferGrace) { 0 } else { context.timers.grace_ns };
        let is_lasting = self.state_wanted_ns.is_some_and(|since_ns| now_ns >= since_ns + grace_ns);
        self.needs_state = is_lasting && self.mutant != Some(LagMutant::ReadyDuringTransfer);
        self.is_lagging = is_lagging;
    }

    /// Begins to catch up where needed: after a start, after being behind, and after the quorum was lost for more than a moment.
    pub(crate) fn advance<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers) {
        let consensus = &context.consensus;
        if !self.has_opened {
            let newest = consensus.epochs().last().and_then(|newest| consensus.core(newest.epoch));
            self.has_opened = newest.is_some_and(|core| core.status().phase == dace::Phase::Running);
        }
        // The sole member of an epoch may read without a quorum only once it has the state of the previous epoch.
        self.is_alone = self.is_alone || (context.membership.members == [context.replica] && consensus.is_current());
        let needed = context.membership.recovery_size();
        if self.is_alone {
            self.is_caught_up = true;
        } else if (self.needs_state || self.is_lagging) && self.mutant != Some(LagMutant::SkipsCatchUp) {
            // Lag also ends when its writer dies, and a fetched state is as old as its transfer was long.
            self.fall_behind();
        } else if self.reachable < needed && context.is_member() {
            // Overloaded members are late again and again. Little is missed in such a moment, and catching up after each
            // one would keep this replica unavailable for as long as the load lasts.
            let is_linked = peers.count(context.replica, &context.membership, |health| health.has_link) >= needed;
            let is_recent = self.quorum_lost_ns.is_some_and(|at| context.now.mono_ns < at + context.timers.grace_ns);
            if !(is_linked && is_recent) {
                self.fall_behind();
            }
        } else if !self.is_caught_up && self.catch_up.is_none() {
            // The core refuses while an epoch opens. The next turn tries again.
            self.catch_up = context.consensus.handle_catch_up(context.now).ok();
        }
    }

    /// This replica may have missed writes, so it must catch up again.
    pub(crate) fn fall_behind(&mut self) {
        self.is_caught_up = false;
        self.catch_up = None;
    }

    /// A read has completed. Returns whether it is the catch-up read.
    pub(crate) fn read_ready(&mut self, read: (Epoch, u64)) -> bool {
        let is_own = self.forget_read(read);
        self.is_caught_up |= is_own;
        is_own
    }

    /// A read will not complete. Returns whether it is the catch-up read, which the next turn begins again.
    pub(crate) fn forget_read(&mut self, read: (Epoch, u64)) -> bool {
        self.catch_up.take_if(|own| *own == read).is_some()
    }

    pub(crate) fn close_epoch(&mut self, epoch: Epoch) {
        self.catch_up.take_if(|(of, _)| *of == epoch);
    }
}
