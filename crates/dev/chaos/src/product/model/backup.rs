//! A restored bucket must equal a state that the bucket had during its backup.

use std::collections::BTreeMap;

use super::bucket::Bucket;
use super::object::Listed;
use super::verdict::{Check, Checked};

/// Compares the versions of each key, without their IDs. The shards of a bucket are backed up one after the other, so there
/// each key may come from another state.
pub(crate) fn check_restored(states: &[&Bucket], restored: &BTreeMap<String, Vec<Listed>>) -> Checked {
    let keys = || states.iter().flat_map(|state| state.objects.keys()).chain(restored.keys());
    let compare = |state: &Bucket, key: &String| {
        let mut object = state.objects.get(key).cloned().unwrap_or_default();
        object.versions.iter_mut().for_each(|version| version.id = None);
        let listed = restored.get(key).map_or(&[][..], Vec::as_slice);
        if state.is_rolling_back { object.check_latest(listed) } else { object.reconcile(listed) }
    };
    let is_a_state = if states.iter().any(|state| state.is_sharded) {
        keys().all(|key| states.iter().any(|state| compare(state, key).is_ok()))
    } else {
        states.iter().any(|state| keys().all(|key| compare(state, key).is_ok()))
    };
    let difference = states.first().and_then(|state| keys().find_map(|key| Some((key, compare(state, key).err()?))));
    Check::Backup.that(is_a_state, "a restored bucket has no state from the time of its backup", difference)
}
