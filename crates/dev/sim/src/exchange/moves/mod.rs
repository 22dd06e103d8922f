//! A run in which one bucket is moved, split and drained again and again, while clients use it.
//!
//! The decisions are those of `catalog::groups::moves`. A crash of the member that drives a move is the loss of its messages,
//! because it keeps nothing else.

mod clients;
mod driver;
mod events;
mod oracle;
mod skips;

use catalog::groups::{self, moves};
use catalog::rows::{GroupRow, Holding, StandingRow};
use catalog::testing::{group_write, holding_write, standing_write};
use catalog::{LOGIC_VERSION, LOGIC_WITH_KEPT_COPIES};
use types::command::{CreateBucket, SetVersioning, Versioning};
use types::groups::{Destination, GroupOp, Location, MoveStep, Route, Span};
use types::{GroupId, Op, OrderKey, Outcome};

use super::check::Checked;
use super::clients::LOCATIONS;
use super::network::Network;
use super::rows::{self, Rows};
use super::site::{GROUPS, Site, Sites, read};
use super::world::{Log, add_locations, done};
use super::{Mutant, Options, Report};
use crate::Failure;
use crate::random::Random;
use clients::Clients;
use driver::{Bodies, Driver};
use events::Events;
use oracle::{BUCKET, Floors, Oracle};

/// Situations that a batch of seeds must reach.
pub const MOVE_COVERAGE: [&str; 35] = [
    "written",
    "written while leaving",
    "refused while frozen",
    "upload completed",
    "snapshot taken",
    "erased",
    "erasure refused",
    "page repeated",
    "body copied",
    "thawed",
    "handed over",
    "split",
    "move refused",
    "copy abandoned",
    "clock awaited",
    "source restored",
    "target restored",
    "restored while frozen",
    "root restored in a move",
    "route claimed again",
    "refused by a restored root",
    "backed up in a handover",
    "missing keys given up",
    "refused by a restored group",
    "undone move restored",
    "spare copy discarded",
    "orphan purged",
    "copy adopted",
    "keys returning",
    "copy orphaned",
    "keys defended",
    "keys yielded",
    "group skipped",
    "old copy written",
    "skipped group left behind",
];

/// Steps of a run for each of [`Options::steps`]. A transfer takes many messages.
const LENGTH: u32 = 3;
const ROUNDS_MAX: usize = 2000;
const SECOND_NS: u64 = 1_000_000_000;

pub(super) fn run(options: Options) -> Result<Report, Box<Failure>> {
    let mut world = World::new(options);
    let repaired = (0..options.steps * LENGTH).try_for_each(|_| world.step()).and_then(|()| world.repair());
    match repaired.and_then(|()| world.restore_across_move()).and_then(|()| world.withdraw_rule_before_move()) {
        Ok(()) => Ok(world.log.report),
        Err(reason) => Err(Box::new(Failure { seed: options.seed, reason, lines: world.log.report.lines })),
    }
}

struct World {
    random: Random,
    sites: Sites,
    network: Network,
    driver: Driver,
    clients: Clients,
    events: Events,
    oracle: Oracle,
    rows: Rows,
    mutant: Option<Mutant>,
    log: Log,
    backups: Vec<(Site, Bodies, Floors)>,
    /// Half of the runs restore nothing, and may then lose nothing.
    restores: bool,
    /// The cluster version at which the root is restored.
    takeover_logic: u32,
    /// The last command and the large bodies of each group at the last check.
    observed: [(OrderKey, Bodies); GROUPS.len()],
}

impl World {
    fn new(options: Options) -> Self {
        let Options { seed, mutant, .. } = options;
        let mut random = Random::new(seed, "moves");
        let mut world = Self {
            sites: Sites::new(&mut random),
            network: Network::new(seed, mutant),
            driver: Driver::new(seed, mutant),
            clients: Clients::new(seed, mutant),
            events: Events::default(),
            oracle: Oracle::new(),
            rows: Rows::new(seed, mutant, true),
            mutant,
            log: Log::new(options.trace),
            backups: Vec::new(),
            restores: random.one_in(2),
            takeover_logic: LOGIC_VERSION,
            observed: Default::default(),
            random,
        };
        world.bootstrap();
        world
    }

