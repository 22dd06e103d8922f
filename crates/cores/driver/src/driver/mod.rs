//! The driver's interface: its inputs, and the order in which it returns effects.

mod catch_up;
mod outputs;
#[cfg(test)]
mod tests;
mod turn;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use dace::{LeaseTiming, Reconfig, ReconfigError, Submission, Timing};
use types::command::PutZone;
use types::object::PlacementId;
use types::{CommandId, Epoch, Now, ReplicaId, Slot, SlotSet, Timestamp};

use crate::activity::Activity;
use crate::admission::{Deliveries, Intake, Ticket};
use crate::bootstrap::Bootstrap;
use crate::clock_watch::ClockOffset;
use crate::clocks::{ClockReport, Clocks};
use crate::config::{Config, Timers};
use crate::context::{Context, Entropy};
use crate::echo::RoundTrips;
use crate::effect::Effect;
use crate::frame::Frame;
use crate::holder::Holder;
use crate::journals::Journals;
use crate::lag::LagMeter;
use crate::leases::Leases;
use crate::measure::Measure;
use crate::meter::Meter;
use crate::peers::{PeerHealth, Peers};
use crate::preference::ProposalAge;
use crate::readiness::Tracker;
use crate::reads::{Read, Reads};
use crate::replay::Replays;
use crate::sessions::Offer;
use crate::snapshots::Snapshots;
use crate::startup::RollbackCheck;
use crate::streams::Streams;
use crate::tuning::TuningLimits;
use crate::writes::Writes;
use outputs::Progress;
use turn::{TURN, Task};

/// Drives the consensus core of one replica. `W` and `R` are the runtime's handles for a waiting write and a waiting
/// read; the driver only hands them back. See the crate's documentation for the contract.
pub struct Driver<W, R> {
    context: Context<W, R>,
    peers: Peers,
    meter: Meter,
    lag: LagMeter,
    activity: Activity,
    round_trips: RoundTrips,
    proposal_age: ProposalAge,
    clocks: Clocks,
    streams: Streams,
    journals: Journals,
    rollback_check: RollbackCheck,
    bootstrap: Bootstrap,
    readiness: Tracker,
    snapshots: Snapshots,
    replays: Replays,
    deliveries: Deliveries,
    intake: Intake<W>,
    writes: Writes<W>,
    reads: Reads<R>,
    leases: Arc<Leases>,
    progress: Progress,
    /// The rest of the current turn. Each task runs once the core has no output left.
    agenda: VecDeque<Task>,
    preference_due_ns: u64,
    /// The cores' [`dace::Counters::overruled`] when it was last read.
    overruled: u64,
    zones_changed: bool,
    holder: Holder,
    /// As last given to [`Driver::pause_reading`].
    is_pause_requested: bool,
    /// Whether records wait for the next piece to the members that do not need them at once.
    defers: bool,
    /// When the peers may next be asked to send their records at once.
    position_due_ns: u64,
    /// Set while timeouts and the lease term follow measured delays.
    tuning: Option<TuningLimits>,
    /// Whether the held reads were tried since the last input, and some were held again.
    has_retried_reads: bool,
    cluster_version_max: u32,
}

/// Why a membership change was not proposed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReconfigRefused {
    /// A new member cannot be reached.
    #[error("node {0} cannot be reached")]
    Unreachable(ReplicaId),
    /// The core refuses the change.
    #[error(transparent)]
    Core(#[from] ReconfigError),
}

