//! Proposes a `Tick` for each bucket whose scheduled snapshot is due, or whose horizon should rise.

use std::sync::Arc;
use std::time::Duration;

use catalog::history::is_tick_due;
use types::Outcome;
use types::history::Change;

use super::{Buckets, Job};
use crate::error::HistoryError;
use crate::group::handle::Group;

#[derive(Default)]
pub(super) struct Ticks(Buckets);

impl Job for Ticks {
    const NAME: &'static str = "schedule";
    const IDLE: Duration = Duration::from_millis(500);

    async fn step(&mut self, group: &Arc<Group>) -> Result<bool, HistoryError> {
        for (bucket, row) in self.0.current(group)? {
            let now = group.host.cluster_clock.now();
            if group.state.read(|rows| is_tick_due(rows, bucket, row, now))?
                && let Outcome::Snapshot(taken) = group.writes.execute("", Change::Tick.of(bucket)).await?
            {
                tracing::info!(bucket, snapshot = taken.name, "took a scheduled snapshot");
            }
        }
        Ok(false)
    }
}
