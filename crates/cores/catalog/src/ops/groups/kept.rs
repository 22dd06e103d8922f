//! `*` The copy that a group keeps of keys that it does not serve: setting it aside, giving it up, and serving it again.

use types::Timestamp;
use types::groups::{Bookmark, GroupRefusal, Span};
use types::state::{ReadError, Table};

use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::groups::moves;
use crate::groups::moves::kinds::{self, CLEARED_STAGES, STAGES};
use crate::rows::{Holding, KeptCopy, key};

/// Adds spans to the kept copy, unless the group has no row of the bucket. Returns whether it has. An orphan stays an orphan.
pub(super) fn set_aside(
    run: &Run<'_>,
    bucket: &str,
    held: &mut Holding,
    spans: &[Span],
    spare_since: Option<Timestamp>,
) -> Result<bool, ReadError> {
    for tag in &STAGES[..CLEARED_STAGES] {
        if run.draft.any(Table::Catalog, &kinds::prefix(*tag, (bucket, held.created)))? {
            let spans = Span::matching(|hash| held.keeps(hash) || spans.iter().any(|span| span.contains(hash)));
            let spare_since = spare_since.filter(|_| !held.has_orphan());
            // The group may serve other keys, so `Clear` counts how much of the bucket's usage belongs to the copy.
            if spans != [Span::ALL] {
                held.leftovers = Some(Bookmark::default());
            }
            held.kept = Some(KeptCopy { spans, spare_since, ..held.kept.take().unwrap_or_default() });
            return Ok(true);
        }
    }
    Ok(false)
}

/// Leaves the rows of the kept copy to `Clear`.
pub(super) fn discard(held: &mut Holding) {
    if held.kept.take().is_some() {
        held.leftovers = Some(Bookmark::default());
    }
}

/// The same, unless the copy is an orphan.
pub(super) fn discard_spare(held: &mut Holding) {
    if held.spare_since().is_some() {
        discard(held);
    }
}

/// Turns a spare copy into an orphan, which only a purge deletes.
pub(super) fn keep(held: &mut Holding) -> Result<(), Stop> {
    // The rows of a span that was given away become a spare copy when the root's route arrives.
    if held.outgoing.as_ref().is_some_and(|outgoing| outgoing.given.is_some()) {
        return Err(GroupRefusal::Busy.into());
    }
    held.kept.iter_mut().for_each(|kept| kept.spare_since = None);
    Ok(())
}

/// Serves the kept rows of the keys that the group owns and lacks.
pub(super) fn adopt(run: &mut Run<'_>, bucket: &str, held: &mut Holding) -> Result<(), Stop> {
    if !held.can_adopt() {
        return Err(GroupRefusal::OutOfOrder.into());
    }
    ensure_sure(run, bucket)?;
    // Versions are sorted by their order keys.
    let frozen_at = held.kept.as_ref().and_then(|kept| kept.frozen_at);
    ensure(frozen_at < Some(run.timestamp), "the group's clock is behind the copy's last write; correct the clock")?;
    let left = Span::matching(|hash| held.keeps(hash) && !held.lacks(hash));
    held.missing = Span::matching(|hash| held.lacks(hash) && !held.keeps(hash));
    if let Some(history) = held.kept.take().and_then(|kept| kept.history) {
        ensure(left.is_empty(), "the copy has snapshots, and another group serves some of its keys")?;
        let mut row = bucket_row(&run.draft, bucket)?;
        (row.history, row.access_changed) = (Some(history), Some(run.order(0)));
        run.draft.put_row(key::bucket(bucket), &row);
    }
    held.kept = (!left.is_empty()).then(|| KeptCopy { spans: left, frozen_at, ..KeptCopy::default() });
    held.kept_size = (0, 0);
    if held.kept.is_some() || held.leftovers.is_some() {
        held.leftovers = Some(Bookmark::default());
    }
    held.changed = run.timestamp;
    Ok(())
}

/// Refuses a decision about missing keys while another group may still turn out to serve them.
pub(super) fn ensure_sure(run: &Run<'_>, bucket: &str) -> Result<(), Stop> {
    let is_sure = !moves::is_stale(&run.draft)? && moves::possible_owner(&run.draft, bucket)?.is_none();
    Ok(ensure(is_sure, "not every group has reported since the restore; see `entangle status`")?)
}
