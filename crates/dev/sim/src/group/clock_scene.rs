//! A group without random faults, whose wall clocks a test sets step by step. It runs with the production timers, and
//! all checks of the random runs apply.

use driver::{ClockReport, Timers};

use super::Options;
use super::check::{Checked, Violation, ensure};
use super::clock::WALL_NS;
use super::net::Net;
use super::queue::MS;
use super::world::{EPOCH, Phase, World};

/// A running group. Machines are numbered from 0.
pub struct ClockScene(World);

/// A write that was acknowledged, and then sealed by every member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SceneWrite {
    /// Until the acknowledgement, including the time for which the member refused it.
    pub latency_ms: u64,
    /// Its timestamp minus the true time at which it was acknowledged.
    pub offset_ms: i64,
}

impl ClockScene {
    /// Bootstraps a group whose clocks are correct, and whose links all have the same delay.
    pub fn new(seed: u64, (nodes, faults): (usize, usize), one_way_ms: u64) -> Result<Self, Box<Violation>> {
        let options = Options { is_calm: true, is_reconfigured: Some(false), ..Options::new(seed, nodes, faults) };
        let mut world = World::new(options);
        world.reconf.epochs.entry(EPOCH).and_modify(|first| first.logic = catalog::LOGIC_VERSION);
        world.net = Net::new(&vec![vec![one_way_ms * MS; nodes]; nodes], 0);
        let (plan, timing) = (&mut world.plan, dace::Timing::default());
        (plan.give_up, plan.recover) = (timing.give_up_ns, timing.recover_ns);
        (plan.fetch, plan.read) = (timing.fetch_ns, timing.read_ns);
        (plan.timers, plan.flush, plan.operations, plan.round_trip_factor) = (Timers::DEFAULT, (MS, 2 * MS), 0, 1);
        // The other phases slow the timers down while timestamps are ahead of the true time.
        (world.timers, world.phase) = (Timers::DEFAULT, Phase::Storm);
        for machine in &mut world.machines[..nodes] {
            machine.clock.drift(0, 0);
            machine.clock.set_right(0, 0);
        }
        (0..nodes).try_for_each(|at| world.start(at))?;
        world.found()?;
        Ok(Self(world))
    }

    /// Steps the wall clocks of some machines.
    pub fn step(&mut self, machines: impl IntoIterator<Item = usize>, by_ms: i64) {
        machines.into_iter().for_each(|at| self.0.machines[at].clock.jump(by_ms * MS.cast_signed()));
    }

    /// Lets time pass.
    pub fn wait(&mut self, ms: u64) -> Result<(), Box<Violation>> {
        self.0.play_until(self.0.queue.now() + ms * MS, |_| false).map(drop)
    }

    /// Kills the processes of some machines, and starts them again.
    pub fn restart(&mut self, machines: impl IntoIterator<Item = usize> + Clone) -> Result<(), Box<Violation>> {
        machines.clone().into_iter().try_for_each(|at| self.0.crash(at, 0))?;
        self.wait(100)?;
        machines.into_iter().try_for_each(|at| self.0.start(at))
    }

    /// Delays everything on the journal streams by this much more, as a backlog of bodies does.
    pub fn queue_journals(&mut self, ms: u64) {
        self.0.net.backlog = ms * MS;
    }

    /// What a machine knows about the clocks.
    #[must_use]
    pub fn report(&self, at: usize) -> ClockReport {
        self.0.machines[at].life.as_ref().map(|life| life.driver.clock_report().clone()).unwrap_or_default()
    }

    /// Writes through a machine, and waits until all members have sealed the write.
    pub fn write(&mut self, at: usize) -> Result<SceneWrite, Box<Violation>> {
        let world = &mut self.0;
        let (began, ask) = (world.queue.now(), world.mix.probe(at));
        world.ask_until_answered(at, &ask)?;
        let now = world.queue.now();
        let offset_ms = world.judge.executed_last().0.wrapping_sub(WALL_NS + now).cast_signed() / MS.cast_signed();
        self.seal()?;
        Ok(SceneWrite { latency_ms: (now - began) / MS, offset_ms })
    }

    /// Runs the checks of the whole history.
    pub fn finish(self) -> Result<(), Box<Violation>> {
        self.0.judge.finish().map(drop)
    }

    fn seal(&mut self) -> Checked {
        let limit = self.0.queue.now() + 2_000 * MS + 10 * (self.0.net.longest() + self.0.net.backlog);
        let is_sealed = self.0.play_until(limit, |world| world.unsettled().is_ok())?;
        ensure(is_sealed, "liveness", || format!("a write is not sealed: {:?}", self.0.unsettled()))
    }
}
