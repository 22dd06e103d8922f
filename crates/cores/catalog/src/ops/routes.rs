//! `*` The routes of buckets at the root: choosing the groups of a new bucket, and remembering those of a deleted one.

use types::GroupId;
use types::command::CreateBucket;
use types::fact::{Fact, FactDetail, FactKind};
use types::groups::{GroupRefusal, GroupState, Location, Route, is_name};
use types::limits::BUCKETS_MAX;
use types::state::Table;

use super::retained;
use super::standing::{self, touch_map};
use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::groups;
use crate::rows::key::{self, groups as place};
use crate::rows::{BucketRow, FormerOwnersRow, Hosting};

/// The route of a new bucket; `None` for the root.
pub(super) fn choose(run: &Run<'_>, op: &CreateBucket) -> Result<Option<Route>, Stop> {
    let Some(directory) = groups::directory(&run.draft)? else { return Ok(None) };
    let find = |name: Option<&str>| match name.filter(|name| is_name(name)) {
        Some(name) => run.draft.row::<Location>(&place::location(name)),
        None => Ok(None),
    };
    let (constraint, retained) = (op.region.as_deref(), retained::route(run, &op.bucket)?);
    let is_neutral = constraint.is_none_or(|name| name.is_empty() || name == directory.s3_region);
    let location = match find(constraint)? {
        Some(location) => Some(location),
        None if is_neutral => {
            find(retained.as_ref().map(|route| route.location.as_str()).or(directory.default_location.as_deref()))?
        }
        // A typing error must not put the bucket outside the region that was meant.
        None if run.draft.any(Table::Catalog, place::ALL_LOCATIONS)? => {
            return Err(GroupRefusal::UnknownLocation.into());
        }
        None => None,
    };
    let Some(location) = location else {
        let is_draining = groups::group(&run.draft, GroupId::ROOT)?.is_some_and(|root| root.is_draining);
        ensure(!is_draining, "the root group is draining; name a location, or make one the default")?;
        return Ok(None);
    };
    if retained.as_ref().is_some_and(|route| route.location != location.name) {
        retained::ensure_may_move(run)?;
    }
    let all = groups::groups(&run.draft)?;
    let mut candidates: Vec<_> = all.iter().collect();
    candidates.retain(|row| {
        row.state == GroupState::Complete && !row.is_draining && location.groups.contains(&row.profile.group)
    });
    // The earlier groups have the placement rule, so an outage must not move the bucket away from them.
    candidates.sort_by_key(|row| {
        let group = row.profile.group;
        (retained.as_ref().is_none_or(|route| !route.has(group)), op.unreachable.contains(&group), row.buckets, group)
    });
    // A drain must not stop new buckets while the location has other groups.
    let is_draining = |id: &&GroupId| all.iter().any(|row| row.profile.group == **id && row.is_draining);
    let draining = location.groups.iter().filter(is_draining).count();
    ensure(draining == 0 || draining < location.groups.len(), "every group of the location is draining")?;
    let shards = usize::from(location.shards).min((location.groups.len() - draining).max(1));
    let chosen = candidates.get(..shards).ok_or(GroupRefusal::Forming)?;
    let mut chosen: Vec<GroupId> = chosen.iter().map(|row| row.profile.group).collect();
    if chosen.iter().any(|group| op.unreachable.contains(group)) {
        return Err(GroupRefusal::Unreachable.into());
    }
    chosen.sort_unstable();
    Ok(Some(Route::over(&location, &chosen)))
}

/// A fork gets the route of its source, which must not take its name out of a retained one.
pub(super) fn ensure_fork_stays(run: &Run<'_>, bucket: &str, source: Option<&Route>) -> Result<(), Stop> {
    match retained::route(run, bucket)? {
        Some(route) if route != source.map(Route::fresh).unwrap_or_default() => retained::ensure_may_move(run),
        _ => Ok(()),
    }
}

/// Gives a new bucket its route, and records the route in a ledger entry after the command's own.
pub(super) fn assign(run: &mut Run<'_>, bucket: &str, route: Route, fact: &Fact) -> Result<(), Stop> {
    for group in route.groups() {
        let mut row = standing::load_group(run, group)?;
        row.buckets += 1;
        run.draft.put_row(place::group(group), &row);
    }
    record(run, bucket, &route, fact);
    let hosting = Some(Box::new(Hosting { route, here: GroupId::ROOT, ..Hosting::default() }));
    let row = BucketRow { hosting, ..bucket_row(&run.draft, bucket)? };
    run.draft.put_row(key::bucket(bucket), &row);
    Ok(touch_map(run)?)
}

/// Records a route in a ledger entry after those that the command has so far.
pub(super) fn record(run: &mut Run<'_>, bucket: &str, route: &Route, whole: &Fact) {
    if run.facts.is_empty() {
        run.facts.push(whole.clone());
    }
    let (principal, configuration) = (whole.detail.principal.clone(), minicbor::to_vec(route).ok());
    run.facts.push(Fact {
        order: run.order(run.facts.len()),
        kind: FactKind::BucketConfigure,
        bucket: String::new(),
        key: format!("route/{bucket}"),
        detail: FactDetail { principal, configuration, ..FactDetail::default() },
        ..whole.clone()
    });
}

/// Notes that a bucket is deleted. The ledgers of its groups still name its objects, so an erasure must find those groups.
pub(super) fn release(run: &mut Run<'_>, bucket: &str, row: &BucketRow, keeps_route: bool) -> Result<(), Stop> {
    retained::retain_route(run, bucket, row, keeps_route)?;
    let owners = row.route().map_or_else(|| vec![GroupId::ROOT], Route::groups);
    if row.hosting.is_some() {
        touch_map(run)?;
        for group in &owners {
            let mut row = standing::load_group(run, *group)?;
            row.buckets = row.buckets.saturating_sub(1);
            run.draft.put_row(place::group(*group), &row);
        }
    }
    remember_owners(run, bucket, &owners)
}

/// Adds groups to those that an erasure in a bucket of this name must reach.
pub(super) fn remember_owners(run: &mut Run<'_>, bucket: &str, owners: &[GroupId]) -> Result<(), Stop> {
    let Some(mut directory) = groups::directory(&run.draft)? else { return Ok(()) };
    let add = |known: &mut Vec<GroupId>| {
        known.extend_from_slice(owners);
        known.sort_unstable();
        known.dedup();
    };
    let mut former = run.draft.row::<FormerOwnersRow>(&place::former_owners(bucket))?;
    if former.is_none() && directory.former_names < BUCKETS_MAX as u64 {
        directory.former_names += 1;
        former = Some(FormerOwnersRow::default());
    }
    match &mut former {
        Some(former) => {
            add(&mut former.0);
            run.draft.put_row(place::former_owners(bucket), former);
        }
        None => add(&mut directory.former_of_any),
    }
    run.draft.put_row(place::DIRECTORY, &directory);
    Ok(())
}
