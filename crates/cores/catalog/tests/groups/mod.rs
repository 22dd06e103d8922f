//! Several groups, each a real catalog, with an exchange that the tests drive by hand.

mod adoption;
mod buckets;
mod copies;
mod directory;
mod exchange;
mod formats;
mod heirs;
mod history;
mod lost;
mod moves;
mod recovery;
mod restore;
mod routes;

use catalog::groups::exchange::{self as steps, Local};
use catalog::groups::{self, TaskStatus, recovery as offers};
use catalog::rows::{BucketRow, GroupRow, StandingRow};
use catalog::testing::MemoryState;
use catalog::{LOGIC_VERSION, execute, query};
use types::command::{Command, CreateBucket, Genesis, Member, PutNode};
use types::groups::{Founding, GroupOp, GroupRefusal, Location, Reply, Report};
use types::notify::Cursor;
use types::{ClusterId, Epoch, GroupId, Op, OrderKey, Outcome, Refusal, ReplicaId, Timestamp};

use crate::common::{BUCKET, World, command_id, ops};

const ROOT: GroupId = GroupId::ROOT;
const EU: GroupId = GroupId(2);
const US: GroupId = GroupId(3);
const LEDGER_END: Cursor = Cursor { index: 7, timestamp: Timestamp(7) };

struct Cluster {
    worlds: Vec<World>,
}

impl Cluster {
    /// The root with the key `admin`, the groups `eu` and `us`, a location of each name, and `both` with a shard in each.
    fn new() -> Self {
        let mut cluster = Self::single();
        for name in ["eu", "us"] {
            let group = cluster.start(name);
            cluster.sync(group);
            cluster.done(ROOT, put_location(name, &[group], 1));
        }
        cluster.done(ROOT, put_location("both", &[EU, US], 2));
        cluster
    }

    fn single() -> Self {
        let mut cluster = Self { worlds: vec![World::empty()] };
        cluster.done(ROOT, genesis(ROOT));
        cluster.done(ROOT, ops::put_key("admin"));
        cluster
    }

    /// Adds a group whose one region has its name, and starts its first node. Its clock is a day behind that of the group before it.
    fn start(&mut self, name: &str) -> GroupId {
        let Outcome::Group(group) = self.at(ROOT).run(add(name, 1)) else { panic!("no group") };
        self.done(ROOT, found(group, node(group.first_replica(), name), 1));
        let now = self.worlds.last().unwrap().now.minus_ns(86_400_000_000_000);
        self.worlds.push(World { now, ..World::empty() });
        self.done(group, genesis(group));
        self.done(group, Op::PutNode(node(group.first_replica(), name)));
        group
    }

    fn at(&mut self, group: GroupId) -> &mut World {
        &mut self.worlds[group.0 as usize - 1]
    }

    fn state(&self, group: GroupId) -> &MemoryState {
        &self.worlds[group.0 as usize - 1].state
    }

    #[track_caller]
    fn done(&mut self, group: GroupId, op: impl Into<Op>) {
        assert_eq!(self.at(group).run(op.into()), Outcome::Done);
    }

    fn refused(&mut self, group: GroupId, op: impl Into<Op>) -> Refusal {
        self.at(group).refused(op.into())
    }

    #[track_caller]
    fn invalid(&mut self, group: GroupId, op: impl Into<Op>, words: &str) {
        let refusal = self.refused(group, op);
        assert!(matches!(&refusal, Refusal::Invalid(text) if text.contains(words)), "{refusal:?}");
    }

    /// Executes without the checks of the whole state that [`World::run`] makes, for thousands of commands.
    fn bulk(&mut self, group: GroupId, all: impl IntoIterator<Item = Op>) {
        let world = self.at(group);
        for op in all {
            (world.now, world.counter) = (world.now.next(), world.counter + 1);
            let (principal, judged, logic) = (String::new(), Vec::new(), LOGIC_VERSION);
            let command = Command {
                salt: [0; 32],
                principal,
                request: None,
                op,
                judged,
                logic,
                forwarded: None,
                deadline: None,
                in_flight: None,
                accepted: None,
            };
            let done = execute(&world.state, world.now, command_id(world.counter), &command).unwrap();
            assert!(!matches!(done.outcome, Outcome::Refused(_)), "{:?}", done.outcome);
            world.state.apply(&done.writes);
        }
    }

    fn row(&self, group: GroupId) -> GroupRow {
        groups::group(self.state(ROOT), group).unwrap().unwrap()
    }

    fn standing(&self, group: GroupId) -> StandingRow {
        groups::standing(self.state(group)).unwrap().unwrap()
    }

    fn bucket(&self, group: GroupId, name: &str) -> Option<BucketRow> {
        query::bucket(self.state(group), name).unwrap()
    }

    fn has_key(&self, group: GroupId, id: &str) -> bool {
        query::access_key(self.state(group), id).unwrap().is_some()
    }

    fn report(&self, group: GroupId) -> Report {
        let members = [group.first_replica()];
        let epoch = groups::group(self.state(ROOT), group).unwrap().map_or(Epoch(1), |row| row.epoch);
        let local = Local { epoch, members: &members, logic: LOGIC_VERSION, rotation: None };
        steps::report(self.state(group), &local).unwrap().unwrap()
    }

