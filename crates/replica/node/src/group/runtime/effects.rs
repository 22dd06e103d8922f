//! Performs the effects of the driver on the journals, the state, the links and the waiting clients.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use driver::{Effect, Frame, Observation, Proposer, ReadPath, Rejection, Stop, TuningLimits};
use store::journal::{Base, Flushed};
use types::command::AutopilotMode;
use types::fact::FactKind;
use types::{CommandId, Epoch, Op};

use super::report;
use super::run::{Loop, Reader};
use super::sealing::SealingMessage;
use crate::error::{StopReason, WriteError};
use crate::group::inbox::{Event, Proposal, Write};
use crate::group::readiness::refusal;
use crate::host::clock;
use crate::net::seals::PeerBatch;
use crate::replica::command::submission;
use crate::replica::{Executed, apply};

/// The commands executed in one drain, whose clients get their responses together.
struct Responses<'a> {
    executed: Vec<Arc<Executed>>,
    /// The flush that caused the drain. A single node makes its receipts from it.
    flushed: Option<&'a Arc<Flushed>>,
    is_alone: bool,
}

impl Loop {
    /// Performs effects until the driver has none.
    pub(super) fn drain(&mut self, flushed: Option<&Arc<Flushed>>) -> Result<(), StopReason> {
        let mut responses = Responses { executed: Vec::new(), flushed, is_alone: self.driver.is_alone() };
        while let Some(effect) = self.driver.poll_effect(clock::now()) {
            self.perform(effect, &mut responses)?;
        }
        self.batcher.close(&mut self.journals, self.driver.consensus());
        self.respond(&mut responses);
        Ok(())
    }

    fn perform(&mut self, effect: Effect<Write, Reader>, responses: &mut Responses<'_>) -> Result<(), StopReason> {
        match effect {
            Effect::Append(epoch, record) => {
                self.waiting.said(&record);
                self.batcher.append(&mut self.journals, self.driver.consensus(), epoch, record);
            }
            Effect::OmitBody { epoch, position, readers } => {
                if let Some(tail) = self.journals.shared_tail(epoch) {
                    tail.omit_body(position, readers);
                }
            }
            Effect::Keep(epoch, kept) => self.batcher.keep(&mut self.journals, self.driver.consensus(), epoch, &kept),
            Effect::Flush => {
                self.flush()?;
                self.respond(responses);
            }
            Effect::Trim { epoch, base } => self.trim(epoch, base)?,
            Effect::Retain(epoch, retention) => {
                self.journals.by_epoch.entry(epoch).and_modify(|journal| journal.retention = Some(retention));
                self.apply_retention();
            }
            Effect::BeginEpoch(membership) => {
                self.journals.begin(membership).map_err(StopReason::journal)?;
                // The newest journal must hold the newest head.
                self.tell_sealer(SealingMessage::KeepHead);
            }
            Effect::EpochOver(epoch) => self.journals.opener.folders.set_over(epoch).map_err(StopReason::journal)?,
            Effect::CloseEpoch(epoch) => {
                self.respond(responses);
                self.flush()?;
                self.waiting.close(epoch);
                self.batcher.close_epoch(&mut self.journals, epoch);
                self.journals.end(epoch).map_err(StopReason::journal)?;
            }
            Effect::Execute { epoch, timestamp, id, body } => {
                let (executed, _) = self.executor.execute(epoch, (timestamp, id), &body).map_err(StopReason::state)?;
                if executed.facts.iter().any(|fact| fact.kind == FactKind::ZonePut) {
                    self.driver.handle_zones_changed();
                }
                if executed.facts.first().is_some_and(|fact| fact.kind == FactKind::Erase) {
                    self.forget_prefixes(id, &body);
                }
                responses.executed.push(executed);
            }
            Effect::Cut { epoch, cut } => {
                self.executor
                    .close(epoch, cut)
                    .into_iter()
                    .for_each(|block| self.tell_sealer(SealingMessage::Block(block)));
            }
            Effect::Hurry(is_hurried) => self.tell_sealer(SealingMessage::Hurry(is_hurried)),
            Effect::Checkpoint => self.tell_sealer(SealingMessage::Checkpoint),
            Effect::LookUpGenesis => self.look_up_genesis()?,
            Effect::LookUpZones => self.look_up_zones()?,
            Effect::FetchSnapshot { cut, peers } => self.fetch(cut, &peers),
            Effect::Send(to, frame) => self.transport.send(to, &frame),
            Effect::Announce(notice) => {
                self.transport.broadcast(&Frame::Notice(notice, self.group.ledger.heads_to_announce()));
            }
            Effect::StartFeed { to, epoch, session, start, first } => {
                if let Some(journal) = self.journals.by_epoch.get(&epoch) {
                    self.transport.start_feed(to, (self.group.identity.group, journal), (session, start), first);
                }
            }
            Effect::Grant { epoch, reader, session, len } => {
                self.journals.shared_tail(epoch).into_iter().for_each(|tail| tail.grant(reader, session, len));
            }
            Effect::StopFeed { session } => self.transport.stop_feed(session),
            Effect::Heartbeat(epoch, heartbeat) => {
                if let Some(tail) = self.journals.shared_tail(epoch) {
                    tail.publish(heartbeat);
                }
            }
            Effect::MeasureLinks => {
                self.transport.report(&mut self.driver);
                self.group.links.measure();
                self.follow_transfer();
                self.update_retention();
                self.driver.declare_stalled(self.group.links.is_declared_stalled());
                self.group.host.metrics.set_queued(self.driver.queued_writes());
            }
            Effect::PeerBatch { seal, headers } => self.waiting.vouched(&Arc::new(PeerBatch::new(seal, headers))),
            Effect::Encode(writes) => self.encode(writes),
            Effect::Proposed { epoch, id, proposer: Proposer::Client(write), .. } => self.proposed(epoch, id, write),
            Effect::Proposed { proposer: Proposer::Driver(_), .. } => {}
            Effect::WriteRejected(write, why) => self.reject(write, why),
            Effect::Voided(id) => self.resubmit(id),
            Effect::Covered(id) => {
                self.executor.forget(id);
                self.waiting.take(id).into_iter().for_each(|client| _ = client.send(Err(WriteError::TimedOut)));
            }
            Effect::ReadReady(reader, path) => self.serve_read(reader, path),
            Effect::ReadRejected(reader, why) => _ = reader.answer.send(Err(error_of(why))),
            Effect::Membership(membership) => {
                let members: Vec<u32> = membership.members.iter().map(|member| member.0).collect();
                tracing::info!(epoch = membership.epoch.0, ?members, f = membership.f, "new epoch started");
                self.group.set_membership(membership);
            }
            Effect::Availability(now) => self.group.readiness.publish(now.readiness, now.quorum_lost_ns),
            Effect::Observed(observation) => self.observe(&observation),
            Effect::Stop(stop) => return Err(reason_of(stop)),
        }
        Ok(())
    }

