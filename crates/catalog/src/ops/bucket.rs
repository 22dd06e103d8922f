//! `*` Buckets.

use core::ops::ControlFlow;

use types::attributes::LockRule;
use types::command::{CreateBucket, DeleteBucket, SetVersioning, Versioning};
use types::fact::{Fact, FactKind};
use types::limits::{BUCKETS_MAX, COMMAND_ROWS_MAX};
use types::state::{ReadError, Table};
use types::{Outcome, Refusal};

use super::groups::{routes, tasks};
use super::{history, retained};
use crate::draft::Draft;
use crate::execute::{Run, Stop};
use crate::rows::{BucketRow, TaskKind, key};
use crate::versions;

/// Makes a bucket in the location that it asks for.
pub(super) fn create(run: &mut Run<'_>, op: &CreateBucket, fact: &Fact) -> Result<Outcome, Stop> {
    insert(run, op)?;
    if let Some(route) = routes::choose(run, op)? {
        routes::assign(run, &op.bucket, route, fact)?;
    }
    Ok(Outcome::Done)
}

/// Writes the row of a new bucket, with versioning off, unless its objects can be locked.
pub(super) fn insert(run: &mut Run<'_>, op: &CreateBucket) -> Result<(), Stop> {
    let place = key::bucket(&op.bucket);
    let command = run.command;
    let principal = &command.principal;
    if let Some(row) = run.draft.row::<BucketRow>(&place)? {
        let own = row.owner == *principal;
        return Err(if own { Refusal::BucketAlreadyOwnedByYou } else { Refusal::BucketAlreadyExists }.into());
    }
    if super::cluster::count(&run.draft, &key::all_buckets(), BUCKETS_MAX)? >= BUCKETS_MAX {
        return Err(Refusal::TooManyBuckets.into());
    }
    let row = BucketRow {
        created: run.order(0),
        owner: principal.clone(),
        region: op.region.clone(),
        versioning: if op.lock { Versioning::Enabled } else { Versioning::Off },
        lock: op.lock.then(LockRule::default),
        encrypted: false,
        acl: op.acl,
        ownership: op.ownership,
        quota: retained::take_quota(run, &op.bucket)?,
        ..BucketRow::default()
    };
    run.draft.put_row(place, &row);
    Ok(())
}

/// Removes a bucket without objects, versions and delete markers. As in AWS, uploads in progress do not
/// keep it: they go with it, unless they are more than one command can drop.
pub(super) fn delete(run: &mut Run<'_>, op: &DeleteBucket, fact: &mut Fact) -> Result<Outcome, Stop> {
    let row = super::bucket_row(&run.draft, &op.bucket)?;
    if !tasks::remote_groups(&row).is_empty() {
        // The root may hold a shard too.
        ensure_deletable(&run.draft, &op.bucket, &row)?;
        let keeps_limits = retained::keeps_limits(run, &op.bucket, row.quota)?;
        let pending = tasks::begin(run, &op.bucket, row, TaskKind::Close { keeps_limits })?;
        // The deletion gets its ledger entry when the groups have accepted it.
        (fact.kind, fact.detail.configuration) = (FactKind::BucketConfigure, run.command.to_bytes().ok());
        return Ok(pending);
    }
    history::before_bucket_deletion(run, &op.bucket, &row)?;
    ensure_no_objects(&run.draft, &op.bucket)?;
    drop_uploads(&mut run.draft, &op.bucket, COMMAND_ROWS_MAX)?;
    let keeps_limits = retained::keeps_limits(run, &op.bucket, row.quota)?;
    retained::retain_if_possible(run, &op.bucket, row.quota, keeps_limits)?;
    routes::release(run, &op.bucket, &row, keeps_limits)?;
    remove_rows(run, &op.bucket, &row)?;
    Ok(Outcome::Done)
}

/// Checks whether this group could delete its part of a bucket, and changes nothing.
pub(super) fn ensure_deletable(draft: &Draft<'_>, bucket: &str, row: &BucketRow) -> Result<(), Stop> {
    history::ensure_unconfigured(row)?;
    ensure_no_objects(draft, bucket)?;
    drop_uploads(&mut Draft::new(draft), bucket, COMMAND_ROWS_MAX)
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
    for (number, part) in versions::parts(draft, upload)? {
        versions::remove_part(draft, upload, number, &part);
    }
    draft.delete(Table::Catalog, place);
    Ok(())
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
    super::configure::forget(run, bucket);
    crate::notify::set_rules(run, bucket, &[])?;
    run.draft.delete(Table::Catalog, key::bucket(bucket));
    Ok(crate::import::forget_bucket(&mut run.draft, row)?)
}

/// Turns versioning on or suspends it.
pub(super) fn set_versioning(run: &mut Run<'_>, op: &SetVersioning) -> Result<Outcome, Stop> {
    let mut row = super::bucket_row(&run.draft, &op.bucket)?;
    if row.lock.is_some() && op.versioning != Versioning::Enabled {
        return Err(Refusal::VersioningLocked.into());
    }
    // Only the bucket's group knows whether it has a base. A sharded bucket never has one.
    let is_remote = row.ensure_unsharded().is_ok() && !tasks::remote_groups(&row).is_empty();
    if is_remote && (row.versioning != op.versioning || row.task().is_some()) {
        return tasks::begin(run, &op.bucket, row, TaskKind::Versioning(op.versioning));
    }
    history::ensure_no_base(&op.bucket, &row)?;
    row.versioning = op.versioning;
    run.draft.put_row(key::bucket(&op.bucket), &row);
    Ok(Outcome::Done)
}