impl<W, R> Driver<W, R> {
    /// Takes over a core whose journals are restored, or are about to be through [`Driver::consensus_mut`].
    #[must_use]
    pub fn new(now: Now, consensus: dace::Replica, leases: Arc<Leases>, config: Config) -> Self {
        let Config { replica, membership, is_started, timers, .. } = config;
        let mut entropy = Entropy::new(config.seed);
        Self {
            peers: Peers::new(now.mono_ns),
            meter: Meter::default(),
            lag: LagMeter::default(),
            activity: Activity::new(now.mono_ns),
            round_trips: RoundTrips::default(),
            proposal_age: ProposalAge::default(),
            clocks: Clocks::default(),
            streams: Streams::default(),
            journals: Journals::new(&consensus, replica),
            rollback_check: RollbackCheck::new(entropy.number(), now.mono_ns),
            bootstrap: Bootstrap::new(config.genesis, config.is_founded),
            readiness: Tracker::new(is_started && membership.members == [replica]),
            snapshots: Snapshots::default(),
            replays: Replays::default(),
            deliveries: Deliveries::default(),
            intake: Intake::new(),
            writes: Writes::new(),
            reads: Reads::new(),
            leases,
            progress: Progress::new(config.cut, config.executed),
            agenda: VecDeque::new(),
            preference_due_ns: 0,
            overruled: 0,
            zones_changed: true,
            holder: Holder::default(),
            is_pause_requested: false,
            defers: true,
            position_due_ns: 0,
            tuning: None,
            has_retried_reads: false,
            cluster_version_max: config.cluster_version_max,
            context: Context {
                replica,
                consensus,
                membership,
                now,
                clock_offset: ClockOffset::of(now),
                timers,
                is_started,
                effects: VecDeque::new(),
                entropy,
                catch_up_mutant: None,
            },
        }
    }

    /// The next effect, or `None` until the next input.
    pub fn poll_effect(&mut self, now: Now) -> Option<Effect<W, R>> {
        self.context.now = now;
        loop {
            if let Some(effect) = self.context.effects.pop_front() {
                return Some(effect);
            }
            if let Some(output) = self.context.consensus.poll_output() {
                self.handle_output(output);
            } else if self.reads.has_held() && !self.has_retried_reads {
                self.reads.retry(&mut self.context);
                self.has_retried_reads = self.reads.has_held();
            } else if let Some(task) = self.agenda.pop_front() {
                self.run(task);
            } else if self.is_heartbeat_overdue() {
                // In the middle of much work, such as catching up, peers must not take this replica for dead.
                self.agenda.extend([Task::Flush, Task::Heartbeat]);
            } else if !self.streams.read_next(&mut self.context, &mut self.peers) {
                self.has_retried_reads = false;
                // The core has no output left, so every lease from before a jump is revoked by now.
                self.leases.set_clock_offset(self.context.clock_offset);
                return None;
            }
        }
    }

    /// When [`Driver::handle_tick`] is due at the latest, on the monotonic clock.
    #[must_use]
    pub fn deadline(&self) -> u64 {
        // A quiet replica does its periodic work along with its heartbeats.
        let is_active = !self.activity.is_quiet;
        let timers = [
            self.context.consensus.deadline(),
            self.journals.deadline().filter(|_| self.sends_heartbeats()),
            self.journals.flush_due_ns(),
            (is_active && self.sends_heartbeats()).then_some(self.peers.notice_due_ns),
            is_active.then_some(self.streams.connect_due_ns.min(self.preference_due_ns)),
            self.peers.deadline(&self.context.timers),
            self.intake.deadline(),
        ];
        timers.into_iter().flatten().min().unwrap_or(self.preference_due_ns).max(self.next_turn_ns())
    }

    /// Inputs should gather until this time, on the monotonic clock. It is in the future only under a heavy load.
    #[must_use]
    pub fn next_turn_ns(&self) -> u64 {
        self.intake.spacing.next_turn_ns()
    }

    /// The least time from the start of one batch of inputs to the start of the next. Zero unless the CPU is overloaded.
    #[must_use]
    pub fn pause(&self) -> Duration {
        self.intake.pacer.pause()
    }

    /// Does whatever is due.
    pub fn handle_tick(&mut self, now: Now) {
        self.context.now = now;
        self.measure_pause();
        self.context.watch_clock();
        self.context.consensus.handle_tick(now);
        self.agenda.extend(TURN);
    }

    /// A link to a peer is up. It replaces any earlier one.
    pub fn handle_link_up(&mut self, now: Now, peer: ReplicaId) {
        self.context.now = now;
        self.peers.set_link(&mut self.context, peer, true);
        self.reconnect_soon();
    }

