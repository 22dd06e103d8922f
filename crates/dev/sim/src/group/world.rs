//! The world of a group: its machines, its network, its clients, and one queue of what happens next.

use driver::Timers;
use types::{Epoch, GroupId, Now, ReplicaId};

use super::autopilot::Flight;
use super::bodies::Bodies;
use super::capacity::Capacity;
use super::check::{Checked, Judge, violation};
use super::client::{Client, Mix};
use super::clock::Clock;
use super::coverage::Coverage;
use super::event::{Event, Turn};
use super::lease::Leases;
use super::loss::Losses;
use super::machine::{Life, Machine};
use super::net::{JITTER_CALM, Net};
use super::panics;
use super::plan::{Fault, Plan};
use super::queue::{Instant, MS, Queue};
use super::reconf::Reconfigs;
use super::trace::Trace;
use super::{Failure, Options, Report};
use crate::random::Random;

pub(crate) const GROUP: GroupId = GroupId(1);
pub(crate) const EPOCH: Epoch = Epoch(1);

/// Where a run stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Phase {
    /// The first commands, without faults.
    Founding,
    /// Clients and faults.
    Storm,
    /// No faults, no new asks: until all is executed and cut everywhere.
    Healing,
    /// Every replica that works takes a write.
    Probing,
}

/// How far the slowest wall clock is behind the fastest in a skewed run.
const SKEW_NS: i64 = 500_000_000;

/// A run.
pub(crate) struct World {
    pub(crate) options: Options,
    pub(crate) plan: Plan,
    pub(crate) random: Random,
    pub(crate) queue: Queue<Event>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) net: Net,
    pub(crate) capacity: Capacity,
    pub(crate) clients: Vec<Client>,
    pub(crate) mix: Mix,
    pub(crate) bodies: Bodies,
    pub(crate) judge: Judge,
    pub(crate) trace: Trace,
    pub(crate) coverage: Coverage,
    pub(crate) losses: Losses,
    pub(crate) leases: Leases,
    pub(crate) flight: Flight,
    pub(crate) reconf: Reconfigs,
    /// What every driver currently uses.
    pub(crate) timers: Timers,
    pub(crate) phase: Phase,
    /// Operations that clients began.
    pub(crate) asked: u64,
}

impl World {
    pub(crate) fn new(options: Options) -> Self {
        let mut reconf = Reconfigs::new(&options);
        let nodes = options.nodes + reconf.spares;
        let mut plan = Plan::new(&options, nodes);
        let (mut mix, mut capacity) = (Mix::new(options.seed, nodes, options.has_batches), Capacity::unlimited(nodes));
        if options.is_narrow {
            (mix.has_large_bodies, capacity) = (true, Capacity::narrow(options.seed, nodes));
            (plan.clients, plan.storm, plan.patience) = (4 * plan.clients, 2 * plan.storm, 2 * plan.patience);
        }
        if options.is_narrow || options.has_bodies {
            reconf.epochs.entry(EPOCH).and_modify(|first| first.logic = catalog::LOGIC_VERSION);
        }
        reconf.plan(&plan);
        let mut random = Random::new(options.seed, "group world");
        let net = Net::new(&plan.delays, plan.jitter.min(JITTER_CALM));
        let machines = (0..nodes).map(|_| Machine::new(clock(&mut random))).collect();
        let clients = (0..plan.clients)
            .map(|_| Client { home: random.index(options.nodes), waiting: None, retries: None, turn: 0, answers: 0 })
            .collect();
        let mut world = Self {
            mix,
            capacity,
            bodies: Bodies::new(&options),
            judge: Judge::new(nodes, options.faults),
            trace: Trace::new(options.trace),
            coverage: Coverage::default(),
            losses: Losses::new(options.seed, options.is_calm || options.plot.is_some()),
            leases: Leases::new(&options, &plan, nodes),
            flight: Flight::new(&options),
            reconf,
            timers: plan.timers,
            phase: Phase::Founding,
            asked: 0,
            queue: Queue::new(),
            options,
            plan,
            random,
            machines,
            net,
            clients,
        };
        world.spread_clocks();
        world.skew_clocks();
        world
    }

    /// In a quarter of the runs, sets the members' wall clocks evenly over [`SKEW_NS`]. A write can then get a lower
    /// timestamp than one that finished before it began.
    fn spread_clocks(&mut self) {
        let (mut random, nodes) = (Random::new(self.options.seed, "group skew"), self.options.nodes);
        if !(random.one_in(4) || self.options.is_skewed) {
            return;
        }
        self.coverage.skewed += 1;
        let first = random.index(nodes);
        for (at, machine) in self.machines.iter_mut().take(nodes).enumerate() {
            let [rank, last] =
                [(first + at) % nodes, (nodes - 1).max(1)].map(|n| i64::try_from(n).expect("few replicas"));
            machine.clock.jump(SKEW_NS * rank / last - SKEW_NS / 2);
        }
    }

    /// Runs to the end.
    pub(crate) fn run(mut self) -> Result<Report, Box<Failure>> {
        let played = panics::caught(|| self.play());
        let played = played.unwrap_or_else(|reason| violation("assertion", reason));
        match played {
            Ok(()) => {
                Ok(Report { coverage: self.coverage, digest: self.trace.digest(), lines: self.trace.take_lines() })
            }
            Err(violation) => Err(Box::new(Failure {
                seed: self.options.seed,
                violation: *violation,
                lines: self.trace.take_lines(),
            })),
        }
    }

    pub(crate) fn replica(&self, index: usize) -> ReplicaId {
        ReplicaId(u32::try_from(index + 1).expect("few replicas"))
    }

