//! The copy that a group keeps of keys that it does not serve: both sides of an adoption and of
//! the check before a purge.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::groups::moves::{self, LOGIC_WITH_KEPT_COPIES, LockedVersion};
use catalog::rows::{BucketRow, Holding};
use catalog::{history, query};
use tokio::time::{Instant, sleep};
use types::groups::{Bookmark, GroupOp, GroupRefusal, MoveStep, Span};
use types::{GroupId, OrderKey, Outcome, Refusal};

use crate::error::WriteError;
use crate::group::cluster::{CALL_TIMEOUT, error_of};
use crate::group::handle::Group;
use crate::host::lifetime::blocking;
use crate::host::progress;
use crate::net::groups::{Call, Failure, GroupMoves};

/// How long an adoption waits for the root to deliver the keys that an owner has ceded.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Takes over the keys of the kept copy that their owners lack, or with `replaces` all keys of an orphan. Returns the outcome of the
/// first refusal, if there is one. If the copy can then be adopted, the spare copies in other groups become orphans.
pub(crate) async fn reclaim(group: &Group, bucket: &str, replaces: bool) -> Result<Outcome, WriteError> {
    let read = || group.state.read_shared(|rows| moves::holding(rows, bucket)).map_err(WriteError::unreadable);
    group.cluster.catch_up().await?;
    if !learn_owners(group, bucket).await? {
        let reason =
            "the root does not know the orphan's bucket; copy its objects with `entangle bucket restore --orphan`";
        return Ok(Outcome::Refused(Refusal::Invalid(reason.to_owned())));
    }
    let replaces = replaces && read()?.is_some_and(|held| held.has_orphan());
    if replaces {
        // A silent group must stop the command before the owners stop serving.
        keep_spares(group, bucket).await?;
    }
    let (mut served, deadline) = (Vec::new(), Instant::now() + ROUTE_TIMEOUT);
    loop {
        let wanted = read()?.unwrap_or_default().kept_for_others();
        let Some(&(owner, span)) = wanted.iter().find(|part| !served.contains(*part)) else { break };
        let called = group.cluster.call(owner, &Call::Cede(bucket.to_owned(), span, replaces), CALL_TIMEOUT).await;
        match called.map_err(|failure| error_of(owner, failure))? {
            // The owner may have yet to get the root's latest row.
            Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) if replaces => pause(deadline).await?,
            Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) => served.push((owner, span)),
            Outcome::Done => {
                while read()?.unwrap_or_default().kept_for_others() == wanted {
                    pause(deadline).await?;
                }
            }
            refused => return Ok(refused),
        }
    }
    if !replaces && read()?.is_some_and(|held| held.can_adopt()) {
        keep_spares(group, bucket).await?;
    }
    Ok(Outcome::Done)
}

/// Serves [`Call::Cede`].
pub(crate) async fn cede(
    group: &Group,
    bucket: String,
    (span, all): (Span, bool),
    to: GroupId,
) -> Result<Outcome, Failure> {
    let step = if all { MoveStep::Yield(span, to) } else { MoveStep::Cede(span, to) };
    group.writes.execute("", GroupOp::Move { bucket, step }.into()).await.map_err(Failure::declined)
}

/// Serves [`Call::Keep`].
pub(crate) async fn keep(group: &Group, bucket: String) -> Result<Outcome, Failure> {
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    // Such a group keeps no copy, and would refuse the step.
    if group.cluster.logic() < LOGIC_WITH_KEPT_COPIES {
        return Ok(Outcome::Done);
    }
    group.writes.execute("", GroupOp::Move { bucket, step: MoveStep::Keep }.into()).await.map_err(Failure::declined)
}

