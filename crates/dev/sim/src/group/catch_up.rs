//! A member is away while the others write and trim their journals, and returns under writes that never stop.
//!
//! The group runs with the production timers, and all checks of the random runs apply.

use driver::CatchUpMutant;
use types::Op;

use super::capacity::Capacity;
use super::check::{Ask, Checked, Violation, ensure};
use super::machine::Fate;
use super::net::Net;
use super::overload::calm_world;
use super::panics;
use super::queue::{Instant, MS};
use super::traffic::play_to;
use super::world::{EPOCH, World};
use crate::random::Random;

const SECOND: u64 = 1_000 * MS;
/// The time between two puts, and their size.
const PUT_INTERVAL: u64 = 40 * MS;
const BODY_LEN: u64 = 4_000;
/// The bytes a second of the link from the member that gets most writes. The writes take about half of that.
const LINK_RATE: u64 = 2 * (BODY_LEN + 1_000) * SECOND / PUT_INTERVAL;
/// The window of a replay, scaled down with the load.
const WINDOW_LEN: u64 = 32 << 10;
/// How long the group writes before the member leaves, and after it has caught up.
const BEFORE: u64 = 9 * SECOND;
const AFTER: u64 = 12 * SECOND;
/// The commands that the returning member may keep: those of a few checkpoints, however long it was away.
const KNOWN_MAX: usize = 450;
/// A base lists a few IDs for each member, unless the settled IDs have a gap.
const BASE_LEN_MAX: usize = 300;

/// How the member is away.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Absence {
    /// Its process ends, and starts again.
    Reboot,
    /// The same, and the others restart one after the other before it returns.
    RollingReboot,
    /// It reboots, and the member that has coordinated most writes is down when it returns, so that it needs a state
    /// transfer. The group must tolerate two failures.
    RebootWithoutCoordinator,
    /// Its links carry nothing.
    CutOff,
}

/// A group, and what happens to its last member.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Decides the clocks, the flush times and the distances.
    pub seed: u64,
    /// The members, and how many of them may fail.
    pub group: (usize, usize),
    /// How it is away.
    pub absence: Absence,
    /// For how long.
    pub away_ms: u64,
    /// The mean time between two checkpoints of a member.
    pub checkpoint_ms: u64,
    /// Whether the others have a budget for the records that it misses. Otherwise it needs a state transfer, which
    /// outlasts several checkpoints.
    pub has_budget: bool,
    /// A rule to remove.
    pub mutant: Option<CatchUpMutant>,
}

/// What the return cost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// The time until the member had caught up.
    pub return_ms: u64,
    /// The states that it installed.
    pub transfers: u64,
    /// The bytes of journals and messages that it was sent, in percent of the bodies written since it left.
    pub sent_percent: u64,
    /// The most commands that it kept at once.
    pub known_max: usize,
    /// The recoveries and fetches that it began after its first second.
    pub alarms: u64,
    /// The size of its base at the end.
    pub base_len: usize,
}

/// Runs a scenario. It violates the check `catch-up` if the member does not catch up, or if that costs more than it has missed.
pub fn run(scenario: Scenario) -> Result<Outcome, Box<Violation>> {
    panics::watch();
    let played = panics::caught(|| play(&scenario));
    let outcome = played.map_err(|reason| Box::new(Violation { check: "assertion", reason }))??;
    let needs_transfer = !scenario.has_budget || scenario.absence == Absence::RebootWithoutCoordinator;
    let replays_long = !needs_transfer && scenario.away_ms > 4 * scenario.checkpoint_ms;
    let checks = [
        (outcome.transfers == u64::from(needs_transfer), "had the wrong number of state transfers"),
        (outcome.sent_percent <= 100 + 40 * scenario.group.0 as u64, "was sent more than it had missed"),
        (!replays_long || outcome.known_max <= KNOWN_MAX, "kept too many commands in memory"),
        (!replays_long || outcome.alarms <= 15 * scenario.group.0 as u64, "asked for commands that were on their way"),
        (outcome.base_len <= BASE_LEN_MAX, "has a base that grows with every command"),
    ];
    for (holds, fault) in checks {
        ensure(holds, "catch-up", || format!("the returning member {fault}: {outcome:?}"))?;
    }
    Ok(outcome)
}

fn play(scenario: &Scenario) -> Result<Outcome, Box<Violation>> {
    let mut run = Run { world: start(scenario)?, member: scenario.group.0 - 1, puts: 0, outcome: Outcome::default() };
    run.write_for(BEFORE)?;
    let puts_before = run.puts;
    run.stay_away(scenario)?;
    run.come_back(scenario)?;
    run.outcome.sent_percent = 100 * run.world.capacity.sent / ((run.puts - puts_before) * BODY_LEN);
    run.write_for(AFTER)?;
    run.world.play_until(run.world.queue.now() + 5 * SECOND, |_| false)?;
    run.world.unsettled()?;
    run.world.judge.finish()?;
    let journals = run.world.machines[run.member].disk.recover();
    let base_len = journals.into_iter().filter_map(|journal| journal.base).map(|base| base.len()).sum();
    Ok(Outcome { transfers: run.world.coverage.snapshots, base_len, ..run.outcome })
}

