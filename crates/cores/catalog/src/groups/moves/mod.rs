//! The decisions of a move (`docs/internals/formats/moves.md`). A node adds the transport and the large bodies, and the simulator calls the
//! same functions.
//!
//! ```text
//! target: next ──▶ source: step_for, execute it, read barrier, respond ──▶ target: reaction, or pin, copy bodies and store
//! ```

pub(crate) mod kinds;
mod locks;
mod page;
mod plan;

use types::groups::{CLAIMS_MAX, Claim, MoveStep, Pull, Pulled, Route, RowPage, Shard, Span, Tenure};
use types::object::{Placement, PlacementId};
use types::state::{ReadError, StateRead};
use types::{GroupId, OrderKey, ReplicaId, Timestamp};

pub use kinds::is_following;
pub use locks::{LockedVersion, first_unmatched, is_orphaned, locked_versions, purge_stamp};
pub use page::PageLimits;
pub(crate) use plan::{drain_goal, stays_in};
pub use plan::{drain_plan, goal, misplaced_buckets, obstacle};

pub use super::lookup::holdings;
pub use crate::logic::LOGIC_WITH_KEPT_COPIES;

use super::lookup;
use crate::rows::key::moves as place;
use crate::rows::{Holding, PinRow};
use crate::{history, notify, query};

/// What a group holds of a bucket that is moving or has moved.
pub fn holding(state: &dyn StateRead, bucket: &str) -> Result<Option<Holding>, ReadError> {
    if crate::check::is_bucket_name(bucket) { query::row(state, &place::holding(bucket)) } else { Ok(None) }
}

/// The buckets of which a restore has lost keys that had moved to this group.
pub fn incomplete_buckets(state: &dyn StateRead) -> Result<Vec<String>, ReadError> {
    let incomplete = holdings(state)?.into_iter().filter(|(_, held)| !held.gate().missing.is_empty());
    Ok(incomplete.map(|(bucket, _)| bucket).collect())
}

/// In the root: the last command that gave keys to another group. Backups of several groups fit together if it stays the same.
pub fn last_handover(state: &dyn StateRead) -> Result<Option<OrderKey>, ReadError> {
    Ok(lookup::directory(state)?.and_then(|directory| directory.handed_over))
}

/// In a restored root: the names of the groups that have yet to say which keys have moved to them since its backup.
pub fn unheard_groups(state: &dyn StateRead) -> Result<Vec<String>, ReadError> {
    let unheard = lookup::groups(state)?.into_iter().filter(|row| row.is_following() && row.is_unheard);
    Ok(unheard.map(|row| row.profile.name).collect())
}

/// In a restored group: words for a silent group that may have keys of this bucket. The restored copy then must not be changed,
/// given away or erased.
pub fn possible_owner(state: &dyn StateRead, bucket: &str) -> Result<Option<String>, ReadError> {
    let (name, generation) = match lookup::standing(state)? {
        Some(standing) => (standing.is_unsure.then(|| "another group".to_owned()), standing.position.term.generation),
        None => (unheard_groups(state)?.first().map(|name| format!("the group {name}")), lookup::generation(state)?),
    };
    let Some(name) = name else { return Ok(None) };
    let restored = generation.map(|generation| generation.since);
    let is_in_backup = query::bucket(state, bucket)?.is_some_and(|row| Some(row.created.timestamp) <= restored);
    Ok(is_in_backup.then_some(name))
}

/// Whether a group's backup has every key that the route in the root's backup gives to it. The group may not have heard of the
/// last handover yet.
pub fn has_keys(state: &dyn StateRead, bucket: &str, group: GroupId, route: &Route) -> Result<bool, ReadError> {
    let mut shares = Span::ALL.hashes().filter_map(|hash| Some((hash, route.at(hash).filter(|it| it.group == group)?)));
    let created = query::bucket(state, bucket)?.map(|row| row.created);
    let Some(held) = holding(state, bucket)?.filter(|held| Some(held.created) == created) else {
        return Ok(shares.all(|(_, shard)| shard.since.is_none()));
    };
    let copy = held.incoming.as_ref().and_then(|it| Some((it.transfer.span, it.complete.as_ref()?.freeze)));
    Ok(shares.all(|(hash, shard)| {
        let is_served = held.holds(hash) && held.route.at(hash).is_some_and(|own| own.since >= shard.since);
        is_served || copy.is_some_and(|(span, freeze)| span.contains(hash) && shard.is_since(freeze))
    }))
}

