//! Runs a sender for each bucket and target, while this member is on duty.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use catalog::replication::{self, Pair};
use catalog::{notify, query};
use node::{BucketCache, Kept, Node};
use tokio_util::task::AbortOnDropHandle;
use types::OrderKey;
use types::state::{ReadError, StateRead};

use crate::sender::{self, Assignment};
use crate::source::Budget;
use crate::store::Store;

/// How often the rules are read, and whether this member is on duty.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Copies buckets to their targets whenever that is this member's turn. It never returns; drop it to stop.
#[boxed]
pub async fn dispatch(node: Node) {
    node.run_job("replication", supervise).await;
}

/// By bucket and target. The limits of targets and of their buckets bound the size.
#[derive(Default)]
struct Assignments(HashMap<(String, String), Assignment>);

impl Kept for Assignments {
    fn held_len(&self) -> usize {
        0
    }
}

/// What the senders of one target share.
type Shared = (Result<Arc<Store>, String>, Arc<Budget>);

async fn supervise(node: Node) {
    let cache = BucketCache::new(usize::MAX);
    let mut senders: HashMap<(String, String), (Assignment, AbortOnDropHandle<()>)> = HashMap::new();
    // By the command that defined the target, so that new settings get new connections.
    let mut stores: HashMap<OrderKey, Shared> = HashMap::new();
    loop {
        node::clock::poll_pause(POLL_INTERVAL).await;
        // Under a name that no bucket has, the cache keeps the result until any shared row changes.
        let read = if node.is_sender_of_events() { node.of_bucket(&cache, "", assignments) } else { Ok(None) };
        let Ok(read) = read.inspect_err(|error| node.job_failed(error)) else { continue };
        let wanted = read.unwrap_or_default();
        senders.retain(|names, (assignment, task)| !task.is_finished() && wanted.0.get(names) == Some(assignment));
        stores.retain(|defined, _| wanted.0.values().any(|assignment| assignment.pair.defined == *defined));
        for (names, assignment) in &wanted.0 {
            if senders.contains_key(names) {
                continue;
            }
            let Pair { target, defined, .. } = &assignment.pair;
            let open = || (Store::open(&node, target), Budget::of(&node));
            let (own, (store, budget)) = (assignment.clone(), stores.entry(*defined).or_insert_with(open).clone());
            let send = move |node| sender::run(node, own.clone(), store.clone(), Arc::clone(&budget));
            let task = AbortOnDropHandle::new(tokio::spawn(node.run_job("replication-send", send)));
            senders.insert(names.clone(), (assignment.clone(), task));
        }
        node.job_succeeded();
    }
}

fn assignments(rows: &dyn StateRead) -> Result<Option<Assignments>, ReadError> {
    let mut found = HashMap::new();
    for target in notify::targets(rows)?.into_iter().map(|row| row.target).filter(|target| target.store.is_some()) {
        for bucket in &target.buckets {
            let Some(row) = query::bucket(rows, bucket)? else { continue };
            let rules = replication::configuration(&row)?;
            if rules.targets().contains(&target.name.as_str())
                && let Some(pair) = Pair::read(rows, bucket, &row, &target.name)?.filter(Pair::has_keys)
            {
                found.insert((bucket.clone(), target.name.clone()), Assignment { pair, rules });
            }
        }
    }
    Ok(Some(Assignments(found)))
}
