//! Counts the objects of all buckets in a state without stored usage: that of an earlier release, a backup or another member.
//! Unfinished uploads are counted after every start.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use store::state::State as _;
use types::state::ReadError;

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::state::StateStore;
use crate::host::Host;
use crate::host::lifetime::blocking;
use crate::host::pacing::Backoff;
use crate::replica::usage::uploads::Uploads;
use crate::replica::usage::{Totals, Usage};

const CHECK_EVERY: Duration = Duration::from_millis(500);
const RETRY: Backoff = Backoff::fixed(Duration::from_secs(60));
/// Between two counts of uploads that are too many to follow.
const RECOUNT_EVERY: Duration = Duration::from_secs(600);

pub(super) fn spawn(group: &Arc<Group>) {
    let schedule = Schedule::every(CHECK_EVERY).at_start().retry(RETRY);
    runner::start(group, "usage", schedule, || Counting { uploads_counted_at: Instant::now() });
}

struct Counting {
    uploads_counted_at: Instant,
}

impl Job for Counting {
    async fn step(&mut self, group: &AtWork) -> Step {
        let meter = group.state.overlay.usage();
        if !meter.is_counted() {
            let group = group.clone();
            let counted = blocking(move || count(&group.host, &group.state)).await?;
            counted.map_err(|error| JobError::failed(format!("quotas are not enforced at this node: {error}")))?;
        }
        if !meter.uploads.is_counted()
            || (meter.uploads.is_partial() && self.uploads_counted_at.elapsed() >= RECOUNT_EVERY)
        {
            let group = group.clone();
            let counted = blocking(move || count_uploads(&group.host, &group.state)).await?;
            counted
                .map_err(|error| JobError::failed(format!("quotas ignore unfinished uploads at this node: {error}")))?;
            self.uploads_counted_at = Instant::now();
        }
        Ok(Next::Done)
    }
}

fn count_uploads(host: &Host, state: &StateStore) -> Result<(), ReadError> {
    let (meter, mut uploads) = (state.overlay.usage(), Uploads::default());
    let (round, snapshot) = {
        let _sealing = meter.sealing();
        (meter.uploads.begin_count(), state.stored().snapshot())
    };
    let counted = catalog::usage::uploads::each(snapshot.as_ref(), |bucket, upload, len| {
        uploads.add(bucket, upload, len);
        if host.advance().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    meter.uploads.finish_count(round, (counted.is_ok() && host.running().is_ok()).then_some(uploads));
    counted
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