fn start(scenario: &Scenario) -> Result<World, Box<Violation>> {
    let (nodes, mut random) = (scenario.group.0, Random::new(scenario.seed, "group catch-up"));
    let net = Net::new(&vec![vec![*random.pick(&[1, 5, 20]) * MS; nodes]; nodes], 0);
    let mut world = calm_world(scenario.seed, scenario.group, catalog::LOGIC_VERSION, net, Capacity::unlimited(nodes))?;
    let plan = &mut world.plan;
    (plan.checkpoint, plan.link_timeout, plan.tail_len) = (scenario.checkpoint_ms * MS, SECOND, 1 << 16);
    (plan.retained_records, plan.transfer_min) = (if scenario.has_budget { u64::MAX } else { 0 }, 5 * plan.checkpoint);
    plan.timers.replay_window_len = WINDOW_LEN;
    world.options.catch_up_mutant = scenario.mutant;
    for life in world.machines.iter_mut().filter_map(|machine| machine.life.as_mut()) {
        life.driver.set_catch_up_mutant(scenario.mutant);
    }
    Ok(world)
}

struct Run {
    world: World,
    /// The index of the member that is away.
    member: usize,
    puts: u64,
    outcome: Outcome,
}

impl Run {
    fn stay_away(&mut self, scenario: &Scenario) -> Checked {
        let (member, away) = (self.member, scenario.away_ms * MS);
        // This command is still open when the member returns, and the others have forgotten their votes by then.
        self.put(member)?;
        let leaves = self.world.queue.now() + self.world.net.longest() + 4 * MS;
        play_to(&mut self.world, leaves)?;
        if scenario.absence == Absence::CutOff {
            for other in 0..member {
                for (from, to) in [(member, other), (other, member)] {
                    self.world.net.cut(from, to, Instant::MAX);
                }
            }
        } else {
            self.world.crash(member, 0)?;
        }
        self.write_for(away)?;
        if scenario.absence == Absence::RebootWithoutCoordinator {
            self.world.retire(0, Fate::Gone)?;
        }
        for other in (0..member).filter(|_| scenario.absence == Absence::RollingReboot) {
            self.world.crash(other, 0)?;
            self.world.start(other)?;
            self.world.play_until(self.world.queue.now() + 5 * SECOND, |_| false)?;
        }
        Ok(())
    }

    /// The journals of the members that only vote arrive long before the one with the bodies, unless they are paced.
    fn come_back(&mut self, scenario: &Scenario) -> Checked {
        let (member, began) = (self.member, self.world.queue.now());
        for pipes in &mut self.world.capacity.pipes[..member] {
            let pipe = &mut pipes[member];
            (pipe.rate, pipe.queue) = (LINK_RATE, 50 * MS);
        }
        self.world.net.heal(began);
        if self.world.machines[member].life.is_none() {
            self.world.start(member)?;
        }
        self.write_for(SECOND)?;
        let (alarms, limit) =
            (self.alarms(), began + 3 * scenario.away_ms * MS + 3 * self.world.plan.transfer_min + 20 * SECOND);
        while !self.has_caught_up() {
            ensure(self.world.queue.now() < limit, "catch-up", || {
                let transfers = self.world.coverage.snapshots;
                format!("the returning member does not catch up under writes, after {transfers} state transfers")
            })?;
            self.write_for(PUT_INTERVAL)?;
            let known = self.world.life(member).and_then(|life| life.core().map(|core| core.status().known));
            self.outcome.known_max = self.outcome.known_max.max(known.unwrap_or(0));
        }
        (self.outcome.return_ms, self.outcome.alarms) = ((self.world.queue.now() - began) / MS, self.alarms() - alarms);
        Ok(())
    }

    fn write_for(&mut self, duration: u64) -> Checked {
        for _ in 0..duration / PUT_INTERVAL {
            self.put(usize::from(self.puts % 16 == 15 || self.world.machines[0].life.is_none()))?;
            let next = self.world.queue.now() + PUT_INTERVAL;
            play_to(&mut self.world, next)?;
        }
        Ok(())
    }

    fn put(&mut self, at: usize) -> Checked {
        self.puts += 1;
        let put = self.world.mix.sized_put(format!("k{}", self.puts % 128), BODY_LEN as usize);
        let mut ask = self.world.mix.write("loader", Op::PutObject(put));
        if let Ask::Write(command) = &mut ask {
            command.request = None;
        }
        self.world.visitor(at, ask).map(drop)
    }

    /// Whether the member is ready, and its state is less than a second old.
    fn has_caught_up(&self) -> bool {
        let life = self.world.machines[self.member].life.as_ref();
        let newest = self.world.judge.executed_last();
        life.is_some_and(|life| life.observed.readiness.is_ready() && life.image.cut.plus_ns(SECOND) > newest)
    }

    fn alarms(&self) -> u64 {
        let core = self.world.machines[self.member].life.as_ref().and_then(|life| life.consensus().core(EPOCH));
        core.map(dace::Core::counters).map_or(0, |counters| counters.prepares + counters.fetches)
    }
}
