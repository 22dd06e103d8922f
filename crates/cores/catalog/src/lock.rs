//! Object lock: which versions cannot be removed, and who may say otherwise. AccessVersion at execution, by the command's timestamp.
//!
//! Whatever removes a version does it through [`crate::context::versions`], which asks here.

use types::attributes::{Attributes, LockRule, Retention, RetentionMode};
use types::{Refusal, Timestamp};

use crate::check;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The circumstances under which a version is to go.
#[derive(Clone, Copy)]
pub(crate) struct Removal {
    /// When.
    pub(crate) now: Timestamp,
    /// The client says that a governance retention does not count.
    pub(crate) bypass: bool,
}

impl Removal {
    /// Refuses to remove a version that is locked.
    pub(crate) fn check(self, attributes: &Attributes) -> Result<(), Refusal> {
        let retained = attributes.retention.is_some_and(|retention| holds(retention, self.bypass, self.now));
        if attributes.legal_hold == Some(true) || retained { Err(Refusal::Locked) } else { Ok(()) }
    }
}

/// The attributes of a new version: the bucket's default retention counts where it brings none. Locks need a bucket that has
/// object lock.
pub(crate) fn of_new(rule: Option<LockRule>, mut given: Attributes, now: Timestamp) -> Result<Attributes, Refusal> {
    let Some(rule) = rule else {
        let is_locked = given.retention.is_some() || given.legal_hold.is_some();
        return if is_locked { Err(Refusal::NoObjectLock) } else { Ok(given) };
    };
    // An imported version has exactly the retention that it had in the source.
    if given.retention.is_none() && given.imported.is_none() {
        given.retention = rule.default.map(|default| Retention {
            mode: default.mode,
            until_ms: now.unix_ms().saturating_add(default.period.days().saturating_mul(DAY_MS)),
        });
    }
    Ok(given)
}

/// A retention that a client names must not be over already.
pub(crate) fn is_ahead(retention: Option<Retention>, now: Timestamp) -> Result<(), Refusal> {
    let ahead = retention.is_none_or(|retention| retention.until_ms > now.unix_ms());
    check::ensure(ahead, "the retain until date must be in the future")
}

/// Whether one retention may take the place of another: as long as that holds, it can only be made longer. AWS lets nobody
/// change the mode either, but for those who may take a governance retention back.
pub(crate) fn may_replace(
    old: Option<Retention>,
    new: Option<Retention>,
    bypass: bool,
    now: Timestamp,
) -> Result<(), Refusal> {
    let Some(old) = old.filter(|old| holds(*old, bypass, now)) else { return Ok(()) };
    let is_longer = new.is_some_and(|new| new.mode == old.mode && new.until_ms >= old.until_ms);
    if is_longer { Ok(()) } else { Err(Refusal::Locked) }
}

fn holds(retention: Retention, bypass: bool, now: Timestamp) -> bool {
    let is_over = retention.until_ms <= now.unix_ms();
    let is_waived = bypass && retention.mode == RetentionMode::Governance;
    !is_over && !is_waived
}

#[cfg(test)]
mod tests {
    use types::attributes::{DefaultRetention, RetentionPeriod};

    use super::*;

    const NOW: Timestamp = Timestamp(1_700_000_000_000_000_000);

    fn until(mode: RetentionMode, days: u64) -> Option<Retention> {
        Some(Retention { mode, until_ms: NOW.unix_ms() + days * DAY_MS })
    }

    #[test]
    fn a_retention_holds_until_its_end_and_a_legal_hold_for_ever() {
        use RetentionMode::{Compliance, Governance};
        let with = |retention, legal_hold| Attributes { retention, legal_hold, ..Attributes::default() };
        for (attributes, bypass, free) in [
            (with(None, None), false, true),
            (with(None, Some(false)), false, true),
            (with(until(Governance, 1), None), false, false),
            (with(until(Governance, 1), None), true, true),
            (with(until(Compliance, 1), None), true, false),
            (with(until(Compliance, 0), None), false, true),
            (with(None, Some(true)), true, false),
            (with(until(Governance, 1), Some(true)), true, false),
        ] {
            let removal = Removal { now: NOW, bypass };
            assert_eq!(removal.check(&attributes).is_ok(), free, "{attributes:?}, bypass: {bypass}");
        }
    }

    #[test]
    fn a_retention_only_grows() {
        use RetentionMode::{Compliance, Governance};
        for (old, new, bypass, may) in [
            (until(Compliance, 2), until(Compliance, 3), false, true),
            (until(Compliance, 2), until(Compliance, 2), false, true),
            (until(Compliance, 2), until(Compliance, 1), true, false),
            (until(Compliance, 2), until(Governance, 3), true, false),
            (until(Compliance, 2), None, true, false),
            (until(Governance, 2), until(Governance, 3), false, true),
            (until(Governance, 2), until(Compliance, 2), false, false),
            (until(Governance, 2), until(Compliance, 2), true, true),
            (until(Governance, 2), until(Governance, 1), false, false),
            (until(Governance, 2), until(Governance, 1), true, true),
            (until(Governance, 2), None, false, false),
            (until(Governance, 2), None, true, true),
            (until(Compliance, 0), None, false, true),
            (None, until(Compliance, 1), false, true),
        ] {
            assert_eq!(may_replace(old, new, bypass, NOW).is_ok(), may, "{old:?} to {new:?}, bypass: {bypass}");
        }
    }

    #[test]
    fn a_bucket_gives_its_default_to_what_brings_none() {
        let default = DefaultRetention { mode: RetentionMode::Governance, period: RetentionPeriod::Years(1) };
        let rule = Some(LockRule { default: Some(default) });
        let given = of_new(rule, Attributes::default(), NOW).expect("it is taken");
        assert_eq!(given.retention, until(RetentionMode::Governance, 365));
        let own = Attributes { retention: until(RetentionMode::Compliance, 1), ..Attributes::default() };
        assert_eq!(of_new(rule, own.clone(), NOW), Ok(own.clone()));
        assert_eq!(of_new(None, own, NOW), Err(Refusal::NoObjectLock));
        assert_eq!(of_new(Some(LockRule::default()), Attributes::default(), NOW), Ok(Attributes::default()));
    }
}
