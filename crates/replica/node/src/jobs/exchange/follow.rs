//! Outside the root: every node polls the root, for the map and to learn whether its copy of the root's rows is current.
//!
//! One member *drives*: the root records its reports and sends it deliveries, which it proposes. That is the member on duty, and
//! also any member that finds its group behind for a while, since the first may be cut off from the root. Two drivers do no
//! harm: a delivery applies only to the position that it was made for.

use std::sync::Arc;
use std::time::Duration;

use catalog::groups::{self, exchange};
use tokio::time::{Instant, timeout};
use types::groups::{Founding, GroupRefusal, Item, Reply, Report, Subject};
use types::notify::Cursor;
use types::state::ReadError;
use types::{GroupId, Outcome, Refusal};

use super::adopt;
use super::rescued;
use crate::error::WriteError;
use crate::group::cluster::{CALL_TIMEOUT, Cluster};
use crate::group::handle::Group;
use crate::host::clock;
use crate::host::lifetime::blocking;
use crate::host::pacing::Backoff;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, JobError, Next, Schedule, Step};
use crate::jobs::runner;
use crate::net::groups::{Call, Failure, Poll};
use crate::net::requests::Request;

/// How long the root holds a poll while it has nothing to tell.
const HOLD: Duration = Duration::from_secs(5);
/// A member drives when its group has been behind for this long.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(2);
/// The pause after a failure, and while another member is expected to catch up.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The pause while only an operator can help.
const BLOCKED_DELAY: Duration = Duration::from_secs(2);
/// The pause after a new map, for each bucket in it. It limits what a run of new buckets costs the root.
const DELAY_PER_BUCKET: Duration = Duration::from_micros(100);
/// Time between two checks of whether a held poll is out of date.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Failures are logged, and peers are asked where the root is, once they have lasted this long.
const TROUBLE_AFTER: Duration = Duration::from_secs(3);
const SAVE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error("the root group cannot be reached: {0}")]
    Call(#[from] Failure),
    #[error("this group is ahead of the root that responds, which a restored root has probably replaced")]
    Superseded,
    #[error("the root group has cluster version {0}; run `entangle cluster upgrade` for this group")]
    Outdated(u32),
    #[error("the root group does not accept this node as the restored group: {0:?}")]
    NotFounder(Refusal),
    #[error("a delivery from the root group was refused: {0:?}")]
    Refused(Refusal),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

struct Follower<'a> {
    group: &'a Group,
    /// Whether the last poll found nothing to do. The next may then be held.
    is_settled: bool,
    behind_since: Option<Instant>,
    has_sent_founding: bool,
    failing_since: Option<Instant>,
    has_warned: bool,
}

pub(super) fn spawn(group: &Arc<Group>) {
    runner::once(group, "group-follow", |group| async move {
        let new = || Follower {
            group: &group,
            is_settled: false,
            behind_since: None,
            has_sent_founding: false,
            failing_since: None,
            has_warned: false,
        };
        runner::run(&group, Schedule::every(RETRY_DELAY).at_start().unscaled(), new).await
    });
    let schedule = Schedule::every(SAVE_INTERVAL).retry(Backoff::fixed(BLOCKED_DELAY)).cancellable();
    runner::repeat(group, "group-map", schedule, |group| save_map(group.cluster.clone()));
}

impl Job for Follower<'_> {
    async fn step(&mut self, group: &AtWork) -> Step {
        let error = match Box::pin(self.round()).await {
            Ok(pause) => {
                if std::mem::take(&mut self.has_warned) {
                    tracing::info!("this node follows the root group again");
                }
                self.failing_since = None;
                return Ok(Next::After(pause));
            }
            Err(error) => error,
        };
        self.is_settled = false;
        let is_lasting = self.failing_since.get_or_insert_with(Instant::now).elapsed() >= TROUBLE_AFTER;
        if is_lasting && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(%error, "changes of keys and bucket settings do not reach this node; trying again");
        }
        if is_lasting && matches!(error, FollowError::Call(_) | FollowError::Superseded) {
            ask_peers_for_root(group).await;
        }
        let pause = if is_lasting && !matches!(error, FollowError::Call(_)) { BLOCKED_DELAY } else { RETRY_DELAY };
        let error = match error {
            FollowError::Read(_) | FollowError::Refused(_) => JobError::failed(error),
            FollowError::Write(error) => error.into(),
            _ => JobError::waiting(error),
        };
        Err(error.retry_after(pause))
    }
}

