//! Counts the frames that a healthy group sends for a steady load, and measures the latency of that load.

use types::Op;
use types::journal::RecordKind;

use super::capacity::Capacity;
use super::check::{Ask, Checked, Violation, ensure};
use super::event::Event;
use super::net::Net;
use super::overload::calm_world;
use super::queue::{Instant, MS};
use super::world::World;
use crate::latency::Regions;
use crate::random::Random;

const SECOND: u64 = 1_000 * MS;

/// A group and its load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The members, and how many of them may fail.
    pub group: (usize, usize),
    /// Whether the members are in AWS regions, or in one room.
    pub is_distant: bool,
    /// Whether the last member holds a lease on all keys.
    pub is_leased: bool,
    /// The requests per second of all members together, at random times and members. Zero measures an idle group.
    pub rate: u64,
    /// The share of reads, in percent.
    pub read_percent: u64,
    /// The number of keys.
    pub keys: u64,
    /// How long the load lasts.
    pub duration_ms: u64,
    /// Without it, every member gets every record as soon as it is durable.
    pub defers: bool,
    /// How long a flush takes.
    pub flush_ms: u64,
    /// The CPU time of an event, and of each record in it. With it, puts go through admission and batching.
    pub cost_us: u64,
    /// Whether flushes and proposals are spaced, and coordinators keep a quorum that is only slow.
    pub is_paced: bool,
}

/// What a load cost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Traffic {
    /// The frames of both lanes that each member sent to each other per second.
    pub frames_per_second: u64,
    /// The mean latency of writes.
    pub write_us: u64,
    /// The mean latency of reads.
    pub read_us: u64,
    /// The flushes of all members per hundred requests.
    pub flushes: u64,
    /// The proposals per hundred requests.
    pub proposals: u64,
    /// The proposals that took the slow path, in percent.
    pub slow_percent: u64,
}

/// Runs a load. All checks of the random runs apply.
pub fn run(load: Load) -> Result<Traffic, Box<Violation>> {
    let mut world = start(&load)?;
    let (nodes, mut random) = (load.group.0, Random::new(1, "group traffic"));
    let frames = |world: &World| world.coverage.beats + world.coverage.messages;
    let (began, frames_before, first) = (world.queue.now(), frames(&world), world.judge.history.operations.len());
    let (duration, work_before) = (load.duration_ms * MS, work(&world));
    let mut times: Vec<_> = (0..load.rate * duration / SECOND).map(|_| began + random.below(duration)).collect();
    times.sort_unstable();
    for time in times {
        play_to(&mut world, time)?;
        let put = world.mix.sized_put(format!("k{}", random.below(load.keys)), 16);
        let mut ask = if random.below(100) < load.read_percent {
            Ask::Get { bucket: put.bucket, key: put.key }
        } else {
            world.mix.write("loader", Op::PutObject(put))
        };
        if let Ask::Write(command) = &mut ask {
            // The history cannot follow the retry of one put in a batch.
            command.request = None;
        }
        world.visitor(random.index(nodes), ask)?;
    }
    play_to(&mut world, began + duration)?;
    let frames_per_second = (frames(&world) - frames_before) * SECOND / duration / (nodes * (nodes - 1)) as u64;
    let has_ended = |world: &mut World| world.clients.iter().all(|client| client.waiting.is_none());
    let has_ended = world.play_until(began + duration + 10 * SECOND, has_ended)?;
    ensure(has_ended, "liveness", || format!("requests are still open: {load:?}"))?;
    world.judge.finish()?;
    let operations = &world.judge.history.operations[first..];
    let writes = operations.iter().filter_map(|write| Some(write.outcome.as_ref()?.0 - write.invoked));
    let reads = operations.iter().filter_map(|read| Some(read.read.as_ref()?.answered - read.invoked));
    let work_after = work(&world);
    let [flushes, proposals, slow] = [0, 1, 2].map(|index| work_after[index] - work_before[index]);
    let requests = (load.rate * duration / SECOND).max(1);
    Ok(Traffic {
        frames_per_second,
        write_us: mean_us(writes),
        read_us: mean_us(reads),
        flushes: 100 * flushes / requests,
        proposals: 100 * proposals / requests,
        slow_percent: 100 * slow / proposals.max(1),
    })
}

/// The flushes, the proposals and the slow paths so far.
fn work(world: &World) -> [u64; 3] {
    let records = |kind| world.coverage.records.get(&kind).copied().unwrap_or(0);
    [world.coverage.flushes, records(RecordKind::Propose), records(RecordKind::Accept)]
}

fn start(load: &Load) -> Result<World, Box<Violation>> {
    let (nodes, regions) = (load.group.0, Regions::aws(load.group.0));
    let delay = |a, b| if load.is_distant { regions.one_way_ns(a, b) } else { MS / 10 };
    let delays: Vec<Vec<u64>> = (0..nodes).map(|a| (0..nodes).map(|b| delay(a, b)).collect()).collect();
    let mut capacity = Capacity::unlimited(nodes);
    capacity.ignores_progress = !load.is_paced;
    let mut world = calm_world(1, load.group, catalog::LOGIC_VERSION, Net::new(&delays, 0), capacity)?;
    // Without random delays, two runs of one load differ only by what is deferred.
    (world.plan.flush, world.plan.batch) = ((load.flush_ms * MS, load.flush_ms * MS), 0);
    (world.capacity.cost, world.capacity.has_admission) = (load.cost_us * MS / 1_000, load.cost_us > 0);
    if !load.is_paced {
        // The next dial hands these to the drivers.
        world.plan.timers.flushes_per_round_trip = 0;
    }
    for life in world.machines.iter_mut().filter_map(|machine| machine.life.as_mut()) {
        life.driver.consensus_mut().set_lease_term(2 * SECOND);
        if !load.defers {
            life.driver.stop_deferring();
        }
    }
    if load.is_leased {
        world.lease_all_keys(nodes - 1);
        world.drain(nodes - 1)?;
    }
    // The founding commands leave traffic behind, and the members have yet to report their round trips.
    let settled = world.queue.now() + 2 * SECOND;
    play_to(&mut world, settled)?;
    Ok(world)
}

/// Plays up to exactly this time. The event is for a turn that no client has, and only stops the queue there.
pub(super) fn play_to(world: &mut World, time: Instant) -> Checked {
    world.queue.at(time, Event::Client { client: 0, turn: u64::MAX });
    world.play_until(time, |_| false).map(drop)
}

fn mean_us(latencies: impl Iterator<Item = u64>) -> u64 {
    let (count, sum) = latencies.fold((0, 0), |(count, sum), latency| (count + 1, sum + latency));
    sum / 1_000 / count.max(1)
}
