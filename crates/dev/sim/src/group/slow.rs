//! Makes one member slow under a steady load, and measures the latency at the other members.
//!
//! The group runs with the production timers, and all checks of the random runs apply.

use dace::SlowMutant;
use types::Op;
use types::journal::RecordKind;

use super::capacity::Capacity;
use super::check::{Ask, Checked, Violation, ensure};
use super::event::Event;
use super::net::Net;
use super::overload::calm_world;
use super::queue::{Instant, MS};
use super::traffic::play_to;
use super::world::World;
use crate::latency::Regions;
use crate::random::Random;

const SECOND: u64 = 1_000 * MS;
/// Requests count towards the onset for this long after the fault begins.
const ONSET: u64 = 3 * SECOND;
/// The fault is renewed at this interval.
const PERIOD: u64 = 100 * MS;

/// What is wrong with the member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Nothing.
    Healthy,
    /// Its process has ended.
    Dead,
    /// Its flushes take this many milliseconds longer.
    SlowDisk(u64),
    /// The same, in every other second.
    FitfulDisk(u64),
    /// The flushes of all members take this many milliseconds longer.
    AllDisks(u64),
    /// Its flushes never end.
    HungDisk,
    /// A fifth of its packets is lost, and sent again.
    Loss,
    /// It runs for a tenth of the time.
    Starved,
    /// It sends but does not receive, and its links stay up.
    Deaf,
}

/// A group, a fault and a load.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Decides the clocks, the flush times and the requests.
    pub seed: u64,
    /// The members, and how many of them may fail.
    pub group: (usize, usize),
    /// Whether the members are in AWS regions. Otherwise round trips take 2 ms between the first two, and else 6 ms.
    pub is_distant: bool,
    /// The index of the faulty member.
    pub member: usize,
    /// Its fault.
    pub fault: Fault,
    /// Whether bodies fill its links while the fault lasts.
    pub has_full_links: bool,
    /// The requests per second at each member, the faulty one included. Half are puts, and the rest gets and listings.
    pub rate: u64,
    /// The size of the objects.
    pub body_len: usize,
    /// Whether all members use the same few keys. Otherwise requests do not conflict.
    pub shares_keys: bool,
    /// Whether a member that knows it is slow leaves its writes to another. A node does that unless a command is large.
    pub forwards: bool,
    /// How long the fault lasts after its onset.
    pub duration_ms: u64,
    /// A rule to remove.
    pub mutant: Option<SlowMutant>,
}

/// What the clients of the other members saw.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The median and the 99th percentile of puts after the onset.
    pub put_us: (u64, u64),
    /// The same for the puts at the first member.
    pub first_put_us: (u64, u64),
    /// The same for gets and listings.
    pub read_us: (u64, u64),
    /// The slowest request up to the end of the onset.
    pub onset_ms: u64,
    /// How often any member changed its opinion of whether a member is slow, while the fault lasted.
    pub changes: u64,
    /// The recoveries that were begun.
    pub recoveries: u64,
    /// Whether all members found the faulty one slow at the end of the fault.
    pub is_slow: bool,
    /// Whether all members found the faulty one stalled at the end of the fault.
    pub is_stalled: bool,
    /// Whether any journal was still being sent to it then.
    pub is_fed: bool,
    /// Whether it caught up and all found it healthy again after the fault, without any further request.
    pub has_returned: bool,
}

impl Outcome {
    /// Whether the medians are at most 1.15 times, and the 99th percentiles 1.5 times, those of another run.
    #[must_use]
    pub fn is_as_fast_as(&self, other: &Self) -> bool {
        let pairs = [(self.put_us, other.put_us), (self.read_us, other.read_us)];
        pairs.iter().all(|(own, other)| 100 * own.0 <= 115 * other.0 && 2 * own.1 <= 3 * other.1)
    }
}

