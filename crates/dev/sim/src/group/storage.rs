//! Disks at work: flushes, checkpoints, bases, snapshots of peers.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::{Epoch, ReplicaId, Timestamp};

use super::check::Checked;
use super::disk::Item;
use super::event::Turn;
use super::queue::MS;
use super::state::Image;
use super::world::World;

impl World {
    /// Starts a flush of what is queued, if the driver has asked for one and none is running.
    pub(crate) fn start_flush(&mut self, at: usize) {
        let now = self.queue.now();
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut().filter(|life| life.wants_flush) else { return };
        if !machine.disk.start_flush() {
            return;
        }
        life.wants_flush = false;
        let (least, most) = self.plan.flush;
        let factor = if machine.disk.slow_until > now { 20 } else { 1 };
        let latency = (least + self.random.below(most - least + 1)) * factor + machine.disk.delay;
        self.turn_after(at, latency, Turn::Flushed);
    }

    /// A flush has ended: everything that was queued when it began is durable, or the process ends.
    pub(crate) fn flushed(&mut self, at: usize) -> Checked {
        let (now, clock) = (self.queue.now(), self.clock(at));
        if self.machines[at].disk.hung_until > now {
            self.coverage.hung_flushes += 1;
            self.turn_after(at, 10 * MS, Turn::Flushed);
            return Ok(());
        }
        if self.machines[at].disk.full_until > now {
            self.coverage.failed_flushes += 1;
            self.trace.say(now, || format!("r{at} cannot flush: its disk is full", at = at + 1));
            let survives = self.random.below(1000);
            self.crash(at, survives)?;
            let back = self.machines[at].disk.full_until;
            self.restart_at(at, back);
            return Ok(());
        }
        let machine = &mut self.machines[at];
        let grown = machine.disk.finish_flush();
        let decided = machine.disk.take_decided();
        // Who goes on from an older copy of its disk is convicted, and must be.
        for (epoch, position) in grown.iter().filter(|_| !machine.is_rolled_back) {
            let heard = self.judge.words.position(at, *epoch);
            let said = machine.disk.said_after(*epoch, heard).into_iter().flatten().map(|record| &record.header);
            self.judge.words.hear(at, *epoch, said.take_while(|header| header.position <= *position));
        }
        self.coverage.flushes += 1;
        self.decided(at, decided)?;
        for (epoch, position) in grown {
            self.trace.mark(&[10, now, at as u64, position]);
            if let Some(life) = self.life(at) {
                life.driver.handle_durable(clock, epoch, position);
                let readers = life.transport.flushed(epoch, position);
                self.run_feeds(at, epoch, &readers);
            }
            self.effects(at)?;
        }
        self.start_flush(at);
        self.drain(at)
    }

    /// The periodic checkpoint.
    pub(crate) fn checkpoint(&mut self, at: usize) -> Checked {
        let period = self.plan.checkpoint.max(self.timers.heartbeat_busy_ns);
        let jitter = self.random.below(period + 1);
        self.turn_after(at, period / 2 + jitter, Turn::Checkpoint);
        self.begin_checkpoint(at);
        Ok(())
    }

    /// The driver asks for a checkpoint.
    pub(crate) fn request_checkpoint(&mut self, at: usize) {
        self.life(at).into_iter().for_each(|life| life.wants_checkpoint = true);
        self.begin_checkpoint(at);
    }

    /// Begins to store the image of the last cut, if it is new or the driver has asked for it.
    fn begin_checkpoint(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let durable = machine.disk.checkpoint_cut();
        let Some(life) = machine.life.as_mut().filter(|life| life.driver.is_started() && !life.is_checkpointing) else {
            return;
        };
        if core::mem::take(&mut life.wants_checkpoint) || life.image.cut > durable {
            life.is_checkpointing = true;
            let image = Arc::clone(&life.image);
            let latency = MS + self.random.below(20 * MS);
            self.turn_after(at, latency, Turn::Stored { image });
        }
    }

