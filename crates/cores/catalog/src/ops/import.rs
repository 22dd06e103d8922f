//! The writes of an import. [`crate::import`] has the rules that protect local writes from them.

use core::ops::ControlFlow;

use types::attributes::{Attributes, ChangeObject};
use types::command::Versioning;
use types::fact::{Effect, Fact, FactKind};
use types::import::{ImportChange, Imported, Origin, SOURCE_NAME_LEN_MAX, SOURCE_VERSION_LEN_MAX};
use types::limits::{COMMAND_ROWS_MAX, ETAG_LEN_MAX, RETAIN_UNTIL_MS_MAX};
use types::state::{ReadError, Table};
use types::{OrderKey, Outcome, Refusal, Timestamp};

use crate::check::{self, ensure};
use crate::context::{Run, Stop, fact, record, versions};
use crate::draft::Draft;
use crate::lock::{self, Removal};
use crate::query::{self, Name};
use crate::rows::import::{TombstoneRow, tombstone_key, tombstones};
use crate::rows::{self, BucketRow, ObjectRow, key};

/// Checks the attribute of a command.
pub(crate) fn check_imported(imported: &Imported) -> Result<(), Refusal> {
    // Both are returned in headers, and the ETag also in XML without escaping.
    let is_plain = |text: &str, len_max| {
        (1..=len_max).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"<>&".contains(&byte))
    };
    let version = imported.origin.version.as_deref();
    ensure(version.is_none_or(|id| is_plain(id, SOURCE_VERSION_LEN_MAX)), "the source's version ID is malformed")?;
    ensure(imported.etag.as_deref().is_none_or(|tag| is_plain(tag, ETAG_LEN_MAX)), "the source's ETag is malformed")?;
    let source = imported.source.as_deref();
    ensure(source.is_none_or(|name| is_plain(name, SOURCE_NAME_LEN_MAX)), "the source's name is malformed")?;
    ensure(imported.origin.modified_ms <= RETAIN_UNTIL_MS_MAX, "the source's date is after the year 9999")?;
    ensure(!imported.changed && !imported.restored, "a new version cannot be marked as changed")
}

/// Checks a change without the state.
pub(crate) fn check_change(change: &ImportChange) -> Result<(), Refusal> {
    match change {
        ImportChange::Marker(imported) => {
            ensure(imported.etag.is_none(), "a delete marker has no ETag")?;
            check_imported(imported)
        }
        ImportChange::Update { tags, retention, .. } => check::tags(tags).and_then(|()| check::retention(*retention)),
        ImportChange::Remove(_) => Ok(()),
    }
}

/// The versioning under which `row` is written. An imported version is `null` exactly if it was in the source.
pub(super) fn versioning(bucket: &BucketRow, row: &ObjectRow) -> Versioning {
    match &row.attributes.imported {
        Some(imported) if imported.origin.version.is_some() => Versioning::Enabled,
        Some(_) if bucket.versioning != Versioning::Off => Versioning::Suspended,
        _ => bucket.versioning,
    }
}