/// Runs a scenario. It violates the check `liveness` if a request at another member fails or does not end.
pub fn run(scenario: Scenario) -> Result<Outcome, Box<Violation>> {
    let mut world = start(&scenario)?;
    let mut random = Random::new(scenario.seed, "group slow");
    let (began, mut requests, mut first_puts) = (world.queue.now(), Vec::new(), Vec::new());
    let (onset, nodes) = (began + SECOND, scenario.group.0);
    let end = onset + ONSET + scenario.duration_ms * MS;
    let count = scenario.rate * nodes as u64 * (end - began) / SECOND;
    let mut events: Vec<_> = (0..count).map(|n| (began + random.below(end - began), Some(n))).collect();
    events.extend((0..(end - onset) / PERIOD).map(|step| (onset + step * PERIOD, None)));
    events.sort_unstable();
    for (time, request) in events {
        play_to(&mut world, time)?;
        let Some(number) = request else {
            inflict(&mut world, &scenario, time - onset)?;
            continue;
        };
        let (at, ask) = (number as usize % nodes, draw(&mut world, &mut random, &scenario, number));
        if at == 0 && time >= onset + ONSET && matches!(ask, Ask::Write(_)) {
            first_puts.push(world.judge.history.operations.len());
        }
        if at != scenario.member {
            requests.push(world.visitor(at, ask)?);
        } else if world.machines[at].is_awake() {
            let is_slow = world.life(at).is_some_and(|life| life.driver.own_measure().is_slow());
            let is_forwarded = scenario.forwards && is_slow && matches!(ask, Ask::Write(_));
            world.visitor(if is_forwarded { (at + 1) % nodes } else { at }, ask)?;
        }
    }
    let changes = world.coverage.conditions_changed;
    let recoveries = world.coverage.records.get(&RecordKind::Prepare).copied().unwrap_or(0);
    let has_ended =
        world.play_until(end + 30 * SECOND, |world| requests.iter().all(|at| latency(world, *at).is_some()))?;
    ensure(has_ended, "liveness", || format!("a request at a healthy member has not succeeded: {scenario:?}"))?;
    let is_slow = all_find(&world, scenario.member, |measure| measure.is_slow());
    let is_stalled = all_find(&world, scenario.member, |measure| measure.is_stalled());
    let mut lives = world.machines.iter().filter_map(|machine| machine.life.as_ref());
    let is_fed = lives.any(|life| life.transport.feeds(scenario.member));
    let has_returned = !matches!(scenario.fault, Fault::Dead | Fault::Deaf) && heal(&mut world, scenario.member)?;
    world.judge.finish()?;

    let operations = &world.judge.history.operations;
    let (early, steady): (Vec<usize>, Vec<usize>) =
        requests.iter().partition(|at| operations[**at].invoked < onset + ONSET);
    let (puts, reads): (Vec<usize>, Vec<usize>) =
        steady.iter().partition(|at| matches!(operations[**at].ask, Ask::Write(_)));
    let quantiles_us = |chosen: &[usize]| {
        let mut sorted: Vec<u64> = chosen.iter().filter_map(|at| latency(&world, *at)).collect();
        sorted.sort_unstable();
        let quantile = |percent: usize| sorted.get(sorted.len() * percent / 100).map_or(0, |ns| ns / 1_000);
        (quantile(50), quantile(99))
    };
    let onset_ms = early.iter().filter_map(|at| latency(&world, *at)).max().unwrap_or(0) / MS;
    let [put_us, first_put_us, read_us] = [puts, first_puts, reads].map(|chosen| quantiles_us(&chosen));
    Ok(Outcome {
        put_us,
        first_put_us,
        read_us,
        onset_ms,
        changes,
        recoveries,
        is_slow,
        is_stalled,
        is_fed,
        has_returned,
    })
}

