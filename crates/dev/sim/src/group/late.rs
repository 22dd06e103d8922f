//! Delays writes of every kind while other members change the same keys.
//!
//! A write must not replace one that began over a second later, and must not be refused without need. The group runs with the production
//! timers, and all checks of the random runs apply.

use std::collections::BTreeMap;

use types::attributes::{ChangeObject, ObjectChange};
use types::command::{
    Batch, CompleteUpload, CompletedPart, Condition, CopyObject, CreateUpload, DeleteItem, DeleteObjects, Source,
    UploadPart,
};
use types::limits::WRITE_DEADLINE_NS;
use types::object::Metadata;
use types::transaction::{Operation, Transact};
use types::{Command, Op, Outcome, Timestamp};

use super::capacity::Capacity;
pub use super::check::LateWrites;
use super::check::{Ask, Checked, Violation, ensure, violation};
use super::client::STABLE_BUCKET;
use super::defect::Defect;
use super::net::Net;
use super::overload::calm_world;
use super::queue::{Instant, MS};
use super::world::World;
use crate::random::Random;

const SECOND: u64 = 1_000 * MS;
/// The time between two writes.
const STEP: u64 = 40 * MS;
const STEPS: u64 = 150;
/// The multipart uploads that wait for their completion.
const UPLOADS: usize = 8;

/// What delays the writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delay {
    /// One member loses its links for 3 s. Some other writes reach a coordinator up to 2.5 s after their acceptance, as forwarded and
    /// repeated commands do.
    Faults,
    /// Only the links. All members write one key, and no write may be refused.
    Distance,
    /// Every write waits for about 2 s, as under overload. All members write one key, and no write may be refused.
    Queues,
}

/// A group and its delays.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Decides the writes, the faults and the flush times.
    pub seed: u64,
    /// The members, and how many of them may fail.
    pub group: (usize, usize),
    /// The delay of each link.
    pub one_way_ms: u64,
    /// Only the first member's links have that delay, and the others 2 ms.
    pub has_one_distant: bool,
    /// How far one member's clock is behind the others.
    pub skew_ms: u64,
    /// What delays the writes.
    pub delay: Delay,
    /// One of [`Defect::OF_LATE_WRITES`].
    pub defect: Option<Defect>,
}

/// Runs a scenario. Its own checks are `late write`, `needless refusal` and `hot key`.
pub fn run(scenario: Scenario) -> Result<LateWrites, Box<Violation>> {
    let mut run = Run::new(scenario)?;
    let cut_step = run.random.below(STEPS / 3);
    for step in 0..STEPS {
        if scenario.delay == Delay::Faults && step == cut_step {
            run.cut_off();
        }
        run.accept();
        run.step()?;
    }
    let limit = run.world.queue.now() + 20 * SECOND;
    while !run.held.is_empty() || run.world.clients.iter().any(|client| client.waiting.is_some()) {
        ensure(run.world.queue.now() < limit, "liveness", || "a write has no response".to_owned())?;
        run.step()?;
    }
    // A write's timestamp can be ahead of every clock by one link's delay.
    let found = run.world.judge.late_writes(&run.began, (scenario.skew_ms + scenario.one_way_ms) * MS)?;
    ensure(scenario.delay == Delay::Faults || found.overtaken.is_empty(), "hot key", || format!("{found:?}"))?;
    run.world.judge.finish()?;
    Ok(found)
}

struct Run {
    world: World,
    scenario: Scenario,
    random: Random,
    keys: u64,
    completions: Vec<CompleteUpload>,
    /// The true time of each acceptance, by salt.
    began: BTreeMap<[u8; 32], Instant>,
    /// Accepted writes, with the time at which they reach their coordinator.
    held: Vec<(Instant, usize, Vec<Command>)>,
}

impl Run {
    fn new(scenario: Scenario) -> Result<Self, Box<Violation>> {
        let nodes = scenario.group.0;
        let delay = |from, to| if scenario.has_one_distant && from != 0 && to != 0 { 2 } else { scenario.one_way_ms };
        let delays: Vec<Vec<_>> = (0..nodes).map(|from| (0..nodes).map(|to| delay(from, to) * MS).collect()).collect();
        let net = Net::new(&delays, 0);
        let mut world =
            calm_world(scenario.seed, scenario.group, catalog::LOGIC_VERSION, net, Capacity::unlimited(nodes))?;
        let mut random = Random::new(scenario.seed, "late writes");
        world.machines[random.index(nodes)].clock.jump(-(scenario.skew_ms * MS).cast_signed());
        let keys = if scenario.delay == Delay::Faults { *random.pick(&[2, 6, 24]) } else { 1 };
        let (completions, began, held) = (Vec::new(), BTreeMap::new(), Vec::new());
        let mut run = Self { world, scenario, random, keys, completions, began, held };
        (0..UPLOADS).try_for_each(|_| run.upload())?;
        // The clock is slewed by an eighth.
        run.world.play_until(run.world.queue.now() + 8 * scenario.skew_ms * MS, |_| false)?;
        run.world.options.defect = scenario.defect;
        Ok(run)
    }