/// Whether a group serves a span with exactly the tenures of `route`. A group that has not heard of a handover does not.
pub fn serves(state: &dyn StateRead, bucket: &str, span: Span, route: &Route) -> Result<bool, ReadError> {
    let (Some(row), Some(held)) = (query::bucket(state, bucket)?, holding(state, bucket)?) else { return Ok(false) };
    let owner = |route: &Route, hash| route.at(hash).map(Shard::owner);
    let has_span = span.hashes().all(|hash| held.holds(hash) && owner(&held.route, hash) == owner(route, hash));
    Ok(has_span && !held.is_restored && row.admits(None).is_ok() && possible_owner(state, bucket)?.is_none())
}

/// A route that gives a group the keys of its kept copy, and all others to no group. `None` if it keeps no copy.
pub fn route_of_copy(state: &dyn StateRead, bucket: &str) -> Result<Option<Route>, ReadError> {
    let since = Some(Tenure { count: 1, id: OrderKey::default() });
    Ok(holding(state, bucket)?.filter(|held| held.kept.is_some()).map(|held| {
        held.route.rebuilt(|first, _| Shard {
            first,
            group: if held.keeps(first) { held.here } else { GroupId(0) },
            since,
        })
    }))
}

/// The routes that the root must learn: spans that this group has given away, and routes that a restore has taken from the root.
pub(super) fn claims(state: &dyn StateRead) -> Result<Vec<Claim>, ReadError> {
    let claim = |(bucket, holding): (String, Holding)| {
        let route = proposed(&holding).or_else(|| holding.is_ahead.then(|| holding.route.clone()))?;
        Some(Claim { bucket, created: holding.created, route })
    };
    Ok(holdings(state)?.into_iter().filter_map(claim).take(CLAIMS_MAX).collect())
}

/// The route in which the target has the span that this group has given away.
pub(crate) fn proposed(holding: &Holding) -> Option<Route> {
    let outgoing = holding.outgoing.as_ref().filter(|outgoing| outgoing.given.is_some())?;
    let given = Shard { first: 0, group: outgoing.transfer.to, since: outgoing.given };
    Some(holding.route.rebuilt(|hash, shard| if outgoing.transfer.span.contains(hash) { given } else { shard }))
}

/// In the root: the route of a bucket after a group's claim; `None` if it stays as it is.
pub(crate) fn after_claim(state: &dyn StateRead, claim: &Claim, now: OrderKey) -> Result<Option<Route>, ReadError> {
    let Some(row) = query::bucket(state, &claim.bucket)?.filter(|row| row.created == claim.created) else {
        return Ok(None);
    };
    let (known, groups) = (row.route().cloned().unwrap_or_else(Route::in_root), lookup::groups(state)?);
    let state_of = |group| groups.iter().find(|row| row.profile.group == group).map(|row| row.state);
    let mut route = known.rebuilt(|hash, own| {
        let Some(claimed) = claim.route.at(hash).filter(|claimed| claimed.since > own.since) else { return own };
        match state_of(claimed.group) {
            // A restored root adopts the group first.
            None => own,
            // The newer tenure tells the source to keep the span.
            Some(types::groups::GroupState::Removed) => {
                Shard { since: claimed.since.map(|since| since.next(now)), ..own }
            }
            Some(_) => claimed,
        }
    });
    if route.shards == known.shards || !route.is_valid() {
        return Ok(None);
    }
    // A restored root has lost the plan, which would have set the location.
    if row.plan().is_none() && route.shards == claim.route.shards {
        (route.location, route.strict) = (claim.route.location.clone(), claim.route.strict);
    }
    Ok(Some(route))
}

