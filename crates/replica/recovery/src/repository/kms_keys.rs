//! Tries the KMS keys that the versions in a backup need. A backup holds their ciphertext, which nothing else opens.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use async_recursion::async_recursion as boxed;
use catalog::usage::keys::{self, Needs, Place, ServiceKey};
use futures::stream::{self, StreamExt as _};
use node::DataKeys;
use node::kms::KeyService;
use serde::Serialize;
use tokio::runtime::Handle;
use types::kms::{Envelope, KeyError};
use types::state::{ReadError, StateRead};

const CALLS_AT_ONCE: usize = 8;
/// Results that are remembered while the data keys of single versions are tried.
const RESULTS_MAX: usize = 100_000;

/// Versions in a backup that the key service does not open.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Unreadable {
    /// The key ID that S3 clients have sent.
    pub key: String,
    /// Its name in the key service.
    pub service_key: String,
    /// Its version, if the service's ciphertexts show one.
    pub key_version: Option<u64>,
    /// The number of versions and multipart uploads, by bucket.
    pub buckets: BTreeMap<String, u64>,
    /// False if the key opens some of those, and they were not tried one by one.
    pub is_exact: bool,
    /// The state of the key, as in `entangle kms list`.
    pub state: &'static str,
    /// What the key service said.
    pub error: String,
    /// Whether the operator has accepted their loss, with `kms.abandoned`.
    pub is_abandoned: bool,
}

impl Unreadable {
    /// The number in all buckets.
    #[must_use]
    pub fn versions(&self) -> u64 {
        self.buckets.values().sum()
    }
}

/// A key service, and what it has said of each data key so far.
pub struct KeyTrials {
    keys: DataKeys,
    service: Option<KeyService>,
    results: HashMap<Envelope, Result<(), KeyError>>,
}

/// The versions of a bucket that a key does not open, whether that number is exact, and the first error.
type Failures = BTreeMap<Place, (u64, bool, KeyError)>;

impl KeyTrials {
    /// Without a service, no key opens anything.
    #[must_use]
    pub fn new(service: Option<KeyService>) -> Self {
        Self { keys: DataKeys::new(service.clone()), service, results: HashMap::new() }
    }

    /// Tries the oldest and the newest data key of each key in each bucket.
    #[boxed]
    pub async fn sample(&mut self, needs: &Needs) -> Vec<Unreadable> {
        by_key(self.failures(needs).await, self.service.as_ref())
    }

    /// Tries every data key of a state, except in a bucket where both samples fail. Blocks.
    ///
    /// Samples are not enough: a rename or a long upload gives an old data key to a new version, and a key policy can deny one context.
    pub(super) fn examine(&mut self, rows: &dyn StateRead, runtime: &Handle) -> Result<Vec<Unreadable>, ReadError> {
        let needs = keys::count(rows)?;
        let mut failures = runtime.block_on(self.failures(&needs));
        failures.retain(|_, (_, is_exact, _)| *is_exact);
        let mut counted = Failures::new();
        if failures.len() < needs.0.len() {
            keys::each(rows, &mut |found| {
                if let Some((place, need)) = found
                    && !failures.contains_key(&place)
                    && let Err(error) = self.open(need.oldest.envelope, runtime)
                {
                    counted.entry(place).or_insert((0, true, error)).0 += 1;
                }
                ControlFlow::Continue(())
            })?;
        }
        failures.extend(counted);
        Ok(by_key(failures, self.service.as_ref()))
    }

    fn open(&mut self, envelope: Envelope, runtime: &Handle) -> Result<(), KeyError> {
        if self.results.len() >= RESULTS_MAX {
            self.results.clear();
        }
        let result = self.results.entry(envelope);
        result.or_insert_with_key(|envelope| runtime.block_on(try_twice(&self.keys, envelope))).clone()
    }

    async fn failures(&mut self, needs: &Needs) -> Failures {
        let mut untried: Vec<_> = needs.0.values().flat_map(keys::Need::envelopes).collect();
        untried.retain(|envelope| !self.results.contains_key(envelope));
        let calls: Vec<_> = untried.iter().map(|envelope| try_twice(&self.keys, envelope)).collect();
        let results: Vec<_> = stream::iter(calls).buffered(CALLS_AT_ONCE).collect().await;
        self.results.extend(untried.into_iter().zip(results));
        let mut failures = Failures::new();
        for (place, need) in &needs.0 {
            let results: Vec<_> = need.samples().map(|sample| &self.results[&sample.envelope]).collect();
            if let Some(error) = results.iter().find_map(|result| result.as_ref().err()) {
                let is_exact = results.iter().all(|result| result.is_err());
                failures.insert(place.clone(), (need.versions, is_exact, error.clone()));
            }
        }
        failures
    }
}

/// One lost request must not fail a drill that has taken hours.
async fn try_twice(keys: &DataKeys, envelope: &Envelope) -> Result<(), KeyError> {
    match keys.try_open(envelope).await {
        Ok(()) => Ok(()),
        Err(_) => keys.try_open(envelope).await,
    }
}

fn by_key(failures: Failures, service: Option<&KeyService>) -> Vec<Unreadable> {
    let mut keys = BTreeMap::new();
    for ((bucket, key), (versions, is_exact, error)) in failures {
        let ServiceKey { name, service_key, version } = key.clone();
        let unreadable = keys.entry(key).or_insert_with(|| Unreadable {
            is_abandoned: service.is_some_and(|service| service.is_abandoned(&service_key, version)),
            key: name,
            service_key,
            key_version: version,
            buckets: BTreeMap::new(),
            is_exact: true,
            state: error.fault.name(),
            error: error.detail,
        });
        unreadable.buckets.insert(bucket, versions);
        unreadable.is_exact &= is_exact;
    }
    keys.into_values().collect()
}
