//! The decisions of the exchange between a group and the root. A node adds the transport, and the simulator calls the same functions.
//!
//! ```text
//! group: report ──▶ root: confirmation, execute it, read barrier, reply ──▶ group: proposal, execute it
//! ```

use core::ops::ControlFlow;

use types::groups::{
    Adoption, CLAIMS_MAX, DELIVERY_ITEMS_MAX, Delivery, GroupOp, GroupState, Item, Page, Phase, Reply, Report, Subject,
    TASKS_MAX, Verdict,
};
use types::identity::Rotation;
use types::notify::Cursor;
use types::state::{ReadError, StateRead};
use types::{Epoch, GroupId, Op, ReplicaId};

use super::subject::{self, Load};
use super::{lookup, moves, recovery};
use crate::logic::{LOGIC_WITH_GENERATIONS, LOGIC_WITH_KEPT_COPIES, LOGIC_WITH_ROOT_RECOVERY};
use crate::query;
use crate::rows::key::groups as place;
use crate::rows::{GroupRow, OutboxRow, Row, TaskRow};

/// What a member knows about its group beside the catalog.
#[derive(Clone, Copy, Debug)]
pub struct Local<'a> {
    /// The current epoch.
    pub epoch: Epoch,
    /// Its members.
    pub members: &'a [ReplicaId],
    /// Its cluster version.
    pub logic: u32,
    /// The stage of a key rotation that all members have applied, if it is known.
    pub rotation: Option<Rotation>,
}

