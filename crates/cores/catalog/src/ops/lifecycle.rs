//! Whether a removal that the lifecycle asks for takes place: judged when it is executed.

use types::command::{AbortUpload, DeleteItem};
use types::fact::{Fact, FactDetail};
use types::lifecycle::{Expired, Lifecycle};
use types::state::ReadError;
use types::{Refusal, Timestamp};

use crate::check;
use crate::condition::quoted;
use crate::context::{Stop, record, versions};
use crate::draft::Draft;
use crate::lifecycle::{Expiry, Stage, expiry, subject, upload_expiry};
use crate::query::{self, Name};
use crate::rows::{LifecycleRow, ObjectRow, key};

/// The rules of a bucket, if it has any.
pub(super) fn of_bucket(draft: &Draft<'_>, bucket: &str) -> Result<Option<Lifecycle>, ReadError> {
    Ok(draft.row::<LifecycleRow>(&key::lifecycle(bucket))?.map(|row| row.lifecycle))
}

/// What is not due stays, as if a condition did not hold.
fn refused() -> Stop {
    Stop::Condition(Refusal::PreconditionFailed)
}

/// The rule by which something goes now is what its fact says.
fn tell(expiry: Option<Expiry<'_>>, now: Timestamp, told: &mut Fact) -> Result<(), Stop> {
    let expiry = expiry.filter(|expiry| expiry.is_due(now)).ok_or_else(refused)?;
    told.detail.condition = Some(format!("{}, rule {}", FactDetail::LIFECYCLE_CONDITION, quoted(&expiry.rule.id)));
    Ok(())
}

/// Refuses to delete what the lifecycle asks for and its rules do not. What others ask for passes.
pub(super) fn judge(
    draft: &Draft<'_>,
    lifecycle: Option<&Lifecycle>,
    (name, item): (Name<'_>, &DeleteItem),
    now: Timestamp,
    told: &mut Fact,
) -> Result<(), Stop> {
    let Some(expired) = &item.expired else { return Ok(()) };
    check::delete_item(item)?;
    told.detail.condition = Some(FactDetail::LIFECYCLE_CONDITION.to_owned());
    // The rules apply to a key once it is settled.
    if record::is_unsettled(draft, name)? {
        return Err(refused());
    }
    let current = versions::current(draft, name)?.ok_or_else(refused)?;
    told.detail.predecessor = Some(current.order);
    let target = match item.version {
        None => current.clone(),
        Some(version) => query::named_version(draft, name, Some(&current), version)?.ok_or_else(refused)?,
    };
    let stage = stage(draft, name, (item, expired), (&current, &target))?;
    tell(expiry(lifecycle.ok_or_else(refused)?, &subject(name.key, &target, stage)), now, told)
}

/// How far the version has come that an item names, or the current one if it names none.
fn stage(
    draft: &Draft<'_>,
    name: Name<'_>,
    (item, expired): (&DeleteItem, &Expired),
    (current, target): (&ObjectRow, &ObjectRow),
) -> Result<Stage, Stop> {
    let written = target.modified();
    if target.order != current.order {
        return noncurrent(draft, name, expired, (current, target));
    }
    match (target.marker, item.version) {
        (false, None) => Ok(Stage::Current { written }),
        // It has come up since: then it is not removed for good.
        (false, Some(_)) => Err(refused()),
        // Laying a marker over a marker would never end.
        (true, None) => Err(refused()),
        (true, Some(_)) if versions::has_below(draft, name)? => Err(refused()),
        (true, Some(_)) => Ok(Stage::LoneMarker { written }),
    }
}

/// What the evidence says. Versions are never put below others, so whatever is newer has replaced it; and what is named must be there.
fn noncurrent(
    draft: &Draft<'_>,
    name: Name<'_>,
    expired: &Expired,
    (current, target): (&ObjectRow, &ObjectRow),
) -> Result<Stage, Stop> {
    let Some(next) = expired.newer.last() else { return Err(refused()) };
    let falls = expired.newer.is_sorted_by(|a, b| a > b) && *next > target.order;
    if !falls {
        return Err(refused());
    }
    // The last one in the list is the next newer version.
    let (mut newer, mut replaced) = (0, current.modified());
    for order in &expired.newer {
        if *order != current.order {
            let row: Option<ObjectRow> = draft.row(&key::version(name.bucket, name.key, *order))?;
            let row = row.ok_or_else(refused)?;
            newer += usize::from(!row.marker);
            replaced = row.modified();
        }
    }
    Ok(Stage::Noncurrent { replaced, newer, marker: target.marker })
}

/// Refuses to drop an upload that the rules let be.
pub(super) fn judge_upload(
    lifecycle: Option<&Lifecycle>,
    op: &AbortUpload,
    now: Timestamp,
    told: &mut Fact,
) -> Result<(), Stop> {
    told.detail.condition = Some(FactDetail::LIFECYCLE_CONDITION.to_owned());
    tell(upload_expiry(lifecycle.ok_or_else(refused)?, &op.key, op.upload.timestamp), now, told)
}