    /// The link to a peer is down.
    pub fn handle_link_down(&mut self, now: Now, peer: ReplicaId) {
        self.context.now = now;
        self.peers.set_link(&mut self.context, peer, false);
        self.activity.note(now.mono_ns);
    }

    /// The round trip on the link to a peer, if it has been measured. May be called between two effects.
    pub fn handle_round_trip(&mut self, peer: ReplicaId, round_trip_ns: Option<u64>) {
        self.peers.get(&self.context, peer).health.round_trip_ns = round_trip_ns;
        if let Some(round_trip_ns) = round_trip_ns {
            self.intake.pacer.observe_round_trip(peer, Duration::from_nanos(round_trip_ns));
        }
    }

    /// The shortest recent round trip on the link to a peer. May be called between two effects.
    pub fn handle_shortest_round_trip(&mut self, peer: ReplicaId, round_trip_ns: u64) {
        self.deliveries.handle_round_trip(peer, round_trip_ns);
    }

    /// The traffic between this replica and a peer fills their link. May be called between two effects.
    pub fn handle_full_link(&mut self, peer: ReplicaId) {
        if !self.meter.mutates(dace::SlowMutant::BlamesFullLinks) {
            self.peers.get(&self.context, peer).probes.handle_full_link(self.context.now.mono_ns);
        }
    }

    /// A frame arrived on either lane.
    pub fn handle_frame(&mut self, now: Now, from: ReplicaId, frame: Frame) {
        self.context.now = now;
        self.context.watch_clock();
        let Self { context, peers, streams, rollback_check, snapshots, .. } = self;
        peers.heard(context, from, &frame);
        self.activity.handle_frame(context, &frame);
        match frame {
            Frame::Claims { life, claims } => {
                let response = RollbackCheck::respond(context, from, life, &claims);
                peers.send(context, from, response);
            }
            Frame::Vouch { life, vouch } => {
                if let Some(notice) = rollback_check.handle_vouch(context, from, life, &vouch) {
                    peers.send(context, from, notice);
                }
            }
            Frame::Unvouched { life, reason } => rollback_check.handle_unvouched(context, from, life, reason),
            // The runtime checks the signed heads, off this thread.
            Frame::Notice(notice, _) => peers.handle_notice(context, from, &notice),
            Frame::Hello { epoch, entry, session, hello } => {
                let offer = Offer { entry, session, hello, has_gap: false };
                streams.handle_hello(context, peers, (from, epoch, offer), snapshots.is_wanted());
            }
            Frame::Want { session, position, resume } => {
                Streams::handle_want(context, peers, &self.journals, (from, session), (position, resume));
            }
            Frame::Grant { session, len } => Streams::handle_grant(context, peers, (from, session), len),
            Frame::CatchingUp => _ = self.journals.catching_up.insert(from, now.mono_ns),
            Frame::Piece(piece) => {
                self.meter.handle_piece(&piece);
                self.lag.handle_piece(from, &piece);
                let epoch = peers.get(context, from).sessions.incoming_epoch(piece.session);
                if let Some(receipt) = epoch.and_then(|epoch| self.deliveries.handle_piece(from, epoch, &piece)) {
                    peers.send(context, from, receipt);
                }
                streams.handle_piece(context, peers, from, piece);
            }
            Frame::Backlog(epoch) => {
                if let Some(receipt) = self.deliveries.receipt(context, from, epoch) {
                    peers.send(context, from, receipt);
                }
            }
            Frame::Receipt(receipt) => self.deliveries.handle_receipt(now.mono_ns, from, receipt),
            Frame::Stop { session } => Streams::close(context, peers, from, session),
            Frame::Refused { session, reason } => Streams::handle_refused(context, peers, from, session, reason),
            Frame::Message(epoch, message) if context.is_started => {
                context.consensus.handle_message(now, from, epoch, message);
            }
            Frame::Message(..) | Frame::Hurry => {}
            Frame::RoundTrips(report) => self.round_trips.handle_report(&context.membership, from, report),
            Frame::Probe(probe) => {
                let is_newest = peers.get(context, from).probes.handle_probe(now.mono_ns, probe);
                // A writer that does not hear this replica opens no stream to it, and is no measure of its lag.
                let hears = probe.echo.is_some_and(|(_, age_ns)| age_ns <= context.timers.lag_ns);
                if let Some(progress) = probe.progress.filter(|_| is_newest && hears) {
                    self.lag.handle_progress(context, from, progress);
                }
            }
            Frame::ClockProbe { sent_ns } => Clocks::handle_probe(context, peers, from, sent_ns),
            Frame::ClockReply(reply) => self.clocks.handle_reply(context, from, reply),
        }
    }