/// What a group tells the root; `None` in the root.
pub fn report(state: &dyn StateRead, local: &Local<'_>) -> Result<Option<Report>, ReadError> {
    let Some(standing) = lookup::standing(state)? else { return Ok(None) };
    let mut verdicts = Vec::new();
    query::visit_prefix(state, place::ALL_VERDICTS, |_, value| {
        verdicts.push(Verdict::from_value(value)?);
        Ok(if verdicts.len() < TASKS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let known = query::nodes(state)?.into_iter().map(|row| row.node.member.replica);
    Ok(Some(Report {
        group: standing.group,
        added: standing.profile.map(|profile| profile.added),
        founder: standing.founder,
        step: standing.step,
        position: standing.position,
        verdicts,
        orphans: lookup::orphans(state)?,
        epoch: local.epoch,
        members: lookup::members(state, local.members)?,
        highest: known.chain(local.members.iter().copied()).fold(standing.founder, ReplicaId::max),
        logic: local.logic,
        rotation: local.rotation,
        claims: moves::claims(state)?,
    }))
}

/// The command that the root executes before it replies; `None` if the report has no news.
pub fn confirmation(state: &dyn StateRead, report: &Report) -> Result<Option<Op>, ReadError> {
    let Some(row) = lookup::group(state, report.group)?.filter(|row| row.recognizes(report)) else { return Ok(None) };
    // A founder reports before it has written its own directory entry. The root keeps the address with which it joined.
    let mut report = report.clone();
    for node in report.members.iter_mut().filter(|node| node.mesh.is_empty()) {
        if let Some(known) = row.members.iter().find(|known| known.member == node.member) {
            node.clone_from(known);
        }
    }
    let mut has_news = needs_term(&row, &report) || updated(&row, &report) != row;
    for verdict in report.verdicts.iter().take(TASKS_MAX) {
        has_news = has_news || waiting_task(state, report.group, verdict)?.is_some();
    }
    for claim in report.claims.iter().take(CLAIMS_MAX) {
        has_news = has_news || moves::after_claim(state, claim, report.step)?.is_some();
    }
    Ok(has_news.then(|| GroupOp::Confirm(report).into()))
}

/// The root's response. `logic` is its cluster version.
///
/// The state must be read after a linearizable barrier that began after the report arrived. An older state could give a restored
/// group a key whose revocation was acknowledged.
pub fn reply(state: &dyn StateRead, report: &Report, logic: u32) -> Result<Reply, ReadError> {
    // First, because a replaced root must not dismiss a group either.
    if is_replaced(state, report)? {
        return Ok(Reply::Superseded);
    }
    let row = match lookup::group(state, report.group)? {
        Some(row) if row.recognizes(report) => row,
        _ if logic.min(report.logic) >= LOGIC_WITH_GENERATIONS && is_adoptable(state, report)? => {
            if logic.min(report.logic) < LOGIC_WITH_ROOT_RECOVERY {
                return Ok(Reply::Unknown);
            }
            return recovery::pledge(state, report.group).map(Reply::Recover);
        }
        Some(row) if row.is_following() && row.adoption.is_some() && report.logic < logic => {
            return Ok(Reply::Outdated(logic));
        }
        _ => return Ok(Reply::Dismissed),
    };
    let (outbox, position) = (row.outbox, &report.position);
    // Until the root has recorded a later founder, the members before it could still confirm.
    if (position.term, position.sequence) > (outbox.term, outbox.head) || report.founder > row.fence {
        return Ok(Reply::Superseded);
    }
    if report.logic < logic {
        return Ok(Reply::Outdated(logic));
    }
    if row.owes_rows.is_some() {
        return recovery::pledge(state, report.group).map(Reply::Recover);
    }
    if recovery::is_waiting(state)? {
        return Ok(Reply::Waiting);
    }
    let phase = if position.term == outbox.term { &position.phase } else { &Phase::Start };
    let (sequence, page, items) = match phase {
        Phase::Complete if position.sequence == outbox.head => return Ok(Reply::Current),
        Phase::Complete if position.sequence >= outbox.floor() => {
            let (sequence, items) = changes(state, report.group, position.sequence, outbox.head)?;
            (sequence, None, items)
        }
        Phase::After(after) if subject::check_name(after).is_ok() => {
            let (page, items) = page(state, (report.group, logic), Some(after))?;
            (position.sequence, Some(page), items)
        }
        _ => {
            let (page, items) = page(state, (report.group, logic), None)?;
            (outbox.head, Some(page), items)
        }
    };
    let is_provisional = logic >= LOGIC_WITH_KEPT_COPIES
        && (sequence < outbox.head || moves::unheard_groups(state)?.iter().any(|name| *name != row.profile.name));
    let delivery = Delivery {
        follows: report.step,
        profile: row.profile,
        term: outbox.term,
        sequence,
        page,
        items,
        is_provisional,
        inline_limit: if report.added.is_none() { query::storage(state)?.inline_limit } else { None },
        stamp: outbox.stamp,
        is_latest: outbox.stamp.is_some() && sequence == outbox.head,
    };
    Ok(Reply::Deliver(Box::new(delivery)))
}

/// The command that a group executes for a reply, if any. `ledger_end` is the end of the group's own ledger.
pub fn proposal(state: &dyn StateRead, reply: Reply, ledger_end: Cursor) -> Result<Option<Op>, ReadError> {
    let Some(standing) = lookup::standing(state)? else { return Ok(None) };
    let is_suspended = standing.is_stale && standing.position.phase == Phase::Start;
    Ok(match reply {
        Reply::Deliver(delivery) if delivery.follows == standing.step => {
            Some(GroupOp::Deliver { delivery: *delivery, ledger_end }.into())
        }
        Reply::Recover(pledge) if pledge.generation > standing.position.term.generation => {
            Some(GroupOp::Pledge(pledge).into())
        }
        Reply::Dismissed if !is_suspended => Some(GroupOp::Suspend.into()),
        _ => None,
    })
}

/// The page of a group's response to [`Reply::Unknown`] that follows the bucket `after`. Only below cluster version 9.
pub fn adoption(state: &dyn StateRead, report: &Report, after: Option<&Subject>) -> Result<Adoption, ReadError> {
    let before_buckets = Subject::Bucket(String::new());
    let (_, items) = page(state, (report.group, report.logic), Some(after.unwrap_or(&before_buckets)))?;
    let profile = lookup::standing(state)?.and_then(|standing| standing.profile);
    let report = Report { verdicts: Vec::new(), claims: Vec::new(), ..report.clone() };
    Ok(Adoption { report, profile, items, offer: None })
}

/// Whether the root's backup predates the group's first node, and the root has given the group's number to no other.
pub(crate) fn is_adoptable(state: &dyn StateRead, report: &Report) -> Result<bool, ReadError> {
    let is_unknown = match lookup::group(state, report.group)? {
        None => report.added.is_some(),
        Some(row) if row.state == GroupState::Waiting => report.added == Some(row.profile.added),
        Some(row) => row.is_following() && row.adoption.is_some() && report.founder >= row.fence,
    };
    Ok(is_unknown && !is_replaced(state, report)?)
}

/// Whether the group follows a later generation than this root's.
fn is_replaced(state: &dyn StateRead, report: &Report) -> Result<bool, ReadError> {
    Ok(report.position.term.generation > recovery::generation(state)?)
}

/// Whether the group is ahead of the root in a way that only a restore of this root explains. Any other root must not outbid a
/// later term: that would be the term of its own replacement.
pub(crate) fn needs_term(row: &GroupRow, report: &Report) -> bool {
    let (outbox, position) = (row.outbox, &report.position);
    (position.term > outbox.term && outbox.may_outbid && position.term.generation == outbox.term.generation)
        || (position.term == outbox.term && position.sequence > outbox.head)
}

/// The row of a group after a report that it recognizes.
pub(crate) fn updated(row: &GroupRow, report: &Report) -> GroupRow {
    let mut next = row.clone();
    let position = &report.position;
    if position.term == row.outbox.term && position.phase == Phase::Complete && position.sequence <= row.outbox.head {
        next.outbox.confirmed = row.outbox.confirmed.max(position.sequence);
        (next.outbox.is_term_confirmed, next.outbox.may_outbid) = (true, false);
        // A full report may have left out claims.
        next.is_unheard &= report.claims.len() >= CLAIMS_MAX;
    }
    // A later founder means that the group was restored after this root's backup, perhaps to an earlier epoch.
    if (report.founder, report.epoch) >= (row.fence, row.epoch) {
        (next.fence, next.epoch, next.logic) = (report.founder, report.epoch, report.logic);
        next.members.clone_from(&report.members);
        next.orphans.clone_from(&report.orphans);
        next.rotation = report.rotation.or(row.rotation);
    }
    next.highest = row.highest.max(report.highest);
    if next.outbox.is_term_confirmed && u32::try_from(next.members.len()).is_ok_and(|count| count >= row.size) {
        next.state = GroupState::Complete;
    }
    next
}

/// The task of a verdict, if it still waits for this group.
pub(crate) fn waiting_task(
    state: &dyn StateRead,
    group: GroupId,
    verdict: &Verdict,
) -> Result<Option<TaskRow>, ReadError> {
    Ok(query::row::<TaskRow>(state, &place::task(verdict.task))?.filter(|task| task.waiting.contains(&group)))
}

/// The subjects of the outbox entries above `after`, and the last entry that they cover.
fn changes(state: &dyn StateRead, group: GroupId, after: u64, head: u64) -> Result<(u64, Vec<Item>), ReadError> {
    let mut load = Load::default();
    for sequence in after + 1..=head {
        let entry = query::row::<OutboxRow>(state, &place::outbox_entry(group, sequence))?;
        let changed = entry.ok_or_else(|| ReadError("an outbox entry is missing".to_owned()))?.subject;
        if load.items.iter().all(|item| item.subject != changed) && !load.add(subject::read(state, changed, group)?) {
            return Ok((sequence - 1, load.items));
        }
    }
    Ok((head, load.items))
}

fn page(
    state: &dyn StateRead,
    (group, logic): (GroupId, u32),
    after: Option<&Subject>,
) -> Result<(Page, Vec<Item>), ReadError> {
    subject::page(state, group, after, subject::list(state, (group, logic), after, DELIVERY_ITEMS_MAX + 1)?)
}
