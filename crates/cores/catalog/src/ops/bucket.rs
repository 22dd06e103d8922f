//! `*` Deleting a bucket, and setting its versioning.

use core::ops::ControlFlow;

use types::command::{DeleteBucket, SetVersioning, Versioning};
use types::fact::{Fact, FactKind};
use types::groups::GroupRefusal;
use types::limits::COMMAND_ROWS_MAX;
use types::state::{ReadError, StateRead, Table};
use types::{GroupId, Outcome, Refusal};

use super::{configure, history, import, new_task, notify, outbox, retained, routes};
use crate::context::{Run, Stop, bodies, bucket_row};
use crate::draft::Draft;
use crate::logic::{LOGIC_WITH_KEPT_COPIES, LOGIC_WITH_ROOT_RECOVERY};
use crate::query;
use crate::rows::{BucketRow, TaskKind, key};

/// The keys of a spare copy that one command skips in search of an object. It holds up all other commands.
const SPARE_KEYS_MAX: usize = 100_000;

/// Removes a bucket without objects, versions and delete markers. As in AWS, uploads in progress do not
/// keep it: they go with it, unless they are more than one command can drop.
pub(crate) fn delete(run: &mut Run<'_>, op: &DeleteBucket, fact: &mut Fact) -> Result<Outcome, Stop> {
    let row = bucket_row(&run.draft, &op.bucket)?;
    row.ensure_settled()?;
    ensure_no_orphan(&row)?;
    if lacks_keys(run, &row) {
        return Err(GroupRefusal::Missing.into());
    }
    if !new_task::remote_groups(&row).is_empty() {
        // The root may hold a shard too. A spare copy goes with the bucket.
        if !has_spare(&row) || row.route().is_some_and(|route| route.has(GroupId::ROOT)) {
            ensure_deletable(&run.draft, &op.bucket, &row)?;
        }
        let keeps_limits = retained::keeps_limits(run, &op.bucket, row.quota)?;
        let pending = new_task::begin(run, &op.bucket, row, TaskKind::Close { keeps_limits })?;
        // The deletion gets its ledger entry when the groups have accepted it.
        (fact.kind, fact.detail.configuration) = (FactKind::BucketConfigure, run.command.to_bytes().ok());
        return Ok(pending);
    }
    history::before_bucket_deletion(run, &op.bucket, &row)?;
    ensure_no_objects(&run.draft, &op.bucket)?;
    drop_uploads(&mut run.draft, &op.bucket, COMMAND_ROWS_MAX)?;
    let keeps_limits = retained::keeps_limits(run, &op.bucket, row.quota)?;
    retained::retain_if_possible(run, &op.bucket, row.quota, keeps_limits)?;
    if run.command.logic >= LOGIC_WITH_ROOT_RECOVERY {
        // The bucket's former owners keep its row, and perhaps a spare copy. Only the row names them.
        outbox::publish_bucket(run, &op.bucket)?;
    }
    routes::release(run, &op.bucket, &row, keeps_limits)?;
    remove_rows(run, &op.bucket, &row)?;
    Ok(Outcome::Done)
}

/// Checks whether this group could delete its part of a bucket, and changes nothing.
pub(super) fn ensure_deletable(draft: &Draft<'_>, bucket: &str, row: &BucketRow) -> Result<(), Stop> {
    row.ensure_settled()?;
    ensure_no_orphan(row)?;
    history::ensure_unconfigured(row)?;
    if has_spare(row) {
        ensure_only_spare_objects(draft, bucket, row)?;
    } else {
        ensure_no_objects(draft, bucket)?;
    }
    drop_uploads(&mut Draft::new(draft), bucket, COMMAND_ROWS_MAX)
}

/// Whether this group's part of a bucket only looks empty. A deletion would end the spare copy, which may be the only one.
pub(super) fn lacks_keys(run: &Run<'_>, row: &BucketRow) -> bool {
    run.command.logic >= LOGIC_WITH_KEPT_COPIES && row.gate().is_some_and(|gate| !gate.missing.is_empty())
}

/// Deletes this group's part of a bucket that has passed [`ensure_deletable`], and has not been served since.
pub(super) fn remove_checked(run: &mut Run<'_>, bucket: &str, row: &BucketRow) -> Result<(), Stop> {
    history::before_bucket_deletion(run, bucket, row)?;
    drop_uploads(&mut run.draft, bucket, usize::MAX)?;
    remove_rows(run, bucket, row)
}

