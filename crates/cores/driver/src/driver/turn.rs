//! The periodic work of the driver, as a list of tasks that each tick runs through.

use super::Driver;
use crate::effect::{Effect, Observation};
use crate::heartbeats::Pace;
use crate::journals::Taken;
use crate::preference;
use crate::readiness::Readiness;
use crate::tail::Heartbeat;

/// One step of a turn. The effects of a task, and the outputs of the core that it causes, come before the next task.
pub(super) enum Task {
    Admit,
    Leases,
    Assess,
    Flush,
    Write,
    Start,
    Connect,
    Suspect,
    MeasureLinks,
    MeasureLag,
    Prefer,
    LookUpGenesis,
    ProposeGenesis,
    Readiness,
    LookUpZones,
    Heartbeat,
    PublishHeartbeat(Taken),
    Retry,
    Trim,
    End,
}

/// The tasks of a tick. The first flush comes early, so that the disk works while the others run.
pub(super) const TURN: [Task; 16] = [
    Task::Admit,
    Task::Leases,
    Task::Assess,
    Task::Flush,
    Task::Start,
    Task::Connect,
    Task::Suspect,
    Task::MeasureLinks,
    Task::LookUpGenesis,
    Task::Readiness,
    Task::LookUpZones,
    Task::Heartbeat,
    Task::Retry,
    Task::Trim,
    Task::Flush,
    Task::End,
];

impl<W, R> Driver<W, R> {
    pub(super) fn run(&mut self, task: Task) {
        if matches!(task, Task::Connect | Task::MeasureLinks) && !self.does_periodic_work() {
            return;
        }
        let Self { context, peers, streams, .. } = self;
        match task {
            Task::Admit => {
                self.deliveries.update(context, peers);
                let free_len = self.deliveries.free_len(context.now.mono_ns, peers);
                let free_len = free_len.saturating_sub(self.writes.waiting_len());
                self.intake.advance(context, free_len, self.deliveries.are_links_the_limit());
            }
            Task::Leases => self.holder.update(context, &self.leases, peers.own.is_slow()),
            Task::Assess => self.assess(),
            Task::Flush => self.flush(),
            Task::Write => self.write(),
            Task::Start => {
                if self.rollback_check.try_start(context) {
                    self.bootstrap.started_ns = context.now.mono_ns;
                    self.reconnect_soon();
                }
            }
            Task::Connect => {
                streams.resume_offers(context, peers, self.snapshots.is_wanted());
                match (context.is_due(&mut streams.connect_due_ns, context.timers.connect_ns), context.is_started) {
                    (true, true) => streams.offer(context, peers, &mut self.journals),
                    (true, false) => self.rollback_check.ask(context, peers),
                    (false, _) => {}
                }
            }
            Task::Suspect => {
                let timers = context.timers;
                let gap_ns =
                    if self.activity.is_quiet { timers.heartbeat_quiet_ns() } else { timers.heartbeat_idle_ns };
                if peers.evaluate(context, gap_ns) {
                    self.update_health();
                }
            }
            Task::MeasureLinks => {
                let due_ns = self.preference_due_ns;
                if context.is_due(&mut self.preference_due_ns, context.timers.preference_ns) {
                    self.preference_due_ns -= self.meter.jitter_ns(context);
                    let is_timed = due_ns > self.activity.quiet_until_ns;
                    self.deliveries.handle_lag(if is_timed { context.now.mono_ns - due_ns } else { 0 });
                    context.emit(Effect::MeasureLinks);
                    self.agenda.push_front(Task::Prefer);
                    self.agenda.push_front(Task::MeasureLag);
                }
            }
            Task::MeasureLag => self.measure_lag(),
            Task::Prefer => {
                self.meter.update(context, peers, &self.lag);
                let distance_ns = preference::update(context, peers, &self.deliveries, &mut self.proposal_age);
                self.intake.spacing.set_distance(distance_ns, context.timers.flushes_per_round_trip);
                self.holder.quorum_read_ns = distance_ns;
                self.round_trips.update(context, peers, self.holder.has_planned_leases);
                self.clocks.update(context, peers, self.activity.is_hurried);
                if let Some(limits) = &self.tuning {
                    let (timing, term_ns) = limits.tune(peers.slowest_response_ns(context));
                    context.consensus.set_timing(timing);
                    context.consensus.set_lease_term(term_ns);
                    context.consensus.set_leases_idle(self.leases.is_idle(context.now.mono_ns));
                }
                self.pause_reading(self.is_pause_requested);
                self.update_health();
            }
            Task::LookUpGenesis => {
                if self.bootstrap.look_up(context) {
                    self.agenda.push_front(Task::ProposeGenesis);
                }
            }
            Task::ProposeGenesis => self.bootstrap.propose(context),
            Task::Readiness => self.update_readiness(),
            Task::LookUpZones => {
                if context.is_started && core::mem::take(&mut self.zones_changed) {
                    context.emit(Effect::LookUpZones);
                }
            }
            Task::Heartbeat => self.heartbeat(),
            Task::PublishHeartbeat(Taken { epoch, beat, readers, when_durable }) => {
                if let Some(base) = context.consensus.peer_base(epoch) {
                    let is_quiet = self.activity.is_quiet;
                    context.emit(Effect::Heartbeat(epoch, Heartbeat { beat, base, is_quiet, readers, when_durable }));
                }
            }
            Task::Retry => {
                self.writes.retry(context);
                self.replays.advance(context, peers, self.progress.cut, self.snapshots.transfer());
                self.snapshots.fetch(context, peers, self.progress.cut, self.replays.is_advancing);
                self.snapshots.report(context, peers, self.replays.is_advancing);
            }
            Task::Trim => self.journals.trim(context),
            Task::End => self.meter.pauses.due_ns = Some(self.deadline().max(self.context.now.mono_ns)),
        }
    }

