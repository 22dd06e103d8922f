//! The routes that move buckets, drain groups, and show both. The root serves them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use access::RequestContext;
use api::groups::GroupName;
use api::moves::{Drain, Draining, GroupLoad, Move, MoveState, MoveTerms, Moves, NewMove, PlannedMove};
use catalog::groups::moves;
use catalog::query;
use catalog::rows::BucketRow;
use futures::future::join_all;
use http::StatusCode;
use node::{GroupMoves, WriteError};
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use tokio::time::{Instant, sleep};
use types::groups::{Destination, GroupOp, GroupState, Map, MoveStep, Route, Span, Terms};
use types::{GroupId, OrderKey, Outcome, Refusal};

use super::{NativeRoutes, document, json};
use crate::groups::name_of;
use crate::limits::{GROUP_REPORT_TIMEOUT, SMALL_DOCUMENT_LEN_MAX};

/// How long the removal of a group waits for its last events.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(5);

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
        let listed = Moves {
            moves: buckets.iter().filter_map(|(bucket, row)| describe(&map, bucket, row, &reports)).collect(),
            groups: reports.iter().map(load).collect(),
            last_handover: handover.map(OrderKey::to_hex),
        };
        json(StatusCode::OK, &listed)
    }

    pub(super) async fn start_move(&self, context: &RequestContext, bucket: &str) -> S3Result<S3Response<Body>> {
        let NewMove { location, shards, terms, dry_run } = document(context, ("move", SMALL_DOCUMENT_LEN_MAX))?;
        let wanted = Destination { location, shards, terms: terms_of(terms) };
        let found = self.root_buckets().await?.into_iter().find(|(name, _)| name == bucket);
        let (_, row) = found.ok_or_else(|| error::refusal(&Refusal::NoSuchBucket))?;
        let goal = match row.plan() {
            Some(plan) if plan.goal.location == wanted.location => plan.goal.clone(),
            Some(plan) => {
                return Err(s3_error!(
                    InvalidArgument,
                    "The bucket is moving to {}; cancel that first.",
                    plan.goal.location
                ));
            }
            None => {
                let goal = moves::goal(&self.node.read(), bucket, &wanted).map_err(|error| error::read(&error))?;
                goal.map_err(|refusal| error::refusal(&refusal))?
            }
        };
        let (route, map) = (route_of(&row), self.current_map().await?);
        let share = share_to_move(&route, &goal);
        if let [holder] = route.groups()[..]
            && share > 0.0
        {
            self.refuse_obstacles(holder, vec![(bucket.to_owned(), goal.groups().len() > 1)]).await?;
        }
        if !dry_run {
            self.change_groups(context, GroupOp::Move { bucket: bucket.to_owned(), step: MoveStep::Start(wanted) })
                .await?;
        }
        let (from, to) = (names(&map, &route), names(&map, &goal));
        json(StatusCode::OK, &PlannedMove { bucket: bucket.to_owned(), location: goal.location, from, to, share })
    }

    pub(super) async fn cancel_move(&self, context: &RequestContext, bucket: String) -> S3Result<S3Response<Body>> {
        self.change_groups(context, GroupOp::Move { bucket, step: MoveStep::Cancel { id: None, reason: None } })
            .await?;
        Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT))
    }

    pub(super) async fn drain(&self, context: &RequestContext, group: GroupId) -> S3Result<Draining> {
        let Drain { location, terms, dry_run } = document(context, ("drain", SMALL_DOCUMENT_LEN_MAX))?;
        let held = self.root_buckets().await?.into_iter().filter(|(_, row)| route_of(row).has(group));
        let buckets: Vec<String> = held.map(|(bucket, _)| bucket).collect();
        if !buckets.is_empty() {
            self.refuse_obstacles(group, buckets.iter().map(|bucket| (bucket.clone(), false)).collect()).await?;
        }
        let fallback = Destination { location: location.unwrap_or_default(), shards: None, terms: terms_of(terms) };
        for bucket in &buckets {
            let goal = moves::drain_goal(&self.node.read(), bucket, group, &fallback);
            goal.map_err(|error| error::read(&error))?.map_err(|refusal| error::refusal(&refusal))?;
        }
        let fallback = Some(fallback);
        // This ends: each command plans moves for more buckets, and the group gets no new ones.
        while !dry_run
            && self.change_groups(context, GroupOp::Drain { group, fallback: fallback.clone() }).await? != Outcome::Done
        {
        }
        Ok(Draining { buckets })
    }

    /// Refuses to remove a group whose ledger has the receipts of buckets that have moved away, or that has yet to send their events.
    pub(super) async fn check_removal(&self, group: GroupId, discards_ledger: bool) -> S3Result<()> {
        if group == GroupId::ROOT || self.node.group_id() != GroupId::ROOT {
            return Ok(());
        }
        let has_left = |row: &BucketRow| {
            let hosting = row.hosting.as_ref();
            hosting.is_some_and(|hosting| hosting.visited.contains(&group) && !hosting.route.has(group))
        };
        let left: Vec<_> = self.root_buckets().await?.into_iter().filter(|(_, row)| has_left(row)).collect();
        if let Some((bucket, _)) = left.first().filter(|_| !discards_ledger) {
            return Err(s3_error!(
                InvalidArgument,
                "The group's ledger may have the receipts of objects that have moved away, for example in {bucket}. Keep the \
                 group running, or give up new proofs for them with --discard-ledger."
            ));
        }
        let heirs: BTreeSet<GroupId> = left.iter().flat_map(|(_, row)| route_of(row).groups()).collect();
        for heir in heirs {
            self.await_events(group, heir).await?;
        }
        Ok(())
    }

    /// Returns once `former` has sent the events of the buckets that `heir` has taken over.
    async fn await_events(&self, former: GroupId, heir: GroupId) -> S3Result<()> {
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

    async fn root_buckets(&self) -> S3Result<Vec<(String, BucketRow)>> {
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
fn describe(map: &Map, bucket: &str, row: &BucketRow, reports: &Reports) -> Option<Move> {
    let hosting = row.hosting.as_ref()?;
    let busy_in = |group: &GroupId| reports.get(group)?.as_ref().ok()?.busy.iter().find(|busy| busy.bucket == bucket);
    let target = row.plan().and_then(|plan| busy_in(&plan.transfer.to)).filter(|target| target.copied.is_some());
    let state = match (row.plan(), target) {
        (Some(_), Some(target)) if target.is_following => MoveState::CatchingUp,
        (Some(_), Some(_)) => MoveState::Copying,
        (Some(_), None) => MoveState::Waiting,
        _ if hosting.failure.is_some() => MoveState::Failed,
        _ if hosting.visited.iter().any(|group| busy_in(group).is_some()) => MoveState::Finishing,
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
