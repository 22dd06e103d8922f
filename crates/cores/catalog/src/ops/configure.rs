//! What is said of buckets and objects beside their contents: `*` configuration, and attributes.

use types::attributes::{BucketChange, ChangeObject, ConfigureBucket, DocumentKind, LockRule, ObjectChange};
use types::command::Versioning;
use types::fact::{Effect, Fact};
use types::groups::GroupRefusal;
use types::state::Table;
use types::{OrderKey, Outcome, Refusal};

use super::attributes::object_acl;
use super::{import, notify, replication, retained};
use crate::context::{Run, Stop, bucket_row, fact, record, serving_row, versions};
use crate::lock;
use crate::query::{self, Name};
use crate::rows::{BucketRow, DocumentRow, LifecycleRow, TaskKind, key};

/// Changes a part of a bucket's configuration.
pub(crate) fn bucket(run: &mut Run<'_>, op: &ConfigureBucket) -> Result<Outcome, Stop> {
    if let BucketChange::Quota(quota) = op.change
        && retained::change_quota(run, &op.bucket, quota)?
    {
        return Ok(Outcome::Done);
    }
    let mut row = bucket_row(&run.draft, &op.bucket)?;
    match &op.change {
        BucketChange::Document(kind, document) => {
            let place = key::document(&op.bucket, *kind);
            match document {
                Some(document) => {
                    let document = DocumentRow { order: run.order(0), document: document.clone() };
                    run.draft.put_row(place, &document);
                }
                None => run.draft.delete(Table::Catalog, place),
            }
        }
        BucketChange::Lifecycle(rules) => {
            let place = key::lifecycle(&op.bucket);
            match rules {
                Some(rules) => {
                    let row = LifecycleRow { order: run.order(0), lifecycle: rules.clone() };
                    run.draft.put_row(place, &row);
                }
                None => run.draft.delete(Table::Catalog, place),
            }
        }
        BucketChange::Notifications(rules) => notify::set_rules(run, &op.bucket, rules)?,
        BucketChange::Replication(rules) => replication::set_rules(run, &op.bucket, &mut row, rules.as_ref())?,
        BucketChange::Encrypted(encrypted) => set_encryption(&mut row, *encrypted, None, run.order(0)),
        BucketChange::KmsKey(name) => set_encryption(&mut row, true, Some(name.clone()), run.order(0)),
        BucketChange::Lock(rule) => turn_lock_on(&mut row, *rule)?,
        BucketChange::Quota(quota) => row.quota = *quota,
        BucketChange::Inert(setting, true) => row.inert |= setting.bit(),
        BucketChange::Inert(setting, false) => row.inert &= !setting.bit(),
        BucketChange::InlineLimit(len) => row.inline_limit = *len,
        BucketChange::IgnoreLeadingSlash(ignore) => {
            // A write whose key was rewritten by the earlier setting must be authorized again.
            (row.ignores_leading_slash, row.access_changed) = (Some(*ignore), Some(run.order(0)));
        }
        BucketChange::Acl(acl) => row.acl = *acl,
        BucketChange::Ownership(ownership) => row.ownership = *ownership,
    }
    if op.change.is_about_access() {
        row.access_changed = Some(run.order(0));
    }
    run.draft.put_row(key::bucket(&op.bucket), &row);
    Ok(Outcome::Done)
}

fn set_encryption(row: &mut BucketRow, encrypted: bool, kms_key: Option<String>, order: OrderKey) {
    // A write that was prepared under the earlier default is then refused, and its node notices the new one.
    if row.kms_key != kms_key {
        row.access_changed = Some(order);
    }
    (row.encrypted, row.kms_key) = (encrypted, kms_key);
}

/// A lock holds versions, so there have to be some.
fn turn_lock_on(row: &mut BucketRow, rule: LockRule) -> Result<(), Refusal> {
    // The bucket's group may already have suspended versioning.
    if row.task().is_some_and(|task| matches!(task.kind, TaskKind::Versioning(_))) {
        return Err(GroupRefusal::Busy.into());
    }
    if row.versioning != Versioning::Enabled {
        return Err(Refusal::VersioningLocked);
    }
    row.lock = Some(rule);
    Ok(())
}

/// Removes what was said of a bucket that goes.
pub(super) fn forget(run: &mut Run<'_>, bucket: &str) {
    for kind in DocumentKind::ALL {
        run.draft.delete(Table::Catalog, key::document(bucket, kind));
    }
    run.draft.delete(Table::Catalog, key::lifecycle(bucket));
}

/// Changes attributes of a version in its place.
pub(crate) fn object(run: &mut Run<'_>, op: &ChangeObject, fact: &mut Fact) -> Result<Outcome, Stop> {
    let bucket = serving_row(&run.draft, &op.bucket, &op.key)?;
    if let ObjectChange::Import(change) = &op.change {
        return import::change(run, (op, &bucket), change, fact);
    }
    let name = Name::of(&bucket, &op.bucket, &op.key, fact.order);
    let current = versions::current(&run.draft, name)?;
    let mut row = match op.version {
        None => current.clone().filter(|row| !row.marker).ok_or(Refusal::NoSuchKey)?,
        Some(version) => {
            query::named_version(&run.draft, name, current.as_ref(), version)?.ok_or(Refusal::NoSuchVersion)?
        }
    };
    if row.marker {
        return Err(Refusal::DeleteMarker.into());
    }
    fact.detail.version = Some(row.order);
    // Snapshots show no locks, so a change of those needs no history row.
    let is_current = current.as_ref().is_some_and(|current| current.order == row.order);
    if is_current && matches!(op.change, ObjectChange::Tags(_) | ObjectChange::Acl(_)) {
        record::change(&mut run.draft, name, &row)?;
    }
    match &op.change {
        ObjectChange::Tags(tags) => row.attributes.tags.clone_from(tags),
        ObjectChange::Acl(acl) => row.attributes.acl = object_acl(*acl),
        ObjectChange::Retention { retention, bypass } => {
            bucket.lock.ok_or(Refusal::NoObjectLock)?;
            lock::is_ahead(*retention, run.timestamp)?;
            lock::may_replace(row.attributes.retention, *retention, *bypass, run.timestamp)?;
            row.attributes.retention = *retention;
        }
        ObjectChange::LegalHold(hold) => {
            bucket.lock.ok_or(Refusal::NoObjectLock)?;
            row.attributes.legal_hold = Some(*hold);
        }
        ObjectChange::Import(_) => unreachable!("an import has returned above"),
    }
    if let Some(imported) = &mut row.attributes.imported {
        imported.changed = true;
    }
    versions::replace(&mut run.draft, name, current.as_ref().map_or(row.order, |current| current.order), &row);
    let effect = Effect { null: row.null, had_object: current.is_some_and(|row| !row.marker), ..Effect::default() };
    fact::tell(fact, run.command, effect);
    Ok(Outcome::Changed(row.selector()))
}
