//! What operators look up: ledger entries by bucket, principal and time, and the usage of buckets.

use std::ops::ControlFlow;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use ledger::Entry;
use ledger::side::{PRINCIPAL_LEN_MAX, Readable, SideRecord, names, opens};
use store::log::LogFiles;
use types::fact::FactKind;
use types::identity::ROLE_PREFIX;
use types::{OrderKey, Timestamp};

use super::Node;
use crate::error::ProofError;
use crate::group::ledger::lookup::{entry_at, first_at, unreadable};
use crate::replica::log::Files;
use crate::replica::usage::Usage;

/// Entries that one page searches, whether they match or not.
const SEARCHED_MAX: u64 = 100_000;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Which ledger entries to list.
#[derive(Clone, Debug, Default)]
pub struct LogQuery {
    /// Only those of this bucket.
    pub bucket: Option<String>,
    /// Only those whose object key starts with this.
    pub prefix: String,
    /// Only those of this principal. `role/NAME` includes all subjects of the role, and a key includes the roles that it assumed.
    pub principal: Option<String>,
    /// From this time on, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// Before this time.
    pub until_ms: Option<u64>,
    /// From this index on.
    pub from: u64,
    /// Entries in the page, at most.
    pub limit: usize,
}

/// Matching entries, oldest first. Erased entries match nothing.
#[derive(Debug, Default)]
pub struct LogPage {
    /// The index, the entry and its side record.
    pub entries: Vec<(u64, Entry, Readable)>,
    /// Where to continue, if the search has not reached the end. The page may then be empty.
    pub next: Option<u64>,
}

impl Node {
    /// The usage of a bucket in this node's stored state; `None` while the node counts, after a start or a snapshot.
    #[must_use]
    pub fn usage(&self, bucket: &str) -> Option<Usage> {
        self.group().cluster.usage(bucket)
    }

    /// The bytes of a bucket's unfinished multipart uploads in this group; `None` while the node counts them.
    #[must_use]
    pub fn upload_len(&self, bucket: &str) -> Option<u64> {
        self.group().state.overlay.usage().uploads.of(bucket)
    }

    /// Waits until the ledger and the usage of buckets have the writes that this node has executed. Gives up after a second,
    /// so that a node without a quorum can still show what it has.
    #[boxed]
    pub async fn catch_up_ledger(&self) {
        let group = self.group();
        if group.host.config.ledger {
            let signed = group.ledger.wait_signed(group.state.overlay.newest_timestamp());
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, signed).await;
        }
    }

    /// Waits in the same way until a quorum has signed a checkpoint with those writes.
    #[boxed]
    pub async fn catch_up_checkpoint(&self) {
        let group = self.group();
        if group.host.config.ledger {
            // A member that has just started has executed nothing, and has no checkpoint until its peers' signatures arrive.
            let timestamp = group.state.overlay.newest_timestamp().max(Timestamp(1));
            let order = OrderKey { timestamp, ..OrderKey::default() };
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, group.ledger.wait_included(order)).await;
        }
    }

    /// Searches the ledger. Blocks.
    pub fn search_log(&self, query: &LogQuery) -> Result<LogPage, ProofError> {
        search(&self.group().ledger.log, self.group().ledger.head().size, query)
    }
}

pub(super) fn search(log: &LogFiles, size: u64, query: &LogQuery) -> Result<LogPage, ProofError> {
    let start = query.since_ms.map_or(Ok(0), |ms| first_at(log, 0..size, ms))?.max(query.from).min(size);
    let end = query.until_ms.map_or(Ok(size), |ms| first_at(log, start..size, ms))?;
    let (mut entries, mut failed, mut stop) = (Vec::new(), None, end.min(start + SEARCHED_MAX));
    let visited = Files(log).visit_sides(start..stop, &mut |index, side| {
        match matching(log, query, index, side) {
            Ok(found) => entries.extend(found),
            Err(error) => failed = Some(error),
        }
        if failed.is_none() && entries.len() < query.limit {
            return ControlFlow::Continue(());
        }
        stop = index + 1;
        ControlFlow::Break(())
    });
    visited.map_err(unreadable)?;
    failed.map_or(Ok(LogPage { entries, next: (stop < end).then_some(stop) }), Err)
}

fn matching(
    log: &LogFiles,
    query: &LogQuery,
    index: u64,
    side: &[u8],
) -> Result<Option<(u64, Entry, Readable)>, ProofError> {
    let Some((bucket, key)) = names(side).map_err(unreadable)? else { return Ok(None) };
    if query.bucket.as_ref().is_some_and(|wanted| wanted != bucket) || !key.starts_with(&query.prefix) {
        return Ok(None);
    }
    let entry = entry_at(log, index)?;
    if matches!(entry.kind, FactKind::Block | FactKind::Barrier) {
        return Ok(None);
    }
    let readable = opens(&entry, &SideRecord::from_bytes(side).map_err(unreadable)?).map_err(unreadable)?.readable;
    let is_wanted = |readable: &Readable| {
        query.principal.as_ref().is_none_or(|wanted| acts_for(&readable.detail.principal, wanted))
    };
    Ok(readable.filter(is_wanted).map(|readable| (index, entry, readable)))
}

/// Whether `principal` is `wanted` or one of its sessions. A key that assumes a role appears as `role/NAME/KEY/SESSION`.
fn acts_for(principal: &str, wanted: &str) -> bool {
    // The ledger keeps only the start of a long principal, which may end inside the wanted name.
    let start = principal.rsplit_once('…').filter(|_| principal.len() > PRINCIPAL_LEN_MAX).map(|(start, _)| start);
    let principal = start.unwrap_or(principal);
    let is_below = |name: &str| {
        name.strip_prefix(wanted).is_some_and(|rest| rest.starts_with('/'))
            || (start.is_some() && wanted.starts_with(name))
    };
    let subject = principal.strip_prefix(ROLE_PREFIX).and_then(|rest| rest.split_once('/'));
    principal == wanted || is_below(principal) || subject.is_some_and(|(_, subject)| is_below(subject))
}
