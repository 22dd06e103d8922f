//! The versions of one key, and their comparison with listings and reads.

use super::verdict::{Check, Checked, Verdict};

pub(crate) const NULL: &str = "null";

#[derive(Clone, Default, Debug)]
pub(crate) struct Object {
    /// Oldest first.
    pub(crate) versions: Vec<Version>,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Version {
    /// `None` until a response or a listing has shown it.
    pub(crate) id: Option<String>,
    /// `None` for a delete marker.
    pub(crate) size: Option<u64>,
    /// The request that stored it. A rollback keeps this number, and a copy gets a new one.
    pub(crate) write: u64,
    pub(crate) is_tagged: bool,
    pub(crate) is_public: bool,
    pub(crate) encryption: Encryption,
    pub(crate) is_multipart: bool,
    /// `None` until a read has shown it.
    pub(crate) lock: Option<Lock>,
    pub(crate) origin: Origin,
    /// The manual allows the next listing to have it or not.
    pub(crate) is_optional: bool,
}

/// Ordered by how little the cluster can read by itself.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) enum Encryption {
    #[default]
    Off,
    S3,
    Kms,
    Customer,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Lock {
    pub(crate) is_held: bool,
    pub(crate) retention: Option<Retention>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Retention {
    /// Lasts longer than any run.
    Governance,
    /// Lasts until days are skipped.
    Compliance,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Origin {
    #[default]
    Local,
    /// A fork reads it from its source.
    Inherited,
    /// Inherited, but a request may have copied it into the fork.
    Touched,
    Imported(usize),
}

/// An entry of ListObjectVersions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Listed {
    pub(crate) id: String,
    pub(crate) size: Option<u64>,
    pub(crate) is_latest: bool,
}

/// What a GET returned.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Read {
    pub(crate) size: u64,
    /// Whether the bytes differ from those that were uploaded with this size.
    pub(crate) is_damaged: bool,
    pub(crate) is_tagged: bool,
    pub(crate) encryption: Encryption,
    pub(crate) lock: Lock,
}

impl Object {
    /// The version that a plain GET returns.
    pub(crate) fn current(&self) -> Option<&Version> {
        self.versions.last().filter(|version| version.size.is_some())
    }

    /// Adds a version, in place of one with the same ID.
    pub(crate) fn push(&mut self, version: Version) {
        self.versions.retain(|old| old.id.is_none() || old.id != version.id);
        self.versions.push(version);
    }

    /// Compares only the latest entry. The others are provisional during a rollback.
    pub(crate) fn check_latest(&self, listed: &[Listed]) -> Checked {
        let latest = listed.iter().find(|entry| entry.is_latest).and_then(|entry| entry.size);
        let current = self.current().and_then(|version| version.size);
        Check::Durability.that(latest == current, "the latest listed version is not the current one", (current, listed))
    }

    /// Compares a listing, oldest first, and then agrees with it. The order of older delete markers is not compared.
    pub(crate) fn reconcile(&mut self, listed: &[Listed]) -> Checked {
        let expected: Vec<_> = self.versions.iter().map(|version| (version.id.clone(), version.size)).collect();
        let is_known = |entry: &Listed| expected.contains(&(Some(entry.id.clone()), entry.size));
        let (mut unclaimed, mut is_lost): (Vec<&Listed>, _) = (listed.iter().collect(), false);
        self.versions.retain_mut(|version| {
            let found = unclaimed.iter().position(|entry| {
                entry.size == version.size && version.id.as_ref().map_or(!is_known(entry), |id| *id == entry.id)
            });
            is_lost |= found.is_none() && !version.is_optional;
            version.id = found.map(|index| unclaimed.remove(index).id.clone());
            version.is_optional = false;
            found.is_some()
        });
        self.versions.extend(unclaimed.iter().map(|entry| Version::listed(entry)));
        let bodies = self.versions.iter().filter(|version| version.size.is_some()).flat_map(|version| &version.id);
        let latest: Vec<&String> = listed.iter().filter(|entry| entry.is_latest).map(|entry| &entry.id).collect();
        let is_ordered = bodies.eq(listed.iter().filter(|entry| entry.size.is_some()).map(|entry| &entry.id))
            && latest == Vec::from_iter(self.versions.last().and_then(|version| version.id.as_ref()));
        if !is_ordered {
            self.versions.sort_by_key(|version| {
                let id = version.id.as_ref();
                (id == latest.first().copied(), listed.iter().position(|entry| Some(&entry.id) == id))
            });
        }
        let detail = ("expected", &expected, "listed", listed);
        Check::Durability.that(!is_lost, "an acknowledged version is gone", detail)?;
        Check::Outcome.that(unclaimed.is_empty(), "a version exists that was removed or never acknowledged", detail)?;
        Check::Durability.that(is_ordered, "versions are out of order", detail)
    }

    /// Takes what an import has left. It may store only `offered` sizes, and only in a key that nobody else has written.
    pub(crate) fn import(&mut self, source: usize, offered: &[u64], listed: &[Listed]) -> Checked {
        let origin = Origin::Imported(source);
        let is_own = self.versions.iter().all(|version| version.origin == origin);
        let unchanged = self.reconcile(listed);
        if !is_own {
            return Check::Durability.that(unchanged.is_ok(), "an import changes a key of another writer", unchanged);
        }
        self.versions.iter_mut().for_each(|version| version.origin = origin);
        let is_offered = listed.iter().filter_map(|entry| entry.size).all(|size| offered.contains(&size));
        Check::Outcome.that(is_offered, "an import stores what its source never had", (offered, listed))
    }
}

impl Version {
    pub(crate) fn may_remove(&self, bypasses_governance: bool) -> Verdict {
        match self.lock {
            None => Verdict::surely_if(self.size.is_none()),
            Some(Lock { is_held: true, .. } | Lock { retention: Some(Retention::Compliance), .. }) => Verdict::Refuse,
            Some(Lock { retention, .. }) => Verdict::only_if(retention.is_none() || bypasses_governance),
        }
    }

    pub(crate) fn check_lock(&mut self, seen: Lock) -> Checked {
        let expected = self.lock.replace(seen);
        Check::Durability.that(expected.is_none_or(|lock| lock == seen), "a lock has changed", (expected, seen))
    }

    fn listed(entry: &Listed) -> Self {
        Self { id: Some(entry.id.clone()), size: entry.size, ..Self::default() }
    }
}

/// Compares an administrator's read by some route with the version that it must return.
pub(crate) fn check_read(route: &str, expected: Option<&Version>, read: Option<Read>) -> Checked {
    let what = match (expected, read) {
        (Some(_), None) => "misses an object",
        (None, Some(_)) => "returns an object that should be absent",
        (Some(version), Some(read)) if version.size != Some(read.size) || read.is_damaged => "returns other bytes",
        (Some(version), Some(read)) if version.is_tagged != read.is_tagged => "returns other tags",
        (Some(version), Some(read)) if read.encryption < version.encryption => "shows weaker encryption",
        _ => return Ok(()),
    };
    Err(Check::Durability.violation(&format!("{route} {what}"), (expected, read)))
}