    fn bootstrap(&mut self) {
        for group in &GROUPS[1..] {
            self.sites.add_group(*group);
        }
        self.exchange();
        add_locations(self.sites.root_mut());
        let location = Location { name: "first".to_owned(), groups: vec![GroupId::ROOT], shards: 1, strict: false };
        let put = GroupOp::PutLocation { location, is_default: false, replaces: false, s3_region: String::new() };
        done(self.sites.root_mut(), put);
        let region = LOCATIONS.get(self.random.index(2 * LOCATIONS.len())).map(|(name, _)| (*name).to_owned());
        self.sites.root_mut().execute(Op::CreateBucket(CreateBucket {
            bucket: BUCKET.to_owned(),
            region,
            ..CreateBucket::default()
        }));
        if self.random.one_in(2) {
            let enable = SetVersioning { bucket: BUCKET.to_owned(), versioning: Versioning::Enabled };
            self.sites.root_mut().execute(Op::SetVersioning(enable));
        }
        Events::subscribe(self.sites.root_mut());
        self.rows.record(&rows::Values::new(), self.sites.root_mut());
        self.exchange();
    }

    /// Brings every group up to date with the root, and the root with them.
    fn exchange(&mut self) {
        for group in GROUPS[1..].iter().chain(&GROUPS[1..]) {
            self.network.sync(&mut self.sites, *group, &mut self.log);
        }
    }

    fn step(&mut self) -> Checked {
        let (group, restores) = (*self.random.pick(&GROUPS), u64::from(self.restores));
        let (index, other) = (self.sites.index(group), GROUPS[1 + self.random.index(GROUPS.len() - 1)]);
        let senders: Vec<usize> = (0..self.sites.all.len()).filter(|at| self.sites.all[*at].group == other).collect();
        let sender = if self.random.one_in(2) { self.sites.index(other) } else { *self.random.pick(&senders) };
        let (sites, log) = (&mut self.sites, &mut self.log);
        match self.random.weighted(&[
            110,
            100,
            200,
            130,
            50,
            20,
            30,
            10,
            5,
            6,
            12,
            60,
            10 * restores,
            3 * restores,
            restores,
            30,
            10,
            6,
            12,
            100 * u64::from(sites.root().is_recovering()),
        ]) {
            0 => self.clients.request(sites, &mut self.driver, (&mut self.oracle, &mut self.events), log)?,
            1 => self.driver.work(sites, index, log),
            2 => self.driver.advance(sites, log),
            3 if sites.all[index].is_reachable() => self.driver.round(sites, index, log),
            4 => self.network.advance(sites, log),
            5 => self.network.poll(sites, sender, sites.index(GroupId::ROOT)),
            6 if sites.all[sender].is_reachable() => _ = self.network.round(sites, sender, log),
            7 => self.order(),
            8 => self.cancel(),
            9 => sites.all[sender].is_cut_off = self.random.one_in(4),
            10 => sites.all[index].now = sites.all[index].now.plus_ns(self.random.below(4 * SECOND_NS)),
            11 => self.driver.collect(&mut sites.all[index]),
            12 => self.back_up(group),
            13 => self.restore(),
            14 => self.give_up_missing(group),
            15 => self.events.send(&mut sites.all[index])?,
            16 => self.oracle.check_backup(sites, log)?,
            17 => self.decide_on_copy(group),
            18 => self.rows.change(sites.root_mut(), &[BUCKET]),
            19 => self.skip(other)?,
            _ => {}
        }
        self.observe()?;
        self.undo_handover()
    }

    fn back_up(&mut self, group: GroupId) {
        self.backups.push((self.sites.of(group).clone(), self.driver.bodies(group).clone(), self.oracle.floors(group)));
    }

    /// Chance seldom restores a source to a time before a handover that the root has not recorded, and then to a time after it.
    fn undo_handover(&mut self) -> Checked {
        let Some(source) = GROUPS.into_iter().find(|group| has_given(self.sites.of(*group))) else { return Ok(()) };
        let earlier = self.backups.iter().rposition(|(site, ..)| site.group == source && !has_given(site));
        let Some(earlier) = earlier.filter(|_| self.random.one_in(16)) else { return Ok(()) };
        self.back_up(source);
        for backup in [earlier, self.backups.len() - 1] {
            self.restore_from(backup);
            self.exchange();
            self.observe()?;
            for group in GROUPS {
                let index = self.sites.index(group);
                self.driver.round(&mut self.sites, index, &mut self.log);
                self.observe()?;
            }
        }
        Ok(())
    }

