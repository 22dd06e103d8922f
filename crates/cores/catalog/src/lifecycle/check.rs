//! Whether the rules of a lifecycle are rules. The gateway says so in S3's words; this holds whoever sends them.

use std::collections::BTreeSet;

use types::Refusal;
use types::lifecycle::{Expiration, Filter, Lifecycle, LifecycleRule};
use types::limits::{
    BUCKET_DOCUMENT_LEN_MAX, KEY_LEN_MAX, LIFECYCLE_ID_CHARS_MAX, LIFECYCLE_KEEP_MAX, LIFECYCLE_RULES_MAX,
    RETAIN_UNTIL_MS_MAX,
};

use super::rules::{DAY_MS, speaks_of_all};
use crate::check::{ensure, tags};

pub(crate) fn check(lifecycle: &Lifecycle) -> Result<(), Refusal> {
    let rules = &lifecycle.rules;
    ensure((1..=LIFECYCLE_RULES_MAX).contains(&rules.len()), "a lifecycle has between 1 and 1000 rules")?;
    rules.iter().try_for_each(rule)?;
    let ids: BTreeSet<&str> = rules.iter().map(|rule| rule.id.as_str()).collect();
    ensure(ids.len() == rules.len(), "two rules of a lifecycle have one name")?;
    let len: usize = rules.iter().map(text_len).sum();
    ensure(len <= BUCKET_DOCUMENT_LEN_MAX, "the lifecycle is too long")
}

fn text_len(rule: &LifecycleRule) -> usize {
    let tags: usize = rule.filter.tags.iter().map(|(key, value)| key.len() + value.len()).sum();
    rule.id.len() + rule.filter.prefix.as_ref().map_or(0, String::len) + tags
}

fn rule(rule: &LifecycleRule) -> Result<(), Refusal> {
    let named = (1..=LIFECYCLE_ID_CHARS_MAX).contains(&rule.id.chars().count());
    ensure(named, "the name of a rule has between 1 and 255 characters")?;
    filter(&rule.filter)?;
    let acts = rule.expiration.is_some() || rule.noncurrent.is_some() || rule.abort_days.is_some();
    ensure(acts, "a rule of a lifecycle does nothing")?;
    let days = match rule.expiration {
        Some(Expiration::Days(days)) => Some(days),
        Some(Expiration::Date(at_ms)) => {
            let is_day = at_ms.is_multiple_of(DAY_MS) && at_ms <= RETAIN_UNTIL_MS_MAX;
            ensure(is_day, "a rule speaks of a date that is no day")?;
            None
        }
        Some(Expiration::LoneMarkers) | None => None,
    };
    let all = [days, rule.noncurrent.map(|noncurrent| noncurrent.days), rule.abort_days];
    ensure(all.into_iter().flatten().all(|days| days > 0), "a rule counts at least one day")?;
    let keep = rule.noncurrent.and_then(|noncurrent| noncurrent.keep);
    ensure(
        keep.is_none_or(|keep| (1..=LIFECYCLE_KEEP_MAX).contains(&keep)),
        "a rule keeps between 1 and 100 versions",
    )?;
    let plain = rule.abort_days.is_none() && rule.expiration != Some(Expiration::LoneMarkers);
    ensure(plain || speaks_of_all(&rule.filter), "uploads and delete markers have neither tags nor a size")
}

fn filter(filter: &Filter) -> Result<(), Refusal> {
    tags(&filter.tags)?;
    ensure(filter.prefix.as_ref().is_none_or(|prefix| prefix.len() <= KEY_LEN_MAX), "a prefix has at most 1024 bytes")?;
    let (above, below) = (filter.longer_than.unwrap_or(0), filter.shorter_than.unwrap_or(u64::MAX));
    ensure(above < below, "no object is as long as a rule wants")
}