fn start(scenario: &Scenario) -> Result<World, Box<Violation>> {
    let (nodes, regions) = (scenario.group.0, Regions::aws(scenario.group.0));
    let near = |a: usize, b: usize| if a + b == 1 { MS } else { 3 * MS };
    let delay = |a, b| if scenario.is_distant { regions.one_way_ns(a, b) } else { near(a, b) };
    let delays: Vec<Vec<u64>> = (0..nodes).map(|a| (0..nodes).map(|b| delay(a, b)).collect()).collect();
    let mut net = Net::new(&delays, 0);
    net.orders_urgent = true;
    let mut world = calm_world(scenario.seed, scenario.group, catalog::LOGIC_VERSION, net, Capacity::unlimited(nodes))?;
    for life in world.machines.iter_mut().filter_map(|machine| machine.life.as_mut()) {
        life.driver.set_slow_mutant(scenario.mutant);
    }
    world.plan.link_timeout = u64::MAX;
    Ok(world)
}

fn draw(world: &mut World, random: &mut Random, scenario: &Scenario, number: u64) -> Ask {
    let key = format!("k{}.", if scenario.shares_keys { random.below(8) } else { number });
    let put = world.mix.sized_put(key, scenario.body_len);
    match random.below(8) {
        0 => Ask::List { bucket: put.bucket, prefix: put.key },
        1..4 => Ask::Get { bucket: put.bucket, key: put.key },
        _ => world.mix.write("loader", Op::PutObject(put)),
    }
}

fn inflict(world: &mut World, scenario: &Scenario, elapsed: u64) -> Checked {
    let (at, now) = (scenario.member, world.queue.now());
    world.net.full = scenario.has_full_links.then_some(at);
    let machine = &mut world.machines[at];
    match scenario.fault {
        Fault::Healthy => {}
        Fault::Dead => world.crash(at, 0)?,
        Fault::SlowDisk(ms) => machine.disk.delay = ms * MS,
        Fault::FitfulDisk(ms) => machine.disk.delay = ms * MS * (1 - elapsed / SECOND % 2),
        Fault::AllDisks(ms) => world.machines.iter_mut().for_each(|machine| machine.disk.delay = ms * MS),
        Fault::HungDisk => machine.disk.hung_until = Instant::MAX,
        Fault::Loss => world.net.lossy = Some(at),
        Fault::Starved => {
            machine.is_paused = true;
            world.queue.at(now + PERIOD * 9 / 10, Event::Resume { at, life: machine.lives });
        }
        Fault::Deaf => (0..scenario.group.0).for_each(|from| world.net.stall(from, at, now + 3_600 * SECOND)),
    }
    Ok(())
}

/// Lets the group become idle, and ends the fault. Returns whether the member then catches up and is taken back.
fn heal(world: &mut World, member: usize) -> Result<bool, Box<Violation>> {
    world.play_until(world.queue.now() + 3 * SECOND, |_| false)?;
    (world.net.lossy, world.net.full) = (None, None);
    for machine in &mut world.machines {
        (machine.disk.delay, machine.disk.hung_until) = (0, 0);
    }
    let cut_of = |world: &World, at: usize| world.machines[at].life.as_ref().map(|life| life.image.cut);
    world.play_until(world.queue.now() + 20 * SECOND, |world| {
        let has_caught_up = (0..world.machines.len()).all(|at| cut_of(world, at) == cut_of(world, member));
        has_caught_up && all_find(world, member, |measure| !measure.is_slow())
    })
}

fn all_find(world: &World, member: usize, test: impl Fn(driver::Measure) -> bool) -> bool {
    world.machines.iter().filter_map(|machine| machine.life.as_ref()).all(|life| {
        let peer = life.driver.peer_health().into_iter().find(|peer| peer.replica == world.replica(member));
        test(peer.map_or(life.driver.own_measure(), |peer| peer.measure))
    })
}

fn latency(world: &World, operation: usize) -> Option<u64> {
    let operation = &world.judge.history.operations[operation];
    let read = operation.read.as_ref().map(|read| read.answered);
    Some(operation.outcome.as_ref().map(|outcome| outcome.0).or(read)? - operation.invoked)
}
