//! Gives the members of the next epoch the copies that they need, before a member leaves and after the epoch has begun.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dace::Membership;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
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
pub(crate) async fn after(group: &Group) -> Result<(), ChangeError> {
    for_newest(group.members.subscribe(), |membership| Box::pin(give_copies(group, membership))).await
}

/// Runs `work` for the present members, and begins again whenever they change. Work for an earlier epoch would write copies
/// that repair then removes.
async fn for_newest<W: Future>(
    mut memberships: watch::Receiver<Arc<Membership>>,
    work: impl Fn(Arc<Membership>) -> W,
) -> W::Output {
    loop {
        let membership = memberships.borrow_and_update().clone();
        tokio::select! {
            biased;
            output = work(membership) => return output,
            Ok(()) = memberships.changed() => {}
        }
    }
}

async fn give_copies(group: &Group, membership: Arc<Membership>) -> Result<(), ChangeError> {
    if !membership.has(group.identity.replica) {
        for link in group.links.links_to(&membership.members) {
            if let Ok(problem) = Request::secure(membership.epoch).send(link.as_ref(), DELEGATED_TIMEOUT).await {
                return problem.map_or(Ok(()), |problem| Err(ChangeError::Unsecured(problem)));
            }
        }
        return Err(ChangeError::Unsecured("no member responded".to_owned()));
    }
    let _turn = group.blobs.health.securing.lock().await;
    let findings = pass(group, &membership, &Purpose::Members(membership.holders(), membership.f, Vec::new())).await?;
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

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use types::Epoch;

    use super::*;

    fn membership(epoch: u32) -> Arc<Membership> {
        let members = (1..=epoch).map(ReplicaId).collect();
        Arc::new(Membership { epoch: Epoch(epoch), members, f: 0, logic: 1, entry: None, arbiters: Vec::new() })
    }

    #[test]
    fn work_for_an_earlier_epoch_is_dropped_and_begins_again() {
        let (epochs, memberships) = watch::channel(membership(2));
        let begun = Mutex::new(Vec::new());
        let mut work = Box::pin(for_newest(memberships, |membership| {
            begun.lock().push(membership.members.len());
            async move {
                if membership.members.len() < 5 {
                    std::future::pending::<()>().await;
                }
                membership.members.len()
            }
        }));
        assert_eq!(work.as_mut().now_or_never(), None);
        epochs.send_replace(membership(3));
        assert_eq!(work.as_mut().now_or_never(), None);
        epochs.send_replace(membership(4));
        epochs.send_replace(membership(5));
        assert_eq!(work.now_or_never(), Some(5));
        assert_eq!(*begun.lock(), [2, 3, 5]);
    }
}
