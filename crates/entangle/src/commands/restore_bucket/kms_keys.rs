//! SSE-KMS objects: the command unwraps their data keys itself, and the cluster encrypts them again under the same key IDs.

use std::collections::BTreeMap;

use node::DataKeys;
use types::kms::{CACHE_S_DEFAULT, Envelope, KeyError, covers};

use super::target::Target;
use crate::exit::Failure;
use crate::settings::{self, Environment};

/// Fails before anything is written if the command lacks the key service, or if the target would refuse a key. `used` has one
/// envelope for each key ID, and `default` is the key that the new bucket gets.
pub(super) async fn prepare(
    target: &Target<'_>,
    (used, default): (&BTreeMap<String, Envelope>, Option<&String>),
    without_bodies: bool,
    environment: &Environment,
) -> Result<DataKeys, Failure> {
    let service = if used.is_empty() { None } else { settings::kms::service(environment)? };
    if !used.is_empty() && service.is_none() && !without_bodies {
        return Err(Failure::usage(
            "the backup has SSE-KMS objects; give this command the members' kms settings in ENTANGLE_KMS_* or \
             ENTANGLE_CONFIG, or skip those objects with --without-bodies",
        ));
    }
    let (keys, mut needed) = (DataKeys::new(service), Vec::from_iter(default));
    for (name, envelope) in used {
        match keys.open(envelope, CACHE_S_DEFAULT).await {
            Ok(_) => needed.push(name),
            Err(_) if without_bodies => {}
            Err(error) => return Err(unusable(&error)),
        }
    }
    // A caller without the right to list the keys learns of a refusal from the write.
    if !needed.is_empty()
        && let Ok(listed) = target.remote.request(|api| api.kms_keys()).await
    {
        let bucket = target.bucket;
        needed.retain(|name| !listed.keys.iter().any(|key| key.name == **name && covers(&key.buckets, bucket)));
        if let Some(name) = needed.first() {
            return Err(Failure::failed(format!(
                "the KMS key {name} is not registered for s3://{bucket}; register it with `entangle kms add`"
            )));
        }
    }
    Ok(keys)
}

pub(super) fn unusable(error: &KeyError) -> Failure {
    Failure::failed(format!("{error}; if the key is gone for good, --without-bodies skips its objects"))
}
