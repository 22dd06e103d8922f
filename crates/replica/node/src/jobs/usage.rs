//! Counts the objects of all buckets in a state without stored usage: that of an earlier release, a backup or another member.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use store::state::State as _;
use types::state::ReadError;

use super::job::{JobError, Next, Schedule};
use super::runner;
use crate::group::handle::Group;
use crate::group::state::StateStore;
use crate::host::Host;
use crate::host::lifetime::blocking;
use crate::host::pacing::Backoff;
use crate::replica::usage::{Totals, Usage};

const CHECK_EVERY: Duration = Duration::from_millis(500);
const RETRY: Backoff = Backoff::fixed(Duration::from_secs(60));

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "usage", Schedule::every(CHECK_EVERY).at_start().retry(RETRY), |group| async move {
        if !group.state.overlay.usage().is_counted() {
            let counted = blocking(move || count(&group.host, &group.state)).await?;
            counted.map_err(|error| JobError::failed(format!("quotas are not enforced at this node: {error}")))?;
        }
        Ok(Next::Done)
    });
}

fn count(host: &Host, state: &StateStore) -> Result<(), ReadError> {
    let meter = state.overlay.usage();
    let (round, snapshot) = meter.begin_count(|| state.stored().snapshot());
    let (mut totals, mut retained) = (Totals::default(), Totals::default());
    let add = |totals: &mut Totals, bucket: &str, bytes| {
        totals.add(bucket, Usage { objects: 1, bytes });
        if host.advance().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    catalog::usage::each(snapshot.as_ref(), |bucket, bytes| add(&mut totals, bucket, bytes))?;
    catalog::usage::each_retained(snapshot.as_ref(), |bucket, bytes| add(&mut retained, bucket, bytes))?;
    if host.running().is_ok() {
        meter.finish_count(round, &totals, &retained);
    }
    Ok(())
}