    /// Chance seldom takes both the root and a source back to before a whole move. The target then is either silent, or goes back
    /// with them. In the second case, the target or the root is later restored to after the move.
    fn restore_across_move(&mut self) -> Checked {
        let [root, mut source, mut target] = GROUPS;
        if oracle::serves(self.sites.of(target), oracle::KEYS[0]) {
            (source, target) = (target, source);
        }
        let location = LOCATIONS.into_iter().find(|(_, groups)| groups.len() == 1 && groups[0] == target.0);
        let Some((location, _)) = location.filter(|_| self.restores) else { return Ok(()) };
        let first = self.backups.len();
        [target, source, root].into_iter().for_each(|group| self.back_up(group));
        let step = MoveStep::Start(Destination { location: location.to_owned(), ..Destination::default() });
        self.sites.root_mut().execute(GroupOp::Move { bucket: BUCKET.to_owned(), step });
        self.repair()?;
        [target, root].into_iter().for_each(|group| self.back_up(group));
        let is_silent = self.random.one_in(2);
        // A root that recovers no rows sends deliveries while the target is silent. The source must still take no write.
        if is_silent && self.random.one_in(2) {
            self.takeover_logic = LOGIC_WITH_KEPT_COPIES;
        }
        (first + usize::from(is_silent)..first + 3).for_each(|backup| self.restore_from(backup));
        if !is_silent {
            self.repair()?;
            if self.random.one_in(2) {
                return self.restore_root_of_undone_move(first + 4);
            }
            self.restore_from(first + 3);
        }
        self.network.sync(&mut self.sites, if is_silent { source } else { target }, &mut self.log);
        self.observe()?;
        if !is_silent {
            self.replace_with_orphan(target)?;
        } else if self.random.one_in(2) {
            self.skip(target)?;
        }
        self.repair()
    }

    /// The running groups must keep the keys that they serve.
    fn restore_root_of_undone_move(&mut self, backup: usize) -> Checked {
        let server = |sites: &Sites, key| GROUPS[1..].iter().copied().find(|it| oracle::serves(sites.of(*it), key));
        let before = oracle::KEYS.map(|key| (key, server(&self.sites, key)));
        self.restore_from(backup);
        self.exchange();
        for (key, group) in before.into_iter().filter(|(_, group)| group.is_some()) {
            if server(&self.sites, key) != group {
                return Err(format!("the restore of the root has taken {key} from a running group"));
            }
            self.log.count("keys defended");
        }
        self.observe()?;
        self.repair()
    }

    /// The first half of `group adopt --replace`. The repair then adopts the keys.
    fn replace_with_orphan(&mut self, group: GroupId) -> Checked {
        let orphan = |sites: &Sites| read(moves::holding(&sites.of(group).state, BUCKET)).filter(Holding::has_orphan);
        let Some(Holding { created, .. }) = orphan(&self.sites) else { return Ok(()) };
        let op = |step| GroupOp::Move { bucket: BUCKET.to_owned(), step };
        done(self.sites.root_mut(), op(MoveStep::Introduce { group, created }));
        self.exchange();
        for (owner, span) in orphan(&self.sites).unwrap_or_default().kept_for_others() {
            if self.sites.of_mut(owner).execute(op(MoveStep::Yield(span, group))) == Outcome::Done {
                self.log.count("keys yielded");
            }
            self.exchange();
            self.observe()?;
        }
        Ok(())
    }

    fn observe(&mut self) -> Checked {
        self.driver.undo_checks(&mut self.sites);
        // The check takes most of a run's time, and most steps change nothing. A mutant also changes rows without a command.
        let now = GROUPS.map(|group| (self.sites.of(group).last_order(), self.driver.bodies(group).clone()));
        if self.mutant.is_none() && now == self.observed {
            return Ok(());
        }
        self.observed = now;
        self.sites.note_copies();
        self.oracle.check(&self.sites, &self.driver)?;
        // Below cluster version 9 the root recovers no rows, and the target of a later move drops the bucket's lifecycle rules.
        if self.takeover_logic == LOGIC_VERSION { self.rows.check(&self.sites) } else { Ok(()) }
    }

    fn order(&mut self) {
        let location = LOCATIONS.get(self.random.index(LOCATIONS.len() + 1)).map_or("first", |(name, _)| name);
        let wanted = Destination { location: location.to_owned(), ..Destination::default() };
        let (bucket, group) = (BUCKET.to_owned(), *self.random.pick(&GROUPS));
        let root = self.sites.root_mut();
        if self.random.one_in(5) {
            root.execute(GroupOp::Drain { group, fallback: Some(wanted) });
            root.execute(GroupOp::Drain { group, fallback: None });
        } else {
            let shards = self.random.one_in(2).then_some(0);
            root.execute(GroupOp::Move { bucket, step: MoveStep::Start(Destination { shards, ..wanted }) });
        }
        self.log.note(|| format!("plan: {:?}", root.bucket(BUCKET).as_ref().and_then(|row| row.plan())));
    }

