//! Replaying the events of a bucket must give its versions.

use std::collections::{BTreeMap, BTreeSet};

use super::bucket::{Bucket, EXPIRING};
use super::object::Origin;
use super::verdict::{Check, Checked};

/// A notification. A set of them is in the order of their sequencers, and has no repeats.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Event {
    pub(crate) sequencer: String,
    pub(crate) key: String,
    /// Such as `ObjectCreated:Put`.
    pub(crate) name: String,
    pub(crate) version_id: String,
    pub(crate) size: Option<u64>,
}

/// Holds once all events have arrived.
pub(crate) fn check_replay(bucket: &Bucket, events: &BTreeSet<Event>) -> Checked {
    let mut replayed: BTreeMap<&String, Vec<_>> = bucket.objects.keys().map(|key| (key, Vec::new())).collect();
    for event in events {
        let versions = replayed.entry(&event.key).or_default();
        versions.retain(|(id, _)| *id != Some(&event.version_id));
        if !event.name.ends_with(":Delete") {
            versions.push((Some(&event.version_id), event.size));
        }
    }
    for (key, mut replayed) in replayed.into_iter().filter(|(key, _)| !bucket.erased.contains(*key)) {
        let versions = bucket.versions(key);
        if versions.iter().any(|version| matches!(version.origin, Origin::Inherited | Origin::Touched)) {
            continue;
        }
        let mut expected: Vec<_> = versions.iter().map(|version| (version.id.as_ref(), version.size)).collect();
        let has_same_latest = expected.last() == replayed.last();
        expected.sort();
        replayed.sort();
        let detail = (key, "expected", &expected, "replayed", &replayed);
        Check::Record.that(
            has_same_latest && expected == replayed,
            "replaying the events gives another bucket",
            detail,
        )?;
    }
    Ok(())
}

/// A receiver that subscribes only to `ObjectRemoved` must miss nothing but expiries.
pub(crate) fn check_names(bucket: &Bucket, events: &BTreeSet<Event>) -> Checked {
    let may_expire = |event: &Event| bucket.has_expired && event.key.starts_with(EXPIRING);
    let wrong = events.iter().find(|event| event.name.contains("LifecycleExpiration") && !may_expire(event));
    Check::Record.that(wrong.is_none(), "an expiry is reported where no rule was due", wrong)
}
