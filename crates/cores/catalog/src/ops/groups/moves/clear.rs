//! `*` Deletes the queue, the pins and the hidden rows of a transfer that has ended. It sends no event and heeds no lock: the objects
//! live on in another group.

use core::ops::ControlFlow;

use bytes::Bytes;
use types::groups::{Bookmark, Route, Span, Value};
use types::state::{ReadError, StateRead, Table};

use crate::context::{Run, Stop, bodies};
use crate::draft::Draft;
use crate::groups::moves::kinds::{self, CLEARED_STAGES, SNAPSHOT, STAGES, UPLOAD};
use crate::groups::{self, moves};
use crate::ops::groups::{deliver, holding, kept, shard};
use crate::ops::{bucket, storage};
use crate::query;
use crate::rows::key::{self, moves as place};
use crate::rows::{Holding, PinRow, Row, ShardState};

/// Rows that one command looks at. It holds up all other commands.
const VISITS_MAX: usize = 2000;

/// Returns whether nothing is left.
pub(super) fn step(run: &mut Run<'_>, bucket: &str, mut held: Holding) -> Result<bool, Stop> {
    if held.outgoing.is_some() || held.incoming.is_some() {
        return Err(types::groups::GroupRefusal::OutOfOrder.into());
    }
    held.has_traces = held.has_traces && clear_traces(&mut run.draft, bucket)?;
    if !held.has_traces
        && let Some(bookmark) = held.leftovers.take()
    {
        let mut counted = if bookmark == Bookmark::default() { (0, 0) } else { held.counted };
        held.leftovers = clear_rows(&mut run.draft, bucket, &held, bookmark, &mut counted)?;
        if held.leftovers.is_none() {
            held.kept_size = core::mem::take(&mut counted);
        }
        held.counted = counted;
    }
    let (is_done, has_share) = (!held.is_busy(), held.route.has(held.here) || held.kept.is_some());
    holding::store(run, bucket, held)?;
    if is_done && !has_share {
        leave(run, bucket)?;
    }
    Ok(is_done)
}

/// Gives up whatever a group does for the move of a bucket that is about to be deleted, or whose lost keys are given up, and
/// deletes some of the rows. Returns whether nothing is left.
pub(in crate::ops::groups) fn force(run: &mut Run<'_>, bucket: &str) -> Result<bool, Stop> {
    let Some(mut held) = moves::holding(&run.draft, bucket)? else { return Ok(true) };
    kept::discard(&mut held);
    if !held.is_busy() {
        return Ok(true);
    }
    if held.outgoing.is_some() {
        holding::end_outgoing(&mut held);
    }
    if held.incoming.is_some() {
        holding::drop_incoming(&mut held);
    }
    step(run, bucket, held)
}

/// Serves the spans whose rows a restore has lost, as empty ones. Returns whether that is done.
pub(in crate::ops::groups) fn give_up_missing(run: &mut Run<'_>, bucket: &str) -> Result<bool, Stop> {
    let Some(held) = moves::holding(&run.draft, bucket)? else { return Ok(true) };
    if held.is_busy() {
        return step(run, bucket, held).map(|_| false);
    }
    holding::store(run, bucket, Holding { missing: Vec::new(), ..held }).map(|()| true)
}

/// A group without a share needs no placement rule, and forgets a bucket that the root no longer sends.
fn leave(run: &mut Run<'_>, name: &str) -> Result<(), Stop> {
    storage::forget_rule(run, name)?;
    let Some(row) = query::bucket(&run.draft, name)? else { return Ok(()) };
    if matches!(row.shard_state(), ShardState::Orphaned | ShardState::Blocking) {
        shard::remove(run, name, &row)?;
    }
    if let Some(standing) = groups::standing(&run.draft)?.filter(|_| row.shard_state() == ShardState::Blocking) {
        deliver::copy_again(run, standing);
    }
    Ok(())
}

/// Returns whether some are left.
fn clear_traces(draft: &mut Draft<'_>, bucket: &str) -> Result<bool, ReadError> {
    let (queued, pins) =
        (first_rows(draft, &place::queue(bucket), b"")?, first_rows(draft, &place::pins(bucket), b"")?);
    for (_, pin) in &pins {
        draft.delete(Table::Catalog, kinds::pin_reference(PinRow::from_value(pin)?.id));
    }
    queued.iter().chain(&pins).for_each(|(place, _)| draft.delete(Table::Catalog, place));
    Ok(queued.len().max(pins.len()) == VISITS_MAX)
}

/// Returns where to continue, if anywhere. Adds the versions and the bytes of the kept copy to `counted`.
fn clear_rows(
    draft: &mut Draft<'_>,
    bucket: &str,
    held: &Holding,
    mut at: Bookmark,
    counted: &mut (u64, u64),
) -> Result<Option<Bookmark>, ReadError> {
    let stays = |hash| held.holds(hash) || held.keeps(hash);
    let holds_all = Span::ALL.hashes().all(stays);
    while let Some(&tag) = STAGES[..CLEARED_STAGES].get(usize::from(at.stage)) {
        let rows = first_rows(draft, &kinds::prefix(tag, (bucket, held.created)), &at.from.0)?;
        for (visits, (place, value)) in (1..).zip(rows) {
            if visits == VISITS_MAX || draft.changed() >= 4 * VISITS_MAX {
                return Ok(Some(Bookmark { from: Value(place), ..at }));
            }
            let hash = kinds::object_of(&place)?.map(|object| Route::hash(&object));
            if hash.is_some_and(|hash| held.keeps(hash))
                && let Some((_, len)) = crate::usage::of_row(&place, &value)
            {
                *counted = (counted.0 + 1, counted.1.saturating_add(len));
            }
            if hash.map_or(holds_all, stays) {
                continue;
            }
            if let Some(version) = kinds::owned_version(tag, &value)? {
                bodies::remove_bytes(draft, &version)?;
            } else if tag == UPLOAD {
                remove_upload(draft, &place)?;
            } else if tag == SNAPSHOT {
                draft.delete(Table::Catalog, key::history::sealing(bucket, &key::history::read_named(&place)?.1));
            }
            draft.delete(Table::Catalog, place);
        }
        at = Bookmark { stage: at.stage + 1, ..Bookmark::default() };
    }
    Ok(None)
}

/// Removes the parts of an upload, unless the object that it has become is here already.
pub(super) fn remove_upload(draft: &mut Draft<'_>, place: &[u8]) -> Result<(), ReadError> {
    let is_complete = draft.get(Table::Catalog, &key::part_index(key::read_upload(place)?.2))?.is_some();
    if is_complete { Ok(()) } else { bucket::drop_upload(draft, place.to_vec()) }
}

fn first_rows(draft: &Draft<'_>, prefix: &[u8], from: &[u8]) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
    let mut rows = Vec::new();
    query::visit_range(draft, (from.max(prefix), &key::successor(prefix)), |place, value| {
        rows.push((Bytes::copy_from_slice(place), Bytes::copy_from_slice(value)));
        Ok(if rows.len() < VISITS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(rows)
}