/// Decides whether `row` may be written over `current`, and brings it into its stored form. Other writes than imports pass.
pub(super) fn admit(
    draft: &mut Draft<'_>,
    (name, bucket): (Name<'_>, &BucketRow),
    current: Option<&ObjectRow>,
    row: &mut ObjectRow,
    fact: &mut Fact,
) -> Result<(), Stop> {
    let Some(mut imported) = row.attributes.imported.take() else { return Ok(()) };
    fact.detail.import = Some(imported.origin.clone());
    let needs_versioning = row.marker || imported.origin.version.is_some();
    ensure(!needs_versioning || bucket.versioning != Versioning::Off, "the bucket has never had versioning")?;
    if core::mem::take(&mut imported.revives) {
        revive(draft, (name, bucket), current)?;
    } else {
        expect_untouched(draft, (name, bucket), current)?;
    }
    expect(current.map(|current| current.order) == imported.follows.take())?;
    if imported.origin.version.is_none() {
        let replaced = query::named_version(draft, name, current, types::command::VersionSelector::Null)?;
        expect(replaced.as_ref().is_none_or(is_unchanged))?;
    }
    let computed = row.etag();
    imported.etag.take_if(|etag| *etag == computed);
    if core::mem::take(&mut imported.verify_etag) && imported.etag.is_some() {
        return Err(Refusal::BadDigest.into());
    }
    if imported.etag.is_some() {
        fact.detail.etag.clone_from(&imported.etag);
    }
    row.attributes.imported = Some(imported);
    Ok(())
}

/// Executes `ObjectChange::Import`.
pub(super) fn change(
    run: &mut Run<'_>,
    (op, bucket): (&ChangeObject, &BucketRow),
    change: &ImportChange,
    fact: &mut Fact,
) -> Result<Outcome, Stop> {
    let name = Name::of(bucket, &op.bucket, &op.key, fact.order);
    let current = versions::current(&run.draft, name)?;
    fact.detail.predecessor = current.as_ref().map(|row| row.order);
    match change {
        ImportChange::Marker(imported) => {
            as_deletion(fact);
            let attributes = Attributes { imported: Some(Box::new(imported.clone())), ..Attributes::default() };
            let mut row = ObjectRow { attributes, ..rows::marker(fact.order) };
            admit(&mut run.draft, (name, bucket), current.as_ref(), &mut row, fact)?;
            let versioning = versioning(bucket, &row);
            fact.detail.marker = true;
            fact::tell(fact, run.command, fact::written(versioning, current.as_ref()));
            versions::write(&mut run.draft, name, versioning, current, row)?;
        }
        ImportChange::Update { version, tags, retention, legal_hold } => {
            let (current, mut row) = unchanged_version(&run.draft, name, current, *version, fact)?;
            if row.marker {
                return Err(Refusal::DeleteMarker.into());
            }
            if bucket.lock.is_none() && (retention.is_some() || legal_hold.is_some()) {
                return Err(Refusal::NoObjectLock.into());
            }
            // An administrator may shorten a governance retention, as someone did in the source. Nobody shortens compliance.
            lock::may_replace(row.attributes.retention, *retention, true, run.timestamp)?;
            if row.order == current.order {
                record::change(&mut run.draft, name, &row)?;
            }
            row.attributes.tags.clone_from(tags);
            (row.attributes.retention, row.attributes.legal_hold) = (*retention, *legal_hold);
            fact::tell(fact, run.command, Effect { null: row.null, had_object: !current.marker, ..Effect::default() });
            versions::replace(&mut run.draft, name, current.order, &row);
        }
        ImportChange::Remove(version) => {
            as_deletion(fact);
            expect_untouched(&run.draft, (name, bucket), current.as_ref())?;
            let (current, row) = unchanged_version(&run.draft, name, current, *version, fact)?;
            let removal = Removal { now: run.timestamp, bypass: false };
            versions::remove(&mut run.draft, name, current.clone(), row.order, removal)?;
            // The key had no tombstone, and the import's own removal must not leave one.
            run.draft.delete(Table::Catalog, tombstone_key(bucket, name.key));
            let left = versions::current(&run.draft, name)?;
            let is_named = bucket.versioning != Versioning::Off;
            fact::tell(fact, run.command, Effect { is_named, ..fact::removed(&row, &current, left.as_ref()) });
        }
    }
    Ok(Outcome::Done)
}

/// The attribute for a copy of an imported version that a rollback or a restore writes at `now`. The copy is a local write: it keeps
/// nothing of the source but an ETag that its bytes do not give.
pub(super) fn restored(mut imported: Box<Imported>, now: Timestamp) -> Option<Box<Imported>> {
    imported.etag.as_ref()?;
    imported.origin = Origin { version: None, modified_ms: now.unix_ms() };
    (imported.changed, imported.restored, imported.source) = (true, true, None);
    Some(imported)
}

/// Drops as many tombstones of a deleted bucket as one command may. The rest do not apply to a new bucket of that name.
pub(super) fn forget_bucket(draft: &mut Draft<'_>, bucket: &BucketRow) -> Result<(), ReadError> {
    let (mut places, max) = (Vec::new(), COMMAND_ROWS_MAX.saturating_sub(draft.changed()));
    draft.scan_prefix(Table::Catalog, &tombstones(bucket), &mut |place, _| {
        if places.len() >= max {
            return ControlFlow::Break(());
        }
        places.push(place.to_vec());
        ControlFlow::Continue(())
    })?;
    for place in places {
        draft.delete(Table::Catalog, place);
    }
    Ok(())
}

/// Followers of the ledger see a marker or a removal as the deletion that it is.
fn as_deletion(fact: &mut Fact) {
    (fact.kind, fact.detail.configuration) = (FactKind::Delete, None);
}

fn expect(holds: bool) -> Result<(), Stop> {
    if holds { Ok(()) } else { Err(Stop::Condition(Refusal::PreconditionFailed)) }
}

fn is_unchanged(row: &ObjectRow) -> bool {
    row.attributes.imported.as_ref().is_some_and(|imported| !imported.changed)
}

/// Refuses a key to which a client has written, or from which one has removed an imported version.
fn expect_untouched(
    draft: &Draft<'_>,
    (name, bucket): (Name<'_>, &BucketRow),
    current: Option<&ObjectRow>,
) -> Result<(), Stop> {
    expect(current.is_none_or(|current| current.origin().is_some()))?;
    expect(draft.row::<TombstoneRow>(&tombstone_key(bucket, name.key))?.is_none())
}

/// Refuses a key whose current version is a client's object. The tombstone stays, because it still has to stop imports.
fn revive(
    draft: &mut Draft<'_>,
    (name, bucket): (Name<'_>, &BucketRow),
    current: Option<&ObjectRow>,
) -> Result<(), Stop> {
    expect(current.is_none_or(|current| current.marker || current.origin().is_some()))?;
    let place = tombstone_key(bucket, name.key);
    if let Some(tombstone) = draft.row::<TombstoneRow>(&place)?.filter(|row| !row.is_revived) {
        draft.put_row(place, &TombstoneRow { is_revived: true, ..tombstone });
    }
    Ok(())
}

/// The current row, and the version that `order` wrote. That version must be as an import left it.
fn unchanged_version(
    draft: &Draft<'_>,
    name: Name<'_>,
    current: Option<ObjectRow>,
    order: OrderKey,
    fact: &mut Fact,
) -> Result<(ObjectRow, ObjectRow), Stop> {
    let refused = || Stop::Condition(Refusal::PreconditionFailed);
    let current = current.ok_or_else(refused)?;
    let row = if current.order == order {
        Some(current.clone())
    } else {
        draft.row(&key::version(name.bucket, name.key, order))?
    };
    let row = row.filter(is_unchanged).ok_or_else(refused)?;
    fact.detail.version = Some(order);
    fact.detail.import = row.attributes.imported.as_ref().map(|imported| imported.origin.clone());
    Ok((current, row))
}
