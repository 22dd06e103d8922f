//! What the other groups last said about their shards of the buckets that have a quota.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use types::GroupId;

use crate::replica::usage::Usage;

/// The figures of a group that cannot be reached are kept.
#[derive(Default)]
pub(crate) struct OtherShards(RwLock<BTreeMap<String, BTreeMap<GroupId, Usage>>>);

impl OtherShards {
    /// `own` plus the other shards of the bucket.
    pub(crate) fn add_to(&self, bucket: &str, own: Usage) -> Usage {
        let add = |sum: Usage, shard: &Usage| Usage {
            objects: sum.objects.saturating_add(shard.objects),
            bytes: sum.bytes.saturating_add(shard.bytes),
        };
        self.0.read().get(bucket).map_or(own, |shards| shards.values().fold(own, add))
    }

    pub(crate) fn set(&self, bucket: &str, group: GroupId, usage: Usage) {
        self.0.write().entry(bucket.to_owned()).or_default().insert(group, usage);
    }

    /// Forgets the shards that `is_wanted` does not accept.
    pub(crate) fn retain(&self, is_wanted: impl Fn(&str, GroupId) -> bool) {
        self.0.write().retain(|bucket, shards| {
            shards.retain(|group, _| is_wanted(bucket, *group));
            !shards.is_empty()
        });
    }
}
