//! The same writes of 1 KiB through three replicas in memory, on one thread and with no clock, so that what they cost can be counted
//! and not timed. Prints the number of writes, and allocations by step; `bench/cost.sh` counts the instructions in each `step_` function.
#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::sync::Arc;

use autopilot::{Access, Observer, Plan};
use bytes::Bytes;
use dace::{Membership, Record, Remains, Stored, Submission, Vouch};
use replica::overlay::Overlay;
use replica::{Block, Replica, Sealer, Step};
use store::disk::MemDisk;
use store::log::LogFiles;
use store::state::MemState;
use types::command::{CreateBucket, PutObject};
use types::journal::{body_hash, encode_proposal};
use types::{Command, Epoch, GroupId, Now, Op, Outcome, ReplicaId, Timestamp};

const GROUP: GroupId = GroupId(1);
const EPOCH: Epoch = Epoch(1);
const MEMBERS: [ReplicaId; 3] = [ReplicaId(1), ReplicaId(2), ReplicaId(3)];
const BUCKET: &str = "photos";
const WRITES: usize = 4800;
/// Writes between two rounds of flushes and messages, and the time between them.
const IN_ROUND: usize = 48;
const ROUND_NS: u64 = 2_000_000;

fn main() {
    let mut group = Group::start();
    group.submit(0, Op::CreateBucket(CreateBucket { bucket: BUCKET.to_owned(), ..CreateBucket::default() }));
    group.settle();
    for number in 0..WRITES {
        let bodies::chunk::PlacedBody { body, len, digest, .. } = bodies::chunk::inline(Bytes::from(vec![7; 1024]));
        let (bucket, key) = (BUCKET.to_owned(), format!("cats/{number}"));
        group.submit(
            number % MEMBERS.len(),
            Op::PutObject(PutObject { bucket, key, body, len, digest, ..PutObject::default() }),
        );
        if number % IN_ROUND == 0 {
            group.round();
        }
    }
    group.settle();
    assert_eq!(group.sealed, MEMBERS.len() * (WRITES + 1), "every member has sealed every write");
    println!("writes {WRITES}");
    for (step, count) in group.allocations.0 {
        println!("{step} {count}");
    }
}

#[inline(never)]
fn step_observe(command: &Command, observer: &Observer) {
    command.op.first_key().into_iter().for_each(|(bucket, key)| observer.count(Access::Write, bucket, key));
}

#[inline(never)]
fn step_accept(command: &Command) -> Submission {
    let (slots, salt) = (command.slots(), [2; 32]);
    let body = Bytes::from(encode_proposal(&slots, &command.to_bytes().expect("a short command")));
    Submission { slots, salt, body_hash: body_hash(&salt, &body), body }
}

#[inline(never)]
fn step_order<T>(handle: impl FnOnce() -> T) -> T {
    std::hint::black_box(handle())
}

#[inline(never)]
fn step_apply(replica: &mut Replica<MemState>) -> Option<Step> {
    replica.poll_step().expect("memory can be read")
}

#[inline(never)]
fn step_seal(sealer: &mut Sealer<MemState>, block: &Block) {
    sealer.seal(block).expect("memory can be written");
}

