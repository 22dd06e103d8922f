//! Asks the other groups what they hold of the sharded buckets that have a quota and a shard here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use futures::future::join_all;
use tokio::time::timeout;
use types::GroupId;
use types::attributes::Quota;
use types::limits::BUCKETS_MAX;
use types::state::ReadError;

use crate::group::handle::Group;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, Next, Schedule, Step};
use crate::jobs::runner;
use crate::net::groups::{Call, Failure};
use crate::replica::gate::SharedGeneration;
use crate::replica::usage::Usage;

/// Time between two rounds, and the limit for one.
const INTERVAL: Duration = Duration::from_secs(2);

/// The buckets to ask each group about.
type Wanted = BTreeMap<GroupId, BTreeSet<String>>;
/// Objects and bytes of each bucket in a call.
type Figures = Vec<Option<(u64, u64)>>;

pub(super) fn spawn(group: &Arc<Group>) {
    runner::start(group, "group-usage", Schedule::every(INTERVAL).fixed_rate().cancellable(), UsagePolls::default);
}

#[derive(Default)]
struct UsagePolls {
    wanted: Wanted,
    read_at: Option<SharedGeneration>,
}

impl Job for UsagePolls {
    async fn step(&mut self, group: &AtWork) -> Step {
        let generation = Some(group.state.overlay.shared_generation());
        if self.read_at != generation {
            let wanted = find_wanted(group)?;
            group.cluster.shards.retain(|bucket, of| wanted.get(&of).is_some_and(|buckets| buckets.contains(bucket)));
            *self = Self { wanted, read_at: generation };
        }
        let mut calls = Vec::new();
        for (other, buckets) in &self.wanted {
            calls.push(timeout(INTERVAL, ask(group, *other, buckets)));
        }
        join_all(calls).await;
        Ok(Next::Done)
    }
}

fn find_wanted(group: &Group) -> Result<Wanted, ReadError> {
    let (own, mut wanted) = (group.identity.group, Wanted::new());
    for (name, row) in group.state.read(|rows| query::buckets(rows))? {
        let Some(route) = row.route().filter(|route| route.has(own) && row.quota != Quota::default()) else { continue };
        for other in route.groups().into_iter().filter(|other| *other != own) {
            wanted.entry(other).or_default().insert(name.clone());
        }
    }
    Ok(wanted)
}

async fn ask(group: &Group, other: GroupId, buckets: &BTreeSet<String>) {
    let call = Call::Usage(buckets.iter().cloned().collect());
    let Ok(figures) = group.cluster.call::<Figures>(other, &call, INTERVAL).await else { return };
    for (bucket, figure) in buckets.iter().zip(figures) {
        if let Some((objects, bytes)) = figure {
            group.cluster.shards.set(bucket, other, Usage { objects, bytes });
        }
    }
}

pub(super) fn serve(group: &Group, buckets: &[String]) -> Result<Figures, Failure> {
    // A member that is catching up would report too little.
    group.readiness.check().map_err(Failure::declined)?;
    let of = |bucket: &String| {
        let (usage, upload_len) = (group.cluster.usage(bucket)?, group.state.overlay.usage().uploads.of(bucket)?);
        Some((usage.objects, usage.bytes.saturating_add(upload_len)))
    };
    Ok(buckets.iter().take(BUCKETS_MAX).map(of).collect())
}