    /// Notes how late this turn begins. An input may have moved the deadline since the last turn, in either direction.
    pub(super) fn measure_pause(&mut self) {
        let now_ns = self.context.now.mono_ns;
        if let Some(due_ns) = self.meter.pauses.due_ns.take().filter(|due_ns| *due_ns < now_ns) {
            self.meter.pauses.note(now_ns.saturating_sub(due_ns.max(self.deadline())));
        }
    }

    fn update_health(&mut self) {
        let overruled = self.cores().map(|core| core.counters().overruled).sum();
        if overruled > core::mem::replace(&mut self.overruled, overruled) {
            self.context.observe(Observation::RecoveryOverruled);
        }
        self.readiness.recount(&self.context, &self.peers);
        self.context.observe(Observation::HealthUpdated);
    }

    fn measure_lag(&mut self) {
        let is_reading = !self.streams.is_paused && !self.awaits_transfer();
        self.lag.observe_admission(&self.context, self.intake.is_blocked());
        self.lag.update(&mut self.context, &self.peers, is_reading);
    }

    fn update_readiness(&mut self) {
        let awaits_transfer = self.awaits_transfer();
        self.readiness.set_behind(&self.context, awaits_transfer, self.lag.lag.is_excluded);
        let (context, is_founded) = (&mut self.context, self.bootstrap.is_founded);
        self.readiness.advance(context, &self.peers);
        self.readiness.publish(context, is_founded);
        if let readiness @ Readiness::NoQuorum { .. } = self.readiness.readiness(context, is_founded) {
            self.reads.give_up(context, readiness);
        }
    }

    /// Finds whether the group is hurried, and whether it is quiet.
    fn assess(&mut self) {
        let is_settled =
            || self.sends_heartbeats() && self.peers.are_fed(self.context.membership.epoch) && !self.is_busy();
        let is_quiet = self.activity.is_silent(&self.context) && is_settled();
        let was_hurried = self.activity.is_hurried;
        self.activity.update(&mut self.context, is_quiet);
        if self.activity.is_hurried && !was_hurried {
            self.peers.announce_heads(&self.context.timers, true);
        }
    }

