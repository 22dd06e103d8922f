//! The life of a process: its start, its turns, and its end.

use std::sync::Arc;

use dace::{Core, Remains, Replica, SetUp, Timing};
use driver::leases::Leases;
use driver::{Config, Driver};
use types::command::{Genesis, Member};
use types::{ClusterId, Epoch};

use super::check::{Checked, violation};
use super::disk::Item;
use super::event::Turn;
use super::machine::{Fate, Life};
use super::queue::MS;
use super::state::Image;
use super::world::{EPOCH, GROUP, Phase, World};

impl World {
    /// A machine starts its process.
    pub(crate) fn start(&mut self, at: usize) -> Checked {
        if self.machines[at].fate != Fate::Well {
            return Ok(());
        }
        let (now, clock, replica) = (self.queue.now(), self.clock(at), self.replica(at));
        let disk = &self.machines[at].disk;
        let first = &self.reconf.epochs[&EPOCH];
        let empty = || Arc::new(Image::new(Some(first).filter(|first| first.has(replica)).cloned()));
        let image = disk.checkpoint.clone().unwrap_or_else(empty);
        let remains = Remains { stored: image.stored(), journals: disk.recover(), over: disk.over };
        let items: Vec<(Epoch, Item)> = disk.items().map(|(epoch, item)| (epoch, item.clone())).collect();
        let consensus = match Replica::new(GROUP, replica, remains, self.set_up()) {
            Ok(consensus) => consensus,
            Err(error) => return violation("restart", format!("r{at} cannot be restored: {error}", at = at + 1)),
        };
        let cut = image.cut;
        self.judge.restored(at, cut)?;
        let members = first.members.iter().map(|id| Member { replica: *id, name: format!("r{id}"), key: [1; 32] });
        let config = Config {
            replica,
            membership: consensus.newest().unwrap_or(first).clone(),
            genesis: Genesis {
                cluster: ClusterId([1; 16]),
                origin: "sim".to_owned(),
                members: members.collect(),
                quorum: 1,
            },
            is_founded: false,
            is_started: false,
            cut,
            executed: cut,
            cluster_version_max: u32::MAX,
            seed: self.random.bytes(),
            timers: self.timers,
        };
        let leases = Arc::new(Leases::default());
        let mut driver = Driver::new(clock, consensus, leases.clone(), config);
        driver.set_catch_up_mutant(self.options.catch_up_mutant);
        for (epoch, item) in &items {
            if let Item::Base { bytes, .. } = item {
                driver.restore_bases(*epoch, dace::Base::for_peers(bytes));
            }
        }
        let nodes = self.machines.len();
        let machine = &mut self.machines[at];
        machine.lives += 1;
        let number = machine.lives;
        machine.claimants.insert(driver.life(), number);
        machine.life = Some(Life::new(number, (driver, leases), image, nodes, now));
        self.trace.mark(&[1, now, at as u64, number]);
        self.trace
            .say(now, || format!("r{at} starts life {number} at cut {cut} with {} items", items.len(), at = at + 1));
        self.coverage.starts += 1;
        self.restore(at, items)?;
        for (turn, period) in [(Turn::Dial, 2 * MS), (Turn::Checkpoint, self.plan.checkpoint)] {
            let delay = self.random.below(period + 1);
            self.turn_after(at, delay, turn);
        }
        self.drain(at)
    }

    /// What every core of a life is made with.
    fn set_up(&self) -> SetUp {
        let (timing, mutant) = (self.timing(), self.options.mutant);
        let (leases, ignores_progress) = (self.leases.set_up(), self.capacity.ignores_progress);
        Arc::new(move |core: &mut Core| {
            core.set_timing(timing);
            leases(core);
            if ignores_progress {
                core.ignore_progress();
            }
            if let Some(mutant) = mutant {
                core.set_mutant(mutant);
            }
        })
    }

    /// The time-outs of the cores: in the storm they may be far too short.
    pub(crate) fn timing(&self) -> Timing {
        let plan = &self.plan;
        let is_storm = self.phase == Phase::Storm;
        Timing {
            give_up_ns: if is_storm { plan.give_up } else { plan.calm_give_up },
            recover_ns: if is_storm { plan.recover } else { plan.calm_recover },
            fetch_ns: plan.fetch,
            read_ns: plan.read,
        }
    }

