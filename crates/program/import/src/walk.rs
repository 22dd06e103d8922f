//! One pass over a bucket: pairs each key of the source with its state in the cluster, and runs a task for each pair.
//!
//! Memory holds one page of each side and a queue of [`QUEUED_MAX`] keys, however many objects there are.

use std::collections::VecDeque;
use std::sync::Arc;

use api::import::{KeyState, LOOKUP_KEYS_MAX};
use client::Error;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};

use crate::job::Job;
use crate::listing::{NULL, SourceKey};
use crate::store::{Fault, Transient as _, is_expired};
use crate::{Severity, cluster, plan};

/// Keys that wait for a task. The next page is listed while they last.
const QUEUED_MAX: usize = 1000;
/// The pass stops after this many keys in a row have failed in spite of retries.
const FAILURES_MAX: usize = 64;

/// The two sides of a key.
pub(crate) struct Pair {
    /// Without versions if the listing did not have the key.
    pub(crate) source: SourceKey,
    pub(crate) state: KeyState,
}

impl Pair {
    /// Whether the version `null` differs from its copy in the listed ETag alone. [`Self::refresh`] checks that ETag.
    pub(crate) fn has_doubtful_etag(&self) -> bool {
        let listed = self.source.versions.iter().find(|listed| listed.id == NULL);
        let copy = self.state.versions.iter().find(|version| version.source_version_id.as_deref() == Some(NULL));
        listed.zip(copy).is_some_and(|(listed, copy)| {
            listed.modified_ms == copy.modified_ms && plan::difference(listed, copy) == Some("ETag")
        })
    }

    /// Reads both sides again.
    pub(crate) async fn refresh(&mut self, job: &Job) -> Result<(), Fault> {
        self.state = cluster::state(job, &self.source.key).await?;
        self.source = job.listing().key(&self.state.key).await?;
        Ok(())
    }
}

/// Which keys a pass visits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    /// Those of the source.
    Listed,
    /// Also imported keys that the listing lacks. Some stores do not list in byte order, so such a key may still exist.
    ListedAndImported,
}

/// Runs `task` for every key, and returns how many failed; each of those has a finding. An error means that the pass is incomplete.
pub(crate) async fn walk<F>(job: &Arc<Job>, keys: Keys, task: fn(Arc<Job>, Pair) -> F) -> Result<u64, Fault>
where
    F: Future<Output = Result<(), Fault>> + Send + 'static,
{
    let (sender, mut queue) = mpsc::channel(QUEUED_MAX);
    // Dropping a set aborts its tasks.
    let (mut feeder, mut tasks) = (JoinSet::new(), JoinSet::new());
    feeder.spawn(feed(Arc::clone(job), keys, sender));
    let mut outcomes = Outcomes { job, failed: 0, in_a_row: 0 };
    while let Some(pair) = queue.recv().await {
        if tasks.len() >= job.import.options.parallel
            && let Some(ended) = tasks.join_next().await
        {
            outcomes.note(joined(ended))?;
        }
        let (key, work) = (pair.source.key.clone(), Box::pin(task(Arc::clone(job), pair)));
        tasks.spawn(async move { (key, work.await) });
    }
    while let Some(ended) = tasks.join_next().await {
        outcomes.note(joined(ended))?;
    }
    feeder.join_next().await.map_or(Ok(()), joined)?;
    Ok(outcomes.failed)
}

struct Outcomes<'a> {
    job: &'a Job,
    failed: u64,
    in_a_row: usize,
}

impl Outcomes<'_> {
    /// Reports a failed key. Returns the fault if a store is down, because every other key would wait for its retries too.
    fn note(&mut self, (key, result): (String, Result<(), Fault>)) -> Result<(), Fault> {
        let Err(fault) = result else {
            self.in_a_row = 0;
            return Ok(());
        };
        self.in_a_row += usize::from(fault.is_transient());
        let is_down = matches!(fault, Fault::Source(Error::Connect { .. }) | Fault::Target(Error::Connect { .. }));
        if is_down || matches!(&fault, Fault::Source(error) if is_expired(error)) || self.in_a_row >= FAILURES_MAX {
            return Err(fault);
        }
        self.failed += 1;
        let code = if matches!(fault, Fault::Damaged) { "damaged" } else { "object_failed" };
        self.job.report(Severity::Failed, code, &key, fault.to_string());
        Ok(())
    }
}

/// A task that is joined was never aborted, so it can only have panicked.
fn joined<T>(result: Result<T, JoinError>) -> T {
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

async fn feed(job: Arc<Job>, keys: Keys, queue: mpsc::Sender<Pair>) -> Result<(), Fault> {
    let mut listing = job.listing();
    let has_imported = keys == Keys::ListedAndImported && job.prepared.exists;
    let mut imported = Imported { page: VecDeque::new(), next: has_imported.then(String::new) };
    // Sending fails only when the pass has stopped, and this task is then aborted.
    while let Some(mut page) = listing.page().await? {
        let Some(last) = page.last() else { continue };
        while let Some(state) = imported.next_until(&job, Some(&last.key)).await? {
            if page.binary_search_by(|listed| listed.key.cmp(&state.key)).is_err() {
                let _ = queue.send(unlisted(state)).await;
            }
        }
        while !page.is_empty() {
            let names: Vec<String> = page.iter().take(LOOKUP_KEYS_MAX).map(|listed| listed.key.clone()).collect();
            let states = cluster::look_up(&job, names).await?;
            let rest = page.split_off(states.len());
            for (source, state) in std::mem::replace(&mut page, rest).into_iter().zip(states) {
                let _ = queue.send(Pair { source, state }).await;
            }
        }
    }
    while let Some(state) = imported.next_until(&job, None).await? {
        let _ = queue.send(unlisted(state)).await;
    }
    Ok(())
}

fn unlisted(state: KeyState) -> Pair {
    Pair { source: SourceKey { key: state.key.clone(), ..SourceKey::default() }, state }
}

/// The keys with imported versions, in byte order.
struct Imported {
    page: VecDeque<KeyState>,
    /// The key after which the next page starts.
    next: Option<String>,
}

impl Imported {
    /// The next key, unless it sorts after `last`.
    async fn next_until(&mut self, job: &Job, last: Option<&str>) -> Result<Option<KeyState>, Fault> {
        while self.page.is_empty()
            && let Some(after) = self.next.take()
        {
            let page = cluster::imported(&job.import.target, &job.bucket, &after).await?;
            (self.page, self.next) = (page.keys.into(), page.next);
        }
        Ok(self.page.pop_front_if(|state| last.is_none_or(|last| state.key.as_str() <= last)))
    }
}
