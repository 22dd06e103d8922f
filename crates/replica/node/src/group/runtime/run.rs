//! The loop: takes inputs from the inbox and gives them to the driver. `effects.rs` performs what the driver returns.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use driver::{Read, ReconfigRefused};
use store::journal::Flushed;
use store::state::FjallState;
use tokio::sync::oneshot;
use types::{Epoch, ReplicaId};

use super::batch::Batcher;
use super::following::Followers;
use super::journals::{Journals, last_position};
use super::sealing::SealingMessage;
use super::threads::end_loop;
use super::transport::Transport;
use super::waiting::Waiting;
use crate::error::{ChangeError, StopReason, WriteError};
use crate::group::handle::Group;
use crate::group::inbox::{Changing, Event, Heard, Reading, Submitted, Write};
use crate::host::clock;
use crate::replica::executor::Executor;
use crate::replica::overlay::View;

/// How long a shutdown waits for writes in flight. There may be no quorum to commit them.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The driver, with this runtime's handles for writes and reads.
pub(super) type Driver = driver::Driver<Write, Reader>;

/// A client that waits until the state may be read.
pub(super) struct Reader {
    /// Whether it needs a view of the state at that instant.
    pub(super) needs_view: bool,
    pub(super) answer: oneshot::Sender<Result<Option<View>, WriteError>>,
}

/// The loop, and what only its thread uses.
pub(super) struct Loop {
    pub(super) driver: Driver,
    pub(super) executor: Executor<FjallState>,
    pub(super) group: Arc<Group>,
    pub(super) journals: Journals,
    pub(super) batcher: Batcher,
    pub(super) transport: Transport,
    pub(super) sealing: Sender<SealingMessage>,
    pub(super) waiting: Waiting,
    pub(super) followers: Followers,
}

impl Loop {
    /// Runs until it is told to stop and no write is in flight, or until it cannot continue.
    pub(super) fn run(mut self) {
        let served = self.serve();
        let end = end_loop(&self.group, served);
        self.group.inbox.forget_events();
        // Clients in `waiting` learn from their closed channels that the outcome is unknown.
        drop(self.waiting);
        let (writes, reads) = self.driver.into_waiting();
        writes.for_each(|write| Submitted::Write(write).refuse(end.clone()));
        reads.for_each(|read| _ = read.answer.send(Err(end.clone())));
        self.followers.refuse(&end);
        let _ = self.sealing.send(SealingMessage::Stop);
    }

    fn serve(&mut self) -> Result<(), StopReason> {
        let (mut requests, mut events) = (Vec::new(), Vec::new());
        let mut turn_began = Instant::now();
        let mut stop_at: Option<Instant> = None;
        // Until then other members may wait for this one's votes, because it held a lease.
        let mut grants_end_ns = 0;
        if !self.group.host.config.hold_leases {
            self.driver.release_leases(clock::now());
        }
        loop {
            self.end_turn()?;
            let is_drained =
                self.waiting.is_empty() && self.driver.queued_writes() == 0 && !self.driver.has_voided_writes();
            if stop_at.is_some_and(|at| (is_drained && clock::now().mono_ns >= grants_end_ns) || at <= Instant::now()) {
                return Ok(());
            }
            self.take_inputs(&mut requests, &mut events, turn_began);
            turn_began = Instant::now();
            for event in events.drain(..) {
                if matches!(event, Event::Stop) {
                    stop_at.get_or_insert(Instant::now() + SHUTDOWN_TIMEOUT);
                    self.group.autopilot.retire();
                    self.driver.stop_deferring();
                    grants_end_ns = grants_end_ns.max(self.driver.release_leases(clock::now()));
                }
                self.handle_event(event)?;
            }
            for request in requests.drain(..) {
                // A small put has no effect before the end of the turn.
                let is_put = matches!(request, Submitted::Write(Write::Put(_)));
                self.handle_request(request);
                // A single node proposes the whole batch first, so that it shares one append.
                if !self.driver.is_alone() && !is_put {
                    self.drain(None)?;
                }
            }
        }
    }

    /// Waits for inputs, at most until something is due.
    fn take_inputs(&mut self, requests: &mut Vec<Submitted>, events: &mut Vec<Event>, last_turn: Instant) {
        let deadline = self.batcher.deadline(&self.journals).into_iter().fold(self.driver.deadline(), u64::min);
        let until = |time_ns: u64| Duration::from_nanos(time_ns.saturating_sub(clock::now().mono_ns));
        let paced = self.driver.pause().saturating_sub(last_turn.elapsed()).min(until(deadline));
        let pause = paced.max(until(self.driver.next_turn_ns()));
        if !pause.is_zero() {
            std::thread::sleep(pause);
        }
        self.group.inbox.take(requests, events, Some(until(deadline)));
    }

    fn end_turn(&mut self) -> Result<(), StopReason> {
        self.follow_version_alone()?;
        if self.group.ledger.demand.is_awaited() {
            self.driver.handle_ledger_awaited(clock::now());
        }
        self.driver.pause_reading(self.group.host.stall.is_paused());
        self.driver.handle_tick(clock::now());
        self.drain(None)?;
        self.followers.wake(&self.driver);
        if let Some(newest) = self.driver.cores().last() {
            self.group.incarnation.store(newest.status().incarnation.0, Ordering::Relaxed);
        }
        let has_heads = self.batcher.queue_due_heads(&mut self.journals, self.driver.consensus(), clock::now().mono_ns);
        if has_heads { self.journals.write() } else { self.journals.write_refused() }
    }

