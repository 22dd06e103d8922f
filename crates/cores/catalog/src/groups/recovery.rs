//! The recovery of a restored root (`docs/formats/groups-recovery.md`): whom it waits for, and the pages that a group offers.
//!
//! ```text
//! root: Recover ──▶ group: execute Pledge ──▶ root: Recover ──▶ group: offer ──▶ root: execute Adopt, for each page
//! ```

use std::collections::{BTreeMap, BTreeSet};

use types::GroupId;
use types::groups::{Adoption, DELIVERY_ITEMS_MAX, Offer, Pledge, Profile, Report, Stamp, Subject};
use types::notify::Cursor;
use types::state::{ReadError, StateRead};

use super::{lookup, subject};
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

/// The page of a group's rows that follows the subject `after`. The group must have executed the root's pledge.
pub fn offer(state: &dyn StateRead, report: &Report, after: Option<&Subject>) -> Result<Adoption, ReadError> {
    let standing = lookup::standing(state)?.unwrap_or_default();
    let freshness = standing.freshness.unwrap_or_default();
    let marked: BTreeMap<Subject, Stamp> = marks(state)?.into_iter().map(|row| (row.subject, row.stamp)).collect();
    // A mark without rows is a deletion that is newer than the floor.
    let mut subjects = BTreeSet::from_iter(subject::list(state, report.group, after, DELIVERY_ITEMS_MAX + 1)?);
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
    Ok(Pledge { generation: lookup::generation(state)?, backed_up, stamp })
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