    pub(crate) fn index(&self, replica: ReplicaId) -> usize {
        usize::try_from(replica.0 - 1).expect("a replica of this group")
    }

    /// What the clocks of a machine show.
    pub(crate) fn clock(&self, at: usize) -> Now {
        self.machines[at].clock.read(self.queue.now())
    }

    pub(crate) fn life(&mut self, at: usize) -> Option<&mut Life> {
        self.machines[at].life.as_mut()
    }

    /// The process of a machine gets a turn after `delay`.
    pub(crate) fn turn_after(&mut self, at: usize, delay: u64, turn: Turn) {
        let life = self.machines[at].lives;
        self.queue.after(delay, Event::Turn { at, life, turn });
    }

    /// Whether anything from one machine reaches another.
    pub(crate) fn hears(&self, from: usize, to: usize) -> bool {
        let now = self.queue.now();
        self.net.passes(from, to, now) && self.machines[to].deaf_until <= now
    }

    fn play(&mut self) -> Checked {
        for at in 0..self.machines.len() {
            self.start(at)?;
        }
        self.found()?;
        self.storm()?;
        self.heal()?;
        for machine in &self.machines {
            if let Some(life) = &machine.life {
                life.cores().for_each(|core| self.coverage.count(&core.counters()));
            }
        }
        let searched = self.judge.finish()?;
        self.coverage.histories += searched.histories;
        self.coverage.histories_skipped += searched.skipped;
        self.coverage.seeds = 1;
        self.coverage.leased = u64::from(self.leases.is_on);
        self.coverage.reconfigured = u64::from(self.reconf.is_on);
        self.coverage.with_bodies = u64::from(self.options.has_bodies);
        self.coverage.earthly = u64::from(self.plan.is_earthly);
        self.coverage.commands = self.judge.executed_len() as u64;
        self.coverage.simulated_ns = self.queue.now();
        Ok(())
    }

    /// Plays until `until`, or until `enough`, which is asked now and then.
    pub(crate) fn play_until(
        &mut self,
        until: Instant,
        mut enough: impl FnMut(&mut Self) -> bool,
    ) -> Result<bool, Box<super::Violation>> {
        let mut look = self.queue.now();
        while self.queue.now() < until {
            if self.queue.now() >= look {
                if enough(self) {
                    return Ok(true);
                }
                look = self.queue.now() + 10 * MS;
            }
            let Some(event) = self.queue.pop() else { return Ok(enough(self)) };
            self.net.now = self.queue.now();
            self.wait_for_cpu(event).map_or(Ok(()), |event| self.happen(event))?;
            self.lose_if_due()?;
        }
        Ok(enough(self))
    }

    pub(crate) fn happen(&mut self, event: Event) -> Checked {
        if let Some(at) = event.machine()
            && self.machines[at].is_paused
        {
            self.machines[at].inbox.push_back(event);
            return Ok(());
        }
        match event {
            Event::Arrival { from, to, arrival } => self.arrive(from, to, arrival),
            Event::Turn { at, life, turn } => {
                if self.machines[at].life.as_ref().is_some_and(|alive| alive.number == life) {
                    self.turn(at, turn)?;
                }
                Ok(())
            }
            Event::Client { client, turn } => {
                if self.clients[client].turn == turn {
                    self.client(client)?;
                }
                Ok(())
            }
            Event::Resume { at, life } => {
                if self.machines[at].lives == life {
                    self.resume(at)?;
                }
                Ok(())
            }
            Event::Restart { at, lives } => {
                if self.machines[at].lives == lives && self.machines[at].life.is_none() {
                    self.start(at)?;
                }
                Ok(())
            }
            Event::Body { at, body } => self.store_body(at, body),
            Event::Work { at } => self.work(at),
            Event::Fault => self.fault(),
            Event::Leases => self.change_mind(),
            Event::Siege => self.siege(),
            Event::Autopilot => self.autopilot_round(),
            Event::Reconfig => self.reconfigure(),
            Event::Trap { at, life } => self.trap(at, life),
        }
    }

    /// A paused process goes on with what has piled up.
    pub(crate) fn resume(&mut self, at: usize) -> Checked {
        self.machines[at].is_paused = false;
        self.thaw(at)?;
        while let Some(event) = self.machines[at].inbox.pop_front() {
            self.happen(event)?;
        }
        Ok(())
    }

    fn turn(&mut self, at: usize, turn: Turn) -> Checked {
        match turn {
            Turn::Flushed => self.flushed(at),
            Turn::Tick => self.tick(at),
            Turn::Dial => self.dial(at),
            Turn::Checkpoint => self.checkpoint(at),
            Turn::Stored { image } => self.stored(at, image),
            Turn::Fetch { cut, peers } => self.fetch(at, cut, peers),
            Turn::Fetched { image } => self.fetched(at, Some(image)),
            Turn::Look { number } => self.looks(at, number),
            Turn::Plan(plan) => self.follow_plan(at, plan),
        }
    }

    /// Notes a fault that was done.
    pub(crate) fn did(&mut self, fault: Fault) {
        *self.coverage.faults.entry(fault).or_default() += 1;
    }
}

/// A clock with the usual errors: a few ms, and a rate error of up to 50 ppm.
fn clock(random: &mut Random) -> Clock {
    let rate_ppb = i64::try_from(random.below(100_000)).expect("small") - 50_000;
    let error_ns = i64::try_from(random.below(10 * MS)).expect("small") - 5_000_000;
    Clock::new(1 + random.below(1 << 40), rate_ppb, error_ns)
}