    fn encode(&mut self, writes: Vec<Write>) {
        let count = writes.len();
        if let Some(proposal) = Proposal::of(writes) {
            self.driver.handle_encoded(proposal.submission.clone(), Write::Alone(proposal), count);
        }
    }

    fn proposed(&mut self, epoch: Epoch, id: CommandId, write: Write) {
        let Some(proposal) = write.into_proposal() else { return };
        let Proposal { command, submission, answer } = *proposal;
        self.executor.remember(id, submission.slots, command);
        let contended = self.driver.consensus().core(epoch).map(|core| core.contended_slots(id).collect());
        self.waiting.insert(epoch, id, answer, contended.unwrap_or_default());
    }

    fn reject(&self, write: Write, why: Rejection) {
        if why == Rejection::Overloaded {
            self.group.host.metrics.shed();
        }
        let _ = write.into_asker().send(Err(error_of(why)));
    }

    fn flush(&mut self) -> Result<(), StopReason> {
        self.batcher.close(&mut self.journals, self.driver.consensus());
        self.journals.write()
    }

    fn respond(&mut self, responses: &mut Responses<'_>) {
        let executed = core::mem::take(&mut responses.executed);
        let count = executed.iter().map(|executed| executed.commands()).sum();
        self.group.host.metrics.executed(count);
        self.waiting.executed(executed, responses.flushed, responses.is_alone);
        if count > 0 {
            crate::faults::pass("answered");
        }
    }

    fn trim(&mut self, epoch: Epoch, base: dace::Base) -> Result<(), StopReason> {
        self.flush()?;
        let base = Base { below: base.position + 1, bytes: base.bytes.into() };
        let Some(journal) = self.journals.by_epoch.get(&epoch) else { return Ok(()) };
        let inbox = self.group.inbox.clone();
        // A loop that waited for a slow or hung disk would send no heartbeats, and could not report the stall.
        journal.writer.begin_trim(self.group.identity.group, base, move |trimmed| {
            if let Err(error) = trimmed {
                tracing::warn!(%error, "the journal was not trimmed; trying again in 30 s");
                inbox.tell(Event::TrimFailed(epoch));
            }
        });
        Ok(())
    }