#[derive(Default)]
struct Allocations(BTreeMap<&'static str, u64>);

impl Allocations {
    fn of<T>(&mut self, step: &'static str, work: impl FnOnce() -> T) -> T {
        let mut given = None;
        *self.0.entry(step).or_default() += allocation_counter::measure(|| given = Some(work())).count_total;
        given.expect("it was called")
    }
}

struct Member {
    replica: Replica<MemState>,
    sealer: Sealer<MemState>,
    /// What it has said since the last round.
    said: Vec<Record>,
}

impl Member {
    fn new(id: ReplicaId) -> Self {
        let log = Arc::new(LogFiles::open(Arc::new(MemDisk::new())).expect("an empty disk"));
        let (state, overlay) = (Arc::new(MemState::new()), Arc::new(Overlay::default()));
        let sealer = Sealer::resume(GROUP, state.clone(), log, overlay.clone(), true).expect("an empty state");
        let membership = Membership {
            epoch: EPOCH,
            members: MEMBERS.to_vec(),
            f: 1,
            logic: catalog::LOGIC_VERSION,
            entry: None,
            arbiters: Vec::new(),
        };
        let remains = Remains { stored: Some(Stored { cut: Timestamp::ZERO, membership }), ..Remains::default() };
        let mut consensus = dace::Replica::new(GROUP, id, remains, Arc::new(|_| {})).expect("a group of three");
        for other in MEMBERS {
            consensus.handle_vouch(other, &Vouch { epochs: vec![EPOCH], over: Epoch(0) });
        }
        Self { replica: Replica::new(consensus, (state, Timestamp::ZERO), overlay), sealer, said: Vec::new() }
    }
}

struct Group {
    members: [Member; 3],
    now: Now,
    allocations: Allocations,
    observer: Observer,
    sealed: usize,
}

impl Group {
    fn start() -> Self {
        let now = Now { mono_ns: 0, wall_ns: 1_700_000_000_000_000_000 };
        let (allocations, observer) = (Allocations::default(), Observer::default());
        observer.take(0, &Plan::default());
        let mut group = Self { members: MEMBERS.map(Member::new), now, allocations, observer, sealed: 0 };
        for at in 0..MEMBERS.len() {
            group.call(at, Replica::handle_start).expect("an empty journal");
            group.flush(at);
        }
        for (from, by) in MEMBERS.into_iter().enumerate() {
            let (entry, hello) = group.members[from].replica.consensus().hello(EPOCH).expect("it runs");
            for to in others(from) {
                group.call(to, |it, now| it.consensus().handle_hello(now, by, EPOCH, entry, hello)).expect("a member");
            }
        }
        group.settle();
        group
    }

    fn submit(&mut self, at: usize, op: Op) {
        let command = Command {
            salt: [1; 32],
            principal: "cost".to_owned(),
            request: None,
            op,
            judged: Vec::new(),
            logic: 0,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        };
        self.allocations.of("observe", || step_observe(&command, &self.observer));
        let submission = self.allocations.of("accept", || step_accept(&command));
        self.call(at, |it, now| it.handle_submit(now, command, submission)).expect("there is room");
    }

    /// Until all is sealed.
    fn settle(&mut self) {
        (0..20).for_each(|_| self.round());
    }

    /// Each member flushes, and the others read what it has said.
    fn round(&mut self) {
        self.now = Now { mono_ns: self.now.mono_ns + ROUND_NS, wall_ns: self.now.wall_ns + ROUND_NS };
        for (from, by) in MEMBERS.into_iter().enumerate() {
            self.call(from, Replica::handle_tick);
            self.flush(from);
            let beat = self.call(from, |it, now| it.consensus().beat(now, EPOCH)).expect("it runs");
            let said = std::mem::take(&mut self.members[from].said);
            for to in others(from) {
                for record in said.iter().cloned() {
                    self.call(to, |it, now| it.consensus().handle_record(now, by, EPOCH, record)).expect("in order");
                }
                self.call(to, |it, now| it.consensus().handle_beat(now, by, EPOCH, beat)).expect("in order");
            }
        }
    }

    fn flush(&mut self, at: usize) {
        let appended = self.members[at].replica.status().expect("it has an epoch").appended;
        self.call(at, |it, now| it.handle_durable(now, EPOCH, appended));
    }

    /// Calls a handler of a member, and does what follows from it.
    fn call<T>(&mut self, at: usize, handle: impl FnOnce(&mut Replica<MemState>, Now) -> T) -> T {
        let Member { replica, sealer, said } = &mut self.members[at];
        let given = self.allocations.of("order", || step_order(|| handle(replica, self.now)));
        while let Some(step) = self.allocations.of("apply", || step_apply(replica)) {
            match step {
                Step::Append(_, record) => said.push(record),
                Step::Executed(done, _) => assert!(!matches!(done.outcome, Outcome::Refused(_)), "{:?}", done.outcome),
                Step::Block(block) => {
                    self.allocations.of("seal", || step_seal(sealer, &block));
                    self.sealed += block.executed.len();
                }
                _ => {}
            }
        }
        given
    }
}

fn others(member: usize) -> impl Iterator<Item = usize> {
    (0..MEMBERS.len()).filter(move |other| *other != member)
}
