//! One run: the cluster, the choice of each step, the faults, and their repair.

mod scenes;

use catalog::groups::{moves, recovery};
use catalog::testing::recovery_deletion;
use catalog::{LOGIC_VERSION, groups, history};
use types::command::{Genesis, PutAccessKey};
use types::groups::{GroupOp, Location, MoveStep, OUTBOX_MAX, Phase};
use types::history::Change;
use types::identity::{IdentityChange, Role};
use types::{ClusterId, GroupId, Op, Outcome};

use super::check::{self, Checked};
use super::clients::{BUCKETS, Clients, LOCATIONS, Told};
use super::network::Network;
use super::rows::{self, Rows};
use super::site::{GROUPS, Site, Sites, read};
use super::{Mutant, Options, Report};
use crate::Failure;
use crate::random::Random;

/// Rounds after the repair in which the exchange must end.
const ROUNDS_MAX: usize = 200;

/// The counts and the trace of a run.
pub(super) struct Log {
    pub(super) report: Report,
    is_tracing: bool,
}

impl Log {
    pub(super) fn new(is_tracing: bool) -> Self {
        Self { report: Report::default(), is_tracing }
    }

    pub(super) fn count(&mut self, situation: &'static str) {
        *self.report.counts.entry(situation).or_default() += 1;
        self.note(|| situation.to_owned());
    }

    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            self.report.lines.push(line());
        }
    }
}

pub(super) fn run(options: Options) -> Result<Report, Box<Failure>> {
    let mut world = World::new(options);
    let repaired = (0..options.steps).try_for_each(|_| world.step()).and_then(|()| world.repair());
    match repaired.and_then(|()| world.play_scenes()) {
        Ok(()) => Ok(world.log.report),
        Err(reason) => Err(Box::new(Failure { seed: options.seed, reason, lines: world.log.report.lines })),
    }
}

struct World {
    random: Random,
    mutant: Option<Mutant>,
    sites: Sites,
    network: Network,
    clients: Clients,
    rows: Rows,
    log: Log,
    /// A backup of the root also holds what its clients had been told.
    backups: Vec<(Site, Told)>,
    /// A root that was replaced and still responds.
    old_root: Option<usize>,
    /// Half of the runs restore nothing, and must then have no orphan.
    restores: bool,
    /// One run in eight overflows its outboxes, once: that takes longer than the rest of the run.
    may_overflow: bool,
}

impl World {
    fn new(options: Options) -> Self {
        let Options { seed, mutant, .. } = options;
        let mut random = Random::new(seed, "exchange");
        let mut world = Self {
            mutant,
            sites: Sites { all: GROUPS.map(|group| Site::new(group, &mut random)).into() },
            network: Network::new(seed, mutant),
            clients: Clients::new(seed, mutant),
            rows: Rows::new(seed, false),
            log: Log::new(options.trace),
            backups: Vec::new(),
            old_root: None,
            restores: random.one_in(2),
            may_overflow: random.one_in(8),
            random,
        };
        world.bootstrap();
        world
    }

    fn bootstrap(&mut self) {
        for site in &mut self.sites.all {
            let (origin, members) = (format!("cluster/{}", site.group), vec![site.node().member]);
            done(site, Op::Genesis(Genesis { cluster: ClusterId::default(), origin, members, quorum: 1 }));
        }
        let admin = PutAccessKey { access_key: "admin".to_owned(), sealed: "-".into(), description: String::new() };
        done(self.sites.root_mut(), Op::PutAccessKey(admin));
        for (index, group) in GROUPS.into_iter().enumerate().skip(1) {
            let founding = self.sites.of(group).founding();
            self.sites.root_mut().execute(GroupOp::Add {
                name: format!("group-{group}"),
                regions: Vec::new(),
                size: 1,
            });
            // These backups predate the group's first node, and any later group.
            if self.random.one_in(2) {
                self.backups.push((self.sites.root().clone(), Told::default()));
            }
            done(self.sites.root_mut(), founding);
            while self.network.round(&mut self.sites, index, &mut self.log) {}
        }
        add_locations(self.sites.root_mut());
        self.rows.record(&rows::Values::new(), self.sites.root());
    }