    fn ask(&mut self, report: &Report) -> Reply {
        if let Some(op) = steps::confirmation(self.state(ROOT), report).unwrap() {
            self.done(ROOT, op);
        }
        steps::reply(self.state(ROOT), report, LOGIC_VERSION).unwrap()
    }

    /// One round of the exchange, up to the command that the group would execute.
    fn fetch(&mut self, group: GroupId) -> Option<Op> {
        let report = self.report(group);
        match self.ask(&report) {
            Reply::Recover(pledge) if pledge.generation == report.position.term.generation => {
                self.offer(&report);
                self.fetch(group)
            }
            reply => steps::proposal(self.state(group), reply, LEDGER_END).unwrap(),
        }
    }

    /// Sends a group's rows to a restored root, and returns the number of commands that this takes.
    fn offer(&mut self, report: &Report) -> usize {
        let mut after = None;
        for commands in 1..100 {
            let page = offers::offer(self.state(report.group), report, after.as_ref()).unwrap();
            let next = offers::continues_after(&page);
            match self.at(ROOT).run(GroupOp::Adopt(Box::new(page)).into()) {
                Outcome::Progress(_) => {}
                Outcome::Done if next.is_some() => after = next,
                Outcome::Done => return commands,
                refused => panic!("{refused:?}"),
            }
        }
        panic!("the offer does not end");
    }

    /// Runs the exchange until the group has everything. Returns the number of deliveries.
    fn sync(&mut self, group: GroupId) -> usize {
        for deliveries in 0..100 {
            let Some(op) = self.fetch(group) else { return deliveries };
            self.done(group, op);
        }
        panic!("the exchange does not end");
    }

    fn sync_all(&mut self) {
        for group in [EU, US, EU] {
            self.sync(group);
        }
    }

    /// A cluster with [`BUCKET`] in a location.
    fn with_bucket(location: &str) -> Self {
        let mut cluster = Self::new();
        cluster.done(ROOT, create(BUCKET, location));
        cluster.sync_all();
        cluster
    }

    #[track_caller]
    fn begin(&mut self, op: Op) -> OrderKey {
        match self.at(ROOT).run(op) {
            Outcome::Pending(task) => task,
            other => panic!("no task: {other:?}"),
        }
    }

    /// Runs a task to its end.
    fn finish(&mut self, op: Op) -> Outcome {
        let task = self.begin(op);
        self.sync_all();
        match groups::task(self.state(ROOT), task).unwrap() {
            TaskStatus::Finished(outcome) => outcome,
            other => panic!("not finished: {other:?}"),
        }
    }

    /// The names of the groups that the response to a command waits for, and whether it must.
    fn awaited(&self, op: &Op) -> (Vec<String>, bool) {
        let Some(wait) = groups::awaited(self.state(ROOT), op).unwrap() else { return (Vec::new(), false) };
        let behind = groups::unconfirmed(self.state(ROOT), &wait).unwrap();
        (behind.into_iter().map(|profile| profile.name).collect(), wait.is_required)
    }

    /// A key of [`BUCKET`] that a group holds.
    fn key_in(&self, group: GroupId) -> String {
        let route = groups::route(self.state(ROOT), BUCKET).unwrap().unwrap();
        (0..100).map(|number| format!("key-{number}")).find(|key| route.owner(key) == group).unwrap()
    }
}

fn node(replica: ReplicaId, region: &str) -> PutNode {
    let member = Member { replica, name: format!("n{replica}"), key: [replica.0.to_le_bytes()[0]; 32] };
    PutNode { member, region: region.to_owned(), mesh: "host:9700".to_owned(), label: format!("n{replica}") }
}

fn genesis(group: GroupId) -> Op {
    let members = vec![node(group.first_replica(), "").member];
    Op::Genesis(Genesis { cluster: ClusterId([1; 16]), origin: format!("cluster/{group}"), members, quorum: 1 })
}

fn add(name: &str, size: u32) -> Op {
    GroupOp::Add { name: name.to_owned(), regions: vec![name.to_owned()], size }.into()
}

fn found(group: GroupId, founder: PutNode, epoch: u32) -> GroupOp {
    GroupOp::Found(Founding { group, founder, epoch: Epoch(epoch) })
}

fn location(name: &str, groups: &[GroupId], shards: u16) -> Location {
    Location { name: name.to_owned(), groups: groups.to_vec(), shards, strict: false }
}

fn put_location(name: &str, groups: &[GroupId], shards: u16) -> GroupOp {
    change_location(location(name, groups, shards), false, false)
}

fn change_location(location: Location, is_default: bool, replaces: bool) -> GroupOp {
    GroupOp::PutLocation { location, is_default, replaces, s3_region: "us-east-1".to_owned() }
}

fn create(bucket: &str, location: &str) -> Op {
    Op::CreateBucket(CreateBucket {
        bucket: bucket.to_owned(),
        region: Some(location.to_owned()),
        ..CreateBucket::default()
    })
}

fn because(refusal: GroupRefusal) -> Refusal {
    refusal.into()
}
