//! Routes each output of the consensus core to the part of the driver that it concerns, or on to the runtime.

use bytes::Bytes;
use dace::{Entry, Membership, Message, Output, Reconfig, Record, ReplicaOutput, SlowMutant};
use types::journal::RecordKind;
use types::{CommandId, Epoch, ReplicaId, Timestamp};

use super::Driver;
use crate::effect::{Effect, Stop};
use crate::frame::Frame;

/// How far execution has come.
pub(super) struct Progress {
    /// The newest cut.
    pub(super) cut: Timestamp,
    /// The highest executed timestamp.
    executed: Timestamp,
    /// The timestamp of an executed membership change, until a cut covers it.
    epoch_boundary: Option<Timestamp>,
}

impl Progress {
    pub(super) fn new(cut: Timestamp, executed: Timestamp) -> Self {
        Self { cut, executed, epoch_boundary: None }
    }

    /// Whether an executed command waits for a cut.
    pub(super) fn has_unsealed(&self) -> bool {
        self.executed > self.cut
    }
}

impl<W, R> Driver<W, R> {
    pub(super) fn handle_output(&mut self, output: ReplicaOutput) {
        match output {
            ReplicaOutput::Core { epoch, output } => self.handle_core_output(epoch, output),
            ReplicaOutput::Begin { membership } => {
                self.advance_membership(&membership);
                self.journals.begin(&membership, self.context.replica);
                self.context.emit(Effect::BeginEpoch(membership));
                // The previous epoch is over only when enough members hold its final state durably.
                self.context.emit(Effect::Checkpoint);
                self.reconnect_soon();
            }
            ReplicaOutput::Over { epoch } => {
                self.context.emit(Effect::EpochOver(epoch));
                self.reconnect_soon();
            }
            ReplicaOutput::Closed { epoch } => {
                self.peers.close_epoch(&mut self.context, epoch);
                self.reads.close_epoch(&mut self.context, epoch);
                self.readiness.close_epoch(epoch);
                self.intake.close_epoch(epoch);
                self.meter.flushes.close_epoch(epoch);
                self.journals.by_epoch.remove(&epoch);
                self.context.emit(Effect::CloseEpoch(epoch));
            }
            ReplicaOutput::Removed => self.context.emit(Effect::Stop(Stop::Removed)),
        }
    }

    fn handle_core_output(&mut self, epoch: Epoch, output: Output) {
        let context = &mut self.context;
        match output {
            Output::Append(record) => self.append(epoch, record),
            Output::Keep(kept) => {
                self.holder.handle_vote(context, &self.round_trips, (epoch, kept.header.id));
                context.emit(Effect::Keep(epoch, kept));
            }
            Output::Send { to, message } => self.send_message(to, epoch, message),
            Output::Execute { timestamp, id, body, .. } => self.execute(epoch, timestamp, id, body),
            Output::Cut { timestamp: cut } => {
                self.progress.cut = self.progress.cut.max(cut);
                context.emit(Effect::Cut { epoch, cut });
                // This replica may have entered the next epoch, and made that checkpoint, long before it got here.
                if self.progress.epoch_boundary.take_if(|at| *at <= cut).is_some() {
                    context.emit(Effect::Checkpoint);
                }
            }
            Output::ReadReady { read } | Output::LeasedReady { read } => {
                if self.readiness.read_ready((epoch, read)) {
                    self.readiness.publish(context, self.bootstrap.is_founded);
                } else {
                    self.reads.ready(context, (epoch, read));
                }
            }
            Output::ReadContended { read } | Output::LeasedContended { read } => {
                self.reads.contended(context, (epoch, read));
            }
            Output::ReadAgain { read } => {
                if !self.readiness.forget_read((epoch, read)) {
                    self.reads.overtaken(context, (epoch, read));
                }
            }
            Output::Pends { slots, .. } => self.leases.add_pending(&slots),
            Output::Settles { slots, .. } => self.leases.remove_pending(&slots),
            Output::Lease { zone, until } => self.leases.set_expiry(epoch, &zone, until),
            Output::WantSnapshot { cut } => self.snapshots.want(context, cut),
            Output::Void { id } => {
                self.reads.abandoned(id);
                self.intake.abandoned(id);
                context.emit(Effect::Voided(id));
            }
            Output::Covered { id } => {
                self.reads.abandoned(id);
                self.intake.abandoned(id);
                context.emit(Effect::Covered(id));
            }
            Output::Ended { .. } => unreachable!("`dace::Replica` handles the end of an epoch itself"),
        }
    }

