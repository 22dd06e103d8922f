//! The routes that move buckets, drain groups, and show both. The root serves them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use access::RequestContext;
use api::groups::{GroupName, Purge, Purged};
use api::moves::{
    Checked, Drain, Draining, GroupLoad, Move, MoveState, MoveTerms, Moves, MovesOverview, NewMove, PlannedMove,
    SpareCopy,
};
use catalog::groups::backups::Coverage;
use catalog::groups::moves;
use catalog::query;
use catalog::rows::BucketRow;
use futures::future::join_all;
use http::StatusCode;
use node::{GroupMoves, WriteError};
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use tokio::time::{Instant, sleep};
use types::groups::{Destination, GroupOp, GroupState, Map, MoveStep, Plan, Route, Span, Terms};
use types::{GroupId, OrderKey, Outcome, Refusal};

use super::keys::accept;
use super::move_checks::{self, Journey};
use super::others::Others;
use super::{NativeRoutes, document, json};
use crate::groups::name_of;
use crate::limits::{GROUP_REPORT_TIMEOUT, SMALL_DOCUMENT_LEN_MAX};

/// How long the removal of a group waits for its last events.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(5);
const TRANSACTIONS: &str =
    "a transaction over several buckets is refused while they are in different groups, and buckets move one by one";
const NEEDS_BACKUP: &str =
    "take a backup afterwards: the existing backups of the new groups lack the objects that move";

type Reports = BTreeMap<GroupId, Result<GroupMoves, String>>;

impl NativeRoutes {
    /// Without `asks_groups`, only what the root knows.
    pub(super) async fn list_moves(&self, asks_groups: bool) -> S3Result<S3Response<Body>> {
        let (buckets, map) = (self.root_buckets().await?, self.current_map().await?);
        let handover = moves::last_handover(&self.node.read()).map_err(|error| error::read(&error))?;
        let rows = self.node.group_rows().map_err(|error| error::read(&error))?;
        let running = map.groups.iter().filter(|group| group.state != GroupState::Waiting).map(|group| group.id);
        let asked = running.filter(|id| asks_groups || *id == GroupId::ROOT).map(|id| self.report(id));
        let reports: Reports = join_all(asked.collect::<Vec<_>>()).await.into_iter().collect();
        let load = |(id, report): (&GroupId, &Result<GroupMoves, String>)| {
            let known = report.as_ref().ok();
            GroupLoad {
                group: name_of(&map, *id),
                draining: rows.iter().any(|row| row.profile.group == *id && row.is_draining),
                objects: known.and_then(|report| Some(report.size?.0)),
                bytes: known.and_then(|report| Some(report.size?.1)),
                writes_per_s: known.and_then(|report| report.load),
                missing: known.map(|report| report.missing.clone()).unwrap_or_default(),
                trouble: report.as_ref().err().cloned(),
            }
        };
        let coverage = self.coverage()?;
        let listed = Moves {
            moves: buckets.iter().filter_map(|(bucket, row)| describe(&map, bucket, row, &reports, coverage)).collect(),
            groups: reports.iter().map(load).collect(),
            last_handover: handover.map(OrderKey::to_hex),
        };
        let mut copies = Vec::new();
        for (id, report) in &reports {
            let spares = report.iter().flat_map(|report| &report.spares);
            copies.extend(spares.map(|bucket| SpareCopy::new(name_of(&map, *id), bucket.clone())));
        }
        let moved = buckets.into_iter().filter(|(_, row)| coverage.lacks_move(row)).map(|(bucket, _)| bucket);
        json(StatusCode::OK, &MovesOverview::new(listed, copies, moved.collect()))
    }

