//! The simulated runtime: performs the effects of the production driver on the simulated disk, network and state.

use dace::Membership;
use driver::{Effect, Frame, Retention, Stop};
use types::{CommandId, Epoch};

use super::check::{Checked, ensure, violation};
use super::disk::Item;
use super::machine::{Asker, Fate};
use super::reconf::Stage;
use super::world::{EPOCH, World};

impl World {
    /// Performs effects until the driver has none, or its process has ended.
    pub(crate) fn effects(&mut self, at: usize) -> Checked {
        let clock = self.clock(at);
        while let Some(effect) = self.life(at).and_then(|life| life.driver.poll_effect(clock)) {
            self.perform(at, effect)?;
        }
        Ok(())
    }

    fn perform(&mut self, at: usize, effect: Effect<Asker, Asker>) -> Checked {
        match effect {
            Effect::Append(epoch, record) => self.appended(at, epoch, record)?,
            Effect::OmitBody { epoch, position, readers } => self.tail(at, epoch).omit_body(position, readers),
            Effect::Keep(epoch, kept) => self.machines[at].disk.append(epoch, Item::Kept(kept)),
            Effect::Flush => {
                self.life(at).into_iter().for_each(|life| life.wants_flush = true);
                self.start_flush(at);
            }
            Effect::Trim { epoch, base } => self.trim(at, epoch, base),
            Effect::Retain(epoch, Retention { after, is_extended }) => {
                let count_max = if is_extended { u64::MAX } else { self.plan.retained_records };
                self.machines[at].disk.retain(epoch, after, count_max);
            }
            Effect::BeginEpoch(membership) => self.begin_epoch(at, membership),
            Effect::EpochOver(epoch) => {
                self.trace.say(self.queue.now(), || format!("r{at}: epoch {epoch} is over", at = at + 1));
                self.coverage.epochs_over += 1;
                self.machines[at].disk.over = epoch;
                self.comes_to(at, Stage::Over);
            }
            Effect::CloseEpoch(epoch) => self.close_epoch(at, epoch),
            Effect::Execute { epoch, timestamp, id, body } => self.execute(at, epoch, (timestamp, id), &body)?,
            Effect::Cut { epoch, cut } => self.cut(at, epoch, cut)?,
            Effect::Checkpoint => self.request_checkpoint(at),
            Effect::LookUpGenesis => {
                if let Some(life) = self.life(at)
                    && matches!(catalog::query::genesis(&life.live), Ok(Some(_)))
                {
                    life.driver.handle_founded();
                }
            }
            Effect::LookUpZones => self.report_zones(at),
            Effect::FetchSnapshot { cut, mut peers } => {
                peers.reverse();
                self.request_snapshot(at, cut, peers);
            }
            Effect::Send(to, frame) => {
                let to = self.index(to);
                self.check_response(at, to, &frame)?;
                self.send_urgent(at, to, frame);
            }
            Effect::Announce(notice) => {
                (0..self.machines.len())
                    .for_each(|to| self.send_urgent(at, to, Frame::Notice(notice.clone(), Vec::new())));
            }
            Effect::StartFeed { to, epoch, session, start, first } => {
                self.start_feed(at, (self.index(to), epoch), (session, start), first);
            }
            Effect::Grant { epoch, reader, session, len } => {
                self.tail(at, epoch).grant(reader, session, len);
                self.run_feeds(at, epoch, &[reader]);
            }
            Effect::StopFeed { session } => self.stop_feed(at, session),
            Effect::Heartbeat(epoch, heartbeat) => {
                let readers = self.tail(at, epoch).publish(heartbeat);
                self.run_feeds(at, epoch, &readers);
            }
            Effect::MeasureLinks => self.measure_links(at),
            // Simulated journals and blocks are not signed.
            Effect::PeerBatch { .. } | Effect::Hurry(_) => {}
            Effect::Encode(askers) => self.encode(at, askers),
            Effect::Proposed { epoch, id, body, proposer } => self.proposed(at, (epoch, id), body, proposer)?,
            Effect::WriteRejected(asker, why) | Effect::ReadRejected(asker, why) => self.rejected(at, asker, why),
            Effect::Voided(id) => self.void(at, id)?,
            Effect::Covered(id) => self.covered(at, id)?,
            Effect::ReadReady(reader, path) => self.read_ready(at, reader, path)?,
            Effect::Membership(membership) => self.check_membership(at, &membership)?,
            Effect::Availability(availability) => self.check_availability(at, availability)?,
            Effect::Observed(observation) => self.observe(at, &observation)?,
            Effect::Stop(stop) => self.stop(at, &stop)?,
        }
        Ok(())
    }

    fn begin_epoch(&mut self, at: usize, membership: Membership) {
        self.trace.say(self.queue.now(), || format!("r{at} begins {membership:?}", at = at + 1));
        let machine = &mut self.machines[at];
        let state = machine.life.as_ref().and_then(|life| life.image.membership.as_ref());
        let is_here = state.is_some_and(|of| of.epoch == membership.epoch);
        let is_later = membership.epoch > EPOCH;
        self.coverage.enters_by_execution += u64::from(is_later && is_here);
        self.coverage.enters_by_notice += u64::from(is_later && !is_here);
        machine.disk.begin(membership);
    }

    fn close_epoch(&mut self, at: usize, epoch: Epoch) {
        self.trace.say(self.queue.now(), || format!("r{at} closes epoch {epoch}", at = at + 1));
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut() else { return };
        machine.disk.close(epoch);
        life.transport.close_epoch(epoch);
        // A command in a restored or installed state is never reported as void.
        let submitted = &self.judge.history.submitted;
        let is_old = |id: &CommandId| submitted.get(id).is_some_and(|submitted| submitted.epoch <= epoch);
        let open: Vec<_> = life.waiting.extract_if(.., |id, _| is_old(id)).collect();
        open.into_iter().for_each(|(_, asker)| self.never_answered(asker));
    }

    fn stop(&mut self, at: usize, stop: &Stop) -> Checked {
        match stop {
            Stop::Removed => {
                self.coverage.members_removed += 1;
                self.retire(at, Fate::Removed)
            }
            Stop::Refused { by, reason } => {
                ensure(self.machines[at].is_rolled_back, "refusal", || {
                    format!("r{at}, whose disk was never rolled back, is refused by r{by}: {reason}", at = at + 1)
                })?;
                self.retire(at, Fate::Refused)
            }
            Stop::RolledBack { .. } | Stop::Isolated(_) if self.machines[at].is_rolled_back => {
                self.retire(at, Fate::Refused)
            }
            Stop::RolledBack { .. } | Stop::Isolated(_) => {
                violation("stream", format!("r{at} stops: {stop:?}", at = at + 1))
            }
            Stop::Outdated | Stop::Inconsistent(_) => {
                violation("restart", format!("r{at} stops: {stop:?}", at = at + 1))
            }
        }
    }
}