    fn append(&mut self, epoch: Epoch, record: Record) {
        let (context, header) = (&mut self.context, record.header);
        match header.kind {
            RecordKind::Propose => self.deliveries.handle_proposal(context.now.mono_ns, epoch, &record),
            // Promises that waited for a slow coordinator would delay the cuts of all members.
            RecordKind::Ack
                if self.peers.is_slow(header.id.replica) && !self.meter.mutates(SlowMutant::PromisesWaitForSlow) => {}
            RecordKind::Ack if context.has_body_in_flight(epoch, header.id) => {}
            RecordKind::Ack => self.proposal_age.handle_ack(context, epoch, header.timestamp),
            _ => {}
        }
        self.lag.handle_append(crate::tail::len_of(&record));
        self.journals.appended(context, epoch, &header);
        self.activity.note(context.now.mono_ns);
        self.peers.rouse(context.now.mono_ns);
        context.emit(Effect::Append(epoch, record));
        if header.kind == RecordKind::Prepare
            && context.has_flow_control(epoch)
            && let Some(readers) = context.consensus.core(epoch).map(|core| core.holders_of(header.id))
        {
            context.emit(Effect::OmitBody { epoch, position: header.position, readers });
        }
    }

    fn send_message(&mut self, to: ReplicaId, epoch: Epoch, mut message: Message) {
        let context = &mut self.context;
        if let Message::Fetch { id } = message
            && context.has_flow_control(epoch)
            && context.consensus.core(epoch).is_some_and(|core| core.has_attached(id))
        {
            message = Message::FetchDecision { id };
        }
        if matches!(message, Message::Ask { .. }) {
            self.activity.handle_ask(context);
            self.peers.rouse(context.now.mono_ns);
        }
        self.peers.send(context, to, Frame::Message(epoch, message));
    }

    fn execute(&mut self, epoch: Epoch, timestamp: Timestamp, id: CommandId, body: Bytes) {
        self.progress.executed = self.progress.executed.max(timestamp);
        let next = Reconfig::from_body(&body);
        self.context.emit(Effect::Execute { epoch, timestamp, id, body });
        self.reads.executed(&mut self.context, id);
        self.intake.handle_executed(self.context.now.mono_ns, id);
        let Some(next) = next else { return };
        if next.logic > self.cluster_version_max {
            return self.context.emit(Effect::Stop(Stop::Outdated));
        }
        self.progress.epoch_boundary = Some(timestamp);
        self.advance_membership(&Membership::after(epoch, Entry { reconfig: id, at: timestamp }, next));
    }

    /// Adopts an epoch if it is newer than the one known.
    pub(super) fn advance_membership(&mut self, membership: &Membership) {
        if membership.epoch <= self.context.membership.epoch {
            return;
        }
        // The form of the leases depends on the cluster version, and an arbiter holds none.
        self.zones_changed |= membership.logic != self.context.membership.logic;
        self.zones_changed |= membership.arbiters != self.context.membership.arbiters;
        self.context.membership = membership.clone();
        // A replica that was alone must stop reading without a quorum before the new epoch can acknowledge a write.
        self.readiness.recount(&self.context, &self.peers);
        self.readiness.publish(&mut self.context, self.bootstrap.is_founded);
        self.context.emit(Effect::Membership(membership.clone()));
    }
}
