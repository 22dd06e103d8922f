//! What the copy of a bucket in another store must hold. Its rule passes on deletions, delete markers and SSE-KMS objects.

use std::collections::{BTreeMap, BTreeSet};

use super::bucket::Bucket;
use super::object::{Encryption, Read, Version, check_read};
use super::verdict::{Check, Checked};

/// What the bucket's present objects do not say about its copy.
#[derive(Clone, Default, Debug)]
pub(crate) struct BucketCopy {
    /// The keys and sizes that the bucket has had without SSE-C.
    pub(crate) selected: BTreeSet<(String, u64)>,
    /// A restore, a rescue or a new rule has come since the copy was last equal to the bucket.
    pub(crate) may_hold: bool,
    /// The keys that only the copy had at such a time.
    pub(crate) must_hold: BTreeSet<String>,
}

impl BucketCopy {
    /// Compares the objects of a copy that has no lag. `held` are the keys that its status names.
    pub(crate) fn check(&self, bucket: &Bucket, objects: &BTreeMap<String, Read>, held: &BTreeSet<String>) -> Checked {
        Check::Outcome.that(self.may_hold || held.is_empty(), "an object is held without a documented reason", held)?;
        let gone = held.union(&self.must_hold).find(|key| !objects.contains_key(*key) && !bucket.erased.contains(*key));
        Check::Durability.that(gone.is_none(), "a held object is destroyed", gone)?;
        Check::Outcome.that(
            self.must_hold.is_subset(held),
            "the status omits a held object",
            (&self.must_hold, held),
        )?;
        let keys = bucket.objects.keys().chain(objects.keys());
        keys.filter(|key| !held.contains(*key))
            .try_for_each(|key| self.check_key(bucket, key, objects.get(key).copied()))
    }

    /// Compares what the copy has under one key.
    pub(crate) fn check_key(&self, bucket: &Bucket, key: &str, read: Option<Read>) -> Checked {
        let checked = match bucket.current(key) {
            _ if bucket.erased.contains(key) => Ok(()),
            // The copy keeps whichever earlier version was sent last.
            Some(Version { encryption: Encryption::Customer, .. }) => {
                let is_earlier = |read: Read| !read.is_damaged && self.selected.contains(&(key.to_owned(), read.size));
                Check::Access.that(read.is_none_or(is_earlier), "an SSE-C object is copied", read)
            }
            current => {
                let plain = current.map(|version| Version { encryption: Encryption::Off, ..version.clone() });
                check_read("GET in a copy without lag", plain.as_ref(), read)
            }
        };
        checked.map_err(|mut violation| {
            violation.detail = format!("{key}: {}", violation.detail);
            violation
        })
    }
}

/// The `x-amz-replication-status` of a current version, once its copy has no lag.
pub(crate) fn status_of(version: &Version, is_held: bool) -> Option<&'static str> {
    (version.encryption != Encryption::Customer).then_some(if is_held { "FAILED" } else { "COMPLETED" })
}
