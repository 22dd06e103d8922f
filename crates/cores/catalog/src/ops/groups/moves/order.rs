//! `*` Moves at the root: it orders one transfer after the other, and records the routes that the groups claim.

use types::fact::Fact;
use types::groups::{Claim, Destination, GroupRefusal, GroupState, Plan, Report, Route, Span, Terms, Transfer};
use types::history::Progress;
use types::{GroupId, OrderKey, Outcome, Refusal};

use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::groups::{self, moves};
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::ops::groups::{holding, tasks};
use crate::ops::outbox;
use crate::ops::routes;
use crate::ops::standing::{load_group, touch_map};
use crate::query;
use crate::rows::key::{self, groups as place};
use crate::rows::{Hosting, TaskKind};

/// The most buckets for which one command plans a move.
const DRAINED_MAX: usize = 64;

pub(super) fn start(run: &mut Run<'_>, bucket: &str, wanted: &Destination, whole: &Fact) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    if row.task().is_some_and(|task| !matches!(task.kind, TaskKind::Versioning(_))) {
        return Err(GroupRefusal::Busy.into());
    }
    let is_returning = row.hosting.as_ref().is_some_and(|hosting| hosting.is_returning());
    let goal = match row.plan().filter(|_| !is_returning) {
        None => moves::goal(&run.draft, bucket, wanted, run.command.logic)??,
        // Halfway, the same request could choose other groups.
        Some(plan) if plan.goal.location == wanted.location => plan.goal.clone(),
        Some(plan) => {
            let reason = format!("the bucket is moving to {}; cancel that first", plan.goal.location);
            return Err(Refusal::Invalid(reason).into());
        }
    };
    set_goal(run, bucket, (goal, wanted.terms), whole)
}

fn set_goal(run: &mut Run<'_>, bucket: &str, (goal, terms): (Route, Terms), whole: &Fact) -> Result<(), Stop> {
    let (id, can_return) = (run.order(0), run.command.logic >= LOGIC_WITH_KEPT_COPIES);
    change(run, bucket, Some(whole), |hosting| {
        if can_return && hosting.plan.is_none() {
            hosting.origin = Some(hosting.route.fresh());
        }
        let present = hosting.plan.take().filter(|plan| plan.goal == goal).map(|plan| plan.transfer);
        (hosting.plan, hosting.failure) = (Some(Plan { goal, terms, transfer: present.unwrap_or_default() }), None);
        if present.is_none() {
            advance(hosting, id);
        }
    })
}

pub(super) fn cancel(
    run: &mut Run<'_>,
    bucket: &str,
    id: Option<OrderKey>,
    reason: Option<String>,
) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    let is_running = row.plan().is_some_and(|plan| id.is_none_or(|id| id == plan.transfer.id));
    let Some(known) = row.hosting else { return Ok(()) };
    // An administrator's cancellation also dismisses the reason of an earlier failure.
    if !is_running && (id.is_some() || known.failure.is_none()) {
        return Ok(());
    }
    // A repeated cancellation lets the keys return. A return that is itself impossible ends.
    let continues = known.is_returning() && id.is_none();
    let origin = usable_origin(run, bucket)?.filter(|_| !known.is_returning());
    let order = run.order(0);
    change(run, bucket, None, |hosting| {
        hosting.failure = reason;
        if !continues {
            let terms = hosting.plan.take().map(|plan| plan.terms).unwrap_or_default();
            plan_return(hosting, origin, terms);
            advance(hosting, order);
        }
    })
}

/// The route before the move, if all its groups still take keys.
fn usable_origin(run: &Run<'_>, bucket: &str) -> Result<Option<Route>, Stop> {
    let Some(origin) = bucket_row(&run.draft, bucket)?.hosting.and_then(|hosting| hosting.origin) else {
        return Ok(None);
    };
    let mut rows = groups::groups(&run.draft)?;
    rows.retain(|row| origin.has(row.profile.group));
    Ok(rows.iter().all(|row| row.state == GroupState::Complete && !row.is_draining).then_some(origin))
}

