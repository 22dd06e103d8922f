//! Resource patterns, without their ARN prefix. MinIO matches a bucket as `bucket/`, and Entangle as `bucket`.

use std::collections::BTreeSet;

use super::actions::Level;

/// The resources of a rule, as Entangle matches them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resources {
    pub(super) patterns: BTreeSet<String>,
    /// `NotResource`.
    pub(super) inverted: bool,
}

impl Resources {
    /// The buckets, or the objects, that MinIO matches with `patterns`. `None` if there are none.
    pub(super) fn translate(level: Level, patterns: &[String], inverted: bool, is_denial: bool) -> Option<Self> {
        let mut translated = BTreeSet::new();
        for pattern in patterns {
            let is_literal = !pattern.contains(['*', '?']);
            if level == Level::Bucket {
                let own = (is_literal || pattern.ends_with('*')).then_some(pattern.as_str());
                let without_slash = pattern.trim_end_matches('*').strip_suffix(['/', '?']);
                let found = own.into_iter().chain(without_slash);
                translated.extend(found.filter(|name| !name.is_empty() && !name.contains('/')).map(str::to_owned));
            } else if !is_literal || pattern.contains('/') {
                translated.insert(pattern.clone());
                // MinIO takes the key `name/` for `name`.
                if is_literal && is_denial != inverted && !pattern.ends_with('/') {
                    translated.insert(format!("{pattern}/"));
                }
            }
        }
        match (translated.is_empty(), inverted) {
            (true, true) => Some(Self::all()),
            (true, false) => None,
            (false, true) if translated.contains("*") => None,
            (false, _) => Some(Self { patterns: translated, inverted }),
        }
    }

    pub(super) fn all() -> Self {
        Self { patterns: ["*".to_owned()].into(), inverted: false }
    }

    /// The resources that both have. Sets `is_narrowed` if the result may lack some of them.
    pub(super) fn intersect(&self, other: &Self, is_narrowed: &mut bool) -> Option<Self> {
        let is_all = |resources: &Self| !resources.inverted && resources.patterns.contains("*");
        if is_all(self) || is_all(other) {
            return Some(if is_all(self) { other } else { self }.clone());
        }
        if self.inverted || other.inverted {
            *is_narrowed = true;
            return None;
        }
        let mut patterns = BTreeSet::new();
        for (left, right) in self.patterns.iter().flat_map(|left| other.patterns.iter().map(move |right| (left, right)))
        {
            if covers(left, right) {
                patterns.insert(right.clone());
            } else if covers(right, left) {
                patterns.insert(left.clone());
            } else {
                *is_narrowed |= may_overlap(left, right);
            }
        }
        (!patterns.is_empty()).then_some(Self { patterns, inverted: false })
    }

    /// One list for the actions on buckets, which `self` is for, and those on objects. `None` if it would match more than the two.
    pub(super) fn join(&self, objects: &Self) -> Option<Self> {
        let is_only_bucket = |pattern: &String| !pattern.contains(['*', '?']) || objects.patterns.contains(pattern);
        let is_only_object = |pattern: &String| pattern.contains('/') || self.patterns.contains(pattern);
        let is_exact = self.patterns.iter().all(is_only_bucket) && objects.patterns.iter().all(is_only_object);
        (is_exact && !self.inverted && !objects.inverted)
            .then(|| Self { patterns: &self.patterns | &objects.patterns, inverted: false })
    }
}

/// Whether `outer` matches everything that the pattern or text `inner` matches. In doubt it does not.
pub(super) fn covers(outer: &str, inner: &str) -> bool {
    let (outer, inner) = (outer.as_bytes(), inner.as_bytes());
    let (mut at_outer, mut at_inner, mut last_star) = (0, 0, None);
    while let Some(&byte) = inner.get(at_inner) {
        match outer.get(at_outer) {
            Some(b'*') => {
                at_outer += 1;
                last_star = Some((at_outer, at_inner));
            }
            Some(&wanted) if wanted == byte || (wanted == b'?' && byte != b'*') => {
                (at_outer, at_inner) = (at_outer + 1, at_inner + 1);
            }
            _ => {
                let Some((after_star, skipped)) = last_star else { return false };
                (at_outer, at_inner) = (after_star, skipped + 1);
                last_star = Some((at_outer, at_inner));
            }
        }
    }
    outer[at_outer..].iter().all(|byte| *byte == b'*')
}

/// For two patterns of which neither covers the other.
fn may_overlap(left: &str, right: &str) -> bool {
    match (left.split_once(['*', '?']), right.split_once(['*', '?'])) {
        (Some((left, _)), Some((right, _))) => left.starts_with(right) || right.starts_with(left),
        _ => false,
    }
}