impl Follower<'_> {
    /// Polls once, applies the response, and returns the pause before the next round.
    async fn round(&mut self) -> Result<Duration, FollowError> {
        let group = self.group;
        let is_first = self.is_first();
        let takes_over = self.behind_since.is_some_and(|since| since.elapsed() >= TAKE_OVER_AFTER);
        // A member without a quorum may have been removed, and must not tell the root who the members are.
        let drives =
            (is_first || takes_over) && group.readiness.check().is_ok() && group.cluster.catch_up().await.is_ok();
        if drives {
            self.send_founding().await?;
        }
        let report = report_of(group)?;
        let hold = match group.host.config.root_age_max {
            _ if !self.is_settled => Duration::ZERO,
            Some(age_max) => HOLD.min(age_max / 4),
            None => HOLD,
        };
        let (began_ns, version) = (clock::now().mono_ns, group.cluster.map().version);
        let hold_ms = u32::try_from(hold.as_millis()).unwrap_or(0);
        let poll = Poll { version: None, report: report.clone(), drives, hold_ms };
        let polled = tokio::select! {
            polled = group.cluster.poll(poll) => polled?,
            () = self.outdated(is_first, report.as_ref(), drives), if self.is_settled => {
                self.is_settled = false;
                return Ok(Duration::ZERO);
            }
        };
        self.is_settled = !polled.is_behind;
        self.behind_since = polled.is_behind.then(|| self.behind_since.unwrap_or_else(Instant::now));
        if polled.reply == Some(Reply::Current) {
            let held_ns = u64::from(polled.held_ms.min(hold_ms)) * 1_000_000;
            group.cluster.standing.set_current(began_ns + held_ns);
        }
        match (&polled.reply, &report) {
            (Some(Reply::Unknown), Some(report)) => {
                Box::pin(adopt::send(group, report, false)).await?;
                return Ok(RETRY_DELAY);
            }
            // The pledge comes first, like any other command for a reply.
            (Some(Reply::Recover(pledge)), Some(report)) if pledge.generation == report.position.term.generation => {
                Box::pin(adopt::send(group, report, true)).await?;
                return Ok(RETRY_DELAY);
            }
            _ => {}
        }
        if let Some(pause) = self.apply(polled.reply, drives).await? {
            return Ok(pause);
        }
        let map = group.cluster.map();
        let buckets = if map.version == version { 0 } else { u32::try_from(map.buckets.len()).unwrap_or(0) };
        let pause = if drives { Duration::ZERO } else { DELAY_PER_BUCKET * buckets };
        Ok(if polled.is_behind { pause.max(RETRY_DELAY) } else { pause })
    }

    /// Acts on the root's reply. Returns the pause before the next round, if the reply determines it.
    async fn apply(&mut self, reply: Option<Reply>, drives: bool) -> Result<Option<Duration>, FollowError> {
        let (group, is_dismissed) = (self.group, reply == Some(Reply::Dismissed));
        let reply = match reply {
            Some(Reply::Superseded) => return Err(FollowError::Superseded),
            Some(Reply::Outdated(needed)) => return Err(FollowError::Outdated(needed)),
            Some(reply) => reply,
            None => return Ok(None),
        };
        // A restored group is dismissed until its only member has introduced it, and refuses clients anyway.
        let may_be_restored = is_dismissed && !drives && group.members.current().members.len() == 1 && is_stale(group)?;
        if !may_be_restored && group.cluster.standing.set_dismissed(is_dismissed) {
            if is_dismissed {
                tracing::error!("the root has dismissed this group: it was removed or replaced, and serves no buckets");
            } else {
                tracing::info!("the root accepts this group again");
            }
        }
        if drives && reply != Reply::Current {
            // Only a new notification target needs it, and a revocation should not wait for the sealer.
            let is_target = |item: &Item| matches!(item.subject, Subject::Target(_));
            let has_target = matches!(&reply, Reply::Deliver(delivery) if delivery.items.iter().any(is_target));
            let ledger_end = if has_target { group.watchers.end().await? } else { Cursor::default() };
            let op = group.state.read_shared(|rows| exchange::proposal(rows, reply.clone(), ledger_end))?;
            if let Some(op) = op {
                match group.writes.execute("", op).await? {
                    Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) => {}
                    Outcome::Refused(refusal) => return Err(FollowError::Refused(refusal)),
                    _ => {}
                }
            }
            self.is_settled = false;
        }
        Ok(match reply {
            Reply::Dismissed => Some(BLOCKED_DELAY),
            Reply::Deliver(_) | Reply::Recover(_) => Some(Duration::ZERO),
            Reply::Waiting => Some(RETRY_DELAY),
            _ => None,
        })
    }

    fn is_first(&self) -> bool {
        self.group.duty.is_mine()
    }

    /// Returns when a held poll should be replaced: this node has become the first member, or has something else to report.
    async fn outdated(&self, was_first: bool, sent: Option<&Report>, drives: bool) {
        let (overlay, mut checked) = (&self.group.state.overlay, None);
        while self.is_first() == was_first {
            let now = (overlay.shared_generation(), self.group.members.current().epoch);
            let is_watched = drives || sent.is_none();
            if is_watched
                && checked.replace(now) != Some(now)
                && report_of(self.group).is_ok_and(|report| report.as_ref() != sent)
            {
                return;
            }
            let _ = timeout(CHECK_INTERVAL, overlay.shared_changed(now.0)).await;
        }
    }

    /// The only member of a restored or rescued group tells the root that it replaces the former members.
    async fn send_founding(&mut self) -> Result<(), FollowError> {
        let (group, own) = (self.group, self.group.identity.replica);
        let standing = group.state.read(|rows| groups::standing(rows))?;
        let added = standing.as_ref().and_then(|row| row.profile.as_ref()).map(|profile| profile.added);
        let is_restored =
            standing.is_some_and(|row| row.is_stale && row.founder == own) && !group.identity.is_founder(own);
        if self.has_sent_founding || !is_restored {
            return Ok(());
        }
        let Some(founder) = group.members.nodes()?.into_iter().find(|row| row.node.member.replica == own) else {
            return Ok(());
        };
        let founding =
            Founding { group: group.identity.group, founder: founder.node, epoch: group.members.current().epoch };
        let call = Call::Found(Box::new(founding), added, rescued::flag(group));
        match group.cluster.call(GroupId::ROOT, &call, CALL_TIMEOUT).await? {
            // The poll shows whether the root adopts this group or dismisses it.
            Outcome::Refused(Refusal::Group(GroupRefusal::NoSuchGroup)) => {}
            Outcome::Refused(refusal @ Refusal::Group(GroupRefusal::Busy)) => {
                rescued::cut_off(group).await;
                return Err(FollowError::NotFounder(refusal));
            }
            Outcome::Refused(refusal) => return Err(FollowError::NotFounder(refusal)),
            _ => self.has_sent_founding = true,
        }
        Ok(())
    }
}