    /// Most often at the worst moment.
    fn cancel(&mut self) {
        if self.sites.current().into_iter().any(is_frozen) || self.random.one_in(8) {
            let step = MoveStep::Cancel { id: None, reason: None };
            done(self.sites.root_mut(), GroupOp::Move { bucket: BUCKET.to_owned(), step });
            self.log.note(|| "cancelled".to_owned());
            if self.sites.root().bucket(BUCKET).is_some_and(|row| row.plan().is_some()) {
                self.log.count("keys returning");
            }
        }
    }

    fn restore(&mut self) {
        if self.backups.is_empty() {
            return;
        }
        // A recent backup is more often from the same transfer.
        let recent = self.backups.len().min(if self.random.one_in(2) { 3 } else { usize::MAX });
        let chosen = self.backups.len() - 1 - self.random.index(recent);
        if !self.random.one_in(5) {
            return self.restore_from(chosen);
        }
        // All groups go back together, which undoes the moves that later backups have.
        for group in GROUPS.into_iter().rev() {
            if let Some(backup) = self.backups[..=chosen].iter().rposition(|(site, ..)| site.group == group) {
                self.restore_from(backup);
            }
        }
    }

    /// Restores a group. In half of the cases, all groups report to a restored root at once.
    fn restore_from(&mut self, chosen: usize) {
        self.replace_with_backup(chosen);
        if self.backups[chosen].0.group != GroupId::ROOT || self.random.one_in(2) {
            return;
        }
        let before = read(groups::route(&self.sites.root().state, BUCKET));
        self.exchange();
        if read(groups::route(&self.sites.root().state, BUCKET)) != before {
            self.log.count("route claimed again");
        }
    }

    fn replace_with_backup(&mut self, chosen: usize) {
        let (backup, bodies, floors) = &self.backups[chosen];
        if self.is_of_lost_timeline(backup) {
            self.log.count("undone move restored");
        }
        let (group, replaced) = (backup.group, self.sites.index(backup.group));
        self.log.note(|| format!("site {} replaces site {replaced}", self.sites.all.len()));
        if let Some(plan) = self.sites.root().bucket(BUCKET).and_then(|row| row.plan().cloned()) {
            for (situation, occurs) in [
                ("source restored", plan.transfer.from == group),
                ("target restored", plan.transfer.to == group),
                ("root restored in a move", group == GroupId::ROOT),
                ("restored while frozen", self.sites.current().into_iter().any(is_frozen)),
            ] {
                occurs.then(|| self.log.count(situation));
            }
        }
        self.oracle.restore(&self.sites, group, floors);
        self.driver.restore(replaced, group, bodies.clone());
        let mut site = backup.restored(&self.sites.all[replaced], &mut self.random);
        let (node, founding) = (site.node(), site.founding());
        let founder = node.member.replica;
        if group == GroupId::ROOT {
            // Below cluster version 9, a rescued root does not wait for reports.
            let is_rescue = self.random.one_in(2) && self.takeover_logic == LOGIC_VERSION;
            self.sites.take_over(&mut site, is_rescue, self.takeover_logic);
        } else {
            done(&mut site, GroupOp::Restored { founder });
        }
        for other in GROUPS[1..].iter().filter(|_| (group, self.mutant) == (GroupId::ROOT, Some(Mutant::WriteUnheard)))
        {
            site.write(group_write(&GroupRow { is_unheard: false, ..site.group_row(*other) }));
        }
        if let Some(held) = read(moves::holding(&backup.state, BUCKET))
            && has_given(backup)
            && self.mutant == Some(Mutant::KeepGiven)
        {
            site.write(holding_write(BUCKET, &held));
        }
        if let (Some(Mutant::TrustRestored), Some(held)) = (self.mutant, read(moves::holding(&site.state, BUCKET))) {
            site.write(holding_write(BUCKET, &Holding { is_restored: false, ..held }));
        }
        if self.mutant == Some(Mutant::WriteUnsure) && group != GroupId::ROOT {
            site.write(standing_write(&StandingRow { is_unsure: false, ..site.standing() }));
        }
        done(&mut site, Op::PutNode(node));
        self.sites.push(site, &mut self.rows);
        self.events.restore(group);
        if group != GroupId::ROOT {
            return done(self.sites.root_mut(), founding);
        }
        // The manual asks to stop replaced members.
        self.sites.stop_replaced();
    }