    /// Stops or resumes reading the journals of peers, for a replica that cannot store what it reads. The peers keep
    /// offering their journals, as they do after a failed stream.
    pub fn pause_reading(&mut self, is_paused: bool) {
        self.is_pause_requested = is_paused;
        let is_paused = is_paused || self.meter.is_full();
        if core::mem::replace(&mut self.streams.is_paused, is_paused) != is_paused {
            self.readiness.fall_behind();
        }
    }

    /// The feed of a session has failed. May be called between two effects.
    pub fn handle_feed_ended(&mut self, to: ReplicaId, session: u64) {
        Streams::close(&mut self.context, &mut self.peers, to, session);
    }

    /// The journal of an epoch is durable up to `position`.
    pub fn handle_durable(&mut self, now: Now, epoch: Epoch, position: u64) {
        self.context.now = now;
        self.meter.flushes.end(now.mono_ns, epoch, position);
        let consensus = &mut self.context.consensus;
        let could_offer = consensus.hello(epoch).is_some();
        consensus.handle_durable(now, epoch, position);
        if !could_offer && consensus.hello(epoch).is_some() {
            self.reconnect_soon();
        }
    }

    /// A copy of a body is durable on this member's disks.
    pub fn handle_body(&mut self, now: Now, body: PlacementId) {
        self.context.now = now;
        self.context.consensus.handle_body(now, body);
    }

    /// The state at `cut` is durable.
    pub fn handle_stored(&mut self, now: Now, cut: Timestamp) {
        self.context.now = now;
        self.journals.stored(cut);
        self.context.consensus.handle_stored(now, cut);
    }

    /// An [`Effect::Trim`] failed. May be called between two effects.
    pub fn handle_trim_failed(&mut self, epoch: Epoch) {
        self.journals.trim_failed(epoch, self.context.now.mono_ns);
    }

    /// This node has signed new ledger heads, which a notice should carry soon.
    pub fn handle_heads_signed(&mut self) {
        self.peers.announce_heads(&self.context.timers, self.activity.is_hurried);
        self.activity.note(self.context.now.mono_ns);
    }

    /// Somebody waits here for the ledger. Call it before each tick for as long as that lasts.
    pub fn handle_ledger_awaited(&mut self, now: Now) {
        self.context.now = now;
        self.activity.handle_ledger_awaited(&mut self.context, &self.peers);
    }

    /// A client waits here for a write that another member has coordinated. A quorum read makes the peers send their
    /// records at once; its result is not needed.
    pub fn handle_position_awaited(&mut self, now: Now) {
        self.context.now = now;
        if !self.is_alone() && self.context.is_due(&mut self.position_due_ns, self.context.timers.notice_ns) {
            // If the core refuses, the records only come with the next heartbeat.
            let _ = self.context.consensus.handle_read(now, SlotSet::of(vec![Slot(0)]));
        }
    }

    /// From now on, sends every record to every member as soon as it is durable. Call it before a shutdown, so that the
    /// others need not recover the last decisions.
    pub fn stop_deferring(&mut self) {
        self.defers = false;
    }

    /// The response to [`Effect::LookUpGenesis`] if the state holds the genesis.
    pub fn handle_founded(&mut self) {
        self.bootstrap.is_founded = true;
    }

    /// An executed command has changed the zones. May be called between two effects.
    pub fn handle_zones_changed(&mut self) {
        self.zones_changed = true;
    }

