//! `*` The quota and the placement rule of a deleted bucket.
//!
//! Only administrators set them, but a bucket's owner may delete the bucket and create it again. So they stay with the name,
//! unless an administrator's key deleted the bucket.

use types::attributes::Quota;
use types::limits::BUCKETS_MAX;
use types::state::{ReadError, Table};

use super::cluster::count;
use crate::check::ensure;
use crate::execute::{Run, Stop};
use crate::logic::LOGIC_WITH_RETAINED_LIMITS;
use crate::query;
use crate::rows::{RetainedQuotaRow, key};

/// Whether the limits of a bucket outlive it if this command deletes it.
pub(super) fn keeps_limits(run: &Run<'_>, bucket: &str, quota: Quota) -> Result<bool, Stop> {
    if run.command.logic < LOGIC_WITH_RETAINED_LIMITS || is_by_administrator(run)? {
        return Ok(false);
    }
    ensure(
        !has_limits(run, bucket, quota)? || has_space(run)?,
        "too many deleted buckets have a quota or a placement; an administrator must delete this one",
    )?;
    Ok(true)
}

/// Handles the quota and the placement rule of a bucket that is being deleted. If the deletion was a task, other buckets may have
/// taken the space since it began.
pub(super) fn retain_if_possible(run: &mut Run<'_>, bucket: &str, quota: Quota, keeps: bool) -> Result<(), ReadError> {
    if !has_limits(run, bucket, quota)? {
        return Ok(());
    }
    if !keeps || !has_space(run)? {
        if query::rule(&run.draft, bucket)?.is_some() {
            run.draft.delete(Table::Catalog, key::rule(bucket));
        }
    } else if quota != Quota::default() {
        run.draft.put_row(key::retained_quota(bucket), &RetainedQuotaRow { quota });
    }
    Ok(())
}

/// The quota of a bucket that is being created.
pub(super) fn take_quota(run: &mut Run<'_>, bucket: &str) -> Result<Quota, ReadError> {
    let Some(quota) = query::retained_quota(&run.draft, bucket)? else { return Ok(Quota::default()) };
    run.draft.delete(Table::Catalog, key::retained_quota(bucket));
    Ok(quota)
}

/// Changes or removes the quota of a deleted bucket. Returns whether there was one.
pub(super) fn change_quota(run: &mut Run<'_>, bucket: &str, quota: Quota) -> Result<bool, ReadError> {
    if query::retained_quota(&run.draft, bucket)?.is_none() {
        return Ok(false);
    }
    if quota == Quota::default() {
        run.draft.delete(Table::Catalog, key::retained_quota(bucket));
    } else {
        run.draft.put_row(key::retained_quota(bucket), &RetainedQuotaRow { quota });
    }
    Ok(true)
}

fn has_limits(run: &Run<'_>, bucket: &str, quota: Quota) -> Result<bool, ReadError> {
    Ok(quota != Quota::default() || query::rule(&run.draft, bucket)?.is_some())
}

fn has_space(run: &Run<'_>) -> Result<bool, ReadError> {
    // Existing buckets account for at most half of the placement rules that are allowed here.
    Ok(count(&run.draft, &key::all_retained_quotas(), BUCKETS_MAX)? < BUCKETS_MAX
        && count(&run.draft, &key::all_rules(), 2 * BUCKETS_MAX)? < 2 * BUCKETS_MAX)
}

/// The node itself has no principal. The principal of a session is not an access key ID.
fn is_by_administrator(run: &Run<'_>) -> Result<bool, ReadError> {
    let principal = &run.command.principal;
    Ok(principal.is_empty() || query::access_key(&run.draft, principal)?.is_some_and(|key| key.limits.is_none()))
}
