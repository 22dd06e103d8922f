//! Writing and deleting objects.

use types::command::{DeleteItem, DeleteObjects, PutObject, SourceRead, Versioning};
use types::fact::{Effect, Fact};
use types::limits::COMMAND_ROWS_MAX;
use types::object::SealedKey;
use types::outcome::{DeleteResult, Written};
use types::{OrderKey, Outcome, Refusal};

use super::attributes::named_attributes;
use super::unsettled::{self, Deletion};
use super::{import, lifecycle};
use crate::context::{Run, Stop, bodies, bucket_row, fact, record, versions};
use crate::lock::Removal;
use crate::query::{self, Name};
use crate::rows::{BucketRow, ObjectRow, marker};
use crate::{check, condition, history};

/// Writes an object, at the place of its fact.
pub(crate) fn put(run: &mut Run<'_>, op: &PutObject, fact: &mut Fact) -> Result<Written, Stop> {
    let bucket = run.bucket(&op.bucket)?.ok_or(Refusal::NoSuchBucket)?;
    bucket.admits(Some(&op.key))?;
    bodies::check_age(&op.body, run.timestamp)?;
    let name = Name::of(&bucket, &op.bucket, &op.key, fact.order);
    if history::is_blind_overwrite(&bucket, op) {
        record::mark_settled(&mut run.draft, name);
    }
    let current = versions::current(&run.draft, name)?;
    fact.detail.predecessor = current.as_ref().map(|row| row.order);
    let source_version = check_source_read(op, current.as_ref())?;
    condition::judge(&op.condition, current.as_ref()).map_err(Stop::Condition)?;
    encrypted(bucket.encrypted, op.sealed_key.as_ref())?;
    let attributes = named_attributes(run, &bucket, &op.attributes)?;
    let order = fact.order;
    let mut row = ObjectRow {
        order,
        null: false,
        marker: false,
        len: op.len,
        digest: op.digest,
        md5: op.md5,
        parts: 0,
        checksum: op.checksum.clone(),
        metadata: op.metadata.clone(),
        body: bodies::attach(&mut run.draft, &op.body, order, 0),
        null_below: None,
        attributes,
        encrypted: op.sealed_key.is_some(),
        sealed_key: op.sealed_key.clone(),
        restored: None,
    };
    import::admit(&mut run.draft, (name, &bucket), current.as_ref(), &mut row, fact)?;
    let (written, versioning) = (written(&bucket, &row), import::versioning(&bucket, &row));
    fact::tell(fact, run.command, fact::written(versioning, current.as_ref()));
    versions::write(&mut run.draft, name, versioning, current, row)?;
    Ok(Written { source_version, ..written })
}

/// Where bodies have to be encrypted, one that is not is refused: what was said of the bucket a moment ago was not known yet to the
/// gateway that took it.
pub(super) fn encrypted(needed: bool, key: Option<&SealedKey>) -> Result<(), Refusal> {
    if needed && key.is_none() { Err(Refusal::NotEncrypted) } else { Ok(()) }
}

/// What the client is told of a row that is about to be written.
pub(super) fn written(bucket: &BucketRow, row: &ObjectRow) -> Written {
    let versioning = import::versioning(bucket, row);
    Written {
        order: row.order,
        version: (versioning == Versioning::Enabled).then_some(row.order),
        null_version: versioning == Versioning::Suspended,
        etag: row.etag(),
        checksum: row.checksum.clone(),
        modified_ms: row.modified_ms(),
        source_version: None,
        parts: row.parts,
        len: row.len,
        encrypted: row.encrypted,
    }
}

/// Deletes objects or versions: items are independent, and each sees what those before it did.
pub(crate) fn delete(run: &mut Run<'_>, op: &DeleteObjects, whole: &Fact) -> Result<Outcome, Stop> {
    let bucket = bucket_row(&run.draft, &op.bucket)?;
    op.items.iter().try_for_each(|item| bucket.admits(Some(&item.key)))?;
    let is_expiry = op.items.iter().any(|item| item.expired.is_some());
    let rules = if is_expiry { lifecycle::of_bucket(&run.draft, &op.bucket)? } else { None };
    let mut results = Vec::with_capacity(op.items.len());
    for (index, item) in op.items.iter().enumerate() {
        let mut told = fact::of_item(whole, run.order(index), item);
        let name = Name::of(&bucket, &op.bucket, &item.key, told.order);
        let due = lifecycle::judge(&run.draft, rules.as_ref(), (name, item), run.timestamp, &mut told);
        let result = match due.and_then(|()| delete_one(run, &bucket, &op.bucket, item, &mut told)) {
            Ok(result) => result,
            Err(Stop::Refused(refusal)) => {
                fact::refuse(&mut told, &refusal);
                DeleteResult { refused: Some(refusal), ..nothing_at(told.order) }
            }
            Err(Stop::Condition(refusal)) => {
                fact::fail(&mut told, &refusal);
                DeleteResult { refused: Some(refusal), ..nothing_at(told.order) }
            }
            Err(stop) => return Err(stop),
        };
        run.facts.push(told);
        results.push(result);
    }
    Ok(Outcome::Deleted(results))
}

