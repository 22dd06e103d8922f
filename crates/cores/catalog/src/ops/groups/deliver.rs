//! `*` A group's copy of the root's rows: applying deliveries, and marking the copy as stale.

use std::collections::BTreeMap;

use types::groups::{Delivery, GroupRefusal, Item, Page, Phase, Pledge, Position, Subject, Term};
use types::limits::{COMMAND_ROWS_MAX, INLINE_BODY_LEN_MAX};
use types::notify::Cursor;
use types::state::ReadError;
use types::{GroupId, Refusal, Timestamp};

use super::holding::Basis;
use super::{legacy, marks, shard};
use crate::context::{Run, Stop};
use crate::groups::subject;
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::ops::notify;
use crate::query;
use crate::rows::key::{self, groups as place};
use crate::rows::{Freshness, StandingRow};

/// The most local subjects that one page is compared with. The next page continues after them.
const COMPARED_MAX: usize = 1024;

pub(super) fn deliver(
    run: &mut Run<'_>,
    mut standing: StandingRow,
    delivery: &Delivery,
    ledger_end: Cursor,
) -> Result<(), Stop> {
    let is_added = standing.profile.as_ref().is_none_or(|known| known.added == delivery.profile.added);
    if delivery.profile.group != standing.group || !is_added {
        return Err(Refusal::WrongGroup.into());
    }
    if delivery.follows != standing.step || !continues(&standing.position, delivery) {
        return Err(GroupRefusal::OutOfOrder.into());
    }
    let generation = delivery.term.generation.filter(|_| run.command.logic >= LOGIC_WITH_KEPT_COPIES);
    let basis = if generation.is_some() && delivery.page.is_some() { Basis::Backup } else { Basis::Decision };
    let (guard, freshness) = (legacy::guard(run, &standing, delivery), legacy::freshness(&standing));
    let mut copier = Copier { run, group: standing.group, ledger_end, basis, guard, stamped: Vec::new() };
    if let Some(page) = &delivery.page {
        let phase = copier.page(page, &delivery.items)?;
        standing.is_stale &= phase != Phase::Complete;
        standing.position = Position { term: delivery.term, sequence: delivery.sequence, phase };
    } else if copier.items(&delivery.items)? == delivery.items.len() {
        // Otherwise the same subjects come again, and those that were applied cost little.
        standing.position.sequence = delivery.sequence;
    }
    let is_applied = standing.position.phase == Phase::Complete && standing.position.sequence == delivery.sequence;
    standing.is_unsure &= delivery.is_provisional || !is_applied;
    let stamped = copier.stamped;
    standing.freshness = match delivery.stamp {
        Some(stamp) if !(is_applied && delivery.is_latest) => {
            stamped.iter().for_each(|subject| marks::set(run, subject, stamp, Vec::new()));
            Some(freshness)
        }
        None if standing.freshness.is_none() => None,
        // Either all rows are now as of the stamp, or a root without stamps has changed them.
        floor => {
            marks::clear(run)?;
            floor.map(|_| Freshness { floor, may_lack_buckets: false, ..freshness })
        }
    };
    if let Some(len) = delivery.inline_limit {
        let mut storage = query::storage(&run.draft)?;
        storage.inline_limit.get_or_insert(len.min(INLINE_BODY_LEN_MAX as u32));
        storage.generation += 1;
        run.draft.put_row(key::storage(), &storage);
    }
    (standing.profile, standing.step) = (Some(delivery.profile.clone()), run.order(0));
    run.draft.put_row(place::STANDING, &standing);
    Ok(())
}

/// Moves the group into a restored root's generation. Its rows then stay as they are until that root has taken them.
pub(super) fn pledge(run: &mut Run<'_>, mut standing: StandingRow, pledge: &Pledge) {
    let position = &standing.position;
    if pledge.generation <= position.term.generation {
        return;
    }
    let mut freshness = legacy::freshness(&standing);
    let is_ahead = position.phase == Phase::Complete && (position.term, position.sequence) > pledge.backed_up;
    freshness.floor = freshness.floor.or(is_ahead.then_some(pledge.stamp));
    let term = Term { generation: pledge.generation, ..Term::default() };
    (standing.position, standing.step) = (Position { term, ..Position::default() }, run.order(0));
    run.draft.put_row(place::STANDING, &StandingRow { freshness: Some(freshness), ..standing });
}

