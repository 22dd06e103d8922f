//! `*` Moves at the root: it orders one transfer after the other, and records the routes that the groups claim.

use types::fact::Fact;
use types::groups::{Claim, Destination, GroupRefusal, Plan, Route, Span, Terms, Transfer};
use types::history::Progress;
use types::{GroupId, OrderKey, Outcome, Refusal};

use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::groups::{self, moves};
use crate::ops::groups::{holding, outbox, tasks};
use crate::ops::routes;
use crate::ops::standing::{load_group, touch_map};
use crate::query;
use crate::rows::key::{self, groups as place};
use crate::rows::{BucketRow, Hosting, TaskKind};

/// The most buckets for which one command plans a move.
const DRAINED_MAX: usize = 64;

pub(super) fn start(run: &mut Run<'_>, bucket: &str, wanted: &Destination, whole: &Fact) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    if row.task().is_some_and(|task| !matches!(task.kind, TaskKind::Versioning(_))) {
        return Err(GroupRefusal::Busy.into());
    }
    let goal = match row.plan() {
        None => moves::goal(&run.draft, bucket, wanted)??,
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
    let id = run.order(0);
    change(run, bucket, Some(whole), |hosting| {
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
    // An administrator's cancellation also dismisses the reason of an earlier failure.
    if is_running || (id.is_none() && row.hosting.is_some_and(|hosting| hosting.failure.is_some())) {
        change(run, bucket, None, |hosting| (hosting.plan, hosting.failure) = (None, reason))?;
    }
    Ok(())
}

/// Ends the moves that involve a group, or with `None` all of them. A restored group has lost what the other side relies on.
pub(in crate::ops::groups) fn cancel_all(run: &mut Run<'_>, group: Option<GroupId>, reason: &str) -> Result<(), Stop> {
    for (bucket, row) in query::buckets(&run.draft)? {
        let involves = |plan: &Plan| group.is_none_or(|group| plan.transfer.from == group || plan.goal.has(group));
        if row.plan().is_some_and(involves) {
            cancel(run, &bucket, None, Some(reason.to_owned()))?;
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
    change(run, &claim.bucket, Some(whole), |hosting| {
        hosting.visited.extend(hosting.route.groups().into_iter().chain(route.groups()));
        hosting.route = route;
        advance(hosting, id);
    })?;
    tasks::follow_route(run, &claim.bucket, whole)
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
    let stays = |row: &BucketRow| {
        row.plan().map(|plan| &plan.goal).or(row.route()).map_or(group == GroupId::ROOT, |route| route.has(group))
    };
    let held: Vec<_> = query::buckets(&run.draft)?.into_iter().filter(|(_, row)| stays(row)).collect();
    for (bucket, row) in held.iter().take(DRAINED_MAX) {
        if row.task().is_some_and(|task| !matches!(task.kind, TaskKind::Versioning(_))) {
            return Err(GroupRefusal::Busy.into());
        }
        let goal = moves::drain_goal(&run.draft, bucket, group, fallback)??;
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
    holding::follow(run, bucket, Some(before))
}
