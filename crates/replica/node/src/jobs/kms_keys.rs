//! Checks the registered KMS keys for health, and keeps the data keys that are in use unwrapped.

use std::sync::Arc;
use std::time::Duration;

use bodies::keys::DataKey;
use catalog::query;
use types::kms::{CACHE_S_DEFAULT, Envelope, KeyError};

use super::job::{Next, Schedule};
use super::runner;
use crate::group::handle::Group;

const SCHEDULE: Schedule = Schedule::every(Duration::from_secs(2)).at_start().cancellable().unscaled();

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "kms-check", SCHEDULE, |group| async move {
        let keys = group.state.read_shared(query::kms_keys)?;
        Ok(Next::at_once_if(group.host.data_keys.check_due(&keys).await))
    });
    runner::repeat(group, "kms-renew", SCHEDULE, |group| async move {
        group.host.data_keys.renew(&|name: &str| cache_s(&group, name)).await;
        Ok(Next::Done)
    });
}

/// The data key of an object or an upload. Its KMS key need not be registered any more.
pub(crate) async fn data_key(group: &Group, envelope: &Envelope) -> Result<DataKey, KeyError> {
    match group.host.data_keys.cached(envelope) {
        Some(result) => result,
        None => group.host.data_keys.open(envelope, cache_s(group, &envelope.scope.name)).await,
    }
}

/// If the registration cannot be read, nothing is cached.
pub(super) fn cache_s(group: &Group, name: &str) -> u32 {
    group.state.read(|rows| query::kms_key(rows, name)).map_or(0, |key| key.map_or(CACHE_S_DEFAULT, |key| key.cache_s))
}
