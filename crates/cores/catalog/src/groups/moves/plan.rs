//! Chooses the groups of a move or a split.

use std::collections::BTreeMap;

use types::groups::{Destination, GROUPS_MAX, GroupRefusal, GroupState, Location, Route, Shard, Span, is_name};
use types::limits::NARROW_SLOTS;
use types::state::{ReadError, StateRead};
use types::{GroupId, Refusal};

use crate::groups::lookup;
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::rows::key::groups as place;
use crate::rows::{BucketRow, GroupRow};
use crate::{history, query};

/// In the root: the route that a bucket has at the end of a move. Groups that already hold a part keep as much as they can.
pub fn goal(
    state: &dyn StateRead,
    bucket: &str,
    wanted: &Destination,
    logic: u32,
) -> Result<Result<Route, Refusal>, ReadError> {
    goal_among(state, bucket, wanted, expected_groups(state, logic)?)
}

/// Buckets, each with its route at the end of a move.
type Goals = Vec<(String, Route)>;

/// In the root: the goals of the first `max` buckets that a drain has yet to send away. The command and its dry run both use this.
pub fn drain_plan(
    state: &dyn StateRead,
    (leaving, fallback): (GroupId, &Destination),
    logic: u32,
    max: usize,
) -> Result<Result<Goals, Refusal>, ReadError> {
    let (mut held, mut groups, mut goals) = (query::buckets(state)?, expected_groups(state, logic)?, Vec::new());
    held.retain(|(_, row)| stays_in(row, leaving));
    if let Some((bucket, _)) = held.iter().find(|(_, row)| row.plan().is_some()) {
        return Ok(Err(Refusal::Invalid(format!(
            "the bucket {bucket} is moving to this group; wait for that, or run `entangle bucket move {bucket} --cancel`"
        ))));
    }
    for (bucket, row) in held.into_iter().take(max) {
        let goal = match drain_goal(state, &bucket, (leaving, fallback), groups.clone())? {
            Ok(goal) => goal,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if logic >= LOGIC_WITH_KEPT_COPIES {
            count_arrival(&mut groups, &row, &goal);
        }
        goals.push((bucket, goal));
    }
    Ok(Ok(goals))
}

/// In the root: the buckets that are not moving and have keys outside their location, each with that location.
pub fn misplaced_buckets(state: &dyn StateRead) -> Result<Vec<(String, String)>, ReadError> {
    let (locations, mut found) = (lookup::rows::<Location>(state, place::ALL_LOCATIONS)?, Vec::new());
    for (bucket, held) in lookup::holdings(state)?.into_iter().filter(|(_, held)| held.plan.is_none()) {
        let route = held.route;
        let location = locations.iter().find(|location| location.name == route.location);
        if location.is_some_and(|location| route.shards.iter().any(|shard| !location.groups.contains(&shard.group))) {
            found.push((bucket, route.location));
        }
    }
    Ok(found)
}

/// Whether a bucket has keys in a group once its present move, if any, has ended.
pub(crate) fn stays_in(row: &BucketRow, group: GroupId) -> bool {
    row.plan().map(|plan| &plan.goal).or(row.route()).map_or(group == GroupId::ROOT, |route| route.has(group))
}

/// The groups, whose numbers of buckets include those that are on their way. Otherwise every move would choose the same group.
fn expected_groups(state: &dyn StateRead, logic: u32) -> Result<Vec<GroupRow>, ReadError> {
    let mut groups = lookup::groups(state)?;
    if logic >= LOGIC_WITH_KEPT_COPIES {
        for (_, row) in query::buckets(state)? {
            if let Some(plan) = row.plan() {
                count_arrival(&mut groups, &row, &plan.goal);
            }
        }
    }
    Ok(groups)
}

fn count_arrival(groups: &mut [GroupRow], bucket: &BucketRow, goal: &Route) {
    for row in groups {
        let group = row.profile.group;
        row.buckets += u32::from(goal.has(group) && bucket.route().is_none_or(|route| !route.has(group)));
    }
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
pub(crate) fn drain_goal(
    state: &dyn StateRead,
    bucket: &str,
    (leaving, fallback): (GroupId, &Destination),
    mut others: Vec<GroupRow>,
) -> Result<Result<Route, Refusal>, ReadError> {
    let row = query::bucket(state, bucket)?.unwrap_or_default();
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