/// Why the kept copy must not be purged, apart from Object Lock.
pub(crate) async fn purge_obstacle(group: &Group, bucket: &str) -> Result<Option<String>, WriteError> {
    group.cluster.catch_up().await?;
    let (_, held) = rows_of(group, bucket)?;
    // The command would be refused too, but only after other groups have turned their spare copies into orphans.
    if !held.missing.is_empty()
        && group.cluster.logic() >= LOGIC_WITH_KEPT_COPIES
        && let Some(other) = moves::possible_owner(&group.state.view(), bucket).map_err(WriteError::unreadable)?
    {
        return Ok(Some(format!(
            "The missing objects may be in {other}, which has not reported since the restore; see `entangle status`."
        )));
    }
    if held.spare_since().is_some() {
        for (owner, _) in held.kept_for_others() {
            let called = group.cluster.call::<GroupMoves>(owner, &Call::Moves(false), CALL_TIMEOUT).await;
            if called.map_err(|failure| error_of(owner, failure))?.missing.iter().any(|name| name == bucket) {
                return Ok(Some(format!(
                    "The bucket lacks objects, and this may be their only copy. Serve it with `entangle group adopt`, or \
                     first give them up with `entangle group purge {owner} {bucket}`."
                )));
            }
        }
    }
    let now_ms = group.host.cluster_clock.now().unix_ms();
    let mut retained = history::snapshots(&group.state.view(), bucket).map_err(WriteError::unreadable)?;
    retained.retain(|(_, row)| held.kept.is_some() && row.retain_until_ms > Some(now_ms));
    if !retained.is_empty() && learn_owners(group, bucket).await? {
        let (_, held) = rows_of(group, bucket)?;
        for (owner, _) in held.kept_for_others() {
            let called = group.cluster.call(owner, &Call::Snapshots(bucket.to_owned()), CALL_TIMEOUT).await;
            let served: Vec<(OrderKey, Option<u64>)> = called.map_err(|failure| error_of(owner, failure))?;
            retained.retain(|(_, row)| {
                !served.iter().any(|(at, until)| *at == row.position && *until >= row.retain_until_ms)
            });
        }
    }
    Ok(retained.first().map(|(name, _)| {
        format!("Only this copy retains the snapshot {name}. Adopt an orphan with --replace, or wait until the retention ends.")
    }))
}

/// Serves [`Call::Snapshots`].
pub(crate) async fn served_snapshots(group: &Group, bucket: &str) -> Result<Vec<(OrderKey, Option<u64>)>, Failure> {
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    let view = group.state.view();
    if query::bucket(&view, bucket).map_err(Failure::declined)?.is_none_or(|row| row.admits_history().is_err()) {
        return Ok(Vec::new());
    }
    let snapshots = history::snapshots(&view, bucket).map_err(Failure::declined)?;
    Ok(snapshots.into_iter().map(|(_, row)| (row.position, row.retain_until_ms)).collect())
}

/// The command that purges a bucket here, or the key of a locked version of which this may be the only copy. If the
/// command would give up missing keys, the spare copies in other groups first become orphans.
pub(crate) async fn plan_purge(
    group: &Group,
    bucket: &str,
    bypass: bool,
) -> Result<Result<GroupOp, String>, WriteError> {
    group.cluster.catch_up().await?;
    let (row, held) = rows_of(group, bucket)?;
    let mut op = GroupOp::Purge(bucket.to_owned());
    if group.cluster.logic() < LOGIC_WITH_KEPT_COPIES {
        return Ok(Ok(op));
    }
    if row.lock.is_some() && (held.kept.is_some() || moves::is_orphaned(&row)) {
        let has_owners = held.kept.is_some() && learn_owners(group, bucket).await?;
        // Read before the check, so that the command is refused if the copy changes meanwhile.
        let (created, changed) = moves::purge_stamp(&rows_of(group, bucket)?.0);
        if let Some(key) = unmatched_lock(group, bucket, has_owners, bypass).await? {
            return Ok(Err(key));
        }
        op = GroupOp::Move { bucket: bucket.to_owned(), step: MoveStep::Purge { created, changed } };
    }
    if !rows_of(group, bucket)?.1.missing.is_empty() {
        keep_spares(group, bucket).await?;
    }
    Ok(Ok(op))
}

