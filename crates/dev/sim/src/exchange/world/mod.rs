//! One run: the cluster, the choice of each step, the faults, and their repair.

mod scenes;
mod skips;

use catalog::groups::moves;
use catalog::testing::recovery_deletion;
use catalog::{LOGIC_VERSION, groups, history};
use types::command::PutAccessKey;
use types::groups::{GroupOp, Location, MoveStep, OUTBOX_MAX};
use types::history::Change;
use types::identity::{IdentityChange, Role};
use types::{GroupId, Op, OrderKey, Outcome};

use super::check::{self, Checked};
use super::clients::{BUCKETS, Clients, LOCATIONS, Told};
use super::network::Network;
use super::rows::{self, Rows};
use super::site::{GROUPS, Site, Sites, read};
use super::{Mutant, Options, Report, revocations};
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
    world.bootstrap();
    let repaired = (0..options.steps).try_for_each(|_| world.step()).and_then(|()| world.repair());
    let mut checked = repaired.and_then(|()| world.play_scenes());
    if checked.is_ok() && world.restores {
        // This scene needs a root that has never had a group.
        world = World { log: world.log, ..World::new(options) };
        checked = world.restore_before_first_group();
    }
    match checked {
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
    /// The root as it was before each group had a node.
    unaware_roots: Vec<Site>,
    /// The root knew no group when it was rescued.
    is_root_alone: bool,
    /// The root's last command at the last check of its keys.
    checked: OrderKey,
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
        Self {
            mutant,
            sites: Sites::new(&mut random),
            network: Network::new(seed, mutant),
            clients: Clients::new(seed, mutant),
            rows: Rows::new(seed, mutant, false),
            log: Log::new(options.trace),
            backups: Vec::new(),
            unaware_roots: Vec::new(),
            is_root_alone: false,
            checked: OrderKey::default(),
            old_root: None,
            restores: random.one_in(2),
            may_overflow: random.one_in(8),
            random,
        }
    }

    fn bootstrap(&mut self) {
        self.network.has_maps = !self.random.one_in(3);
        let admin = PutAccessKey { access_key: "admin".to_owned(), sealed: "-".into(), description: String::new() };
        done(self.sites.root_mut(), Op::PutAccessKey(admin));
        for group in &GROUPS[1..] {
            self.unaware_roots.extend(self.sites.add_group(*group));
            self.sync(*group);
        }
        self.backups.push((self.random.pick(&self.unaware_roots).clone(), Told::default()));
        add_locations(self.sites.root_mut());
        self.rows.record(&rows::Values::new(), self.sites.root_mut());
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
                self.rows.record(&before, self.sites.root_mut());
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
                if self.sites.all[root].knows(other) {
                    done(&mut self.sites.all[root], GroupOp::Resync(other));
                }
            }
            6 => self.purge(other),
            7 => {
                let group = *self.random.pick(&GROUPS);
                self.backups.push(self.backup(group));
            }
            8 if self.backups.is_empty() => {}
            8 => {
                let backup = self.random.pick(&self.backups).clone();
                // Another group is restored with a token from the root, which must know it.
                if backup.0.group == GroupId::ROOT || self.sites.root().knows(backup.0.group) {
                    self.restore(&backup, false);
                }
            }
            9 => self.rows.change(self.sites.root_mut(), &BUCKETS),
            10 => self.rescue(),
            11 => self.skip(other),
            _ => self.overflow(),
        }
        self.observe()
    }

    fn sync(&mut self, group: GroupId) {
        self.network.sync(&mut self.sites, group, &mut self.log);
    }

    fn observe(&mut self) -> Checked {
        if self.restores {
            self.sites.note_copies();
            self.note_unknown_groups();
            let root = self.sites.root();
            let is_excused = root.is_recovering() || self.rows.has_skipped();
            if !is_excused && GROUPS[1..].iter().any(|group| !root.knows(*group)) {
                return Err(format!("the root {}", check::UNAWAITED));
            }
        }
        self.clients.respond(&self.sites, &mut self.log);
        check::safety(&self.sites, &self.clients, self.restores)?;
        self.rows.check(&self.sites)?;
        let (root, is_stale) = (self.sites.root(), |group: &GroupId| self.sites.of(*group).standing().is_stale);
        if self.rows.has_skipped() || (root.is_recovering() && GROUPS[1..].iter().all(is_stale)) {
            self.clients.revoked_keys.clear();
        }
        if !self.restores || core::mem::replace(&mut self.checked, root.last_order()) == root.last_order() {
            return Ok(());
        }
        revocations::check(root, &self.clients.revoked_keys, self.mutant, &mut self.log)
    }

    /// A rescued root continues without a group of which nothing tells it. Once it knows all groups, it gets its locations again.
    fn note_unknown_groups(&mut self) {
        let root = self.sites.root();
        let unknown: Vec<GroupId> = GROUPS[1..].iter().copied().filter(|group| !root.knows(*group)).collect();
        if unknown.is_empty() && read(groups::locations(&root.state)).is_empty() {
            return add_locations(self.sites.root_mut());
        }
        // With maps, the first page names the group, unless the root has skipped its sender.
        let is_untold = self.is_root_alone || !self.network.has_maps || self.rows.has_skipped();
        for group in unknown.into_iter().filter(|_| is_untold && !root.is_recovering()) {
            self.log.count(if self.is_root_alone { "root alone" } else { "unknown group missed" });
            self.rows.skip(self.sites.of(group), self.is_root_alone);
        }
    }

    fn backup(&self, group: GroupId) -> (Site, Told) {
        (self.sites.of(group).clone(), self.clients.told.clone())
    }

    /// The surviving member has everything, or has been down since the root's last backup, or since before a group was added.
    fn rescue(&mut self) {
        let survivor = match self.random.weighted(&[2, 3, 2]) {
            0 => None,
            1 => self.backups.iter().rfind(|(site, _)| site.group == GroupId::ROOT).cloned(),
            _ => Some((self.random.pick(&self.unaware_roots).clone(), Told::default())),
        };
        self.log.count("root rescued");
        self.restore(&survivor.unwrap_or_else(|| self.backup(GroupId::ROOT)), true);
    }

    fn skip(&mut self, group: GroupId) {
        if self.sites.root().awaits(group) {
            done(self.sites.root_mut(), GroupOp::Skip(group));
            self.log.count("group skipped");
            if self.mutant != Some(Mutant::ForgetGroup) {
                self.rows.skip(self.sites.of(group), false);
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
        } else if self.mutant != Some(Mutant::KeepTerm) || !GROUPS[1..].iter().all(|other| site.knows(*other)) {
            self.sites.take_over(&mut site, is_rescue, LOGIC_VERSION);
            self.is_root_alone = !GROUPS[1..].iter().any(|other| site.knows(*other));
            self.mutant.inspect(|mutant| mutant.after_takeover(&mut site));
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
        self.sites.push(site, &mut self.rows);
        self.note_unknown_groups();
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
