//! Limited bandwidth and CPU time, and the way of writes through the driver's admission and batching.

use std::collections::{BTreeMap, VecDeque};

use dace::Message;
use driver::admission::Ticket;
use driver::{Frame, len_of};
use types::Command;
use types::command::Batch;

use super::asks::submission;
use super::check::{Ask, Checked};
use super::event::{Arrival, Event};
use super::machine::Asker;
use super::net::Lane;
use super::queue::{Instant, MS};
use super::world::{Phase, World};
use crate::random::Random;

/// About the size of a frame without records, in its packet.
const FRAME_LEN: usize = 100;
/// The work that a processor takes at once. A node sends heartbeats in the middle of longer work.
const BUSY_MAX: u64 = 20 * MS;

/// One direction of a link with a bandwidth. The sender keeps what does not fit into the router's queue, and sends
/// urgent frames ahead of that. So nothing is lost, as under a congestion controller that makes no mistakes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Pipe {
    /// Bytes per second. Zero means no limit.
    pub(crate) rate: u64,
    /// The length of the router's queue, in ns.
    pub(crate) queue: u64,
    /// When all frames have left, and when the urgent ones have.
    free_at: Instant,
    urgent_free_at: Instant,
}

/// A machine's processor. It takes several waiting events at once, as a node's loop does, and is then busy for their cost.
#[derive(Default)]
struct Cpu {
    free_at: Instant,
    events: VecDeque<Event>,
}

/// The limits of a run.
pub(crate) struct Capacity {
    /// By sender and receiver.
    pub(crate) pipes: Vec<Vec<Pipe>>,
    cpus: Vec<Cpu>,
    /// The CPU time that an event takes, and each record in it, in ns. Zero means no limit.
    pub(crate) cost: u64,
    /// Whether writes go through admission and batching.
    pub(crate) has_admission: bool,
    /// Whether the cores' timeouts ignore that streams advance.
    pub(crate) ignores_progress: bool,
    /// A mutant: fetched commands take the urgent lane.
    pub(crate) hurries_bodies: bool,
    /// The bytes sent on all links.
    pub(crate) sent: u64,
    /// The clients whose puts share a proposal, by the operation of their batch.
    batches: BTreeMap<usize, Vec<Asker>>,
}

impl Capacity {
    pub(crate) fn unlimited(nodes: usize) -> Self {
        Self {
            pipes: vec![vec![Pipe::default(); nodes]; nodes],
            cpus: (0..nodes).map(|_| Cpu::default()).collect(),
            cost: 0,
            has_admission: false,
            ignores_progress: false,
            hurries_bodies: false,
            sent: 0,
            batches: BTreeMap::new(),
        }
    }

    /// Links of 2 to 100 Mbit/s, in half of the runs all alike.
    pub(crate) fn narrow(seed: u64, nodes: usize) -> Self {
        const RATES: [u64; 4] = [250_000, 1_250_000, 1_250_000, 12_500_000];
        let mut random = Random::new(seed, "group capacity");
        let cost = *random.pick(&[0, MS / 100, MS / 10]);
        let mut capacity = Self { cost, has_admission: true, ..Self::unlimited(nodes) };
        let (common, queue) = (*random.pick(&RATES), *random.pick(&[5 * MS, 50 * MS, u64::MAX]));
        let are_alike = random.one_in(2);
        for pipe in capacity.pipes.iter_mut().flatten() {
            (pipe.rate, pipe.queue) = (if are_alike { common } else { *random.pick(&RATES) }, queue);
        }
        capacity
    }

    /// Removes the limits. Frames that are queued still take their time.
    pub(crate) fn lift(&mut self) {
        self.pipes.iter_mut().flatten().for_each(|pipe| pipe.rate = 0);
        self.cost = 0;
    }

    /// How long the longest queue of a link takes from now.
    pub(crate) fn backlog(&self, now: Instant) -> u64 {
        self.pipes.iter().flatten().map(|pipe| pipe.free_at.saturating_sub(now)).max().unwrap_or(0)
    }

    /// A new connection starts without the frames that were queued on the old one.
    pub(crate) fn reconnect(&mut self, from: usize, to: usize) {
        let pipe = &mut self.pipes[from][to];
        (pipe.free_at, pipe.urgent_free_at) = (0, 0);
    }

