//! Counts the objects of all buckets in a state without stored usage: that of an earlier release, a backup or another member.

use std::ops::ControlFlow;
use std::time::Duration;

use store::state::State as _;
use types::state::ReadError;

use super::background::Background;
use crate::group::handle::Group;
use crate::host::clock::poll_pause;
use crate::replica::usage::{Totals, Usage};

const CHECK_EVERY: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(60);

pub(super) async fn run(background: Background) {
    while let Some(group) = background.begin() {
        let mut pause = CHECK_EVERY;
        if group.state.overlay.usage().is_counted() {
            drop(group);
        } else if let Ok(Err(error)) = tokio::task::spawn_blocking(move || count(&group)).await {
            tracing::warn!(%error, "the usage of buckets could not be counted; quotas are not enforced at this node");
            pause = RETRY_AFTER;
        }
        poll_pause(pause).await;
    }
}

fn count(group: &Group) -> Result<(), ReadError> {
    let meter = group.state.overlay.usage();
    let (round, snapshot) = meter.begin_count(|| group.state.stored().snapshot());
    let (mut totals, mut retained) = (Totals::default(), Totals::default());
    let add = |totals: &mut Totals, bucket: &str, bytes| {
        totals.add(bucket, Usage { objects: 1, bytes });
        if group.host.running().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    catalog::usage::each(snapshot.as_ref(), |bucket, bytes| add(&mut totals, bucket, bytes))?;
    catalog::usage::each_retained(snapshot.as_ref(), |bucket, bytes| add(&mut retained, bucket, bytes))?;
    if group.host.running().is_ok() {
        meter.finish_count(round, &totals, &retained);
    }
    Ok(())
}
