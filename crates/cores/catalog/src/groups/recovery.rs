//! The recovery of a restored root (`docs/internals/formats/groups-recovery.md`): whom it waits for, and the pages that a group offers.
//!
//! ```text
//! root: Recover ──▶ group: execute Pledge ──▶ root: Recover ──▶ group: offer ──▶ root: execute Adopt, for each page
//! ```

use std::collections::{BTreeMap, BTreeSet};

use types::GroupId;
use types::groups::{
    Adoption, DELIVERY_ITEMS_MAX, Generation, GroupInfo, GroupOp, GroupState, Offer, Pledge, Profile, Report, Stamp,
    Subject,
};
use types::notify::Cursor;
use types::state::{ReadError, StateRead};

use super::{lookup, subject};
use crate::logic::LOGIC_WITH_ROOT_RECOVERY;
use crate::query;
use crate::rows::key::groups as place;
use crate::rows::{RecoveryRow, ShardState, StampRow};

/// In the root: the groups without whose rows it neither sends nor changes anything.
pub fn awaited(state: &dyn StateRead) -> Result<Vec<Profile>, ReadError> {
    let mut profiles = Vec::new();
    for group in progress(state)?.map(|row| row.awaited).unwrap_or_default() {
        profiles.extend(lookup::group(state, group)?.map(|row| row.profile));
    }
    Ok(profiles)
}

/// In the root: the groups without which it has continued, and which have not offered their rows since.
pub fn skipped(state: &dyn StateRead) -> Result<Vec<Profile>, ReadError> {
    let awaited = progress(state)?.map(|row| row.awaited).unwrap_or_default();
    let mut rows = lookup::groups(state)?;
    rows.retain(|row| row.is_following() && row.owes_rows.is_some() && !awaited.contains(&row.profile.group));
    Ok(rows.into_iter().map(|row| row.profile).collect())
}

/// In the root: whether its row of an access key can be trusted. A key of the backup may have been revoked since, and a waiting
/// root only knows that once a group that was not restored has offered its rows. A key that a node has added since is current.
pub fn is_key_current(state: &dyn StateRead, id: &str) -> Result<bool, ReadError> {
    if progress(state)?.is_none_or(|row| row.awaited.is_empty() || row.has_revocations) {
        return Ok(true);
    }
    // Learning of a further group begins another generation with the same founder.
    let founder = |generation: Option<Generation>| generation.map(|generation| generation.founder);
    let mark: Option<StampRow> = query::row(state, &mark_key(&Subject::Key(id.to_owned())))?;
    let marked_by = mark.and_then(|mark| founder(mark.stamp.generation));
    Ok(marked_by.is_some() && marked_by == founder(generation(state)?))
}

/// Whether the root knows all secrets that access keys have lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetiredSecrets {
    /// It does.
    Complete,
    /// A group has yet to offer those since the root's backup.
    Awaited,
    /// The root's backup is from a time at which no group copied them.
    Incomplete,
}

/// In the root: whether a secret that is not among [`query::retired_secrets`] was never revoked.
pub fn retired_secrets(state: &dyn StateRead) -> Result<RetiredSecrets, ReadError> {
    let has_revocations = progress(state)?.is_some_and(|row| row.has_revocations);
    Ok(if is_waiting(state)? || !(has_revocations || skipped(state)?.is_empty()) {
        RetiredSecrets::Awaited
    } else if lookup::directory(state)?.is_some_and(|directory| directory.lacks_retired_secrets) {
        RetiredSecrets::Incomplete
    } else {
        RetiredSecrets::Complete
    })
}