    /// The version of a group of one member rises without a new epoch. A root stays at the version of the other groups.
    fn follow_version_alone(&mut self) -> Result<(), StopReason> {
        let mut is_outdated = false;
        if let Some(epoch) = self.driver.consensus().newest().filter(|newest| newest.members.len() == 1) {
            let version = self.group.cluster.logic();
            // An older build would accept the epoch, and drop the fields that it does not know from the rows that it rewrites.
            if version == catalog::LOGIC_VERSION && epoch.logic < version {
                self.group.host.require_version(self.group.identity.group, version).map_err(StopReason::journal)?;
            }
            is_outdated = version < dace::LOGIC_WITH_WIDE_SLOTS;
        }
        self.driver.consensus_mut().set_outdated_alone(is_outdated);
        Ok(())
    }

    fn handle_event(&mut self, event: Event) -> Result<(), StopReason> {
        match event {
            Event::Durable(epoch, flushed) => return self.handle_flush(epoch, &flushed),
            Event::Peer(peer, heard) => return self.handle_peer(peer, heard),
            Event::Fetched(incoming) => return self.install(incoming),
            Event::Copied(copied) => return self.exchange(*copied),
            Event::JournalFailed(reason) => return Err(StopReason::Journal(reason)),
            Event::SealingFailed => return Err(StopReason::SealerEnded),
            Event::Trim(cut) => {
                self.driver.handle_stored(clock::now(), cut);
                return self.drain(None);
            }
            Event::Body(body) => {
                self.driver.handle_body(clock::now(), body);
                return self.drain(None);
            }
            Event::TrimFailed(epoch) => self.driver.handle_trim_failed(epoch),
            Event::Keep(head) => self.batcher.keep_head(head, clock::now().mono_ns),
            Event::Signed => self.driver.handle_heads_signed(),
            Event::Zones => self.driver.handle_zones_changed(),
            Event::Store => self.tell_sealer(SealingMessage::Checkpoint),
            Event::Copy(view) => self.tell_sealer(SealingMessage::Copy(view)),
            Event::Stop | Event::LedgerAwaited => {}
            #[cfg(feature = "raft")]
            Event::Look => {}
        }
        Ok(())
    }

    fn handle_request(&mut self, request: Submitted) {
        match request {
            Submitted::Write(write) if self.driver.is_alone() => {
                if let Some(proposal) = write.into_proposal() {
                    self.driver.handle_write(clock::now(), proposal.submission.clone(), Write::Alone(proposal));
                }
            }
            Submitted::Write(write) => {
                self.driver.handle_request(clock::now(), write.ticket(&self.group.writes.leased), write);
            }
            Submitted::Read(Reading { slots, zone, keys, whole, since_ns, answer }) => {
                let reader = Reader { needs_view: whole, answer };
                self.driver.handle_read(clock::now(), Read { slots, zone, keys, is_atomic: whole, since_ns, reader });
            }
            Submitted::Follow(following) => {
                if !self.driver.has_executed(&following.slots, following.place) {
                    self.driver.handle_position_awaited(clock::now());
                }
                self.followers.add(following);
            }
            Submitted::Change(Changing { base, next, answer }) => {
                let proposed = match self.driver.consensus().newest() {
                    Some(newest) if newest.epoch > base => Err(ChangeError::Overtaken(newest.epoch.0)),
                    _ => self.driver.handle_reconfig(clock::now(), &next).map_err(|refused| match refused {
                        ReconfigRefused::Unreachable(node) => ChangeError::Absent(node),
                        ReconfigRefused::Core(error) => error.into(),
                    }),
                };
                let _ = answer.send(proposed);
            }
        }
    }

    fn handle_peer(&mut self, peer: ReplicaId, heard: Heard) -> Result<(), StopReason> {
        // The frame counts against its peer's queue limit until its effects are performed.
        let mut _permit = None;
        match heard {
            Heard::Up(link) => {
                self.transport.links.insert(peer, link);
                self.driver.handle_link_up(clock::now(), peer);
            }
            Heard::Down => {
                self.transport.links.remove(&peer);
                self.driver.handle_link_down(clock::now(), peer);
            }
            Heard::Frame(frame, prepared, permit) => {
                _permit = Some(permit);
                prepared.into_iter().for_each(|(id, prepared)| self.executor.prepare(id, prepared));
                self.driver.handle_frame(clock::now(), peer, *frame);
            }
        }
        self.drain(None)
    }

    fn handle_flush(&mut self, epoch: Epoch, flushed: &Arc<Flushed>) -> Result<(), StopReason> {
        crate::faults::pass("flushed");
        let is_served = self.journals.by_epoch.contains_key(&epoch);
        if let Some(last) = last_position(flushed).filter(|_| is_served) {
            self.waiting.flushed(epoch, last, flushed);
            self.driver.handle_durable(clock::now(), epoch, last);
            self.drain(Some(flushed))?;
        }
        if flushed.latest > 0 {
            self.batcher.heads_durable(flushed.latest);
            if is_served {
                self.journals.head_is_durable(epoch).map_err(StopReason::journal)?;
            }
            self.tell_sealer(SealingMessage::HeadsDurable(flushed.latest));
        }
        Ok(())
    }

    pub(super) fn tell_sealer(&self, message: SealingMessage) {
        // The sealer ends only after the loop, or by a failure that it reports itself.
        let _ = self.sealing.send(message);
    }
}
