//! What a backup holds under the prefix, read before the first write.

use std::collections::BTreeMap;

use node::DataKeys;
use recovery::repository::BackupBucket;
use types::attributes::CannedAcl;
use types::kms::{CACHE_S_DEFAULT, Envelope, covers};

use super::destination::Destination;
use super::error::RestoreError;
use super::headers::now_ms;
use super::target::Target;
use crate::cluster;

/// Counts of versions.
#[derive(Default)]
pub struct Contents {
    /// All versions and delete markers.
    pub versions: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Those with SSE-C.
    pub with_customer_key: u64,
    /// Those that are not private.
    pub with_acl: u64,
    /// Those with a legal hold, or a retention that has not ended.
    pub locked: u64,
    /// One envelope for each KMS key.
    kms_keys: BTreeMap<String, Envelope>,
}

impl Contents {
    /// Reads every row. `progress` gets the number of versions so far.
    pub async fn of(source: &BackupBucket, mut progress: impl FnMut(u64)) -> Result<Self, RestoreError> {
        let (mut contents, mut histories, now_ms) = (Self::default(), source.histories(), now_ms());
        while let Some(history) = histories.next().await? {
            for row in &history.versions {
                contents.versions += 1;
                contents.bytes += row.len;
                contents.with_customer_key += u64::from(row.attributes.customer_key.is_some());
                if let Some(envelope) = row.attributes.kms.as_deref() {
                    contents.kms_keys.entry(envelope.scope.name.clone()).or_insert_with(|| envelope.clone());
                }
                contents.with_acl += u64::from(row.attributes.acl != CannedAcl::Private);
                let is_retained = row.attributes.retention.is_some_and(|retention| retention.until_ms > now_ms);
                contents.locked += u64::from(is_retained || row.attributes.legal_hold == Some(true));
            }
            progress(contents.versions);
        }
        Ok(contents)
    }

    /// Whether some versions have SSE-KMS. The restore unwraps their data keys itself.
    #[must_use]
    pub fn needs_key_service(&self) -> bool {
        !self.kms_keys.is_empty()
    }

    /// Fails if a KMS key cannot be used here, or is not registered for the target, which encrypts again under the same key IDs.
    pub async fn check_kms_keys(
        &self,
        target: &Target<'_>,
        destination: &Destination,
        data_keys: &DataKeys,
    ) -> Result<(), RestoreError> {
        let mut needed = Vec::from_iter(&destination.default_kms_key);
        for (name, envelope) in &self.kms_keys {
            match data_keys.open(envelope, CACHE_S_DEFAULT).await {
                Ok(_) => needed.push(name),
                Err(_) if destination.options.without_bodies => {}
                Err(error) => return Err(RestoreError::Kms(error)),
            }
        }
        if needed.is_empty() {
            return Ok(());
        }
        let (registered, bucket) = match target.retry(|| cluster::kms_keys(&target.cluster)).await {
            // A caller that may not list the keys learns of a refusal from the write.
            Err(client::Error::Refused(refused)) if refused.status == 403 => return Ok(()),
            registered => (registered?, target.bucket),
        };
        needed.retain(|name| !registered.iter().any(|key| key.name == **name && covers(&key.buckets, bucket)));
        needed.first().map_or(Ok(()), |name| {
            Err(RestoreError::Unsuitable(format!(
                "the KMS key {name} is not registered for s3://{bucket}; register it with `entangle kms add`"
            )))
        })
    }
}
