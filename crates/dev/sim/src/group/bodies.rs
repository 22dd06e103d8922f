//! Puts whose body travels beside their command (`docs/internals/consensus.md`, "Bodies in flight").
//!
//! Only the name of the body is simulated. The put keeps its inline bytes, which the model and the reads check as usual.

use std::collections::{BTreeMap, BTreeSet};

use types::command::BodyInFlight;
use types::limits::BODY_WAIT_NS;
use types::object::PlacementId;
use types::{Command, CommandId, Epoch, Op, ReplicaId};

use super::Options;
use super::check::{Ask, Checked, ensure};
use super::client::{STABLE_BUCKET, WILD_BUCKET};
use super::event::Event;
use super::machine::Asker;
use super::queue::MS;
use super::state::Place;
use super::world::{Phase, World};
use crate::random::Random;

/// The bodies of a run.
pub(crate) struct Bodies {
    random: Random,
    /// One put in so many has a body in flight. `None` in a run without bodies.
    one_in: Option<u64>,
    /// The time from a submission to its deadline. Short ones make deadlines meet the other timeouts.
    wait_ns: u64,
    /// The machines that have stored each body. A copy survives a restart, but the new process is not told about it.
    copies: BTreeMap<PlacementId, BTreeSet<ReplicaId>>,
    /// Commands that a recovery has decided.
    recovered: BTreeSet<CommandId>,
    /// Commands with a body in flight that were executed somewhere.
    executed: BTreeSet<CommandId>,
}

impl Bodies {
    pub(crate) fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed, "group bodies");
        Self {
            one_in: options.has_bodies.then(|| *random.pick(&[1, 2, 4])),
            wait_ns: *random.pick(&[BODY_WAIT_NS, BODY_WAIT_NS, BODY_WAIT_NS / 4, BODY_WAIT_NS / 16]),
            random,
            copies: BTreeMap::new(),
            recovered: BTreeSet::new(),
            executed: BTreeSet::new(),
        }
    }
}

impl World {
    /// Gives some puts a body in flight, and sends its copies. `at` is the coordinator.
    pub(crate) fn send_body(&mut self, at: usize, ask: &mut Ask) {
        let (Some(one_in), Ask::Write(command)) = (self.bodies.one_in, ask) else { return };
        // The puts into other buckets may be invalid, and the model does not rank that refusal against a late body.
        let is_put = matches!(&command.op, Op::PutObject(put) if [STABLE_BUCKET, WILD_BUCKET].contains(&&*put.bucket));
        if !is_put || !self.bodies.random.one_in(one_in) {
            return;
        }
        let (me, clock) = (self.replica(at), self.clock(at));
        let Some(life) = &self.machines[at].life else { return };
        let (Some(membership), Some(core)) = (life.consensus().newest(), life.core()) else { return };
        let deadline = core.status().clock.plus_ns(self.bodies.wait_ns);
        let mut others: Vec<ReplicaId> = membership.members.iter().copied().filter(|member| *member != me).collect();
        let random = &mut self.bodies.random;
        let body = PlacementId(*random.bytes().first_chunk().expect("32 bytes"));
        let mut holders = vec![me];
        for _ in 0..membership.members.len() / 2 {
            holders.push(others.swap_remove(random.index(others.len())));
        }
        // A hedge sends the body to a member outside the quorum.
        others.retain(|_| random.one_in(3));
        if random.one_in(8) {
            others.push(me);
        } else if let Some(life) = self.machines[at].life.as_mut() {
            life.driver.handle_body(clock, body);
            self.bodies.copies.entry(body).or_default().insert(me);
        }
        for to in holders[1..].iter().chain(&others) {
            self.send_copy(at, self.index(*to), body);
        }
        command.in_flight = Some(Box::new(BodyInFlight { body, deadline, holders }));
    }

    /// A copy arrives with its command, at any time before the deadline, close to the deadline, or never.
    fn send_copy(&mut self, from: usize, at: usize, body: PlacementId) {
        let Bodies { random, wait_ns, .. } = &mut self.bodies;
        let delay = match random.weighted(&[10, 2, 2, 3]) {
            0 => random.below(2 * (self.plan.delays[from][at] + self.plan.flush.1)),
            1 => random.below(*wait_ns),
            2 => *wait_ns - 10 * MS + random.below(20 * MS),
            _ => return,
        };
        self.queue.after(delay, Event::Body { at, body });
    }

    /// A copy arrives. A machine without a process does not store it.
    pub(crate) fn store_body(&mut self, at: usize, body: PlacementId) -> Checked {
        let (now, clock, replica) = (self.queue.now(), self.clock(at), self.replica(at));
        let Some(life) = self.life(at) else { return Ok(()) };
        life.driver.handle_body(clock, body);
        self.bodies.copies.entry(body).or_default().insert(replica);
        self.trace.mark(&[40, now, at as u64]);
        self.trace.say(now, || format!("r{replica} stores body {body:?}"));
        self.drain(at)
    }

    /// Notes a `Commit` record. The ballots above the number of members belong to recoveries.
    pub(crate) fn note_commit(&mut self, epoch: Epoch, id: CommandId, ballot: u64) {
        if self.reconf.epochs.get(&epoch).is_some_and(|of| ballot > of.members.len() as u64) {
            self.bodies.recovered.insert(id);
        }
    }

    /// At the first execution of a command within its deadline, a majority of its epoch must have stored the body.
    pub(crate) fn check_body(&mut self, epoch: Epoch, (timestamp, id): Place, command: &Command) -> Checked {
        let Some(in_flight) = command.in_flight.as_ref().filter(|_| self.bodies.executed.insert(id)) else {
            return Ok(());
        };
        if timestamp > in_flight.deadline {
            self.coverage.bodies_late += 1;
            return Ok(());
        }
        self.coverage.bodies_in_time += 1;
        self.coverage.bodies_in_time_by_recovery += u64::from(self.bodies.recovered.contains(&id));
        let (members, copies) = (&self.reconf.epochs[&epoch].members, self.bodies.copies.get(&in_flight.body));
        let stored = copies.map_or(0, |copies| members.iter().filter(|member| copies.contains(member)).count());
        ensure(stored > members.len() / 2, "body", || {
            format!("{id} is executed within its deadline while {stored} of {} members have its body", members.len())
        })
    }

    /// After a rejection or a late body, a coordinator proposes the put again as an ordinary command with the same token.
    /// `proposals` is how many proposals of the put are known to have had no effect.
    pub(crate) fn repeat_without_body(&mut self, (client, operation): Asker, proposals: usize) {
        let earlier = &self.judge.history.operations[operation];
        let Ask::Write(command) = &earlier.ask else { return };
        let is_awaited = self.clients[client].waiting.is_some_and(|waiting| waiting.operation == operation);
        // Another proposal of the put may have taken effect. The history could not show its replay as a separate operation.
        if command.in_flight.is_none() || earlier.ids.len() > proposals || !is_awaited || self.phase != Phase::Storm {
            return;
        }
        let ask = Ask::Write(Box::new(Command { in_flight: None, ..Command::clone(command) }));
        let slots = earlier.slots.clone();
        self.clients[client].retries = Some(self.judge.history.begin(self.queue.now(), ask, slots));
        self.coverage.bodies_repeated += 1;
    }
}