    /// Queues a frame. Returns how long it takes until its last byte has left.
    pub(crate) fn transmit(&mut self, now: Instant, (from, to): (usize, usize), lane: Lane, frame: &Frame) -> u64 {
        let pipe = &mut self.pipes[from][to];
        if pipe.rate == 0 {
            return 0;
        }
        let len = frame_len(frame) as u64;
        self.sent += len;
        let (time, backlog) = (len * 1_000 * MS / pipe.rate, pipe.free_at.saturating_sub(now));
        pipe.free_at = now + backlog + time;
        match lane {
            Lane::Ordered => backlog + time,
            Lane::Urgent => {
                pipe.urgent_free_at = pipe.urgent_free_at.max(now + backlog.min(pipe.queue)) + time;
                pipe.urgent_free_at - now
            }
        }
    }
}

impl World {
    /// Queues an event for its machine's processor, or returns it if it can happen now.
    pub(crate) fn wait_for_cpu(&mut self, event: Event) -> Option<Event> {
        let Some(at) = event.machine() else { return Some(event) };
        let cpu = &mut self.capacity.cpus[at];
        if self.capacity.cost == 0 && cpu.events.is_empty() {
            return Some(event);
        }
        if cpu.events.is_empty() {
            self.queue.at(cpu.free_at, Event::Work { at });
        }
        cpu.events.push_back(event);
        None
    }

    /// A processor is free, and takes its waiting events.
    pub(crate) fn work(&mut self, at: usize) -> Checked {
        let (cpu, mut events, mut busy) = (&mut self.capacity.cpus[at], Vec::new(), 0);
        while busy < BUSY_MAX
            && let Some(event) = cpu.events.pop_front()
        {
            busy += (1 + records_in(&event) as u64) * self.capacity.cost;
            events.push(event);
        }
        cpu.free_at = self.queue.now() + busy;
        if !cpu.events.is_empty() {
            self.queue.at(cpu.free_at, Event::Work { at });
        }
        events.into_iter().try_for_each(|event| self.happen(event))
    }

    /// Hands a client's write to a driver.
    pub(crate) fn write_by_driver(&mut self, at: usize, asker: Asker) {
        let clock = self.clock(at);
        let Some(life) = self.machines[at].life.as_mut() else { return };
        let Ask::Write(command) = &self.judge.history.operations[asker.1].ask else { return };
        life.queued.push(asker);
        if !self.capacity.has_admission {
            return life.driver.handle_write(clock, submission(command), asker);
        }
        // The history has a batch as one operation, so it cannot follow a part of it that is retried or probes.
        let may_batch = command.request.is_none() && self.phase == Phase::Storm;
        let ticket = Ticket::new(command, command.encoded_len(), may_batch, &life.leases);
        life.driver.handle_request(clock, ticket, asker);
    }

    /// The driver has admitted writes, which are to share a proposal.
    pub(crate) fn encode(&mut self, at: usize, askers: Vec<Asker>) {
        let (Some(life), Some(&first)) = (self.machines[at].life.as_mut(), askers.first()) else { return };
        let history = &mut self.judge.history;
        let command_of = |(_, operation): &Asker| match &history.operations[*operation].ask {
            Ask::Write(command) => Command::clone(command),
            Ask::Get { .. } | Ask::List { .. } => unreachable!("only writes are admitted"),
        };
        if askers.len() == 1 {
            return life.driver.handle_encoded(submission(&command_of(&first)), first, 1);
        }
        let batch = Batch::command(askers.iter().map(command_of).collect());
        let (encoded, slots) = (submission(&batch), batch.slots());
        let asker = (first.0, history.begin(self.queue.now(), Ask::Write(Box::new(batch)), slots));
        askers.iter().for_each(|part| _ = life.dequeue(*part));
        life.queued.push(asker);
        life.driver.handle_encoded(encoded, asker, askers.len());
        self.capacity.batches.insert(asker.1, askers);
    }

    /// The clients that wait for an operation because it is their batch. They are forgotten.
    pub(crate) fn take_batch(&mut self, operation: usize) -> Vec<Asker> {
        self.capacity.batches.remove(&operation).unwrap_or_default()
    }
}

fn frame_len(frame: &Frame) -> usize {
    FRAME_LEN
        + match frame {
            Frame::Piece(piece) => piece.records.iter().map(len_of).sum(),
            Frame::Message(_, Message::Fetched(fetched)) => fetched.body.len(),
            _ => 0,
        }
}

fn records_in(event: &Event) -> usize {
    let Event::Arrival { arrival: Arrival::InOrder(_, frame), .. } = event else { return 0 };
    if let Frame::Piece(piece) = &**frame { piece.records.len() } else { 0 }
}