    pub(super) async fn start_move(
        &self,
        context: &RequestContext,
        bucket: &str,
        force: bool,
    ) -> S3Result<S3Response<Body>> {
        let NewMove { location, shards, terms, dry_run } = document(context, ("move", SMALL_DOCUMENT_LEN_MAX))?;
        let mut wanted = Destination { location, shards, terms: terms_of(terms) };
        let (all, logic) = (self.root_buckets().await?, self.node.cluster_version());
        let (_, row) =
            all.iter().find(|(name, _)| name == bucket).ok_or_else(|| error::refusal(&Refusal::NoSuchBucket))?;
        let running = running_plan(row);
        let goal = if let Some(plan) = running {
            wanted.terms = repeated_terms(bucket, plan, &wanted)?;
            plan.goal.clone()
        } else {
            let goal = moves::goal(&self.node.read(), bucket, &wanted, logic).map_err(|error| error::read(&error))?;
            goal.map_err(|refusal| error::refusal(&refusal))?
        };
        let journey = Journey { bucket: bucket.to_owned(), route: route_of(row), goal };
        let (planned, mut warnings) = (describe_plan(&*self.current_map().await?, &journey), Vec::new());
        if running.is_none() && planned.share > 0.0 {
            if let [holder] = journey.route.groups()[..] {
                self.refuse_obstacles(holder, vec![(bucket.to_owned(), planned.to.len() > 1)]).await?;
            }
            warnings = self.check_moves(&all, &[journey], wanted.terms, force).await?;
        }
        if !dry_run {
            self.change_groups(context, GroupOp::Move { bucket: bucket.to_owned(), step: MoveStep::Start(wanted) })
                .await?;
        }
        json(StatusCode::OK, &Checked::new(planned.clone(), vec![planned], warnings))
    }

