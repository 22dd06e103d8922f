//! The problems that restores and moves leave for an administrator, each with the command that ends it.

use catalog::groups::{self, moves, recovery};
use types::groups::{Profile, ROOT_NAME};
use types::state::{ReadError, StateRead};

use super::runbooks::{self, Problem};
use crate::net::health::HealthState::{Degraded, Unavailable};

pub(super) fn problems(rows: &dyn StateRead) -> Result<Vec<Problem>, ReadError> {
    let (standing, mut problems) = (groups::standing(rows)?, Vec::new());
    let own = standing.as_ref().and_then(|row| row.profile.as_ref()).map_or(ROOT_NAME, |profile| &profile.name);
    let incomplete = moves::incomplete_buckets(rows)?;
    for bucket in &incomplete {
        let advice = if moves::holding(rows, bucket)?.is_some_and(|held| held.can_adopt()) {
            format!(
                "serve this group's copy with `entangle group adopt {own} {bucket}`, unless the bucket has since been in \
                 a group that keeps a spare copy (`entangle group list`)"
            )
        } else {
            format!(
                "adopt a copy if `entangle group list` shows one, restore a later backup, or give them up with \
                 `entangle group purge {own} {bucket}`, which also deletes any copy of the bucket that this group keeps"
            )
        };
        problems.push(
            runbooks::LOST_GROUP
                .problem(Unavailable, format!("objects of {bucket} that moved here are missing; {advice}")),
        );
    }
    for bucket in groups::orphans(rows)?.iter().filter(|bucket| !incomplete.contains(bucket)) {
        let problem = format!(
            "the group holds an orphan of the bucket {bucket}; read out what you need, and delete it \
             with `entangle group purge {own} {bucket}`"
        );
        let is_copy = moves::holding(rows, bucket)?.is_some_and(|held| held.has_orphan());
        let other_way =
            if is_copy { "; if it is newer than the bucket, serve it instead (group adopt --replace)" } else { "" };
        problems.push(runbooks::AFTER_RESTORE.problem(Degraded, problem + other_way));
    }
    let awaited: Vec<String> = recovery::awaited(rows)?.into_iter().map(|profile| profile.name).collect();
    for name in &awaited {
        let problem = format!(
            "the restored root waits for the keys and buckets of the group {name}; start, upgrade or restore it, remove \
             it with `entangle group remove {name} --lost` if it is gone, or continue without it with `entangle group skip {name}`"
        );
        // A quarantined copy serves reads meanwhile.
        let state = if catalog::query::storage(rows)?.quarantine.is_some() { Degraded } else { Unavailable };
        problems.push(runbooks::RESTORED_ROOT.problem(state, problem));
    }
    for Profile { name, .. } in recovery::skipped(rows)? {
        let problem = format!(
            "the restored root has continued without the group {name}, which may have newer buckets and settings; start \
             or restore it, or give it up with `entangle group remove {name} --lost`"
        );
        problems.push(runbooks::RESTORED_ROOT.problem(Degraded, problem));
    }
    for name in moves::unheard_groups(rows)?.into_iter().filter(|_| awaited.is_empty()) {
        let problem = format!(
            "restored objects are read-only until the group {name} has reported; start, upgrade or restore it, or \
             continue without it with `entangle group skip {name}`"
        );
        problems.push(runbooks::RESTORED_ROOT.problem(Degraded, problem));
    }
    if standing.as_ref().is_some_and(|row| row.is_unsure && !row.is_stale) {
        problems.push(
            runbooks::RESTORED_MOVES
                .problem(Degraded, "restored objects are read-only until every group has reported to the root"),
        );
    }
    for (bucket, location) in moves::misplaced_buckets(rows)? {
        let problem = format!(
            "the bucket {bucket} has objects outside its location; run `entangle bucket move {bucket} --location {location}`"
        );
        problems.push(runbooks::MOVING.problem(Degraded, problem));
    }
    Ok(problems)
}
