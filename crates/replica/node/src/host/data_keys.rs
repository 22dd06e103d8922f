//! The data keys of SSE-KMS: has the key service wrap and unwrap them, and caches them for a limited time.
//!
//! That time counts from the start of the call that unwrapped a key, so it bounds how long a disabled key keeps working.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use bodies::keys::{DataKey, random};
use bytes::Bytes;
use files::sealed::Record;
use futures::future::{BoxFuture, FutureExt as _, join_all};
use kms::{ErrorKind, KeyService};
use parking_lot::Mutex;
use types::kms::{CACHE_S_DEFAULT, Envelope, KeyError, KeyFault, KmsKey, Scope, is_same_key};
use zeroize::Zeroizing;

use super::lifetime::blocking;
use super::progress;
use crate::config::NodeConfig;

/// Entries of each cache. A full cache drops an arbitrary one.
const ENTRIES_MAX: usize = 8192;
/// How long a node gives one data key to the new objects of a scope.
const WRITES_FOR: Duration = Duration::from_secs(24 * 3600);
/// How long a failure is returned without another call.
const FAILURE_FOR: Duration = Duration::from_secs(1);
/// The longest time between two checks of a usable key, and of another.
const CHECK_EVERY_S: (u32, u32) = (60, 10);
/// Unusable keys that a member reports to the others.
const FAULTS_MAX: usize = 10;
/// Calls that background work makes at once. The rest of the service's limit is left to requests.
pub(crate) const BACKGROUND_CALLS_MAX: usize = 8;

/// The data keys that a process has unwrapped, and what it knows of the registered keys.
#[derive(Default)]
pub struct DataKeys {
    service: Option<KeyService>,
    keys_directory: Option<PathBuf>,
    unwrapped: Cache<DataKey>,
    /// The wrapped data key for new objects. It is filed under the probe, so that a new registration starts a new one.
    current: Cache<Bytes>,
    checks: Mutex<BTreeMap<String, Check>>,
    /// The ID of the seal, and the key behind the alias that it names.
    sealing_key: Mutex<Option<(String, String)>>,
}

/// The last check of a registered key.
struct Check {
    probe: Bytes,
    due: Instant,
    result: Result<(), KeyError>,
}

impl DataKeys {
    /// Without a service, every key is unavailable.
    #[must_use]
    pub fn new(service: Option<KeyService>) -> Self {
        Self { service, ..Self::default() }
    }

    pub(super) fn of_node(config: &NodeConfig) -> Self {
        Self { keys_directory: Some(config.keys.clone()), ..Self::new(config.kms.clone()) }
    }

    /// The data key in an envelope. If the service has to unwrap it, it stays cached for `cache_s` seconds.
    #[boxed]
    pub async fn open(&self, envelope: &Envelope, cache_s: u32) -> Result<DataKey, KeyError> {
        let lifetime = Duration::from_secs(cache_s.into());
        self.unwrapped.slot(envelope).get(lifetime, || self.decrypt(envelope).boxed()).await
    }

    /// Whether the service unwraps a data key now. The cache has no part in this.
    #[boxed]
    pub async fn try_open(&self, envelope: &Envelope) -> Result<(), KeyError> {
        self.decrypt(envelope).await.map(drop)
    }

    pub(crate) fn cached(&self, envelope: &Envelope) -> Option<Result<DataKey, KeyError>> {
        self.unwrapped.slot(envelope).valid(Instant::now())
    }

    /// The data key for a new object. It has been unwrapped, so a node that may only encrypt writes nothing unreadable.
    pub(crate) async fn for_write(
        &self,
        key: &KmsKey,
        scope: Scope,
        bucket_key: bool,
    ) -> Result<(Envelope, DataKey), KeyError> {
        let mut envelope = Envelope { scope, wrapped: key.probe.clone(), bucket_key };
        let (slot, scope) = (self.current.slot(&envelope), &envelope.scope);
        let create = || {
            async move {
                // A node with another service or key than its peers would write objects that only it can read.
                self.open(&probe(key), key.cache_s).await?;
                self.generate(scope).await
            }
            .boxed()
        };
        let wrapped = slot.get(WRITES_FOR, create).await?;
        envelope.wrapped = wrapped;
        let data_key = self.open(&envelope, key.cache_s).await?;
        Ok((envelope, data_key))
    }