    pub(super) async fn cancel_move(&self, context: &RequestContext, bucket: String) -> S3Result<S3Response<Body>> {
        self.change_groups(context, GroupOp::Move { bucket, step: MoveStep::Cancel { id: None, reason: None } })
            .await?;
        Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT))
    }

    pub(super) async fn drain(
        &self,
        context: &RequestContext,
        group: GroupId,
        force: bool,
    ) -> S3Result<Checked<Draining>> {
        let Drain { location, terms, dry_run } = document(context, ("drain", SMALL_DOCUMENT_LEN_MAX))?;
        let (all, map, logic) = (self.root_buckets().await?, self.current_map().await?, self.node.cluster_version());
        let fallback = Destination { location: location.unwrap_or_default(), shards: None, terms: terms_of(terms) };
        let goals = moves::drain_plan(&self.node.read(), (group, &fallback), logic, usize::MAX);
        let goals = goals.map_err(|error| error::read(&error))?.map_err(|refusal| error::refusal(&refusal))?;
        let mut goals: BTreeMap<String, Route> = goals.into_iter().collect();
        let (mut planned, mut new, mut repeated) = (Vec::new(), Vec::new(), Vec::new());
        for (bucket, row) in all.iter().filter(|(_, row)| route_of(row).has(group)) {
            let Some(goal) = goals.remove(bucket).or_else(|| Some(row.plan()?.goal.clone())) else { continue };
            let journey = Journey { bucket: bucket.clone(), route: route_of(row), goal };
            planned.push(describe_plan(&map, &journey));
            new.extend(row.plan().is_none().then_some(journey));
            if let Some(plan) = running_plan(row) {
                // As in the plan, the named location counts only for a bucket that leaves its own.
                let is_named = !fallback.location.is_empty() && plan.goal.location != route_of(row).location;
                let location = if is_named { &fallback.location } else { &plan.goal.location }.clone();
                let mut wanted = Destination { location, ..fallback.clone() };
                wanted.terms = repeated_terms(bucket, plan, &wanted)?;
                if wanted.terms != plan.terms && !dry_run {
                    repeated.push(GroupOp::Move { bucket: bucket.clone(), step: MoveStep::Start(wanted) });
                }
            }
        }
        let mut warnings = Vec::new();
        if !new.is_empty() {
            self.refuse_obstacles(group, new.iter().map(|journey| (journey.bucket.clone(), false)).collect()).await?;
            warnings = self.check_moves(&all, &new, fallback.terms, force).await?;
        }
        for op in repeated {
            self.change_groups(context, op).await?;
        }
        let fallback = Some(fallback);
        // This ends: each command plans moves for more buckets, and the group gets no new ones.
        while !dry_run
            && self.change_groups(context, GroupOp::Drain { group, fallback: fallback.clone() }).await? != Outcome::Done
        {
        }
        let buckets = planned.iter().map(|planned| planned.bucket.clone()).collect();
        Ok(Checked::new(Draining { buckets }, planned, warnings))
    }

    /// Makes a group serve its copy of the keys that their owners lack.
    pub(super) async fn adopt_copy(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        group: GroupId,
        replaces: bool,
    ) -> S3Result<Purged> {
        let Purge { bucket } = document(context, ("bucket", SMALL_DOCUMENT_LEN_MAX))?;
        if group != self.node.group_id() {
            let others =
                others.ok_or_else(|| s3_error!(InvalidArgument, "The path and the header name different groups."))?;
            let query = if replaces { "?replace" } else { "" };
            return others.repeat(group, &format!("groups/{}/adopt{query}", group.0)).await;
        }
        if replaces {
            let map = self.node.refresh_map().await.map_err(|error| error::write(&error))?;
            if let Some(route) = map.route(&bucket).filter(|route| route.strict)
                && !map
                    .locations
                    .iter()
                    .any(|location| location.name == route.location && location.groups.contains(&group))
            {
                let location = &route.location;
                return Err(s3_error!(
                    InvalidArgument,
                    "The group is outside the bucket's strict location {location}. Copy the orphan's objects with \
                     `entangle bucket restore --orphan` (docs/groups.md)."
                ));
            }
        }
        accept(&self.node.reclaim_keys(&bucket, replaces).await.map_err(|error| error::write(&error))?)?;
        let held = moves::holding(&self.node.read(), &bucket).map_err(|error| error::read(&error))?;
        if !held.is_some_and(|held| held.can_adopt()) {
            return Err(s3_error!(
                InvalidArgument,
                "The group has no copy of missing objects of {bucket}. An orphan replaces objects that are being served only \
                 with --replace, and a spare copy never does. `entangle bucket restore --orphan` reads either out (docs/groups.md)."
            ));
        }
        self.change_groups(context, GroupOp::Move { bucket, step: MoveStep::Adopt }).await?;
        Ok(Purged { done: true })
    }

    /// The buckets of a lost group of which another group has a copy, each with that group.
    pub(super) async fn heirs_of(
        &self,
        map: &Map,
        lost: GroupId,
        ignores_silence: bool,
    ) -> S3Result<BTreeMap<String, GroupId>> {
        let mut heirs = BTreeMap::new();
        if self.node.cluster_version() < moves::LOGIC_WITH_KEPT_COPIES {
            return Ok(heirs);
        }
        let others = map.groups.iter().filter(|group| group.id != lost && group.state != GroupState::Waiting);
        let asked: Vec<_> = others.map(|group| self.report(group.id)).collect();
        let reports: Reports = join_all(asked).await.into_iter().collect();
        let (buckets, coverage) = (self.root_buckets().await?, self.coverage()?);
        for (bucket, row) in buckets {
            let Some(hosting) = row.hosting.as_ref().filter(|hosting| hosting.route.has(lost)) else { continue };
            let mut keepers = Vec::new();
            for (group, report) in &reports {
                let is_target = row.plan().is_some_and(|plan| plan.transfer.to == *group);
                let is_former = hosting.visited.contains(group) && coverage.lacks_move(&row);
                match report {
                    Ok(report) if report.copies.iter().any(|(name, owner)| *name == bucket && *owner == lost) => {
                        keepers.push((is_target, report.spares.contains(&bucket), *group));
                    }
                    Err(_) if (is_target || is_former) && !ignores_silence => {
                        let name = name_of(map, *group).name;
                        return Err(s3_error!(
                            InvalidArgument,
                            "The group {name} may have the last copy of {bucket}, and does not respond. Start it, or give \
                             that copy up with --drop-shards."
                        ));
                    }
                    _ => {}
                }
            }
            // The copy in a move's target is the newest, and a spare copy is better than an orphan.
            if let Some((_, _, heir)) = keepers.into_iter().max() {
                heirs.insert(bucket, heir);
            }
        }
        Ok(heirs)
    }

    /// Refuses to remove a group with a spare copy that stands in for a backup.
    pub(super) async fn refuse_spares(&self, group: GroupId) -> S3Result<()> {
        let (coverage, buckets) = (self.coverage()?, query::buckets(&self.node.read()));
        let mut buckets = buckets.map_err(|error| error::read(&error))?;
        buckets.retain(|(_, row)| {
            coverage.lacks_move(row) && row.hosting.as_ref().is_some_and(|hosting| hosting.visited.contains(&group))
        });
        if !buckets.is_empty()
            && let (_, Ok(report)) = self.report(group).await
        {
            buckets.retain(|(bucket, _)| report.spares.contains(bucket));
        }
        let Some((bucket, _)) = buckets.first() else { return Ok(()) };
        Err(s3_error!(
            InvalidArgument,
            "The bucket {bucket} has moved since the last backup, and the group keeps its spare copy. Take a backup first, or \
             give the copy up with --force."
        ))
    }

    /// Returns the warnings about new moves, unless they are refused.
    async fn check_moves(
        &self,
        all: &[(String, BucketRow)],
        new: &[Journey],
        terms: Terms,
        force: bool,
    ) -> S3Result<Vec<String>> {
        let mut warnings = Box::pin(move_checks::check(&self.node, new, terms, force)).await?;
        let sources: BTreeSet<GroupId> = new.iter().flat_map(|journey| journey.route.groups()).collect();
        let neighbours =
            all.iter().filter(|(_, row)| route_of(row).groups().iter().any(|group| sources.contains(group)));
        warnings.extend((neighbours.count() > 1).then(|| TRANSACTIONS.to_owned()));
        warnings.extend((self.coverage()? != Coverage::Unused).then(|| NEEDS_BACKUP.to_owned()));
        Ok(warnings)
    }

    fn coverage(&self) -> S3Result<Coverage> {
        self.node.backup_coverage().map_err(|error| error::read(&error))
    }

    /// Returns once `former` has sent the events of the buckets that `heir` has taken over.
    pub(super) async fn await_events(&self, former: GroupId, heir: GroupId) -> S3Result<()> {
        let deadline = Instant::now() + EVENTS_TIMEOUT;
        loop {
            let report = self.node.moves_in(heir).await.map_err(|error| error::write(&error))?;
            let Some((bucket, _)) = report.awaited.iter().find(|(_, source)| *source == former) else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(s3_error!(
                    InvalidArgument,
                    "The group has not sent all events of {bucket}; see `entangle target list`. If it is gone, use --lost."
                ));
            }
            sleep(EVENTS_TIMEOUT / 50).await;
        }
    }

    pub(super) async fn root_buckets(&self) -> S3Result<Vec<(String, BucketRow)>> {
        if self.node.group_id() != GroupId::ROOT {
            return Err(s3_error!(
                InvalidArgument,
                "Only the root group serves this route; leave out x-entangle-group."
            ));
        }
        self.node.catch_up_shared().await.map_err(|error| error::write(&error))?;
        query::buckets(&self.node.read()).map_err(|error| error::read(&error))
    }

    async fn report(&self, id: GroupId) -> (GroupId, Result<GroupMoves, String>) {
        let report = tokio::time::timeout(GROUP_REPORT_TIMEOUT, self.node.moves_in(id)).await;
        let late = |_| WriteError::GroupUnreachable { group: id, reason: "it did not respond in time".to_owned() };
        (id, report.map_err(late).and_then(|report| report).map_err(|error| error.to_string()))
    }

    async fn refuse_obstacles(&self, group: GroupId, buckets: Vec<(String, bool)>) -> S3Result<()> {
        let found = self.node.move_obstacles(group, buckets).await.map_err(|error| error::write(&error))?;
        let Some((bucket, reason)) = found.first() else { return Ok(()) };
        let more =
            if found.len() > 1 { format!(" {} more buckets cannot move.", found.len() - 1) } else { String::new() };
        Err(error::custom("BucketCannotMove", StatusCode::CONFLICT, format!("{bucket}: {reason}.{more}")))
    }
}