    fn look_up_zones(&mut self) -> Result<(), StopReason> {
        let state = &self.group.state;
        let rows = state.read_now(|rows| catalog::query::zones(rows)).map_err(StopReason::state)?;
        let mode =
            state.read_now(|rows| catalog::autopilot::mode(rows)).map_err(StopReason::state)?.unwrap_or_default();
        self.driver.set_tuning((mode != AutopilotMode::Off).then_some(TuningLimits::DEFAULT));
        let manual: Vec<_> = rows.into_iter().map(|row| row.zone).collect();
        let is_planned = |zone: &str| manual.iter().all(|set| set.zone != zone);
        self.driver.handle_planned_zones(self.group.autopilot.zones(mode, &manual), &is_planned);
        Ok(())
    }

    /// An erasure was executed: the autopilot drops the directories of its key.
    fn forget_prefixes(&mut self, id: CommandId, body: &bytes::Bytes) {
        if let Ok((_, command)) = apply::decode(id, body)
            && let Op::Erase(erase) = command.op
            && self.group.autopilot.follower.lock().erase(&erase.bucket, &erase.key)
        {
            self.driver.handle_zones_changed();
        }
    }

    fn look_up_genesis(&mut self) -> Result<(), StopReason> {
        match self.group.state.read_now(|rows| catalog::query::genesis(rows)).map_err(StopReason::state)? {
            Some(row) if row.genesis != self.group.identity.genesis => return Err(StopReason::OtherGenesis),
            Some(_) => self.driver.handle_founded(),
            None => {}
        }
        Ok(())
    }

    /// Hands a write that was dropped with its epoch back to the driver.
    fn resubmit(&mut self, id: CommandId) {
        let Some((command, answer)) = self.executor.forget(id).zip(self.waiting.take(id)) else { return };
        match submission(&command) {
            Ok(submission) => {
                let proposal = Box::new(Proposal { command, submission, answer });
                self.driver.handle_voided_write(proposal.submission.clone(), Write::Alone(proposal));
            }
            Err(error) => _ = answer.send(Err(error)),
        }
    }

    fn serve_read(&self, reader: Reader, path: ReadPath) {
        match path {
            ReadPath::Barrier(_) => self.group.host.metrics.ordered_read(),
            ReadPath::Lease | ReadPath::Quorum => self.group.host.metrics.read(path == ReadPath::Lease),
        }
        let _ = reader.answer.send(Ok(reader.needs_view.then(|| self.group.state.view_now())));
    }

    fn observe(&self, observation: &Observation) {
        report::log(&self.group.host.metrics, observation);
        match observation {
            Observation::HealthUpdated => {
                self.group.readiness.publish_lag(self.driver.lag());
                report::publish_health(&self.group, self.driver.own_measure(), &self.driver.peer_health());
                self.group.host.cluster_clock.publish(self.driver.clock_report());
            }
            Observation::ClockJumped { .. } => _ = self.group.autopilot.clock_jumps.fetch_add(1, Ordering::Relaxed),
            // A member may sign its ledger once the rollback check has passed.
            Observation::Started { .. } if self.group.members.current().has(self.group.identity.replica) => {
                self.tell_sealer(SealingMessage::KeepHead);
            }
            _ => {}
        }
    }
}

fn error_of(rejection: Rejection) -> WriteError {
    match rejection {
        Rejection::Core(error) => crate::error::not_submitted(error),
        Rejection::Overloaded => {
            WriteError::SlowDown("writes arrive faster than they can be sent to the other members")
        }
        Rejection::Unavailable(readiness) => refusal(readiness).unwrap_or(WriteError::TimedOut),
        Rejection::MembersChanged => WriteError::NotReady("the members have changed".to_owned()),
        Rejection::Contended => WriteError::SlowDown("the listed keys keep changing"),
    }
}

fn reason_of(stop: Stop) -> StopReason {
    match stop {
        Stop::Removed => StopReason::Removed,
        Stop::Refused { by, reason } => StopReason::Refused { by, reason },
        Stop::RolledBack { peer, id } => StopReason::RolledBack { peer, id },
        Stop::Isolated(error) => StopReason::Isolated(error.to_string()),
        Stop::Outdated => StopReason::Outdated,
        Stop::Inconsistent(error) => StopReason::consensus(error),
    }
}