    /// Has the service wrap the probe of a key that is about to be registered.
    pub(crate) async fn new_probe(&self, scope: &Scope) -> Result<Bytes, KeyError> {
        self.refuse_sealing_key(scope, true).await?;
        self.generate(scope).await
    }

    /// Has the service wrap a new data key.
    async fn generate(&self, scope: &Scope) -> Result<Bytes, KeyError> {
        // Writes must not depend on the sealing key, so they leave its alias to the checks.
        self.refuse_sealing_key(scope, false).await?;
        let (plain, context) = (Zeroizing::new(random::<32>()), context(scope));
        let wrapped = self.service(scope)?.wrap(scope.service_key(), &*plain, &context).await;
        wrapped.map(Bytes::from).map_err(|error| refused(scope, error))
    }

    /// Asks the service to decrypt and to encrypt with a key. If the key is gone, its data keys are dropped before their time.
    pub(crate) async fn check(&self, key: &KmsKey) -> Result<(), KeyError> {
        self.limit_lifetime(&key.name, key.cache_s);
        let probe = probe(key);
        let mut result = self.try_open(&probe).await;
        if matches!(result, Err(KeyError { fault: KeyFault::Disabled | KeyFault::Missing, .. })) {
            self.unwrapped.0.lock().retain(|envelope, _| envelope.scope.service_key() != key.service_key);
        }
        // Only after the probe has opened, because the transit engine can create a missing key when it encrypts.
        if result.is_ok() {
            let of_writes =
                |error: KeyError| KeyError { detail: format!("for new objects: {}", error.detail), ..error };
            result = self.new_probe(&probe.scope).await.map(drop).map_err(of_writes);
        }
        let due = Instant::now() + check_interval(key.cache_s, result.is_ok());
        let check = Check { probe: key.probe.clone(), due, result: result.clone() };
        let before = self.checks.lock().insert(key.name.clone(), check);
        match (&result, before.is_none_or(|before| before.result.is_ok())) {
            (Err(error), true) => tracing::warn!(%error, "a KMS key cannot be used"),
            (Ok(()), false) => tracing::info!(key = %key.name, "a KMS key can be used again"),
            _ => {}
        }
        result
    }

    /// Checks the registered keys that are most overdue, and forgets removed ones. Returns whether more are due.
    pub(crate) async fn check_due(&self, keys: &[KmsKey]) -> bool {
        let (mut due, now) = (BTreeMap::new(), Instant::now());
        {
            let mut checks = self.checks.lock();
            checks.retain(|name, _| {
                let is_registered = keys.binary_search_by(|key| key.name.cmp(name)).is_ok();
                if !is_registered {
                    self.limit_lifetime(name, CACHE_S_DEFAULT);
                }
                is_registered
            });
            for key in keys {
                let at = checks.get(&key.name).filter(|check| check.probe == key.probe).map(|check| check.due);
                if at <= Some(now) {
                    due.insert((at, &key.name), key);
                }
            }
        }
        let calls: Vec<_> = due.values().take(BACKGROUND_CALLS_MAX).map(|key| self.check(key)).collect();
        join_all(calls).await;
        due.len() > BACKGROUND_CALLS_MAX
    }

    /// The result of the last check of each registered key, by name.
    pub(crate) fn states(&self) -> BTreeMap<String, Result<(), KeyError>> {
        self.checks.lock().iter().map(|(name, check)| (name.clone(), check.result.clone())).collect()
    }

    /// The state of the first keys that cannot be used, by name.
    pub(crate) fn faults(&self) -> BTreeMap<String, String> {
        let checks = self.checks.lock();
        let errors = checks.values().filter_map(|check| check.result.as_ref().err()).take(FAULTS_MAX);
        errors.map(|error| (error.key.clone(), error.fault.name().to_owned())).collect()
    }

