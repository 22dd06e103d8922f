//! Removes the history rows that no snapshot or window needs any more, which frees their bodies.
//!
//! A *round* visits all history rows. One begins after the history of a bucket has changed, and at least every hour.

use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::history::{PruneCursor, PrunePage, prune_candidates};
use types::history::Change;
use types::{Op, Outcome};

use super::Job;
use crate::error::{HistoryError, WriteError};
use crate::group::handle::Group;
use crate::host::lifetime::blocking;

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
    const NAME: &'static str = "prune";
    const IDLE: Duration = Duration::from_secs(1);

    async fn step(&mut self, group: &Arc<Group>) -> Result<bool, HistoryError> {
        if self.cursor.is_none() {
            let changes = Some(group.state.overlay.history_changes());
            let pause = if changes == self.changes { ROUND_EVERY } else { self.read_for * PAUSE_FACTOR };
            if self.ended.is_some_and(|ended| ended.elapsed() < pause) {
                return Ok(false);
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
        Ok(self.cursor.is_some())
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
