//! What this node has found when it tried the KMS keys that stored versions need.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use catalog::usage::keys::{Need, Needs, ServiceKey};
use kms::KeyService;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use types::kms::{Envelope, KeyError};

/// Buckets that are named for one key.
const BUCKETS_MAX: usize = 20;
/// Unusable keys that a member reports to the others.
const FAULTS_MAX: usize = 10;

/// A key of the service that versions in this group need.
#[derive(Clone, Debug)]
pub struct NeededKey {
    /// The key.
    pub key: ServiceKey,
    /// What needs it, in all buckets together.
    pub need: Need,
    /// The first of those buckets, each with its number of versions.
    pub buckets: Vec<(String, u64)>,
    /// The result of this node's last check; `None` before the first.
    pub state: Option<Result<(), KeyError>>,
}

/// The part of a member's report that concerns these keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Findings {
    /// Whether the member has not tried all keys since it started, or got another state.
    pub(crate) is_pending: bool,
    /// Some keys that it cannot use: a description, the state, and the versions that need the key.
    pub(crate) faults: Vec<(String, String, u64)>,
}

/// The checks of the needed keys.
#[derive(Default)]
pub(crate) struct NeededKeys(Mutex<State>);

#[derive(Default)]
struct State {
    is_complete: bool,
    wants_recount: bool,
    checks: BTreeMap<ServiceKey, Check>,
    /// A data key of each key that the last sweep could not open. The checks try it beside the samples.
    refused: BTreeMap<ServiceKey, Envelope>,
}

struct Check {
    due: Instant,
    versions: u64,
    result: Result<(), KeyError>,
}

impl NeededKeys {
    /// Adds up the buckets of each key.
    pub(crate) fn list(&self, needs: &Needs) -> Vec<NeededKey> {
        let (mut keys, state) = (BTreeMap::new(), self.0.lock());
        for ((bucket, key), need) in &needs.0 {
            let listed =
                keys.entry(key).and_modify(|listed: &mut NeededKey| listed.need.merge(need)).or_insert_with(|| {
                    let state = state.checks.get(key).map(|check| check.result.clone());
                    NeededKey { key: key.clone(), need: need.clone(), buckets: Vec::new(), state }
                });
            listed.buckets.extend((listed.buckets.len() < BUCKETS_MAX).then(|| (bucket.clone(), need.versions)));
        }
        keys.into_values().collect()
    }

    /// Forgets the keys that nothing needs any more, and returns those whose check is due, the most overdue first.
    /// `keys` is `None` while the node counts.
    pub(crate) fn due<'a>(&self, keys: Option<&'a [NeededKey]>) -> Vec<&'a NeededKey> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let Some(keys) = keys else {
            state.is_complete = false;
            return Vec::new();
        };
        state.checks.retain(|key, check| {
            let listed = keys.binary_search_by(|listed| listed.key.cmp(key));
            listed.map(|at| check.versions = keys[at].need.versions).is_ok()
        });
        state.is_complete |= state.checks.len() == keys.len();
        let due_at = |listed: &NeededKey| state.checks.get(&listed.key).map(|check| check.due);
        let mut due: Vec<_> = keys.iter().filter(|listed| due_at(listed) <= Some(now)).collect();
        due.sort_by_key(|listed| due_at(listed));
        due
    }

    /// Records the result for each of a key's [samples](Need::samples).
    pub(crate) fn record(
        &self,
        NeededKey { key, need, .. }: &NeededKey,
        results: &[Result<(), KeyError>],
        next: Duration,
    ) {
        let (mut state, result) = (self.0.lock(), results.iter().cloned().collect::<Result<(), _>>());
        // Only a count shows whether the versions that a key does not open are all deleted by now.
        state.wants_recount |= results.iter().any(Result::is_ok)
            && need.samples().zip(results).any(|(sample, result)| sample.may_be_gone && result.is_err());
        let check = Check { due: Instant::now() + next, versions: need.versions, result: result.clone() };
        let was_usable = state.checks.insert(key.clone(), check).is_none_or(|before| before.result.is_ok());
        match (result, was_usable) {
            (Err(error), true) => {
                tracing::warn!(%key, versions = need.versions, %error, "stored versions cannot be read");
            }
            (Ok(()), false) => tracing::info!(%key, "stored versions can be read again"),
            _ => {}
        }
    }

    /// The data keys that the last sweep could not open, one for each key.
    pub(crate) fn refused(&self) -> BTreeMap<ServiceKey, Envelope> {
        self.0.lock().refused.clone()
    }

    /// Replaces those data keys.
    pub(crate) fn set_refused(&self, refused: BTreeMap<ServiceKey, Envelope>) {
        self.0.lock().refused = refused;
    }

    /// Whether a check has asked for new samples since the last call.
    pub(crate) fn take_recount(&self) -> bool {
        std::mem::take(&mut self.0.lock().wants_recount)
    }

    /// A node without a key service hardly has such versions, so it is not pending while it counts.
    pub(crate) fn findings(&self, service: Option<&KeyService>) -> Findings {
        let state = self.0.lock();
        let fault = |(key, check): (&ServiceKey, &Check)| {
            Some((key.to_string(), check.result.as_ref().err()?.fault.name().to_owned(), check.versions))
        };
        let is_watched =
            |key: &ServiceKey| !service.is_some_and(|service| service.is_abandoned(&key.service_key, key.version));
        let watched = state.checks.iter().filter(|(key, _)| is_watched(key));
        let faults = watched.filter_map(fault).take(FAULTS_MAX).collect();
        Findings { is_pending: service.is_some() && !state.is_complete, faults }
    }
}