/// The result of a deletion that found nothing to do.
fn nothing_at(order: OrderKey) -> DeleteResult {
    DeleteResult { order, refused: None, marker: None, removed: None, removed_marker: false, null_version: false }
}

/// Deletes an object or a version, at the place of its fact.
pub(super) fn delete_one(
    run: &mut Run<'_>,
    bucket: &BucketRow,
    bucket_name: &str,
    item: &DeleteItem,
    told: &mut Fact,
) -> Result<DeleteResult, Stop> {
    check::delete_item(item)?;
    if run.draft.changed() >= COMMAND_ROWS_MAX {
        return Err(Refusal::TooManyRows.into());
    }
    let name = Name::of(bucket, bucket_name, &item.key, told.order);
    let result = nothing_at(told.order);
    if history::deletes_unsettled(bucket_name, bucket, item, run.command.logic)
        && record::is_unsettled(&run.draft, name)?
        && let Deletion::Done(removed) = unsettled::delete(run, bucket, name, item, told)?
    {
        return Ok(removed
            .filter(|_| item.version.is_some())
            .map_or(result, |version| removed_at(told.order, &version)));
    }
    let current = versions::current(&run.draft, name)?;
    told.detail.predecessor = current.as_ref().map(|row| row.order);
    condition::judge(&item.condition, current.as_ref()).map_err(Stop::Condition)?;
    let Some(selector) = item.version else {
        return delete_current(run, bucket, name, current, told, result);
    };
    let version = query::named_version(&run.draft, name, current.as_ref(), selector)?;
    // Deleting what is not there succeeds, as in S3.
    let (Some(current), Some(version)) = (current, version) else { return Ok(result) };
    told.detail.version = Some(version.order);
    let removal = Removal { now: run.timestamp, bypass: item.bypass };
    versions::remove(&mut run.draft, name, current.clone(), version.order, removal)?;
    let left = versions::current(&run.draft, name)?;
    fact::tell(told, run.command, fact::removed(&version, &current, left.as_ref()));
    Ok(removed_at(told.order, &version))
}

/// The result of a deletion that removed the version which it named.
fn removed_at(order: OrderKey, version: &ObjectRow) -> DeleteResult {
    DeleteResult {
        removed: version.version_id(),
        removed_marker: version.marker,
        null_version: version.null,
        ..nothing_at(order)
    }
}

/// A deletion that names no version: removes the object, or lays a delete marker over it.
fn delete_current(
    run: &mut Run<'_>,
    bucket: &BucketRow,
    name: Name<'_>,
    current: Option<ObjectRow>,
    told: &mut Fact,
    result: DeleteResult,
) -> Result<DeleteResult, Stop> {
    if bucket.versioning == Versioning::Off {
        if let Some(current) = current {
            let order = current.order;
            told.detail.version = Some(order);
            let effect = Effect { is_named: false, ..fact::removed(&current, &current, None) };
            versions::remove(&mut run.draft, name, current, order, Removal { now: run.timestamp, bypass: false })?;
            fact::tell(told, run.command, effect);
        }
        return Ok(result);
    }
    told.detail.marker = true;
    fact::tell(told, run.command, fact::written(bucket.versioning, current.as_ref()));
    let marker = marker(result.order);
    versions::write(&mut run.draft, name, bucket.versioning, current, marker)?;
    let null_version = bucket.versioning == Versioning::Suspended;
    Ok(DeleteResult { marker: Some(result.order), null_version, ..result })
}

/// Refuses a put that stands for a copy as [`super::copy::copy`] would. Returns the version ID of its source.
fn check_source_read(op: &PutObject, current: Option<&ObjectRow>) -> Result<Option<OrderKey>, Stop> {
    let Some(read) = op.source.as_deref() else { return Ok(None) };
    // Only a copy onto itself has this condition. The retry window would keep a failed one, and no retry could succeed.
    let is_replaced = op.condition.if_version.is_some_and(|version| current.is_none_or(|row| row.order != version));
    match *read {
        SourceRead::Found(version) if !is_replaced => Ok(version),
        SourceRead::Found(_) | SourceRead::Skipped => Err(Refusal::SourceChanged.into()),
        SourceRead::NoSuchKey => Err(Refusal::NoSuchKey.into()),
        SourceRead::NoSuchVersion => Err(Refusal::NoSuchVersion.into()),
        SourceRead::DeleteMarker => Err(Refusal::DeleteMarker.into()),
        SourceRead::PreconditionFailed => Err(Stop::Condition(Refusal::SourcePreconditionFailed)),
    }
}
