//! Offers a group more writes than it can carry, and checks that it then recovers within a bounded time.
//!
//! There are no random faults. The group runs with the production timers, and all checks of the random runs apply.

use driver::Timers;
use types::limits::WRITE_DEADLINE_NS;
use types::{Op, Refusal, Timestamp};

use super::Options;
use super::capacity::Capacity;
use super::check::{Ask, Checked, Violation, ensure};
use super::net::Net;
use super::queue::{Instant, MS};
use super::world::{EPOCH, Phase, World};

const SECOND: u64 = 1_000 * MS;
/// The time between two looks at the clients.
const STEP: u64 = 10 * MS;
/// How often each member gets a small write, with an access key of its own.
const PROBE_INTERVAL: u64 = 250 * MS;
/// After this long, a node tells its client that the outcome is unknown.
const WRITE_TIMEOUT: u64 = 30 * SECOND;

/// A network and a load.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Decides the clocks and the flush times.
    pub seed: u64,
    /// The members, and how many of them may fail.
    pub group: (usize, usize),
    /// The bandwidth of each directed link.
    pub kbit: u64,
    /// The bandwidth of the links to the last member, if it differs. That member then gets no writes.
    pub last_kbit: Option<u64>,
    /// The delay of each link.
    pub one_way_ms: u64,
    /// The length of each router's queue.
    pub queue_ms: u64,
    /// The CPU time of an event, and of each record in it.
    pub cost_us: u64,
    /// The size of the objects.
    pub body_len: usize,
    /// What each member is offered, in percent of a link's bandwidth.
    pub load_percent: u64,
    /// For how long.
    pub load_ms: u64,
    /// How soon after that small writes must be as fast as before.
    pub recovery_ms_max: u64,
    /// Without it, members propose every write at once, and their timeouts ignore that streams advance.
    pub has_flow_control: bool,
}

/// What became of a load.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// Objects that were written.
    pub written: u64,
    /// Writes that admission rejected.
    pub shed: u64,
    /// Writes that were rejected for another reason, or timed out.
    pub failed: u64,
    /// The bodies that were written while the load lasted, in percent of the writers' links.
    pub goodput_percent: u64,
    /// The bytes on all links, in percent of one copy of each written body for each other member.
    pub sent_percent: u64,
    /// The latency of the slowest small write.
    pub probe_ms_max: u64,
    /// From the end of the load until all writes had ended and small ones were as fast as before.
    pub recovery_ms: u64,
    /// Recoveries, fetches and suspicions. No member fails, so all of them are false alarms.
    pub false_alarms: u64,
}

/// Runs a scenario. It violates the check `overload` if the group does not recover in time, or spends its capacity on writes that
/// it then refuses as late.
pub fn run(scenario: Scenario) -> Result<Outcome, Box<Violation>> {
    let mut run = Run::new(scenario)?;
    let normal = run.probe_once()? * 3 / 2;
    let alarms = run.alarms();
    run.world.capacity.sent = 0;
    run.load()?;
    let (ended, body_len) = (run.world.queue.now(), scenario.body_len as u64);
    run.outcome.goodput_percent =
        100 * run.outcome.written * body_len * 8 / (scenario.kbit * scenario.load_ms * run.writers as u64);
    let limit = ended + scenario.recovery_ms_max * MS;
    while !run.open.is_empty() && run.world.queue.now() < limit {
        run.step()?;
    }
    let due = run.outcome.written * body_len * (scenario.group.0 as u64 - 1);
    run.outcome.sent_percent = 100 * run.world.capacity.sent / due.max(1);
    let mut is_normal = false;
    while !is_normal && run.world.queue.now() < limit {
        is_normal = run.probe_once()? <= normal;
    }
    run.outcome.recovery_ms = (run.world.queue.now() - ended) / MS;
    run.outcome.false_alarms = run.alarms() - alarms;
    ensure(is_normal && run.world.queue.now() <= limit, "overload", || {
        format!("{} writes are open {} ms after the load: {:?}", run.open.len(), scenario.recovery_ms_max, run.outcome)
    })?;
    let late = run.late_writes();
    ensure(late == 0, "overload", || format!("{late} writes were ordered after their deadlines: {:?}", run.outcome))?;
    run.world.judge.finish()?;
    Ok(run.outcome)
}