    /// Wipes expired data keys, and unwraps those in use again before they expire, so that requests do not wait for that.
    pub(crate) async fn renew(&self, cache_s: &(dyn Fn(&str) -> u32 + Sync)) {
        self.current.drop_expired();
        self.unwrapped.drop_expired();
        let mut due = Vec::new();
        for (envelope, slot) in self.unwrapped.0.lock().iter() {
            due.extend(slot.needs_renewal().then(|| (envelope.clone(), Arc::clone(slot))));
        }
        for batch in due.chunks(BACKGROUND_CALLS_MAX) {
            progress::advance();
            let (began, mut has_response) = (Instant::now(), false);
            let calls: Vec<_> = batch.iter().map(|(envelope, _)| self.decrypt(envelope)).collect();
            let results = join_all(calls).await;
            for ((envelope, slot), result) in batch.iter().zip(results) {
                // In an outage, a key stays valid for the rest of its time.
                if !matches!(result, Err(KeyError { fault: KeyFault::Unavailable, .. })) {
                    slot.store(began, Duration::from_secs(cache_s(&envelope.scope.name).into()), result);
                    has_response = true;
                }
            }
            if !has_response {
                return;
            }
        }
    }

    /// Drops the data keys of a KMS key that were cached when it had a longer cache time.
    fn limit_lifetime(&self, name: &str, cache_s: u32) {
        let limit = Duration::from_secs(cache_s.into());
        self.unwrapped.0.lock().retain(|envelope, slot| {
            envelope.scope.name != name || slot.outcome.lock().as_ref().is_none_or(|outcome| outcome.lifetime <= limit)
        });
    }

    async fn decrypt(&self, envelope: &Envelope) -> Result<DataKey, KeyError> {
        let (scope, context) = (&envelope.scope, context(&envelope.scope));
        let plain = self.service(scope)?.unwrap(scope.service_key(), &envelope.wrapped, &context).await;
        let key = <[u8; 32]>::try_from(plain.map_err(|error| refused(scope, error))?.as_slice());
        let key = key.map_err(|_| fault(scope, KeyFault::Mismatched, "the key service returned no key of 32 bytes"))?;
        Ok(DataKey(Zeroizing::new(key)))
    }

    /// Disabling such a key to revoke objects would also keep the node from starting.
    async fn refuse_sealing_key(&self, scope: &Scope, resolves_alias: bool) -> Result<(), KeyError> {
        let Some(directory) = self.keys_directory.clone() else { return Ok(()) };
        let Ok(Ok(record)) = blocking(move || Record::read(&directory)).await else {
            return Err(fault(scope, KeyFault::Unavailable, "the keys directory cannot be read"));
        };
        let Some(record) = record else { return Ok(()) };
        let resolved = if resolves_alias { self.sealing_key(&record, scope).await? } else { None };
        if is_same_key(resolved.as_deref().unwrap_or(record.field("key")), scope.service_key()) {
            return Err(fault(
                scope,
                KeyFault::Denied,
                "it seals this node's keys directory; use another key for objects",
            ));
        }
        Ok(())
    }

    /// The key that opens the seal, as the service names it; `None` if the service has no such key that works.
    async fn sealing_key(&self, record: &Record, scope: &Scope) -> Result<Option<String>, KeyError> {
        let (service, id) = (self.service(scope)?, record.field("id"));
        let known = self.sealing_key.lock().clone().filter(|(known, _)| known == id);
        if known.is_some() || record.field("service") != service.kind() {
            return Ok(known.map(|(_, key)| key));
        }
        match kms::seal::identify_sealing_key(service, record).await {
            Ok(key) => Ok(Some(self.sealing_key.lock().insert((id.to_owned(), key)).1.clone())),
            Err(error) if error.kind == ErrorKind::Unavailable => Err(refused(scope, error)),
            Err(_) => Ok(None),
        }
    }

    fn service(&self, scope: &Scope) -> Result<&KeyService, KeyError> {
        let unset = || fault(scope, KeyFault::Unavailable, "no key service is configured; set kms.service");
        self.service.as_ref().ok_or_else(unset)
    }
}

/// The time until the next check of a key with this cache time.
pub(crate) fn check_interval(cache_s: u32, is_usable: bool) -> Duration {
    Duration::from_secs(cache_s.clamp(1, if is_usable { CHECK_EVERY_S.0 } else { CHECK_EVERY_S.1 }).into())
}

fn probe(key: &KmsKey) -> Envelope {
    Envelope { scope: key.scope("", Vec::new()), wrapped: key.probe.clone(), bucket_key: false }
}

