//! Deletes a spare copy once the root has released it, and every owner has its keys.

use std::collections::btree_map::{BTreeMap, Entry};

use catalog::groups::backups::{self, Coverage};
use catalog::groups::moves;
use catalog::query;
use types::groups::{MoveStep, Route};
use types::state::ReadError;
use types::{GroupId, OrderKey};

use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::host::progress;
use crate::jobs::job::{JobError, Next, Step};
use crate::net::groups::{Call, Failure, GroupMoves};

/// The buckets that need no spare copy, each with its creation and the route for which that holds.
type Released = BTreeMap<String, (OrderKey, Route)>;

/// In the root: which moves need no spare copy, by the local state.
pub(crate) fn coverage(group: &Group) -> Result<Coverage, ReadError> {
    Ok(match group.state.read_shared(backups::coverage)? {
        // Release 0.4.0 took a backup before the cluster had groups.
        Coverage::Unused if group.host.last_backup.may_exist() => Coverage::Nothing,
        coverage => coverage,
    })
}

/// Serves [`Call::Released`].
pub(crate) async fn released(group: &Group, buckets: &[String]) -> Result<Released, Failure> {
    // Copies can wait for days, and keeping them needs no barrier.
    if find_released(group, buckets).map_err(Failure::declined)?.is_empty() {
        return group.readiness.check().map(|()| Released::new()).map_err(Failure::declined);
    }
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    find_released(group, buckets).map_err(Failure::declined)
}

/// A copy stays if the root or one of its owners does not respond.
pub(super) async fn discard_released(group: &Group) -> Step {
    if !group.cluster.has_groups() {
        return Ok(Next::Done);
    }
    let mut spares = group.state.read_shared(moves::holdings)?;
    spares.retain(|(_, holding)| holding.spare_since().is_some() && !holding.is_busy());
    if spares.is_empty() {
        return Ok(Next::Done);
    }
    let buckets: Vec<String> = spares.iter().map(|(bucket, _)| bucket.clone()).collect();
    let released: Released = if group.cluster.is_root() {
        released(group, &buckets).await.map_err(JobError::waiting)?
    } else {
        group.cluster.call(GroupId::ROOT, &Call::Released(buckets), CALL_TIMEOUT).await.map_err(JobError::waiting)?
    };
    let mut reports: BTreeMap<GroupId, Option<GroupMoves>> = BTreeMap::new();
    for (bucket, holding) in spares {
        let is_released =
            released.get(&bucket).is_some_and(|(created, route)| holding.is_copy_known_to(*created, route));
        let Some(since) = holding.spare_since().filter(|_| is_released) else { continue };
        let mut is_served = true;
        for (owner, _) in holding.kept_for_others() {
            if let Entry::Vacant(entry) = reports.entry(owner) {
                entry.insert(group.cluster.call(owner, &Call::Moves(false), CALL_TIMEOUT).await.ok());
            }
            is_served &= reports[&owner].as_ref().is_some_and(|report| !report.missing.contains(&bucket));
        }
        if is_served {
            super::execute(group, &bucket, MoveStep::Discard(since)).await?;
            // Each deletion gets fresh reports, but a silent group is not asked again.
            reports.retain(|_, report| report.is_none());
        }
        progress::advance();
    }
    match reports.into_iter().find(|(_, report)| report.is_none()) {
        Some((owner, _)) => Err(JobError::waiting(format!("group {owner} does not respond"))),
        None => Ok(Next::Done),
    }
}

fn find_released(group: &Group, buckets: &[String]) -> Result<Released, ReadError> {
    let (coverage, view, mut released) = (coverage(group)?, group.state.view(), Released::new());
    for bucket in buckets {
        let row = query::bucket(&view, bucket)?.filter(|row| coverage.releases(row));
        released.extend(row.and_then(|row| Some((bucket.clone(), (row.created, row.hosting?.route)))));
    }
    Ok(released)
}
