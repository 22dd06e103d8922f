//! Compares snapshots, reads by time, rollbacks and forks with a model that copies the bucket, over seeded random scenarios. Each
//! scenario is then executed again in random orders that respect the slots.

mod changes;
mod compare;
mod model;
mod writes;

use std::collections::BTreeMap;
use std::ops::Range;

use catalog::testing::MemoryState;
use catalog::{execute, history, query};
use types::command::Versioning;
use types::history::{Change, Point};
use types::state::Table;
use types::{Command, Op, OrderKey, Outcome, Refusal, Timestamp};

use crate::common::draw::Draw;
use crate::common::{command_id, invariants, ops};
use crate::determinism::{Ordered, difference};
use model::Bucket;

/// In byte order. Some are prefixes of others, or hold a NUL, which the keys of history rows escape.
const KEYS: [&str; 6] = ["a", "a\0", "a\0b", "c/d", "c/e", "é"];
/// The first is created, and the others are forks. One name is a prefix of another.
const BUCKETS: [&str; 3] = ["bucket", "bucket-fork", "abc"];
const STEPS: usize = 200;

#[test]
fn history_matches_a_model_that_copies_the_bucket() {
    explore(0..60);
}

#[test]
#[ignore = "takes a minute"]
fn history_matches_the_model_for_many_seeds() {
    explore(60..1500);
}

fn explore(seeds: Range<u64>) {
    let mut seen = BTreeMap::new();
    for seed in seeds {
        let mut scenario = Scenario::new(seed, seen);
        for _ in 0..STEPS {
            scenario.step();
        }
        scenario.wind_up();
        if let Some(difference) = difference(&scenario.log, &execute, 2, seed) {
            panic!("{difference}");
        }
        seen = std::mem::take(&mut scenario.seen);
    }
    for wanted in [
        "multipart",
        "encrypted",
        "versioning changed",
        "locked",
        "expired",
        "erasure refused",
        "erased from a snapshot",
        "rolled back",
        "undone",
        "from a time",
        "restored",
        "forked",
        "detached",
        "dropped",
        "fork deleted",
        "unsettled",
        "deleted from a fork",
        "pending version deleted",
        "deleted below a pending version",
        "pruned",
        "window restored",
    ] {
        assert!(seen.get(wanted).is_some_and(|count| *count >= 5), "{wanted} is rare: {seen:?}");
    }
}

/// The catalog and the model, side by side.
struct Scenario {
    seed: u64,
    draw: Draw,
    state: MemoryState,
    model: BTreeMap<String, Bucket>,
    /// The timestamp of the last command. Commands are one second apart.
    now: Timestamp,
    log: Vec<Ordered>,
    /// How many bodies were written.
    bodies: u8,
    /// How often each situation came up.
    seen: BTreeMap<&'static str, usize>,
}

impl Scenario {
    fn new(seed: u64, seen: BTreeMap<&'static str, usize>) -> Self {
        let (draw, state, now) = (Draw::from_seed(seed), MemoryState::default(), Timestamp(1_700_000_000_000_000_000));
        let mut scenario = Self { seed, draw, state, model: BTreeMap::new(), now, log: Vec::new(), bodies: 0, seen };
        let has_lock = seed.is_multiple_of(3);
        scenario.run(if has_lock { ops::create_locked_bucket(BUCKETS[0]) } else { ops::create_bucket(BUCKETS[0]) });
        let versioning = if has_lock { Versioning::Enabled } else { Versioning::Off };
        scenario.model.insert(BUCKETS[0].to_owned(), Bucket { has_lock, versioning, ..Bucket::default() });
        scenario
    }

    fn step(&mut self) {
        let bucket = self.any_bucket();
        if self.draw.one_in(3) {
            self.administer(bucket);
        } else {
            self.write(bucket);
        }
        invariants::check(&self.state);
        for (name, model) in &mut self.model {
            model.pass(self.now);
            compare::bucket(&self.state, name, model, &mut self.draw);
            // A time is readable only if the model has a copy of it.
            let is_readable = history::resolve(&self.state, name, &Point::Time(self.now)).unwrap().is_ok();
            assert_eq!(is_readable, model.window.is_some() && model.base.is_none(), "{name}");
        }
    }

