//! Removes the history rows that no snapshot or window needs any more, which frees their bodies.
//!
//! A *round* visits all history rows. One begins after the history of a bucket has changed, and at least every hour.

use std::time::{Duration, Instant};

use catalog::history::{PruneCursor, PrunePage, prune_candidates};
use types::history::Change;
use types::{Op, Outcome};

use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::lifetime::blocking;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, Next, Step};

const ROUND_EVERY: Duration = Duration::from_secs(3600);
/// The least pause after a round, as a multiple of the time that it spent reading. A frequent schedule would otherwise keep this member
/// scanning a large history all the time.
const PAUSE_FACTOR: u32 = 10;

#[derive(Default)]
pub(super) struct Pruning {
    /// Where the round continues, if one is in progress.
    cursor: Option<PruneCursor>,
    /// The number of history changes when the last round began.
    changes: Option<u64>,
    ended: Option<Instant>,
    read_for: Duration,
    removed: u64,
}

impl Job for Pruning {
    async fn step(&mut self, group: &AtWork) -> Step {
        if self.cursor.is_none() {
            let changes = Some(group.state.overlay.history_changes());
            let pause = if changes == self.changes {
                group.host.config.job_interval(ROUND_EVERY)
            } else {
                self.read_for * PAUSE_FACTOR
            };
            if self.ended.is_some_and(|ended| ended.elapsed() < pause) {
                return Ok(Next::NotDue);
            }
            *self = Self { cursor: Some(PruneCursor::default()), changes, ..Self::default() };
        }
        let (reader, cursor, began) = (group.clone(), self.cursor.clone().unwrap_or_default(), Instant::now());
        let page = blocking(move || prune_candidates(&reader.state.view(), &cursor)).await;
        let PrunePage { op, next } = page.map_err(|_| WriteError::Stopping)??;
        self.read_for += began.elapsed();
        if let Some(op) = op {
            self.removed += prune(group, op).await?;
        }
        self.cursor = next;
        if self.cursor.is_none() {
            self.ended = Some(Instant::now());
            if self.removed > 0 {
                tracing::info!(rows = self.removed, "pruned history that nothing needs");
            }
        }
        Ok(Next::at_once_if(self.cursor.is_some()))
    }
}

/// Proposes a `Prune` until it has handled all its rows. Returns how many it removed.
async fn prune(group: &Group, mut op: Op) -> Result<u64, WriteError> {
    let mut removed = 0;
    while let Outcome::Progress(progress) = group.writes.execute("", op.clone()).await? {
        removed += u64::from(progress.deleted);
        let Op::History(history) = &mut op else { break };
        match &mut history.change {
            Change::Prune(rows) if (progress.handled as usize) < rows.len() => rows.drain(..progress.handled as usize),
            _ => break,
        };
    }
    Ok(removed)
}