/// What a group has to do for a bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Work {
    /// Ask the source, and act on its response.
    Pull(Box<Pull>),
    /// Execute this.
    Step(MoveStep),
    /// Ask this group whether it has [sent its events](has_sent_events), and then execute [`MoveStep::Settle`].
    AwaitEvents(GroupId, OrderKey),
    /// Wait until the group's clock has passed this time.
    AwaitClock(Timestamp),
}

/// The next work for a bucket at the time `now`.
#[must_use]
pub fn next(bucket: &str, holding: &Holding, now: Timestamp) -> Option<Work> {
    if let Some(outgoing) = &holding.outgoing {
        let (freeze, _) = outgoing.frozen.filter(|(_, until)| *until <= now && outgoing.given.is_none())?;
        return Some(Work::Step(MoveStep::Thaw(freeze)));
    }
    if let Some(OrderKey { timestamp, .. }) = holding.arrived() {
        return Some(if timestamp < now { Work::Step(MoveStep::Activate) } else { Work::AwaitClock(timestamp) });
    }
    let pull = Pull { bucket: bucket.to_owned(), ..Pull::default() };
    if let Some(incoming) = &holding.incoming {
        let position = Some((incoming.step, incoming.bookmark.clone()));
        let complete = incoming.complete.as_ref().map(|end| end.freeze);
        return Some(Work::Pull(Box::new(Pull { transfer: incoming.transfer, position, complete, ..pull })));
    }
    if holding.is_busy() {
        return Some(Work::Step(MoveStep::Clear));
    }
    if let Some((source, freeze)) = holding.awaits_events {
        return Some(Work::AwaitEvents(source, freeze));
    }
    let transfer = holding.plan.as_ref().map(|plan| plan.transfer).filter(|transfer| transfer.to == holding.here)?;
    Some(Work::Pull(Box::new(Pull { transfer, ..pull })))
}

/// The command that the source executes before it responds, if any.
pub fn step_for(state: &dyn StateRead, pull: &Pull) -> Result<Option<MoveStep>, ReadError> {
    let (id, Some(holding)) = (pull.transfer.id, holding(state, &pull.bucket)?) else { return Ok(None) };
    if is_stale(state)? {
        return Ok(None);
    }
    let Some(outgoing) = holding.outgoing.as_ref().filter(|outgoing| outgoing.transfer.id == id) else {
        let may_begin = pull.position.is_none() && hindrance(state, &pull.bucket, &holding, id)?.is_none();
        return Ok(may_begin.then_some(MoveStep::Begin(id)));
    };
    Ok(match outgoing.frozen {
        Some((freeze, _)) if outgoing.given.is_none() && pull.complete == Some(freeze) => Some(MoveStep::Give(freeze)),
        Some(_) => None,
        None => pull.freeze_ms.map(|within_ms| MoveStep::Freeze { id, within_ms }),
    })
}

/// The source's response. The group must have executed everything up to `executed` before `state` was read.
///
/// The state must be one instant after a linearizable barrier that began after the request arrived. An older state could undo
/// a change that the target has already taken from the queue.
pub fn respond(
    state: &dyn StateRead,
    pull: &Pull,
    executed: Timestamp,
    limits: PageLimits,
) -> Result<Pulled, ReadError> {
    if is_stale(state)? {
        return Ok(Pulled::Wait("the source has no current copy of the root's rows".to_owned()));
    }
    // A restored source may have forgotten a handover that another group is about to claim, so the target must keep its copy.
    if pull.complete.is_some()
        && let Some(group) = possible_owner(state, &pull.bucket)?
    {
        return Ok(Pulled::Wait(format!("{group} has not reported since the root was restored")));
    }
    let (id, founder) = (pull.transfer.id, founder(state)?);
    let Some(holding) = holding(state, &pull.bucket)? else { return Ok(Pulled::Unknown(founder)) };
    let route = proposed(&holding).unwrap_or_else(|| holding.route.clone());
    if pull.complete.is_some_and(|freeze| route.shards.iter().any(|shard| shard.is_since(freeze))) {
        return Ok(Pulled::Given);
    }
    let Some(outgoing) = holding.outgoing.as_ref().filter(|outgoing| outgoing.transfer.id == id) else {
        let hindrance = hindrance(state, &pull.bucket, &holding, id)?.filter(|_| pull.position.is_none());
        return Ok(hindrance.unwrap_or(Pulled::Unknown(founder)));
    };
    let Some((follows, bookmark)) = &pull.position else {
        return Ok(Pulled::Begun(founder, query::rule(state, &pull.bucket)?));
    };
    let (page, is_current) = page::read(state, &pull.bucket, outgoing, (bookmark, executed), limits)?;
    Ok(Pulled::Page(Box::new(RowPage { follows: *follows, ..page }), is_current))
}

