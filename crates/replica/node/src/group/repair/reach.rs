//! Which objects a scrub of one bucket covers: its own, and those that it inherits as a fork.

use catalog::query::{self, BodyOwner};
use types::OrderKey;
use types::state::{ReadError, StateRead};

pub(super) struct Reach<'a> {
    bucket: &'a str,
    prefix: &'a str,
    /// The buckets from which it reads, each with the position of the snapshot.
    sources: Vec<(String, OrderKey)>,
}

impl<'a> Reach<'a> {
    pub(super) fn of(rows: &dyn StateRead, (bucket, prefix): &'a (String, String)) -> Result<Self, ReadError> {
        let (mut sources, mut reader) = (Vec::<(String, OrderKey)>::new(), bucket.clone());
        while let Some(base) = query::bucket(rows, &reader)?.and_then(|row| row.history?.base) {
            // A bucket that is being rolled back is its own source.
            if base.source == *bucket || sources.iter().any(|(known, _)| *known == base.source) {
                break;
            }
            reader.clone_from(&base.source);
            sources.push((base.source, base.position));
        }
        Ok(Self { bucket, prefix, sources })
    }

    /// Also covers a version of a source that the fork has replaced, or that is older than the one in the snapshot.
    pub(super) fn covers(&self, owner: &BodyOwner) -> bool {
        let is_inherited = |(source, position): &(String, OrderKey)| {
            owner.bucket == *source && owner.order < *position && !owner.is_upload
        };
        owner.key.starts_with(self.prefix) && (owner.bucket == self.bucket || self.sources.iter().any(is_inherited))
    }

    /// The same where the age of the version is unknown.
    pub(super) fn may_cover(&self, bucket: &str, key: &str) -> bool {
        key.starts_with(self.prefix)
            && (bucket == self.bucket || self.sources.iter().any(|(source, _)| source == bucket))
    }
}
