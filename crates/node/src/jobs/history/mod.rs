//! Background work on the history of buckets: schedules and horizons, settling after a rollback or a detach, and pruning.
//!
//! The member on duty runs these jobs. It is safe if two members run them, because the catalog checks each
//! command again when it executes it. A member that takes over starts from the beginning.

mod prune;
mod settle;
mod tick;

use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use catalog::rows::BucketRow;
use types::state::ReadError;

use super::background::Background;
use crate::error::HistoryError;
use crate::group::handle::Group;
use crate::host::clock::poll_pause;

/// The pause after a step has failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Starts the jobs; they end with the node.
pub(super) fn spawn(group: &Arc<Group>) {
    tokio::spawn(run(Background::of(group), tick::Ticks::default()));
    tokio::spawn(run(Background::of(group), settle::Settling::default()));
    tokio::spawn(run(Background::of(group), prune::Pruning::default()));
}

/// A job that works in bounded steps. Its default is the state in which it begins.
trait Job: Default + Send + 'static {
    /// For the log.
    const NAME: &'static str;
    /// The pause while there is nothing to do.
    const IDLE: Duration;

    /// Does a step, and returns whether another should follow at once.
    fn step(&mut self, group: &Arc<Group>) -> impl Future<Output = Result<bool, HistoryError>> + Send;
}

async fn run<J: Job>(background: Background, mut job: J) {
    while let Some(group) = background.begin() {
        let mut pause = J::IDLE.min(group.host.config.lifecycle_every);
        if group.duty.is_mine() {
            match job.step(&group).await {
                Ok(true) => pause = Duration::ZERO,
                Ok(false) => {}
                Err(error) => {
                    pause = RETRY_AFTER;
                    if group.host.running().is_ok() {
                        tracing::warn!(%error, job = J::NAME, "a job on the history of buckets failed; it will run again");
                    }
                }
            }
        } else {
            job = J::default();
        }
        drop(group);
        poll_pause(pause).await;
    }
}

/// The buckets that have history. They are read again only after a command has changed the history of one.
#[derive(Default)]
struct Buckets {
    read_at: Option<u64>,
    rows: Vec<(String, BucketRow)>,
}

impl Buckets {
    fn current(&mut self, group: &Group) -> Result<&[(String, BucketRow)], ReadError> {
        let changes = Some(group.state.overlay.history_changes());
        if self.read_at != changes {
            self.rows = group.state.read(|rows| query::buckets(rows))?;
            self.rows.retain(|(_, row)| row.history.is_some());
            self.read_at = changes;
        }
        Ok(&self.rows)
    }
}