    /// A quiet replica wakes its peers only with its heartbeats.
    fn does_periodic_work(&self) -> bool {
        !self.activity.is_quiet || self.journals.deadline().is_none_or(|due_ns| due_ns <= self.context.now.mono_ns)
    }

    fn flush(&mut self) {
        let now_ns = self.context.now.mono_ns;
        let Some(due_ns) = self.journals.flush_due_ns() else { return };
        let is_hurried = self.activity.is_hurried || !self.defers || self.activity.is_reading(now_ns);
        if due_ns <= now_ns || is_hurried || self.peers.may_need_any_vote(&self.context) {
            self.intake.spacing.flushed(now_ns);
            self.agenda.push_front(Task::Write);
            self.journals.begin_flush(&mut self.context, |taken| self.agenda.push_front(Task::PublishHeartbeat(taken)));
        }
    }

    fn write(&mut self) {
        for epoch in self.journals.by_epoch.keys() {
            let status = self.context.consensus.core(*epoch).map(dace::Core::status);
            if let Some(status) = status.filter(|status| status.appended > status.durable) {
                self.meter.flushes.begin(self.context.now.mono_ns, *epoch, status.appended);
            }
        }
        self.context.emit(Effect::Flush);
    }

    fn heartbeat(&mut self) {
        if self.does_periodic_work() {
            self.peers.announce(&mut self.context);
        }
        if !self.sends_heartbeats() {
            return;
        }
        let (timers, now_ns, is_busy) = (self.context.timers, self.context.now.mono_ns, self.is_busy());
        let needs_promises = self.cores().any(dace::Core::needs_promises);
        let is_hurried = self.activity.is_hurried || self.cores().any(dace::Core::has_global_command);
        let idle_ns = if self.activity.is_quiet { timers.heartbeat_quiet_ns() } else { timers.heartbeat_idle_ns };
        // On a narrow link, frequent heartbeats would take a tenth of the bandwidth, only to wait behind bodies.
        let shortest_ns = timers.heartbeat_busy_ns.max((self.deliveries.queueing_ns / 4).min(idle_ns / 2));
        let pace_of = |id| {
            let peer = self.peers.by_id.get(&id);
            let awaits_all = !self.defers || peer.is_some_and(|peer| now_ns < peer.reads_until_ns);
            let busy_ns = if awaits_all || needs_promises {
                shortest_ns
            } else if is_hurried {
                // What is deferred should be late by only a small part of the round trip.
                let round_trip_ns = peer.and_then(|peer| peer.health.round_trip_ns).unwrap_or(0);
                shortest_ns.max((round_trip_ns / 8).clamp(2 * timers.heartbeat_busy_ns, 4 * timers.heartbeat_busy_ns))
            } else {
                idle_ns
            };
            Pace { busy_ns: busy_ns.min(idle_ns), idle_ns, awaits_all }
        };
        let publish = |taken| self.agenda.push_front(Task::PublishHeartbeat(taken));
        self.journals.heartbeats(&mut self.context, is_busy, pace_of, publish);
    }

    pub(super) fn sends_heartbeats(&self) -> bool {
        self.context.is_started && !self.peers.by_id.is_empty()
    }

    pub(super) fn is_heartbeat_overdue(&self) -> bool {
        // A quiet replica leaves it to the next turn, whose periodic work would otherwise be skipped.
        let is_late = self.journals.late_ns().is_some_and(|late_ns| self.context.now.mono_ns >= late_ns);
        self.sends_heartbeats() && !self.activity.is_quiet && is_late
    }

    /// Whether anything waits for promises, which heartbeats carry.
    fn is_busy(&self) -> bool {
        let is_core_busy = |core: &dace::Core| {
            let status = core.status();
            status.in_flight > 0 || status.committed > 0 || core.blocking().any(|(_, _, first)| first.is_some())
        };
        let is_waiting = self.progress.has_unsealed() || self.writes.has_voided() || self.reads.has_held();
        !self.is_alone() && (is_waiting || self.cores().any(is_core_busy))
    }
}
