//! Completes rollbacks and detaches: settles every key that differs from the base, and then ends the base.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::history::{KeysPage, removals_free_space, settle_candidates, settle_lens};
use catalog::query;
use catalog::rows::Base;
use placement::space::Class;
use types::history::Change;
use types::state::ReadError;
use types::{OrderKey, Outcome};

use super::Buckets;
use crate::error::HistoryError;
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::group::write::settle::COPIES_ON_DISK;
use crate::host::lifetime::blocking;
use crate::host::progress;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, JobError, Next, Step};

/// The members measure their free space within this time.
const MEASURED_WITHIN: Duration = Duration::from_millis(1500);
/// An allowance expires after this time, because clients use the same space.
const ALLOWANCE_AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Settling {
    buckets: Buckets,
    /// By the ID of a base, the key up to which everything is settled.
    cursors: BTreeMap<OrderKey, String>,
    /// The bytes that may still be copied, and when the members' free space was asked for that.
    allowance: Option<(u64, Instant)>,
    /// By the ID of a base that lacks space, the key up to which its removals are done. `None` once all are.
    removed: BTreeMap<OrderKey, Option<String>>,
}

impl Job for Settling {
    /// Handles one page of each bucket, so that a large rollback does not delay a small one.
    async fn step(&mut self, group: &AtWork) -> Step {
        let buckets = self.buckets.current(&group.state)?.iter();
        let bases = buckets.filter_map(|(bucket, row)| {
            Some((bucket, row.base().filter(|base| base.is_settling)?, removals_free_space(row)))
        });
        let bases: Vec<(&String, &Base, bool)> = bases.collect();
        self.cursors.retain(|id, _| bases.iter().any(|(_, base, _)| base.id == *id));
        self.removed.retain(|id, _| bases.iter().any(|(_, base, frees)| base.id == *id && *frees));
        let (mut has_more, mut is_short, mut has_settled, mut is_removing) = (false, false, false, false);
        for (bucket, base, frees) in bases {
            progress::advance();
            let after = self.cursors.get(&base.id).cloned();
            let Some((mut page, lens)) = find(group, bucket, base, after.clone()).await? else { continue };
            let needs_space = lens.iter().any(|len| *len > 0);
            if needs_space && self.allowance.is_none_or(|(_, at)| at.elapsed() >= ALLOWANCE_AGE_MAX) {
                self.allowance = Some((Box::pin(len_that_fits(group)).await, Instant::now()));
            }
            let fitting = match &mut self.allowance {
                Some((left_len, _)) => take_fitting(left_len, &lens),
                None => lens.len(),
            };
            if fitting < page.keys.len() {
                is_short = true;
                let removed = self.removed.get(&base.id);
                if frees && removed.is_none_or(Option::is_some) {
                    let next = remove_page(group, bucket, base, removed.cloned().unwrap_or(after)).await?;
                    is_removing |= next.is_some();
                    self.removed.insert(base.id, next);
                }
                page.keys.truncate(fitting);
                let Some(last) = page.keys.last().cloned() else { continue };
                page.next = Some(last);
            }
            has_settled = true;
            if let Some(next) = settle_page(group, bucket, base, page).await? {
                self.cursors.insert(base.id, next);
                has_more = true;
            }
        }
        if !is_short {
            return Ok(Next::at_once_if(has_more));
        }
        if is_removing && !has_settled {
            return Ok(Next::AT_ONCE);
        }
        self.allowance = None;
        if has_settled {
            return Ok(Next::After(MEASURED_WITHIN));
        }
        let reason = "a member keeps the rest of its data directory for clients; add space or delete objects";
        Err(JobError::waiting(reason).retry_after(MEASURED_WITHIN))
    }
}

/// The bytes of copies that fit into the data directory of every member that responds.
async fn len_that_fits(group: &Group) -> u64 {
    let pulses = pulse::refresh(group).await;
    let reported = pulses.values().filter(|pulse| pulse.reports_space());
    let free_len = reported.map(|pulse| pulse.data_directory().free_for(Class::Move)).min().unwrap_or(0);
    free_len.saturating_sub(group.state.overlay.len() as u64) / COPIES_ON_DISK
}

/// Subtracts the first lengths, as long as they fit. Returns their number.
fn take_fitting(left_len: &mut u64, lens: &[u64]) -> usize {
    for (count, len) in lens.iter().enumerate() {
        let Some(rest) = left_len.checked_sub(*len) else { return count };
        *left_len = rest;
    }
    lens.len()
}

/// Settles a page, and ends the base if that was the last. Returns the key after which to continue.
async fn settle_page(
    group: &Arc<Group>,
    bucket: &str,
    base: &Base,
    page: KeysPage,
) -> Result<Option<String>, HistoryError> {
    let KeysPage { keys, next } = page;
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

/// Settles the keys of a page that need no space, so that a key which waits for space does not hold up those that free it.
/// Returns the key after which to continue.
async fn remove_page(
    group: &Arc<Group>,
    bucket: &str,
    base: &Base,
    after: Option<String>,
) -> Result<Option<String>, JobError> {
    let Some((page, lens)) = find(group, bucket, base, after).await? else { return Ok(None) };
    let keys: Vec<String> = page.keys.into_iter().zip(lens).filter(|(_, len)| *len == 0).map(|(key, _)| key).collect();
    if !keys.is_empty() {
        group.writes.settle(Change::Settle { source: base.source.clone(), keys }.of(bucket)).await?;
    }
    Ok(page.next)
}

/// The page after a key, and what settling each of its keys adds. `None` if the bucket no longer has this base.
async fn find(
    group: &Arc<Group>,
    bucket: &str,
    base: &Base,
    after: Option<String>,
) -> Result<Option<(KeysPage, Vec<u64>)>, JobError> {
    let (group, bucket, base) = (Arc::clone(group), bucket.to_owned(), base.clone());
    Ok(blocking(move || read_page(&group, &bucket, &base, after.as_deref())).await??)
}

fn read_page(
    group: &Group,
    bucket: &str,
    base: &Base,
    after: Option<&str>,
) -> Result<Option<(KeysPage, Vec<u64>)>, ReadError> {
    let view = group.state.view();
    if query::bucket(&view, bucket)?.is_none_or(|row| row.base().is_none_or(|found| found.id != base.id)) {
        return Ok(None);
    }
    let page = settle_candidates(&view, bucket, base, after)?;
    let lens = settle_lens(&view, bucket, &page.keys, group.state.shared_len_min())?;
    Ok(Some((page, lens)))
}