/// The command that the target proposes for a response other than a page. The root executes [`MoveStep::Cancel`]. `logic` is
/// the cluster version.
#[must_use]
pub fn reaction(holding: &Holding, pull: &Pull, pulled: Pulled, logic: u32) -> Option<MoveStep> {
    let id = pull.transfer.id;
    match pulled {
        Pulled::Begun(..) if holding.has_orphan() => {
            let reason = "the new group holds an orphan of the bucket; see `entangle group list`".to_owned();
            Some(MoveStep::Cancel { id: Some(id), reason: Some(reason) })
        }
        // A spare copy makes way only now, because a source begins only if it has the keys.
        Pulled::Begun(founder, rule) => {
            let is_wanted = holding.plan.as_ref().is_some_and(|plan| plan.transfer.id == id);
            Some(
                holding
                    .spare_since()
                    .filter(|_| is_wanted && holding.blocks(pull.transfer.span))
                    .map_or(MoveStep::Open { id, founder, rule }, MoveStep::Discard),
            )
        }
        Pulled::Refused(reason) => Some(MoveStep::Cancel { id: Some(id), reason: Some(reason) }),
        // Members that a restore had replaced before the transfer began know nothing of it.
        Pulled::Unknown(founder) => {
            let began_with = holding.incoming.as_ref()?.founder;
            // The response may be late, and says nothing of a copy as of a later freeze.
            let freeze = pull.complete.filter(|_| began_with <= founder)?;
            // A restored source may have given the span away, and its backup may lack writes that the copy has.
            let is_restored = began_with < founder && logic >= LOGIC_WITH_KEPT_COPIES;
            Some(if is_restored { MoveStep::Orphan(freeze) } else { MoveStep::Abandon(freeze) })
        }
        Pulled::Page(..) | Pulled::Given | Pulled::Wait(_) => None,
    }
}

/// Why a source does not begin a transfer; `None` if it does.
pub(crate) fn hindrance(
    state: &dyn StateRead,
    bucket: &str,
    holding: &Holding,
    id: OrderKey,
) -> Result<Option<Pulled>, ReadError> {
    let planned = holding.plan.as_ref().map(|plan| plan.transfer);
    let Some(transfer) = planned.filter(|transfer| transfer.id == id && transfer.from == holding.here) else {
        return Ok(Some(Pulled::Unknown(founder(state)?)));
    };
    if holding.is_busy() {
        return Ok(Some(Pulled::Wait("the source is deleting what an earlier transfer has left".to_owned())));
    }
    if holding.is_ahead || !transfer.span.hashes().all(|hash| holding.holds(hash)) {
        return Ok(Some(Pulled::Wait("the source does not serve the keys".to_owned())));
    }
    if let Some(group) = possible_owner(state, bucket)? {
        return Ok(Some(Pulled::Wait(format!("{group} has not reported since the root was restored"))));
    }
    let row = query::bucket(state, bucket)?.unwrap_or_default();
    if row.base().is_some_and(|base| base.is_settling) {
        return Ok(Some(Pulled::Wait("a rollback or a detach is running".to_owned())));
    }
    let forks = history::forks(state, bucket)?;
    if forks.iter().any(|(_, base)| base.is_settling) {
        return Ok(Some(Pulled::Wait("a fork is being detached".to_owned())));
    }
    Ok(obstacle(state, bucket, transfer.span != Span::ALL)?.map(Pulled::Refused))
}

