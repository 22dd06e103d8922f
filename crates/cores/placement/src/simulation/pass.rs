//! A pass as `node` performs it. Each call of [`Pass::advance`] is one request, and anything may happen between two of them.

use std::collections::{BTreeMap, BTreeSet};

use types::object::PlacementId;
use types::storage::Shape;
use types::{Epoch, ReplicaId, Timestamp};

use super::checks::{self, Violation};
use super::world::{File, GRACE, PREFIXES, References, Seen, VAULTS, World, goal};
use crate::balance::{Balance, Fill};
use crate::census::{Record, Staleness, Survey};
use crate::piece::{Holder, Piece, Pieces};
use crate::removal::{Order, are_confirmations_current, are_references_settled, can_replace, may_confirm};
use crate::repair::{Condition, Doubts, Facts, Goal, Observation, Options, Outcome, Repair, Step, VaultView, View};
use crate::sites::Sites;

/// The steps within which the repair of a chunk must end.
const STEPS_MAX: usize = 100;

pub(super) enum Purpose {
    /// A round of background repair, with its queue.
    Round,
    Scrub,
    /// Secures the chunks for these members, and then changes to them.
    Change(Sites),
}

pub(super) struct Pass {
    purpose: Purpose,
    options: Options,
    view: View,
    epoch: Epoch,
    generation: u64,
    /// The time and the event of its start.
    began: (u64, u64),
    unlisted: Vec<Holder>,
    waiting: Vec<Chunk>,
    ended: Vec<(Chunk, Condition, Pieces)>,
    running: Option<(Chunk, Repair)>,
    transfer: Option<Transfer>,
    /// The records that a round will replace.
    records: BTreeMap<u8, Record>,
}

struct Chunk {
    goal: Goal,
    references: References,
    listed: Pieces,
    was_suspect: bool,
    /// Whether a holder has not responded to a read.
    has_unread_piece: bool,
    /// The event at which the last check of its keepers began, and the epoch of its pass.
    checked_at: (u64, Epoch),
    steps: usize,
}

/// A step that takes several requests.
struct Transfer {
    step: Step,
    left: Vec<Piece>,
    done: Vec<Piece>,
    began: Timestamp,
}

impl Pass {
    pub(super) fn run(world: &mut World, purpose: Purpose) -> Result<(), Violation> {
        let mut pass = Self::begin(world, purpose)?;
        while pass.advance(world)? {}
        Ok(())
    }

    pub(super) fn begin(world: &mut World, purpose: Purpose) -> Result<Self, Violation> {
        let present = world.sites().clone();
        let (options, sites) = match &purpose {
            Purpose::Round => (Options::REPAIR, present.clone()),
            Purpose::Scrub => (Options::SCRUB, present.clone()),
            Purpose::Change(next) => (Options::CHANGE, next.clone()),
        };
        let (epoch, is_round) = (world.epoch(), matches!(purpose, Purpose::Round));
        let mut members: BTreeSet<ReplicaId> = present.members.iter().chain(&sites.members).map(|one| one.id).collect();
        if options.is_change {
            members.retain(|member| world.is_up(Holder::Member(*member)));
            for member in &members {
                world.conditions.entry(Holder::Member(*member)).and_modify(|one| one.fenced = Some(epoch));
            }
        }
        let is_brief = |id: &ReplicaId| world.conditions[&Holder::Member(*id)].down_since > Some(world.now - GRACE);
        let awaited: Vec<ReplicaId> = present.holders().into_iter().filter(|id| is_round && is_brief(id)).collect();
        let records = if is_round { stale_records(world, &awaited)? } else { BTreeMap::new() };
        let chunk = |id: PlacementId| Chunk {
            goal: Goal {
                has_new_reference: world.bodies[&id].references.values().any(|since| since + GRACE >= world.now),
                ..goal(id, &world.bodies[&id].references, world.rules(), &sites, options.is_change)
            },
            references: world.bodies[&id].references.clone(),
            listed: Pieces::default(),
            was_suspect: false,
            has_unread_piece: false,
            checked_at: (0, epoch),
            steps: 0,
        };
        let waiting = world.referenced().into_iter().filter(|id| !is_round || records.contains_key(&id.0[0]));
        let waiting = waiting.map(chunk).collect();
        let mut members: Vec<Holder> = members.into_iter().map(Holder::Member).collect();
        world.random.shuffle(&mut members);
        let is_settled = |since: Option<u64>| since.is_some_and(|since| since + GRACE < world.now);
        let view = View {
            is_roster_settled: is_settled(world.epochs.last().map(|(since, _)| *since)),
            are_rules_settled: is_settled(world.generations.last().map(|(since, _)| *since)),
            balance: if is_round && !world.is_calm { balance(world, &sites) } else { Balance::default() },
            sites,
            present,
            listed: BTreeSet::new(),
            awaited,
            vaults: (0..VAULTS).map(vault).collect(),
            is_complete: true,
            disks: 1,
            is_restoring: false,
        };
        Ok(Self {
            purpose,
            options,
            view,
            epoch,
            generation: world.generations.len() as u64,
            began: (world.now, world.event),
            // Taken from the end: the members first.
            unlisted: (0..VAULTS).map(Holder::Vault).chain(members).collect(),
            waiting,
            ended: Vec::new(),
            running: None,
            transfer: None,
            records,
        })
    }

