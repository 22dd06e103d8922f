//! The messages of the exchange, and the job that each group and the root run for them.

use catalog::LOGIC_VERSION;
use catalog::groups::{exchange, recovery};
use types::groups::{Adoption, GroupOp, Reply, Report, Subject};
use types::notify::Cursor;
use types::{GroupId, Op, Outcome};

use super::Mutant;
use super::site::{GROUPS, Site, Sites, read};
use super::world::{Log, done};
use crate::random::Random;

/// Messages under way. One more loses a random one.
const IN_FLIGHT_MAX: usize = 24;
/// With a mutant, the exchange may never end.
const SYNC_ROUNDS_MAX: usize = 300;

#[derive(Clone, Debug)]
struct Message {
    /// The index of the reporting site, and that of the root's.
    sender: usize,
    root: usize,
    report: Report,
    stage: Stage,
}

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "few messages are in flight")]
enum Stage {
    Report,
    /// The reply, which the group turns into a command when it arrives.
    Reply(Reply),
    /// A command that the group has proposed, and that consensus has not yet ordered.
    Proposed(Op),
    /// A page on its way to a restored root.
    Adoption(Box<Adoption>),
}

pub(super) struct Network {
    random: Random,
    mutant: Option<Mutant>,
    in_flight: Vec<Message>,
    /// Whether each group's map has the other group. A map may lag, and is not part of the catalog.
    pub(super) has_maps: bool,
}