    /// The response to [`Effect::LookUpZones`]: all zones, in byte order. The narrowest zone of a key decides. The driver requests the leases that this
    /// replica should hold, and releases the others.
    pub fn handle_zones(&mut self, zones: Vec<PutZone>) {
        self.handle_planned_zones(zones, &|_| false);
    }

    /// The same if the autopilot has chosen the zones that pass `is_planned`. The driver pauses the lease of such a zone while
    /// other members write there and no client reads here.
    pub fn handle_planned_zones(&mut self, zones: Vec<PutZone>, is_planned: &dyn Fn(&str) -> bool) {
        self.holder.set_zones(&mut self.context, &self.leases, zones, is_planned);
    }

    /// Gives up all leases for good. Returns when their grants will have expired, on the monotonic clock. Writes wait
    /// for this replica's votes until then, so a replica that stops should keep running that long.
    pub fn release_leases(&mut self, now: Now) -> u64 {
        self.context.now = now;
        let table = self.leases.table();
        self.holder.retire(&mut self.context, &self.leases);
        if table.leases.is_empty() || self.peers.reachable().is_empty() {
            return now.mono_ns;
        }
        let term_ns = self.cores().map(dace::Core::longest_lease_term_ns).max().unwrap_or(0);
        // The newest request may still be on its way to the grantors.
        now.mono_ns.saturating_add(term_ns).saturating_add(self.peers.slowest_response_ns(&self.context) / 2)
    }

    /// Lets the timeouts and the lease term follow measured delays within `limits`. `None` restores the defaults.
    pub fn set_tuning(&mut self, limits: Option<TuningLimits>) {
        if core::mem::replace(&mut self.tuning, limits).is_some() && limits.is_none() {
            self.context.consensus.set_timing(Timing::default());
            self.context.consensus.set_lease_term(LeaseTiming::default().term_ns);
            self.context.consensus.set_leases_idle(false);
        }
    }

    /// A client's write. It ends in [`Effect::Encode`] or [`Effect::WriteRejected`].
    pub fn handle_request(&mut self, now: Now, ticket: Ticket, write: W) {
        self.context.now = now;
        self.activity.note(now.mono_ns);
        self.intake.handle_request(&mut self.context, ticket, write);
    }

    /// The response to [`Effect::Encode`] for `count` writes. It ends like [`Driver::handle_write`].
    pub fn handle_encoded(&mut self, submission: Submission, write: W, count: usize) {
        let (now_ns, before) = (self.context.now.mono_ns, self.context.effects.len());
        self.writes.propose(&mut self.context, submission, write, now_ns);
        if let Some(Effect::Proposed { epoch, id, .. }) = self.context.effects.get(before)
            && !self.context.has_body_in_flight(*epoch, *id)
        {
            self.intake.handle_proposed(now_ns, (*epoch, *id), count);
        }
    }

    /// A client's write that skips admission and batching, which a single node does not need. It ends in
    /// [`Effect::Proposed`] or [`Effect::WriteRejected`].
    pub fn handle_write(&mut self, now: Now, submission: Submission, write: W) {
        self.context.now = now;
        self.writes.propose(&mut self.context, submission, write, now.mono_ns);
    }

    /// The response to [`Effect::Voided`] for a client's write, which is proposed again in the next epoch.
    pub fn handle_voided_write(&mut self, submission: Submission, write: W) {
        self.writes.hold_voided(submission, write);
    }

    /// A client's read. It ends in [`Effect::ReadReady`] or [`Effect::ReadRejected`].
    pub fn handle_read(&mut self, now: Now, read: Read<R>) {
        self.context.now = now;
        self.reads.handle_read(&mut self.context, read);
    }

    /// Proposes a membership change. Every new member must be reachable.
    pub fn handle_reconfig(&mut self, now: Now, next: &Reconfig) -> Result<(Epoch, CommandId), ReconfigRefused> {
        self.context.now = now;
        let Context { consensus, membership, entropy, .. } = &mut self.context;
        let reachable = self.peers.reachable();
        if let Some(missing) = next.members.iter().find(|id| !membership.has(**id) && !reachable.contains(id)) {
            return Err(ReconfigRefused::Unreachable(*missing));
        }
        Ok(consensus.handle_reconfig(now, next, &reachable, entropy.salt())?)
    }

