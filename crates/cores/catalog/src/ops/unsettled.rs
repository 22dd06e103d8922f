//! Deleting from a key that still reads from the base of its bucket. Settling the key first would copy an inline body, and a
//! full disk has no space for that.
//!
//! The *pending* version is the one that settling would write. The key shows it already, but the bucket does not store it.

use types::attributes::Attributes;
use types::command::DeleteItem;
use types::fact::{Effect, Fact};
use types::{Refusal, Timestamp};

use super::import;
use crate::condition;
use crate::context::{Run, Stop, fact, record, versions};
use crate::lock::{self, Removal};
use crate::query::objects::live_object;
use crate::query::{self, Name};
use crate::rows::{BucketRow, ObjectRow};

/// What [`delete`] has done.
pub(super) enum Deletion {
    /// The key needed no change and is settled now. The caller deletes as from any other key.
    Settled,
    /// The version that was removed, if there was one.
    Done(Option<Box<ObjectRow>>),
}

/// Executes an item for which [`crate::history::deletes_unsettled`] holds. Removing the pending version settles the key, and
/// removing another version leaves it unsettled.
pub(super) fn delete(
    run: &mut Run<'_>,
    bucket: &BucketRow,
    name: Name<'_>,
    item: &DeleteItem,
    told: &mut Fact,
) -> Result<Deletion, Stop> {
    let read_stored = |run: &Run<'_>| query::stored_object(&run.draft, name.bucket, name.key, None);
    let read_shown = |run: &Run<'_>| live_object(&run.draft, name.bucket, bucket, name.key, None);
    let (stored, shown) = (read_stored(run)?, read_shown(run)?);
    if stored == shown {
        record::mark_settled(&mut run.draft, name);
        return Ok(Deletion::Settled);
    }
    // The ledger has no entry for the pending version, so the chain of predecessors follows the stored ones.
    told.detail.predecessor = stored.as_ref().map(|row| row.order);
    condition::judge(&item.condition, shown.as_ref()).map_err(Stop::Condition)?;

    let settles = item.version.is_none_or(|version| shown.as_ref().is_some_and(|row| row.selector() == version));
    let pending = shown.clone().filter(|_| settles);
    let version = match item.version {
        None => stored.clone(),
        Some(version) => query::named_version(&run.draft, name, stored.as_ref(), version)?,
    };
    told.detail.version = version.as_ref().or(pending.as_ref()).map(|row| row.order);
    let removal = Removal { now: run.timestamp, bypass: item.bypass };
    if let Some(pending) = object(pending.as_ref()) {
        removal.check(&restored_attributes(bucket, pending, run.timestamp)?)?;
    }
    if let (Some(stored), Some(version)) = (&stored, &version) {
        versions::remove(&mut run.draft, name, stored.clone(), version.order, removal)?;
    }
    if settles {
        record::mark_settled(&mut run.draft, name);
    } else if !is_same_version(shown.as_ref(), read_shown(run)?.as_ref()) {
        // The pending version takes its ACL from the stored one, and must not become public because that one is removed. Nor may
        // an older version with the same contents take its place: a client has seen that one as noncurrent, and may delete it next.
        return Err(Stop::Unsettled);
    }

    let Some(removed) = version.or(pending) else { return Ok(Deletion::Done(None)) };
    let effect = fact::removed(&removed, stored.as_ref().unwrap_or(&removed), read_stored(run)?.as_ref());
    fact::tell(told, run.command, Effect { is_named: item.version.is_some(), ..effect });
    Ok(Deletion::Done(Some(Box::new(removed))))
}

/// The attributes of the version that brings `old` back. Unlike an import, the copy of an imported version gets the default retention.
pub(super) fn restored_attributes(bucket: &BucketRow, old: &ObjectRow, now: Timestamp) -> Result<Attributes, Refusal> {
    let mut attributes = old.attributes.clone();
    let imported = attributes.imported.take().and_then(|imported| import::restored(imported, now));
    Ok(Attributes { imported, ..lock::of_new(bucket.lock, attributes, now)? })
}

/// A pending delete marker may vanish with the key's last version.
fn is_same_version(before: Option<&ObjectRow>, after: Option<&ObjectRow>) -> bool {
    query::is_same(object(before), object(after))
        && after.is_none_or(|after| before.is_some_and(|before| before.selector() == after.selector()))
}

fn object(row: Option<&ObjectRow>) -> Option<&ObjectRow> {
    row.filter(|row| !row.marker)
}