    /// Whether a backup has keys from a move that earlier restores have undone in all groups.
    fn is_of_lost_timeline(&self, backup: &Site) -> bool {
        let Some(held) = read(moves::holding(&backup.state, BUCKET)) else { return false };
        let root = self.sites.root();
        let route = read(groups::route(&root.state, BUCKET)).unwrap_or_else(Route::in_root);
        let since = |route: &Route, hash| route.at(hash).and_then(|shard| shard.since);
        let is_newer = |hash| since(&held.route, hash) > since(&route, hash);
        backup.group != GroupId::ROOT && !root.group_row(backup.group).is_unheard && Span::ALL.hashes().any(is_newer)
    }

    /// Does with a kept copy what the next backup or an administrator would.
    fn decide_on_copy(&mut self, group: GroupId) {
        let held = read(moves::holding(&self.sites.of(group).state, BUCKET)).filter(|held| held.kept.is_some());
        let Some(held) = held.filter(|_| self.have_all_reported()) else { return };
        let execute =
            |site: &mut Site, step| site.execute(GroupOp::Move { bucket: BUCKET.to_owned(), step }) == Outcome::Done;
        for (owner, span) in held.kept_for_others() {
            if execute(self.sites.of_mut(owner), MoveStep::Cede(span, group)) {
                self.log.note(|| format!("group {owner} cedes {span:?} to group {group}"));
                return self.oracle.cede(group);
            }
        }
        let site = self.sites.of_mut(group);
        self.log.note(|| format!("group {group} decides on {held:?}"));
        if let Some(frozen_at) = held.kept.as_ref().and_then(|kept| kept.frozen_at).filter(|_| held.can_adopt()) {
            site.now = site.now.max(frozen_at);
        }
        if execute(site, MoveStep::Adopt) {
            self.oracle
                .adopt(&Span::matching(|hash| held.keeps(hash) && held.missing.iter().any(|span| span.contains(hash))));
            self.log.count("copy adopted");
        } else if held.spare_since().is_some_and(|since| execute(site, MoveStep::Discard(since))) {
            self.log.count("spare copy discarded");
        } else if held.missing.is_empty() && site.execute(GroupOp::Purge(BUCKET.to_owned())) == Outcome::Done {
            self.oracle.purge(group);
            self.log.count("orphan purged");
        }
    }

    fn have_all_reported(&self) -> bool {
        read(moves::unheard_groups(&self.sites.root().state)).is_empty()
    }

    fn give_up_missing(&mut self, group: GroupId) {
        if !self.have_all_reported() {
            return;
        }
        let site = self.sites.of_mut(group);
        let missing = site.bucket(BUCKET).and_then(|row| Some(row.gate()?.missing.clone())).unwrap_or_default();
        if !missing.is_empty() && site.execute(GroupOp::Purge(BUCKET.to_owned())) == Outcome::Done {
            self.oracle.give_up(&missing);
            self.log.count("missing keys given up");
        }
    }

    /// Runs without faults until nothing changes.
    fn repair(&mut self) -> Checked {
        self.sites.stop_replaced();
        self.sites.all.iter_mut().for_each(|site| site.is_cut_off = false);
        let mut idle = 0;
        for _ in 0..ROUNDS_MAX {
            let before = self.sites.current().map(Site::last_order);
            self.exchange();
            for group in GROUPS {
                let index = self.sites.index(group);
                self.driver.round(&mut self.sites, index, &mut self.log);
                self.events.send(&mut self.sites.all[index])?;
                self.observe()?;
                self.decide_on_copy(group);
                self.observe()?;
                self.give_up_missing(group);
            }
            idle = if before == self.sites.current().map(Site::last_order) { idle + 1 } else { 0 };
            if idle == 32 {
                return self.oracle.check_end(&self.sites);
            }
        }
        Err("the move does not end".to_owned())
    }
}

fn is_frozen(site: &Site) -> bool {
    read(moves::holding(&site.state, BUCKET))
        .and_then(|held| held.outgoing)
        .is_some_and(|outgoing| outgoing.frozen.is_some())
}

fn has_given(site: &Site) -> bool {
    read(moves::holding(&site.state, BUCKET)).and_then(|held| held.outgoing).is_some_and(|it| it.given.is_some())
}
