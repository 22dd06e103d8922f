//! `*` Updating the history in a bucket's row, and finding a position in it.

use types::OrderKey;
use types::history::{HistoryRefusal, Point};
use types::state::Table;

use crate::context::{Run, Stop, bucket_row};
use crate::history;
use crate::logic::LOGIC_WITH_REVERSIBLE_HISTORY;
use crate::rows::{History, Rollback, key};

/// Changes the history in a bucket's row, and raises its horizon. The row loses its history when writes no longer need to look at it.
pub(super) fn update(run: &mut Run<'_>, bucket: &str, change: impl FnOnce(&mut History)) -> Result<(), Stop> {
    let mut row = bucket_row(&run.draft, bucket)?;
    let had_history = row.history.is_some();
    let mut history = row.history.take().unwrap_or_default();
    history.former.take_if(|former| former.until <= run.timestamp);
    change(&mut history);
    for window in history.windows_mut() {
        let horizon = window.horizon.max(window.start(run.timestamp));
        window.horizon = horizon;
        window.gaps.retain(|(_, end)| *end > horizon);
    }
    let is_needed =
        history.is_active() || (had_history && run.draft.any(Table::Catalog, &key::history::past_in(bucket))?);
    if is_needed && !had_history {
        // Only administrators may erase from now on, so an erasure that was allowed before has to be checked again.
        row.access_changed = Some(run.order(0));
    }
    row.history = is_needed.then_some(history);
    run.draft.put_row(key::bucket(bucket), &row);
    Ok(())
}

/// The position of a point. A time must be before the command, or later writes could still change what it shows.
pub(super) fn position(run: &Run<'_>, bucket: &str, point: &Point) -> Result<OrderKey, Stop> {
    let position = history::resolve(&run.draft, bucket, point)??;
    if position < run.order(0) { Ok(position) } else { Err(HistoryRefusal::TimeUnavailable.into()) }
}

/// The terms on which this command goes back to a point; `None` before cluster version 7.
pub(super) fn terms(run: &Run<'_>, restores_acls: bool) -> Option<Rollback> {
    (run.command.logic >= LOGIC_WITH_REVERSIBLE_HISTORY)
        .then(|| Rollback { principal: run.command.principal.clone(), restores_acls })
}