/// The purpose keeps these ciphertexts apart from those of a sealed keys directory. Clients cannot send names with this prefix.
fn context(scope: &Scope) -> Vec<(&str, &str)> {
    let mut pairs = vec![("entangle:purpose", "sse-kms")];
    pairs.extend((!scope.bucket.is_empty()).then_some(("entangle:bucket", scope.bucket.as_str())));
    pairs.extend(scope.context.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    pairs
}

fn refused(scope: &Scope, error: kms::Error) -> KeyError {
    let fault = match error.kind {
        ErrorKind::Unavailable => KeyFault::Unavailable,
        ErrorKind::Disabled => KeyFault::Disabled,
        ErrorKind::Denied => KeyFault::Denied,
        ErrorKind::NotFound => KeyFault::Missing,
        ErrorKind::Invalid => KeyFault::Mismatched,
    };
    KeyError { key: scope.name.clone(), fault, detail: error.message }
}

fn fault(scope: &Scope, fault: KeyFault, detail: &str) -> KeyError {
    KeyError { key: scope.name.clone(), fault, detail: detail.to_owned() }
}

struct Cache<V>(Mutex<HashMap<Envelope, Arc<Slot<V>>>>);

/// The last result of one kind of call. Requests that miss it at the same time share one call.
struct Slot<V> {
    outcome: Mutex<Option<Outcome<V>>>,
    calling: tokio::sync::Mutex<()>,
    is_used: AtomicBool,
}

struct Outcome<V> {
    result: Result<V, KeyError>,
    lifetime: Duration,
    expires: Instant,
}

impl<V> Default for Cache<V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<V> Cache<V> {
    fn slot(&self, envelope: &Envelope) -> Arc<Slot<V>> {
        let mut slots = self.0.lock();
        if let Some(slot) = slots.get(envelope) {
            return Arc::clone(slot);
        }
        if slots.len() >= ENTRIES_MAX
            && let Some(other) = slots.keys().next().cloned()
        {
            slots.remove(&other);
        }
        let slot =
            Arc::new(Slot { outcome: Mutex::new(None), calling: tokio::sync::Mutex::new(()), is_used: false.into() });
        // The bytes may be a slice of a large buffer, which the cache must not keep.
        let wrapped = Bytes::copy_from_slice(&envelope.wrapped);
        slots.insert(Envelope { wrapped, ..envelope.clone() }, Arc::clone(&slot));
        slot
    }

    fn drop_expired(&self) {
        let now = Instant::now();
        self.0.lock().retain(|_, slot| {
            Arc::strong_count(slot) > 1 || slot.outcome.lock().as_ref().is_some_and(|outcome| outcome.expires > now)
        });
    }
}

impl<V: Clone> Slot<V> {
    async fn get<'a>(
        &self,
        lifetime: Duration,
        call: impl FnOnce() -> BoxFuture<'a, Result<V, KeyError>>,
    ) -> Result<V, KeyError> {
        let arrived = Instant::now();
        if let Some(result) = self.valid(arrived) {
            return result;
        }
        let _calling = self.calling.lock().await;
        if let Some(result) = self.valid(arrived) {
            return result;
        }
        let began = Instant::now();
        let result = call().await;
        self.store(began, lifetime, result.clone());
        result
    }

    /// The result for a request that arrived at this time.
    fn valid(&self, arrived: Instant) -> Option<Result<V, KeyError>> {
        self.is_used.store(true, Relaxed);
        self.outcome.lock().as_ref().filter(|outcome| outcome.expires > arrived).map(|outcome| outcome.result.clone())
    }

    fn store(&self, began: Instant, lifetime: Duration, result: Result<V, KeyError>) {
        let expires = if result.is_ok() { began + lifetime } else { Instant::now() + FAILURE_FOR };
        *self.outcome.lock() = Some(Outcome { result, lifetime, expires });
        self.is_used.store(false, Relaxed);
    }

    /// Whether the value is in use, and has spent half of its lifetime.
    fn needs_renewal(&self) -> bool {
        let is_old =
            |outcome: &Outcome<V>| outcome.result.is_ok() && outcome.expires < Instant::now() + outcome.lifetime / 2;
        self.is_used.load(Relaxed) && self.outcome.lock().as_ref().is_some_and(is_old)
    }
}