/// The command with which a waiting root also waits for those of a sender's `others` that it does not know. A rescued root has had
/// no token from which to learn of them. It begins a new generation, so the sender's page is refused, and the sender starts over.
pub fn await_unknown(
    state: &dyn StateRead,
    report: &Report,
    mut others: Vec<GroupInfo>,
) -> Result<Option<GroupOp>, ReadError> {
    let known = lookup::groups(state)?;
    others.retain(|info| known.iter().all(|row| row.profile.group != info.id || row.state == GroupState::Waiting));
    let (current, is_due) = (generation(state)?, !others.is_empty() && is_waiting(state)?);
    let pledged = report.position.term.generation.filter(|pledged| is_due && Some(*pledged) == current);
    Ok(pledged.map(|generation| GroupOp::Rejoin { founder: generation.founder, groups: others }))
}

/// The page of a group's rows that follows the subject `after`. The group must have executed the root's pledge.
pub fn offer(state: &dyn StateRead, report: &Report, after: Option<&Subject>) -> Result<Adoption, ReadError> {
    let standing = lookup::standing(state)?.unwrap_or_default();
    let freshness = standing.freshness.unwrap_or_default();
    let marked: BTreeMap<Subject, Stamp> = marks(state)?.into_iter().map(|row| (row.subject, row.stamp)).collect();
    // A mark without rows is a deletion that is newer than the floor.
    let present = subject::list(state, (report.group, LOGIC_WITH_ROOT_RECOVERY), after, DELIVERY_ITEMS_MAX + 1)?;
    let mut subjects = BTreeSet::from_iter(present);
    subjects.extend(marked.keys().filter(|marked| Some(*marked) > after).cloned());
    let (page, items) = subject::page(state, report.group, after, subjects)?;
    let stamps = items.iter().map(|item| marked.get(&item.subject).copied().or(freshness.floor)).collect();
    let is_blocked = query::buckets(state)?.iter().any(|(_, row)| row.shard_state() == ShardState::Blocking);
    let has_all_buckets = !freshness.may_lack_buckets && !is_blocked;
    Ok(Adoption {
        report: Report { verdicts: Vec::new(), claims: Vec::new(), ..report.clone() },
        profile: standing.profile,
        items,
        offer: Some(Offer { page, floor: freshness.floor, stamps, has_all_buckets, ledger_end: Cursor::default() }),
    })
}

/// The subject after which the next page begins; `None` after the last page.
#[must_use]
pub fn continues_after(page: &Adoption) -> Option<Subject> {
    let is_last = page.offer.as_ref().is_some_and(|offer| offer.page.is_last);
    page.items.last().filter(|_| !is_last).map(|item| item.subject.clone())
}

/// What the root asks of a group that owes its rows.
pub(super) fn pledge(state: &dyn StateRead, group: GroupId) -> Result<Pledge, ReadError> {
    let mut stamp = progress(state)?.unwrap_or_default().floor;
    stamp.change.item = stamp.change.item.saturating_add(1);
    let backed_up = lookup::group(state, group)?.and_then(|row| row.owes_rows).unwrap_or_default();
    Ok(Pledge { generation: generation(state)?, backed_up, stamp })
}

/// The generation to which groups pledge. A root that has never had a group has no directory in which to keep it.
pub(crate) fn generation(state: &dyn StateRead) -> Result<Option<Generation>, ReadError> {
    match lookup::directory(state)? {
        Some(directory) => Ok(directory.generation),
        None => Ok(progress(state)?.and_then(|row| row.alone)),
    }
}

pub(crate) fn is_waiting(state: &dyn StateRead) -> Result<bool, ReadError> {
    Ok(progress(state)?.is_some_and(|row| !row.awaited.is_empty()))
}

pub(crate) fn progress(state: &dyn StateRead) -> Result<Option<RecoveryRow>, ReadError> {
    query::row(state, place::RECOVERY)
}

pub(crate) fn marks(state: &dyn StateRead) -> Result<Vec<StampRow>, ReadError> {
    lookup::rows(state, place::ALL_MARKS)
}

/// The key of a subject's mark.
pub(crate) fn mark_key(subject: &Subject) -> Vec<u8> {
    [place::ALL_MARKS, &subject::places(subject)[0]].concat()
}
