//! The routes that list, add and remove groups, and that say which groups hold a bucket.

use std::sync::Arc;

use access::RequestContext;
use api::cluster::Released;
use api::groups::{
    BucketGroups, Group, GroupHealth, GroupMember, GroupNames, GroupState as ShownState, Groups, Losses, NewGroup,
    Purge, Purged, RemoveLost,
};
use catalog::query;
use http::{Method, StatusCode, Uri};
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::names::is_bucket_name;
use s3wire::request::Query;
use types::command::PutNode;
use types::groups::{GroupInfo, GroupOp, GroupState, Map, MoveStep, ROOT_NAME, Route};
use types::{GroupId, Outcome};

use super::inherited::with_retired;
use super::keys::accept;
use super::others::{Others, trouble};
use super::{NativeRoutes, decode, document, has_parameter, json, no_such_route};
use crate::groups::{milliseconds, name_of};
use crate::limits::{PURGE_STEPS_MAX, SMALL_DOCUMENT_LEN_MAX};

/// The members that a new group waits for, unless the request names a number.
const MEMBERS_DEFAULT: u32 = 3;
/// How long a group must be silent to count as lost, unless the request names a time.
const SILENT_S_DEFAULT: u32 = 300;

impl NativeRoutes {
    pub(super) async fn list_groups(&self, others: Option<&Others<'_>>) -> S3Result<S3Response<Body>> {
        let own = self.node.group_id();
        // Elsewhere the root's own response brings the current map.
        let map = if own == GroupId::ROOT { self.current_map().await? } else { self.node.map() };
        let mut listed = self.describe_groups(&map)?;
        if let Some(others) = others {
            let reports = others.read::<Groups>("groups").await.into_iter();
            let reports = reports.map(|(group, report)| (group.id, report.map_err(|error| trouble(&error))));
            listed = merge((own, listed), reports.collect());
        }
        let mut response = with_retired(&map, Groups { groups: listed, responding_group: own.0 });
        let awaited = catalog::groups::recovery::awaited(&self.node.read()).map_err(|error| error::read(&error))?;
        response.awaited = awaited.iter().map(|profile| profile.group.0).collect();
        json(StatusCode::OK, &response)
    }

    pub(super) async fn group_names(&self) -> S3Result<S3Response<Body>> {
        let map = self.current_map().await?;
        let named = |is_waiting: bool| {
            let groups = map.groups.iter().filter(|group| (group.state == GroupState::Waiting) == is_waiting);
            groups.map(|group| name_of(&map, group.id)).collect()
        };
        let (mut groups, own): (Vec<_>, _) = (named(false), self.node.group_id());
        // A dismissed group is in no map, and must still be found for a backup.
        groups.extend(map.group(own).is_none().then(|| name_of(&map, own)));
        let names = GroupNames {
            groups,
            waiting: named(true),
            locations: map.locations.iter().map(|location| location.name.clone()).collect(),
            default_location: map.default_location.clone(),
        };
        json(StatusCode::OK, &with_retired(&map, names))
    }

    pub(super) async fn bucket_groups(&self, bucket: &str, uri: &Uri) -> S3Result<S3Response<Body>> {
        if !is_bucket_name(bucket) {
            return Err(s3_error!(InvalidBucketName));
        }
        let ledgers = async {
            if self.node.has_groups() { self.node.erasure_groups(bucket).await.ok() } else { Some(vec![GroupId::ROOT]) }
        };
        let (map, ledgers) = futures::join!(self.current_map(), ledgers);
        let map = map?;
        let groups = match Query::of(uri).get("key") {
            Some(key) => vec![map.owner(bucket, key)],
            None => holders(&map, bucket),
        };
        let found = BucketGroups {
            location: map.route(bucket).and_then(Route::location).map(str::to_owned),
            groups: groups.into_iter().map(|group| name_of(&map, group)).collect(),
            ledgers: ledgers.map(|groups| groups.iter().map(|group| group.0).collect()),
        };
        json(StatusCode::OK, &found)
    }

    pub(super) async fn add_group(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let NewGroup { name, mut regions, members } = document(context, ("group", SMALL_DOCUMENT_LEN_MAX))?;
        if self.tokens.is_none() {
            let advice = "Restart it with --bootstrap and --mesh-advertise HOST:PORT, which keeps its data.";
            return Err(s3_error!(
                InvalidRequest,
                "This node belongs to no cluster, so no group can join it. {advice}"
            ));
        }
        regions.sort_unstable();
        regions.dedup();
        let op = GroupOp::Add { name: name.clone(), regions, size: members.unwrap_or(MEMBERS_DEFAULT) };
        self.change_groups(context, op).await?;
        let map = self.current_map().await?;
        let added = self.describe_groups(&map)?.into_iter().find(|group| group.name == name);
        json(StatusCode::OK, &added.ok_or_else(|| no_such_group(&name))?)
    }

