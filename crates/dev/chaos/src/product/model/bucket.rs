//! A bucket, and what writes, snapshots, rollbacks, forks and lifecycle rules do to it.

use std::collections::{BTreeMap, BTreeSet};

use super::object::{Encryption, Lock, NULL, Object, Origin, Retention, Version};
use super::replication::BucketCopy;
use super::verdict::Verdict;

/// Lifecycle rules apply to the keys below this prefix.
pub(crate) const EXPIRING: &str = "tmp/";

#[derive(Clone, Default, Debug)]
pub(crate) struct Bucket {
    /// The keys that steps use now.
    pub(crate) keys: [String; 3],
    pub(crate) objects: BTreeMap<String, Object>,
    pub(crate) erased: BTreeSet<String>,
    pub(crate) settings: Settings,
    pub(crate) versioning: Versioning,
    pub(crate) has_object_lock: bool,
    pub(crate) location: Option<String>,
    pub(crate) is_sharded: bool,
    /// Snapshots, and times in the window. Oldest first.
    pub(crate) points: Vec<Point>,
    pub(crate) has_window: bool,
    /// Of a fork that depends on its source.
    pub(crate) base: Option<Base>,
    /// The background job of a rollback may still run.
    pub(crate) is_rolling_back: bool,
    /// A lifecycle rule has been due.
    pub(crate) has_expired: bool,
    /// Of a bucket that is replicated.
    pub(crate) copy: Option<BucketCopy>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Versioning {
    #[default]
    Off,
    Enabled,
    Suspended,
}

/// What `rollback --settings` restores.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Settings {
    pub(crate) policy: Policy,
    pub(crate) ignores_acls: bool,
    pub(crate) encryption: Encryption,
    pub(crate) retains: bool,
    pub(crate) rule: Option<Rule>,
}

/// Denials apply to the reads of everybody but the administrator.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Policy {
    pub(crate) is_public: bool,
    pub(crate) denies_tagged: bool,
    pub(crate) denies_prefix: bool,
}

