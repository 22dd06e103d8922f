//! Chooses the groups of a move or a split.

use std::collections::BTreeMap;

use types::groups::{Destination, GROUPS_MAX, GroupRefusal, GroupState, Location, Route, Shard, Span, is_name};
use types::limits::NARROW_SLOTS;
use types::state::{ReadError, StateRead};
use types::{GroupId, Refusal};

use crate::groups::lookup;
use crate::rows::GroupRow;
use crate::rows::key::groups as place;
use crate::{history, query};

/// In the root: the route that a bucket has at the end of a move. Groups that already hold a part keep as much as they can.
pub fn goal(state: &dyn StateRead, bucket: &str, wanted: &Destination) -> Result<Result<Route, Refusal>, ReadError> {
    goal_among(state, bucket, wanted, lookup::groups(state)?)
}

fn goal_among(
    state: &dyn StateRead,
    bucket: &str,
    wanted: &Destination,
    groups: Vec<GroupRow>,
) -> Result<Result<Route, Refusal>, ReadError> {
    let Some(row) = query::bucket(state, bucket)? else { return Ok(Err(Refusal::NoSuchBucket)) };
    let name = Some(wanted.location.as_str()).filter(|name| is_name(name));
    let Some(location) = name.map_or(Ok(None), |name| query::row::<Location>(state, &place::location(name)))? else {
        return Ok(Err(GroupRefusal::NoSuchLocation.into()));
    };
    let route = row.route().cloned().unwrap_or_else(Route::in_root);
    Ok(choose(&route, &location, groups, wanted).map_err(Refusal::Invalid))
}

/// Like [`goal`], for a bucket that must leave a group. It stays in its location if that has another group.
pub fn drain_goal(
    state: &dyn StateRead,
    bucket: &str,
    leaving: GroupId,
    fallback: &Destination,
) -> Result<Result<Route, Refusal>, ReadError> {
    let (row, mut others) = (query::bucket(state, bucket)?.unwrap_or_default(), lookup::groups(state)?);
    others.retain(|row| row.profile.group != leaving);
    if let Some(location) = row.plan().map(|plan| &plan.goal).or(row.route()).and_then(Route::location) {
        let wanted = Destination { location: location.to_owned(), ..fallback.clone() };
        if let Ok(goal) = goal_among(state, bucket, &wanted, others.clone())? {
            return Ok(Ok(goal));
        }
    }
    let goal = if fallback.location.is_empty() {
        Err(Refusal::Invalid("its location has no other group; choose a location with --location".to_owned()))
    } else {
        goal_among(state, bucket, fallback, others)?
    };
    Ok(goal.map_err(|refusal| match refusal {
        Refusal::Invalid(reason) => Refusal::Invalid(format!("{bucket}: {reason}")),
        other => other,
    }))
}

fn choose(route: &Route, location: &Location, mut rows: Vec<GroupRow>, wanted: &Destination) -> Result<Route, String> {
    if route.strict && route.location != location.name && !wanted.terms.leaves_strict {
        return Err(format!(
            "the bucket is in the strict location {}; allow it to leave with --leave-strict",
            route.location
        ));
    }
    let is_usable = |row: &GroupRow| row.state == GroupState::Complete && !row.is_draining;
    rows.retain(|row| is_usable(row) && location.groups.contains(&row.profile.group));
    rows.sort_by_key(|row| (!route.has(row.profile.group), row.buckets, row.profile.group));
    let (holders, name) = (route.groups(), &location.name);
    let count = match wanted.shards.map(usize::from) {
        _ if rows.is_empty() => return Err(format!("the location {name} has no group that is ready and not draining")),
        None => holders.len().min(rows.len()),
        Some(0) => rows.len(),
        Some(count) if count <= rows.len() => count,
        Some(count) => {
            return Err(format!("the location {name} has {} groups that can be used, not {count}", rows.len()));
        }
    };
    if wanted.shards.is_some() && count < holders.len().max(2) {
        return Err("a split needs at least two groups, and no fewer than the bucket has".to_owned());
    }
    let chosen: Vec<GroupId> = rows[..count].iter().map(|row| row.profile.group).collect();
    let owners = if wanted.shards.is_some() { spread(route, &chosen) } else { replace(route, &chosen) };
    let goal = route.rebuilt(|hash, _| Shard { first: hash, group: owners[usize::from(hash)], since: None });
    let mut starts: Vec<u16> = route.shards.iter().chain(&goal.shards).map(|shard| shard.first).collect();
    starts.sort_unstable();
    starts.dedup();
    if starts.len() > GROUPS_MAX {
        return Err("the bucket would have more than 64 shards; move it into one group first".to_owned());
    }
    Ok(Route { location: name.clone(), strict: location.strict, ..goal })
}

/// The owner of each hash if every other group hands all its hashes to the chosen one that has the fewest.
fn replace(route: &Route, chosen: &[GroupId]) -> Vec<GroupId> {
    let mut owners = owners_of(route);
    for leaving in route.groups().into_iter().filter(|group| !chosen.contains(group)) {
        let held = |group: &&GroupId| owners.iter().filter(|owner| owner == group).count();
        let heir = chosen.iter().min_by_key(held).copied().unwrap_or(leaving);
        owners.iter_mut().filter(|owner| **owner == leaving).for_each(|owner| *owner = heir);
    }
    owners
}

/// The owner of each hash if the chosen groups get equal shares.
fn spread(route: &Route, chosen: &[GroupId]) -> Vec<GroupId> {
    let (mut owners, share) = (owners_of(route), usize::from(NARROW_SLOTS).div_ceil(chosen.len()));
    let mut held: BTreeMap<GroupId, usize> = chosen.iter().map(|group| (*group, 0)).collect();
    let mut take = |group: GroupId| held.get_mut(&group).filter(|held| **held < share).map(|held| *held += 1).is_some();
    let free: Vec<usize> = (0..owners.len()).filter(|hash| !take(owners[*hash])).collect();
    for hash in free {
        owners[hash] = chosen.iter().copied().find(|group| take(*group)).unwrap_or(owners[hash]);
    }
    owners
}

fn owners_of(route: &Route) -> Vec<GroupId> {
    Span::ALL.hashes().map(|hash| route.at(hash).map_or(GroupId::ROOT, |shard| shard.group)).collect()
}

/// In a group that holds a bucket: why it cannot move, or with `is_split` be spread over several groups.
pub fn obstacle(state: &dyn StateRead, bucket: &str, is_split: bool) -> Result<Option<String>, ReadError> {
    let row = query::bucket(state, bucket)?.unwrap_or_default();
    if let Some(base) = row.base().filter(|base| !base.is_settling) {
        return Ok(Some(format!("the bucket is a fork of {}; detach it first", base.source)));
    }
    if let Some((fork, _)) = history::forks(state, bucket)?.into_iter().find(|(_, base)| !base.is_settling) {
        return Ok(Some(format!("the fork {fork} reads from the bucket; detach or delete it first")));
    }
    let reason = "a bucket with snapshots, a window or a schedule cannot be split; remove them, and wait until their \
                  history is pruned";
    Ok((is_split && row.history.is_some()).then(|| reason.to_owned()))
}
