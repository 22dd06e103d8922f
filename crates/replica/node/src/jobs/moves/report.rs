//! What a group says of its size, its load and its moves.

use catalog::groups::moves::{self, is_following};
use catalog::query;
use types::state::{ReadError, StateRead};

use crate::error::WriteError;
use crate::group::handle::Group;
use crate::net::groups::{BucketMove, GroupMoves};

/// The report after a barrier.
pub(crate) async fn of(group: &Group) -> Result<GroupMoves, WriteError> {
    group.cluster.catch_up().await?;
    // A restored group does not know which keys it lacks before it has copied the routes.
    if group
        .state
        .read(|rows| catalog::groups::standing(rows))
        .map_err(WriteError::unreadable)?
        .is_some_and(|row| row.is_stale && row.is_unsure)
    {
        return Err(WriteError::NotReady(
            "it was restored, and has not yet copied the routes of the buckets".to_owned(),
        ));
    }
    local(group).map_err(WriteError::unreadable)
}

/// The report by the local state.
pub(crate) fn local(group: &Group) -> Result<GroupMoves, ReadError> {
    let (view, usage) = (group.state.view(), group.state.overlay.usage());
    let mut report = GroupMoves { size: Some((0, 0)), load: group.cluster.moves.load(), ..GroupMoves::default() };
    for (bucket, _) in query::buckets(&view)? {
        let sum = report.size.zip(usage.of(&bucket));
        report.size = sum.map(|((objects, bytes), more)| (objects + more.objects, bytes + more.bytes));
    }
    report.missing = moves::incomplete_buckets(&view)?;
    for (bucket, holding) in moves::holdings(&view)? {
        report.awaited.extend(holding.awaits_events.map(|(source, _)| (bucket.clone(), source)));
        let trouble = group.cluster.moves.trouble(&bucket);
        report.spares.extend(holding.spare_since().map(|_| bucket.clone()));
        let complete = holding.incoming.as_ref().filter(|incoming| incoming.complete.is_some());
        let kept = holding.kept.iter().flat_map(|_| holding.kept_for_others()).map(|(owner, _)| owner);
        let owners = kept.chain(complete.map(|incoming| incoming.transfer.from));
        report.copies.extend(owners.map(|owner| (bucket.clone(), owner)));
        if holding.is_busy() || (trouble.is_some() && holding.plan.is_some()) {
            let copied = holding.incoming.as_ref().map(|incoming| incoming.copied);
            let is_following = holding.incoming.is_some_and(|incoming| is_following(&incoming.bookmark));
            report.busy.push(BucketMove { bucket, copied, is_following, trouble });
        }
    }
    Ok(report)
}

/// The buckets that cannot move, or where that is asked be split, each with the reason.
pub(crate) async fn obstacles(group: &Group, buckets: &[(String, bool)]) -> Result<Vec<(String, String)>, WriteError> {
    group.cluster.catch_up().await?;
    let find = |rows: &dyn StateRead| {
        let mut found = Vec::new();
        for (bucket, is_split) in buckets {
            found.extend(moves::obstacle(rows, bucket, *is_split)?.map(|reason| (bucket.clone(), reason)));
        }
        Ok(found)
    };
    find(&group.state.view()).map_err(WriteError::unreadable)
}