    /// `path` is a group, and possibly a slash and an action.
    pub(super) async fn change_group(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        (method, uri, path): (Method, &Uri, &str),
    ) -> S3Result<S3Response<Body>> {
        let (name, action) = path.split_once('/').unwrap_or((path, ""));
        let map = self.current_map().await?;
        let retired = map.find_retired(&decode(name)?).map(|ledger| ledger.group);
        let discards = method == Method::DELETE && action.is_empty() && has_parameter(uri, "discard-ledger");
        if let (Some(group), true) = (retired, discards) {
            self.change_groups(context, GroupOp::Remove { group, force: false }).await?;
            return Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT));
        }
        let group = find_group(&map, &decode(name)?)?;
        let op = match (method, action) {
            (Method::DELETE, "") => Box::pin(self.prepare_removal(context, &map, group, uri)).await?,
            (Method::POST, "drain") => {
                return json(StatusCode::OK, &Box::pin(self.drain(context, group, has_parameter(uri, "force"))).await?);
            }
            (Method::POST, "adopt") => {
                return json(
                    StatusCode::OK,
                    &Box::pin(self.adopt_copy(context, others, group, has_parameter(uri, "replace"))).await?,
                );
            }
            (Method::DELETE, "drain") => {
                self.change_groups(context, GroupOp::Drain { group, fallback: None }).await?;
                Box::pin(self.abandon_handover(context, &map, group)).await?;
                return Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT));
            }
            (Method::POST, "resync") => GroupOp::Resync(group),
            (Method::POST, "skip") => GroupOp::Skip(group),
            (Method::POST, "purge") => {
                return json(StatusCode::OK, &self.purge(context, others, group, uri).await?);
            }
            (Method::POST, "remove-lost") => {
                let losses = Box::pin(self.remove_lost(context, others, &map, group)).await?;
                return json(StatusCode::OK, &losses);
            }
            (_, "" | "adopt" | "drain" | "resync" | "skip" | "purge" | "remove-lost") => {
                return Err(s3_error!(MethodNotAllowed));
            }
            _ => return Err(no_such_route()),
        };
        self.change_groups(context, op).await?;
        Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT))
    }

    pub(super) async fn release(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let needs_restart = node::is_isolated(&self.node.config().data);
        let released = self.node.release(context.caller.name()).await.map_err(|error| error::write(&error))?;
        json(StatusCode::OK, &Released { released, needs_restart })
    }

    /// Executes a command as the caller, and turns a refusal into an error.
    pub(super) async fn change_groups(&self, context: &RequestContext, op: GroupOp) -> S3Result<Outcome> {
        let changed = self.node.change_groups(context.caller.name(), self.administrator_versions(context)?, op).await;
        let outcome = changed.map_err(|error| error::write(&error))?;
        accept(&outcome).map(|()| outcome)
    }

    /// The map with every acknowledged change, or the cached one while the root has no quorum or cannot be reached. It always has the root.
    pub(super) async fn current_map(&self) -> S3Result<Arc<Map>> {
        let node = &self.node;
        let current = if node.ready().is_ok() { node.refresh_map().await.ok() } else { None };
        let map = current.unwrap_or_else(|| node.map());
        if !map.groups.is_empty() {
            return Ok(map);
        }
        if node.group_id() != GroupId::ROOT {
            return Err(s3_error!(ServiceUnavailable, "This node has not yet heard from the root group."));
        }
        let (membership, nodes) = (node.membership(), node.nodes().map_err(|error| error::read(&error))?);
        let root = GroupInfo {
            id: GroupId::ROOT,
            name: ROOT_NAME.to_owned(),
            regions: Vec::new(),
            state: GroupState::Complete,
            members: nodes.into_iter().map(|row| row.node).filter(|node| membership.has(node.member.replica)).collect(),
        };
        Ok(Arc::new(Map { groups: vec![root], ..Map::default() }))
    }

    async fn purge(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        group: GroupId,
        uri: &Uri,
    ) -> S3Result<Purged> {
        let (all, bypass) = (has_parameter(uri, "all"), has_parameter(uri, "bypass-locks"));
        let Purge { bucket } = document(context, ("orphaned bucket", SMALL_DOCUMENT_LEN_MAX))?;
        if group != self.node.group_id() {
            let others =
                others.ok_or_else(|| s3_error!(InvalidArgument, "The path and the header name different groups."))?;
            let query = match (all, bypass) {
                (true, true) => "?all&bypass-locks",
                (true, false) => "?all",
                (false, true) => "?bypass-locks",
                (false, false) => "",
            };
            return others.repeat(group, &format!("groups/{}/purge{query}", group.0)).await;
        }
        if let Some(reason) = self.node.purge_obstacle(&bucket).await.map_err(|error| error::write(&error))? {
            return Err(error::custom("CopyNeeded", StatusCode::CONFLICT, reason));
        }
        let planned = self.node.plan_purge(&bucket, bypass).await.map_err(|error| error::write(&error))?;
        let op = planned.map_err(|key| {
            let message = format!(
                "A version of {key:?} is protected by object lock, and this may be its only copy. Adopt the copy, or write \
                 the version to the bucket with the same lock (docs/groups.md). --bypass-locks overrides legal holds and \
                 governance mode, but not compliance mode."
            );
            error::custom("AccessDenied", StatusCode::FORBIDDEN, message)
        })?;
        let steps = if all { usize::MAX } else { PURGE_STEPS_MAX };
        for _ in 0..steps {
            if self.change_groups(context, op.clone()).await? == Outcome::Done {
                return Ok(Purged { done: true });
            }
        }
        Ok(Purged { done: false })
    }

    async fn remove_lost(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        map: &Map,
        group: GroupId,
    ) -> S3Result<Losses> {
        let RemoveLost { dry_run, drop_shards, silent_for_s } = document(context, ("removal", SMALL_DOCUMENT_LEN_MAX))?;
        if group == GroupId::ROOT {
            return Err(s3_error!(InvalidArgument, "The root group cannot be removed."));
        }
        let others = others.ok_or_else(|| s3_error!(InvalidArgument, "This route takes no x-entangle-group."))?;
        // A group can run without confirming changes, for example while it needs an upgrade.
        let responds = others.read::<Groups>("groups").await.iter().any(|(of, read)| of.id == group && read.is_ok());
        if responds {
            let name = name_of(map, group).name;
            return Err(s3_error!(InvalidArgument, "The group {name} responds, so it is not lost."));
        }
        // A bucket with an heir is still a loss: the copy may be old, or have only some of the keys.
        let (losses, mut heirs) = (losses_of(map, group), Box::pin(self.heirs_of(map, group, drop_shards)).await?);
        // The removal will be refused, and must then have changed nothing.
        if !drop_shards && !losses.sharded_buckets.is_empty() {
            heirs.clear();
        }
        if dry_run {
            return Ok(losses);
        }
        // Silence is measured from the oldest unconfirmed change, so there must be one.
        let has_node = map.group(group).is_some_and(|known| known.state != GroupState::Waiting);
        let oldest = self.node.oldest_pending(group).map_err(|error| error::read(&error))?;
        if has_node && oldest.is_none() {
            self.change_groups(context, GroupOp::Resync(group)).await?;
        }
        let silent_s = silent_for_s.unwrap_or(SILENT_S_DEFAULT);
        for (bucket, heir) in heirs {
            let step = MoveStep::Inherit { lost: group, silent_s, heir };
            self.change_groups(context, GroupOp::Move { bucket, step }).await?;
        }
        // This ends: each step takes buckets from the group, and the first takes it out of its locations.
        loop {
            let op = GroupOp::RemoveLost { group, silent_s, drops_shards: drop_shards };
            if self.change_groups(context, op).await? == Outcome::Done {
                return Ok(losses);
            }
        }
    }

    /// What this node knows without asking: the map, the health of its own group, and in the root the groups' rows.
    fn describe_groups(&self, map: &Map) -> S3Result<Vec<Group>> {
        let (node, own) = (&self.node, self.node.group_id());
        let mut groups: Vec<Group> = map.groups.iter().map(|group| describe(map, group)).collect();
        if let Some(group) = groups.iter_mut().find(|group| group.id == own.0) {
            let (ready, reachable) = (node.ready(), node.health().reachable as u64);
            group.health = Some(GroupHealth { ready: ready.is_ok(), reachable, logic: node.cluster_version() });
            group.trouble = ready.err().map(|reason| reason.to_string());
            // A single node is in no directory.
            if group.members.is_empty() && own == GroupId::ROOT {
                let (replica, region) = (node.replica().0, node.config().region.clone());
                group.members.push(GroupMember { replica, name: String::new(), region, mesh: String::new() });
            }
        }
        if own != GroupId::ROOT {
            return Ok(groups);
        }
        let rows = node.group_rows().map_err(|error| error::read(&error))?;
        for group in &mut groups {
            let id = GroupId(group.id);
            if id == GroupId::ROOT {
                let buckets = query::buckets(&node.read()).map_err(|error| error::read(&error))?;
                let held = buckets.iter().filter(|(_, row)| row.route().is_none_or(|route| route.has(id)));
                group.buckets = Some(held.count() as u64);
                group.orphans = catalog::groups::orphans(&node.read()).map_err(|error| error::read(&error))?;
            } else if let Some(row) = rows.iter().find(|row| row.profile.group == id) {
                (group.size, group.orphans) = (Some(row.size), row.orphans.clone());
                if row.state != GroupState::Waiting {
                    let oldest = node.oldest_pending(id).map_err(|error| error::read(&error))?;
                    (group.pending_changes, group.lag_ms) =
                        (Some(row.outbox.pending()), Some(oldest.map_or(0, milliseconds)));
                }
            }
        }
        Ok(groups)
    }
}

