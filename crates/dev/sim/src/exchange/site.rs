//! The groups of a run. A site is one group between two restores: a catalog and a clock.

use catalog::groups::exchange::{self, Local};
use catalog::rows::{BucketRow, GroupRow, StandingRow};
use catalog::testing::MemoryState;
use catalog::{LOGIC_VERSION, groups, query};
use types::command::{Command, Genesis, Member, PutNode};
use types::groups::{GroupInfo, GroupOp, Phase, Report};
use types::state::{ReadError, Write};
use types::{ClusterId, CommandId, Epoch, GroupId, Incarnation, Op, OrderKey, Outcome, ReplicaId, Timestamp};

use super::rows::Rows;
use super::world::done;
use crate::random::Random;

/// The groups of a run, including the root.
pub(super) const GROUPS: [GroupId; 3] = [GroupId::ROOT, GroupId(2), GroupId(3)];

const SECOND_NS: u64 = 1_000_000_000;
/// Clocks are up to two hours apart, which is far longer than a run.
const SKEW_S_MAX: u64 = 7200;

#[derive(Clone)]
pub(super) struct Site {
    pub(super) group: GroupId,
    pub(super) state: MemoryState,
    replica: ReplicaId,
    epoch: Epoch,
    /// Its clock, which no command's timestamp is above.
    pub(super) now: Timestamp,
    counter: u64,
    /// Its messages are lost.
    pub(super) is_cut_off: bool,
    /// Its messages are lost for good.
    pub(super) is_stopped: bool,
    /// The root was restored, and this group has not completed a copy since. It may still serve what the root has lost.
    pub(super) follows_lost_root: bool,
}

impl Site {
    fn new(group: GroupId, random: &mut Random) -> Self {
        let (state, replica, epoch) = (MemoryState::default(), group.first_replica(), Epoch(1));
        let mut site = Self {
            group,
            state,
            replica,
            epoch,
            now: clock(random),
            counter: 0,
            is_cut_off: false,
            is_stopped: false,
            follows_lost_root: false,
        };
        let (origin, members) = (format!("cluster/{group}"), vec![site.node().member]);
        done(&mut site, Op::Genesis(Genesis { cluster: ClusterId::default(), origin, members, quorum: 1 }));
        site
    }

    /// The site that a restore makes of this backup. It has another machine's clock, but never goes back before the backup.
    pub(super) fn restored(&self, replaced: &Self, random: &mut Random) -> Self {
        let (replica, epoch) = (ReplicaId(replaced.replica.0 + 100), Epoch(self.epoch.0 + 1));
        let now = self.now.max(clock(random));
        Self { replica, epoch, now, is_cut_off: false, follows_lost_root: false, ..self.clone() }
    }

    pub(super) fn execute(&mut self, op: impl Into<Op>) -> Outcome {
        self.execute_at(LOGIC_VERSION, op)
    }

    /// Executes a command by the rules of a cluster version.
    pub(super) fn execute_at(&mut self, logic: u32, op: impl Into<Op>) -> Outcome {
        (self.now, self.counter) = (self.now.plus_ns(SECOND_NS / 1000), self.counter + 1);
        let order = self.last_order();
        let command = Command {
            salt: *blake3::hash(&order.to_bytes()).as_bytes(),
            principal: String::new(),
            request: None,
            op: op.into(),
            logic,
            judged: Vec::new(),
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        };
        let done = read(catalog::execute(&self.state, order.timestamp, order.id, &command));
        done.writes.into_iter().for_each(|write| self.write(write));
        done.outcome
    }

    pub(super) fn is_reachable(&self) -> bool {
        !self.is_cut_off && !self.is_stopped
    }

    /// Whether this is a restored root that waits for a group, and so refuses clients.
    pub(super) fn is_recovering(&self) -> bool {
        !read(groups::recovery::awaited(&self.state)).is_empty()
    }

    pub(super) fn last_order(&self) -> OrderKey {
        let id = CommandId { replica: self.replica, incarnation: Incarnation(1), counter: self.counter };
        OrderKey { timestamp: self.now, id, item: 0 }
    }

    /// Changes a row. Nothing here compares state digests, and keeping one would take most of the time.
    pub(super) fn write(&mut self, write: Write) {
        let rows = self.state.rows.entry(write.table).or_default();
        match write.value {
            Some(value) => rows.insert(write.key, value),
            None => rows.remove(&write.key),
        };
    }

    pub(super) fn node(&self) -> PutNode {
        let name = format!("node-{}", self.replica);
        let member =
            Member { replica: self.replica, name: name.clone(), key: *blake3::hash(name.as_bytes()).as_bytes() };
        PutNode { member, region: String::new(), mesh: String::new(), label: name }
    }

    pub(super) fn founding(&self) -> GroupOp {
        GroupOp::Found(types::groups::Founding { group: self.group, founder: self.node(), epoch: self.epoch })
    }

    /// Its entry in the map that a restored root gets with its token.
    pub(super) fn info(&self) -> GroupInfo {
        GroupInfo {
            id: self.group,
            name: format!("group-{}", self.group),
            members: vec![self.node()],
            ..GroupInfo::default()
        }
    }

