//! What precedes the removal of a group: the checks, and the handover of its ledger to an heir.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use access::RequestContext;
use http::Uri;
use node::{BucketSurvey, HealthState, WriteError};
use s3s::{S3Result, s3_error};
use s3wire::error;
use s3wire::request::Query;
use types::GroupId;
use types::groups::{GroupOp, Map, Route};

use super::groups::find_group;
use super::{NativeRoutes, has_parameter};
use crate::groups::name_of;

impl NativeRoutes {
    /// Returns the command that removes a group, once its ledger is safe or the request gives it up.
    pub(super) async fn prepare_removal(
        &self,
        context: &RequestContext,
        map: &Map,
        group: GroupId,
        uri: &Uri,
    ) -> S3Result<GroupOp> {
        let force = has_parameter(uri, "force");
        let plain = GroupOp::Remove { group, force };
        if group == GroupId::ROOT {
            return Ok(plain);
        }
        let inherited = map.retired().filter(|ledger| ledger.heir == group).map(|ledger| ledger.group);
        // The group's own ledger still grows, so it is copied last.
        let ledgers: Vec<GroupId> = inherited.chain([group]).collect();
        let mut visitors: Vec<_> = self.root_buckets().await?.into_iter().filter_map(|(_, row)| row.hosting).collect();
        let held = visitors.iter().filter(|hosting| hosting.route.has(group)).count();
        if held > 0 {
            let name = name_of(map, group).name;
            return Err(s3_error!(
                InvalidArgument,
                "The group {name} holds buckets ({held}); drain it, or delete them first."
            ));
        }
        visitors.retain(|hosting| ledgers.iter().any(|ledger| hosting.visited.contains(ledger)));
        let routes: Vec<Route> = visitors.into_iter().map(|hosting| hosting.route).collect();
        for owner in routes.iter().flat_map(Route::groups).collect::<BTreeSet<_>>() {
            self.await_events(group, owner).await?;
        }
        if !force {
            Box::pin(self.refuse_spares(group)).await?;
        }
        let named = Query::of(uri).get("heir").map(|name| find_group(map, name)).transpose()?;
        let named = named.or_else(|| recorded_heir(map, group));
        if has_parameter(uri, "discard-ledger") || (named.is_none() && routes.is_empty() && ledgers.len() == 1) {
            return Ok(plain);
        }
        let heir = named.or_else(|| choose_heir(&routes).filter(|heir| shares_strict_locations(map, group, *heir))).ok_or_else(|| {
            s3_error!(
                InvalidArgument,
                "Name the group that keeps this group's ledger with --heir, or give it up with --discard-ledger. No heir is \
                 chosen if the ledger's buckets are deleted, or if their keys could leave a strict location."
            )
        })?;
        self.check_heir(map, group, heir, force).await?;
        if heir != group && recorded_heir(map, group) != Some(heir) {
            Box::pin(self.abandon_handover(context, map, group)).await?;
        }
        self.change_groups(context, GroupOp::Retire { group, force, heir, copied: None }).await?;
        let rows = self.node.group_rows().map_err(|error| error::read(&error))?;
        let mut copied = Vec::new();
        for ledger in ledgers {
            let Some(author) = rows.iter().find(|row| row.profile.group == ledger) else { continue };
            self.node.copy_ledger(author, group, heir).await.map_err(|error| match error {
                // An interrupted request keeps running during its retry. The advice below would discard the ledger that it saved.
                _ if self.node.map().retired().any(|retired| retired.group == group) => s3_error!(
                    InvalidArgument,
                    "Another request has removed the group meanwhile, and has handed over its ledger; see `entangle group list`."
                ),
                WriteError::GroupUnreachable { reason, .. } => s3_error!(
                    ServiceUnavailable,
                    "The group is not removed, because the group {} has not copied its ledger: {reason}. Repeat the command to \
                     continue, or give the ledger up with --discard-ledger.",
                    name_of(map, heir).name
                ),
                error => error::write(&error),
            })?;
            copied.push(ledger);
        }
        Ok(GroupOp::Retire { group, force, heir, copied: Some(copied) })
    }

    /// Has the heir of an unfinished handover delete its copy, and then forgets that heir.
    pub(super) async fn abandon_handover(&self, context: &RequestContext, map: &Map, group: GroupId) -> S3Result<()> {
        if recorded_heir(map, group).is_none() {
            return Ok(());
        }
        self.change_groups(context, GroupOp::Disinherit { group, deleted: None }).await?;
        self.node.catch_up_shared().await.map_err(|error| error::write(&error))?;
        let rows = self.node.group_rows().map_err(|error| error::read(&error))?;
        let own = rows.iter().find(|row| row.profile.group == group);
        let Some((heir, deleted)) = own.and_then(|row| Some((row.heir?, row.abandoned))) else { return Ok(()) };
        for author in &rows {
            if author.abandoned == deleted {
                self.node.delete_ledger_copy(author, group, heir).await.map_err(|error| {
                    s3_error!(
                        ServiceUnavailable,
                        "The group {} stays the heir, because it has not deleted its copy of the ledger: {error}. Repeat \
                         the command once both groups respond.",
                        name_of(map, heir).name
                    )
                })?;
            }
        }
        self.change_groups(context, GroupOp::Disinherit { group, deleted }).await.map(drop)
    }