    /// Changes the intervals and timeouts. The failure detectors forget what they have learned.
    pub fn set_timers(&mut self, now: Now, timers: Timers) {
        self.context.timers = timers;
        self.activity.note(now.mono_ns);
        self.peers.by_id.values_mut().for_each(|peer| peer.health.reset_detector(&timers, now.mono_ns));
    }

    /// Ends the driver. Returns the writes that wait to be proposed, and the reads that have not completed.
    pub fn into_waiting(self) -> (impl Iterator<Item = W>, impl Iterator<Item = R>) {
        (self.writes.into_waiting().chain(self.intake.into_waiting()), self.reads.into_waiting())
    }

    /// The consensus core.
    #[must_use]
    pub fn consensus(&self) -> &dace::Replica {
        &self.context.consensus
    }

    /// The consensus core, to restore its journals or to inject a fault. Its outputs come through the driver.
    pub fn consensus_mut(&mut self) -> &mut dace::Replica {
        &mut self.context.consensus
    }

    /// Whether the rollback check has passed.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.context.is_started
    }

    /// Whether this replica is the only member, and has the whole state.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.readiness.is_alone
    }

    /// Whether this replica waits for the state of another member.
    #[must_use]
    pub fn needs_snapshot(&self) -> bool {
        self.snapshots.is_wanted()
    }

    /// The number of writes that wait for admission or for a batch.
    #[must_use]
    pub fn queued_writes(&self) -> usize {
        self.intake.waiting()
    }

    /// Whether a write that was dropped with its epoch waits to be proposed again.
    #[must_use]
    pub fn has_voided_writes(&self) -> bool {
        self.writes.has_voided()
    }

    /// Whether the state holds every command at or below `place` that touches these slots.
    #[must_use]
    pub fn has_executed(&self, slots: &SlotSet, place: (Timestamp, CommandId)) -> bool {
        self.context.consensus.has_executed(slots, place)
    }

    /// The number that identifies this process in its claims.
    #[must_use]
    pub fn life(&self) -> u64 {
        self.rollback_check.life
    }

    /// The epoch whose journal is being read from a peer in this session.
    #[must_use]
    pub fn incoming_epoch(&self, peer: ReplicaId, session: u64) -> Option<Epoch> {
        self.peers.by_id.get(&peer)?.sessions.incoming_epoch(session)
    }

    /// What this replica thinks of each peer.
    #[must_use]
    pub fn peer_health(&self) -> Vec<PeerHealth> {
        self.peers.health(&self.context.timers, self.context.now.mono_ns)
    }

    /// How long this replica's own flushes take, and whether it is slow or stalled.
    #[must_use]
    pub fn own_measure(&self) -> Measure {
        self.peers.own
    }

    /// Reports a stall that the journal may not show, or its end. May be called between two effects.
    pub fn declare_stalled(&mut self, is_stalled: bool) {
        self.meter.is_declared_stalled = is_stalled;
    }

    /// Removes a rule about slow members, for a simulation.
    pub fn set_slow_mutant(&mut self, mutant: Option<dace::SlowMutant>) {
        (self.meter.mutant, self.holder.mutant, self.reads.mutant) = (mutant, mutant, mutant);
        (self.peers.mutant, self.intake.spacing.mutant) = (mutant, mutant);
    }

    /// What this replica knew about the clocks at the last [`crate::Observation::HealthUpdated`].
    #[must_use]
    pub fn clock_report(&self) -> &ClockReport {
        &self.clocks.report
    }

    /// The cores of the served epochs, oldest first.
    pub fn cores(&self) -> impl Iterator<Item = &dace::Core> {
        let consensus = &self.context.consensus;
        consensus.epochs().filter_map(|served| consensus.core(served.epoch))
    }

    /// Offers journals and sends the notice in the next turn, because links or epochs have changed.
    fn reconnect_soon(&mut self) {
        self.streams.connect_due_ns = 0;
        self.peers.announce_soon();
        self.activity.note(self.context.now.mono_ns);
    }
}
