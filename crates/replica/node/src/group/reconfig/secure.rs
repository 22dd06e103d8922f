//! Gives the members of the next epoch the copies that they need, before a member leaves and after the epoch has begun.

use std::time::{Duration, Instant};

use dace::Membership;
use futures::future::join_all;
use parking_lot::Mutex;
use types::ReplicaId;

use crate::error::{ChangeError, WriteError};
use crate::group::handle::Group;
use crate::group::repair::{self, Findings, PassError, Purpose, peers};
use crate::net::requests::Request;

/// Well within the life of a fence.
const RENEW_FENCE_EVERY: Duration = Duration::from_secs(20);
/// A member that has just joined needs a moment before it can take copies.
const RETRY_FOR: Duration = Duration::from_secs(20);
/// A member that stays runs the pass for one that has removed itself.
const DELEGATED_TIMEOUT: Duration = Duration::from_secs(3600);

/// Before a member leaves or becomes an arbiter. `next` has the full members of the next epoch. Fails if any object would lack copies.
pub(super) async fn before(group: &Group, next: &[ReplicaId], f: u32) -> Result<(), ChangeError> {
    let present = group.members.current();
    let fence = Request::fence(present.epoch);
    let fence_all =
        || join_all(present.members.iter().map(|member| peers::ask(group, *member, &fence)).collect::<Vec<_>>());
    // A member without the fence may still remove a copy, so its copies do not count.
    let unfenced: Vec<ReplicaId> = present
        .members
        .iter()
        .zip(fence_all().await)
        .filter(|(_, fenced)| fenced.is_err())
        .map(|(member, _)| *member)
        .collect();
    let renew = async {
        loop {
            tokio::time::sleep(RENEW_FENCE_EVERY).await;
            fence_all().await;
        }
    };
    let purpose = Purpose::Members(next.to_vec(), f, unfenced);
    let findings = tokio::select! {
        findings = pass(group, &present, &purpose) => findings?,
        () = renew => return Err(WriteError::Stopping.into()),
    };
    if findings.objects.is_empty() { Ok(()) } else { Err(ChangeError::Objects(findings.summary())) }
}

/// After the change: covers writes that were in flight, and a higher `f`. Objects without any copy do not make it fail.
pub(crate) async fn after(group: &Group, membership: &Membership) -> Result<(), ChangeError> {
    if !membership.has(group.identity.replica) {
        for link in group.links.links_to(&membership.members) {
            if let Ok(problem) = Request::secure(membership.epoch).send(link.as_ref(), DELEGATED_TIMEOUT).await {
                return problem.map_or(Ok(()), |problem| Err(ChangeError::Unsecured(problem)));
            }
        }
        return Err(ChangeError::Unsecured("no member responded".to_owned()));
    }
    let findings = pass(group, membership, &Purpose::Members(membership.holders(), membership.f, Vec::new())).await?;
    if findings.report.under_replicated == 0 { Ok(()) } else { Err(ChangeError::Unsecured(findings.summary())) }
}

/// Whether the vaults and the members other than `old` have every object. Lists them, and copies nothing.
pub(super) async fn are_all_readable_without(group: &Group, membership: &Membership, old: ReplicaId) -> bool {
    settle(group, membership).await;
    let findings = Mutex::new(Findings::default());
    let is_listed = repair::run(group, &Purpose::Assess(Some(old)), &findings).await.is_ok();
    let report = findings.into_inner().report;
    is_listed && report.lost + report.unavailable == 0
}

/// Has the members finish the writes that are placing bodies.
async fn settle(group: &Group, membership: &Membership) {
    let request = Request::settle(membership.epoch, 0);
    let asked: Vec<_> = membership.members.iter().map(|member| peers::ask(group, *member, &request)).collect();
    join_all(asked).await;
}

async fn pass(group: &Group, membership: &Membership, purpose: &Purpose) -> Result<Findings, ChangeError> {
    let began = Instant::now();
    loop {
        settle(group, membership).await;
        let findings = Mutex::new(Findings::default());
        let is_late = began.elapsed() >= RETRY_FOR;
        match repair::run(group, purpose, &findings).await {
            Ok(()) if is_late || findings.lock().report.under_replicated == 0 => return Ok(findings.into_inner()),
            Err(PassError::Read(error)) => return Err(error.into()),
            Err(PassError::Node(error)) if is_late || group.host.running().is_err() => return Err(error.into()),
            Err(error @ PassError::Outdated(_)) => return Err(ChangeError::Unsecured(error.to_string())),
            _ => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
}