    pub(super) fn is_change(&self) -> bool {
        self.options.is_change
    }

    /// Whether its next request removes a piece.
    pub(super) fn is_removing(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| match transfer.step {
            Step::Delete(_) => transfer.done.is_empty() && !transfer.left.is_empty(),
            Step::Release(..) => transfer.left.is_empty(),
            _ => false,
        })
    }

    /// Returns whether the pass has more to do.
    pub(super) fn advance(&mut self, world: &mut World) -> Result<bool, Violation> {
        if let Some(holder) = self.unlisted.pop() {
            self.list(world, holder);
            return Ok(true);
        }
        let Some((mut chunk, mut repair)) = self.running.take().or_else(|| self.next_chunk()) else {
            return self.end(world).map(|()| false);
        };
        let (step, outcome) = match self.transfer.take() {
            Some(transfer) => (transfer.step.clone(), self.go_on(world, &chunk, transfer)?),
            None => {
                let step = repair.step(self.facts(&chunk.goal));
                chunk.steps += 1;
                if chunk.steps > STEPS_MAX {
                    return Err(Violation::Unfinished(format!("{step:?} of {repair:?}")));
                }
                if step == Step::Report {
                    return self.report(world, chunk, &repair).map(|()| true);
                }
                (step.clone(), self.perform(world, &mut chunk, &repair, step))
            }
        };
        if let Some(outcome) = outcome {
            repair.observe(self.facts(&chunk.goal), &step, outcome);
        }
        self.running = Some((chunk, repair));
        Ok(true)
    }

    fn facts<'a>(&'a self, goal: &'a Goal) -> Facts<'a> {
        Facts { view: &self.view, goal, options: &self.options }
    }

    fn list(&mut self, world: &World, holder: Holder) {
        if !world.is_up(holder) {
            self.view.is_complete = false;
            return;
        }
        match holder {
            Holder::Member(member) => {
                self.view.listed.insert(member);
                self.view.awaited.retain(|other| *other != member);
            }
            Holder::Vault(at) => {
                let vault = &mut self.view.vaults[usize::from(at)];
                (vault.is_listed, vault.is_writable, vault.is_given_up) = (true, true, false);
            }
        }
        for chunk in &mut self.waiting {
            let body = &world.bodies[&chunk.goal.body];
            chunk.listed.extend(body.files.keys().copied().filter(|piece| piece.holder == holder));
            chunk.was_suspect |= body.is_suspect;
        }
    }

    fn next_chunk(&mut self) -> Option<(Chunk, Repair)> {
        let chunk = self.waiting.pop()?;
        let repair = Repair::new(chunk.listed.clone(), Doubts { is_suspect: chunk.was_suspect, is_in_backup: false });
        Some((chunk, repair))
    }

    /// Makes the first request of a step. `None` if more follow.
    fn perform(&mut self, world: &mut World, chunk: &mut Chunk, repair: &Repair, step: Step) -> Option<Outcome> {
        let id = chunk.goal.body;
        if world.body(id).references.is_empty() && !matches!(step, Step::Read(_) | Step::Search) {
            return Some(Outcome::Deleted);
        }
        let newest = world.newest_reference(id);
        let left = match &step {
            Step::Read(piece) => {
                chunk.has_unread_piece |= !world.is_up(piece.holder);
                return Some(Outcome::Read(read(world, id, *piece)));
            }
            Step::Search => return Some(self.search(world, id)),
            Step::Confirm(_) | Step::ReadBackup | Step::Report => return Some(Outcome::Done(true)),
            Step::Write(write) => {
                // A reader asks all members, and only the vaults that it is told of.
                let on_members = world.body(id).files.keys().copied().filter(|piece| piece.member().is_some());
                let sources: Vec<Piece> = on_members.chain(repair.good().iter()).collect();
                if !sources.into_iter().filter(|piece| world.gives(id, *piece)).collect::<Pieces>().is_readable() {
                    return Some(Outcome::Unreadable);
                }
                write.pieces.clone()
            }
            Step::Release(member, keepers) => {
                if !are_references_settled(newest, Timestamp(self.began.0), 0)
                    || !world.is_up(Holder::Member(*member))
                    || !world.body(id).marks.insert(*member)
                {
                    return Some(Outcome::Done(false));
                }
                chunk.checked_at.0 = world.event;
                keepers.iter().copied().map(Piece::copy).collect()
            }
            Step::ReadBack(kept) => {
                chunk.checked_at.0 = world.event;
                kept.iter().collect()
            }
            Step::Delete(pieces) => {
                let is_current = (world.epoch(), world.generations.len() as u64) == (self.epoch, self.generation);
                if !is_current || !are_references_settled(newest, Timestamp(self.began.0), GRACE) {
                    return Some(Outcome::Removed(Pieces::default()));
                }
                pieces.iter().collect()
            }
        };
        self.transfer = Some(Transfer { step, left, done: Vec::new(), began: Timestamp(world.now) });
        None
    }

    /// Makes the next request of a step.
    fn go_on(
        &mut self,
        world: &mut World,
        chunk: &Chunk,
        mut transfer: Transfer,
    ) -> Result<Option<Outcome>, Violation> {
        let (id, generation, deadline) = (chunk.goal.body, self.generation, transfer.began.plus_ns(GRACE / 2));
        let outcome = match (&transfer.step, transfer.left.pop()) {
            (Step::Write(_), None) => Some(Outcome::Written(std::mem::take(&mut transfer.done))),
            (Step::Write(write), Some(piece)) => {
                if world.takes(piece.holder, write.class) && !world.body(id).references.is_empty() {
                    world.set(id, piece, Some(File::Intact));
                    world.count(Seen::Write);
                    transfer.done.push(piece);
                }
                None
            }
            (Step::Release(member, keepers), None) => {
                let order = Order { epoch: Some(self.epoch), generation, deadline: None };
                let is_done = are_confirmations_current(world.newest_reference(id), transfer.began)
                    && world.holder(*member).is_some_and(|holder| {
                        holder.obeys(order)
                            && can_replace(&world.epochs[holder.epoch.0 as usize - 1].1, keepers, *member)
                    });
                if is_done {
                    remove(world, chunk, Piece::copy(*member), Seen::Release)?;
                }
                Some(Outcome::Done(is_done))
            }
            (Step::Delete(_), None) => Some(Outcome::Removed(transfer.done.drain(..).collect())),
            (Step::Delete(_), Some(piece)) => {
                let epoch = (!chunk.goal.layouts.is_empty() || piece.shape != Shape::COPY).then_some(self.epoch);
                let order = Order { epoch, generation, deadline: Some(deadline) };
                let is_done = match piece.holder {
                    Holder::Member(member) => world.holder(member).is_some_and(|holder| holder.obeys(order)),
                    vault => world.is_up(vault) && world.now <= deadline.0,
                };
                if is_done {
                    remove(world, chunk, piece, Seen::Deletion)?;
                    transfer.done.push(piece);
                }
                None
            }
            (_, Some(piece)) => (!self.is_confirmed(world, id, piece)).then_some(Outcome::Done(false)),
            (_, None) => Some(Outcome::Done(true)),
        };
        match (&transfer.step, &outcome) {
            (_, None) => self.transfer = Some(transfer),
            (Step::Release(member, _), Some(_)) => drop(world.body(id).marks.remove(member)),
            _ => {}
        }
        Ok(outcome)
    }

    fn is_confirmed(&self, world: &World, id: PlacementId, piece: Piece) -> bool {
        let is_reliable = |member: ReplicaId| {
            may_confirm(piece.shape == Shape::COPY && world.bodies[&id].marks.contains(&member))
                && world.holder(member).is_some_and(|holder| holder.is_reliable(self.epoch))
        };
        world.gives(id, piece) && piece.member().is_none_or(is_reliable)
    }

    /// One request to all holders: no chunk moves away from all of them, and back, while they respond.
    fn search(&self, world: &World, id: PlacementId) -> Outcome {
        let members = world.sites().members.iter().map(|member| Holder::Member(member.id));
        let holders: Vec<Holder> = members.chain((0..VAULTS).map(Holder::Vault)).collect();
        let files = world.bodies[&id].files.keys().copied();
        Outcome::Searched {
            found: files.filter(|piece| holders.contains(&piece.holder) && world.gives(id, *piece)).collect(),
            is_complete: holders.iter().all(|holder| world.is_up(*holder)),
            is_outdated: (world.epoch(), world.generations.len() as u64) != (self.epoch, self.generation),
        }
    }

    fn report(&mut self, world: &mut World, chunk: Chunk, repair: &Repair) -> Result<(), Violation> {
        let (id, verdict) = (chunk.goal.body, repair.verdict(self.facts(&chunk.goal)));
        if verdict.is_sure && chunk.has_unread_piece {
            return Err(Violation::Health(format!("a piece was not read: {verdict:?}")));
        }
        if verdict.condition == Condition::Lost && self.options.searches {
            checks::loss(world, id, self.began.1)?;
            world.count(Seen::Loss);
        }
        let (began_at, is_cleared) = (self.began.1, chunk.was_suspect && !verdict.is_suspect && !self.is_change());
        let is_reported = |piece: Piece| {
            verdict.condition != Condition::Healthy
                && verdict.damaged > 0
                && chunk.listed.has(piece)
                && !verdict.good.has(piece)
                && !verdict.good.is_empty()
        };
        for (piece, file) in &mut world.body(id).files {
            *file = match *file {
                File::Rotten(since) if since < began_at && is_reported(*piece) => File::Reported(since),
                // A pass that has found a suspect sound clears it, also if it was damaged again meanwhile.
                File::Reported(since)
                    if is_cleared && (since >= began_at || verdict.condition == Condition::Healthy) =>
                {
                    File::Rotten(since)
                }
                other => other,
            };
        }
        if verdict.is_suspect || is_cleared {
            let was_suspect = std::mem::replace(&mut world.body(id).is_suspect, verdict.is_suspect);
            if was_suspect != verdict.is_suspect || verdict.damaged > 0 {
                world.doubt(None, id);
            }
        }
        if let Some(Record { tally, .. }) = self.records.get_mut(&id.0[0]) {
            tally.bodies += 1;
            tally.add_object(id.0[1].into(), verdict.condition, false);
            tally.survival.add(&self.view, &verdict.good, &self.view.listed, None);
            tally.is_unsettled |= !verdict.is_settled();
        }
        self.ended.push((chunk, verdict.condition, verdict.good));
        Ok(())
    }

    fn end(&mut self, world: &mut World) -> Result<(), Violation> {
        for (prefix, mut record) in std::mem::take(&mut self.records) {
            record
                .tokens
                .iter_mut()
                .filter(|(id, _)| !self.view.listed.contains(id))
                .for_each(|(_, token)| *token = None);
            world.records[usize::from(prefix)] = Some(record);
        }
        let Purpose::Change(next) = &self.purpose else { return Ok(()) };
        if self.ended.iter().any(|(_, condition, _)| *condition != Condition::Healthy) {
            // The fence expires, but a member that lags may still need that of the last change.
            let last = Some(Epoch(self.epoch.0 - 1));
            world.conditions.values_mut().for_each(|one| one.fenced = one.fenced.min(last));
            return Ok(());
        }
        for (chunk, _, good) in &self.ended {
            if !world.bodies[&chunk.goal.body].references.is_empty() {
                checks::change(world, next, (chunk.goal.body, good), &chunk.references, self.began)?;
            }
        }
        world.referenced().into_iter().for_each(|id| world.note_readable(id));
        let leaves = |id: &ReplicaId| next.members.iter().all(|member| member.id != *id);
        for member in self.view.present.members.iter().map(|member| member.id).filter(leaves) {
            world.conditions.remove(&Holder::Member(member));
        }
        world.epochs.push((world.now, next.clone()));
        world.count(Seen::Change);
        Ok(())
    }
}

