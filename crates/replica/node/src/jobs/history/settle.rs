//! Completes rollbacks and detaches: settles every key that differs from the base, and then ends the base.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::history::{KeysPage, settle_candidates};
use catalog::query;
use catalog::rows::Base;
use types::history::Change;
use types::state::ReadError;
use types::{OrderKey, Outcome};

use super::Buckets;
use crate::error::{HistoryError, WriteError};
use crate::group::handle::Group;
use crate::host::lifetime::blocking;
use crate::host::progress;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, Next, Step};

#[derive(Default)]
pub(super) struct Settling {
    buckets: Buckets,
    /// By the ID of a base, the key up to which everything is settled.
    cursors: BTreeMap<OrderKey, String>,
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
            if let Some(next) = settle_page(group, bucket, base, self.cursors.get(&base.id).cloned()).await? {
                self.cursors.insert(base.id, next);
                has_more = true;
            }
        }
        Ok(Next::at_once_if(has_more))
    }
}

/// Settles the page after a key, and ends the base if that was the last. Returns the key after which to continue.
async fn settle_page(
    group: &Arc<Group>,
    bucket: &str,
    base: &Base,
    after: Option<String>,
) -> Result<Option<String>, HistoryError> {
    let (reader, name, expected) = (group.clone(), bucket.to_owned(), base.clone());
    let page = blocking(move || find(&reader, &name, &expected, after.as_deref())).await;
    let Some(KeysPage { keys, next }) = page.map_err(|_| WriteError::Stopping)?? else { return Ok(None) };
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