/// The move in progress, unless it only brings back the keys of a cancelled one.
fn running_plan(row: &BucketRow) -> Option<&Plan> {
    row.hosting.as_ref().filter(|hosting| !hosting.is_returning())?.plan.as_ref()
}

/// The terms after a second command for a moving bucket. Only the rate can change.
fn repeated_terms(bucket: &str, plan: &Plan, wanted: &Destination) -> S3Result<Terms> {
    let groups = plan.goal.groups().len();
    let difference = if plan.goal.location != wanted.location {
        format!("to {}", plan.goal.location)
    } else if wanted.shards.is_some_and(|shards| groups == 1 || ![0, groups].contains(&usize::from(shards))) {
        format!("to another number of groups ({groups})")
    } else if wanted.terms.default_placement && !plan.terms.default_placement {
        "without --default-placement".to_owned()
    } else {
        return Ok(Terms { rate: wanted.terms.rate, ..plan.terms });
    };
    Err(s3_error!(InvalidArgument, "The bucket {bucket} is moving {difference}; cancel that first."))
}

fn describe_plan(map: &Map, Journey { bucket, route, goal }: &Journey) -> PlannedMove {
    let (from, to, share) = (names(map, route), names(map, goal), share_to_move(route, goal));
    PlannedMove { bucket: bucket.clone(), location: goal.location.clone(), from, to, share }
}

