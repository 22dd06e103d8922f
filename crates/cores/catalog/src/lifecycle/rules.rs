//! When the rules of a lifecycle expire a version or an upload.

use types::Timestamp;
use types::lifecycle::{Expiration, Filter, Lifecycle, LifecycleRule};

use crate::rows::ObjectRow;

pub(super) const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A version, as far as rules ask about it.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// Its key.
    pub key: &'a str,
    /// Its tags.
    pub tags: &'a [(String, String)],
    /// Its length in bytes.
    pub len: u64,
    /// How far it has come.
    pub stage: Stage,
}

/// How far a version has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// It is the current version of its key.
    Current {
        /// Since then.
        written: Timestamp,
    },
    /// It is a delete marker, and all that is left of its key.
    LoneMarker {
        /// Since when it stands there.
        written: Timestamp,
    },
    /// It lies below others.
    Noncurrent {
        /// When the next newer one was written.
        replaced: Timestamp,
        /// How many noncurrent versions are newer; delete markers do not count.
        newer: usize,
        /// It is a delete marker.
        marker: bool,
    },
}

/// When something goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry<'r> {
    /// In unix milliseconds.
    pub at_ms: u64,
    /// The rule that says so.
    pub rule: &'r LifecycleRule,
}

impl Expiry<'_> {
    /// Whether it is time.
    #[must_use]
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.at_ms <= now.unix_ms()
    }
}

/// When a version goes: where several rules speak of it, by the one that is first. `None`: as things are, never.
#[must_use]
pub fn expiry<'r>(lifecycle: &'r Lifecycle, subject: &Subject<'_>) -> Option<Expiry<'r>> {
    let speaks = |rule: &&LifecycleRule| rule.enabled && applies(&rule.filter, subject);
    let found = lifecycle.rules.iter().filter(speaks);
    found.filter_map(|rule| Some(Expiry { at_ms: when(rule, subject.stage)?, rule })).min_by_key(|expiry| expiry.at_ms)
}

/// The same for the current version of a key, if it is no delete marker.
#[must_use]
pub fn expiry_of_current<'r>(lifecycle: &'r Lifecycle, key: &str, row: &ObjectRow) -> Option<Expiry<'r>> {
    let stage = Stage::Current { written: row.modified() };
    expiry(lifecycle, &subject(key, row, stage)).filter(|_| !row.marker)
}

/// When an upload is dropped.
#[must_use]
pub fn upload_expiry<'r>(lifecycle: &'r Lifecycle, key: &str, started: Timestamp) -> Option<Expiry<'r>> {
    let speaks = |rule: &&LifecycleRule| rule.enabled && has_prefix(&rule.filter, key);
    let found = lifecycle.rules.iter().filter(speaks);
    found
        .filter_map(|rule| Some(Expiry { at_ms: midnight_after(started, rule.abort_days?), rule }))
        .min_by_key(|expiry| expiry.at_ms)
}

pub(crate) fn subject<'a>(key: &'a str, row: &'a ObjectRow, stage: Stage) -> Subject<'a> {
    Subject { key, tags: &row.attributes.tags, len: row.len, stage }
}

fn when(rule: &LifecycleRule, stage: Stage) -> Option<u64> {
    match stage {
        Stage::Current { written } => match rule.expiration? {
            Expiration::Days(days) => Some(midnight_after(written, days)),
            Expiration::Date(at_ms) => Some(at_ms),
            Expiration::LoneMarkers => None,
        },
        Stage::LoneMarker { written } => match rule.expiration? {
            Expiration::Days(days) => Some(midnight_after(written, days)),
            Expiration::Date(at_ms) => Some(at_ms),
            Expiration::LoneMarkers => Some(written.unix_ms()),
        },
        Stage::Noncurrent { replaced, newer, .. } => {
            let noncurrent = rule.noncurrent?;
            let keep = usize::try_from(noncurrent.keep.unwrap_or(0)).unwrap_or(usize::MAX);
            (newer >= keep).then(|| midnight_after(replaced, noncurrent.days))
        }
    }
}

/// As AWS counts days: so many whole days later, then on to the next midnight, UTC.
fn midnight_after(from: Timestamp, days: u32) -> u64 {
    let later = from.unix_ms().saturating_add(u64::from(days) * DAY_MS);
    (later / DAY_MS + 1).saturating_mul(DAY_MS)
}

fn has_prefix(filter: &Filter, key: &str) -> bool {
    filter.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix))
}

/// A delete marker has neither tags nor a size: only rules that ask for neither speak of it.
fn applies(filter: &Filter, subject: &Subject<'_>) -> bool {
    let is_marker = matches!(subject.stage, Stage::LoneMarker { .. } | Stage::Noncurrent { marker: true, .. });
    let fits = || {
        filter.tags.iter().all(|tag| subject.tags.contains(tag))
            && filter.longer_than.is_none_or(|len| subject.len > len)
            && filter.shorter_than.is_none_or(|len| subject.len < len)
    };
    has_prefix(filter, subject.key) && if is_marker { speaks_of_all(filter) } else { fits() }
}

/// Whether nothing but the key counts.
pub(super) fn speaks_of_all(filter: &Filter) -> bool {
    filter.tags.is_empty() && filter.longer_than.is_none() && filter.shorter_than.is_none()
}