/// A founded group with the production timers, exact clocks, no faults and no clients.
pub(super) fn calm_world(
    seed: u64,
    (nodes, faults): (usize, usize),
    logic: u32,
    net: Net,
    capacity: Capacity,
) -> Result<World, Box<Violation>> {
    let options = Options::new(seed, nodes, faults);
    let mut world = World::new(Options { is_calm: true, is_reconfigured: Some(false), ..options });
    world.reconf.epochs.entry(EPOCH).and_modify(|first| first.logic = logic);
    (world.net, world.capacity) = (net, capacity);
    let (plan, timing) = (&mut world.plan, dace::Timing::default());
    (plan.give_up, plan.recover) = (timing.give_up_ns, timing.recover_ns);
    (plan.fetch, plan.read, plan.patience) = (timing.fetch_ns, timing.read_ns, 2 * WRITE_TIMEOUT);
    (plan.timers, plan.flush, plan.batch) = (Timers::DEFAULT, (MS, 2 * MS), MS / 2);
    (plan.operations, plan.round_trip_factor, plan.tail_len, plan.checkpoint) = (0, 1, 1 << 25, SECOND);
    (plan.retained_records, plan.transfer_min) = (u64::MAX, 0);
    (world.timers, world.phase) = (Timers::DEFAULT, Phase::Storm);
    for machine in &mut world.machines[..nodes] {
        machine.clock.drift(0, 0);
        machine.clock.set_right(0, 0);
    }
    (0..nodes).try_for_each(|at| world.start(at))?;
    world.found()?;
    world.play_until(world.queue.now() + SECOND, |_| false)?;
    Ok(world)
}

struct Run {
    world: World,
    scenario: Scenario,
    /// The first so many members get writes.
    writers: usize,
    open: Vec<Write>,
    made: u64,
    /// The rejections so far, by admission and for other reasons.
    rejected: (u64, u64),
    outcome: Outcome,
}

struct Write {
    client: usize,
    began: Instant,
    is_probe: bool,
}

impl Run {
    fn new(scenario: Scenario) -> Result<Self, Box<Violation>> {
        let nodes = scenario.group.0;
        let logic = if scenario.has_flow_control { catalog::LOGIC_VERSION } else { catalog::LOGIC_WITH_BATCHES };
        let net = Net::new(&vec![vec![scenario.one_way_ms * MS; nodes]; nodes], 0);
        let world = calm_world(scenario.seed, scenario.group, logic, net, capacity(&scenario))?;
        let writers = nodes - usize::from(scenario.last_kbit.is_some());
        let rejected = rejections(&world);
        Ok(Self { world, scenario, writers, open: Vec::new(), made: 0, rejected, outcome: Outcome::default() })
    }

    /// Offers objects at a fixed rate, whatever becomes of them.
    fn load(&mut self) -> Checked {
        let Scenario { kbit, load_percent, load_ms, body_len, .. } = self.scenario;
        let (began, mut offered, mut probes) = (self.world.queue.now(), 0, 0);
        while self.world.queue.now() - began < load_ms * MS {
            let elapsed = self.world.queue.now() - began;
            while offered * body_len as u64 * 800 < kbit * load_percent * (elapsed + STEP) / MS {
                (0..self.writers).try_for_each(|at| self.write(at, false))?;
                offered += 1;
            }
            if probes * PROBE_INTERVAL <= elapsed {
                (0..self.writers).try_for_each(|at| self.write(at, true))?;
                probes += 1;
            }
            self.step()?;
        }
        Ok(())
    }

    /// Sends each member a small write. Returns how long the slowest took, or the write timeout if one failed.
    fn probe_once(&mut self) -> Result<u64, Box<Violation>> {
        let (began, rejected) = (self.world.queue.now(), self.rejected);
        (0..self.writers).try_for_each(|at| self.write(at, true))?;
        while !self.open.is_empty() {
            self.step()?;
        }
        Ok(if self.rejected == rejected { self.world.queue.now() - began } else { WRITE_TIMEOUT })
    }