    /// Removes all history. No row of it may be left, and no body that only it held.
    fn wind_up(&mut self) {
        self.now = self.now.plus_ns(60_000_000_000);
        let names: Vec<String> = self.model.keys().cloned().collect();
        names.iter().for_each(|name| self.finish(name));
        for name in &names {
            self.set_window(name, None);
            for snapshot in self.model[name].snapshots.clone().keys() {
                self.delete_snapshot(name, snapshot);
            }
        }
        self.prune();
        for name in &names {
            let row = query::bucket(&self.state, name).unwrap().unwrap();
            if history::is_tick_due(&self.state, name, &row, self.now).unwrap() {
                self.run(Change::Tick.of(name));
            }
            assert_eq!(query::bucket(&self.state, name).unwrap().unwrap().history, None);
            compare::bucket(&self.state, name, &self.model[name], &mut self.draw);
        }
        invariants::check(&self.state);
        assert_eq!(self.state.rows[&Table::Catalog].keys().find(|place| b"SGEhHM".contains(&place[0])), None);
    }

    fn any_bucket(&mut self) -> &'static str {
        let existing: Vec<&str> = BUCKETS.into_iter().filter(|name| self.model.contains_key(*name)).collect();
        if self.draw.one_in(3) { BUCKETS[0] } else { pick(&mut self.draw, &existing) }
    }

    fn bucket(&mut self, name: &str) -> &mut Bucket {
        self.model.get_mut(name).unwrap()
    }

    fn count(&mut self, situation: &'static str) {
        *self.seen.entry(situation).or_default() += 1;
    }

    /// Executes a client's request as the node does: if keys are unsettled, it settles them and tries again.
    fn request(&mut self, op: &Op) -> Outcome {
        let outcome = self.run(op.clone());
        if outcome != Outcome::Refused(Refusal::Unsettled) {
            return outcome;
        }
        self.count("unsettled");
        let mut op = op.clone();
        history::name_sources(&self.state, &mut op, catalog::LOGIC_VERSION).unwrap();
        if op.deletions().any(|(_, item)| item.source.is_some()) {
            self.count("deleted from a fork");
        }
        self.settle_for(&op);
        self.run(op)
    }

    fn settle_for(&mut self, op: &Op) {
        for settle in history::settles_for(&self.state, op, catalog::LOGIC_VERSION).unwrap() {
            let Op::History(named) = &settle else { panic!("{settle:?}") };
            named.keys().unwrap().into_iter().for_each(|key| self.bucket(&named.bucket).settle(key));
            assert!(matches!(self.run(settle), Outcome::Progress(_)));
        }
    }

    fn run(&mut self, op: Op) -> Outcome {
        self.now = self.now.plus_ns(1_000_000_000);
        let (id, command) = (command_id(self.log.len() as u64), command(op));
        let done = execute(&self.state, self.now, id, &command).unwrap();
        for (item, fact) in (0..).zip(&done.facts) {
            assert_eq!(fact.order, OrderKey { timestamp: self.now, id, item });
        }
        self.state.apply(&done.writes);
        self.log.push(Ordered { timestamp: self.now, id, slots: command.slots(), command });
        done.outcome
    }
}

impl Drop for Scenario {
    #[allow(clippy::print_stderr, reason = "names the seed of a failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let last = self.log.last().map(|entry| &entry.command.op);
            eprintln!("seed {}, after {} commands, the last of them {last:?}", self.seed, self.log.len());
        }
    }
}

fn command(op: Op) -> Command {
    let (principal, logic) = ("alice".to_owned(), catalog::LOGIC_VERSION);
    Command {
        salt: [0; 32],
        principal,
        request: None,
        op,
        logic,
        judged: Vec::new(),
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    }
}

fn pick<T: Copy>(draw: &mut Draw, choices: &[T]) -> T {
    choices[usize::try_from(draw.below(choices.len() as u64)).unwrap()]
}
