//! Completes rollbacks and detaches: settles every key that differs from the base, and then ends the base.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::history::{KeysPage, settle_candidates};
use catalog::query;
use catalog::rows::Base;
use placement::space::Class;
use types::history::Change;
use types::limits::INLINE_BODY_LEN_MAX;
use types::state::ReadError;
use types::{OrderKey, Outcome};

use super::Buckets;
use crate::error::{HistoryError, WriteError};
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::host::lifetime::blocking;
use crate::host::progress;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, JobError, Next, Step};

/// What settling a key may add to a data directory: a small body, and as much again for its compaction.
const KEY_LEN_ESTIMATE: u64 = 2 * INLINE_BODY_LEN_MAX as u64;
/// The members measure their free space within this time.
const MEASURED_WITHIN: Duration = Duration::from_millis(1500);
/// An allowance expires after this time, because clients use the same space.
const ALLOWANCE_AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Settling {
    buckets: Buckets,
    /// By the ID of a base, the key up to which everything is settled.
    cursors: BTreeMap<OrderKey, String>,
    /// The keys that may still be settled, and when the members' free space was asked for that.
    allowance: Option<(usize, Instant)>,
}

impl Job for Settling {
    /// Handles one page of each bucket, so that a large rollback does not delay a small one.
    async fn step(&mut self, group: &AtWork) -> Step {
        let buckets = self.buckets.current(&group.state)?.iter();
        let bases = buckets.filter_map(|(bucket, row)| Some((bucket, row.base().filter(|base| base.is_settling)?)));
        let bases: Vec<(&String, &Base)> = bases.collect();
        self.cursors.retain(|id, _| bases.iter().any(|(_, base)| base.id == *id));
        let mut has_more = false;
        for (bucket, base) in bases {
            progress::advance();
            if self.allowance.is_none_or(|(_, at)| at.elapsed() >= ALLOWANCE_AGE_MAX) {
                self.allowance = Some((Box::pin(keys_that_fit(group)).await?, Instant::now()));
            }
            let Some((keys_left, _)) = &mut self.allowance else { continue };
            let after = self.cursors.get(&base.id).cloned();
            if let Some(next) = settle_page(group, (bucket, base), after, keys_left).await? {
                self.cursors.insert(base.id, next);
                has_more = true;
            }
            if *keys_left == 0 {
                self.allowance = None;
                return Ok(Next::After(MEASURED_WITHIN));
            }
        }
        Ok(Next::at_once_if(has_more))
    }
}

/// How many keys fit into the data directory of every member that responds. Fails if none does.
async fn keys_that_fit(group: &Group) -> Result<usize, JobError> {
    let pulses = pulse::refresh(group).await;
    let reported = pulses.values().filter(|pulse| pulse.reports_space());
    let free_len = reported.map(|pulse| pulse.data_directory().free_for(Class::Move)).min().unwrap_or(0);
    match free_len.saturating_sub(group.state.overlay.len() as u64) / KEY_LEN_ESTIMATE {
        0 => Err(JobError::waiting(
            "a member keeps the rest of its data directory for clients; add space or delete objects",
        )
        .retry_after(MEASURED_WITHIN)),
        keys => Ok(usize::try_from(keys).unwrap_or(usize::MAX)),
    }
}

/// Settles up to `keys_left` keys of the page after a key, and ends the base if that was the last. Returns the key after which to continue.
async fn settle_page(
    group: &Arc<Group>,
    (bucket, base): (&str, &Base),
    after: Option<String>,
    keys_left: &mut usize,
) -> Result<Option<String>, HistoryError> {
    let (reader, name, expected) = (group.clone(), bucket.to_owned(), base.clone());
    let page = blocking(move || find(&reader, &name, &expected, after.as_deref())).await;
    let Some(KeysPage { mut keys, mut next }) = page.map_err(|_| WriteError::Stopping)?? else { return Ok(None) };
    if keys.len() > *keys_left {
        keys.truncate(*keys_left);
        next = keys.last().cloned();
    }
    *keys_left -= keys.len();
    // `Finish` trusts its proposer, so it must not follow a page that was refused.
    if !keys.is_empty() && !group.writes.settle(Change::Settle { source: base.source.clone(), keys }.of(bucket)).await?
    {
        return Ok(None);
    }
    if next.is_none() && group.writes.execute("", Change::Finish { base: base.id }.of(bucket)).await? == Outcome::Done {
        let what = if base.source == bucket { "a rollback has finished" } else { "a fork is detached" };
        tracing::info!(bucket, snapshot = base.snapshot, "{what}");
    }
    Ok(next)
}

/// `None` if the bucket no longer has this base.
fn find(group: &Group, bucket: &str, base: &Base, after: Option<&str>) -> Result<Option<KeysPage>, ReadError> {
    let view = group.state.view();
    let has_base = query::bucket(&view, bucket)?.is_some_and(|row| row.base().is_some_and(|found| found.id == base.id));
    has_base.then(|| settle_candidates(&view, bucket, base, after)).transpose()
}