/// Checks the records on which health relies, and returns empty ones for the prefixes that a round has to measure.
fn stale_records(world: &mut World, awaited: &[ReplicaId]) -> Result<BTreeMap<u8, Record>, Violation> {
    let members = world.sites().members.iter().map(|member| member.id).filter(|id| world.is_up(Holder::Member(*id)));
    let tokens = members.map(|member| (member, Some(world.tokens[&member].clone()))).collect();
    let failing = (0..VAULTS).filter(|at| !world.is_up(Holder::Vault(*at))).map(|at| 1 << at).sum::<u64>();
    let basis = (world.epochs.len() as u64) << 32 | (world.generations.len() as u64) << 8 | failing;
    let survey = Survey { basis, tokens: &tokens, awaited, expired_before_ms: 0, may_refresh: true, stored_len: 0 };
    let mut stale = BTreeMap::new();
    for (prefix, state) in (0..PREFIXES).zip(survey.check(&world.records)) {
        let is_absent = |member: &ReplicaId| !tokens.contains_key(member);
        if let Some(record) = world.records[usize::from(prefix)].as_ref().filter(|_| state != Staleness::Invalid)
            && !record.tokens.keys().any(is_absent)
            && !tokens.is_empty()
        {
            checks::record(world, prefix, record)?;
            world.count(Seen::ReusedRecord);
        }
        if state != Staleness::Current || (!world.is_calm && world.random.bool()) {
            stale.insert(prefix, Record { basis, tokens: survey.tokens_of(prefix.into()), ..Record::default() });
        }
    }
    Ok(stale)
}

