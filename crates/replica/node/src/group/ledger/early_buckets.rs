//! The buckets whose objects the root's ledger names from before the first group was added.
//!
//! The catalog records the former owners of a bucket's name only from then on. That part of the ledger does not grow, so a
//! process searches it once, when an erasure first needs it.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use ledger::side::names;
use types::Timestamp;

use super::Ledger;
use super::lookup::{first_at, unreadable};
use crate::error::{ProofError, WriteError};
use crate::host::lifetime::blocking;
use crate::replica::log::Files;

/// With more names than this, every name counts as one of them.
const NAMES_MAX: usize = 100_000;
/// How long a request waits for the search, which continues without it.
const SEARCH_WAIT: Duration = Duration::from_secs(3);

/// The names, once they are found. A running search holds the lock.
pub(super) type EarlyBuckets = Arc<tokio::sync::Mutex<Option<HashSet<String>>>>;

impl Ledger {
    /// Whether an entry up to `first_group`, the time at which the first group was added, may name an object of `bucket`.
    pub(crate) async fn has_early_bucket(
        self: &Arc<Self>,
        bucket: &str,
        first_group: Timestamp,
    ) -> Result<bool, WriteError> {
        let unfinished =
            || WriteError::NotReady("it is searching its ledger for earlier buckets of this name".to_owned());
        if self.head().cut < first_group {
            return Err(unfinished());
        }
        let (ledger, bucket) = (Arc::clone(self), bucket.to_owned());
        let lookup = async {
            let mut found = Arc::clone(&self.early_buckets).lock_owned().await;
            blocking(move || {
                let buckets = found.take().map_or_else(|| search(&ledger, first_group), Ok)?;
                let buckets = found.insert(buckets);
                Ok::<_, ProofError>(buckets.len() > NAMES_MAX || buckets.contains(&bucket))
            })
            .await
        };
        let result = tokio::time::timeout(SEARCH_WAIT, lookup).await.map_err(|_| unfinished())?;
        result.map_err(|_| WriteError::Stopping)?.map_err(|error| WriteError::NotReady(error.to_string()))
    }
}

fn search(ledger: &Ledger, until: Timestamp) -> Result<HashSet<String>, ProofError> {
    let end = first_at(&ledger.log, 0..ledger.head().size, until.unix_ms() + 1)?;
    let (mut buckets, mut failure) = (HashSet::<String>::new(), None);
    let visited = Files(&ledger.log).visit_sides(0..end, &mut |_, side| {
        match ledger.host.running().map_err(unreadable).and_then(|()| names(side).map_err(unreadable)) {
            Ok(Some((bucket, key))) if !key.is_empty() && !buckets.contains(bucket) => {
                buckets.insert(bucket.to_owned());
            }
            Ok(_) => {}
            Err(error) => failure = Some(error),
        }
        if failure.is_some() || buckets.len() > NAMES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    visited.map_err(unreadable)?;
    failure.map_or(Ok(buckets), Err)
}
