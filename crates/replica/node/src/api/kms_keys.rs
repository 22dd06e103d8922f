//! SSE-KMS: the registered keys, and the data keys of objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bodies::keys::DataKey;
use catalog::query;
use types::kms::{Envelope, KeyError, KmsKey, Scope};
use types::state::ReadError;

use super::Node;
use crate::group::read::CachedObject;
use crate::host::needed_keys::NeededKey;
use crate::jobs::{kms_keys, needed_keys};

impl Node {
    /// The kind of this node's key service, if it has one.
    #[must_use]
    pub fn key_service_kind(&self) -> Option<&'static str> {
        self.group().host.config.kms.as_ref().map(kms::KeyService::kind)
    }

    /// A registered KMS key, in the local state.
    pub fn kms_key(&self, name: &str) -> Result<Option<KmsKey>, ReadError> {
        self.group().state.read(|rows| query::kms_key(rows, name))
    }

    /// All registered KMS keys, by name.
    pub fn kms_keys(&self) -> Result<Vec<KmsKey>, ReadError> {
        self.group().state.read_shared(query::kms_keys)
    }

    /// The result of this node's last check of each registered key. A key that is not checked yet is absent.
    #[must_use]
    pub fn kms_key_states(&self) -> BTreeMap<String, Result<(), KeyError>> {
        self.group().host.data_keys.states()
    }

    /// The keys of the service that the versions in this group need; `None` while the node counts them.
    #[must_use]
    pub fn needed_kms_keys(&self) -> Option<Vec<NeededKey>> {
        needed_keys::list(self.group())
    }

    /// Gives a key that is about to be registered its probe. Fails unless this node can wrap and unwrap with the key.
    #[boxed]
    pub async fn probe_kms_key(&self, key: KmsKey) -> Result<KmsKey, KeyError> {
        let (keys, scope) = (&self.group().host.data_keys, key.scope("", Vec::new()));
        let probe = Envelope { wrapped: keys.new_probe(&scope).await?, scope, bucket_key: false };
        keys.open(&probe, 0).await?;
        Ok(KmsKey { probe: probe.wrapped, ..key })
    }

    /// Checks a registered key now.
    #[boxed]
    pub async fn check_kms_key(&self, key: &KmsKey) -> Result<(), KeyError> {
        self.group().host.data_keys.check(key).await
    }

    /// The data key for a new object or upload, and its envelope.
    #[boxed]
    pub async fn new_data_key(
        &self,
        key: &KmsKey,
        scope: Scope,
        bucket_key: bool,
    ) -> Result<(Envelope, DataKey), KeyError> {
        self.group().host.data_keys.for_write(key, scope, bucket_key).await
    }

    /// The data key of an object or an upload.
    #[boxed]
    pub async fn data_key(&self, envelope: &Envelope) -> Result<DataKey, KeyError> {
        kms_keys::data_key(self.group(), envelope).await
    }

    /// The same, if it needs no call to the key service.
    #[must_use]
    pub fn cached_data_key(&self, envelope: &Envelope) -> Option<DataKey> {
        self.group().host.data_keys.cached(envelope)?.ok()
    }

    /// An SSE-KMS object in the form whose body can be read. Use it for one request only.
    pub fn unlock(&self, object: &CachedObject, key: &DataKey) -> Result<Arc<CachedObject>, ReadError> {
        object.unlock(&self.group().host.keys.cluster, key)
    }
}