    pub(super) fn report(&self) -> Report {
        let local = Local { epoch: self.epoch, members: &[self.replica], logic: LOGIC_VERSION, rotation: None };
        read(exchange::report(&self.state, &local)).expect("the root does not report")
    }

    pub(super) fn standing(&self) -> StandingRow {
        read(groups::standing(&self.state)).expect("the root has no standing")
    }

    /// The default for a group that a rescued root does not know.
    pub(super) fn group_row(&self, group: GroupId) -> GroupRow {
        read(groups::group(&self.state, group)).unwrap_or_default()
    }

    /// Whether this root knows that a group has a node.
    pub(super) fn knows(&self, group: GroupId) -> bool {
        read(groups::group(&self.state, group)).is_some_and(|row| row.is_following())
    }

    pub(super) fn awaits(&self, group: GroupId) -> bool {
        read(groups::recovery::awaited(&self.state)).iter().any(|profile| profile.group == group)
    }

    pub(super) fn bucket(&self, name: &str) -> Option<BucketRow> {
        read(query::bucket(&self.state, name))
    }

    pub(super) fn buckets(&self) -> Vec<(String, BucketRow)> {
        read(query::buckets(&self.state))
    }
}

/// All sites of a run. Those that a restore has replaced keep running, but no client reaches them.
pub(super) struct Sites {
    pub(super) all: Vec<Site>,
}

impl Sites {
    /// Groups that do not know each other yet.
    pub(super) fn new(random: &mut Random) -> Self {
        Self { all: GROUPS.map(|group| Site::new(group, random)).into() }
    }

    /// Adds a group to the cluster. Returns the root as it was before the addition, and before the group's first node.
    pub(super) fn add_group(&mut self, group: GroupId) -> [Site; 2] {
        let (founding, root) = (self.of(group).founding(), self.root_mut());
        let unaware = root.clone();
        root.execute(GroupOp::Add { name: format!("group-{group}"), regions: Vec::new(), size: 1 });
        let expecting = root.clone();
        done(root, founding);
        [unaware, expecting]
    }

    /// Lets a restored site replace the last one of its group.
    pub(super) fn push(&mut self, site: Site, rows: &mut Rows) {
        let group = site.group;
        self.all.push(site);
        rows.restore(self, group);
        for other in GROUPS[1..].iter().filter(|_| group == GroupId::ROOT) {
            self.of_mut(*other).follows_lost_root = true;
        }
    }

    /// Notes which groups have completed a copy from a restored root.
    pub(super) fn note_copies(&mut self) {
        for group in &GROUPS[1..] {
            if self.of(*group).follows_lost_root {
                let (term, position) = (self.root().group_row(*group).outbox.term, self.of(*group).standing().position);
                self.of_mut(*group).follows_lost_root = position.term != term || position.phase != Phase::Complete;
            }
        }
    }

    /// The index of the newest site of a group.
    pub(super) fn index(&self, group: GroupId) -> usize {
        self.all.iter().rposition(|site| site.group == group).expect("every group has a site")
    }

    pub(super) fn of(&self, group: GroupId) -> &Site {
        &self.all[self.index(group)]
    }

    pub(super) fn of_mut(&mut self, group: GroupId) -> &mut Site {
        let index = self.index(group);
        &mut self.all[index]
    }

    pub(super) fn root(&self) -> &Site {
        self.of(GroupId::ROOT)
    }

    pub(super) fn root_mut(&mut self) -> &mut Site {
        self.of_mut(GroupId::ROOT)
    }

    /// Stops all sites that a restore has replaced.
    pub(super) fn stop_replaced(&mut self) {
        let current = GROUPS.map(|group| self.index(group));
        for (index, site) in self.all.iter_mut().enumerate() {
            site.is_stopped = !current.contains(&index);
        }
    }

    /// Executes what a takeover of the root does. Only a restore has a token, with which it learns of the running groups.
    pub(super) fn take_over(&self, root: &mut Site, is_rescue: bool, logic: u32) {
        let (founder, groups) = (root.replica, GROUPS[1..].iter().map(|group| self.of(*group).info()).collect());
        let rejoin = (!is_rescue).then_some(GroupOp::Rejoin { founder, groups });
        for op in [GroupOp::Restored { founder }].into_iter().chain(rejoin) {
            assert_eq!(root.execute_at(logic, op), Outcome::Done, "the root refuses its takeover");
        }
    }

    pub(super) fn current(&self) -> [&Site; GROUPS.len()] {
        GROUPS.map(|group| self.of(group))
    }
}

/// A state in memory can only fail to be read if the catalog has written a broken row.
pub(super) fn read<T>(result: Result<T, ReadError>) -> T {
    result.expect("the catalog can read its own rows")
}

fn clock(random: &mut Random) -> Timestamp {
    Timestamp((1_800_000_000 + random.below(SKEW_S_MAX)) * SECOND_NS)
}
