//! The bucket cache. Every object request reads its bucket, and buckets rarely change.
//!
//! Only commands that touch all slots write bucket rows. Entries are served until such a command becomes visible
//! (`replica/gate.rs`), which invalidates all of them at once.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use catalog::rows::BucketRow;
use parking_lot::RwLock;
use types::limits::BUCKETS_MAX;
use types::state::{ReadError, StateRead};

use crate::group::state::StateStore;
use crate::replica::gate::SharedGeneration;

/// How often rows are read that change meanwhile, before they are read from one snapshot.
const TRIES: usize = 4;

/// What can be made of a bucket's rows and kept.
pub trait Kept {
    /// How many bytes it takes in memory, about.
    fn held_len(&self) -> usize;
}

impl Kept for BucketRow {
    fn held_len(&self) -> usize {
        size_of::<Self>() + self.owner.len()
    }
}

/// What was made of the rows of buckets that exist ([`crate::Node::of_bucket`]): of no more than a cluster may have, and bounded by
/// bytes.
pub struct BucketCache<V> {
    kept: RwLock<All<V>>,
    len_max: usize,
}

struct All<V> {
    generation: SharedGeneration,
    buckets: HashMap<String, Arc<V>>,
    len: usize,
}

impl<V> All<V> {
    fn of(generation: SharedGeneration) -> Self {
        Self { generation, buckets: HashMap::new(), len: 0 }
    }
}

impl<V> fmt::Debug for BucketCache<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketCache").field("len_max", &self.len_max).finish_non_exhaustive()
    }
}

impl<V: Kept> BucketCache<V> {
    /// Keeps at most `len_max` bytes.
    #[must_use]
    pub fn new(len_max: usize) -> Self {
        Self { kept: RwLock::new(All::of(SharedGeneration::default())), len_max }
    }

    /// What `read` makes of a bucket's rows, all of one instant. It may be called more than once.
    pub(crate) fn read(
        &self,
        state: &StateStore,
        bucket: &str,
        read: impl Fn(&dyn StateRead) -> Result<Option<V>, ReadError>,
    ) -> Result<Option<Arc<V>>, ReadError> {
        for _ in 0..TRIES {
            let generation = state.overlay.shared_generation();
            if let Some(found) = self.find(generation, bucket) {
                return Ok(Some(found));
            }
            let made = state.read(|rows| read(rows))?;
            // Rows that are read one after the other may belong to two instants, unless nothing changed meanwhile.
            if generation.is_settled() && state.overlay.shared_generation() == generation {
                return Ok(made.map(|made| self.keep(generation, bucket, made)));
            }
        }
        Ok(read(&state.view())?.map(Arc::new))
    }

    fn find(&self, generation: SharedGeneration, bucket: &str) -> Option<Arc<V>> {
        let kept = self.kept.read();
        if !generation.is_settled() || kept.generation != generation {
            return None;
        }
        kept.buckets.get(bucket).cloned()
    }

    fn keep(&self, generation: SharedGeneration, bucket: &str, made: V) -> Arc<V> {
        let len = bucket.len() + made.held_len();
        let made = Arc::new(made);
        let mut kept = self.kept.write();
        if kept.generation < generation || kept.len + len > self.len_max || kept.buckets.len() >= BUCKETS_MAX {
            *kept = All::of(kept.generation.max(generation));
        }
        if kept.generation == generation && len <= self.len_max {
            kept.len += len;
            kept.buckets.insert(bucket.to_owned(), made.clone());
        }
        made
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::{Slot, SlotSet};

    use super::*;
    use crate::replica::gate::Gate;

    impl Kept for &'static str {
        fn held_len(&self) -> usize {
            self.len()
        }
    }

    /// Whose the bucket is, when the state says that `state` does.
    fn owner(cache: &BucketCache<&'static str>, generation: SharedGeneration, state: &'static str) -> &'static str {
        let found = cache.find(generation, "logs");
        *found.unwrap_or_else(|| cache.keep(generation, "logs", state))
    }

    #[test]
    fn a_bucket_is_kept_until_a_command_on_all_slots_becomes_visible() {
        let (cache, gate) = (BucketCache::new(100), Gate::default());
        assert_eq!(owner(&cache, gate.shared(), "ada"), "ada");
        gate.pass(&SlotSet::of(vec![Slot(1)]), || {});
        assert_eq!(owner(&cache, gate.shared(), "bob"), "ada", "no `*` command came");
        gate.pass(&SlotSet::All, || {
            assert!(cache.find(gate.shared(), "logs").is_none(), "nothing is served meanwhile");
        });
        assert_eq!(owner(&cache, gate.shared(), "bob"), "bob");
    }

    #[test]
    fn what_was_read_before_a_change_is_not_served_after_it() {
        let (cache, gate) = (BucketCache::new(100), Gate::default());
        let before = gate.shared();
        gate.pass(&SlotSet::All, || {});
        assert_eq!(owner(&cache, gate.shared(), "bob"), "bob");
        assert_eq!(owner(&cache, before, "ada"), "ada");
        assert_eq!(owner(&cache, gate.shared(), "eve"), "bob");
    }

    #[test]
    fn no_more_is_kept_than_there_is_room_for() {
        let (cache, now) = (BucketCache::new(20), Gate::default().shared());
        for bucket in ["a", "b", "c"] {
            cache.keep(now, bucket, "seven..");
            assert!(cache.find(now, bucket).is_some());
            assert!(cache.kept.read().len <= 20);
        }
        cache.keep(now, "d", "more than there is room for");
        assert!(cache.find(now, "d").is_none());
    }
}