fn plan_return(hosting: &mut Hosting, origin: Option<Route>, terms: Terms) {
    hosting.plan = origin.clone().map(|goal| Plan { goal, terms, transfer: Transfer::default() });
    hosting.origin = origin;
}

/// Ends the moves that involve a group, or with `None` all of them. A restored group has lost what the other side relies on.
pub(in crate::ops::groups) fn cancel_all(run: &mut Run<'_>, group: Option<GroupId>, reason: &str) -> Result<(), Stop> {
    for (bucket, row) in query::buckets(&run.draft)? {
        let involves = |plan: &Plan| group.is_none_or(|group| plan.transfer.from == group || plan.goal.has(group));
        if row.plan().is_some_and(involves) {
            change(run, &bucket, None, |hosting| {
                (hosting.plan, hosting.origin, hosting.failure) = (None, None, Some(reason.to_owned()));
            })?;
        } else if let Some(known) = row.hosting.filter(|known| known.plan.is_none() && known.origin.is_some())
            && group.is_none_or(|group| known.visited.contains(&group))
        {
            // The next claim may be of another move than the cancelled one, and must not be sent back.
            change(run, &bucket, None, |hosting| hosting.origin = None)?;
        }
    }
    Ok(())
}

/// Records a group's claim, and orders the next transfer.
pub(in crate::ops::groups) fn record(run: &mut Run<'_>, claim: &Claim, whole: &Fact) -> Result<(), Stop> {
    let id = run.order(0);
    let Some(route) = moves::after_claim(&run.draft, claim, id)? else { return Ok(()) };
    let mut directory = groups::directory(&run.draft)?.unwrap_or_default();
    directory.handed_over = Some(id);
    run.draft.put_row(place::DIRECTORY, &directory);
    let origin = usable_origin(run, &claim.bucket)?;
    let handed_over = (run.command.logic >= LOGIC_WITH_KEPT_COPIES).then_some(run.timestamp);
    change(run, &claim.bucket, Some(whole), |hosting| {
        hosting.visited.extend(hosting.route.groups().into_iter().chain(route.groups()));
        (hosting.route, hosting.handed_over) = (route, handed_over);
        // The source has decided this handover before it heard of the cancellation.
        if hosting.plan.is_none() {
            plan_return(hosting, origin, Terms::default());
        }
        advance(hosting, id);
    })?;
    tasks::follow_route(run, &claim.bucket, whole)
}

/// Sends a bucket to a group that has rows of it from a move that the root does not know.
pub(in crate::ops::groups) fn introduce(
    run: &mut Run<'_>,
    bucket: &str,
    group: GroupId,
    created: OrderKey,
) -> Result<(), Stop> {
    if bucket_row(&run.draft, bucket)?.created != created {
        return Err(Refusal::NoSuchBucket.into());
    }
    load_group(run, group)?;
    change(run, bucket, None, |hosting| hosting.visited.extend(hosting.route.groups().into_iter().chain([group])))
}

/// In a restored root: introduces a group to each bucket in which it claims keys with too old a tenure. The group can defend them
/// only once it sees the root's route. Returns whether there was such a bucket.
pub(in crate::ops::groups) fn introduce_claimant(run: &mut Run<'_>, report: &Report) -> Result<bool, Stop> {
    let mut is_introduced = false;
    for claim in &report.claims {
        let row = query::bucket(&run.draft, &claim.bucket)?.filter(|row| row.created == claim.created);
        let Some(known) = row.and_then(|row| row.hosting).filter(|it| !it.is_copied_by(report.group)) else { continue };
        let mut shards = Span::ALL.hashes().filter_map(|hash| claim.route.at(hash).zip(known.route.at(hash)));
        if shards.any(|(claimed, own)| claimed.group == report.group && claimed.since < own.since) {
            introduce(run, &claim.bucket, report.group, claim.created)?;
            is_introduced = true;
        }
    }
    Ok(is_introduced)
}

