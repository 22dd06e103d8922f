//! The model: a snapshot, a time and a fork are full copies, and a rollback rewrites the bucket at once.

use std::collections::{BTreeMap, BTreeSet};

use types::Timestamp;
use types::command::Versioning;

/// What a client can see of an object.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Object {
    pub(super) segments: Vec<Segment>,
    pub(super) tags: Vec<(String, String)>,
    pub(super) is_public: bool,
}

/// A run of bytes, and the sealed key that it is encrypted with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Segment {
    pub(super) bytes: Bytes,
    pub(super) key: Option<u8>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Bytes {
    Inline(String),
    Placed(u8),
}

impl Object {
    pub(super) fn is_encrypted(&self) -> bool {
        self.segments.iter().any(|segment| segment.key.is_some())
    }

    pub(super) fn private(&self) -> Self {
        Self { is_public: false, ..self.clone() }
    }
}

pub(super) type Contents = BTreeMap<String, Object>;

pub(super) fn private(contents: &Contents) -> Contents {
    contents.iter().map(|(key, object)| (key.clone(), object.private())).collect()
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Version {
    /// `None`: a delete marker.
    pub(super) object: Option<Object>,
    pub(super) is_null: bool,
    pub(super) is_held: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) contents: Contents,
    pub(super) retained_until_ms: u64,
    pub(super) is_sealed: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Base {
    pub(super) source: String,
    pub(super) snapshot: String,
    /// Only an erasure in the source, dropping a fork and the lifecycle show which keys are settled.
    pub(super) settled: BTreeSet<String>,
    /// The keys that a rollback has changed. Until such a key is settled, its newest version is pending.
    pub(super) rewritten: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Window {
    pub(super) keep_s: u64,
    /// Times from here on must be readable. Somewhat earlier ones may be.
    pub(super) promised: Timestamp,
    /// A copy after every command, except while the bucket has a base.
    pub(super) copies: BTreeMap<Timestamp, Contents>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Bucket {
    pub(super) versioning: Versioning,
    pub(super) has_lock: bool,
    pub(super) has_lifecycle: bool,
    pub(super) demands_encryption: bool,
    /// Newest first.
    pub(super) versions: BTreeMap<String, Vec<Version>>,
    pub(super) snapshots: BTreeMap<String, Snapshot>,
    pub(super) window: Option<Window>,
    pub(super) base: Option<Base>,
}

impl Bucket {
    pub(super) fn contents(&self) -> Contents {
        self.versions.keys().filter_map(|key| Some((key.clone(), self.object(key)?))).collect()
    }

    pub(super) fn object(&self, key: &str) -> Option<Object> {
        self.versions.get(key)?.first()?.object.clone()
    }

    /// Writes an object, or deletes the key.
    pub(super) fn set(&mut self, key: &str, object: Option<Object>) {
        let is_null = self.versioning != Versioning::Enabled;
        let versions = self.versions.entry(key.to_owned()).or_default();
        versions.retain(|version| !(is_null && version.is_null));
        if object.is_some() || self.versioning != Versioning::Off {
            versions.insert(0, Version { object, is_null, is_held: false });
        }
        self.settle(key);
    }

    /// Makes a key what it is in `contents`. Only an undo publishes a private object. Returns whether the key changed.
    pub(super) fn restore(&mut self, key: &str, contents: &Contents, is_undo: bool) -> bool {
        let present = self.object(key);
        let stays_private = !is_undo && present.as_ref().is_some_and(|object| !object.is_public);
        let object = contents.get(key).map(|old| if stays_private { old.private() } else { old.clone() });
        if present == object {
            return false;
        }
        if self.versioning == Versioning::Off {
            self.set(key, object);
        } else {
            self.versions
                .entry(key.to_owned())
                .or_default()
                .insert(0, Version { object, is_null: false, is_held: false });
        }
        true
    }

    pub(super) fn settle(&mut self, key: &str) {
        if let Some(base) = &mut self.base {
            base.settled.insert(key.to_owned());
        }
    }

    pub(super) fn is_settled(&self, key: &str) -> bool {
        self.base.as_ref().is_none_or(|base| base.settled.contains(key))
    }

    pub(super) fn is_pending(&self, key: &str) -> bool {
        !self.is_settled(key) && self.base.as_ref().is_some_and(|base| base.rewritten.contains(key))
    }

    /// A pending version is never written if the version below it has become the same.
    pub(super) fn drop_needless_pending(&mut self, key: &str) {
        let versions = self.versions.get_mut(key).unwrap();
        if versions[0].object.as_ref() == versions.get(1).and_then(|below| below.object.as_ref()) {
            versions.remove(0);
            self.base.as_mut().unwrap().rewritten.remove(key);
        }
    }

    pub(super) fn erase(&mut self, key: &str) {
        self.versions.remove(key);
        if let Some(base) = &mut self.base {
            base.settled.remove(key);
        }
        let copies = self.window.iter_mut().flat_map(|window| window.copies.values_mut());
        for contents in self.snapshots.values_mut().map(|snapshot| &mut snapshot.contents).chain(copies) {
            contents.remove(key);
        }
    }

    pub(super) fn pass(&mut self, now: Timestamp) {
        let contents = self.base.is_none().then(|| self.contents());
        let Some(window) = &mut self.window else { return };
        window.promised = window.promised.max(now.minus_ns(window.keep_s * 1_000_000_000));
        window.copies.extend(contents.map(|contents| (now, contents)));
    }

    /// The placed bodies of its versions and snapshots.
    pub(super) fn placements(&self) -> impl Iterator<Item = u8> {
        let live = self.versions.values().flatten().filter_map(|version| version.object.as_ref());
        let objects = live.chain(self.snapshots.values().flat_map(|snapshot| snapshot.contents.values()));
        objects.flat_map(|object| &object.segments).filter_map(|segment| match segment.bytes {
            Bytes::Placed(id) => Some(id),
            Bytes::Inline(_) => None,
        })
    }
}
