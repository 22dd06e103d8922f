//! Resource patterns, without their ARN prefix. In the policy of a user, MinIO matches a bucket as `bucket/`.

use std::collections::BTreeSet;

use super::Subject;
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
    pub(super) fn translate(
        level: Level,
        subject: Subject<'_>,
        patterns: &[String],
        inverted: bool,
        is_denial: bool,
    ) -> Option<Self> {
        let may_widen = is_denial != inverted;
        let mut translated = BTreeSet::new();
        for pattern in patterns {
            match (level, subject) {
                (Level::Account, _) => translated.extend(covers(pattern, "/").then(|| "*".to_owned())),
                // A bucket policy is about one bucket, so `*` stands for that bucket.
                (Level::Bucket | Level::ObjectAcl, Subject::Anonymous { bucket }) => {
                    translated.extend(covers(pattern, bucket).then(|| "*".to_owned()));
                }
                (Level::Bucket, _) => translated.extend(buckets(pattern).map(str::to_owned)),
                // `*x*/*` also matches keys with an `x` in any bucket, which must not add rights.
                (Level::ObjectAcl, _) => {
                    for name in buckets(pattern).filter(|name| may_widen || is_literal(name.trim_end_matches('*'))) {
                        translated.insert(if name == "*" { name.to_owned() } else { format!("{name}/*") });
                    }
                }
                (Level::Object, Subject::Anonymous { bucket }) if !reaches_into(pattern, bucket) => {}
                (Level::Object, _) if is_literal(pattern) && !pattern.trim_end_matches('/').contains('/') => {}
                (Level::Object, _) => {
                    translated.insert(pattern.clone());
                    // MinIO takes the key `name/` for `name`.
                    if is_literal(pattern) && !pattern.ends_with('/') {
                        translated.insert(format!("{pattern}/"));
                    }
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

    /// Whether they may include a bucket or objects in it.
    pub(super) fn touch(&self, bucket: &str) -> bool {
        self.inverted || self.patterns.iter().any(|pattern| covers(pattern, bucket) || reaches_into(pattern, bucket))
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

fn is_literal(pattern: &str) -> bool {
    !pattern.contains(['*', '?'])
}

/// The patterns of the buckets that MinIO matches with a pattern in the policy of a user.
fn buckets(pattern: &str) -> impl Iterator<Item = &str> {
    let own = (is_literal(pattern) || pattern.ends_with('*')).then_some(pattern);
    let without_slash = pattern.trim_end_matches('*').strip_suffix(['/', '?']);
    own.into_iter().chain(without_slash).filter(|name| !name.is_empty() && !name.contains('/'))
}

/// Whether a pattern matches some object of a bucket.
fn reaches_into(pattern: &str, bucket: &str) -> bool {
    let start = format!("{bucket}/");
    let fixed = pattern.split('*').next().unwrap_or_default();
    fixed.bytes().zip(start.bytes()).all(|(wanted, byte)| wanted == byte || wanted == b'?')
        && (pattern.contains('*') || pattern.len() > start.len())
}
