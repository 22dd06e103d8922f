//! In the root: serves the polls of other groups' nodes. Any member does.

use std::time::Duration;

use catalog::groups::{self, exchange};
use tokio::time::{Instant, timeout_at};
use types::GroupId;
use types::groups::{Map, Reply, Report};
use types::state::ReadError;

use crate::group::handle::Group;
use crate::host::first_start::REJOIN;
use crate::net::groups::{Failure, Poll, Polled};

/// The longest that a poll is held, whatever it asks for.
const HOLD_MAX: Duration = Duration::from_secs(10);

pub(super) async fn serve(group: &Group, poll: &Poll) -> Result<Polled, Failure> {
    let began = Instant::now();
    // Its recovery could otherwise end without the groups that its backup predates.
    if group.host.config.data.join(REJOIN).exists() {
        return Err(Failure::declined("it was restored, and has not yet recorded the running groups"));
    }
    let driven = poll.report.as_ref().filter(|_| poll.drives);
    if let Some(report) = driven {
        catch_up(group).await?;
        let confirmation = group.state.read_shared(|rows| exchange::confirmation(rows, report));
        if let Some(op) = confirmation.map_err(Failure::declined)? {
            // The reply tells the sender of a refused report what to do.
            group.writes.execute("", op).await.map_err(Failure::declined)?;
        }
    }
    let deadline = began + HOLD_MAX.min(Duration::from_millis(poll.hold_ms.into()));
    let was_held = hold(group, poll, driven, deadline).await.map_err(Failure::declined)?;
    // A member that is cut off from the root's quorum must not tell a group that it is current.
    let held = if was_held { began.elapsed() } else { Duration::ZERO };
    if was_held || driven.is_none() {
        catch_up(group).await?;
    }
    respond(group, poll, held).map_err(Failure::declined)
}

async fn catch_up(group: &Group) -> Result<(), Failure> {
    group.cluster.catch_up().await.map_err(Failure::declined)
}

/// Waits until the local state has something to tell, or until the deadline. Returns whether it has waited.
async fn hold(group: &Group, poll: &Poll, driven: Option<&Report>, deadline: Instant) -> Result<bool, ReadError> {
    let mut was_held = false;
    while Instant::now() < deadline {
        let seen = group.state.overlay.shared_generation();
        let has_map = !group.cluster.standing.is_recovering();
        let is_news = (has_map && group.state.read(|rows| groups::map_version(rows))? != poll.version)
            || driven.map(|report| reply(group, report)).transpose()?.is_some_and(|reply| reply != Reply::Current);
        if is_news {
            break;
        }
        was_held = true;
        let _ = timeout_at(deadline, group.state.overlay.shared_changed(seen)).await;
    }
    Ok(was_held)
}

fn respond(group: &Group, poll: &Poll, held: Duration) -> Result<Polled, ReadError> {
    let (mut reply_to_report, mut is_behind) = (None, false);
    if let Some(report) = &poll.report {
        let reply = reply(group, report)?;
        let is_delivery = matches!(reply, Reply::Deliver(_) | Reply::Unknown | Reply::Recover(_));
        is_behind = is_delivery || group.state.read_shared(|rows| exchange::confirmation(rows, report))?.is_some();
        reply_to_report = (poll.drives || !is_delivery).then_some(reply);
    }
    let map = group.cluster.map();
    // The sender's map may have buckets that a restored root has yet to recover.
    let is_wanted =
        poll.version.is_none() || (poll.version != Some(map.version) && !group.cluster.standing.is_recovering());
    Ok(Polled {
        root: map.group(GroupId::ROOT).cloned(),
        map: (is_wanted && !map.groups.is_empty()).then(|| Map::clone(&map)),
        reply: reply_to_report,
        is_behind,
        held_ms: u32::try_from(held.as_millis()).unwrap_or(0),
    })
}

fn reply(group: &Group, report: &Report) -> Result<Reply, ReadError> {
    let logic = group.cluster.logic();
    group.state.read_shared(|rows| exchange::reply(rows, report, logic))
}