/// The groups that hold a bucket.
pub(super) fn holders(map: &Map, bucket: &str) -> Vec<GroupId> {
    map.route(bucket).map_or_else(|| vec![GroupId::ROOT], Route::groups)
}

/// The group with this name or number.
pub(super) fn find_group(map: &Map, text: &str) -> S3Result<GroupId> {
    map.find_group(text).map(|group| group.id).ok_or_else(|| no_such_group(text))
}

fn losses_of(map: &Map, group: GroupId) -> Losses {
    let buckets = |is_whole: bool| -> Vec<String> {
        let held = map.buckets.iter().filter(|(_, route)| route.has(group) && (route.groups().len() == 1) == is_whole);
        held.map(|(name, _)| name.clone()).collect()
    };
    let locations = map.locations.iter().filter(|location| location.groups.contains(&group));
    let locations = locations.map(|location| location.name.clone()).collect();
    Losses { buckets: buckets(true), sharded_buckets: buckets(false), locations }
}

fn no_such_group(text: &str) -> S3Error {
    let message = format!("The cluster has no group {text:?}; `entangle group list` shows them.");
    error::custom("NoSuchGroup", StatusCode::NOT_FOUND, message)
}

fn describe(map: &Map, group: &GroupInfo) -> Group {
    let member = |node: &PutNode| GroupMember {
        replica: node.member.replica.0,
        name: node.label.clone(),
        region: node.region.clone(),
        mesh: node.mesh.clone(),
    };
    let routed = map.buckets.iter().filter(|(_, route)| route.has(group.id));
    Group {
        id: group.id.0,
        name: group.name.clone(),
        regions: group.regions.clone(),
        state: if group.state == GroupState::Complete { ShownState::Active } else { ShownState::Forming },
        members: group.members.iter().map(member).collect(),
        size: None,
        // The map lacks the root's buckets that have no location.
        buckets: (group.id != GroupId::ROOT).then(|| routed.count() as u64),
        pending_changes: None,
        lag_ms: None,
        orphans: Vec::new(),
        health: None,
        trouble: None,
    }
}

/// The root's list if it has responded, or else the own one, with the health that each group reports of itself.
fn merge((own, local): (GroupId, Vec<Group>), reports: Vec<(GroupId, Result<Groups, String>)>) -> Vec<Group> {
    let lists = reports.into_iter().map(|(id, report)| (id, report.map(|report| report.groups)));
    let lists: Vec<(GroupId, Result<Vec<Group>, String>)> = lists.chain([(own, Ok(local))]).collect();
    let list_of = |wanted: GroupId| lists.iter().find(|(id, _)| *id == wanted).map(|(_, list)| list);
    let base = [GroupId::ROOT, own].into_iter().find_map(|id| list_of(id)?.as_ref().ok());
    let mut merged = base.cloned().unwrap_or_default();
    for group in &mut merged {
        match list_of(GroupId(group.id)) {
            Some(Ok(list)) => {
                if let Some(reported) = list.iter().find(|reported| reported.id == group.id) {
                    (group.health, group.trouble) = (reported.health.clone(), reported.trouble.clone());
                }
            }
            Some(Err(trouble)) => group.trouble = Some(trouble.clone()),
            None => {}
        }
    }
    merged
}