/// A lifecycle rule, which becomes due when days are next skipped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Rule {
    pub(crate) is_for_noncurrent: bool,
    pub(crate) day: u64,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Point {
    /// The name of a snapshot, or an RFC 3339 time.
    pub(crate) name: String,
    pub(crate) objects: BTreeMap<String, Version>,
    /// `None` if it has none, or if they are unknown.
    pub(crate) settings: Option<Settings>,
    pub(crate) is_sealed: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Base {
    pub(crate) source: String,
    pub(crate) point: Point,
}

impl Point {
    pub(crate) fn is_time(&self) -> bool {
        self.name.contains(':')
    }

    pub(crate) fn alias(&self, bucket: &str) -> String {
        let name = if self.is_time() { self.name.replace(['-', ':', '.'], "") } else { self.name.clone() };
        format!("{bucket}--{}-s3alias", name.to_lowercase())
    }
}

impl Bucket {
    pub(crate) fn object(&mut self, key: &str) -> &mut Object {
        self.objects.entry(key.to_owned()).or_default()
    }

    pub(crate) fn versions(&self, key: &str) -> &[Version] {
        self.objects.get(key).map_or(&[], |object| &object.versions)
    }

    pub(crate) fn all_versions(&self) -> impl Iterator<Item = &Version> {
        self.objects.values().flat_map(|object| &object.versions)
    }

    pub(crate) fn current(&self, key: &str) -> Option<&Version> {
        self.objects.get(key)?.current()
    }

    /// A client's write of a version or a delete marker.
    pub(crate) fn write(&mut self, key: &str, mut version: Version) {
        if self.versioning != Versioning::Enabled {
            version.id = Some(NULL.to_owned());
        }
        let retention = (self.settings.retains && version.size.is_some()).then_some(Retention::Governance);
        self.store(key, Version { lock: Some(Lock { is_held: false, retention }), ..version });
    }

    /// Notes a request that may copy an inherited object into a fork.
    pub(crate) fn touch(&mut self, key: &str) {
        let inherited = self.object(key).versions.iter_mut().filter(|version| version.origin == Origin::Inherited);
        inherited.for_each(|version| version.origin = Origin::Touched);
    }

    /// Forks and buckets in a rollback may refuse erasures and changes of versioning.
    pub(crate) fn is_independent(&self) -> Verdict {
        Verdict::surely_if(self.base.is_none() && !self.is_rolling_back)
    }

    pub(crate) fn may_have_history(&self) -> Verdict {
        Verdict::only_if(!self.is_sharded).and(self.is_independent())
    }

    /// The bucket as it is now.
    pub(crate) fn point(&self, name: &str) -> Point {
        let objects = self.objects.iter().filter_map(|(key, object)| Some((key.clone(), object.current()?.clone())));
        Point { name: name.to_owned(), objects: objects.collect(), settings: Some(self.settings), is_sealed: false }
    }

    /// Makes the keys below `prefix` what they were. No version of a versioned bucket is removed, and an existing object
    /// becomes public only with `restores_acls`.
    pub(crate) fn restore(&mut self, point: &Point, prefix: &str, deletes: bool, restores_acls: bool) {
        let keys: BTreeSet<String> = self.objects.keys().chain(point.objects.keys()).cloned().collect();
        for key in keys.iter().filter(|key| key.starts_with(prefix)) {
            let now = self.current(key);
            let Some(old) = point.objects.get(key) else {
                if deletes && now.is_some() {
                    self.store(key, Version::default());
                }
                continue;
            };
            let is_public = old.is_public && (restores_acls || now.is_none_or(|now| now.is_public));
            let same =
                now.filter(|now| (now.size, now.is_tagged, now.is_public) == (old.size, old.is_tagged, is_public));
            if same.is_none_or(|now| now.write != old.write) {
                // A copy with the same bytes may or may not count as the same object.
                let is_optional = same.is_some() && self.versioning != Versioning::Off;
                let version = Version { id: None, lock: None, origin: Origin::Local, is_public, is_optional, ..*old };
                self.store(key, version);
            }
        }
    }

    /// With `drops`, the inherited objects are discarded.
    pub(crate) fn detach(&mut self, drops: bool) {
        self.base = None;
        for object in self.objects.values_mut() {
            object.versions.retain(|version| !drops || version.origin != Origin::Inherited);
            for version in &mut object.versions {
                version.is_optional = drops && version.origin == Origin::Touched;
            }
        }
    }

    /// Two days pass: compliance retentions end, and the lifecycle rule removes what is due.
    pub(crate) fn skip_days(&mut self) {
        let versions = self.objects.values_mut().flat_map(|object| &mut object.versions);
        for lock in versions.flat_map(|version| &mut version.lock) {
            lock.retention.take_if(|retention| *retention == Retention::Compliance);
        }
        let Some(rule) = self.settings.rule.take() else { return };
        self.has_expired = true;
        for key in Vec::from_iter(self.objects.keys().filter(|key| key.starts_with(EXPIRING)).cloned()) {
            let origin = self.current(&key).map(|version| version.origin);
            let is_fork = self.base.is_some();
            let versions = &mut self.object(&key).versions;
            if rule.is_for_noncurrent {
                let current = versions.pop();
                // The rule's days exceed the age of the run when it was set, so later rules spare younger versions.
                versions.retain(|version| rule.day > 0 || version.may_remove(false) != Verdict::Accept);
                versions.iter_mut().for_each(|old| old.is_optional = old.may_remove(false) != Verdict::Refuse);
                versions.extend(current);
                continue;
            }
            match origin {
                Some(Origin::Inherited) if is_fork => {}
                Some(Origin::Touched) if is_fork => versions[0].is_optional = true,
                Some(_) => self.write(&key, Version::default()),
                None => {}
            }
            if let [marker @ Version { size: None, .. }] = &mut self.object(&key).versions[..] {
                marker.is_optional = true;
            }
        }
    }

    /// What `bucket restore` makes of SSE-C versions: delete markers, or nothing without versioning.
    pub(crate) fn skip_customer_keys(&mut self) {
        for object in self.objects.values_mut() {
            for version in object.versions.iter_mut().filter(|version| version.encryption == Encryption::Customer) {
                version.size = None;
            }
            object.versions.retain(|version| version.size.is_some() || self.versioning != Versioning::Off);
        }
    }

    pub(super) fn fork(&self, source: &str, point: &Point) -> Self {
        let mut fork = Self {
            keys: self.keys.clone(),
            settings: Settings { encryption: self.settings.encryption, ..Settings::default() },
            location: self.location.clone(),
            base: Some(Base { source: source.to_owned(), point: point.clone() }),
            ..Self::default()
        };
        for (key, old) in &point.objects {
            fork.write(
                key,
                Version { id: None, is_public: false, is_optional: false, origin: Origin::Inherited, ..*old },
            );
        }
        fork
    }

    pub(super) fn forget(&mut self, key: &str) {
        self.objects.remove(key);
        self.points.iter_mut().for_each(|point| drop(point.objects.remove(key)));
        self.erased.insert(key.to_owned());
    }

    fn store(&mut self, key: &str, version: Version) {
        if let Some(copy) = self.copy.as_mut().filter(|_| version.encryption != Encryption::Customer) {
            copy.selected.extend(version.size.map(|size| (key.to_owned(), size)));
        }
        match (self.versioning, version.size) {
            (Versioning::Off, None) => self.object(key).versions.clear(),
            (Versioning::Off, Some(_)) => self.object(key).push(Version { id: Some(NULL.to_owned()), ..version }),
            _ => self.object(key).push(version),
        }
    }
}
