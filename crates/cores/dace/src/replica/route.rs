//! Which core a call goes to. What the driver asks goes to the newest epoch, what peers say to the epoch that they
//! name.

use bytes::Bytes;
use types::journal::body_hash;
use types::object::PlacementId;
pub use types::versions::LOGIC_WITH_WIDE_SLOTS;
use types::{CommandId, Epoch, Now, ReplicaId, SlotSet, Timestamp};

use super::{Replica, Stored};
use crate::base::Base;
use crate::core::Core;
use crate::echo::LOGIC_WITH_ECHO;
use crate::group_time::ClockState;
use crate::lease::LeaseError;
use crate::message::Message;
use crate::mutant::Mutant;
use crate::output::Record;
use crate::propose::{Submission, SubmitError};
use crate::reconfig::{Entry, Membership, Reconfig};
use crate::status::Phase;
use crate::stream::{Beat, Hello, PeerBase, Refused, StreamError};
use crate::timer::Timing;
use crate::zone::Zone;

/// Why the stream of a peer's epoch is not taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HelloError {
    /// This replica does not serve the epoch: not yet, no more, or never. Notices tell.
    #[error("epoch {0} is not served here")]
    Unknown(Epoch),
    /// See [`Refused`].
    #[error(transparent)]
    Refused(#[from] Refused),
}