fn terms_of(terms: MoveTerms) -> Terms {
    Terms { rate: terms.rate, leaves_strict: terms.leave_strict, default_placement: terms.default_placement }
}

fn route_of(row: &BucketRow) -> Route {
    row.route().cloned().unwrap_or_else(Route::in_root)
}

fn names(map: &Map, route: &Route) -> Vec<GroupName> {
    route.groups().into_iter().map(|group| name_of(map, group)).collect()
}

/// The part of the keys that is not yet where `goal` wants it.
fn share_to_move(route: &Route, goal: &Route) -> f64 {
    let differs = |hash: &u16| route.at(*hash).map(|shard| shard.group) != goal.at(*hash).map(|shard| shard.group);
    Span::ALL.hashes().filter(differs).count() as f64 / Span::ALL.hashes().len() as f64
}

/// `None` if nothing is planned, left to do, or to be told.
fn describe(map: &Map, bucket: &str, row: &BucketRow, reports: &Reports, coverage: Coverage) -> Option<Move> {
    let hosting = row.hosting.as_ref()?;
    let busy_in = |group: &GroupId| reports.get(group)?.as_ref().ok()?.busy.iter().find(|busy| busy.bucket == bucket);
    let target = row.plan().and_then(|plan| busy_in(&plan.transfer.to)).filter(|target| target.copied.is_some());
    let has_spare = || reports.values().flatten().any(|report| report.spares.iter().any(|name| name == bucket));
    let state = match (row.plan(), target) {
        (Some(_), Some(target)) if target.is_following => MoveState::CatchingUp,
        (Some(_), Some(_)) => MoveState::Copying,
        (Some(_), None) => MoveState::Waiting,
        _ if hosting.failure.is_some() => MoveState::Failed,
        _ if hosting.visited.iter().any(|group| busy_in(group).is_some()) => MoveState::Finishing,
        _ if coverage.releases(row) && has_spare() => MoveState::Finishing,
        _ => return None,
    };
    let goal = row.plan().map_or(&hosting.route, |plan| &plan.goal);
    let mut involved = row.plan().into_iter().flat_map(|plan| [plan.transfer.to, plan.transfer.from]);
    let silent = involved.find_map(|group| reports.get(&group)?.as_ref().err().cloned());
    let stuck = || hosting.visited.iter().find_map(|group| busy_in(group)?.trouble.clone());
    Some(Move {
        bucket: bucket.to_owned(),
        state,
        location: goal.location().map(str::to_owned),
        from: names(map, &hosting.route),
        to: names(map, goal),
        share_left: share_to_move(&hosting.route, goal),
        copied_objects: target.and_then(|target| Some(target.copied?.0)),
        copied_bytes: target.and_then(|target| Some(target.copied?.1)),
        rate: row.plan().and_then(|plan| plan.terms.rate),
        trouble: hosting.failure.clone().or(silent).or_else(stuck),
    })
}
