//! What is said of objects beside their contents: tags and locks. A version that is locked stays.

use types::attributes::{
    Attributes, BucketChange, CannedAcl, ChangeObject, ConfigureBucket, ObjectChange, Retention, RetentionMode,
};
use types::command::Versioning;
use types::{Outcome, Refusal, Timestamp};

use super::{Bucket, Model, Place};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Whether a retention stands in the way of a client at this time.
fn binds(retention: Retention, bypass: bool, now: Timestamp) -> bool {
    retention.until_ms > now.unix_ms() && !(bypass && retention.mode == RetentionMode::Governance)
}

fn in_future(retention: Option<Retention>, now: Timestamp) -> Result<(), Refusal> {
    match retention {
        Some(retention) if retention.until_ms <= now.unix_ms() => {
            Err(Refusal::Invalid("the retain until date must be in the future".to_owned()))
        }
        _ => Ok(()),
    }
}

fn of_object(acl: CannedAcl) -> CannedAcl {
    if acl == CannedAcl::Private { CannedAcl::Private } else { CannedAcl::PublicRead }
}

/// Whether a version with these attributes may go.
pub(super) fn may_go(attributes: &Attributes, bypass: bool, now: Timestamp) -> Result<(), Refusal> {
    let is_retained = attributes.retention.is_some_and(|retention| binds(retention, bypass, now));
    if is_retained || attributes.legal_hold == Some(true) { Err(Refusal::Locked) } else { Ok(()) }
}

impl Bucket {
    /// The attributes of a version that is written now, when the client gives these.
    pub(super) fn attributes(&self, given: &Attributes, now: Timestamp) -> Result<Attributes, Refusal> {
        in_future(given.retention, now)?;
        if self.lock.is_none() && (given.retention.is_some() || given.legal_hold.is_some()) {
            return Err(Refusal::NoObjectLock);
        }
        Ok(self.attributes_at_completion(given, now))
    }

    /// The same for an upload that was started with them.
    pub(super) fn attributes_at_completion(&self, given: &Attributes, now: Timestamp) -> Attributes {
        let default = self
            .lock
            .and_then(|rule| rule.default)
            .map(|default| Retention { mode: default.mode, until_ms: now.unix_ms() + default.period.days() * DAY_MS });
        Attributes { retention: given.retention.or(default), acl: of_object(given.acl), ..given.clone() }
    }
}

impl Model {
    pub(super) fn configure(&mut self, op: &ConfigureBucket) -> Result<Outcome, Refusal> {
        let bucket = self.bucket(&op.bucket)?;
        match &op.change {
            BucketChange::Lock(_) if bucket.versioning != Versioning::Enabled => return Err(Refusal::VersioningLocked),
            BucketChange::Lock(rule) => bucket.lock = Some(*rule),
            _ => unreachable!("the workload configures locks alone"),
        }
        Ok(Outcome::Done)
    }

    pub(super) fn change_object(&mut self, place: Place<'_>, op: &ChangeObject) -> Result<Outcome, Refusal> {
        let bucket = self.bucket(&op.bucket)?;
        let has_lock = bucket.lock.is_some();
        let versions = bucket.keys.entry(op.key.clone()).or_default();
        let found = match op.version {
            None => versions.last_mut().filter(|version| version.content.is_some()).ok_or(Refusal::NoSuchKey),
            Some(named) => {
                let found = versions.iter_mut().find(|version| version.selector() == named);
                found.ok_or(Refusal::NoSuchVersion)
            }
        };
        let done = found.and_then(|version| {
            if version.content.is_none() {
                return Err(Refusal::DeleteMarker);
            }
            change(&mut version.attributes, &op.change, has_lock, place.timestamp)?;
            Ok(Outcome::Changed(version.selector()))
        });
        // A key without versions is no key.
        bucket.keys.retain(|_, versions| !versions.is_empty());
        done
    }
}

fn change(attributes: &mut Attributes, change: &ObjectChange, has_lock: bool, now: Timestamp) -> Result<(), Refusal> {
    match change {
        ObjectChange::Tags(tags) => attributes.tags.clone_from(tags),
        ObjectChange::Acl(acl) => attributes.acl = of_object(*acl),
        ObjectChange::Import(_) => unreachable!("the workload imports nothing"),
        _ if !has_lock => return Err(Refusal::NoObjectLock),
        ObjectChange::LegalHold(hold) => attributes.legal_hold = Some(*hold),
        ObjectChange::Retention { retention, bypass } => {
            in_future(*retention, now)?;
            let bound = attributes.retention.filter(|old| binds(*old, *bypass, now));
            let extends =
                |old: Retention| retention.is_some_and(|new| new.mode == old.mode && new.until_ms >= old.until_ms);
            if bound.is_some_and(|old| !extends(old)) {
                return Err(Refusal::Locked);
            }
            attributes.retention = *retention;
        }
    }
    Ok(())
}
