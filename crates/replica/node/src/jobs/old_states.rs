//! Returns the space of the states that a transfer has replaced or abandoned.

use std::sync::Arc;
use std::time::Duration;

use super::background::AtWork;
use super::job::{JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::host::lifetime::blocking;

const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "collect-states", Schedule::every(CHECK_EVERY), remove);
}

async fn remove(group: AtWork) -> Step {
    let measuring = group.clone();
    blocking(move || measuring.transfer.upkeep()).await?;
    // A rewrite may have a directory that it has not opened yet.
    let Ok(_turn) = group.state.rewriting.try_lock() else { return Ok(Next::NotDue) };
    if !group.transfer.fetcher.take_leftovers() {
        return Ok(Next::NotDue);
    }
    let removing = group.clone();
    let removed = blocking(move || removing.state.remove_unused()).await?;
    if !matches!(removed, Ok(true)) {
        // A reader can use the old state for minutes.
        group.transfer.fetcher.note_leftovers();
    }
    removed.map(|_| Next::Done).map_err(|error| JobError::failed(format!("cannot remove an old state: {error}")))
}