    fn restore(&mut self, at: usize, items: Vec<(Epoch, Item)>) -> Checked {
        for (epoch, item) in items {
            let Some(life) = self.life(at) else { return Ok(()) };
            let restored = match item {
                Item::Said(record) => life.driver.consensus_mut().restore_record(epoch, record),
                Item::Kept(kept) => life.driver.consensus_mut().restore_kept(epoch, &kept),
                Item::Base { .. } => Ok(()),
            };
            if let Err(error) = restored {
                return violation("restart", format!("r{at} cannot replay its journal: {error}", at = at + 1));
            }
            self.effects(at)?;
        }
        Ok(())
    }

    /// Performs the effects of an input, and ends the turn now or after a short wait for more inputs.
    pub(crate) fn drain(&mut self, at: usize) -> Checked {
        // Some faults make a paused process run. Its clock must not be set back behind what it saw then.
        self.machines[at].frozen = None;
        let (now, machine) = (self.queue.now(), &self.machines[at]);
        let spaced =
            machine.life.as_ref().map_or(now, |life| machine.clock.instant_of(life.driver.next_turn_ns(), now));
        if self.plan.batch == 0 && spaced <= now {
            return self.end_turn(at);
        }
        self.effects(at)?;
        let due = spaced.max(now + self.random.below(self.plan.batch.max(1)));
        self.tick_by(at, due);
        Ok(())
    }

    /// What a runtime does after a batch of inputs.
    pub(crate) fn end_turn(&mut self, at: usize) -> Checked {
        self.effects(at)?;
        let (now, clock) = (self.queue.now(), self.clock(at));
        let is_awaited = !self.options.is_calm && self.random.one_in(2_000);
        let Some(life) = self.life(at) else { return Ok(()) };
        if is_awaited {
            life.driver.handle_ledger_awaited(clock);
        }
        life.driver.handle_tick(clock);
        self.effects(at)?;
        if let Some(life) = self.life(at).filter(|life| !life.driver.needs_snapshot()) {
            life.observed.trimmed = None;
        }
        let machine = &self.machines[at];
        if let Some(life) = &machine.life {
            // The runtime's timer is no finer than this.
            let due = machine.clock.instant_of(life.driver.deadline(), now).max(now + MS / 50);
            self.tick_by(at, due);
        }
        Ok(())
    }

    fn tick_by(&mut self, at: usize, due: u64) {
        let now = self.queue.now();
        if let Some(life) = self.life(at).filter(|life| life.tick_at.is_none_or(|tick| due < tick)) {
            life.tick_at = Some(due);
            self.turn_after(at, due - now, Turn::Tick);
        }
    }

    /// A deadline has come.
    pub(crate) fn tick(&mut self, at: usize) -> Checked {
        let now = self.queue.now();
        if self.life(at).and_then(|life| life.tick_at.take_if(|tick| *tick <= now)).is_none() {
            return Ok(());
        }
        self.coverage.ticks += 1;
        self.end_turn(at)
    }

    /// A process ends. `survives`, of 1000: how much of a flush in progress is on the disk.
    pub(crate) fn crash(&mut self, at: usize, survives: u64) -> Checked {
        let now = self.queue.now();
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.take() else { return Ok(()) };
        machine.is_paused = false;
        machine.frozen = None;
        machine.inbox.clear();
        let lost = machine.disk.tear(survives);
        let decided = machine.disk.take_decided();
        self.coverage.crashes += 1;
        life.cores().for_each(|core| self.coverage.count(&core.counters()));
        self.coverage.items_lost += lost;
        self.trace.mark(&[2, now, at as u64, lost]);
        self.trace.say(now, || format!("r{at} ends, {lost} items lost", at = at + 1));
        for peer in 0..self.machines.len() {
            self.net.reset(at, peer);
            self.net.reset(peer, at);
        }
        self.forget_clients(at);
        self.decided(at, decided)
    }

    /// A process ends, and is never started again.
    pub(crate) fn retire(&mut self, at: usize, fate: Fate) -> Checked {
        self.trace.say(self.queue.now(), || format!("r{at} stops for good: {fate:?}", at = at + 1));
        self.crash(at, 0)?;
        self.machines[at].fate = fate;
        Ok(())
    }
}