/// Marks each bucket too, so that a write needs no other row to be refused.
pub(super) fn suspend(run: &mut Run<'_>, standing: StandingRow) -> Result<(), ReadError> {
    for (name, mut row) in query::buckets(&run.draft)? {
        row.hosting.iter_mut().for_each(|hosting| hosting.is_stale = true);
        run.draft.put_row(key::bucket(&name), &row);
    }
    copy_again(run, StandingRow { is_stale: true, ..standing });
    Ok(())
}

/// Makes the root send a full copy. Deliveries that are under way no longer apply.
pub(super) fn copy_again(run: &mut Run<'_>, mut standing: StandingRow) {
    (standing.position.phase, standing.step) = (Phase::Start, run.order(0));
    standing.freshness.iter_mut().for_each(|freshness| freshness.may_lack_buckets = true);
    run.draft.put_row(place::STANDING, &standing);
}

fn continues(position: &Position, delivery: &Delivery) -> bool {
    let (term, sequence) = (delivery.term, delivery.sequence);
    match (&delivery.page, &position.phase) {
        (Some(Page { after: None, .. }), _) => (term, sequence) >= (position.term, position.sequence),
        (Some(Page { after: Some(after), .. }), Phase::After(reached)) => {
            after == reached && (term, sequence) == (position.term, position.sequence)
        }
        (None, Phase::Complete) => term == position.term && sequence > position.sequence,
        _ => false,
    }
}

struct Copier<'r, 'a> {
    run: &'r mut Run<'a>,
    group: GroupId,
    ledger_end: Cursor,
    basis: Basis,
    /// See [`legacy::guard`].
    guard: Option<Timestamp>,
    /// The subjects that it has applied.
    stamped: Vec<Subject>,
}

impl Copier<'_, '_> {
    /// Replaces the subjects of a page's interval, or of a first part of it. Returns how far the copy has come.
    fn page(&mut self, page: &Page, items: &[Item]) -> Result<Phase, Stop> {
        let local =
            subject::list(&self.run.draft, (self.group, self.run.command.logic), page.after.as_ref(), COMPARED_MAX)?;
        let sent_until = items.last().filter(|_| !page.is_last).map(|item| item.subject.clone());
        let listed_until = local.last().filter(|_| local.len() == COMPARED_MAX).cloned();
        let end = sent_until.into_iter().chain(listed_until).min();
        let merged = local.into_iter().map(subject::absent).chain(items.iter().cloned());
        let by_subject: BTreeMap<Subject, Item> = merged.map(|item| (item.subject.clone(), item)).collect();
        let inside = by_subject.into_values().take_while(|item| end.as_ref().is_none_or(|end| item.subject <= *end));
        let inside: Vec<Item> = inside.collect();
        let applied = self.items(&inside)?;
        let reached = if applied < inside.len() { Some(inside[applied - 1].subject.clone()) } else { end };
        Ok(reached.map_or(Phase::Complete, Phase::After))
    }

    /// Applies items until the command has changed as many rows as it may. Returns their number, which is at least one if there are any.
    fn items(&mut self, items: &[Item]) -> Result<usize, Stop> {
        for (index, item) in items.iter().enumerate() {
            if index > 0 && self.run.draft.changed() >= COMMAND_ROWS_MAX {
                return Ok(index);
            }
            self.stamped.push(item.subject.clone());
            if let Subject::Bucket(name) = &item.subject {
                shard::copy(self.run, self.group, name, item, (self.basis, self.guard))?;
                continue;
            }
            for (place, value) in subject::places(&item.subject).into_iter().zip(&item.rows) {
                subject::store(&mut self.run.draft, place, value)?;
            }
            if let Subject::Target(name) = &item.subject {
                notify::follow_target(&mut self.run.draft, name, self.ledger_end)?;
            }
        }
        Ok(items.len())
    }
}