/// Why a Reconfig was not proposed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReconfigError {
    /// No group can be like this.
    #[error("the next epoch: {0}")]
    Malformed(#[from] crate::ConfigError),
    /// Were the old epoch to end, no new one could form.
    #[error("{needed} members of the next epoch must be connected, and {connected} are")]
    Connected {
        /// `n' - f'`.
        needed: usize,
        /// How many are.
        connected: usize,
    },
    /// The epoch before this one is still needed.
    #[error("epoch {0} is still needed: too few members of the present epoch hold its state durably")]
    Unfinished(Epoch),
    /// See [`SubmitError`].
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

impl Replica {
    /// The core of an epoch that is served.
    #[must_use]
    pub fn core(&self, epoch: Epoch) -> Option<&Core> {
        self.served.get(&epoch).map(|served| &served.core)
    }

    /// The epochs that are served, rising.
    pub fn epochs(&self) -> impl Iterator<Item = &Membership> {
        self.served.values().map(|served| &served.membership)
    }

    /// The newest epoch that is known here, whether this replica is a member or not.
    #[must_use]
    pub fn newest(&self) -> Option<&Membership> {
        self.known.values().next_back()
    }

    /// Whether the newest epoch that is known here runs here, on its state. Else what others have executed may be missing
    /// here, even where this replica is the only member of that epoch.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let newest = self.known.keys().next_back().and_then(|newest| self.served.get(newest));
        newest.is_some_and(|served| served.core.has_state() && served.core.status().phase == Phase::Running)
    }

    /// Whether this replica may stop for good.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.removed
    }

    /// The newest epoch, if this replica serves it.
    fn present(&mut self) -> Option<(Epoch, &mut Core)> {
        let newest = self.known.keys().next_back().copied()?;
        let served = self.served.get_mut(&newest).filter(|_| self.started)?;
        Some((newest, &mut served.core))
    }

    /// Why nothing is taken where the newest epoch is not served.
    fn absent(&self) -> SubmitError {
        if self.started { SubmitError::Sealed } else { SubmitError::NotStarted }
    }

    /// Runs a handler of the core of an epoch, and what follows from it.
    fn with<T>(&mut self, now: Now, epoch: Epoch, handle: impl FnOnce(&mut Core) -> T) -> Option<T> {
        self.now = now;
        let core = &mut self.served.get_mut(&epoch)?.core;
        if core.status().phase == Phase::Restoring {
            return None;
        }
        let result = handle(core);
        self.settle();
        Some(result)
    }

    /// Runs a handler of the core of the newest epoch.
    fn at_present<T>(&mut self, now: Now, handle: impl FnOnce(&mut Core) -> T) -> Option<(Epoch, T)> {
        let epoch = self.present()?.0;
        Some((epoch, self.with(now, epoch, handle)?))
    }

    /// Whether a single member is below [`LOGIC_WITH_WIDE_SLOTS`], so that an older build must be able to read its journal.
    pub fn set_outdated_alone(&mut self, is_outdated: bool) {
        self.is_outdated_alone = is_outdated;
    }

    /// Proposes a command in the newest epoch ([`Core::handle_submit`]).
    pub fn handle_submit(&mut self, now: Now, submission: Submission) -> Result<(Epoch, CommandId), SubmitError> {
        // A single member executes in timestamp order, so its commands and reads need not agree on the slots.
        let narrows =
            self.newest().is_some_and(|of| is_narrow(of) || (self.is_outdated_alone && of.members.len() == 1));
        let submission = if narrows { submission.narrowed() } else { submission };
        let (epoch, result) = self.at_present(now, |core| core.handle_submit(now, submission)).ok_or(self.absent())?;
        Ok((epoch, result?))
    }

    /// Tells the newest epoch that a body is durable here ([`Core::handle_body`]).
    pub fn handle_body(&mut self, now: Now, body: PlacementId) {
        self.at_present(now, |core| core.handle_body(now, body));
    }

    /// Proposes that the newest epoch ends and `next` begins. `connected`: the replicas that are, without this one;
    /// `salt` is fresh and random. Its id is not answered with `Execute` where another Reconfig came first: then it is void.
    pub fn handle_reconfig(
        &mut self,
        now: Now,
        next: &Reconfig,
        connected: &[ReplicaId],
        salt: [u8; 32],
    ) -> Result<(Epoch, CommandId), ReconfigError> {
        next.check()?;
        let is_there = |member: &&ReplicaId| **member == self.replica || connected.contains(*member);
        let there = next.members.iter().filter(is_there).count();
        let needed = next.members.len() - usize::try_from(next.f).unwrap_or(0);
        if there < needed {
            return Err(ReconfigError::Connected { needed, connected: there });
        }
        let oldest = self.known.keys().next().copied();
        if let Some(oldest) = oldest.filter(|oldest| self.known.range(oldest..).count() > 1) {
            return Err(ReconfigError::Unfinished(oldest));
        }
        let body = Bytes::from(next.to_body());
        let body_hash = body_hash(&salt, &body);
        Ok(self.handle_submit(now, Submission { slots: SlotSet::All, salt, body, body_hash })?)
    }

    /// Begins a linearizable read in the newest epoch ([`Core::handle_read`]). Reads are numbered per epoch.
    pub fn handle_read(&mut self, now: Now, slots: SlotSet) -> Result<(Epoch, u64), SubmitError> {
        let slots = self.newest().and_then(|newest| narrowed(newest, &slots)).unwrap_or(slots);
        let (epoch, result) = self.at_present(now, |core| core.handle_read(now, slots)).ok_or(self.absent())?;
        Ok((epoch, result?))
    }

    /// Begins a listing in the newest epoch ([`Core::handle_listing`]).
    pub fn handle_listing(&mut self, now: Now, keys: &Zone) -> Result<(Epoch, u64), SubmitError> {
        let (epoch, result) = self.at_present(now, |core| core.handle_listing(now, keys)).ok_or(self.absent())?;
        Ok((epoch, result?))
    }

    /// Asks to be told when the state here has all that anyone was told of before ([`Core::handle_catch_up`]).
    pub fn handle_catch_up(&mut self, now: Now) -> Result<(Epoch, u64), SubmitError> {
        let (epoch, result) = self.at_present(now, |core| core.handle_catch_up(now)).ok_or(self.absent())?;
        Ok((epoch, result?))
    }

    /// Begins a read under a lease of the newest epoch ([`Core::handle_leased_read`]).
    pub fn handle_leased_read(&mut self, now: Now, zone: &Zone, slots: &SlotSet) -> Result<(Epoch, u64), LeaseError> {
        self.handle_leased_read_of(now, zone, zone, slots)
    }

    /// See [`Core::handle_leased_read_of`].
    pub fn handle_leased_read_of(
        &mut self,
        now: Now,
        zone: &Zone,
        keys: &Zone,
        slots: &SlotSet,
    ) -> Result<(Epoch, u64), LeaseError> {
        let outlives = |core: &Core| core.mutates(Mutant::LeaseOutlivesEpoch) && core.lease_until(zone).is_some();
        let held = self.served.iter().find(|(_, served)| outlives(&served.core)).map(|(epoch, _)| *epoch);
        let Some(epoch) = held.or(self.present().map(|(epoch, _)| epoch)) else { return Err(LeaseError::NotHeld) };
        let slots = narrowed(&self.served[&epoch].membership, slots).unwrap_or_else(|| slots.clone());
        let read = self.with(now, epoch, |core| core.handle_leased_read_of(now, zone, keys, slots));
        Ok((epoch, read.unwrap_or(Err(LeaseError::NotHeld))?))
    }

    /// Whether the state holds every command at or below `place` that touches these slots ([`Core::has_executed`]).
    #[must_use]
    pub fn has_executed(&self, slots: &SlotSet, place: (Timestamp, CommandId)) -> bool {
        // The core of an older epoch may know while the newest one still waits for the state.
        self.served.values().any(|served| {
            served.core.has_executed(narrowed(&served.membership, slots).as_ref().unwrap_or(slots), place)
        })
    }

    /// Wants the lease of a zone, in this epoch and all later ones ([`Core::want_lease`]).
    pub fn want_lease(&mut self, now: Now, zone: &Zone, salt: [u8; 32]) -> Result<(), LeaseError> {
        if let Some((_, result)) = self.at_present(now, |core| core.want_lease(now, zone, salt)) {
            result?;
        }
        self.zones.insert(zone.clone(), salt);
        Ok(())
    }

    /// See [`Core::let_lease_expire`]. A later epoch does not request the lease.
    pub fn let_lease_expire(&mut self, now: Now, zone: &Zone) {
        self.zones.remove(zone);
        let _ = self.at_present(now, |core| core.let_lease_expire(zone));
    }

    /// Does not want it any more ([`Core::release_lease`], or [`Core::drop_lease`] in an older cluster version).
    pub fn drop_lease(&mut self, now: Now, zone: &Zone) {
        self.zones.remove(zone);
        let releases = self.newest().is_some_and(|newest| newest.logic >= types::versions::LOGIC_WITH_LEASE_RELEASE);
        let _ = self
            .at_present(now, |core| if releases { core.release_lease(now, zone) } else { core.drop_lease(now, zone) });
    }

    /// See [`Core::void_leases`].
    pub fn void_leases(&mut self, now: Now) {
        let epochs: Vec<Epoch> = self.served.keys().copied().collect();
        epochs.into_iter().for_each(|epoch| _ = self.with(now, epoch, |core| core.void_leases(now)));
    }

    /// See [`Core::set_leases_idle`].
    pub fn set_leases_idle(&mut self, is_idle: bool) {
        self.served.values_mut().for_each(|served| served.core.set_leases_idle(is_idle));
    }

    /// See [`Core::set_backlogged`].
    pub fn set_backlogged(&mut self, writers: &[ReplicaId]) {
        self.served.values_mut().for_each(|served| served.core.set_backlogged(writers));
    }

    /// See [`Core::set_replaying`].
    pub fn set_replaying(&mut self, is_replaying: bool) {
        self.served.values_mut().for_each(|served| served.core.set_replaying(is_replaying));
    }

    /// See [`Core::set_lease_term`]. Cores of later epochs start with the term of their set-up.
    pub fn set_lease_term(&mut self, term_ns: u64) {
        self.served.values_mut().for_each(|served| served.core.set_lease_term(term_ns));
    }

    /// Every record of an epoch's journal up to `position` is durable ([`Core::handle_durable`]).
    pub fn handle_durable(&mut self, now: Now, epoch: Epoch, position: u64) {
        let _ = self.with(now, epoch, |core| core.handle_durable(now, position));
    }

    /// Time has passed ([`Core::handle_tick`]).
    pub fn handle_tick(&mut self, now: Now) {
        self.now = now;
        for served in self.served.values_mut().filter(|_| self.started) {
            served.core.handle_tick(now);
        }
        self.settle();
    }

    /// When [`Replica::handle_tick`] is wanted ([`Core::deadline`]).
    #[must_use]
    pub fn deadline(&self) -> Option<u64> {
        self.served.values().filter_map(|served| served.core.deadline()).min()
    }

    /// What this replica says first on a connection over which its journal of an epoch is read, and how the epoch
    /// began; `None` until its `Enter` is durable.
    #[must_use]
    pub fn hello(&self, epoch: Epoch) -> Option<(Option<Entry>, Hello)> {
        let served = self.served.get(&epoch).filter(|served| served.core.has_entered())?;
        Some((served.membership.entry, served.core.hello()?))
    }

    /// A peer opens the stream of its journal of an epoch ([`Core::handle_hello`]).
    pub fn handle_hello(
        &mut self,
        now: Now,
        from: ReplicaId,
        epoch: Epoch,
        entry: Option<Entry>,
        hello: Hello,
    ) -> Result<u64, HelloError> {
        if self.served.get(&epoch).is_none_or(|served| served.membership.entry != entry) {
            return Err(HelloError::Unknown(epoch));
        }
        let read = self.with(now, epoch, |core| core.handle_hello(now, from, hello));
        Ok(read.ok_or(HelloError::Unknown(epoch))??)
    }

    /// The next record of a peer's journal of an epoch ([`Core::handle_record`]).
    pub fn handle_record(
        &mut self,
        now: Now,
        from: ReplicaId,
        epoch: Epoch,
        record: Record,
    ) -> Result<(), StreamError> {
        self.with(now, epoch, |core| core.handle_record(now, from, record)).ok_or(StreamError::Closed(from))?
    }

    /// See [`Core::handle_beat`].
    pub fn handle_beat(&mut self, now: Now, from: ReplicaId, epoch: Epoch, beat: Beat) -> Result<(), StreamError> {
        self.with(now, epoch, |core| core.handle_beat(now, from, beat)).ok_or(StreamError::Closed(from))?
    }

    /// See [`Core::handle_base`].
    pub fn handle_base(&mut self, now: Now, from: ReplicaId, epoch: Epoch, base: PeerBase) -> Result<(), StreamError> {
        self.with(now, epoch, |core| core.handle_base(now, from, base)).ok_or(StreamError::Closed(from))?
    }

    /// A message of a peer's core of an epoch ([`Core::handle_message`]).
    pub fn handle_message(&mut self, now: Now, from: ReplicaId, epoch: Epoch, message: Message) {
        let _ = self.with(now, epoch, |core| core.handle_message(now, from, message));
    }

    /// What holds of this replica's journal of an epoch now ([`Core::beat`]).
    pub fn beat(&mut self, now: Now, epoch: Epoch) -> Option<Beat> {
        self.with(now, epoch, |core| core.beat(now))
    }

    /// Reads the hybrid clock of the newest epoch, if this replica serves that epoch.
    pub fn read_clock(&mut self, now: Now) -> Option<ClockState> {
        Some(self.at_present(now, |core| core.read_clock(now))?.1)
    }

    /// A round trip has shown that a peer's hybrid clock reads at most `bound` now. Without such bounds, the delay of
    /// the peer's heartbeats counts as skew.
    pub fn handle_clock_bound(&mut self, now: Now, from: ReplicaId, bound: Timestamp) {
        for epoch in self.served.keys().copied().collect::<Vec<_>>() {
            let _ = self.with(now, epoch, |core| core.handle_clock_bound(now, from, bound));
        }
    }

    /// Sets the hybrid clocks forward to a time that the wall clocks of a majority have reached.
    pub fn handle_clock_step(&mut self, now: Now, time: Timestamp) {
        for epoch in self.served.keys().copied().collect::<Vec<_>>() {
            let _ = self.with(now, epoch, |core| core.handle_clock_step(now, time));
        }
    }

    /// The base behind which this replica's journal of an epoch goes on ([`Core::peer_base`]).
    #[must_use]
    pub fn peer_base(&self, epoch: Epoch) -> Option<PeerBase> {
        self.core(epoch).map(Core::peer_base)
    }

    /// Sets the time-outs of all cores, those of epochs to come too ([`Core::set_timing`]).
    pub fn set_timing(&mut self, timing: Timing) {
        self.timing = Some(timing);
        self.served.values_mut().for_each(|served| served.core.set_timing(timing));
    }

    /// See [`Core::prefer`].
    pub fn prefer(&mut self, nearest_first: &[ReplicaId]) {
        self.preference = nearest_first.to_vec();
        self.served.values_mut().for_each(|served| served.core.prefer(nearest_first));
    }

    /// Sets lower limits for the timeouts of the cores that run now.
    pub fn set_timing_min(&mut self, least: Option<Timing>) {
        self.served.values_mut().for_each(|served| served.core.set_timing_min(least));
    }

    /// See [`Core::prefer_echo`]. Has no effect on an epoch below [`LOGIC_WITH_ECHO`], or on one that begins later.
    pub fn prefer_echo(&mut self, others: &[ReplicaId]) {
        let able = self.served.values_mut().filter(|served| served.membership.logic >= LOGIC_WITH_ECHO);
        able.for_each(|served| served.core.prefer_echo(others));
    }

    /// See [`Core::set_ahead`] and [`Core::set_promise_lag`].
    pub fn set_distances(&mut self, ahead_ns: u64, promise_lag_ns: u64) {
        for served in self.served.values_mut() {
            served.core.set_ahead(ahead_ns);
            served.core.set_promise_lag(promise_lag_ns);
        }
    }

    /// See [`Core::set_slow`]. Has no effect on an epoch that begins later.
    pub fn set_slow(&mut self, now: Now, replica: ReplicaId, is_slow: bool) {
        self.now = now;
        self.served.values_mut().for_each(|served| served.core.set_slow(now, replica, is_slow));
        self.settle();
    }

    /// See [`Core::hedge`].
    pub fn hedge(&mut self, now: Now, limits_ns: &[(ReplicaId, u64)], mutant: Option<crate::SlowMutant>) -> u64 {
        self.now = now;
        let count = self.served.values_mut().map(|served| served.core.hedge(now, limits_ns, mutant)).sum();
        self.settle();
        count
    }

    /// See [`Core::probe_disk`].
    pub fn probe_disk(&mut self) {
        if let Some(newest) = self.served.values_mut().next_back() {
            newest.core.probe_disk();
        }
        self.settle();
    }

    /// See [`Core::suspect`].
    pub fn suspect(&mut self, now: Now, replica: ReplicaId, suspected: bool) {
        self.now = now;
        if suspected {
            self.suspects.insert(replica);
        } else {
            self.suspects.remove(&replica);
        }
        self.served.values_mut().for_each(|served| served.core.suspect(now, replica, suspected));
        self.settle();
    }

    /// The state at `cut` is durable here ([`Core::handle_stored`]).
    pub fn handle_stored(&mut self, now: Now, cut: Timestamp) {
        let epochs: Vec<Epoch> = self.served.keys().copied().filter(|epoch| *epoch <= self.state).collect();
        for epoch in epochs {
            let served = &self.served[&epoch];
            let begins = served.membership.entry.map_or(Timestamp::ZERO, |entry| entry.at);
            let reached = served.core.cuts.last().max(served.core.executed_cut);
            let ends = served.core.ended().map_or(cut, |_| reached.min(cut));
            if cut >= begins && served.core.has_state() {
                let _ = self.with(now, epoch, |core| core.handle_stored(ends));
            }
        }
    }

    /// The driver has installed a peer's state, durably: it is now exactly the state at `stored.cut`
    /// ([`Core::handle_snapshot`]).
    ///
    /// Panics when the state here is not older.
    pub fn handle_snapshot(&mut self, now: Now, stored: &Stored) {
        let epoch = stored.membership.epoch;
        assert!(epoch >= self.state, "a snapshot is ahead of the state");
        self.now = now;
        self.known.entry(epoch).or_insert_with(|| stored.membership.clone());
        self.state = epoch;
        for (older, served) in self.served.range_mut(..epoch) {
            let next = self.known.get(&Epoch(older.0 + 1)).unwrap_or(&stored.membership);
            let entry = next.entry.expect("a later epoch has a beginning");
            served.core.pass((entry.at, entry.reconfig));
        }
        self.enter_known();
        if let Some(served) = self.served.get_mut(&epoch).filter(|served| !served.is_silent()) {
            served.core.handle_snapshot(now, stored.cut);
        }
        self.settle();
    }

    /// The highest cut of an epoch that `n - f` of its members hold durably ([`Core::trimmable`]).
    #[must_use]
    pub fn trimmable(&self, epoch: Epoch) -> Option<Timestamp> {
        self.core(epoch).map(Core::trimmable)
    }

    /// What replaces the prefix of an epoch's journal up to `cut` ([`Core::base`]).
    pub fn base(&mut self, epoch: Epoch, cut: Timestamp) -> Option<Base> {
        self.served.get_mut(&epoch)?.core.base(cut)
    }
}

/// The epoch of a single member does not tell its cluster version.
fn is_narrow(membership: &Membership) -> bool {
    membership.logic < LOGIC_WITH_WIDE_SLOTS && membership.members.len() > 1
}

/// The slots that an epoch uses in place of these, if they differ.
fn narrowed(membership: &Membership, slots: &SlotSet) -> Option<SlotSet> {
    if is_narrow(membership) { slots.narrowed() } else { None }
}
