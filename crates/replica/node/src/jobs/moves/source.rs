//! The source of a transfer only responds. Any of its members can.

use bodies::chunk::WireChunk;
use catalog::groups::moves::{self, PageLimits, is_following};
use types::groups::{GroupOp, MoveStep, Pull, Pulled, Value};
use types::{OrderKey, Timestamp};

use crate::blobs::fetch::Whereabouts;
use crate::error::WriteError;
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::host::lifetime::blocking;
use crate::net::groups::{Call, Failure};

/// Serves [`Call::Pull`]. With a `rate`, a page has the bytes of about a second.
pub(crate) async fn pull(group: &Group, pull: Pull, rate: Option<u64>) -> Result<(Pulled, Timestamp), Failure> {
    let executed = prepare(group, &pull).await.map_err(Failure::declined)?;
    let (mut limits, view) = (PageLimits::default(), group.state.view());
    if let Some(rate) = rate.map(|rate| rate.max(1)) {
        limits.placed_len = limits.placed_len.min(rate);
        limits.len = limits.len.min(usize::try_from(rate).unwrap_or(usize::MAX));
    }
    let pulled = blocking(move || moves::respond(&view, &pull, executed, limits)).await.map_err(Failure::declined)?;
    Ok((pulled.map_err(Failure::declined)?, group.host.cluster_clock.now()))
}

/// Executes the step that the request asks for, and waits for a barrier. Returns a time up to which everything is executed.
async fn prepare(group: &Group, pull: &Pull) -> Result<Timestamp, WriteError> {
    group.readiness.check()?;
    group.cluster.standing.check()?;
    group.cluster.catch_up().await?;
    if let Some(step) = group.state.read_shared(|rows| moves::step_for(rows, pull)).map_err(WriteError::unreadable)? {
        // A span that is given away stays closed until the root has recorded that.
        if matches!(step, MoveStep::Freeze { .. }) {
            Box::pin(group.cluster.refresh_map()).await?;
        }
        // The response shows whether it has applied.
        group.writes.execute("", GroupOp::Move { bucket: pull.bucket.clone(), step }.into()).await?;
    }
    group.reads.catch_up_everywhere().await?;
    let holding = group.state.read_shared(|rows| moves::holding(rows, &pull.bucket)).map_err(WriteError::unreadable)?;
    let is_open = holding.and_then(|holding| holding.outgoing).is_some_and(|outgoing| outgoing.frozen.is_none());
    if !is_open || !pull.position.as_ref().is_some_and(|(_, bookmark)| is_following(bookmark)) {
        return Ok(Timestamp::default());
    }
    let _hurry = group.ledger.demand.hurry();
    Ok(Timestamp(group.watchers.end().await?.timestamp.0.saturating_sub(1)))
}

pub(crate) async fn chunk(group: &Group, chunk: WireChunk) -> Result<Value, Failure> {
    group.blobs.read_whole(chunk, &Whereabouts::default()).await.map(Value).map_err(Failure::declined)
}

pub(crate) async fn has_sent_events(group: &Group, bucket: &str, freeze: OrderKey) -> Result<bool, Failure> {
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    // A restored copy sends none.
    let has_sent = moves::has_sent_events(&group.state.view(), bucket, freeze).map_err(Failure::declined)?;
    Ok(has_sent || group.cluster.is_quarantined())
}

/// Serves [`Call::EventsSentTo`]. The calls to earlier sources end, because each is about an earlier freeze.
pub(crate) async fn has_sent_events_to(
    group: &Group,
    bucket: String,
    freeze: OrderKey,
    target: String,
) -> Result<bool, Failure> {
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    let has_sent =
        moves::has_sent_own_events(&group.state.view(), &bucket, freeze, Some(&target)).map_err(Failure::declined)?;
    let earlier = moves::earlier_source(&group.state.view(), &bucket, freeze).map_err(Failure::declined)?;
    match earlier.filter(|_| has_sent) {
        Some((source, freeze)) => {
            group.cluster.call(source, &Call::EventsSentTo(bucket, freeze, target), CALL_TIMEOUT).await
        }
        None => Ok(has_sent),
    }
}
