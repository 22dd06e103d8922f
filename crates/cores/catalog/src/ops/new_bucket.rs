//! `*` Creating a bucket.

use types::attributes::LockRule;
use types::command::{CreateBucket, Versioning};
use types::fact::Fact;
use types::limits::BUCKETS_MAX;
use types::{Outcome, Refusal};

use super::{retained, routes};
use crate::context::{Run, Stop};
use crate::rows::{BucketRow, key};

/// Makes a bucket in the location that it asks for.
pub(crate) fn create(run: &mut Run<'_>, op: &CreateBucket, fact: &Fact) -> Result<Outcome, Stop> {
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
    if run.draft.count(&key::all_buckets(), BUCKETS_MAX)? >= BUCKETS_MAX {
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