    fn write(&mut self, at: usize, is_probe: bool) -> Checked {
        self.made += 1;
        let (principal, len) = if is_probe { ("prober", 1) } else { ("loader", self.scenario.body_len) };
        // Few keys keep the state small, and enough of them keep conflicts rare.
        let put = self.world.mix.sized_put(format!("{principal}{at}-{}", self.made % 256), len);
        let mut ask = self.world.mix.write(principal, Op::PutObject(put));
        if let Ask::Write(command) = &mut ask {
            command.request = None;
            let deadline = Timestamp(self.world.clock(at).wall_ns).plus_ns(WRITE_DEADLINE_NS);
            command.deadline = self.scenario.has_flow_control.then_some(deadline);
        }
        self.open.push(Write { client: self.world.clients.len(), began: self.world.queue.now(), is_probe });
        self.world.visitor(at, ask).map(drop)
    }

    /// Lets a little time pass, and counts the writes that have ended.
    fn step(&mut self) -> Checked {
        self.world.play_until(self.world.queue.now() + STEP, |_| false)?;
        let (now, outcome) = (self.world.queue.now(), &mut self.outcome);
        self.open.retain(|write| {
            let client = &self.world.clients[write.client];
            let has_timed_out = now - write.began > WRITE_TIMEOUT;
            if client.waiting.is_some() && !has_timed_out {
                return true;
            }
            outcome.failed += u64::from(has_timed_out);
            outcome.written += u64::from(!write.is_probe && client.answers > 0);
            if write.is_probe {
                outcome.probe_ms_max = outcome.probe_ms_max.max((now - write.began) / MS);
            }
            false
        });
        let (shed, others) = core::mem::replace(&mut self.rejected, rejections(&self.world));
        outcome.shed += self.rejected.0 - shed;
        outcome.failed += self.rejected.1 - others;
        let is_ready =
            |at: usize| self.world.machines[at].life.as_ref().is_some_and(|life| life.observed.readiness.is_ready());
        ensure(!self.scenario.has_flow_control || (0..self.writers).all(is_ready), "readiness", || {
            format!("a member is not ready under load: {outcome:?}")
        })
    }

    fn late_writes(&self) -> usize {
        let outcomes = self.world.judge.history.operations.iter().filter_map(|operation| operation.outcome.as_ref());
        let parts = outcomes.flat_map(|(_, outcome)| match outcome {
            types::Outcome::Batch(parts) => &parts[..],
            single => core::slice::from_ref(single),
        });
        parts.filter(|outcome| **outcome == types::Outcome::Refused(Refusal::Late)).count()
    }

    fn alarms(&self) -> u64 {
        let lives = self.world.machines.iter().filter_map(|machine| machine.life.as_ref());
        let counters = lives.flat_map(|life| life.cores().map(dace::Core::counters));
        counters.map(|counters| counters.prepares + counters.fetches).sum::<u64>() + self.world.coverage.suspicions
    }
}

fn capacity(scenario: &Scenario) -> Capacity {
    let nodes = scenario.group.0;
    let mut capacity = Capacity::unlimited(nodes);
    capacity.cost = scenario.cost_us * MS / 1_000;
    (capacity.has_admission, capacity.ignores_progress) = (scenario.has_flow_control, !scenario.has_flow_control);
    for (to, pipe) in capacity.pipes.iter_mut().flat_map(|row| row.iter_mut().enumerate()) {
        let kbit = scenario.last_kbit.filter(|_| to == nodes - 1).unwrap_or(scenario.kbit);
        (pipe.rate, pipe.queue) = (kbit * 125, scenario.queue_ms * MS);
    }
    capacity
}

/// The writes that were rejected by admission, and for other reasons.
fn rejections(world: &World) -> (u64, u64) {
    let refused = &world.coverage.submits_refused;
    let shed = refused.get(&format!("{:?}", driver::Rejection::Overloaded)).copied().unwrap_or(0);
    (shed, refused.values().sum::<u64>() - shed)
}