    /// A checkpoint is durable.
    pub(crate) fn stored(&mut self, at: usize, image: Arc<Image>) -> Checked {
        let (now, clock) = (self.queue.now(), self.clock(at));
        let cut = image.cut;
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut() else { return Ok(()) };
        life.is_checkpointing = false;
        // A snapshot may have been installed meanwhile.
        if cut >= machine.disk.checkpoint_cut() {
            machine.disk.checkpoint = Some(image);
            life.driver.handle_stored(clock, cut);
            self.coverage.checkpoints += 1;
            self.trace.say(now, || format!("r{at} has stored the state at {cut}", at = at + 1));
        }
        if life.wants_checkpoint {
            self.begin_checkpoint(at);
        }
        self.drain(at)
    }

    pub(crate) fn trim(&mut self, at: usize, epoch: Epoch, base: dace::Base) {
        let now = self.queue.now();
        self.coverage.trims += 1;
        self.trace.mark(&[11, now, at as u64, base.position]);
        self.trace.say(now, || format!("r{at} trims up to #{} at {}", base.position, base.cut, at = at + 1));
        self.machines[at].disk.append(epoch, Item::Base { position: base.position, bytes: base.bytes });
    }

    /// Asks the last of these peers for its state.
    pub(crate) fn request_snapshot(&mut self, at: usize, cut: Timestamp, peers: Vec<ReplicaId>) {
        let round_trip = peers.last().map_or(0, |peer| 2 * self.net.delay(at, self.index(*peer)));
        self.turn_after(at, round_trip, Turn::Fetch { cut, peers });
    }

    /// The peer sends its sealed state if that is recent enough. Otherwise the next one is asked.
    pub(crate) fn fetch(&mut self, at: usize, cut: Timestamp, mut peers: Vec<ReplicaId>) -> Checked {
        let Some(peer) = peers.pop().map(|peer| self.index(peer)) else { return self.fetched(at, None) };
        let responds = self.machines[peer].is_awake() && self.hears(at, peer) && self.hears(peer, at);
        let image = self.machines[peer].life.as_ref().map(|life| &life.image);
        match image.filter(|image| responds && image.cut >= cut && image.membership.is_some()).cloned() {
            Some(image) => {
                let transfer = MS + self.plan.transfer_min + self.random.below(self.plan.transfer);
                self.life(at).into_iter().for_each(|life| life.transport.is_transferring = true);
                self.turn_after(at, transfer, Turn::Fetched { image });
            }
            None => self.request_snapshot(at, cut, peers),
        }
        Ok(())
    }

    /// A fetch has ended. The state is installed if the driver wants it.
    pub(crate) fn fetched(&mut self, at: usize, image: Option<Arc<Image>>) -> Checked {
        let (now, clock) = (self.queue.now(), self.clock(at));
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut() else { return Ok(()) };
        life.transport.is_transferring = false;
        life.observed.trimmed.iter_mut().filter(|_| image.is_some()).for_each(BTreeSet::clear);
        let is_wanted = life.driver.handle_fetched(clock, image.as_ref().map(|image| image.cut));
        let Some((stored, image)) = image.filter(|_| is_wanted).and_then(|image| Some((image.stored()?, image))) else {
            return self.drain(at);
        };
        let cut = image.cut;
        self.coverage.snapshots += 1;
        self.coverage.snapshots_to_new += u64::from(life.image.membership.is_none());
        life.next = None;
        life.live = image.rows.clone();
        life.image = Arc::clone(&image);
        life.unsealed.clear();
        machine.disk.checkpoint = Some(image);
        life.driver.handle_installed(clock, &stored);
        self.trace.mark(&[12, now, at as u64, cut.0]);
        self.trace.say(now, || format!("r{at} installs a snapshot at {cut}", at = at + 1));
        self.judge.restored(at, cut)?;
        self.drain(at)
    }
}
