//! `*` The quota, the placement rule and the route of a deleted bucket.
//!
//! Only administrators set them, but a bucket's owner may delete the bucket and create it again. So they stay with the name,
//! unless an administrator's key deleted the bucket.

use core::ops::ControlFlow;

use types::attributes::Quota;
use types::groups::{GroupRefusal, Route};
use types::limits::BUCKETS_MAX;
use types::state::{ReadError, Table};

use crate::check::ensure;
use crate::context::{Run, Stop};
use crate::logic::{LOGIC_WITH_RETAINED_LIMITS, LOGIC_WITH_ROUTE_CHOICE};
use crate::rows::key::{self, groups as place};
use crate::rows::{BucketRow, RetainedQuotaRow, RetainedRouteRow, Row, TaskKind};
use crate::{groups, query};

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

/// Stores or forgets the route of a bucket that is being deleted.
pub(super) fn retain_route(run: &mut Run<'_>, bucket: &str, row: &BucketRow, keeps: bool) -> Result<(), ReadError> {
    // A fork that its group has refused never existed, and leaves the name as it was.
    let is_fork = row.task().is_some_and(|task| matches!(task.kind, TaskKind::Fork { .. }));
    if run.command.logic < LOGIC_WITH_ROUTE_CHOICE || is_fork {
        return Ok(());
    }
    let place = place::retained_route(bucket);
    let exists = run.draft.row::<RetainedRouteRow>(&place)?.is_some();
    if let Some(route) = row.route().filter(|_| keeps) {
        if !exists && run.draft.count(place::ALL_RETAINED_ROUTES, BUCKETS_MAX)? >= BUCKETS_MAX {
            evict_route(run)?;
        }
        run.draft.put_row(place, &RetainedRouteRow { route: route.fresh(), deleted: run.timestamp });
    } else if exists {
        run.draft.delete(Table::Catalog, place);
    }
    Ok(())
}

/// Where a new bucket of this name belongs. The empty route stands for the root, which has kept a placement rule for the name.
pub(super) fn route(run: &Run<'_>, bucket: &str) -> Result<Option<Route>, ReadError> {
    if run.command.logic < LOGIC_WITH_ROUTE_CHOICE {
        return Ok(None);
    }
    match groups::retained_route(&run.draft, bucket)? {
        Some(route) => Ok(Some(route)),
        None => Ok(query::rule(&run.draft, bucket)?.map(|_| Route::default())),
    }
}

/// Only an administrator may give a name another route than the one that it has retained.
pub(super) fn ensure_may_move(run: &Run<'_>) -> Result<(), Stop> {
    if is_by_administrator(run)? { Ok(()) } else { Err(GroupRefusal::LocationRetained.into()) }
}

/// Forgets the oldest route, and a strict one last. Every bucket in a location leaves a route, so refusing the deletion instead would
/// stop clients that use temporary buckets.
fn evict_route(run: &mut Run<'_>) -> Result<(), ReadError> {
    let mut routes = Vec::new();
    query::visit_prefix(&run.draft, place::ALL_RETAINED_ROUTES, |place, value| {
        let row = RetainedRouteRow::from_value(value)?;
        routes.push((row.route.strict, row.deleted, place.to_vec()));
        Ok(ControlFlow::Continue(()))
    })?;
    if let Some((_, _, place)) = routes.into_iter().min() {
        run.draft.delete(Table::Catalog, place);
    }
    Ok(())
}

fn has_limits(run: &Run<'_>, bucket: &str, quota: Quota) -> Result<bool, ReadError> {
    Ok(quota != Quota::default() || query::rule(&run.draft, bucket)?.is_some())
}

fn has_space(run: &Run<'_>) -> Result<bool, ReadError> {
    // Existing buckets account for at most half of the placement rules that are allowed here.
    Ok(run.draft.count(&key::all_retained_quotas(), BUCKETS_MAX)? < BUCKETS_MAX
        && run.draft.count(&key::all_rules(), 2 * BUCKETS_MAX)? < 2 * BUCKETS_MAX)
}

/// The node itself has no principal. The principal of a session is not an access key ID.
fn is_by_administrator(run: &Run<'_>) -> Result<bool, ReadError> {
    let principal = &run.command.principal;
    Ok(principal.is_empty() || query::access_key(&run.draft, principal)?.is_some_and(|key| key.limits.is_none()))
}
