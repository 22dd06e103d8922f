//! Runs a sender for each target while this member is the one that sends, and removes the rules that no target needs any more.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use catalog::notify;
use node::{BucketCache, Kept, Node};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use types::notify::Notify;
use types::state::{ReadError, StateRead};
use types::{OrderKey, Timestamp};

use crate::sender::{self, Shared};

/// How often the targets are read, and whether this member is the one that sends.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often replaced rules are looked for.
const PRUNE_INTERVAL: Duration = Duration::from_secs(2);
/// Buckets that are pruned in one round. Each takes a command on all slots, which delays other writes.
const PRUNED_MAX: usize = 8;
/// Bytes of each of the two caches of rules.
const RULES_CACHE_LEN_MAX: usize = 8 * 1024 * 1024;

/// Delivers the cluster's events whenever that is this member's turn. It never returns; drop it to stop.
#[boxed]
pub async fn dispatch(node: Node) {
    let (replaced, last_replacement) = watch::channel(Timestamp::ZERO);
    let rules = BucketCache::new(RULES_CACHE_LEN_MAX.min(node.memory().plan().rules_len));
    let shared = Arc::new(Shared { node: node.clone(), rules, last_replacement });
    tokio::join!(
        node.run_job("event-targets", move |_| supervise(Arc::clone(&shared))),
        node.run_job("event-prune", move |node| prune(node, replaced.clone())),
    );
}

async fn supervise(shared: Arc<Shared>) {
    let node = &shared.node;
    let mut senders: HashMap<OrderKey, AbortOnDropHandle<()>> = HashMap::new();
    loop {
        node::clock::poll_pause(POLL_INTERVAL).await;
        let targets = if node.is_sender_of_events() { node.targets() } else { Ok(Vec::new()) };
        let Ok(targets) = targets.inspect_err(|error| node.job_failed(error)) else { continue };
        // Replacing a target changes its order key, and so restarts its sender.
        senders.retain(|order, task| !task.is_finished() && targets.iter().any(|(row, _)| row.order == *order));
        for (row, _) in targets {
            let for_sender = Arc::clone(&shared);
            let send = move |_| sender::run(Arc::clone(&for_sender), row.target.clone());
            let start = || AbortOnDropHandle::new(tokio::spawn(node.run_job("event-send", send)));
            senders.entry(row.order).or_insert_with(start);
        }
        node.job_succeeded();
    }
}

/// The buckets that keep replaced rules, and when the last of those was replaced.
#[derive(Default)]
struct Replaced {
    buckets: Vec<String>,
    last: Timestamp,
}

impl Kept for Replaced {
    fn held_len(&self) -> usize {
        self.buckets.iter().map(|bucket| size_of::<String>() + bucket.len()).sum()
    }
}

async fn prune(node: Node, last_replacement: watch::Sender<Timestamp>) {
    let cache = Arc::new(BucketCache::new(RULES_CACHE_LEN_MAX));
    loop {
        sleep(PRUNE_INTERVAL).await;
        if !node.is_sender_of_events() {
            node.job_succeeded();
            continue;
        }
        let (reader, cache) = (node.clone(), Arc::clone(&cache));
        let found = tokio::task::spawn_blocking(move || find_obsolete(&reader, &cache)).await;
        let Ok(found) = found.inspect_err(|error| node.job_failed(error)) else { continue };
        let Ok((last, buckets)) = found.inspect_err(|error| node.job_failed(error)) else { continue };
        node.job_succeeded();
        last_replacement.send_replace(last);
        for bucket in buckets {
            if let Err(error) = Box::pin(node.notify("", Notify::Prune(bucket))).await {
                node.job_write_failed(error);
                break;
            }
        }
    }
}

/// The time of the last replacement of rules, and buckets with rules that no target needs.
fn find_obsolete(node: &Node, cache: &BucketCache<Replaced>) -> Result<(Timestamp, Vec<String>), ReadError> {
    let read = |rows: &dyn StateRead| {
        let mut replaced = Replaced::default();
        notify::each_rules(rows, |bucket, row| {
            if let [_, .., (order, _)] = &row.0[..] {
                replaced.last = replaced.last.max(order.timestamp);
                replaced.buckets.push(bucket);
            }
        })?;
        Ok(Some(replaced))
    };
    // Under a name that no bucket has, the cache keeps the result until any shared row changes.
    let replaced = node.of_bucket(cache, "", read)?.unwrap_or_default();
    let mut buckets = Vec::new();
    if !replaced.buckets.is_empty() {
        let view = node.read();
        for bucket in &replaced.buckets {
            if buckets.len() < PRUNED_MAX && notify::obsolete(&view, &notify::rules(&view, bucket)?)? > 0 {
                buckets.push(bucket.clone());
            }
        }
    }
    Ok((replaced.last, buckets))
}