    /// Prepares a multipart upload of one part.
    fn upload(&mut self) -> Checked {
        let (bucket, key) = (STABLE_BUCKET.to_owned(), self.key());
        let create = CreateUpload { bucket: bucket.clone(), key: key.clone(), ..CreateUpload::default() };
        let Outcome::UploadCreated(upload) = self.execute(Op::CreateUpload(create))? else {
            return violation("liveness", "an upload was not created".to_owned());
        };
        let put = self.world.mix.sized_put(key.clone(), 8);
        let (body, len, digest, md5) = (put.body, put.len, put.digest, put.md5);
        let part = UploadPart {
            bucket: put.bucket,
            key: put.key,
            upload,
            number: 1,
            body,
            len,
            digest,
            md5,
            ..UploadPart::default()
        };
        let Outcome::PartStored(etag) = self.execute(Op::UploadPart(part))? else {
            return violation("liveness", "a part was not stored".to_owned());
        };
        let (parts, condition) = (vec![CompletedPart { number: 1, etag, checksum: None }], Condition::default());
        self.completions.push(CompleteUpload { bucket, key, upload, parts, condition, checksum: None, len: None });
        Ok(())
    }

    fn execute(&mut self, op: Op) -> Result<Outcome, Box<Violation>> {
        let ask = self.world.mix.write("uploader", op);
        let operation = self.world.visitor(0, ask)?;
        let outcome = |world: &World| world.judge.history.operations[operation].outcome.clone();
        self.world.play_until(self.world.queue.now() + 10 * SECOND, |world| outcome(world).is_some())?;
        outcome(&self.world)
            .map_or_else(|| violation("liveness", "a write has no response".to_owned()), |(_, it)| Ok(it))
    }

    fn cut_off(&mut self) {
        let nodes = self.scenario.group.0;
        let (at, until, keeps_links) =
            (self.random.index(nodes), self.world.queue.now() + 3 * SECOND, self.random.one_in(2));
        for (from, to) in (0..nodes).filter(|peer| *peer != at).flat_map(|peer| [(at, peer), (peer, at)]) {
            if keeps_links { self.world.net.stall(from, to, until) } else { self.world.net.cut(from, to, until) }
        }
    }

    /// A random member accepts a write, or several that share a proposal.
    fn accept(&mut self) {
        let (nodes, now) = (self.scenario.group.0, self.world.queue.now());
        let at = self.random.index(nodes);
        let ops = if self.random.one_in(6) { vec![self.put(), self.put()] } else { vec![self.op()] };
        let mut commands = Vec::new();
        for op in ops {
            let Ask::Write(command) = self.world.mix.write("writer", op) else { continue };
            let accepted = self.cluster_time(at);
            self.began.insert(command.salt, now);
            let deadline = Some(accepted.plus_ns(WRITE_DEADLINE_NS));
            commands.push(Command { request: None, accepted: Some(accepted), deadline, ..*command });
        }
        let (wait, coordinator) = match self.scenario.delay {
            Delay::Faults if self.random.one_in(2) => (self.random.below(2_500 * MS), self.random.index(nodes)),
            Delay::Faults | Delay::Distance => (0, at),
            Delay::Queues => (1_800 * MS + self.random.below(400 * MS), at),
        };
        self.held.push((now + wait, coordinator, commands));
    }

    fn step(&mut self) -> Checked {
        let now = self.world.queue.now();
        for (_, at, mut commands) in self.held.extract_if(.., |(due, ..)| *due <= now).collect::<Vec<_>>() {
            if self.scenario.defect == Some(Defect::RenewsAcceptance) {
                commands.iter_mut().for_each(|command| command.accepted = Some(self.cluster_time(at)));
            }
            let command = if commands.len() == 1 { commands.remove(0) } else { Batch::command(commands) };
            self.world.visitor(at, Ask::Write(Box::new(command)))?;
        }
        self.world.play_until(now + STEP, |_| false).map(drop)
    }

    /// The time as a node's request handlers know it.
    fn cluster_time(&self, at: usize) -> Timestamp {
        let (now, life) = (self.world.clock(at), self.world.machines[at].life.as_ref());
        let published = life.and_then(|life| life.driver.clock_report().time);
        published.map_or(Timestamp(now.wall_ns), |(reading, at_ns)| reading.plus_ns(now.mono_ns - at_ns))
    }

    fn op(&mut self) -> Op {
        let (bucket, key) = (STABLE_BUCKET.to_owned(), self.key());
        let item = |key| DeleteItem { key, ..DeleteItem::default() };
        match self.random.below(10) {
            0 => Op::DeleteObjects(DeleteObjects { bucket, items: vec![item(key)] }),
            1 => Op::DeleteObjects(DeleteObjects { bucket, items: vec![item(key), item(self.key())] }),
            2 => {
                let source =
                    Source { bucket: bucket.clone(), key: self.key(), version: None, condition: Condition::default() };
                Op::CopyObject(CopyObject {
                    source,
                    bucket,
                    key,
                    metadata: Some(Metadata::default()),
                    ..CopyObject::default()
                })
            }
            3 | 4 => {
                let change = ObjectChange::Tags(vec![("step".to_owned(), self.began.len().to_string())]);
                Op::ChangeObject(ChangeObject { bucket, key, version: None, change })
            }
            5 => {
                let delete = Operation::Delete { bucket, item: item(self.key()) };
                let operations = vec![Operation::Put(self.world.mix.sized_put(key, 8)), delete];
                Op::Transact(Transact { compares: Vec::new(), operations })
            }
            6 => self.completions.pop().map_or_else(|| self.put(), Op::CompleteUpload),
            _ => self.put(),
        }
    }

    fn put(&mut self) -> Op {
        let key = self.key();
        Op::PutObject(self.world.mix.sized_put(key, 8))
    }

    fn key(&mut self) -> String {
        format!("k{}", self.random.below(self.keys))
    }
}