/// Marks a group as draining, and plans moves for some of its buckets. `None` ends the drain, and leaves the moves running.
pub(in crate::ops::groups) fn drain(
    run: &mut Run<'_>,
    group: GroupId,
    fallback: Option<&Destination>,
    whole: &Fact,
) -> Result<Outcome, Stop> {
    let mut row = load_group(run, group)?;
    row.is_draining = fallback.is_some();
    run.draft.put_row(place::group(group), &row);
    let Some(fallback) = fallback else { return Ok(Outcome::Done) };
    ensure(fallback.shards.is_none(), "a drain splits no bucket")?;
    let held: Vec<_> = query::buckets(&run.draft)?.into_iter().filter(|(_, row)| moves::stays_in(row, group)).collect();
    let mut planned = Vec::new().into_iter();
    if run.command.logic >= LOGIC_WITH_KEPT_COPIES {
        planned = moves::drain_plan(&run.draft, (group, fallback), run.command.logic, DRAINED_MAX)??.into_iter();
    }
    for (bucket, row) in held.iter().take(DRAINED_MAX) {
        if row.task().is_some_and(|task| !matches!(task.kind, TaskKind::Versioning(_))) {
            return Err(GroupRefusal::Busy.into());
        }
        let goal = match planned.next() {
            Some((_, goal)) => goal,
            None => moves::drain_goal(&run.draft, bucket, (group, fallback), groups::groups(&run.draft)?)??,
        };
        set_goal(run, bucket, (goal, fallback.terms), whole)?;
    }
    let progress = Progress { handled: DRAINED_MAX as u32, written: 0, deleted: 0 };
    Ok(if held.len() > DRAINED_MAX { Outcome::Progress(progress) } else { Outcome::Done })
}

/// Orders the transfer of the first span that is not where the plan wants it, or ends the plan.
fn advance(hosting: &mut Hosting, id: OrderKey) {
    let Some(plan) = &mut hosting.plan else { return };
    let ends = |hash| Some((hosting.route.at(hash)?.group, plan.goal.at(hash)?.group)).filter(|(from, to)| from != to);
    let Some((from, to)) = Span::ALL.hashes().find_map(ends) else {
        (hosting.route.location, hosting.route.strict) = (plan.goal.location.clone(), plan.goal.strict);
        hosting.origin.take_if(|origin| *origin != plan.goal);
        hosting.plan = None;
        return;
    };
    let span = Span::matching(|hash| ends(hash) == Some((from, to)))[0];
    plan.transfer = Transfer { id, span, from, to };
    hosting.visited.extend([from, to]);
}

/// Changes the root's row of a bucket, and everything that depends on its route. With `whole`, the ledger records a new route.
fn change(run: &mut Run<'_>, bucket: &str, whole: Option<&Fact>, edit: impl FnOnce(&mut Hosting)) -> Result<(), Stop> {
    let mut row = bucket_row(&run.draft, bucket)?;
    let counted = row.route().map(Route::groups).unwrap_or_default();
    let in_root = || Box::new(Hosting { route: Route::in_root(), here: GroupId::ROOT, ..Hosting::default() });
    let hosting = row.hosting.get_or_insert_with(in_root);
    let before = hosting.route.clone();
    edit(hosting);
    hosting.visited.sort_unstable();
    hosting.visited.dedup();
    let (route, visited) = (hosting.route.clone(), hosting.visited.clone());
    for group in route.groups().into_iter().chain(counted.iter().copied()) {
        if route.has(group) != counted.contains(&group) {
            let mut row = load_group(run, group)?;
            row.buckets = if route.has(group) { row.buckets + 1 } else { row.buckets.saturating_sub(1) };
            run.draft.put_row(place::group(group), &row);
        }
    }
    run.draft.put_row(key::bucket(bucket), &row);
    if !visited.is_empty() {
        routes::remember_owners(run, bucket, &visited)?;
    }
    if let Some(whole) = whole.filter(|_| route != before) {
        routes::record(run, bucket, &route, whole);
    }
    touch_map(run)?;
    outbox::publish(run, &types::groups::Subject::Bucket(bucket.to_owned()))?;
    holding::follow(run, bucket, Some(before), holding::Basis::Decision)
}