    fn step(&mut self) -> Checked {
        let (restores, overflows) = (u64::from(self.restores), u64::from(self.may_overflow));
        let other = GROUPS[1 + self.random.index(GROUPS.len() - 1)];
        // Replaced members report as eagerly as their successors.
        let senders: Vec<usize> = (0..self.sites.all.len()).filter(|at| self.sites.all[*at].group == other).collect();
        let sender = if self.random.one_in(2) { self.sites.index(other) } else { *self.random.pick(&senders) };
        let waits = u64::from(self.sites.root().is_recovering());
        let weights =
            [110, 110, 35, 25, 6, 2, 2, 6 * restores, 3 * restores, 25, restores + 2 * waits, 2 * waits, overflows];
        match self.random.weighted(&weights) {
            0 => {
                let before = rows::values(self.sites.root());
                self.clients.request(&mut self.sites, &mut self.log);
                self.rows.record(&before, self.sites.root());
            }
            1 => self.network.advance(&mut self.sites, &mut self.log),
            2 => {
                let root = self.old_root.filter(|_| self.random.one_in(3));
                self.network.poll(&self.sites, sender, root.unwrap_or(self.sites.index(GroupId::ROOT)));
            }
            3 if !self.sites.all[sender].is_reachable() => {}
            3 => _ = self.network.round(&mut self.sites, sender, &mut self.log),
            4 => self.sites.all[sender].is_cut_off = self.random.one_in(3),
            5 => {
                // A replaced root begins terms too, and its clock may be ahead.
                let root = self.old_root.filter(|_| self.random.one_in(2)).unwrap_or(self.sites.index(GroupId::ROOT));
                done(&mut self.sites.all[root], GroupOp::Resync(other));
            }
            6 => self.purge(other),
            7 => {
                let group = *self.random.pick(&GROUPS);
                self.backups.push(self.backup(group));
            }
            8 if self.backups.is_empty() => {}
            8 => {
                let backup = self.random.pick(&self.backups).clone();
                self.restore(&backup, false);
            }
            9 => self.rows.change(self.sites.root_mut(), &BUCKETS),
            10 => self.rescue(),
            11 => self.skip(other),
            _ => self.overflow(),
        }
        self.observe()
    }

    fn observe(&mut self) -> Checked {
        for group in &GROUPS[1..] {
            let term = self.sites.root().group_row(*group).outbox.term;
            let site = self.sites.of_mut(*group);
            if site.follows_lost_root {
                let position = site.standing().position;
                site.follows_lost_root = position.term != term || position.phase != Phase::Complete;
            }
        }
        self.clients.respond(&self.sites, &mut self.log);
        check::safety(&self.sites, &self.clients, self.restores)?;
        self.rows.check(&self.sites)
    }

    fn backup(&self, group: GroupId) -> (Site, Told) {
        (self.sites.of(group).clone(), self.clients.told.clone())
    }

    /// The surviving member has everything, or has been down since the root's last backup.
    fn rescue(&mut self) {
        let is_known = |site: &Site| site.group == GroupId::ROOT && !read(groups::locations(&site.state)).is_empty();
        let earlier = self.backups.iter().rfind(|(site, _)| is_known(site)).filter(|_| !self.random.one_in(3));
        let survivor = earlier.cloned().unwrap_or_else(|| self.backup(GroupId::ROOT));
        self.log.count("root rescued");
        self.restore(&survivor, true);
    }

    fn skip(&mut self, group: GroupId) {
        if read(recovery::awaited(&self.sites.root().state)).iter().any(|profile| profile.group == group) {
            done(self.sites.root_mut(), GroupOp::Skip(group));
            self.log.count("group skipped");
            if self.mutant != Some(Mutant::ForgetGroup) {
                self.rows.skip(self.sites.of(group));
            }
        }
    }