    async fn check_heir(&self, map: &Map, group: GroupId, heir: GroupId, force: bool) -> S3Result<()> {
        if self.node.cluster_version() < catalog::LOGIC_WITH_HEIRS {
            return Err(s3_error!(
                InvalidArgument,
                "The group can hand over its ledger only after `entangle cluster upgrade`. Run that first, or give up its \
                 receipts, its audit log and its trust file with --discard-ledger."
            ));
        }
        let tolerated = |id: GroupId| map.group(id).map_or(0, |known| known.members.len().saturating_sub(1) / 2);
        let weaker_heir = || {
            s3_error!(
                InvalidArgument,
                "The ledger would survive the loss of fewer members in the group {}. Name another --heir, or accept that with --force.",
                name_of(map, heir).name
            )
        };
        if tolerated(heir) < tolerated(group) && !force {
            return Err(weaker_heir());
        }
        // Like a bucket without a placement of its own, the archive follows the default.
        let survey = self.node.survey(heir, vec![(String::new(), None)]).await.map_err(|error| error::write(&error))?;
        let health = &survey.health;
        if health.state >= HealthState::Degraded && !force {
            return Err(s3_error!(
                InvalidArgument,
                "The group {} would keep the ledger, but is {} ({}). Repair it first, or accept that with --force.",
                health.name,
                health.state.name(),
                health.problems.first().map_or("", String::as_str)
            ));
        }
        // The copy itself reports a group that does not respond, with the ways out.
        let source = self.node.survey(group, vec![(String::new(), None)]).await.ok();
        let archives = source.as_ref().and_then(|source| source.buckets.first()).zip(survey.buckets.first());
        if archives.is_some_and(|(old, new)| has_too_few_copies(old, new)) && !force {
            return Err(weaker_heir());
        }
        let len = source.map_or(0, |source| source.ledger_len);
        let needed = (len as f64 * survey.buckets.first().map_or(1.0, |archive| archive.overhead)) as u64;
        if needed >= survey.free_len && !force {
            return Err(s3_error!(
                InvalidArgument,
                "The group {} has {} MiB of free space for the ledger, which needs about {} MiB. Add space, name another \
                 --heir, or accept that with --force.",
                health.name,
                survey.free_len >> 20,
                needed.div_ceil(1 << 20)
            ));
        }
        Ok(())
    }
}

fn recorded_heir(map: &Map, group: GroupId) -> Option<GroupId> {
    Some(map.inheritances.iter().find(|ledger| ledger.group == group)?.heir)
}

/// The ledger also has the keys of buckets that were deleted from those locations.
fn shares_strict_locations(map: &Map, group: GroupId, heir: GroupId) -> bool {
    let mut strict = map.locations.iter().filter(|location| location.strict && location.groups.contains(&group));
    strict.all(|location| location.groups.contains(&heir))
}

/// The group with most of the buckets that a ledger names. The ledger has their keys, so it must not leave a strict location.
fn choose_heir(routes: &[Route]) -> Option<GroupId> {
    let holders: BTreeSet<GroupId> = routes.iter().flat_map(Route::groups).collect();
    let allowed = holders.into_iter().filter(|group| routes.iter().all(|route| !route.strict || route.has(*group)));
    allowed.min_by_key(|group| Reverse(routes.iter().filter(|route| route.has(*group)).count()))
}

/// With arbiters or `--copies`, an archive on the members may survive fewer losses than its group's quorum does.
fn has_too_few_copies(old: &BucketSurvey, new: &BucketSurvey) -> bool {
    let survived = |archive: &BucketSurvey| {
        let (redundancy, is_on_members) = (archive.redundancy, archive.overhead > 0.0);
        if is_on_members { redundancy.pieces.min(redundancy.members) } else { redundancy.members }
    };
    survived(new) < survived(old).min(new.redundancy.members)
}

#[cfg(test)]
mod tests {
    use node::Redundancy;

    use super::*;

    #[test]
    fn an_heir_needs_the_copies_as_well_as_the_voters() {
        let archive = |members, pieces, overhead| BucketSurvey {
            redundancy: Redundancy { members, pieces, ..Redundancy::default() },
            overhead,
            ..BucketSurvey::default()
        };
        assert!(has_too_few_copies(&archive(2, 2, 3.0), &archive(2, 1, 2.0)));
        assert!(!has_too_few_copies(&archive(1, 2, 3.0), &archive(2, 1, 2.0)));
        assert!(!has_too_few_copies(&archive(2, 2, 3.0), &archive(2, 0, 0.0)), "vaults outlive members");
    }

    #[test]
    fn the_heir_has_most_buckets_and_all_strict_ones() {
        let route = |group, strict| {
            let mut route = Route { strict, ..Route::in_root() };
            route.shards[0].group = GroupId(group);
            route
        };
        assert_eq!(choose_heir(&[route(2, false), route(3, false), route(3, false)]), Some(GroupId(3)));
        assert_eq!(choose_heir(&[route(2, true), route(3, false), route(3, false)]), Some(GroupId(2)));
        assert_eq!(choose_heir(&[route(2, true), route(3, true)]), None);
    }
}
