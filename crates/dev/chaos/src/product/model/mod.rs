//! What the manual promises, as data and rules. The model uses only `std` and does no IO.
//!
//! Every uploaded body has a length of its own, from which its bytes follow. A size in a listing or an event therefore names
//! the content. Where the manual allows several results, the model holds an unknown or optional value, and takes the first one
//! that it sees. After a violation it also takes what it saw, so that a run can continue.

pub(super) mod access;
pub(super) mod backup;
pub(super) mod bucket;
pub(super) mod events;
pub(super) mod object;
pub(super) mod replication;
pub(super) mod sites;
#[cfg(test)]
mod tests;
pub(super) mod verdict;

use std::collections::{BTreeMap, BTreeSet};

use bucket::{Bucket, Point};
use object::{Origin, Version};
use verdict::Verdict;

/// Each bucket has one key below each of these. So few keys make steps collide.
const FOLDERS: [&str; 3] = ["doc/a", "doc/b", "tmp/c"];

#[derive(Clone, Default, Debug)]
pub(super) struct Model {
    pub(super) buckets: BTreeMap<String, Bucket>,
    /// The actors whose credentials no longer work.
    pub(super) revoked: BTreeSet<&'static str>,
    /// Keys that were copied or used in a second bucket. An erasure does not reach those records.
    pub(super) copied: BTreeSet<String>,
    /// Days that were skipped.
    pub(super) day: u64,
    serial: u64,
}

impl Model {
    /// A number that was not returned before.
    pub(super) fn serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(super) fn bucket(&mut self, name: &str) -> &mut Bucket {
        self.buckets.get_mut(name).expect("steps name only buckets that exist")
    }

    pub(super) fn create(&mut self, name: &str) -> &mut Bucket {
        let keys = FOLDERS.map(|folder| key_name(folder, self.serial()));
        self.buckets.entry(name.to_owned()).or_insert(Bucket { keys, ..Bucket::default() })
    }

    pub(super) fn fork(&mut self, source: &str, point: &Point, name: &str) {
        let fork = self.buckets[source].fork(source, point);
        self.copied.extend(fork.keys.clone());
        self.buckets.insert(name.to_owned(), fork);
    }

    /// The forks that still depend on a bucket.
    pub(super) fn forks_of(&self, source: &str) -> Vec<String> {
        let depends = |bucket: &Bucket| bucket.base.as_ref().is_some_and(|base| base.source == source);
        self.buckets.iter().filter(|(_, bucket)| depends(bucket)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn may_erase(&self, name: &str, key: &str) -> Verdict {
        let bucket = &self.buckets[name];
        let is_sealed = bucket.points.iter().any(|point| point.is_sealed && point.objects.contains_key(key));
        let locks = bucket.versions(key).iter().map(|version| version.may_remove(false));
        locks.fold(Verdict::only_if(!is_sealed), Verdict::and).and(bucket.is_independent())
    }

    /// Erases a key. Later steps use a new key in its place, because any request would put the name back into the ledger.
    pub(super) fn erase(&mut self, name: &str, slot: usize) {
        let (key, next) = (self.buckets[name].keys[slot].clone(), self.serial());
        let bucket = self.bucket(name);
        bucket.forget(&key);
        bucket.keys[slot] = key_name(FOLDERS[slot], next);
        for fork in self.forks_of(name) {
            let next = self.serial();
            let fork = self.bucket(&fork);
            let Some(inherited) = fork.base.as_mut().and_then(|base| base.point.objects.remove(&key)) else { continue };
            match fork.object(&key).versions.last_mut() {
                Some(Version { origin: Origin::Inherited | Origin::Touched, .. }) => fork.forget(&key),
                Some(own) => own.is_optional = own.size == inherited.size,
                None => {}
            }
            fork.keys[slot] = key_name(FOLDERS[slot], next);
        }
    }
}

/// Long enough not to occur in a data directory by chance.
fn key_name(folder: &str, serial: u64) -> String {
    format!("{folder}-{serial}-object")
}
