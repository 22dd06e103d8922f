//! Finds and tries the KMS keys that stored versions need, whether or not they are still registered.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::usage::keys::{self, Need, Needs, ServiceKey};
use futures::future::join_all;
use store::state::State as _;
use types::ReplicaId;
use types::kms::Envelope;
use types::state::ReadError;
use types::versions::LOGIC_WITH_NEEDED_KEYS;

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::key_sweep::Sweeps;
use super::{kms_keys, runner};
use crate::group::handle::Group;
use crate::host::data_keys::{BACKGROUND_CALLS_MAX, check_interval};
use crate::host::lifetime::blocking;
use crate::host::needed_keys::NeededKey;
use crate::host::pacing::Backoff;
use crate::net::requests::Request;
use crate::net::survey::KeyTrial;

const COUNTS: Schedule = Schedule::every(Duration::from_millis(500)).at_start().retry(RETRY);
const CHECKS: Schedule = Schedule::every(Duration::from_secs(1)).at_start().cancellable().unscaled();
const RETRY: Backoff = Backoff::fixed(Duration::from_secs(60));
/// The pause before a repeated count, as a multiple of the time that the last one took.
const RECOUNT_PAUSE: u32 = 100;
/// How long a member waits for the key service in a trial, and how long the asker waits for that member.
const TRIAL_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(6), Duration::from_secs(8));
/// Envelopes of one trial.
const TRIED_MAX: usize = 2;

pub(super) fn spawn(group: &Arc<Group>) {
    runner::start(group, "kms-count", COUNTS, || Counts { paused_until: Instant::now(), sweeps: Sweeps::default() });
    runner::repeat(group, "kms-check-needed", CHECKS, |group| async move {
        let keys = list(&group);
        let due = group.host.needed_keys.due(keys.as_deref());
        let checks: Vec<_> = due.iter().take(BACKGROUND_CALLS_MAX).map(|key| check(&group, key)).collect();
        join_all(checks).await;
        Ok(Next::at_once_if(!due.is_empty()))
    });
}

/// The needed keys of this group; `None` while the node counts.
pub(crate) fn list(group: &Group) -> Option<Vec<NeededKey>> {
    group.state.overlay.usage().keys.read(|needs| group.host.needed_keys.list(needs))
}

/// The keys that these buckets need; `None` while the node counts.
pub(crate) fn of_buckets<'a>(group: &Group, buckets: impl Iterator<Item = &'a str>) -> Option<Vec<(ServiceKey, Need)>> {
    group.state.overlay.usage().keys.read(|needs| {
        let mut keys = BTreeMap::<ServiceKey, Need>::new();
        for (key, need) in buckets.flat_map(|bucket| needs.of_bucket(bucket)) {
            keys.entry(key.clone()).and_modify(|sum| sum.merge(need)).or_insert_with(|| need.clone());
        }
        keys.into_iter().collect()
    })
}

/// Has every reachable member try to unwrap these data keys.
pub(crate) async fn try_at_members(group: &Group, envelopes: &[Envelope]) -> KeyTrial {
    let membership = group.members.current();
    let ask = |member: ReplicaId| {
        let can_ask = membership.logic >= LOGIC_WITH_NEEDED_KEYS && group.links.is_up(member);
        async move {
            if member == group.identity.replica {
                return Some(can_open(group, envelopes).await);
            }
            let link = group.links.link_to(member).filter(|_| can_ask)?;
            Request::try_keys(envelopes.to_vec()).send(link.as_ref(), TRIAL_TIMEOUTS.1).await.ok()
        }
    };
    let asked: Vec<_> = membership.members.iter().copied().map(ask).collect();
    let results = join_all(asked).await;
    let count = |wanted| results.iter().filter(|result| **result == wanted).count() as u32;
    KeyTrial { opened: count(Some(true)), failed: count(Some(false)), unasked: count(None) }
}

/// Serves [`Request::TryKeys`].
pub(crate) async fn can_open(group: &Group, envelopes: &[Envelope]) -> bool {
    let calls: Vec<_> =
        envelopes.iter().take(TRIED_MAX).map(|envelope| group.host.data_keys.try_open(envelope)).collect();
    let results = tokio::time::timeout(TRIAL_TIMEOUTS.0, join_all(calls)).await;
    envelopes.len() <= TRIED_MAX && results.is_ok_and(|results| results.iter().all(Result::is_ok))
}

async fn check(group: &Group, key: &NeededKey) {
    let mut results = Vec::new();
    for envelope in key.need.envelopes() {
        results.push(group.host.data_keys.try_open(&envelope).await);
    }
    if let Some(envelope) = group.host.needed_keys.refused().get(&key.key) {
        results.push(group.host.data_keys.try_open(envelope).await);
    }
    let next = check_interval(kms_keys::cache_s(group, &key.key.name), results.iter().all(Result::is_ok));
    group.host.needed_keys.record(key, &results, next);
}

/// Counts a state without stored totals: that of an earlier release, a backup or another member.
struct Counts {
    paused_until: Instant,
    sweeps: Sweeps,
}

impl Job for Counts {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (meter, began) = (group.state.overlay.usage(), Instant::now());
        let is_known = meter.keys.read(|_| ()).is_some();
        // The count of the usage would discard this one.
        if meter.is_counted() && (!is_known || (began >= self.paused_until && group.host.needed_keys.take_recount())) {
            let group = group.clone();
            let counted = blocking(move || count(&group)).await?;
            counted
                .map_err(|error| JobError::failed(format!("the KMS keys that versions need are unknown: {error}")))?;
            self.paused_until = Instant::now() + began.elapsed() * if is_known { RECOUNT_PAUSE } else { 0 };
        }
        self.sweeps.run_if_due(group).await?;
        Ok(Next::Done)
    }
}

fn count(group: &Group) -> Result<(), ReadError> {
    let (meter, mut needs) = (group.state.overlay.usage(), Needs::default());
    let (round, snapshot) = {
        let _sealing = meter.sealing();
        (meter.keys.begin_count(), group.state.stored().snapshot())
    };
    keys::each(snapshot.as_ref(), &mut |found| {
        if let Some((place, need)) = found {
            needs.add(place, &need);
        }
        if group.host.advance().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if group.host.running().is_ok() {
        meter.keys.finish_count(round, needs);
    }
    Ok(())
}
