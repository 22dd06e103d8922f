//! The messages of a transfer, the job that each group runs for them, and the large bodies that each group stores.

use std::collections::{BTreeMap, BTreeSet};

use catalog::groups::moves::{self, PageLimits, Work, is_following};
use catalog::rows::Holding;
use catalog::testing::{bucket_write, holding_write};
use catalog::{history, query};
use types::groups::{GroupOp, MoveStep, Pull, Pulled, RowPage, Shard};
use types::object::PlacementId;
use types::state::Table;
use types::{GroupId, OrderKey, Outcome};

use super::super::Mutant;
use super::super::site::{GROUPS, Site, Sites, read};
use super::super::world::Log;
use super::oracle::{BUCKET, Stored};
use crate::random::Random;

const IN_FLIGHT_MAX: usize = 12;

pub(super) type Bodies = BTreeSet<PlacementId>;

#[derive(Clone, Debug)]
struct Message {
    /// The index of the site that drives.
    driver: usize,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    Pull(Box<Pull>),
    Pulled(Box<Pull>, Pulled),
    /// The bodies of the page are pinned, and have yet to be copied.
    Pinned(GroupId, Box<RowPage>),
    Proposed(MoveStep),
}

pub(super) struct Driver {
    random: Random,
    mutant: Option<Mutant>,
    in_flight: Vec<Message>,
    bodies: BTreeMap<GroupId, Bodies>,
}

impl Stored for Driver {
    fn has(&self, group: GroupId, body: PlacementId) -> bool {
        self.bodies[&group].contains(&body)
    }
}