/// `None` at a node that is no member.
fn report_of(group: &Group) -> Result<Option<Report>, ReadError> {
    let membership = group.members.current();
    if !membership.has(group.identity.replica) {
        return Ok(None);
    }
    let (epoch, logic) = (membership.epoch, group.cluster.logic());
    // The root asks about a rotation when it needs to know (`jobs::rotation`).
    let local = exchange::Local { epoch, members: &membership.members, logic, rotation: None };
    group.state.read_shared(|rows| exchange::report(rows, &local))
}

fn is_stale(group: &Group) -> Result<bool, ReadError> {
    Ok(group.state.read(|rows| groups::standing(rows))?.is_none_or(|row| row.is_stale))
}

/// The root may have moved while this node was down, and have told only one member.
async fn ask_peers_for_root(group: &Group) {
    for link in group.links.nearest_first() {
        if let Ok(Some(root)) = Request::root().send(link.as_ref(), BLOCKED_DELAY).await {
            return group.cluster.maps.set_root(root);
        }
    }
}

/// Writes the map to its file whenever it has changed.
async fn save_map(cluster: Arc<Cluster>) -> Step {
    if cluster.maps.is_unsaved() {
        let saved = blocking(move || cluster.maps.save()).await?;
        saved.map_err(|error| JobError::unsaved("the map of the cluster", &error))?;
    }
    Ok(Next::Done)
}