/// The key of a locked version in the copy that its owner does not serve. With `bypass`, only compliance mode counts.
pub(super) async fn unmatched_lock(
    group: &Group,
    bucket: &str,
    has_owners: bool,
    bypass: bool,
) -> Result<Option<String>, WriteError> {
    let ((row, held), now) = (rows_of(group, bucket)?, group.host.cluster_clock.now());
    let mut next = row.lock.is_some().then(Bookmark::default);
    while let Some(at) = next {
        let page = moves::locked_versions(&group.state.view(), (bucket, &row, &held), &at, (now, bypass));
        let (versions, after) = page.map_err(WriteError::unreadable)?;
        let mut by_owner: BTreeMap<GroupId, Vec<LockedVersion>> = BTreeMap::new();
        for version in versions {
            let owner = held.route.owner(&version.key);
            if !has_owners || owner == held.here {
                return Ok(Some(version.key));
            }
            by_owner.entry(owner).or_default().push(version);
        }
        for (owner, versions) in by_owner {
            let call = Call::Unmatched(bucket.to_owned(), versions);
            let called = group.cluster.call::<Option<String>>(owner, &call, CALL_TIMEOUT).await;
            if let Some(key) = called.map_err(|failure| error_of(owner, failure))? {
                return Ok(Some(key));
            }
        }
        next = after;
        progress::advance();
        tokio::task::yield_now().await;
    }
    Ok(None)
}

/// Serves [`Call::Unmatched`].
pub(crate) async fn first_unmatched(
    group: &Group,
    bucket: String,
    versions: Vec<LockedVersion>,
) -> Result<Option<String>, Failure> {
    group.reads.catch_up_everywhere().await.map_err(Failure::declined)?;
    let (view, now) = (group.state.view(), group.host.cluster_clock.now());
    let found = blocking(move || moves::first_unmatched(&view, &bucket, &versions, now)).await;
    found.map_err(Failure::declined)?.map_err(Failure::declined)
}

/// Precedes every decision that serves keys without the rows of their last handover: an adoption, and giving them up. The other
/// groups' spare copies may then be the only ones, and a backup, a move or the bucket's deletion would end them.
async fn keep_spares(group: &Group, bucket: &str) -> Result<(), WriteError> {
    let (map, deadline) = (group.cluster.refresh_map().await?, Instant::now() + ROUTE_TIMEOUT);
    let mut former = rows_of(group, bucket)?.0.hosting.map(|hosting| hosting.visited).unwrap_or_default();
    former.retain(|id| *id != group.identity.group && map.group(*id).is_some());
    while let Some(&id) = former.last() {
        let called = group.cluster.call(id, &Call::Keep(bucket.to_owned()), CALL_TIMEOUT).await;
        match called.map_err(|failure| error_of(id, failure))? {
            // A group that has nothing left of the bucket refuses the step as out of order.
            Outcome::Done | Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) => {
                former.pop();
            }
            // The group has just ceded the keys, and has yet to get the root's route.
            Outcome::Refused(Refusal::Group(GroupRefusal::Busy)) => pause(deadline).await?,
            _ => {
                let reason = "it cannot yet keep its spare copy of the bucket".to_owned();
                return Err(WriteError::GroupUnreachable { group: id, reason });
            }
        }
    }
    Ok(())
}

/// Has the root send an orphan's bucket to this group again. Returns `false` if the root does not know that bucket.
async fn learn_owners(group: &Group, bucket: &str) -> Result<bool, WriteError> {
    let (row, _) = rows_of(group, bucket)?;
    if !moves::is_orphaned(&row) {
        return Ok(true);
    }
    let step = MoveStep::Introduce { group: group.identity.group, created: row.created };
    if group.writes.execute("", GroupOp::Move { bucket: bucket.to_owned(), step }.into()).await? != Outcome::Done {
        return Ok(false);
    }
    let deadline = Instant::now() + ROUTE_TIMEOUT;
    while moves::is_orphaned(&rows_of(group, bucket)?.0) {
        pause(deadline).await?;
    }
    Ok(true)
}

fn rows_of(group: &Group, bucket: &str) -> Result<(BucketRow, Holding), WriteError> {
    let read = group.state.read_shared(|rows| Ok((query::bucket(rows, bucket)?, moves::holding(rows, bucket)?)));
    let (row, held) = read.map_err(WriteError::unreadable)?;
    Ok((row.unwrap_or_default(), held.unwrap_or_default()))
}

async fn pause(deadline: Instant) -> Result<(), WriteError> {
    if Instant::now() >= deadline {
        return Err(WriteError::TimedOut);
    }
    sleep(CHECK_INTERVAL).await;
    Ok(())
}
