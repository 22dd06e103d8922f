//! Runs repairs beside writes, deletions, changes of members and rules, full disks and failures (`docs/internals/simulation.md`).
//!
//! The decisions are those of this crate. The simulation supplies what `node` does: listings that are not atomic, holders that
//! learn of changes late, and orders that are delayed. `checks.rs` has the invariants.

mod checks;
mod events;
mod pass;
mod world;

use crate::mutant::{ACTIVE, Mutant};
use checks::Violation;
use pass::{Pass, Purpose};
use world::{GRACE, World};

/// The events of a run before its failures end.
const EVENTS: usize = 120;

/// The passes that run at once, besides a change of members.
const PASSES_MAX: usize = 4;

/// The rounds within which repair must have ended once nothing fails.
const CALM_ROUNDS: usize = 4;

struct Simulation {
    world: World,
    passes: Vec<Pass>,
}

impl Simulation {
    fn run(seed: u64) -> Result<World, Violation> {
        let mut simulation = Self { world: World::new(seed), passes: Vec::new() };
        for _ in 0..EVENTS {
            simulation.event()?;
        }
        simulation.calm()?;
        Ok(simulation.world)
    }

    fn event(&mut self) -> Result<(), Violation> {
        match self.world.random.u8(..10) {
            0..=2 => self.world.disturb(),
            3 => self.wait(),
            4 | 5 if self.passes.len() < PASSES_MAX => {
                let purpose = self.purpose(false);
                self.passes.push(Pass::begin(&mut self.world, purpose)?);
            }
            _ => self.advance()?,
        }
        Ok(())
    }

    fn wait(&mut self) {
        self.world.now += if self.world.random.bool() { GRACE + 1 } else { self.world.random.u64(..GRACE / 4) };
    }

    /// Only one change of members runs at a time.
    fn purpose(&mut self, is_changing: bool) -> Purpose {
        let may_change = !is_changing && !self.passes.iter().any(Pass::is_change);
        match self.world.random.u8(..4) {
            0 if may_change && self.world.changes_members => Purpose::Change(self.world.next_members()),
            1 => Purpose::Scrub,
            _ => Purpose::Round,
        }
    }

    /// Lets one pass run for a while. Whole passes may overtake it, above all just before it removes a piece.
    fn advance(&mut self) -> Result<(), Violation> {
        if self.passes.is_empty() {
            return Ok(());
        }
        let mut pass = self.passes.swap_remove(self.world.random.usize(..self.passes.len()));
        for _ in 0..1 << self.world.random.u8(..8) {
            if !pass.advance(&mut self.world)? {
                return Ok(());
            }
            if self.world.random.u8(..if pass.is_removing() { 2 } else { 200 }) == 0 {
                self.overtake(pass.is_change())?;
            }
        }
        self.passes.push(pass);
        Ok(())
    }

    fn overtake(&mut self, is_changing: bool) -> Result<(), Violation> {
        for _ in 0..self.world.random.u8(1..4) {
            for _ in 0..self.world.random.u8(..3) {
                self.world.disturb();
            }
            if self.world.random.bool() {
                self.wait();
            }
            let purpose = self.purpose(is_changing);
            Pass::run(&mut self.world, purpose)?;
        }
        Ok(())
    }

    /// Ends the failures. Background repair alone must restore every chunk whose damage is not silent, and a scrub the rest.
    fn calm(&mut self) -> Result<(), Violation> {
        let world = &mut self.world;
        world.heal();
        for mut pass in self.passes.drain(..) {
            while pass.advance(world)? {}
        }
        for has_scrubbed in [false, true] {
            if has_scrubbed {
                Pass::run(world, Purpose::Scrub)?;
            }
            for _ in 0..CALM_ROUNDS {
                world.now += GRACE + 1;
                Pass::run(world, Purpose::Round)?;
            }
            checks::is_restored(world, has_scrubbed)?;
        }
        Ok(())
    }
}

fn hold(seeds: std::ops::Range<u64>) {
    let (mut counts, mut failures) = (world::Counts::default(), Vec::new());
    for seed in seeds {
        match Simulation::run(seed) {
            Ok(world) => counts.add(world.counts),
            Err(violation) => failures.push(format!("seed {seed}: {violation}")),
        }
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures[..failures.len().min(20)].join("\n"));

    assert!(counts.0.iter().all(|count| *count > 0), "some kinds of events never happened: {counts:?}");
}

#[test]
fn repair_keeps_its_promises() {
    hold(0..1000);
}

#[test]
#[ignore = "takes minutes; .ci/long runs it"]
fn repair_keeps_its_promises_in_100_000_seeds() {
    hold(0..100_000);
}

#[test]
fn every_mutant_is_found() {
    let is_missed = |mutant: &Mutant| {
        ACTIVE.set(Some(*mutant));
        let found = RARE_SEEDS.into_iter().chain(0..SEARCHED_MAX).find(|seed| Simulation::run(*seed).is_err());
        ACTIVE.set(None);
        found.is_none_or(|seed| Simulation::run(seed).is_err())
    };
    assert_eq!(Mutant::ALL.into_iter().filter(is_missed).collect::<Vec<_>>(), []);
}

/// The seeds in which a mutant must be found.
const SEARCHED_MAX: u64 = 20_000;

/// Seeds that find a mutant which the others miss. A change of the simulation's random draws needs a new search for them.
const RARE_SEEDS: [u64; 1] = [78_731];
