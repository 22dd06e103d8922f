//! Archives the ledger (`docs/formats/archive.md`).
//!
//! The member on duty stores closed segments as large bodies, and rewrites those that an erasure or the retention concerns
//! (`write.rs`). Every member then reads each new segment back, and drops its entries from the local files (`trim.rs`).
//! `loss.rs` writes segments without the entries whose loss an operator accepts.

pub(crate) mod loss;
mod trim;
mod write;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::query;
use catalog::rows::SegmentRow;
use store::log::LogError;
use store::state::StateError;
use types::OrderKey;
use types::state::{ReadError, StateRead};

use super::background::Background;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::clock::poll_pause;
use crate::host::lifetime::Stopping;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure doubles up to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// Why a step did not complete. It is tried again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("the segment was refused, because another was written meanwhile; run the command again")]
    Refused,
    #[error("a member has not checked its ledger, and may hold a good copy; start or replace that member first")]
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
        tokio::spawn(repeat(Background::of(group), Step::Write(write::Writer::default())));
        tokio::spawn(repeat(Background::of(group), Step::Trim(0)));
    }
}

enum Step {
    Write(write::Writer),
    /// With the index up to which this member has read the archive back.
    Trim(u64),
}

async fn repeat(background: Background, mut step: Step) -> Option<()> {
    let mut pause = CHECK_EVERY;
    loop {
        pause_unless_changed(&background, pause).await?;
        let group = background.begin()?;
        let work = async {
            match &mut step {
                Step::Write(writer) => writer.step(&group).await,
                Step::Trim(verified) => trim::step(&group, verified).await,
            }
        };
        pause = match group.host.lifetime.unless_stopped(Box::pin(work)).await.ok()? {
            Ok(true) => Duration::ZERO,
            Ok(false) => CHECK_EVERY,
            Err(error) => {
                group.host.running().ok()?;
                tracing::warn!(%error, "the ledger was not archived; trying again");
                (pause * 2).clamp(CHECK_EVERY, RETRY_AFTER_MAX)
            }
        };
    }
}

/// A new segment may remove the cause of a failure, so it ends a long pause.
async fn pause_unless_changed(background: &Background, pause: Duration) -> Option<()> {
    if pause <= CHECK_EVERY {
        poll_pause(pause).await;
        return Some(());
    }
    let totals = || background.begin().map(|group| query::archive(group.state.stored_owned().as_ref()).ok());
    let (before, began) = (totals()?, Instant::now());
    while began.elapsed() < pause && totals()? == before {
        poll_pause(CHECK_EVERY).await;
    }
    Some(())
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
        for index in entries.iter().filter(|index| **index < end) {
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