impl Network {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        Self { random: Random::new(seed, "network"), mutant, in_flight: Vec::new(), has_maps: true }
    }

    /// Sends the report of a site to a root.
    pub(super) fn poll(&mut self, sites: &Sites, sender: usize, root: usize) {
        self.send(Message { sender, root, report: sites.all[sender].report(), stage: Stage::Report });
    }

    /// Delivers, repeats or loses a random message.
    pub(super) fn advance(&mut self, sites: &mut Sites, log: &mut Log) {
        if self.in_flight.is_empty() {
            return;
        }
        let message = self.in_flight.swap_remove(self.random.index(self.in_flight.len()));
        if !sites.all[message.sender].is_reachable() || !sites.all[message.root].is_reachable() || self.random.one_in(8)
        {
            return log.count("message lost");
        }
        if self.random.one_in(4) {
            log.count("message repeated");
            self.send(message.clone());
        }
        if let Some(next) = self.handle(sites, message, log) {
            self.send(next);
        }
    }

    /// Runs one round without loss or delay. Returns whether the site got a command to execute, or has offered its rows.
    pub(super) fn round(&mut self, sites: &mut Sites, sender: usize, log: &mut Log) -> bool {
        let (root, report) = (sites.index(GroupId::ROOT), sites.all[sender].report());
        let (mut next, mut has_proposed) = (Some(Message { sender, root, report, stage: Stage::Report }), false);
        while let Some(message) = next {
            has_proposed |= matches!(message.stage, Stage::Proposed(_) | Stage::Adoption(_));
            next = self.handle(sites, message, log);
        }
        has_proposed
    }

    /// Runs rounds until a group has nothing more to execute or to offer.
    pub(super) fn sync(&mut self, sites: &mut Sites, group: GroupId, log: &mut Log) {
        let sender = sites.index(group);
        (0..SYNC_ROUNDS_MAX).take_while(|_| self.round(sites, sender, log)).for_each(drop);
    }

    fn send(&mut self, message: Message) {
        if self.in_flight.len() == IN_FLIGHT_MAX {
            self.in_flight.swap_remove(self.random.index(IN_FLIGHT_MAX));
        }
        self.in_flight.push(message);
    }

    fn handle(&mut self, sites: &mut Sites, mut message: Message, log: &mut Log) -> Option<Message> {
        log.note(|| format!("site {} with root {}: {:?}", message.sender, message.root, message.stage));
        message.stage = match message.stage {
            Stage::Report => Stage::Reply(self.at_root(sites, message.root, message.report.clone(), log)),
            Stage::Reply(Reply::Recover(pledge))
                if pledge.generation == message.report.position.term.generation
                    || self.mutant == Some(Mutant::NoPledge) =>
            {
                message.report.position.term.generation = pledge.generation;
                self.offer(&sites.all[message.sender], &message.report, None)
            }
            Stage::Adoption(page) => {
                self.name_other_groups(sites, message.root, &page, log);
                let next = self.receive(&mut sites.all[message.root], page, log)?;
                self.offer(&sites.all[message.sender], &message.report, Some(&next))
            }
            Stage::Reply(reply) => {
                let state = &sites.all[message.sender].state;
                Stage::Proposed(read(exchange::proposal(state, reply, Cursor::default()))?)
            }
            Stage::Proposed(op) => {
                let site = &mut sites.all[message.sender];
                if let (Some(mutant), Op::Group(op)) = (self.mutant, &op)
                    && let GroupOp::Deliver { delivery, .. } = &**op
                {
                    mutant.before_delivery(site, &message.report, delivery);
                }
                if matches!(site.execute(op), Outcome::Refused(_)) {
                    log.count("delivery refused");
                }
                self.mutant.inspect(|mutant| mutant.after_change(site));
                return None;
            }
        };
        Some(message)
    }

    /// A shorter page stands for a group with more rows.
    fn offer(&mut self, site: &Site, report: &Report, after: Option<&Subject>) -> Stage {
        let mut page = read(recovery::offer(&site.state, report, after));
        let len = 1 + self.random.index(8);
        if let Some(offer) = page.offer.as_mut().filter(|_| len < page.items.len()) {
            offer.page.is_last = false;
            offer.stamps.truncate(len);
            page.items.truncate(len);
        }
        Stage::Adoption(Box::new(page))
    }

    /// The call with a first page names the groups in the sender's map.
    fn name_other_groups(&self, sites: &mut Sites, root: usize, page: &Adoption, log: &mut Log) {
        let is_first = page.offer.as_ref().is_some_and(|offer| offer.page.after.is_none());
        if !is_first || !self.has_maps || self.mutant == Some(Mutant::IgnoreUnknownGroup) {
            return;
        }
        let others = GROUPS[1..].iter().filter(|it| **it != page.report.group).map(|it| sites.of(*it).info()).collect();
        if let Some(rejoin) = read(recovery::await_unknown(&sites.all[root].state, &page.report, others)) {
            done(&mut sites.all[root], rejoin);
            log.count("unknown group awaited");
        }
    }

    /// Lets the root execute a page, and returns where the next one begins.
    fn receive(&self, root: &mut Site, mut page: Box<Adoption>, log: &mut Log) -> Option<Subject> {
        let (next, group, before) = (recovery::continues_after(&page), page.report.group, root.buckets().len());
        let (is_unknown, is_late) = (root.group_row(group).adoption.is_some(), !root.is_recovering());
        let unknown_owner = GROUPS[1..].iter().find(|other| **other != group && !root.knows(**other));
        if let Some(mutant) = self.mutant {
            mutant.before_offer(root, &page);
            mutant.on_offer(root, &mut page);
        }
        loop {
            match root.execute(GroupOp::Adopt(page.clone())) {
                Outcome::Done => break,
                Outcome::Progress(_) => {}
                _ => return None,
            }
        }
        let named_owner = unknown_owner.filter(|owner| root.awaits(**owner));
        if let (Some(owner), Some(Mutant::IgnoreUnknownOwner)) = (named_owner, self.mutant) {
            done(root, GroupOp::Skip(*owner));
        }
        for (situation, occurs) in [
            ("unknown owner awaited", named_owner.is_some()),
            ("bucket adopted", root.buckets().len() > before),
            ("deleted bucket dropped", root.buckets().len() < before),
            ("group adopted", is_unknown && next.is_none()),
            ("late offer", is_late),
        ] {
            occurs.then(|| log.count(situation));
        }
        next
    }

    fn at_root(&mut self, sites: &mut Sites, root: usize, mut report: Report, log: &mut Log) -> Reply {
        if self.mutant == Some(Mutant::ForgetRoute)
            && sites.all[root].buckets().iter().all(|(_, row)| row.plan().is_none())
        {
            report.claims.clear();
        }
        let is_replaced = root != sites.index(GroupId::ROOT);
        let root = &mut sites.all[root];
        self.mutant.inspect(|mutant| mutant.on_report(root, &mut report));
        let mut recorded = report.clone();
        self.mutant.inspect(|mutant| mutant.on_confirm(root, &mut recorded));
        if let Some(op) = read(exchange::confirmation(&root.state, &recorded)) {
            let outcome = root.execute(op);
            assert_eq!(outcome, Outcome::Done, "the root refuses its own confirmation");
        }
        let mut reply = read(exchange::reply(&root.state, &report, LOGIC_VERSION));
        match &mut reply {
            Reply::Dismissed => log.count("old member dismissed"),
            Reply::Waiting => log.count("waiting for a group"),
            Reply::Superseded if is_replaced => log.count("old root superseded"),
            // A cluster of this size fits one page. A shorter page is as valid, and stands for a larger cluster.
            Reply::Deliver(delivery) if delivery.items.len() > 1 => {
                if let Some(page) = delivery.page.as_mut().filter(|_| !self.random.one_in(3)) {
                    page.is_last = false;
                    delivery.items.truncate(1 + self.random.index(delivery.items.len() - 1));
                }
            }
            _ => {}
        }
        reply
    }
}