    fn restore(&mut self, (backup, told): &(Site, Told), is_rescue: bool) {
        let (group, replaced) = (backup.group, self.sites.index(backup.group));
        let mut site = backup.restored(&self.sites.all[replaced], &mut self.random);
        let founder = site.node().member.replica;
        if group == GroupId::ROOT && self.sites.root().is_recovering() {
            self.log.count("restored while recovering");
        }
        if self.mutant == Some(Mutant::RaiseFloor) {
            site.write(recovery_deletion());
        }
        if group != GroupId::ROOT {
            done(&mut site, GroupOp::Restored { founder });
        } else if read(groups::locations(&site.state)).is_empty() {
            self.sites.take_over(&mut site, false, LOGIC_VERSION);
            add_locations(&mut site);
        } else if self.mutant != Some(Mutant::KeepTerm) {
            self.sites.take_over(&mut site, is_rescue, LOGIC_VERSION);
        }
        let node = site.node();
        done(&mut site, Op::PutNode(node));
        self.log.note(|| format!("site {} replaces site {replaced}", self.sites.all.len()));
        if group == GroupId::ROOT {
            self.log.count("root restored");
            self.clients.told = self.clients.told.after_restore(told);
            // The backup may predate the restore of a group, so the new root cannot dismiss that group's old members, and the
            // manual asks to stop them. The old root keeps running.
            self.old_root = Some(replaced);
            self.sites.stop_replaced();
            self.sites.all[replaced].is_stopped = false;
        } else {
            self.log.count("group restored");
            self.mutant.inspect(|mutant| mutant.after_change(&mut site));
            done(self.sites.root_mut(), site.founding());
            // A restored group learns the root's address from its token, so it never reaches an old root.
            self.old_root = None;
        }
        self.sites.all.push(site);
        self.rows.restore(&self.sites, group);
        for other in GROUPS[1..].iter().filter(|_| group == GroupId::ROOT) {
            self.sites.of_mut(*other).follows_lost_root = true;
        }
    }

    fn overflow(&mut self) {
        if self.sites.root().is_recovering() {
            return;
        }
        self.may_overflow = false;
        self.log.count("overflow");
        let role = Role { name: "busy".to_owned(), session_s_max: 900, ..Role::default() };
        for _ in 0..OUTBOX_MAX {
            done(self.sites.root_mut(), Op::ChangeIdentity(Box::new(IdentityChange::PutRole(role.clone()))));
        }
    }

    fn purge(&mut self, group: GroupId) {
        let site = self.sites.of_mut(group);
        // The purge of a fork's source is refused until the fork is gone.
        for orphan in read(groups::orphans(&site.state)) {
            if site.execute(GroupOp::Purge(orphan)) == Outcome::Done {
                self.log.count("orphan purged");
            }
        }
    }

    /// The root's objects of a bucket that was deleted and created again since its backup are an orphan too.
    fn purge_root(&mut self) {
        self.detach_forks_of_orphans(GroupId::ROOT);
        let root = self.sites.root_mut();
        for (bucket, held) in read(moves::holdings(&root.state)) {
            if held.is_busy() {
                root.execute(GroupOp::Move { bucket, step: MoveStep::Clear });
            } else if held.has_orphan() || !held.missing.is_empty() {
                let (created, changed) = moves::purge_stamp(&root.bucket(&bucket).unwrap_or_default());
                root.execute(GroupOp::Move { bucket, step: MoveStep::Purge { created, changed } });
            }
        }
    }

    /// A fork that is no orphan itself blocks the purge of its source until an administrator detaches it.
    fn detach_forks_of_orphans(&mut self, group: GroupId) {
        let site = self.sites.of_mut(group);
        for orphan in read(groups::orphans(&site.state)) {
            for (fork, _) in read(history::forks(&site.state, &orphan)) {
                let outcome = site.execute(Change::Drop.of(&fork));
                self.log.count("fork of an orphan detached");
                self.log.note(|| format!("detaching {fork} from the orphan {orphan} gives {outcome:?}"));
            }
        }
    }

    /// Runs the exchange without faults until nothing changes.
    fn repair(&mut self) -> Checked {
        for _ in 0..ROUNDS_MAX {
            let before = self.sites.current().map(Site::last_order);
            for group in &GROUPS[1..] {
                let sender = self.sites.index(*group);
                self.network.round(&mut self.sites, sender, &mut self.log);
                self.observe()?;
                self.purge(*group);
                self.detach_forks_of_orphans(*group);
            }
            self.purge_root();
            if before == self.sites.current().map(Site::last_order) {
                return check::convergence(&self.sites, &self.clients);
            }
        }
        Err("the exchange does not end".to_owned())
    }
}

pub(super) fn add_locations(root: &mut Site) {
    for (name, numbers) in LOCATIONS {
        let groups = numbers.iter().copied().map(GroupId).collect();
        let shards = u16::try_from(numbers.len()).expect("there are three groups");
        let location = Location { name: name.to_owned(), groups, shards, strict: false };
        done(root, GroupOp::PutLocation { location, is_default: false, replaces: false, s3_region: String::new() });
    }
}

#[track_caller]
pub(super) fn done(site: &mut Site, op: impl Into<Op>) {
    assert_eq!(site.execute(op), Outcome::Done, "group {} refuses a command of the simulation", site.group);
}
