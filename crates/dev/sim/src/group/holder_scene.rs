//! Three members, of which the distant one holds a lease, and a client that a test directs request by request. The group runs
//! with the production timers and the longest lease term, and all checks of the random runs apply.

use dace::{LeaseTiming, SlowMutant, Zone};
use types::journal::RecordKind;

use super::capacity::Capacity;
use super::check::{Ask, Violation, ensure};
use super::client::STABLE_BUCKET;
use super::net::Net;
use super::overload::calm_world;
use super::queue::{Instant, MS};
use super::traffic::play_to;
use super::world::World;

const ROUND_TRIPS_MS: [[u64; 3]; 3] = [[0, 70, 220], [70, 0, 230], [220, 230, 0]];
const WRITER: usize = 0;
const HOLDER: usize = 2;

/// A running group. A write takes a round trip of 70 ms, or of 220 ms if it waits for the holder.
pub struct HolderScene(World);

impl HolderScene {
    /// The holder has the lease of a bucket, from the autopilot if `is_planned`. With `has_second_zone` it also leases
    /// another bucket, which nobody writes.
    pub fn new(is_planned: bool, has_second_zone: bool, mutant: Option<SlowMutant>) -> Result<Self, Box<Violation>> {
        let delays = ROUND_TRIPS_MS.map(|row| row.map(|ms| ms * MS / 2).to_vec());
        let start =
            |seed| calm_world(seed, (3, 1), catalog::LOGIC_VERSION, Net::new(&delays, 0), Capacity::unlimited(3));
        let found = (1..64).map(start).find(|world| !matches!(world, Ok(world) if !world.leases.is_on));
        let mut world = found.expect("half of the seeds have leases")?;
        (world.net.orders_urgent, world.plan.link_timeout) = (true, u64::MAX);
        (world.leases.is_planned, world.leases.beside) = (is_planned, 0);
        for at in 0..3 {
            if let Some(life) = world.life(at) {
                life.driver.set_slow_mutant(mutant);
                life.driver.consensus_mut().set_lease_term(LeaseTiming::default().term_ns);
            }
        }
        for bucket in [STABLE_BUCKET].into_iter().chain(has_second_zone.then_some("other")) {
            world.want_zone(HOLDER, &zone(bucket))?;
        }
        (0..3).try_for_each(|at| world.tell_zones(at))?;
        let mut scene = Self(world);
        scene.wait(2_000)?;
        Ok(scene)
    }

    /// Lets time pass.
    pub fn wait(&mut self, ms: u64) -> Result<(), Box<Violation>> {
        let end = self.0.queue.now() + ms * MS;
        play_to(&mut self.0, end)
    }

    /// Makes each flush of the holder take so much longer; `None` makes its disk hang.
    pub fn delay_flushes(&mut self, by_ms: Option<u64>) {
        let disk = &mut self.0.machines[HOLDER].disk;
        (disk.delay, disk.hung_until) = by_ms.map_or((0, Instant::MAX), |ms| (ms * MS, 0));
    }

    /// Makes the holder's links lose a fifth of their packets, or none.
    pub fn set_lossy(&mut self, is_lossy: bool) {
        self.0.net.lossy = is_lossy.then_some(HOLDER);
    }

    /// Writes a leased key at a near member. Returns the latency in milliseconds.
    pub fn write(&mut self) -> Result<u64, Box<Violation>> {
        let (began, ask) = (self.0.queue.now(), self.0.mix.overwrite(STABLE_BUCKET, "k0"));
        self.complete(WRITER, ask)?;
        Ok((self.0.queue.now() - began) / MS)
    }

    /// Reads that key at the holder. Returns whether the lease served the read.
    pub fn read(&mut self) -> Result<bool, Box<Violation>> {
        let operation = self.complete(HOLDER, Ask::Get { bucket: STABLE_BUCKET.to_owned(), key: "k0".to_owned() })?;
        Ok(self.0.judge.history.operations[operation].is_leased)
    }

    /// Whether the holder has the lease of the written bucket, and of the other one.
    #[must_use]
    pub fn holds(&self) -> [bool; 2] {
        [STABLE_BUCKET, "other"].map(|bucket| self.0.holds(HOLDER, &zone(bucket)))
    }

    /// The lease requests so far.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.0.coverage.records.get(&RecordKind::LeaseRequest).copied().unwrap_or(0)
    }

    /// Runs the checks of the whole history.
    pub fn finish(self) -> Result<(), Box<Violation>> {
        self.0.judge.finish().map(drop)
    }

    fn complete(&mut self, at: usize, ask: Ask) -> Result<usize, Box<Violation>> {
        let (limit, index) = (self.0.queue.now() + 10_000 * MS, self.0.visitor(at, ask)?);
        let has_ended = self.0.play_until(limit, |world| {
            let operation = &world.judge.history.operations[index];
            operation.outcome.is_some() || operation.read.is_some()
        })?;
        ensure(has_ended, "liveness", || format!("operation {index} has not ended"))?;
        Ok(index)
    }
}

fn zone(bucket: &str) -> Zone {
    Zone(format!("{bucket}/").into())
}