impl Driver {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let bodies = GROUPS.map(|group| (group, Bodies::new())).into();
        Self { random: Random::new(seed, "driver"), mutant, in_flight: Vec::new(), bodies }
    }

    pub(super) fn bodies(&mut self, group: GroupId) -> &mut Bodies {
        self.bodies.entry(group).or_default()
    }

    /// The replaced members drive nothing more, but may still respond.
    pub(super) fn restore(&mut self, replaced: usize, group: GroupId, bodies: Bodies) {
        self.in_flight.retain(|message| message.driver != replaced);
        self.bodies.insert(group, bodies);
    }

    /// Prunes history, and collects garbage.
    pub(super) fn collect(&mut self, site: &mut Site) {
        if let Some(op) = read(history::prune_candidates(&site.state, &history::PruneCursor::default())).op {
            site.execute(op);
        }
        let ignores_pins = self.mutant == Some(Mutant::IgnorePins);
        let is_kept = |order: OrderKey| !ignores_pins || order != OrderKey::default();
        self.bodies(site.group).retain(|body| read(query::newest_reference(&site.state, *body)).is_some_and(is_kept));
    }

    /// Begins the next work of a site.
    pub(super) fn work(&mut self, sites: &mut Sites, driver: usize, log: &mut Log) {
        if let Some(stage) = self.next(sites, driver, log) {
            self.send(Message { driver, stage });
        }
    }

    /// Does it without loss or delay.
    pub(super) fn round(&mut self, sites: &mut Sites, driver: usize, log: &mut Log) {
        let mut next = self.next(sites, driver, log);
        while let Some(stage) = next {
            next = self.handle(sites, Message { driver, stage }, log);
        }
    }

    /// Delivers, repeats or loses a random message.
    pub(super) fn advance(&mut self, sites: &mut Sites, log: &mut Log) {
        if self.in_flight.is_empty() {
            return;
        }
        let message = self.in_flight.swap_remove(self.random.index(self.in_flight.len()));
        if !sites.all[message.driver].is_reachable() || self.random.one_in(8) {
            return;
        }
        if self.random.one_in(4) {
            matches!(message.stage, Stage::Proposed(MoveStep::Store(_))).then(|| log.count("page repeated"));
            self.send(message.clone());
        }
        let driver = message.driver;
        if let Some(stage) = self.handle(sites, message, log) {
            self.send(Message { driver, stage });
        }
    }

    fn send(&mut self, message: Message) {
        if self.in_flight.len() == IN_FLIGHT_MAX {
            self.in_flight.swap_remove(self.random.index(IN_FLIGHT_MAX));
        }
        self.in_flight.push(message);
    }

    fn next(&mut self, sites: &mut Sites, driver: usize, log: &mut Log) -> Option<Stage> {
        let held = holding(&sites.all[driver])?;
        let site = &mut sites.all[driver];
        let complete = held.incoming.as_ref().filter(|incoming| incoming.complete.is_some() && held.plan.is_none());
        if let Some(incoming) =
            complete.filter(|_| self.mutant == Some(Mutant::DropCompleteCopy) && held.arrived().is_none())
        {
            return Some(Stage::Proposed(MoveStep::Abandon(incoming.transfer.id)));
        }
        match moves::next(BUCKET, &held, site.now)? {
            Work::Step(step) => Some(Stage::Proposed(step)),
            Work::Pull(mut pull) => {
                let is_following = pull.position.as_ref().is_some_and(|(_, bookmark)| is_following(bookmark));
                let freeze_ms = *self.random.pick(&[0, 2000]);
                pull.freeze_ms = self.random.one_in(if is_following { 2 } else { 20 }).then_some(freeze_ms);
                Some(Stage::Pull(pull))
            }
            Work::AwaitClock(time) => {
                log.count("clock awaited");
                let before = core::mem::replace(&mut site.now, time.plus_ns(1));
                if self.mutant == Some(Mutant::IgnoreClock) {
                    execute(site, MoveStep::Activate);
                    site.now = before;
                }
                None
            }
            Work::AwaitEvents(source, freeze) => {
                let has_sent = read(moves::has_sent_events(&sites.of(source).state, BUCKET, freeze));
                (has_sent || self.mutant == Some(Mutant::SettleEarly))
                    .then_some(Stage::Proposed(MoveStep::Settle(freeze)))
            }
        }
    }

    fn handle(&mut self, sites: &mut Sites, Message { driver, stage }: Message, log: &mut Log) -> Option<Stage> {
        log.note(|| format!("site {driver} moves: {stage:?}"));
        let site = &mut sites.all[driver];
        match stage {
            Stage::Pull(pull) => {
                let pulled = self.at_source(sites, &pull)?;
                Some(Stage::Pulled(pull, pulled))
            }
            Stage::Pulled(pull, Pulled::Page(page, _)) => {
                let bodies: Vec<PlacementId> = read(moves::bodies_of(&page)).iter().map(|body| body.id).collect();
                if bodies.is_empty() {
                    return Some(Stage::Proposed(MoveStep::Store(page)));
                }
                execute(site, MoveStep::Pin { id: pull.transfer.id, bodies });
                Some(Stage::Pinned(pull.transfer.from, page))
            }
            Stage::Pulled(pull, pulled) => {
                moves::reaction(&holding(site)?, &pull, pulled, catalog::LOGIC_VERSION).map(Stage::Proposed)
            }
            Stage::Pinned(source, page) => {
                for body in read(moves::bodies_of(&page)) {
                    if let Some(new) = moves::to_store(&site.state, BUCKET, &body).ok()? {
                        self.has(source, body.id).then(|| self.bodies(site.group).insert(new.id))?;
                        log.count("body copied");
                    }
                }
                if self.random.one_in(4) {
                    self.collect(site);
                }
                Some(Stage::Proposed(MoveStep::Store(page)))
            }
            Stage::Proposed(step @ MoveStep::Cancel { .. }) => {
                log.count("move refused");
                execute(sites.root_mut(), step);
                None
            }
            Stage::Proposed(mut step) => {
                if let (Some(Mutant::IgnoreBookmark), MoveStep::Store(page)) = (self.mutant, &mut step) {
                    page.follows = holding(site)?.incoming?.step;
                }
                let situation = match step {
                    MoveStep::Thaw(_) => Some("thawed"),
                    MoveStep::Abandon(_) => Some("copy abandoned"),
                    MoveStep::Orphan(_) => Some("copy orphaned"),
                    MoveStep::Settle(_) if holding(site)?.route.is_sharded() => Some("split"),
                    MoveStep::Settle(_) => Some("handed over"),
                    _ => None,
                };
                if let (true, Some(situation)) = (execute(site, step), situation) {
                    log.count(situation);
                }
                None
            }
        }
    }

    /// Sometimes a member that a restore has replaced responds.
    fn at_source(&mut self, sites: &mut Sites, pull: &Pull) -> Option<Pulled> {
        let all: Vec<usize> = (0..sites.all.len()).filter(|at| sites.all[*at].group == pull.transfer.from).collect();
        let index = if self.random.one_in(4) { *self.random.pick(&all) } else { sites.index(pull.transfer.from) };
        let source = Some(&mut sites.all[index]).filter(|source| source.is_reachable())?;
        if self.mutant == Some(Mutant::GiveAfterThaw)
            && let Some((mut held, freeze)) = holding(source).zip(pull.complete)
            && let Some(outgoing) =
                held.outgoing.as_mut().filter(|it| it.transfer.id == pull.transfer.id && it.frozen.is_none())
        {
            outgoing.frozen = Some((freeze, source.now));
            source.write(holding_write(BUCKET, &held));
        }
        if let Some(step) = read(moves::step_for(&source.state, pull)) {
            execute(source, step);
        }
        let limits = PageLimits { rows: 1 + self.random.index(16), ..PageLimits::default() };
        Some(read(moves::respond(&source.state, pull, source.now, limits)))
    }

    /// Undoes the rule of the mutant, if that lives in a row.
    pub(super) fn undo_checks(&self, sites: &mut Sites) {
        let Some(mutant) = self.mutant else { return };
        for group in GROUPS {
            let site = sites.of_mut(group);
            let Some((mut row, held)) = site.bucket(BUCKET).zip(holding(site)) else { continue };
            let Some((gate, route)) = row.hosting.as_mut().and_then(|it| Some((it.gate.as_mut()?, &mut it.route)))
            else {
                continue;
            };
            match (mutant, held.incoming) {
                (Mutant::SkipQueue, _) => {
                    site.state.rows.entry(Table::Catalog).or_default().retain(|key, _| !key.starts_with(b"Yq"));
                }
                (Mutant::NoFreeze, _) if held.outgoing.is_some_and(|outgoing| outgoing.given.is_none()) => {
                    gate.closed = None;
                }
                (Mutant::ServeMissing, _) => gate.missing.clear(),
                (Mutant::ShowHidden, _) => gate.hides = false,
                (Mutant::ServeEarly, Some(incoming)) if incoming.complete.is_some() => {
                    *route = route.rebuilt(|hash, shard| {
                        if incoming.transfer.span.contains(hash) { Shard { group, ..shard } } else { shard }
                    });
                }
                _ => continue,
            }
            site.write(bucket_write(BUCKET, &row));
        }
    }
}

fn holding(site: &Site) -> Option<Holding> {
    read(moves::holding(&site.state, BUCKET))
}

/// Returns whether the step has applied.
fn execute(site: &mut Site, step: MoveStep) -> bool {
    site.execute(GroupOp::Move { bucket: BUCKET.to_owned(), step }) == Outcome::Done
}
