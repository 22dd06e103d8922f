//! Proposes a `Tick` for each bucket whose scheduled snapshot is due, or whose horizon should rise.

use catalog::history::is_tick_due;
use types::Outcome;
use types::history::Change;

use super::Buckets;
use crate::host::progress;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, Next, Step};

#[derive(Default)]
pub(super) struct Ticks(Buckets);

impl Job for Ticks {
    async fn step(&mut self, group: &AtWork) -> Step {
        for (bucket, row) in self.0.current(&group.state)? {
            progress::advance();
            let now = group.host.cluster_clock.now();
            if group.state.read(|rows| is_tick_due(rows, bucket, row, now))?
                && let Outcome::Snapshot(taken) = group.writes.execute("", Change::Tick.of(bucket)).await?
            {
                tracing::info!(bucket, snapshot = taken.name, "took a scheduled snapshot");
            }
        }
        Ok(Next::Done)
    }
}
