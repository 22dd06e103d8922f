//! `*` Deleting an orphaned bucket with its contents, on an administrator's request.

use core::ops::ControlFlow;

use types::groups::GroupRefusal;
use types::history::Progress;
use types::limits::{COMMAND_ROWS_MAX, DELETE_ITEMS_MAX};
use types::state::{ReadError, Table};
use types::{OrderKey, Outcome, Refusal, Timestamp};

use super::moves::clear;
use super::{deliver, holding, kept, shard};
use crate::context::{Run, Stop, bucket_row, versions};
use crate::draft::Draft;
use crate::groups::moves;
use crate::lock::Removal;
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::ops::{bucket, history};
use crate::query::{self, Name};
use crate::rows::{BucketRow, ShardState, StandingRow, key};

/// `checked` is the [`moves::purge_stamp`] at which the proposer has found that the locked versions may go.
pub(super) fn purge(
    run: &mut Run<'_>,
    standing: Option<StandingRow>,
    name: &str,
    checked: Option<(OrderKey, Timestamp)>,
) -> Result<Outcome, Stop> {
    let row = query::bucket(&run.draft, name)?;
    if checked.is_some() && row.as_ref().is_some_and(|row| checked != Some(moves::purge_stamp(row))) {
        return Err(GroupRefusal::Busy.into());
    }
    let state = row.as_ref().map(BucketRow::shard_state);
    let is_open = state == Some(ShardState::Open);
    let lacks_keys = is_open && row.as_ref().and_then(BucketRow::gate).is_some_and(|gate| !gate.missing.is_empty());
    if let Some(mut held) = moves::holding(&run.draft, name)?.filter(|held| held.kept.is_some()) {
        if let Some((fork, _)) = crate::history::forks(&run.draft, name)?.first() {
            return Err(
                Refusal::Invalid(format!("the fork {fork} reads from the copy; delete or purge it first")).into()
            );
        }
        // This may be the only copy of a locked version. Only the keys' owners can tell.
        if checked.is_none() && row.as_ref().is_some_and(|row| row.lock.is_some()) {
            return Err(Refusal::Locked.into());
        }
        kept::discard(&mut held);
        let has_share = held.route.has(held.here);
        holding::store(run, name, held)?;
        // The group's job deletes the rows. A later command could find nothing left to purge, and fail.
        if !lacks_keys && (is_open || !has_share) {
            run.draft.delete(Table::Catalog, key::groups::orphan(name));
            return Ok(Outcome::Done);
        }
    }
    if lacks_keys {
        if run.command.logic >= LOGIC_WITH_KEPT_COPIES {
            kept::ensure_sure(run, name)?;
        }
        return Ok(if clear::give_up_missing(run, name)? { Outcome::Done } else { progress(0) });
    }
    let standing = standing.ok_or_else(|| Refusal::Invalid("the root has no orphaned buckets".to_owned()))?;
    if !matches!(state, Some(ShardState::Orphaned | ShardState::Blocking)) {
        return Err(Refusal::Invalid(format!("the group has no orphaned bucket {name}")).into());
    }
    if !clear::force(run, name)? {
        return Ok(progress(0));
    }
    if query::bucket(&run.draft, name)?.is_none() {
        return Ok(Outcome::Done);
    }
    history::discard(run, name)?;
    let row = bucket_row(&run.draft, name)?;
    let (mut deleted, is_done) = delete_versions(run, name, &row, checked.is_some())?;
    if !is_done {
        return Ok(progress(deleted));
    }
    for place in first_rows(&run.draft, &key::uploads(name, ""))? {
        if is_exhausted(run, deleted) {
            return Ok(progress(deleted));
        }
        bucket::drop_upload(&mut run.draft, place)?;
        deleted += 1;
    }
    shard::remove(run, name, &row)?;
    if state == Some(ShardState::Blocking) {
        // The new bucket of this name was delivered while the orphan was in its way.
        deliver::copy_again(run, standing);
    }
    Ok(Outcome::Done)
}

/// Deletes some versions, unless one is locked. Returns their number, and whether none is left.
fn delete_versions(run: &mut Run<'_>, name: &str, row: &BucketRow, ignores_locks: bool) -> Result<(usize, bool), Stop> {
    let mut deleted = 0;
    for place in first_rows(&run.draft, &key::objects(name, ""))? {
        let (_, object) = key::read_object(&place)?;
        // History rows that are not pruned yet keep the bytes that they need.
        let object = Name::of(row, name, &object, run.order(0));
        while let Some(mut current) = versions::current(&run.draft, object)? {
            if is_exhausted(run, deleted) {
                return Ok((deleted, false));
            }
            if ignores_locks {
                (current.attributes.retention, current.attributes.legal_hold) = (None, None);
            }
            let (order, removal) = (current.order, Removal { now: run.timestamp, bypass: false });
            versions::remove(&mut run.draft, object, current, order, removal)?;
            deleted += 1;
        }
    }
    Ok((deleted, true))
}

fn is_exhausted(run: &Run<'_>, deleted: usize) -> bool {
    deleted >= DELETE_ITEMS_MAX || (deleted > 0 && run.draft.changed() >= COMMAND_ROWS_MAX)
}

fn progress(deleted: usize) -> Outcome {
    let deleted = u32::try_from(deleted).unwrap_or(u32::MAX);
    Outcome::Progress(Progress { handled: deleted, written: 0, deleted })
}

/// The keys under a prefix, up to one more than a command deletes.
fn first_rows(draft: &Draft<'_>, prefix: &[u8]) -> Result<Vec<Vec<u8>>, ReadError> {
    let mut places = Vec::new();
    draft.scan_prefix(Table::Catalog, prefix, &mut |place, _| {
        places.push(place.to_vec());
        if places.len() <= DELETE_ITEMS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(places)
}
