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

use super::job::Schedule;
use super::runner;
use crate::group::handle::Group;
use crate::group::state::StateStore;
use crate::host::pacing::Backoff;

/// The pause after a step has failed.
const RETRY: Backoff = Backoff::fixed(Duration::from_secs(1));

/// Starts the jobs; they end with the node.
pub(super) fn spawn(group: &Arc<Group>) {
    let every = |interval_ms| {
        let interval = Duration::from_millis(interval_ms).min(group.host.config.lifecycle_every);
        Schedule::every(interval).at_start().on_duty().retry(RETRY)
    };
    runner::start(group, "snapshot-schedule", every(500).deletes_data(), tick::Ticks::default);
    runner::start(group, "snapshot-settle", every(100), settle::Settling::default);
    runner::start(group, "snapshot-prune", every(1000).deletes_data(), prune::Pruning::default);
}

/// The buckets that have history. They are read again only after a command has changed the history of one.
#[derive(Default)]
struct Buckets {
    read_at: Option<u64>,
    rows: Vec<(String, BucketRow)>,
}

impl Buckets {
    fn current(&mut self, state: &StateStore) -> Result<&[(String, BucketRow)], ReadError> {
        let changes = Some(state.overlay.history_changes());
        if self.read_at != changes {
            self.rows = state.read(|rows| query::buckets(rows))?;
            self.rows.retain(|(_, row)| row.history.is_some());
            self.read_at = changes;
        }
        Ok(&self.rows)
    }
}
