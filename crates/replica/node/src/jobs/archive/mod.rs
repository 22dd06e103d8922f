//! Archives the ledger (`docs/internals/formats/archive.md`).
//!
//! The member on duty stores closed segments as large bodies, and rewrites those that an erasure or the retention concerns
//! (`write.rs`). Every member then reads each new segment back, and drops its entries from the local files (`trim.rs`).
//! `loss.rs` writes segments without the entries whose loss an operator accepts.
//! `inherit.rs` copies the ledger of a group that is being removed.

pub(crate) mod inherit;
pub(crate) mod loss;
mod trim;
mod write;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::query;
use catalog::rows::{ArchiveRow, SegmentRow};
use store::log::LogError;
use store::state::StateError;
use types::OrderKey;
use types::state::{ReadError, StateRead};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::lifetime::Stopping;
use crate::host::pacing::Backoff;

const CHECK_EVERY: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

/// Why a step did not complete. It is tried again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("the segment was refused, because another was written meanwhile; run the command again")]
    Refused,
    #[error(
        "a member has not checked its ledger, and may hold a good copy; start or replace that member first; if the \
         damage prevents both, run `entangle cluster remove NAME --force`"
    )]
    Unchecked,
    #[error("the segment of {0} differs from this member's entries, which stay here")]
    Differs(String),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Stopping(#[from] Stopping),
}

pub(super) fn spawn(group: &Arc<Group>) {
    if group.host.config.ledger {
        let schedule = Schedule::every(CHECK_EVERY).cancellable();
        let new = |stage| Archiving { stage, failures: 0, retry: None };
        runner::start(group, "archive-write", schedule.on_duty(), move || new(Stage::Write(write::Writer::default())));
        runner::start(group, "archive-trim", schedule, move || new(Stage::Trim(0)));
    }
}

enum Stage {
    Write(write::Writer),
    /// With the index up to which this member has read the archive back.
    Trim(u64),
}

struct Archiving {
    stage: Stage,
    failures: u32,
    /// When to try again, and the totals at the failure. A new segment may remove the cause, so it ends the pause.
    retry: Option<(Instant, Option<ArchiveRow>)>,
}

impl Job for Archiving {
    async fn step(&mut self, group: &AtWork) -> Step {
        let totals = || query::archive(group.state.stored_owned().as_ref()).ok();
        if self.retry.as_ref().is_some_and(|(due, before)| Instant::now() < *due && totals() == *before) {
            return Ok(Next::NotDue);
        }
        let done = match &mut self.stage {
            Stage::Write(writer) => writer.step(group).await,
            Stage::Trim(verified) => trim::step(group, verified).await,
        };
        self.failures = if done.is_ok() { 0 } else { self.failures.saturating_add(1) };
        let pause = group.host.config.job_interval(RETRY.pause(self.failures));
        self.retry = done.is_err().then(|| (Instant::now() + pause, totals()));
        done.map(Next::at_once_if).map_err(|error| match error {
            ArchiveError::Write(error) => error.into(),
            _ => JobError::unless_outage(group, error),
        })
    }
}

/// Breaks with a segment that lacks an erasure after `after` and up to `upto`. Otherwise returns the last of those erasures.
pub(super) fn stale_segment(
    state: &dyn StateRead,
    after: OrderKey,
    upto: OrderKey,
) -> Result<ControlFlow<SegmentRow, OrderKey>, ReadError> {
    let (end, mut found) = (query::archive(state)?.end, Ok(ControlFlow::Continue(after)));
    let check = |order: OrderKey, entries: &[u64]| {
        let mut current = 0..0;
        for index in entries.iter().filter(|index| **index < end || types::archive::inherited_from(**index).is_some()) {
            if !current.contains(index)
                && let Some(row) = query::segment_of(state, *index)?
            {
                if row.segment.forgotten < order {
                    return Ok(ControlFlow::Break(row));
                }
                current = row.segment.entries();
            }
        }
        Ok(ControlFlow::Continue(order))
    };
    query::erasures(state, after, |erasure| {
        if erasure.order > upto {
            return ControlFlow::Break(());
        }
        found = check(erasure.order, &erasure.told.entries);
        if matches!(found, Ok(ControlFlow::Continue(_))) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    found
}
