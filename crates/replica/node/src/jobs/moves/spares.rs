//! Deletes a spare copy once the root has released it, and every owner has confirmed that it has the objects.

use std::collections::BTreeMap;

use catalog::groups::backups::{self, Coverage};
use catalog::groups::moves;
use catalog::query;
use catalog::rows::Holding;
use types::groups::{MoveStep, Route, Span};
use types::state::ReadError;
use types::{GroupId, OrderKey};

use super::kept;
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::host::progress;
use crate::jobs::job::{JobError, Next, Step};
use crate::net::groups::{Call, Failure};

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

/// Serves [`Call::Serves`].
pub(crate) async fn serves(group: &Group, bucket: &str, span: Span, route: &Route) -> Result<bool, Failure> {
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    moves::serves(&group.state.view(), bucket, span, route).map_err(Failure::declined)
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
    let (mut silent, mut failure) = (Vec::new(), None);
    for (bucket, holding) in spares {
        let is_released =
            released.get(&bucket).is_some_and(|(created, route)| holding.is_copy_known_to(*created, route));
        let Some(since) = holding.spare_since().filter(|_| is_released) else { continue };
        progress::advance();
        if !is_served(group, &bucket, &holding, &mut silent).await {
            continue;
        }
        // The owners may have lost objects in a way that their routes do not show. No client can delete a version that is
        // retained in compliance mode, so its absence proves such a loss.
        match kept::unmatched_lock(group, &bucket, true, true).await {
            Ok(None) => super::execute(group, &bucket, MoveStep::Discard(since)).await?,
            // An owner that has begun another handover meanwhile matches no version.
            Ok(Some(_)) if !is_served(group, &bucket, &holding, &mut silent).await => {}
            Ok(Some(_)) => {
                tracing::warn!(
                    bucket,
                    "the bucket lacks a locked version of its spare copy; keeping the copy as an orphan"
                );
                super::execute(group, &bucket, MoveStep::Keep).await?;
            }
            Err(error) => failure = Some(error),
        }
    }
    if let Some(owner) = silent.first() {
        return Err(JobError::waiting(format!("group {owner} does not respond")));
    }
    failure.map_or(Ok(Next::Done), |error| Err(error.into()))
}

/// Whether every owner serves its part of the copy's keys. A group in `silent` is not asked again.
async fn is_served(group: &Group, bucket: &str, holding: &Holding, silent: &mut Vec<GroupId>) -> bool {
    for (owner, span) in holding.kept_for_others() {
        if silent.contains(&owner) {
            return false;
        }
        let call = Call::Serves(bucket.to_owned(), span, holding.route.clone());
        let response = group.cluster.call::<bool>(owner, &call, CALL_TIMEOUT).await.ok();
        silent.extend(response.is_none().then_some(owner));
        if response != Some(true) {
            return false;
        }
    }
    true
}

fn find_released(group: &Group, buckets: &[String]) -> Result<Released, ReadError> {
    let (coverage, view, mut released) = (coverage(group)?, group.state.view(), Released::new());
    for bucket in buckets {
        let row = query::bucket(&view, bucket)?.filter(|row| coverage.releases(row));
        released.extend(row.and_then(|row| Some((bucket.clone(), (row.created, row.hosting?.route)))));
    }
    Ok(released)
}