/// Drops the upload whose row has this key, with its parts.
pub(super) fn drop_upload(draft: &mut Draft<'_>, place: Vec<u8>) -> Result<(), ReadError> {
    let (_, _, upload) = key::read_upload(&place)?;
    for (number, part) in query::part_rows(draft, upload)? {
        bodies::remove_part(draft, upload, number, &part);
    }
    draft.delete(Table::Catalog, place);
    Ok(())
}

fn ensure_no_orphan(row: &BucketRow) -> Result<(), Refusal> {
    if row.gate().is_some_and(|gate| gate.has_orphan) { Err(Refusal::BucketNotEmpty) } else { Ok(()) }
}

fn has_spare(row: &BucketRow) -> bool {
    row.gate().is_some_and(|gate| gate.has_spare)
}

/// Every key with a version has a current row, so the other versions need no search.
fn ensure_only_spare_objects(draft: &Draft<'_>, bucket: &str, row: &BucketRow) -> Result<(), Stop> {
    let (mut skipped, mut refusal) = (0, None);
    query::visit_prefix(draft, &key::objects(bucket, ""), |place, _| {
        skipped += 1;
        if !row.is_elsewhere(&key::read_object(place)?.1) {
            refusal = Some(Refusal::BucketNotEmpty);
        } else if skipped > SPARE_KEYS_MAX {
            let reason = "a group keeps a large spare copy of the bucket since its split; take a backup, or delete the \
                          copy with `entangle group purge`";
            refusal = Some(Refusal::Invalid(reason.to_owned()));
        }
        Ok(if refusal.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
}

fn ensure_no_objects(draft: &Draft<'_>, bucket: &str) -> Result<(), Stop> {
    if draft.any(Table::Catalog, &key::objects(bucket, ""))? || draft.any(Table::Catalog, &key::versions(bucket, ""))? {
        return Err(Refusal::BucketNotEmpty.into());
    }
    Ok(())
}

/// Drops the uploads of a bucket, unless the draft would then have changed more than `rows_max` rows.
fn drop_uploads(draft: &mut Draft<'_>, bucket: &str, rows_max: usize) -> Result<(), Stop> {
    let mut places = Vec::new();
    draft.scan_prefix(Table::Catalog, &key::uploads(bucket, ""), &mut |place, _| {
        places.push(place.to_vec());
        if places.len() <= rows_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    for place in places {
        drop_upload(draft, place)?;
        if draft.changed() > rows_max {
            // What is drafted so far is discarded with the refusal.
            return Err(Refusal::BucketNotEmpty.into());
        }
    }
    Ok(())
}

fn remove_rows(run: &mut Run<'_>, bucket: &str, row: &BucketRow) -> Result<(), Stop> {
    configure::forget(run, bucket);
    notify::set_rules(run, bucket, &[])?;
    super::replication::prune(&mut run.draft, bucket, None)?;
    run.draft.delete(Table::Catalog, key::bucket(bucket));
    if run.draft.get(Table::Catalog, &key::moves::holding(bucket))?.is_some() {
        run.draft.delete(Table::Catalog, key::moves::holding(bucket));
    }
    Ok(import::forget_bucket(&mut run.draft, row)?)
}

/// Turns versioning on or suspends it.
pub(crate) fn set_versioning(run: &mut Run<'_>, op: &SetVersioning) -> Result<Outcome, Stop> {
    let mut row = bucket_row(&run.draft, &op.bucket)?;
    if row.lock.is_some() && op.versioning != Versioning::Enabled {
        return Err(Refusal::VersioningLocked.into());
    }
    // Only the bucket's group knows whether it has a base. A sharded bucket never has one.
    let is_remote = row.ensure_unsharded().is_ok() && !new_task::remote_groups(&row).is_empty();
    if is_remote && (row.versioning != op.versioning || row.task().is_some()) {
        return new_task::begin(run, &op.bucket, row, TaskKind::Versioning(op.versioning));
    }
    row.ensure_no_base(&op.bucket)?;
    row.versioning = op.versioning;
    run.draft.put_row(key::bucket(&op.bucket), &row);
    Ok(Outcome::Done)
}