/// Invented figures, so that rounds move copies in all directions.
fn balance(world: &mut World, sites: &Sites) -> Balance {
    let mut fill = |member| (member, Fill { stored: world.random.u64(..100), free: 50 });
    let fills: BTreeMap<ReplicaId, Fill> = sites.holders().into_iter().map(&mut fill).collect();
    Balance::new(sites, |member| fills.get(&member).copied()).moving(world.random.u64(..))
}

fn vault(at: u16) -> VaultView {
    let (name, region, location) = (at.to_string(), at.to_string(), at.to_string());
    VaultView { name, region, location, is_own: true, is_listed: false, is_writable: false, is_given_up: true }
}

fn read(world: &World, id: PlacementId, piece: Piece) -> Observation {
    match (world.bodies[&id].files.get(&piece), piece.holder) {
        _ if !world.is_up(piece.holder) => Observation::Unknown,
        (Some(File::Intact), _) => Observation::Good,
        // Half of the bodies get the responses of cluster version 8.
        (_, Holder::Member(_)) if id.0[1].is_multiple_of(2) => Observation::Invalid,
        (Some(_), _) => Observation::Damaged,
        (None, _) => Observation::Absent,
    }
}

fn remove(world: &mut World, chunk: &Chunk, piece: Piece, seen: Seen) -> Result<(), Violation> {
    let id = chunk.goal.body;
    if !world.body(id).references.is_empty() {
        checks::removal(world, (id, piece), &chunk.references, chunk.checked_at, matches!(seen, Seen::Release))?;
    }
    world.set(id, piece, None);
    world.count(seen);
    Ok(())
}
