//! Matches the versions of a key in the source with those in the cluster.

use std::collections::BTreeMap;

use api::import::{Attributes, KeyState, Version};

use crate::listing::{Listed, NULL};

/// The source version ID of a delete marker that stands in for a current version that cannot be imported.
pub(crate) const PLACEHOLDER: &str = "entangle-placeholder";

/// How the two sides of a key relate. All lists are oldest first.
#[derive(Debug, Default)]
pub(crate) struct Plan<'a> {
    /// Versions that are imported.
    pub(crate) matched: Vec<(&'a Listed, &'a Version)>,
    /// Versions that are newer than every imported one.
    pub(crate) new: Vec<&'a Listed>,
    /// Versions that are missing below an imported one. A version can only be added on top.
    pub(crate) passed: Vec<&'a Listed>,
    /// Imported versions that the source no longer has, or has changed in place.
    pub(crate) stale: Vec<&'a Version>,
    /// The imported version `null`, if a new one replaces it.
    pub(crate) replaced: Option<&'a Version>,
    /// See [`PLACEHOLDER`].
    pub(crate) placeholders: Vec<&'a Version>,
    /// The matched versions have another order in the cluster.
    pub(crate) is_reordered: bool,
    /// A client has written to the key or removed a version of it, so versions are neither added nor removed.
    pub(crate) is_local: bool,
}

impl<'a> Plan<'a> {
    /// `source` is newest first.
    pub(crate) fn of(source: &'a [Listed], state: &'a KeyState) -> Self {
        let (mut plan, mut previous) = (Self::default(), None);
        let (mut imported, mut stale) = (BTreeMap::<&str, (usize, &Version)>::new(), Vec::new());
        for (at, version) in state.versions.iter().rev().enumerate() {
            match version.source_version_id.as_deref() {
                Some(PLACEHOLDER) => plan.placeholders.push(version),
                // Of two copies of one version, the older is outdated.
                Some(id) => stale.extend(imported.insert(id, (at, version))),
                None => {}
            }
        }
        for listed in source.iter().rev() {
            let is_outdated = |&(at, version): &(usize, &Version)| match listed.id.as_str() {
                // This ID is used again by every write without versioning.
                NULL => difference(listed, version).is_some(),
                // MinIO changes a version in place when it is copied onto itself. A new copy can only go on top.
                _ => listed.modified_ms > version.modified_ms && at + 1 == state.versions.len() && !version.changed,
            };
            match imported.get(listed.id.as_str()).copied().filter(|copy| !is_outdated(copy)) {
                Some((at, version)) => {
                    imported.remove(listed.id.as_str());
                    plan.is_reordered |= previous > Some(at);
                    previous = Some(at);
                    plan.passed.append(&mut plan.new);
                    plan.matched.push((listed, version));
                }
                None => plan.new.push(listed),
            }
        }
        let replaced = plan.new.iter().any(|listed| listed.id == NULL).then(|| imported.remove(NULL)).flatten();
        plan.replaced = replaced.map(|(_, version)| version);
        plan.is_local = state.removed_until_ms.is_some()
            || state.versions.first().is_some_and(|current| current.source_version_id.is_none())
            || replaced.is_some_and(|(_, version)| version.changed);
        stale.extend(imported.into_values());
        stale.sort_unstable_by_key(|(at, _)| *at);
        plan.stale = stale.into_iter().map(|(_, version)| version).collect();
        plan
    }

    /// The versions of the source that the cluster lacks.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &'a Listed> {
        self.passed.iter().chain(&self.new).copied()
    }

    /// The imported versions that the source does not list.
    pub(crate) fn surplus(&self) -> Vec<&'a Version> {
        self.stale.iter().chain(&self.replaced).chain(&self.placeholders).copied().collect()
    }
}

/// Whether the cluster refuses to give a version the `new` tags and locks, or to remove it if there are none.
pub(crate) fn is_locked(old: &Attributes, new: Option<&Attributes>, now_ms: u64) -> bool {
    let retention = old.retention.filter(|retention| retention.until_ms > now_ms);
    let Some(new) = new else { return retention.is_some() || old.legal_hold == Some(true) };
    retention.is_some_and(|old| {
        old.compliance && new.retention.is_none_or(|new| !new.compliance || new.until_ms < old.until_ms)
    })
}

/// The first listed property in which an imported version differs from its source.
pub(crate) fn difference(listed: &Listed, version: &Version) -> Option<&'static str> {
    let properties = [
        ("kind", listed.marker == version.marker),
        ("size", listed.size == version.size),
        ("ETag", listed.etag == version.etag || listed.etag.is_empty()),
        ("date", listed.modified_ms == version.modified_ms),
    ];
    properties.into_iter().find(|(_, is_equal)| !is_equal).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Words are `ID` or `ID@DATE`, newest first. In the cluster, the ID `local` is a version that a client wrote.
    fn plan(source: &str, cluster: &str) -> String {
        let words = |text: &str| -> Vec<(String, u64)> {
            let word = |word: &str| {
                let (id, date) = word.split_once('@').unwrap_or((word, "0"));
                (id.to_owned(), date.parse().unwrap_or_default())
            };
            text.split_whitespace().map(word).collect()
        };
        let listed = |(id, modified_ms)| Listed { id, modified_ms, ..Listed::default() };
        let version = |(id, modified_ms): (String, u64)| Version {
            source_version_id: Some(id).filter(|id| id != "local"),
            modified_ms,
            ..Version::default()
        };
        let source: Vec<Listed> = words(source).into_iter().map(listed).collect();
        let state = KeyState { versions: words(cluster).into_iter().map(version).collect(), ..KeyState::default() };
        let plan = Plan::of(&source, &state);
        let mut steps: Vec<String> = plan.new.iter().map(|listed| format!("+{}", listed.id)).collect();
        steps.extend(plan.passed.iter().map(|listed| format!("!{}", listed.id)));
        steps.extend(
            plan.stale.iter().map(|version| format!("-{}", version.source_version_id.as_deref().unwrap_or("?"))),
        );
        steps.extend(plan.is_local.then(|| "local".to_owned()));
        steps.extend(plan.is_reordered.then(|| "reordered".to_owned()));
        steps.join(" ")
    }

    #[test]
    fn plans() {
        for (source, cluster, expected) in [
            ("c b a", "", "+a +b +c"),
            ("c b a", "a", "+b +c"),
            ("c b a", "c b a", ""),
            ("c b a", "c a", "!b"),
            ("d a", "c b a", "+d -b -c"),
            ("b a", "a b", "reordered"),
            ("null@2", "null@1", "+null"),
            ("null@2 b", "b null@1", "+null"),
            ("b null@1", "b null@1", ""),
            ("b@2 a", "b@1 a", "+b -b"),
            ("b@2 a", "b@2 b@1 a", "-b"),
            ("c b@2", "c b@1", ""),
            ("b a", "local a", "+b local"),
            ("b a", "entangle-placeholder a", "+b"),
            ("", "null", "-null"),
        ] {
            assert_eq!(plan(source, cluster), expected, "{source} against {cluster}");
        }
    }
}