/// The large bodies of a page, by their names in the source. Those of history rows belong to other rows.
pub fn bodies_of(page: &RowPage) -> Result<Vec<Placement>, ReadError> {
    let mut found = Vec::new();
    for row in &page.rows {
        found.extend(kinds::owned_placements(row)?);
    }
    found.sort_by_key(|body| body.id);
    found.dedup_by_key(|body| body.id);
    Ok(found)
}

/// The name of a pinned body in the target, unless a row there already has that body. It must then be stored before its page.
pub fn to_store(state: &dyn StateRead, bucket: &str, body: &Placement) -> Result<Option<Placement>, ReadError> {
    let pin = query::row::<PinRow>(state, &place::pin(bucket, body.id))?;
    let PinRow { id, placed_at } = pin.ok_or_else(|| ReadError("the transfer has ended".to_owned()))?;
    Ok((!is_owned(state, id)?).then(|| Placement { id, placed_at, chunks: body.chunks.clone() }))
}

/// Repair keeps a body whole only while a row has it. A pin alone says nothing of its chunks.
fn is_owned(state: &dyn StateRead, body: PlacementId) -> Result<bool, ReadError> {
    Ok(query::newest_reference(state, body)?.is_some_and(|order| order != OrderKey::default()))
}

/// Whether every notification target has the events that a source had before a freeze.
pub fn has_sent_events(state: &dyn StateRead, bucket: &str, freeze: OrderKey) -> Result<bool, ReadError> {
    Ok(earlier_source(state, bucket, freeze)?.is_none() && has_sent_own_events(state, bucket, freeze, None)?)
}

/// The group from which a source itself awaits events of the time before a freeze, and the freeze in that group.
pub fn earlier_source(
    state: &dyn StateRead,
    bucket: &str,
    freeze: OrderKey,
) -> Result<Option<(GroupId, OrderKey)>, ReadError> {
    Ok(holding(state, bucket)?.and_then(|held| held.awaits_events).filter(|(_, earlier)| *earlier < freeze))
}

/// Whether one notification target, or with `None` each, has the events of this group's writes before a freeze.
pub fn has_sent_own_events(
    state: &dyn StateRead,
    bucket: &str,
    freeze: OrderKey,
    target: Option<&str>,
) -> Result<bool, ReadError> {
    let given = holding(state, bucket)?.and_then(|held| held.outgoing?.given);
    if is_stale(state)? || given.is_some_and(|given| given.id == freeze) {
        return Ok(false);
    }
    // A group that loses keys repeats its rules, so the sets before the repetition become obsolete.
    let mut rules = notify::rules(state, bucket)?;
    for (_, set) in &mut rules.0 {
        set.retain(|rule| target.is_none_or(|target| rule.target == target));
    }
    // If keys have come back since, this group holds back its later events, and its cursors may never pass the repetition. The two
    // groups would wait for each other, although only the events before the freeze matter.
    if holding(state, bucket)?.and_then(|held| held.awaits_events).is_some_and(|(_, later)| later > freeze) {
        let mut have_passed = true;
        for rule in rules.0.iter().flat_map(|(_, set)| set) {
            let progress = notify::progress(state, &rule.target)?;
            have_passed &= progress.is_none_or(|progress| progress.cursor.timestamp > freeze.timestamp);
        }
        if have_passed {
            return Ok(true);
        }
    }
    let needed = &rules.0[notify::obsolete(state, &rules)?..];
    Ok(needed.len() < 2 || needed[0].0 > freeze)
}

pub(crate) fn is_stale(state: &dyn StateRead) -> Result<bool, ReadError> {
    Ok(lookup::standing(state)?.is_some_and(|standing| standing.is_stale))
}

/// The node that started the group or last restored it; 0 in a root that was never restored.
fn founder(state: &dyn StateRead) -> Result<ReplicaId, ReadError> {
    Ok(match lookup::standing(state)? {
        Some(standing) => standing.founder,
        None => lookup::generation(state)?.map_or(ReplicaId(0), |generation| generation.founder),
    })
}
