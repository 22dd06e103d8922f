//! The driver's inputs that concern catching up: retained journals and state transfers.

use dace::{PeerBase, Stored};
use types::{Epoch, Now, Timestamp};

use super::Driver;
use super::outputs::Progress;
use crate::lag::{Lag, LagMutant};
use crate::mutant::CatchUpMutant;
use crate::replay::{Replays, Transfer};

impl<W, R> Driver<W, R> {
    /// The earlier bases that recovery has found in the journal of an epoch, oldest first. Call it before any other input.
    pub fn restore_bases(&mut self, epoch: Epoch, bases: impl IntoIterator<Item = PeerBase>) {
        if let Some(journal) = self.journals.by_epoch.get_mut(&epoch) {
            bases.into_iter().for_each(|base| journal.bases.push(base));
        }
    }

    /// The running [`crate::Effect::FetchSnapshot`] has made progress. May be called between two effects.
    pub fn handle_fetch_progress(&mut self) {
        self.snapshots.has_progressed = true;
    }

    /// An [`Effect::FetchSnapshot`](crate::Effect::FetchSnapshot) ended with a state at `cut`, or with none. If this returns
    /// true, make that state durable in place of the local one and call [`Driver::handle_installed`], before any other input.
    #[must_use]
    pub fn handle_fetched(&mut self, now: Now, cut: Option<Timestamp>) -> bool {
        self.context.now = now;
        Replays::resume_earlier_epochs(&self.context, &mut self.peers);
        self.snapshots.fetched(&self.context, cut, self.progress.cut)
    }

    /// A snapshot has replaced the state. Committed commands above its cut are executed again.
    pub fn handle_installed(&mut self, now: Now, stored: &Stored) {
        self.context.now = now;
        self.progress = Progress::new(stored.cut, stored.cut);
        self.zones_changed = true;
        self.peers.forget_trimmed();
        Replays::restart(&mut self.context, &mut self.peers);
        self.context.consensus.handle_snapshot(now, stored);
        self.advance_membership(&stored.membership);
    }

    /// Whether peers replay old records to this replica, and that makes progress.
    #[must_use]
    pub fn is_replaying(&self) -> bool {
        self.replays.is_advancing
    }

    /// Whether this replica needs a state that no replay is about to bring.
    #[must_use]
    pub fn awaits_transfer(&self) -> bool {
        match self.snapshots.transfer() {
            Transfer::Running => self.snapshots.is_wanted(),
            Transfer::Wanted => !self.is_replaying(),
            Transfer::Unneeded => false,
        }
    }

    /// How far this replica is behind the majority, as of the last [`crate::Observation::HealthUpdated`].
    #[must_use]
    pub fn lag(&self) -> Lag {
        self.lag.lag
    }

    /// Removes a rule about lag, for a simulation.
    pub fn set_lag_mutant(&mut self, mutant: Option<LagMutant>) {
        (self.lag.mutant, self.readiness.mutant) = (mutant, mutant);
    }

    /// Removes a rule of catching up, for a simulation.
    pub fn set_catch_up_mutant(&mut self, mutant: Option<CatchUpMutant>) {
        self.context.catch_up_mutant = mutant;
    }
}
